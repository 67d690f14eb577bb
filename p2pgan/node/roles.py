"""Assembles a node for its role: a peer, or the coordinator or a worker of FL-GAN or MD-GAN.

This module passes the rules of `p2pgan.mixing` and their random streams to the protocol's state
machine, which imports neither. Daemons and virtual-time simulations both call `assemble`.
"""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final, Literal, NamedTuple

import numpy as np

from p2pgan.mixing.last_step import Schedule, Voter, judges_of
from p2pgan.mixing.peer_selection import push_targets, stops
from p2pgan.node import coordinated
from p2pgan.node.differences import Differences
from p2pgan.node.jobs import NodeWork
from p2pgan.node.machine_inputs import (
    MachineInputs,
    Snapshot,
    identity_of,
    neighbors_of,
    sealed_with,
    sum_settings,
)
from p2pgan.node.members import (
    KnownMembers,
    Views,
    around_of,
    timing_of,
)
from p2pgan.node.partial_views import has_partial_views, with_partial_views
from p2pgan.node.saving import NodePlace, Resumption, set_positions
from p2pgan.node.vectors import (
    Attacker,
    VectorEncoder,
    attacker_of,
    of_networks,
)
from p2pgan.node.work.gossip import CohortWork, Row, own_cohort
from p2pgan.overlay.graph import Overlay
from p2pgan.protocol.build import machine_of
from p2pgan.protocol.machine import Machine
from p2pgan.protocol.settings import (
    LastStepSettings,
    NodeSettings,
    OwnSettings,
    PeerSettings,
    SwapSettings,
)
from p2pgan.run import compatibility
from p2pgan.run._merging import has_exact_mean, push_guard
from p2pgan.run.experiment import Experiment
from p2pgan.run.plan import RunPlan
from p2pgan.run.validation import check_own_draw
from p2pgan.seeds import stream

_SLOW_TRANSFER_S: Final = 2.0
"""The time of a transfer beyond which changes save far more time than their encoding takes."""


@dataclass(frozen=True, kw_only=True)
class NodeParts:
    """Everything that a daemon or a simulation needs to run a node once."""

    machine: Machine
    neighbors: tuple[str, ...]
    """The nodes to connect to."""
    make_work: Callable[[], NodeWork]
    """Builds the networks. Call it in the thread that will own them."""
    seal: Callable[[bytes], bytes] = lambda state: state
    """Adds the positions of the machine's random streams to its saved state."""
    snapshot: Snapshot = field(default_factory=dict, repr=False)
    """Networks that may be sent before the first job."""
    write: VectorEncoder
    """Encodes a network for the wire."""
    attacker: Attacker | None = None
    """Forges the vectors of a hostile peer."""
    restored: Resumption | None = None
    """The checkpoint that the node resumes from."""
    differences: "Differences | None" = None
    """The reference copies for sparse gossip, if the run uses it."""


def assemble(
    experiment: RunPlan,
    overlay: Overlay,
    seat: NodePlace,
    company: KnownMembers | None = None,
    listen: Callable[[NodeSettings], NodeSettings] = lambda settings: settings,
    *,
    row: Row | None = None,
) -> NodeParts:
    """Builds a node's state machine, and the other parts needed to run it in its role.

    Args:
        experiment: the run's plan. It must include the images, unless `row` is given.
        overlay: the graph of all nodes, including any coordinator.
        seat: the node's identity and files.
        company: the members known at startup; `None` disables failure detection and joining.
        listen: changes the settings before the state machine is built, for example to record it.
        row: a peer's place in a batch of simulated nodes that train together; with `None`, the peer
            trains by itself.
    """
    settings, seal = machine_inputs(experiment, overlay, seat, company)
    make_work, snapshot = _work_of(experiment, seat, row)
    differences = None
    if isinstance(settings, PeerSettings) and settings.encoded_max:
        differences = Differences(experiment, settings.inspect)
        settings = replace(settings, encode=differences.encode, inspect=differences.inspect)
    return NodeParts(
        machine=machine_of(listen(settings)),
        neighbors=settings.neighbors,
        make_work=make_work,
        seal=seal,
        snapshot=snapshot,
        write=VectorEncoder(experiment),
        attacker=attacker_of(experiment, seat.node),
        restored=seat.resumption,
        differences=differences,
    )


