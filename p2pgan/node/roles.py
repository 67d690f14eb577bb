"""Assembles a node for its role: a peer, or the coordinator or a worker of FL-GAN or MD-GAN.

This module passes the rules of `p2pgan.mixing` and their random streams to the protocol's state
machine, which imports neither. Daemons and virtual-time simulations both call `assemble`.
"""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, Literal

import numpy as np

from p2pgan.mixing.last_step import ElectionSchedule, Voter, judges_of
from p2pgan.mixing.peer_selection import push_targets, stops
from p2pgan.node import coordinated
from p2pgan.node.jobs import NodeWork
from p2pgan.node.machine_inputs import (
    KnownMembers,
    MachineInputs,
    Snapshot,
    Views,
    around_of,
    has_partial_views,
    identity_of,
    neighbors_of,
    sealing,
    sum_settings,
    timing_of,
    with_partial_views,
)
from p2pgan.node.saving import NodePlace, Resumption
from p2pgan.node.vectors import Attacker, Differences, VectorEncoder, attacker_of, of_networks
from p2pgan.node.work.gossip import CohortRow, CohortWork, own_cohort
from p2pgan.overlay.graph import Overlay
from p2pgan.plan import compatibility
from p2pgan.plan.findings import CHECK_S, checks_at_the_end
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.merging import has_exact_mean, push_guard
from p2pgan.plan.plan import Plan
from p2pgan.plan.validation import check_own_draw
from p2pgan.protocol.build import machine_of
from p2pgan.protocol.machine import Machine
from p2pgan.protocol.settings import (
    LastStepSettings,
    NodeSettings,
    OwnSettings,
    PeerSettings,
    SwapSettings,
)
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
    differences: Differences | None = None
    """The reference copies for sparse gossip, if the run uses it."""


def assemble(
    plan: Plan,
    overlay: Overlay,
    place: NodePlace,
    known: KnownMembers | None = None,
    listen: Callable[[NodeSettings], NodeSettings] = lambda settings: settings,
    *,
    row: CohortRow | None = None,
) -> NodeParts:
    """Builds a node's state machine, and the other parts needed to run it in its role.

    Args:
        plan: the run's plan. It must include the images, unless `row` is given.
        overlay: the graph of all nodes, including any coordinator.
        place: the node's identity and files.
        known: the members known at startup; `None` disables failure detection and joining.
        listen: changes the settings before the state machine is built, for example to record it.
        row: a node's place in a batch of simulated nodes that train together; with `None`, the node
            trains by itself.
    """
    settings, seal = machine_inputs(plan, overlay, place, known)
    make_work, snapshot = _work_of(plan, place, row)
    differences = None
    if isinstance(settings, PeerSettings) and plan.change_codecs:
        differences = Differences(plan, settings.inspect)
        settings = replace(settings, encode=differences.encode, inspect=differences.inspect)
    return NodeParts(
        machine=machine_of(listen(settings)),
        neighbors=settings.neighbors,
        make_work=make_work,
        seal=seal,
        snapshot=snapshot,
        write=VectorEncoder(plan),
        attacker=attacker_of(plan, place.node),
        restored=place.resumption,
        differences=differences,
    )


def machine_inputs(
    plan: Plan, overlay: Overlay, place: NodePlace, known: KnownMembers | None = None
) -> MachineInputs:
    """Returns the settings of a node's state machine.

    They need no images, so a replay can rebuild them.
    """
    if plan.system.hubs:
        return coordinated.machine_inputs(_with_data(plan), place, known)
    return _peer(plan, overlay, place, known)


def _work_of(
    plan: Plan, place: NodePlace, row: CohortRow | None
) -> tuple[Callable[[], NodeWork], Snapshot]:
    if plan.system.hubs:
        return coordinated.work_of(_with_data(plan), place, row)
    return lambda: CohortWork(plan, place, row or own_cohort(_with_data(plan), place.node)), {}


def _with_data(plan: Plan) -> LoadedPlan:
    assert isinstance(plan, LoadedPlan), "only peers in a shared cohort run without data"
    return plan


def check_algorithm(plan: LoadedPlan) -> None:
    """Raises `ConfigError` if daemons cannot run the settings, or a custom peer draw is invalid."""
    compatibility.check(plan.config, "daemons", plan.algorithm)
    check_own_draw(plan)


def whole_overlay(plan: Plan) -> Overlay:
    """Returns the overlay including any coordinator, with its address and key from the file."""
    return plan.system.with_hubs(plan.overlay)


# -- gossip ----------------------------------------------------------------------------------------


def _peer(
    plan: Plan, overlay: Overlay, place: NodePlace, known: KnownMembers | None
) -> MachineInputs:
    """Returns a gossip peer's settings, of which each step decides one concern."""
    targets, judges = (stream(plan.config.seed, place.node, use) for use in ("draws", "judges"))
    seal = sealing(place, [targets, judges])
    settings = _exchanging(plan, overlay, place, targets)
    settings = _with_timing(settings, plan, place)
    settings = _with_saving(settings, plan, place)
    settings = _with_checks(settings, plan, place)
    settings = _with_slow_links(settings, plan)
    settings = replace(settings, last_step=_last_step(plan, overlay, place.node, judges))
    if known is not None:
        settings = _with_members(settings, plan, overlay, place, known)
    return MachineInputs(settings, seal)


