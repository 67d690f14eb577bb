"""What a node of a run is: a peer, a coordinator or a worker, with its machine and its work."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final, NamedTuple

import numpy as np

from p2pgan.config.run import RunConfig
from p2pgan.errors import ConfigError
from p2pgan.mixing.algorithms import ALGORITHMS, Algorithm
from p2pgan.mixing.common_sum import Masks
from p2pgan.mixing.draws import push_targets, stops
from p2pgan.mixing.fl_gan import asked, count, select
from p2pgan.mixing.last_step import Schedule, Voter, judges_of
from p2pgan.mixing.md_gan import first_places, moved, replacement
from p2pgan.mixing.secure_sum import least_of, most_bytes
from p2pgan.mixing.weights import weighting
from p2pgan.node.jobs import NodeWork
from p2pgan.node.members import KnownMembers, Views, around_of, arrivals_of, timing_of
from p2pgan.node.receiving import Writer, of_discriminators, of_feedback, of_networks, of_updates
from p2pgan.node.saving import NodePlace, Sealed, positions, set_positions
from p2pgan.node.work.fl_gan import MaskedModelWork, MaskedUpdateWork, ModelWork, UpdateWork
from p2pgan.node.work.gossip import CohortWork, alone
from p2pgan.node.work.md_gan import CriticWork, GeneratorWork
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.resolve import resolve
from p2pgan.protocol.build import machine_of
from p2pgan.protocol.coordinator.settings import (
    CoordinatorSettings,
    Federated,
    Places,
    Placing,
    Selection,
    Split,
    WorkerSettings,
)
from p2pgan.protocol.links.links import Identity
from p2pgan.protocol.machine import Machine
from p2pgan.protocol.settings import (
    LastStepSettings,
    NodeSettings,
    OwnSettings,
    Settings,
    SumSettings,
    SwapSettings,
)
from p2pgan.protocol.timers import DeadlineSettings
from p2pgan.run import compatibility
from p2pgan.run.checks import check_own_draw
from p2pgan.run.experiment import Experiment
from p2pgan.run.md_gan import Parties, Payloads, discriminator_bytes
from p2pgan.run.plan import RunPlan
from p2pgan.run.refusals import refuse
from p2pgan.run.shared_scores import most_nodes
from p2pgan.seeds import EVERYONE, stream
from p2pgan.types import COORDINATOR, NETS, Net


@dataclass(frozen=True, kw_only=True)
class NodeParts:
    """What a node does in a run."""

    machine: Machine
    neighbors: tuple[str, ...]
    """Whom it connects to."""
    make_work: Callable[[], NodeWork]
    """Builds its networks, in the thread that they belong to."""
    seal: Callable[[bytes], bytes] = lambda state: state
    """Adds to a machine's state where the streams that it draws from stand."""
    snapshot: Mapping[Net, bytes] = field(default_factory=dict, repr=False)
    """Networks that it may send before any work is done."""
    write: Writer
    """Writes its networks for others."""


class MachineInputs(NamedTuple):
    """What the machine of a node is told at its birth."""

    settings: NodeSettings
    seal: Callable[[bytes], bytes] = lambda state: state
    """As in `NodeParts`."""


def part_of(
    experiment: Experiment,
    overlay: Overlay,
    seat: NodePlace,
    company: KnownMembers | None = None,
    listen: Callable[[NodeSettings], NodeSettings] = lambda settings: settings,
) -> NodeParts:
    """The part that a node takes.

    Args:
        experiment, overlay, seat, company: as for `told`.
        listen: puts somebody between the machine and what it asks (`node.tape`).
    """
    settings, seal = told(experiment, overlay, seat, company)
    make_work, snapshot = _work_of(experiment, seat)
    return NodeParts(
        machine=machine_of(listen(settings)),
        neighbors=settings.neighbors,
        make_work=make_work,
        seal=seal,
        snapshot=snapshot,
        write=Writer(experiment),
    )


def told(
    experiment: Experiment, overlay: Overlay, seat: NodePlace, company: KnownMembers | None = None
) -> MachineInputs:
    """What decides the answers of a node's machine, beside what happens to it. No image is looked
    at.

    Args:
        experiment: what is run.
        overlay: its overlay; with a coordinator, that is one of its nodes.
        seat: the node.
        company: the members that the node knows of; `None`: they do not watch each other, and
            nobody comes.
    """
    if not experiment.algorithm.has_coordinator:
        return _peer(experiment, overlay, seat, company)
    if seat.node == COORDINATOR:
        return _coordinator(experiment, seat, company)
    return MachineInputs(_worker(experiment, seat, company))


