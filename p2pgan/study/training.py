"""Trains a study's shared networks at one site, and keeps their running mean."""

import builtins
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from functools import cached_property

import torch
from torch import Tensor

from p2pgan.compression.codec import Codec, Part
from p2pgan.compression.formats import Exact, numbers, words
from p2pgan.gan.exports import plain_generator
from p2pgan.gan.models import _has_parts
from p2pgan.gan.sites._parts import Parts
from p2pgan.gan.sites.groups import SizeTable
from p2pgan.gan.sites.task import SiteTask
from p2pgan.node.saving import NodePlace
from p2pgan.node.work.gossip import CohortWork, own_cohort
from p2pgan.run.experiment import Experiment
from p2pgan.seeds import stream
from p2pgan.study.replica import Replica


@dataclass(frozen=True)
class _PartCodec(Codec):
    """Encodes a change to a generator with a part for each site, which changes only one part."""

    slots: int

    @cached_property
    def _of_one(self) -> Codec:
        """The codec of a slot's number, that part's weights, and all ages and sizes."""
        weights, *buffers = self.parts
        one = Part(weights.values // self.slots, weights.format)
        return Codec((Part(1, Exact()), one, *buffers))

    @cached_property
    def bytes(self) -> int:
        return self._of_one.bytes

    def to_bytes(self, values_E: Tensor) -> builtins.bytes:
        weights, buffers = values_E.tensor_split([self.parts[0].values])
        parts_SP = weights.view(self.slots, -1)
        slot = parts_SP.abs().sum(1).argmax()
        return self._of_one.to_bytes(torch.cat([slot[None].float(), parts_SP[slot], buffers]))

    def from_bytes(self, data: builtins.bytes | memoryview) -> Tensor:
        sizes = [part.values for part in self._of_one.parts]
        slot, part_P, buffers = torch.split(self._of_one.from_bytes(data), sizes)
        is_changed_S = torch.arange(self.slots) == slot
        return torch.cat([torch.where(is_changed_S[:, None], part_P, 0).flatten(), buffers])


def codec_of(plan: Experiment) -> Codec:
    """Returns the codec that compresses the weights of all shared networks as one flat tensor."""
    if _has_parts(plan.model.name):
        return _PartCodec(plan.codecs["G"].parts, plan.model.sites[1])
    return Codec(tuple(part for net in plan.algorithm.mixed for part in plan.codecs[net].parts))


class Means:
    """Keeps an exponential moving average (EMA) of the shared generator's weights.

    It also remembers the average as it was when each site last contributed. Every site computes its
    own average. They differ slightly, and one of them becomes the study's final generator.
    """

    def __init__(self, plan: Experiment, saved: Mapping[str, tuple[int, bytes]]) -> None:
        self._plan = plan
        self.at_last = {site: (made, numbers(data)) for site, (made, data) in saved.items()}
        """Each site's iterations and the mean after them. The key `""` holds the latest mean."""

    def saved(self) -> dict[str, tuple[int, bytes]]:
        """Returns the moving averages as bytes, in the form of the
        constructor's `saved` argument."""
        return {site: (made, words(mean_P)) for site, (made, mean_P) in self.at_last.items()}

    def follow(self, replica: Replica) -> None:
        """Updates the generator's moving average for the training that sites did since the last
        call."""
        contributed, generator = replica.iterations(), self._plan.model.generator
        steps = {site: contributed[site] - self.at_last.get(site, (0,))[0] for site in contributed}
        steps = {site: count for site, count in steps.items() if count > 0}
        if "" in self.at_last and not steps:
            return
        mean_P = replica.networks()[: generator.size]
        if "" in self.at_last:
            # As in `Player.follow`, a site's first iterations are soon forgotten.
            sites, kept = max(1, sum(not one.is_done for one in replica.statuses.values())), 1.0
            for site, count in steps.items():
                kept *= min(
                    self._plan.config.train.ema, contributed[site] / (contributed[site] + 9)
                ) ** (count / sites)
            trained = generator.parameters
            mean_P[:trained].lerp_(self.at_last[""][1][:trained], kept)
        self.at_last |= {"": (0, mean_P)} | {site: (contributed[site], mean_P) for site in steps}

    def generator(self, replica: Replica) -> Tensor:
        """Returns the moving average of the generator's weights.

        If the generator is conditioned on the site, the image counts that it stores for removed
        sites are set to 0, so that it generates no images like theirs. So are their parts, if it
        has any.
        """
        mean_P, table = self.at_last[""][1].clone(), self.table(replica)
        for site in replica.members.removed & table.slots.keys() if table else ():
            assert table is not None
            table.view(mean_P)[:, table.slot(site)] = 0
            if _has_parts(self._plan.model.name):
                Parts.of(mean_P, table.shape).weights_SP[table.slot(site)] = 0
        return mean_P

    def table(self, replica: Replica) -> SizeTable | None:
        """Returns the accessor for the per-site image counts that are stored with the generator.

        Returns `None` if the generator is not conditioned on the site, and so stores no counts.
        """
        shape = self._plan.model.sites
        return replica.members.size_table(shape) if shape else None


class SiteTrainer:
    """Trains the shared networks on one site's data, one round at a time.

    Only the thread that created it may use it.
    """

    def __init__(self, plan: Experiment, place: NodePlace) -> None:
        self._plan, self._node = plan, place.node
        self.work = CohortWork(plan, place, own_cohort(plan, place.node))
        self._news: dict[str, tuple[int, float]] = {}
        """The round of each site's contribution, and this site's round by which the next is due."""

    def active(self, replica: Replica, present: Collection[str]) -> set[str]:
        """Returns the sites that are training now, including this one.

        Another site counts if it is online (`present`) and its next weight change is not overdue.
        """
        own = replica.round_of(self._node)
        for site in present:
            if self._news.get(site, (None,))[0] != (theirs := replica.round_of(site)):
                pace = max(1, own / max(1, theirs)) if self._plan.model.sites else 1
                self._news[site] = theirs, own + 1.5 * pace
        busy = {s for s in present if not (replica.statuses[s].is_done and self._plan.model.sites)}
        return {self._node, *(site for site in busy if own <= self._news[site][1])}

    def train(
        self, networks_P: Tensor, iterations: int, teachers: list[Tensor], sites: int, round_: int
    ) -> tuple[Tensor, tuple[float, float]]:
        """Trains one round from the shared weights `networks_P`.

        Returns the weight change divided by `sites`, the number of sites that are training, and the
        generator's and discriminator's losses. Each of the `teachers` is a generator's weights,
        used to produce stand-in images for one site that is not training now.
        """
        plan, cohort = self._plan, self.work.row.cohort
        rows = [cohort.vectors[net][0].detach() for net in plan.algorithm.mixed]
        for row_P, part_P in zip(rows, torch.split(networks_P, [*map(len, rows)]), strict=True):
            row_P.copy_(part_P)
        if isinstance(task := getattr(cohort, "task", None), SiteTask):
            conditional, rng = plan.config.train.conditional, stream(round_, self._node, "store")
            modules = [
                plain_generator(plan.model, one, conditional=conditional).native for one in teachers
            ]
            task.rehearse(modules, iterations, plan.config.batch_size or 1, rng)
        losses = self.work.train(iterations)
        change_P = torch.cat(rows).cpu() - networks_P
        if _has_parts(plan.model.name):  # a site changes only its own part
            return change_P, losses
        weighted_P, generator = change_P / sites, plan.model.generator
        if plan.model.sites:
            # Each site writes its own part of the table of sizes, which is therefore not averaged.
            table = slice(generator.parameters, generator.size)
            weighted_P[table] = change_P[table]
        return weighted_P, losses