def _exchanging(
    plan: Plan, overlay: Overlay, place: NodePlace, rng: np.random.Generator
) -> PeerSettings:
    """Returns the settings that say what a peer sends, to whom and how often."""
    algorithm, exchange = plan.algorithm, plan.config.exchange

    def draw(ready: Sequence[str], taken: Sequence[str] = ()) -> Sequence[str]:
        return push_targets(ready, exchange.fanout, rng, exchange.probability, taken)

    return PeerSettings(
        identity=identity_of(plan, place),
        neighbors=neighbors_of(plan, overlay, place.node),
        is_couple=len(overlay.nodes) == 2,
        iterations=plan.config.iterations,
        exchange_every=plan.exchange_every,
        exchange=algorithm.traits.trade,
        bundles=algorithm.bundles,
        net_bytes={net: codec.bytes for net, codec in plan.codecs.items()},
        images_bytes=plan.images_bytes,
        rounds_alone=plan.rounds_alone,
        draw=draw,
        draw_apart=draw if plan.sends_apart else None,
        pairing=(lambda now: plan.pairings.of(now).partner) if plan.is_paired else None,
        permutation=plan.permutations.ends if algorithm.permutes(plan.config) else None,
        own=_own(plan),
        swap=_swap(plan, rng) if algorithm.swapped else None,
        weighting=algorithm.weighting(exchange, plan.counted(place.node)),
    )


def _with_timing(settings: PeerSettings, plan: Plan, place: NodePlace) -> PeerSettings:
    """Adds for how long the peer trains and waits, and when it scores."""
    config = plan.config
    return replace(
        settings,
        limit_s=plan.limit_s,
        wait_s=config.daemon.wait_s,
        drain_s=config.daemon.drain_s,
        check_s=CHECK_S * checks_at_the_end(config),
        is_scored=plan.length.is_scored,
        timed_scores=plan.timed_scores,
        patience=config.score.patience,
        common=sum_settings(plan, place, ways=2),
    )


def _with_saving(settings: PeerSettings, plan: Plan, place: NodePlace) -> PeerSettings:
    """Adds when the peer saves, and what it starts from: its own state, or a neighbor's."""
    daemon, resumption = plan.config.daemon, place.resumption
    return replace(
        settings,
        checkpoint_every=daemon.checkpoint_every,
        checkpoint_s=daemon.checkpoint_s,
        state=resumption.sealed.machine if resumption is not None else b"",
        is_again=resumption is not None,
        is_fresh=place.is_fresh,
        is_site=bool(plan.images_told and plan.algorithm.bundles),
        inherits=daemon.inherit,
        earlier_iterations=plan.earlier_iterations,
    )


def _with_checks(settings: PeerSettings, plan: Plan, place: NodePlace) -> PeerSettings:
    """Adds how far the peer trusts what its neighbors send."""
    return replace(
        settings,
        is_plain=plan.is_plain,
        inspect=of_networks(plan, place),
        is_guarded=plan.is_guarded,
        push_guard=push_guard(plan),
        trusts_time=plan.config.robust.is_trusting,
    )


def _with_slow_links(settings: PeerSettings, plan: Plan) -> PeerSettings:
    """Adds how the peer saves traffic: by fewer transfers, and by sending only changes."""
    most = plan.own_messages.most_bytes if plan.own_messages else 0
    return replace(
        settings,
        round_max=plan.round_max,
        is_paced=plan.model.kind.traits.is_paced,
        encoded_max=plan.copies(plan.algorithm.mixed).most_bytes if plan.change_codecs else most,
        slow_transfer_s=None if plan.sparse else _slow_transfer_s(plan),
    )


def _with_members(
    settings: PeerSettings, plan: Plan, overlay: Overlay, place: NodePlace, known: KnownMembers
) -> PeerSettings:
    """Adds failure detection and joining, unless they are off or the peer has no neighbors."""
    timing = timing_of(plan.config.membership, "lan")
    if timing is not None and has_partial_views(plan):
        return with_partial_views(settings, plan.config, place, known, timing)
    if timing is None or not settings.neighbors:
        return settings
    views = known.views or Views(known.base, mend=plan.config.membership.mend)
    around = around_of(plan.config, place, known, timing, views)
    now = views.of(around.membership.members).neighbors[place.node]
    neighbors = tuple(node for node in overlay.nodes if node in now)
    return replace(settings, around=around, neighbors=neighbors)


def _slow_transfer_s(plan: Plan) -> float:
    """Returns how long a transfer may take before a peer sends changes unasked."""
    config = plan.config
    is_free = config.codec.sparse == "auto" and config.membership.views != "partial"
    needs_whole = plan.algorithm.has_own_mixer or config.attack.kind != "none"
    return _SLOW_TRANSFER_S if is_free and not needs_whole else math.inf


def _own(plan: Plan) -> OwnSettings | None:
    """Returns the settings of a user-defined algorithm, or `None` for a built-in one."""
    chosen = plan.algorithm
    if chosen.own is None:
        return None
    return OwnSettings(
        overlay=plan.own_exchange.first,
        draws=chosen.has_own_draw,
        mixes=chosen.has_own_mixer,
        sends=chosen.has_own_messages,
    )


def _swap(plan: Plan, rng: np.random.Generator) -> SwapSettings:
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
    plan: Plan, overlay: Overlay, node: str, rng: np.random.Generator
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
            bundles=(plan.algorithm.shared,) if is_exact else plan.algorithm.last_step_bundles,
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
    schedule = ElectionSchedule(plan.rehearsed_rounds)
    return LastStepSettings(
        name="agree",
        bundles=(plan.algorithm.shared,),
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