def _work_of(
    experiment: Experiment, seat: NodePlace
) -> tuple[Callable[[], NodeWork], Mapping[Net, bytes]]:
    """What builds a node's networks, and those that it may send before any work is done."""
    algorithm, is_secure = experiment.algorithm, experiment.config.fl.secure
    if not algorithm.has_coordinator:
        return lambda: CohortWork(experiment, seat, alone(experiment, seat.node)), {}
    if seat.node != COORDINATOR:
        if algorithm.is_split:
            return lambda: CriticWork(Parties(experiment), seat), {}
        updates = MaskedUpdateWork if is_secure else UpdateWork
        return lambda: updates(experiment, seat), {}
    if algorithm.is_split:
        return lambda: GeneratorWork(Parties(experiment), seat), {}
    work = (MaskedModelWork if is_secure else ModelWork)(experiment, seat)
    return work.in_this_thread, work.snapshot()  # workers get it before anything is averaged


def neighbors_of(design: RunPlan, overlay: Overlay, node: str) -> tuple[str, ...]:
    """Whom a node connects to, in the run's order.

    Those are its neighbors in the overlay. With a coordinator it is the star around that; MD-GAN's
    workers know each other as well, since who comes late gets a copy of a discriminator even where
    they do not move.
    """
    config, algorithm = design.config, design.algorithm
    if not algorithm.has_coordinator:
        exchanges = algorithm.groups or (config.final != "none" and len(overlay.nodes) > 1)
        return overlay.neighbors(node) if exchanges else ()
    if node == COORDINATOR:
        return design.nodes
    others = tuple(other for other in design.nodes if other != node)
    return (COORDINATOR, *(others if algorithm.is_split else ()))


def check_apart(chosen: Algorithm) -> None:
    """Refuses algorithms whose nodes need each other between two exchanges.

    Raises:
        ConfigError: with what does run it.
    """
    refuse(compatibility.ASKING, RunConfig(), chosen)


def check_algorithm(experiment: Experiment) -> None:
    """Nodes that keep their data and go at their own pace cannot run everything.

    Raises:
        ConfigError: for what `compatibility.OWN_PACE` lists, and for a user's draw that is wrong.
    """
    refuse(compatibility.OWN_PACE, experiment.config, experiment.algorithm)
    check_own_draw(experiment)
    if experiment.config.score.patience and experiment.config.final != "none":
        raise ConfigError(
            expected="`score.patience` or a last step",
            got="both",
            at="score.patience, final",
            hint="nodes at their own pace would end at different times; lockstep has both",
        )


def whole_overlay(design: RunPlan) -> Overlay:
    """The overlay with everybody in it: where there is a coordinator, the star around it, with what
    the overlay's file says of the coordinator, such as its address and its key."""
    if not design.algorithm.has_coordinator:
        return design.overlay
    rng = stream(design.config.seed, EVERYONE, "overlay")
    found = resolve(design.config.overlay, None, rng, allow_disconnected=True)
    about = found.graph.nodes[COORDINATOR] if COORDINATOR in found.nodes else None
    return design.overlay.with_hub(COORDINATOR, about)


def _identity(design: RunPlan, seat: NodePlace) -> Identity:
    return Identity(
        node=seat.node,
        run=seat.run,
        architecture=design.architecture,
        boot=seat.boot,
        images=design.images_told,
        classes=design.classes_told,
        outline=design.model.outline,
        scorer=design.scorer_name if design.sums_bytes else "",
    )


# -- gossip ----------------------------------------------------------------------------------------


def _peer(
    experiment: Experiment, overlay: Overlay, seat: NodePlace, company: KnownMembers | None
) -> MachineInputs:
    draws = peer_draws(experiment, seat)
    settings = peer_settings(experiment, overlay, seat, draws)
    timing = timing_of(experiment.config.membership, "lan")
    if company is not None and timing is not None and settings.neighbors:
        views = Views(company.base, mend=experiment.config.membership.mend)
        around = around_of(experiment, seat, company, timing, views)
        now = views.of(around.membership.members).neighbors[seat.node]
        neighbors = tuple(node for node in overlay.nodes if node in now)
        settings = replace(settings, around=around, neighbors=neighbors)
    return MachineInputs(settings, draws.seal)


EXCHANGES: Final = {one.merging: one.traits.trade for one in ALGORITHMS.values() if not one.swapped}
"""How vectors get to others, by what is done with them there."""


class PeerDraws(NamedTuple):
    """What the machine of a node of a gossip run draws from."""

    targets: np.random.Generator
    judges: np.random.Generator

    def seal(self, state: bytes) -> bytes:
        """A machine's state, with where they stand."""
        return Sealed(machine=state, draws=positions(self)).encode()


