"""How a study trains a model, unless its family has a way of its own.

Shape letter: P values of the shared networks, or of a contribution.
"""

from collections.abc import Callable, Iterable
from functools import partial

import numpy as np
import torch
from torch import Tensor

from p2pgan.compression.codec import Part
from p2pgan.config._model_kind import ModelKind
from p2pgan.gan.exports import plain_generator
from p2pgan.gan.sites.task import SiteTask
from p2pgan.node.work.gossip import CohortWork
from p2pgan.run.experiment import Experiment
from p2pgan.study.replica import Replica
from p2pgan.types import Net

Trained = tuple[Tensor, tuple[float, float]]
"""The change to a site's contribution, and the generator's and the discriminator's losses."""


class SummedStudy:
    """The shared networks are the sum of all sites' contributions."""

    KEEPS_TEACHERS = True
    """Whether a site keeps the moving average as it was at each other site's last contribution."""
    REPORTS_GAPS = False
    """Whether a site warns of what the result has not learned."""

    def __init__(self, plan: Experiment) -> None:
        self._plan = plan

    @staticmethod
    def room(kind: ModelKind) -> tuple[int, int]:
        """Returns the fewest slots that a study's generator gets unasked, and the most that fit."""
        return 0, kind.slots_max

    def formats(self) -> Iterable[Part]:
        """Returns the number formats of a contribution."""
        return (part for net in self._plan.algorithm.mixed for part in self._plan.codecs[net].parts)

    def first_contribution(self, node: str) -> Tensor:
        """Returns the initial weights in the layout of a contribution."""
        return torch.cat([self._plan.first_vectors[net] for net in self._plan.algorithm.mixed])

    def first_age(self) -> int | None:
        """Returns the iterations of the founder's first generator, if `assemble` needs them."""
        return None

    def followed(self) -> int:
        """Returns how many of the shared values the moving average follows, from the first."""
        return self._plan.model.generator.size

    def assemble(self, mean_P: Tensor, replica: Replica) -> Tensor:
        """Returns the generator of the sites that remain. It may change the moving average."""
        for slot in replica.members._slots_of(replica.members.removed, self._plan.model.sites):
            self._plan.model.family.erase_site(mean_P, slot)
        return mean_P

    def round_start(self, replica: Replica) -> Tensor:
        """Returns the weights that this site's next round starts from."""
        return replica.networks()

    def replay(
        self, work: CohortWork, teachers: list[Tensor], iterations: int, rng: np.random.Generator
    ) -> None:
        """Makes the next round replay the images of `teachers`, if the model's step takes any."""
        model, config = self._plan.model, self._plan.config
        if isinstance(task := getattr(work.row.cohort, "task", None), SiteTask):
            plain = partial(plain_generator, model, conditional=config.train.conditional)
            # A teacher draws its own classes, so it needs no wrapper that takes labels.
            modules = [plain(one).layers for one in teachers]
            task.rehearse(modules, iterations, config.batch_size or 1, rng)

    def train(
        self, work: CohortWork, node: str, start_P: Tensor, steps: int, sites: int
    ) -> Trained:
        """Trains a round from the weights of `round_start`, as one of so many training `sites`."""
        rows = self._loaded(work, start_P).values()
        losses = work.train(steps)
        change_P = torch.cat([*rows]).cpu() - start_P
        weighted_P, generator = change_P / sites, self._plan.model.generator
        if self._plan.model.sites:
            # Each site writes its own part of the table of sizes, which is therefore not averaged.
            table = slice(generator.parameters, generator.size)
            weighted_P[table] = change_P[table]
        return weighted_P, losses

    def _loaded(self, work: CohortWork, networks_P: Tensor) -> dict[Net, Tensor]:
        """Writes the shared networks into those that the site trains, and returns the latter."""
        rows = {net: work.row.cohort.vectors[net][0].detach() for net in self._plan.algorithm.mixed}
        pieces = torch.split(networks_P, [*map(len, rows.values())])
        for row_P, piece_P in zip(rows.values(), pieces, strict=True):
            row_P.copy_(piece_P)
        return rows

    def _train_in_pieces(
        self, work: CohortWork, iterations: int, at_once: int, is_over: Callable[[], bool]
    ) -> tuple[tuple[float, float], int]:
        """Trains for `iterations`, or until the round `is_over`.

        Returns the generator's and the discriminator's mean losses, and the iterations.
        """
        losses, counts = [], list[int]()
        while (left := iterations - sum(counts)) and not (counts and is_over()):
            counts.append(min(at_once, left, self._plan.exchange_every - work._played))
            losses.append(work.train(counts[-1]))
        loss_g, loss_d = np.average(losses, 0, counts).tolist()
        return (loss_g, loss_d), sum(counts)


class SlotStudy(SummedStudy):
    """Each site fills a slot of its own, and so needs nothing of the others in order to train."""

    def round_start(self, replica: Replica) -> Tensor:
        own = replica.contributions.get(replica.name)
        return torch.zeros(replica.codec.values) if own is None else own.sum_P
