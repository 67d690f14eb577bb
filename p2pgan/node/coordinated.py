"""Assembles the coordinator and the workers of FL-GAN and MD-GAN."""

from collections.abc import Callable, Sequence
from functools import partial

import numpy as np

from p2pgan import image_product
from p2pgan.mixing.coordinator import asked, count, first_places, moved, replacement, select
from p2pgan.mixing.secure_sum import least_of, most_bytes
from p2pgan.node.jobs import NodeWork
from p2pgan.node.machine_inputs import (
    KnownMembers,
    MachineInputs,
    Snapshot,
    arrivals_of,
    identity_of,
    neighbors_of,
    sealing,
    sum_settings,
)
from p2pgan.node.md_gan import Parties
from p2pgan.node.md_payloads import Payloads, discriminator_bytes
from p2pgan.node.saving import NodePlace
from p2pgan.node.updates import most_update_bytes
from p2pgan.node.vectors import of_discriminators, of_feedback, of_networks, of_updates
from p2pgan.node.work import md_gan
from p2pgan.node.work.fl_gan import (
    AsyncModelWork,
    MaskedModelWork,
    MaskedUpdateWork,
    ModelWork,
    UpdateWork,
)
from p2pgan.node.work.gossip import CohortRow
from p2pgan.node.work.md_gan import CriticWork, GeneratorWork
from p2pgan.plan.findings import CHECK_S, checks_at_the_end
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.protocol.coordinator.settings import (
    CoordinatorSettings,
    FlGan,
    MdGan,
    Pacing,
    Places,
    Placing,
    Selection,
    WorkerSettings,
)
from p2pgan.protocol.settings import Inspection
from p2pgan.protocol.timers import DeadlineSettings
from p2pgan.seeds import EVERYONE, stream
from p2pgan.types import COORDINATOR


class _FlGan:
    """Builds the FL-GAN-specific parts of a coordinator or a worker."""

    def __init__(self, plan: LoadedPlan, place: NodePlace) -> None:
        self.plan, self.place = plan, place
        self._config = plan.config.fl
        self.is_plain = self.is_plain_at_workers = plan.is_plain
        """Whether all that the coordinator, or a worker, receives is float32 numbers."""

    def sizes(self) -> FlGan:
        model_bytes = sum(codec.bytes for codec in self.plan.codecs.values())
        if self.plan.sends_changes:
            return FlGan(
                model_bytes=model_bytes,
                update_max=most_update_bytes(self.plan),
                is_asynchronous=bool(self.plan.algorithm.staleness),
            )
        if not self._config.secure:
            return FlGan(model_bytes=model_bytes)
        workers = self.plan.round_nodes
        return FlGan(
            model_bytes=model_bytes, masks_bytes=most_bytes(workers), least=least_of(workers)
        )

    def draws(self) -> tuple[Selection, np.random.Generator]:
        rng = stream(self.plan.config.seed, EVERYONE, "selection")

        def draw(ready: Sequence[str], round_: int) -> tuple[Sequence[str], int]:
            workers = max(len(self.plan.nodes), len(ready))  # newcomers count too
            needed = count(self._config.fraction, workers)
            number = asked(needed, self._config.over_selection, len(ready))
            return select(ready, number, rng), min(needed, len(ready))

        return Selection(select=draw), rng

    def coordinator_gate(self) -> Inspection:
        return of_updates(self.plan, self.place)

    def worker_gate(self) -> Inspection:
        return of_networks(self.plan, self.place)

    def coordinator_work(self) -> tuple[Callable[[], NodeWork], Snapshot]:
        """Returns a factory for the coordinator's job runner, and the model's initial weights.

        The model is built right away, since workers need it before the coordinator runs any job.
        """
        plain = AsyncModelWork if self.plan.algorithm.staleness else ModelWork
        work = (MaskedModelWork if self._config.secure else plain)(self.plan, self.place)
        return work.in_this_thread, work.snapshot()

    def worker_work(self, row: CohortRow | None) -> NodeWork:
        return (MaskedUpdateWork if self._config.secure else UpdateWork)(self.plan, self.place, row)


class _MdGan:
    """Builds the MD-GAN-specific parts of a coordinator or a worker."""

    def __init__(self, plan: LoadedPlan, place: NodePlace) -> None:
        self.plan, self.place = plan, place
        self._parties = Parties(plan)
        self.is_plain = plan.is_plain
        self.is_plain_at_workers = plan.is_plain and plan.config.md.images != "bytes"

    def _payload_bytes(self) -> tuple[int, int]:
        payloads = Payloads.of(self._parties)
        return payloads.batches_bytes, payloads.feedback_bytes

    def sizes(self) -> MdGan:
        parties, config = self._parties, self.plan.config
        (batches_bytes, feedback_bytes), kinds = self._payload_bytes(), range(len(parties.kinds))
        return MdGan(
            batches_bytes=batches_bytes,
            feedback_bytes=feedback_bytes,
            move_bytes=tuple(discriminator_bytes(parties, kind) for kind in kinds),
            discriminators=parties.discriminators,
            grows=config.md.discriminators is None,
            is_asynchronous=config.md.asynchronous,
        )

    def draws(self) -> tuple[Placing, np.random.Generator]:
        rng, kinds = self._parties.draws(), len(self._parties.kinds)

        def replaced(
            slot: int, places: Places, workers: Sequence[str]
        ) -> tuple[int | None, str] | None:
            return replacement(slot, dict(places), workers, kinds, rng)

        def move(places: Places, workers: Sequence[str]) -> Places:
            return moved(dict(places), workers, rng)

        placing = Placing(
            first=first_places(self.plan.nodes, self._parties.discriminators, rng),
            replacement=replaced,
            moved=move if self.plan.config.md.moves else None,
            lost=self._parties.lost,
        )
        return placing, rng

    def coordinator_gate(self) -> Inspection:
        return of_feedback(self._parties)

    def worker_gate(self) -> Inspection:
        return of_discriminators(self._parties)

    def coordinator_work(self) -> tuple[Callable[[], NodeWork], Snapshot]:
        return partial(GeneratorWork, self._parties, self.place), {}

    def worker_work(self, row: CohortRow | None) -> NodeWork:
        del row
        return CriticWork(self._parties, self.place)