def peer_draws(design: RunPlan, seat: NodePlace) -> PeerDraws:
    """A node's draws, where it goes on with them."""
    seed, node = design.config.seed, seat.node
    draws = PeerDraws(stream(seed, node, "draws"), stream(seed, node, "judges"))
    if seat.resumption is not None:
        set_positions(draws, seat.resumption.sealed.draws)
    return draws


def peer_settings(design: RunPlan, overlay: Overlay, seat: NodePlace, draws: PeerDraws) -> Settings:
    """What the machine of a node of a gossip run is told."""
    config, exchange = design.config, design.config.exchange
    rng, resumption = draws.targets, seat.resumption

    def draw(ready: Sequence[str], taken: Sequence[str] = ()) -> Sequence[str]:
        return push_targets(ready, exchange.fanout, rng, exchange.probability, taken)

    return Settings(
        identity=_identity(design, seat),
        neighbors=neighbors_of(design, overlay, seat.node),
        groups=design.algorithm.groups,
        net_bytes={net: codec.bytes for net, codec in design.codecs.items()},
        iterations=config.iterations,
        exchange_every=design.exchange_every,
        draw=draw,
        draw_apart=draw if design.sends_apart else None,
        exchange=design.algorithm.traits.trade,
        own=_own(design, seat.node),
        swap=_swap(design, rng) if design.algorithm.swapped else None,
        images_bytes=design.images_bytes,
        rounds_alone=design.rounds_alone,
        weighting=weighting(design.algorithm.merging, exchange, design.counted(seat.node)),
        is_scored=design.is_scored,
        patience=config.score.patience,
        checkpoint_every=config.daemon.checkpoint_every,
        checkpoint_s=config.daemon.checkpoint_s,
        state=resumption.sealed.machine if resumption is not None else b"",
        is_again=resumption is not None,
        last_step=_last_step(design, overlay, seat.node, draws.judges),
        common=_common(design, seat),
        wait_s=config.daemon.wait_s,
        drain_s=config.daemon.drain_s,
        is_plain=design.is_plain,
        inspect=of_networks(design, seat),
    )


def _own(design: RunPlan, node: str) -> OwnSettings | None:
    """What the machine is told of a user's algorithm."""
    chosen = design.algorithm
    if chosen.own is None:
        return None
    draw = partial(design.own_exchange.targets, node) if chosen.has_own_draw else None
    return OwnSettings(overlay=design.own_exchange.first, draw=draw, mixes=chosen.has_own_mixer)


def _common(design: RunPlan, seat: NodePlace) -> SumSettings | None:
    """How statistics of test images are added up, where nodes share them. With a coordinator, all
    hear of each other through that."""
    if not design.sums_bytes:
        return None
    has_hub, is_hub = design.algorithm.has_coordinator, seat.node == COORDINATOR
    return SumSettings(
        masks=Masks(seat.node, seat.boot, seat.keys.secret if seat.keys else seat.random(32)),
        bytes=design.sums_bytes,
        most=most_nodes(design.sums_bytes),
        gives=not is_hub and design.gives_sums(seat.node),
        ways=1 if has_hub else 2,
        is_hub=is_hub,
    )


def _swap(design: RunPlan, rng: np.random.Generator) -> SwapSettings:
    """What the machine is told of networks that change places."""
    swap = design.config.swap
    is_random = swap.draw == "random"
    return SwapSettings(
        nets=design.algorithm.swapped,
        every=swap.every,
        average_every=swap.average_every,
        wait_s=swap.wait_s,
        order=lambda trail, around: stops([] if is_random else trail, around, rng),
    )


def _last_step(
    design: RunPlan, overlay: Overlay, node: str, rng: np.random.Generator
) -> LastStepSettings | None:
    """The last step of a node that has anybody to take it with."""
    config = design.config
    if config.final == "none" or len(overlay.nodes) == 1:
        return None
    around = {name: frozenset(overlay.neighbors(name)) for name in overlay.nodes}
    daemon = config.daemon
    if config.final == "average":
        return LastStepSettings(
            name="average",
            groups=design.algorithm.groups or (NETS,),
            around=around,
            rounds=design.rehearsed_rounds,
            wait_s=daemon.final_wait_s,
            round_s=daemon.final_round_s,
        )
    schedule = Schedule(design.rehearsed_rounds)
    return LastStepSettings(
        name="agree",
        groups=(NETS,),
        around=around,
        rounds=schedule.rounds,
        voter=Voter(node),
        stage=lambda round_: schedule.stage(round_).value,
        judges=lambda ready: judges_of(ready, rng),
        wait_s=daemon.final_wait_s,
        round_s=daemon.final_round_s,
    )


# -- systems with a coordinator --------------------------------------------------------------------