def machine_inputs(
    experiment: RunPlan, overlay: Overlay, seat: NodePlace, company: KnownMembers | None = None
) -> MachineInputs:
    """Returns the settings of a node's state machine.

    They need no images, so a replay can rebuild them.
    """
    if experiment.system.hubs:
        return coordinated.machine_inputs(_with_data(experiment), seat, company)
    return _peer(experiment, overlay, seat, company)


def _work_of(
    plan: RunPlan, place: NodePlace, row: Row | None
) -> tuple[Callable[[], NodeWork], Snapshot]:
    if plan.system.hubs:
        return coordinated.work_of(_with_data(plan), place)
    return lambda: CohortWork(plan, place, row or own_cohort(_with_data(plan), place.node)), {}


def _with_data(plan: RunPlan) -> Experiment:
    assert isinstance(plan, Experiment), "only peers in a shared cohort run without data"
    return plan


def check_algorithm(experiment: Experiment) -> None:
    """Raises `ConfigError` if daemons cannot run the settings, or a custom peer draw is invalid."""
    compatibility.check(experiment.config, "daemons", experiment.algorithm)
    check_own_draw(experiment)


def whole_overlay(design: RunPlan) -> Overlay:
    """Returns the overlay including any coordinator, with its address and key from the file."""
    return design.system.with_hubs(design.overlay)


# -- gossip ----------------------------------------------------------------------------------------


def _peer(
    experiment: RunPlan, overlay: Overlay, place: NodePlace, known: KnownMembers | None
) -> MachineInputs:
    draws = peer_draws(experiment, place)
    settings = peer_settings(experiment, overlay, place, draws)
    timing = timing_of(experiment.config.membership, "lan")
    if known is not None and timing is not None and has_partial_views(experiment):
        settings = with_partial_views(settings, experiment, place, known, timing)
    elif known is not None and timing is not None and settings.neighbors:
        views = known.views or Views(known.base, mend=experiment.config.membership.mend)
        around = around_of(experiment, place, known, timing, views)
        now = views.of(around.membership.members).neighbors[place.node]
        neighbors = tuple(node for node in overlay.nodes if node in now)
        settings = replace(settings, around=around, neighbors=neighbors)
    return MachineInputs(settings, draws.seal)


class PeerDraws(NamedTuple):
    """A gossip peer's random generators: one picks whom to send to, and one picks judges.

    Judges are the peers that score this node's generator when the nodes vote on a final model.
    """

    targets: np.random.Generator
    judges: np.random.Generator

    def seal(self, state: bytes) -> bytes:
        """Serializes a state machine's saved `state` together with these generators' states."""
        return sealed_with(self, state)


def peer_draws(design: RunPlan, seat: NodePlace) -> PeerDraws:
    """Creates a gossip peer's random generators, restored from its checkpoint if it resumes."""
    seed, node = design.config.seed, seat.node
    draws = PeerDraws(stream(seed, node, "draws"), stream(seed, node, "judges"))
    if seat.resumption is not None:
        set_positions(draws, seat.resumption.sealed.draws)
    return draws


def peer_settings(
    design: RunPlan, overlay: Overlay, seat: NodePlace, draws: PeerDraws
) -> PeerSettings:
    """Returns the settings of a gossip peer's state machine.

    Failure detection and joining are not included; the caller adds them.
    """
    config, exchange = design.config, design.config.exchange
    rng, resumption = draws.targets, seat.resumption

    def draw(ready: Sequence[str], taken: Sequence[str] = ()) -> Sequence[str]:
        return push_targets(ready, exchange.fanout, rng, exchange.probability, taken)

    return PeerSettings(
        identity=identity_of(design, seat),
        neighbors=neighbors_of(design, overlay, seat.node),
        groups=design.algorithm.groups,
        net_bytes={net: codec.bytes for net, codec in design.codecs.items()},
        iterations=config.iterations,
        exchange_every=design.exchange_every,
        limit_s=design.limit_s,
        timed_scores=design.timed_scores,
        draw=draw,
        draw_apart=draw if design.sends_apart else None,
        exchange=design.algorithm.traits.trade,
        pairing=(lambda now: design.pairings.of(now).partner) if design.is_paired else None,
        own=_own(design, seat),
        swap=_swap(design, rng) if design.algorithm.swapped else None,
        images_bytes=design.images_bytes,
        rounds_alone=design.rounds_alone,
        weighting=design.algorithm.weighting(exchange, design.counted(seat.node)),
        is_scored=design.is_scored,
        patience=config.score.patience,
        checkpoint_every=config.daemon.checkpoint_every,
        checkpoint_s=config.daemon.checkpoint_s,
        state=resumption.sealed.machine if resumption is not None else b"",
        is_again=resumption is not None,
        is_site=bool(design.images_told and design.algorithm.groups),
        is_paced=design.model.kind.traits.is_paced,
        inherits=config.daemon.inherit,
        is_fresh=seat.is_fresh,
        trusts_time=config.robust.is_trusting,
        last_step=_last_step(design, overlay, seat.node, draws.judges),
        common=sum_settings(design, seat, ways=2),
        wait_s=config.daemon.wait_s,
        drain_s=config.daemon.drain_s,
        is_plain=design.is_plain,
        inspect=of_networks(design, seat),
        encoded_max=design.copies(design.algorithm.mixed).most_bytes if design.change_codecs else 0,
        slow_transfer_s=None if design.sparse else _slow_transfer_s(design),
        is_couple=len(overlay.nodes) == 2,
        is_guarded=design.is_guarded,
        push_guard=push_guard(design),
        earlier_iterations=design.earlier_iterations,
    )