class _JointMdGan(_MdGan):
    """Builds MD-GAN's parts for a `joint-` model, whose payloads hold more than images."""

    def __init__(self, plan: LoadedPlan, place: NodePlace) -> None:
        super().__init__(plan, place)
        self.is_plain = self.is_plain_at_workers

    def _payload_bytes(self) -> tuple[int, int]:
        payloads = image_product.JointPayloads.of(self._parties)
        return payloads.batches_bytes, payloads.feedback_bytes

    def coordinator_gate(self) -> Inspection:
        return md_gan.coordinator_gate(self._parties)

    def worker_gate(self) -> Inspection:
        return md_gan.worker_gate(self._parties)

    def coordinator_work(self) -> tuple[Callable[[], NodeWork], Snapshot]:
        return partial(md_gan.JointGeneratorWork, self._parties, self.place), {}

    def worker_work(self, row: CohortRow | None) -> NodeWork:
        del row
        return md_gan.JointCriticWork(self._parties, self.place)


_System = _FlGan | _MdGan


def _system_of(plan: LoadedPlan, place: NodePlace) -> _System:
    if not plan.algorithm.is_split:
        return _FlGan(plan, place)
    return (_JointMdGan if plan.model.kind.is_joint else _MdGan)(plan, place)


def machine_inputs(plan: LoadedPlan, place: NodePlace, known: KnownMembers | None) -> MachineInputs:
    """Returns the settings for the state machine of a coordinator or a worker."""
    role = _coordinator if place.node == COORDINATOR else _worker
    return role(_system_of(plan, place), known)


def work_of(
    plan: LoadedPlan, place: NodePlace, row: CohortRow | None = None
) -> tuple[Callable[[], NodeWork], Snapshot]:
    """Returns a factory for the object that runs a coordinator's or worker's jobs.

    The second result holds the weights that the node may send before it has run any job. It is
    empty except for an FL-GAN coordinator.
    """
    sides = _system_of(plan, place)
    if place.node == COORDINATOR:
        return sides.coordinator_work()
    return partial(sides.worker_work, row), {}


def _worker(system: _System, known: KnownMembers | None) -> MachineInputs:
    plan, place = system.plan, system.place
    config = plan.config
    neighbors = neighbors_of(plan, plan.overlay, place.node)
    since = known.since if known is not None else 0
    settings = WorkerSettings(
        identity=identity_of(plan, place),
        # The coordinator introduces the other workers.
        neighbors=(COORDINATOR,) if since else neighbors,
        address=known.address if known is not None else "",
        since=since,
        is_again=known is not None and since > 0 and not known.is_new,
        coordinator=COORDINATOR,
        system=system.sizes(),
        iterations=config.iterations,
        exchange_every=plan.exchange_every,
        limit_s=plan.limit_s,
        wait_s=config.daemon.wait_s,
        drain_s=config.daemon.drain_s,
        check_s=CHECK_S * checks_at_the_end(config),
        alone_s=config.coordinator.wait_s,
        common=sum_settings(plan, place, ways=1),
        is_plain=system.is_plain_at_workers,
        inspect=system.worker_gate(),
    )
    return MachineInputs(settings)


def _pacing(plan: LoadedPlan) -> Pacing:
    """Returns how slow workers are treated.

    Some rules work on the answers to one request together, so they need most workers in a round.
    That also keeps attackers from gaining a majority by answering at once.
    """
    config = plan.config
    judges_together = plan.algorithm.is_split and Parties(plan).judge_together
    if config.fl.secure or judges_together or not config.robust.is_trusting:
        return Pacing(quorum=least_of(plan.round_nodes), uses_late=False)
    return Pacing(uses_late=not config.train.tracking)


def _coordinator(system: _System, known: KnownMembers | None) -> MachineInputs:
    plan, place = system.plan, system.place
    config = plan.config
    rule, rng = system.draws()
    sealed = place.resumption.sealed if place.resumption is not None else None
    limits = config.coordinator
    settings = CoordinatorSettings(
        identity=identity_of(plan, place),
        neighbors=plan.nodes,
        system=system.sizes(),
        rule=rule,
        iterations=config.iterations,
        exchange_every=plan.exchange_every,
        limit_s=plan.limit_s,
        timed_scores=plan.timed_scores,
        pacing=_pacing(plan),
        is_watchful=plan.is_watchful,
        is_defended=plan.is_defended,
        is_scored=plan.length.is_scored,
        patience=config.score.patience,
        deadline=DeadlineSettings(
            first_s=limits.deadline_first_s,
            min_s=limits.deadline_min_s,
            spread=limits.deadline_spread,
        ),
        lost_after_s=limits.lost_after_s,
        alone_s=limits.wait_s,
        checkpoint_every=limits.checkpoint_every,
        arrivals=arrivals_of(plan, place, known),
        common=sum_settings(plan, place, ways=1),
        state=sealed.machine if sealed is not None else b"",
        is_again=sealed is not None,
        wait_s=config.daemon.wait_s,
        drain_s=config.daemon.drain_s,
        check_s=CHECK_S * checks_at_the_end(config),
        is_plain=system.is_plain,
        inspect=system.coordinator_gate(),
    )
    return MachineInputs(settings, sealing(place, [rng]))