def _system(experiment: Experiment) -> Federated | Split:
    """What both sides know."""
    if not experiment.algorithm.is_split:
        model_bytes = sum(codec.bytes for codec in experiment.codecs.values())
        if not experiment.config.fl.secure:
            return Federated(model_bytes=model_bytes)
        workers = experiment.round_nodes
        return Federated(
            model_bytes=model_bytes, masks_bytes=most_bytes(workers), least=least_of(workers)
        )
    parties = Parties(experiment)
    payloads = Payloads.of(parties)
    return Split(
        batches_bytes=payloads.batches_bytes,
        feedback_bytes=payloads.feedback_bytes,
        move_bytes=tuple(discriminator_bytes(parties, kind) for kind in range(len(parties.kinds))),
        discriminators=parties.discriminators,
        grows=experiment.config.md.discriminators is None,
        replaces_refused=experiment.config.revision > 1,
        is_asynchronous=experiment.config.md.asynchronous,
    )


def _worker(
    experiment: Experiment, seat: NodePlace, company: KnownMembers | None
) -> WorkerSettings:
    config = experiment.config
    neighbors = neighbors_of(experiment, experiment.overlay, seat.node)
    since = company.since if company is not None else 0
    return WorkerSettings(
        identity=_identity(experiment, seat),
        neighbors=(COORDINATOR,) if since else neighbors,  # which tells a newcomer of the others
        address=company.address if company is not None else "",
        since=since,
        is_again=company is not None and since > 0 and not company.is_new,
        coordinator=COORDINATOR,
        system=_system(experiment),
        iterations=config.iterations,
        exchange_every=experiment.exchange_every,
        wait_s=config.daemon.wait_s,
        drain_s=config.daemon.drain_s,
        alone_s=config.coordinator.wait_s,
        common=_common(experiment, seat),
        is_plain=experiment.is_plain,
        inspect=of_discriminators(Parties(experiment))
        if experiment.algorithm.is_split
        else of_networks(experiment, seat),
    )


def _coordinator(
    experiment: Experiment, seat: NodePlace, company: KnownMembers | None
) -> MachineInputs:
    config = experiment.config
    rule, rng = (_placing if experiment.algorithm.is_split else _selection)(experiment)
    sealed = seat.resumption.sealed if seat.resumption is not None else None
    if sealed is not None:
        set_positions([rng], sealed.draws)
    limits = config.coordinator
    settings = CoordinatorSettings(
        identity=_identity(experiment, seat),
        neighbors=experiment.nodes,
        system=_system(experiment),
        rule=rule,
        iterations=config.iterations,
        exchange_every=experiment.exchange_every,
        is_scored=experiment.is_scored,
        patience=config.score.patience,
        deadline=DeadlineSettings(
            first_s=limits.deadline_first_s,
            min_s=limits.deadline_min_s,
            spread=limits.deadline_spread,
        ),
        lost_after_s=limits.lost_after_s,
        alone_s=limits.wait_s,
        checkpoint_every=limits.checkpoint_every,
        arrivals=arrivals_of(experiment, seat, company),
        common=_common(experiment, seat),
        state=sealed.machine if sealed is not None else b"",
        is_again=sealed is not None,
        wait_s=config.daemon.wait_s,
        drain_s=config.daemon.drain_s,
        is_plain=experiment.is_plain,
        inspect=of_feedback(Parties(experiment))
        if experiment.algorithm.is_split
        else of_updates(experiment, seat),
    )

    def seal(state: bytes) -> bytes:
        return Sealed(machine=state, draws=positions([rng])).encode()

    return MachineInputs(settings, seal)


def _selection(experiment: Experiment) -> tuple[Selection, np.random.Generator]:
    """FL-GAN's draws, and the stream that they come from."""
    config = experiment.config.fl
    rng = stream(experiment.config.seed, EVERYONE, "selection")

    def draw(ready: Sequence[str], round_: int) -> tuple[Sequence[str], int]:
        del round_  # one draw after the other
        workers = max(len(experiment.nodes), len(ready))  # some may have come since
        made_of = count(config.fraction, workers)
        number = asked(made_of, config.over_selection, len(ready))
        return select(ready, number, rng), min(made_of, len(ready))

    return Selection(select=draw), rng


def _placing(experiment: Experiment) -> tuple[Placing, np.random.Generator]:
    """MD-GAN's draws, and the stream that they come from."""
    parties = Parties(experiment)
    rng = parties.draws()
    kinds = len(parties.kinds)

    def replaced(
        slot: int, places: Places, workers: Sequence[str]
    ) -> tuple[int | None, str] | None:
        return replacement(slot, dict(places), workers, kinds, rng)

    def move(places: Places, workers: Sequence[str]) -> Places:
        return moved(dict(places), workers, rng)

    placing = Placing(
        first=first_places(experiment.nodes, parties.discriminators, rng),
        replacement=replaced,
        moved=move if experiment.config.md.moves else None,
    )
    return placing, rng
