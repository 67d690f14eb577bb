"""Trains a study's shared networks at one site, and keeps their moving average."""

from collections.abc import Collection, Mapping

import torch
from torch import Tensor

from p2pgan.compression.codec import Codec
from p2pgan.compression.formats import numbers, words
from p2pgan.gan._moving_average import decay_of
from p2pgan.gan.sites._parts.layout import Parts
from p2pgan.gan.sites.groups import SizeTable
from p2pgan.node.saving import NodePlace
from p2pgan.node.work.gossip import CohortWork, own_cohort
from p2pgan.run.experiment import Experiment
from p2pgan.seeds import stream
from p2pgan.study._families import study_family
from p2pgan.study._families.turns import Turns
from p2pgan.study.replica import Replica


def codec_of(plan: Experiment) -> Codec:
    """Returns the codec that compresses the weights of all shared networks as one flat tensor.

    If the generator has a part for each site, a site's contribution is only its own part.
    """
    return Codec(tuple(study_family(plan).formats()))


class Means:
    """Keeps an exponential moving average (EMA) of the shared generator's weights.

    It also remembers the average as it was when each site last contributed. Every site computes its
    own average. They differ slightly, and one of them becomes the study's final generator.
    """

    def __init__(self, plan: Experiment, saved: Mapping[str, tuple[int, bytes]]) -> None:
        self._plan, self._family = plan, study_family(plan)
        self.at_last = {site: (made, numbers(data)) for site, (made, data) in saved.items()}
        """Each site's iterations and the mean after them. The key `""` holds the latest mean, and
        `Turns` keeps its copies of parts here too."""
        self._turns = Turns(plan.model, self.at_last)

    def saved(self) -> dict[str, tuple[int, bytes]]:
        """Returns the moving averages as bytes, in the form of the
        constructor's `saved` argument."""
        return {site: (made, words(mean_P)) for site, (made, mean_P) in self.at_last.items()}

    def follow(self, replica: Replica) -> None:
        """Updates the generator's moving average for the training that sites did since the last
        call."""
        if replica.members.terms.rotates:
            self._turns.follow(replica)
        contributed, generator = replica.iterations(), self._plan.model.generator
        steps = {site: contributed[site] - self.at_last.get(site, (0,))[0] for site in contributed}
        steps = {site: count for site, count in steps.items() if count > 0}
        if "" in self.at_last and not steps:
            return
        size = self._family.followed()
        mean_P = replica.networks()[:size] if size else torch.zeros(1)
        if "" in self.at_last and size:
            sites, kept = max(1, sum(not one.is_done for one in replica.statuses.values())), 1.0
            for site, count in steps.items():
                kept *= decay_of(self._plan.config.train.ema, contributed[site], count / sites)
            trained = generator.parameters
            mean_P[:trained].lerp_(self.at_last[""][1][:trained], kept)
        teacher_P = mean_P if self._family.KEEPS_TEACHERS else torch.zeros(1)
        self.at_last |= {"": (0, mean_P)} | {site: (contributed[site], teacher_P) for site in steps}

    def generator(self, replica: Replica) -> Tensor:
        """Returns the moving average of the generator's weights.

        If the generator is conditioned on the site, the image counts that it stores for removed
        sites are set to 0, so that it generates no images like theirs. A generator with a part for
        each site is assembled from the parts of the sites that remain.
        """
        generator_V = self._family.assemble(self.at_last[""][1].clone(), replica)
        if replica.members.terms.rotates:
            self._turns.follow(replica)
            self._turns.complete(Parts.of(generator_V, self._plan.model.sites), replica)
        return generator_V

    def _start(self, replica: Replica, active: Collection[str]) -> tuple[Tensor, list[Tensor]]:
        """Returns the weights that this site's next round starts from, and its teachers.

        A teacher is the generator as it was when a site that is not `active` last contributed.
        """
        start_P, table = self._family.round_start(replica), self.table(replica)
        if table is None or self._plan.model.kind.slots or not self._family.KEEPS_TEACHERS:
            return start_P, []
        quiet = sorted((self.at_last.keys() & replica.members.current) - {*active})
        return start_P, [table.only(self.at_last[site][1], site) for site in quiet]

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
        family = study_family(self._plan)
        family.replay(self.work, teachers, iterations, stream(round_, self._node, "store"))
        return family.train(self.work, self._node, networks_P, iterations, sites)
