"""A study of a `parts-` model. `turns.py` says who trains which part in a rotation."""

from collections.abc import Callable, Iterable
from typing import Final

import torch
from torch import Tensor

from p2pgan.compression.codec import Part
from p2pgan.config._model_kind import ModelKind
from p2pgan.daemon.network.calls import MESSAGE_BYTES_MAX
from p2pgan.gan import models
from p2pgan.gan.sites._parts.layout import Parts
from p2pgan.gan.sites._parts.step import PartsTask
from p2pgan.node.work.gossip import CohortWork
from p2pgan.study._families.summed import SlotStudy, Trained
from p2pgan.study._families.turns import Offer, Turn
from p2pgan.study._limits import WORDS_BYTES
from p2pgan.study.replica import Replica

_PARTS_MIN: Final = 8

_AT_ONCE: Final = 8
"""The iterations after which a site looks whether another has ended the turn."""


class PartsStudy(SlotStudy):
    """A site contributes only its own part, which is a moving average already."""

    REPORTS_GAPS = True

    @staticmethod
    def room(kind: ModelKind) -> tuple[int, int]:
        """The result must fit in one message, beside a contribution of up to three parts' bytes."""
        part_bytes = 4 * models.model(kind.with_slots(1).name).generator.size
        return _PARTS_MIN, min(kind.slots_max, (MESSAGE_BYTES_MAX - WORDS_BYTES) // part_bytes - 3)

    def formats(self) -> Iterable[Part]:
        slots = self._plan.model.sites[1]
        return (Part(run.values // slots, run.format) for run in self._plan.codecs["G"].parts)

    def first_contribution(self, node: str) -> Tensor:
        cohort, table = self._plan.cohort([node]), self._plan.size_table
        assert table is not None
        if self._plan.config.start_from:
            cohort.train(1)  # this takes over the site's part from the checkpoint
        return Parts.of(cohort.vectors["G"][0].cpu(), table.shape).one(table.slot(node))

    def followed(self) -> int:
        return 0

    def assemble(self, mean_P: Tensor, replica: Replica) -> Tensor:
        table = replica.members.size_table(self._plan.model.sites)
        generator_V = torch.zeros(self._plan.model.generator.size)
        parts, values = Parts.of(generator_V, table.shape), len(generator_V) // table.shape[1]
        for site in (replica.contributions.keys() & table.slots) - replica.members.removed:
            parts.put(table.slot(site), replica.contributions[site].sum_P[:values])
        return generator_V

    def train(
        self, work: CohortWork, node: str, start_P: Tensor, steps: int, sites: int
    ) -> Trained:
        table, generator_V = self._plan.size_table, work.row.cohort.vectors["G"][0].detach()
        assert table is not None
        parts, slot = Parts.of(generator_V, table.shape), table.slot(node)
        if start_P.any():  # otherwise the site has not contributed, and has its initial weights
            parts.put(slot, start_P)
        losses = work.train(steps)
        return parts.one(slot).cpu() - start_P, losses

    def take_turn(
        self,
        work: CohortWork,
        shared: Tensor,
        turn: Turn,
        iterations: int,
        is_over: Callable[[], bool],
    ) -> tuple[Tensor, tuple[float, float], int]:
        """Trains the part of a `turn` for `iterations`, or until the turn `is_over`.

        Returns the change from this site's contribution `shared`, the losses, and the iterations.
        """
        model, cohort = self._plan.model, work.row.cohort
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
        losses, iterations = self._train_in_pieces(work, iterations, at_once, is_over)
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