def _slow_transfer_s(plan: RunPlan) -> float:
    """Returns how long a transfer may take before a peer sends changes unasked."""
    config = plan.config
    is_free = config.codec.sparse == "auto" and config.membership.views != "partial"
    needs_whole = plan.algorithm.has_own_mixer or config.attack.kind != "none"
    return _SLOW_TRANSFER_S if is_free and not needs_whole else math.inf


def _own(plan: RunPlan, place: NodePlace) -> OwnSettings | None:
    """Returns the settings of a user-defined algorithm, or `None` for a built-in one."""
    chosen = plan.algorithm
    if chosen.own is None:
        return None
    draw = partial(plan.own_exchange.targets, place.node, place.own_state)
    return OwnSettings(
        overlay=plan.own_exchange.first,
        draw=draw if chosen.has_own_draw else None,
        mixes=chosen.has_own_mixer,
    )


def _swap(plan: RunPlan, rng: np.random.Generator) -> SwapSettings:
    swap = plan.config.swap
    is_random = swap.draw == "random"
    return SwapSettings(
        nets=plan.algorithm.swapped,
        every=swap.every,
        average_every=swap.average_every,
        wait_s=swap.wait_s,
        order=lambda trail, around: stops([] if is_random else trail, around, rng),
    )


def _last_step(
    plan: RunPlan, overlay: Overlay, node: str, rng: np.random.Generator
) -> LastStepSettings | None:
    """Returns the settings of the phase after training that gives all nodes the same networks.

    The result is `None` if the run has no such phase (`--final`), or only one node.
    """
    config = plan.config
    if config.final == "none" or len(overlay.nodes) == 1:
        return None
    around = overlay.adjacency
    daemon = config.daemon
    result_bytes = 4 * plan.codecs["G"].values
    components = overlay.components() if config.allow_disconnected else []
    voters = next((one for one in components if node in one), ())
    # Under a robust rule, no single node may decide the result.
    result: Literal["first", "near"] = "first" if config.robust.is_trusting else "near"
    if config.final == "average":
        is_exact = has_exact_mean(plan)
        return LastStepSettings(
            name="average",
            groups=(plan.algorithm.shared,) if is_exact else plan.algorithm.last_step_groups,
            around=around,
            rounds=0 if is_exact else plan.rehearsed_rounds,
            is_exact=is_exact,
            wait_s=daemon.final_wait_s,
            round_s=daemon.final_round_s,
            result_bytes=result_bytes,
            voters=voters,
            result="same" if is_exact else "near" if config.defaults == "plain" else result,
        )
    are_copies = plan.codecs["G"].is_exact and not plan.model.sites
    schedule = Schedule(plan.rehearsed_rounds)
    return LastStepSettings(
        name="agree",
        groups=(plan.algorithm.shared,),
        around=around,
        rounds=schedule.rounds,
        voter=Voter(node),
        stage=lambda round_: schedule.stage(round_).value,
        judges=lambda ready: judges_of(ready, rng),
        wait_s=daemon.final_wait_s,
        round_s=daemon.final_round_s,
        result_bytes=result_bytes,
        voters=voters,
        result="same" if result == "near" and are_copies else result,
    )
