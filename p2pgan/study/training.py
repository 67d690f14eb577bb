"""Trains a study's shared networks at one site, and keeps their running mean."""

from collections.abc import Callable, Collection, Mapping
from typing import Final

import numpy as np
import torch
from torch import Tensor

from p2pgan.compression.codec import Codec, Part
from p2pgan.compression.formats import numbers, words
from p2pgan.gan._moving_average import decay_of
from p2pgan.gan.exports import plain_generator
from p2pgan.gan.sites._joint.step import JointTask
from p2pgan.gan.sites._parts.layout import Parts
from p2pgan.gan.sites._parts.step import PartsTask
from p2pgan.gan.sites.groups import SizeTable
from p2pgan.gan.sites.task import SiteTask
from p2pgan.node.saving import NodePlace
from p2pgan.node.work.gossip import CohortWork, own_cohort
from p2pgan.run.experiment import Experiment
from p2pgan.seeds import stream
from p2pgan.study._joint import (
    Portion,
    as_contribution,
    joint_formats,
    shared_networks,
    with_site_table,
)
from p2pgan.study._turns import Offer, Turn, Turns
from p2pgan.study.replica import Replica

_AT_ONCE: Final = 8
"""The iterations after which a site looks whether another has ended the turn."""


def codec_of(plan: Experiment) -> Codec:
    """Returns the codec that compresses the weights of all shared networks as one flat tensor.

    If the generator has a part for each site, a site's contribution is only its own part.
    """
    if plan.model.kind.is_joint:
        return Codec(tuple(joint_formats(plan)))
    if plan.model.kind.has_parts:
        slots = plan.model.sites[1]
        return Codec(tuple(Part(run.values // slots, run.format) for run in plan.codecs["G"].parts))
    return Codec(tuple(part for net in plan.algorithm.mixed for part in plan.codecs[net].parts))


class Means:
    """Keeps an exponential moving average (EMA) of the shared generator's weights.

    It also remembers the average as it was when each site last contributed. Every site computes its
    own average. They differ slightly, and one of them becomes the study's final generator.
    """

    def __init__(self, plan: Experiment, saved: Mapping[str, tuple[int, bytes]]) -> None:
        self._plan = plan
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
        kind = self._plan.model.kind
        size = generator.parameters if kind.is_joint else generator.size
        # With parts, each site publishes its own running mean.
        mean_P = torch.zeros(1) if kind.has_parts else replica.networks()[:size]
        if "" in self.at_last and not kind.has_parts:
            sites, kept = max(1, sum(not one.is_done for one in replica.statuses.values())), 1.0
            for site, count in steps.items():
                kept *= decay_of(self._plan.config.train.ema, contributed[site], count / sites)
            trained = generator.parameters
            mean_P[:trained].lerp_(self.at_last[""][1][:trained], kept)
        teacher_P = torch.zeros(1) if kind.is_joint else mean_P  # its step keeps its own teacher
        self.at_last |= {"": (0, mean_P)} | {site: (contributed[site], teacher_P) for site in steps}

    def generator(self, replica: Replica) -> Tensor:
        """Returns the moving average of the generator's weights.

        If the generator is conditioned on the site, the image counts that it stores for removed
        sites are set to 0, so that it generates no images like theirs. A generator with a part for
        each site is assembled from the parts of the sites that remain.
        """
        mean_P, table = self.at_last[""][1].clone(), self.table(replica)
        if self._plan.model.kind.is_joint:
            return with_site_table(mean_P, replica, self._plan)
        if table is not None and self._plan.model.kind.has_parts:
            mean_P = torch.zeros(self._plan.model.generator.size)
            parts, values = Parts.of(mean_P, table.shape), len(mean_P) // table.shape[1]
            for site in (replica.contributions.keys() & table.slots) - replica.members.removed:
                parts.put(table.slot(site), replica.contributions[site].sum_P[:values])
            if replica.members.terms.rotates:
                self._turns.follow(replica)
                self._turns.complete(parts, replica)
            return mean_P
        if table is not None and self._plan.model.kind.is_fitted:
            # A release moves to its site's present slot, which may not be the one it was made in.
            table.view(mean_P).zero_()
            for site in replica.contributions.keys() & table.slots:
                (rows_SV,) = table.view(replica.contributions[site].sum_P)
                table.view(mean_P)[0, table.slot(site)] = rows_SV[rows_SV[:, 0].argmax()]
        for slot in replica.members._slots_of(replica.members.removed, self._plan.model.sites):
            self._plan.model.family.erase_site(mean_P, slot)
        return mean_P

    def _start(self, replica: Replica, active: Collection[str]) -> tuple[Tensor, list[Tensor]]:
        """Returns the weights that this site's next round starts from, and its teachers.

        A teacher is the generator as it was when a site that is not `active` last contributed.
        """
        if self._plan.model.kind.is_joint:
            return shared_networks(replica, self._plan), []
        if self._plan.model.kind.slots:
            own = replica.contributions.get(replica.name)
            return torch.zeros(replica.codec.values) if own is None else own.sum_P, []
        quiet = sorted((self.at_last.keys() & replica.members.current) - {*active})
        if (table := self.table(replica)) is None:
            return replica.networks(), []
        return replica.networks(), [table.only(self.at_last[site][1], site) for site in quiet]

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
        if plan.model.kind.has_parts:
            return self._train_part(networks_P, iterations)
        rows = [cohort.vectors[net][0].detach() for net in plan.algorithm.mixed]
        for row_P, part_P in zip(rows, torch.split(networks_P, [*map(len, rows)]), strict=True):
            row_P.copy_(part_P)
        if plan.model.kind.is_joint:
            return self._train_jointly(iterations, sites)
        if isinstance(task := getattr(cohort, "task", None), SiteTask):
            conditional, rng = plan.config.train.conditional, stream(round_, self._node, "store")
            modules = [
                plain_generator(plan.model, one, conditional=conditional).native for one in teachers
            ]
            task.rehearse(modules, iterations, plan.config.batch_size or 1, rng)
        losses = self.work.train(iterations)
        change_P = torch.cat(rows).cpu() - networks_P
        weighted_P, generator = change_P / sites, plan.model.generator
        if plan.model.sites:
            # Each site writes its own part of the table of sizes, which is therefore not averaged.
            table = slice(generator.parameters, generator.size)
            weighted_P[table] = change_P[table]
        return weighted_P, losses

    def _train_jointly(self, iterations: int, sites: int) -> tuple[Tensor, tuple[float, float]]:
        """Trains a `joint-` model for a round of any length, and returns this site's change."""
        plan, cohort = self._plan, self.work.row.cohort
        task = getattr(cohort, "task", None)
        assert isinstance(task, JointTask)
        vectors = {net: cohort.vectors[net][0].detach() for net in plan.algorithm.mixed}
        before = as_contribution(vectors, plan, self._node)
        task.begin_round(iterations)
        losses, _ = self._train_in_pieces(iterations, iterations, lambda: False)
        change = as_contribution(vectors, plan, self._node) - before
        for values in Portion.of(change, plan).averaged:
            values.div_(sites)
        return change, losses

    def _train_in_pieces(
        self, iterations: int, at_once: int, is_over: Callable[[], bool]
    ) -> tuple[tuple[float, float], int]:
        """Trains for `iterations`, or until the round `is_over`.

        Returns the generator's and the discriminator's mean losses, and the iterations.
        """
        losses, counts = [], list[int]()
        while (left := iterations - sum(counts)) and not (counts and is_over()):
            counts.append(min(at_once, left, self._plan.exchange_every - self.work._played))
            losses.append(self.work.train(counts[-1]))
        loss_g, loss_d = np.average(losses, 0, counts).tolist()
        return (loss_g, loss_d), sum(counts)

    def _train_part(self, shared: Tensor, iterations: int) -> tuple[Tensor, tuple[float, float]]:
        """Trains this site's part, and returns its change from the others' copy `shared`."""
        table, vector_P = self._plan.size_table, self.work.row.cohort.vectors["G"][0].detach()
        assert table is not None
        parts, slot = Parts.of(vector_P, table.shape), table.slot(self._node)
        if shared.any():  # otherwise the site has not contributed, and has its initial weights
            parts.put(slot, shared)
        losses = self.work.train(iterations)
        return parts.one(slot).cpu() - shared, losses

    def _take_turn(
        self, shared: Tensor, turn: Turn, iterations: int, is_over: Callable[[], bool]
    ) -> tuple[Tensor, tuple[float, float], int]:
        """Trains the part of a `turn` for `iterations`, or until the turn `is_over`.

        Returns the change from this site's contribution `shared`, the losses, and the iterations.
        """
        model, cohort = self._plan.model, self.work.row.cohort
        task = getattr(cohort, "task", None)
        assert isinstance(task, PartsTask)
        (site,) = task.sites
        parts, slots = Parts.of(cohort.vectors["G"][0].detach(), model.sites), model.sites[1]
        before, newest = Offer.of(shared, model), turn.newest
        heads_D = cohort.vectors["D"][0, : len(before.heads_D)].detach()
        if newest is None and not turn.is_shared:  # the site's slot may have moved
            site.held = turn.slot
        if shared.any() and not before.offset:
            parts.put(site.slot, before.values)
        site.makers_G.copy_((site.slot + before.slot.routes_KSJ.flatten().long()) % slots)
        if newest is not None and (turn.slot != site.held or newest.age > site.iterations):
            site.hold(newest.handed(turn.slot))
            if newest.is_shared:
                heads_D.copy_(newest.heads_D)
        site.follow(turn.plan_G.to(site.makers_G))
        at_once = _AT_ONCE if turn.is_shared else iterations
        losses, iterations = self._train_in_pieces(iterations, at_once, is_over)
        contribution = torch.zeros_like(shared)
        after = Offer.of(contribution, model)
        after.values.copy_(parts.one(site.slot))
        after.slot.weights_SP[0] = parts.weights_SP[site.held]
        after.slot.ages_S[0] = parts.ages_S[site.held]
        after.mark((site.held - site.slot) % slots, turn)
        if turn.is_shared:
            after.weights_P.copy_(site.weights_P)
            after.heads_D.copy_(heads_D)
        return contribution - shared, losses, iterations
