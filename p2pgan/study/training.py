"""Trains a study's shared networks at one site, and keeps their running mean."""

from collections.abc import Collection, Mapping

import torch
from torch import Tensor

from p2pgan.compression.codec import Codec
from p2pgan.compression.formats import numbers, words
from p2pgan.gan.exports import plain_generator
from p2pgan.gan.sites.groups import SizeTable
from p2pgan.gan.sites.task import SiteTask
from p2pgan.node.saving import NodePlace
from p2pgan.node.work.gossip import CohortWork, own_cohort
from p2pgan.run.experiment import Experiment
from p2pgan.seeds import stream
from p2pgan.study.replica import Replica


def codec_of(plan: Experiment) -> Codec:
    """Returns the codec for the concatenated shared networks."""
    return Codec(tuple(part for net in plan.algorithm.mixed for part in plan.codecs[net].parts))


class Means:
    """The running mean of the shared generator, and its value at each site's last contribution.

    Every site computes its own. They differ slightly, and one of them becomes the result.
    """

    def __init__(self, plan: Experiment, saved: Mapping[str, tuple[int, bytes]]) -> None:
        self._plan = plan
        self.at_last = {site: (made, numbers(data)) for site, (made, data) in saved.items()}
        """Each site's iterations and the mean after them. The key `""` holds the latest mean."""

    def saved(self) -> dict[str, tuple[int, bytes]]:
        """Returns the state in the form that `__init__` takes."""
        return {site: (made, words(mean_P)) for site, (made, mean_P) in self.at_last.items()}

    def follow(self, replica: Replica) -> None:
        """Moves the mean by the iterations that sites have contributed since the last call."""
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
        """Returns the mean generator. In a site model, removed sites get size 0 and so no
        images."""
        mean_P, table = self.at_last[""][1].clone(), self.table(replica)
        for site in replica.members.removed & replica.members.admitted.keys() if table else ():
            assert table is not None
            table.view(mean_P)[:, table.slot(site)] = 0
        return mean_P

    def table(self, replica: Replica) -> SizeTable | None:
        """Returns where a site model keeps the sizes of all sites."""
        shape = self._plan.model.sites
        return SizeTable.of(shape, replica.members.admitted, is_trusting=True) if shape else None


class SiteTrainer:
    """Trains rounds starting from the shared networks. Only the thread that created it may use
    it."""

    def __init__(self, plan: Experiment, place: NodePlace) -> None:
        self._plan, self._node = plan, place.node
        self.work = CohortWork(plan, place, own_cohort(plan, place.node))
        self._news: dict[str, tuple[int, float]] = {}
        """The round of each site's contribution, and this site's round by which the next is due."""

    def active(self, replica: Replica, present: Collection[str]) -> set[str]:
        """Returns the sites that train now: this one, and those that keep their usual pace."""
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
        """Trains a round, and returns its weight change divided by `sites`, and the two losses.

        Each of the `teachers` generates the images of one site that is not training now.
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
        weighted_P, generator = change_P / sites, plan.model.generator
        # Each site writes its own part of the table of sizes, which is therefore not averaged.
        weighted_P[generator.parameters : generator.size] = change_P[
            generator.parameters : generator.size
        ]
        return weighted_P, losses
