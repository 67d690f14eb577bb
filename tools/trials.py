"""Deterministic simulation tests: one seed of a gossip run under faults, with all checks on.

`trial` draws the algorithm, overlay, settings and fault rates from the seed (swarm testing).
`swap_trial` kills a node in the middle of a swap. Nodes have stand-ins for networks, so that a
trial takes about a second.
"""

import tempfile
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import numpy as np

from p2pgan.config.daemon import DaemonConfig, MembershipConfig
from p2pgan.config.exchange import ExchangeConfig, SwapConfig
from p2pgan.config.presets import resolved
from p2pgan.config.run import RunConfig
from p2pgan.config.training import ScoreConfig
from p2pgan.config.virtual import VirtualConfig
from p2pgan.errors import CheckFailed
from p2pgan.protocol.gossip.peer import PeerMachine
from p2pgan.protocol.gossip.strategies import Held
from p2pgan.record.rundir import RunDirectory
from p2pgan.seeds import EVERYONE, stream
from p2pgan.sim.virtual.faults import outages, planned_outages
from p2pgan.sim.virtual.hardware import speeds
from p2pgan.sim.virtual.links import Links
from p2pgan.sim.virtual.run import VirtualRun
from p2pgan.sim.virtual.standin import StandIn, stand_in
from p2pgan.sim.virtual.world import Physics, World

NODES: Final = 50
DURATION_S: Final = 600.0
CALM_S: Final = 210.0
"""Time without faults at the end: delayed messages arrive, and then views heal."""

EXCHANGE_EVERY: Final = 20
ROUND_S: Final = 20.0
"""Length of a round on a machine of mean speed."""

END_S: Final = 60.0
"""All nodes must have left this long after the stop."""

ALGORITHMS: Final = ("gossip", "gossip-ind", "gosgd", "push-sum", "ad-psgd")
OVERLAYS: Final = (
    *("ring", "random-regular:4", "watts-strogatz:4,0.1", "barabasi-albert:2", "torus"),
    *("erdos-renyi", "star"),
)

WATCHED: Final = MembershipConfig(preset="lan", probe_s=2.0, suspicion=1.5)
"""The failure detection of a trial. Probes are rare, or they would be most of its events.
Suspicions are short, so that views heal well before the end.
"""


FINALS: Final = (*("none",) * 6, "agree", "average")


@dataclass(frozen=True, kw_only=True)
class TrialResult:
    """The outcome of a randomized fault-injection test that passed all invariant checks."""

    trace: str
    """A digest of all events, which is the same for the same seed."""
    events: int
    """Events that the state machines handled."""
    virtual_s: float
    totals: int = 0
    """Nodes that ended with a sum of statistics."""


def trial(
    seed: int, nodes: int = NODES, *, watched: bool = False, statistics: bool = False
) -> TrialResult:
    """Runs one randomized fault-injection test: a gossip simulation with all invariants checked.

    Args:
        seed: determines the algorithm, overlay, settings and faults.
        nodes: the number of nodes.
        watched: turns on failure detection, whose probes then cause most events.
        statistics: makes the nodes also compute a secure sum of made-up image statistics.
    Raises:
        CheckFailed: if an invariant is violated. It names the command that repeats the test.
    """
    config = drawn(seed, nodes, watched=watched)
    with tempfile.TemporaryDirectory(prefix="p2pgan-trial-") as folder:
        run = checked_run(config, Path(folder), statistics=statistics)
        run.world.run(config.virtual.duration_s + END_S)
        assert run.checkers is not None, "a trial without checks"
        run.checkers.finish()
        return TrialResult(
            trace=run.trace.digest(),
            events=run.trace.events,
            virtual_s=run.world.timeline.now,
            totals=sum(
                member.machine is not None and bool(member.machine.totals())
                for member in run.world.members.values()
            ),
        )


def drawn(seed: int, nodes: int = NODES, *, watched: bool = False) -> RunConfig:
    """Returns the random configuration of the fault-injection test (`trial`) with this `seed`.

    `watched` turns on failure detection.
    """
    rng = stream(seed, EVERYONE, "trial")
    virtual = VirtualConfig(
        train=_one_of(("none", "gradient-free"), rng),
        preset="random",
        iteration_s=ROUND_S / EXCHANGE_EVERY,
        duration_s=DURATION_S,
        calm_s=CALM_S,
        score_every_s=0.0,
        check_nodes=nodes,
    )
    chosen = _one_of(ALGORITHMS, rng)
    return RunConfig(
        algorithm=chosen,
        nodes=nodes,
        overlay=_one_of(OVERLAYS, rng),
        allow_disconnected=True,
        # Some runs finish, and others are stopped in the middle.
        iterations=int(rng.choice((100, 300, 100_000))),
        exchange_every=EXCHANGE_EVERY,
        final=_one_of(FINALS, rng),
        seed=seed,
        device="cpu",
        exchange=ExchangeConfig(
            fanout=int(rng.integers(1, 3)),
            probability=float(rng.choice((1.0, 1.0, 0.5))),
            staleness=_one_of(("none", "none", "polynomial:0.5"), rng),
            weighting="samples" if chosen == "gossip" and seed % 2 else "auto",
        ),
        score=ScoreConfig(every=0),
        daemon=DaemonConfig(
            wait_s=float(rng.choice((0.0, 10.0, 30.0))),
            drain_s=float(rng.choice((0.0, 5.0))),
            final_wait_s=float(rng.choice((10.0, 60.0))),
            checkpoint_every=int(rng.choice((0, 3, 10))),
            # The short interval fills the queue to a node that does not read.
            final_round_s=float(rng.choice((0.1, 0.5))),
        ),
        membership=WATCHED if watched else MembershipConfig(),
        virtual=resolved(virtual, seed, ROUND_S),
    )


def command(seed: int, nodes: int, *, watched: bool, statistics: bool) -> str:
    """Returns the shell command that repeats one randomized fault-injection test (`trial`)."""
    flags = " --watched" if watched else ""
    if statistics:
        flags += " --statistics"
    return f"python -m tools.dst --seed {seed} --nodes {nodes}{flags}"


def _one_of[Choice](choices: Sequence[Choice], rng: np.random.Generator) -> Choice:
    return choices[int(rng.integers(len(choices)))]


def checked_run(
    config: RunConfig, folder: Path, replay: str = "", *, statistics: bool = False
) -> VirtualRun:
    """Builds a simulation with dummy networks, all invariant checks on, and no log.

    Args:
        config: a configuration whose `virtual.preset` is already expanded into settings.
        folder: an empty folder for checkpoints.
        replay: the shell command to show if a check fails; by default, one that calls `trial`.
        statistics: makes the nodes also compute a secure sum of made-up image statistics.
    """
    plan = replace(stand_in(config), statistics=statistics)
    watched = config.membership.preset != "auto"
    again = command(config.seed, len(plan.nodes), watched=watched, statistics=statistics)
    run = VirtualRun(
        plan=plan,
        overlay=plan.overlay,
        physics=_physics(plan),
        directory=RunDirectory(folder),
        name="trial",
        replay=replay or again,
    )
    run.schedule()
    return run


def _physics(design: StandIn) -> Physics:
    """Builds the simulated links, faults and machine speeds of a fault-injection test.

    Speeds are divided by their mean, or the fastest machines would cause most of the events.
    """
    config, seed, nodes = design.config.virtual, design.config.seed, design.nodes
    machines = speeds(config, nodes, stream(seed, EVERYONE, "machines"))
    mean = sum(machines.values()) / len(machines)
    iteration_s = {node: config.iteration_s * mean / speed for node, speed in machines.items()}
    random = outages(config, nodes, config.duration_s, iteration_s, seed)
    return Physics(
        links=Links(config, design.overlay, seed=seed, round_s=ROUND_S),
        outages=[*random, *planned_outages(config.scenario, design.overlay)],
        iteration_s=iteration_s,
        chunk_bytes=design.config.daemon.chunk_bytes,
        rng=stream(seed, EVERYONE, "network"),
    )


SWAP_NODES: Final = 6
SWAP_OVERLAYS: Final = ("complete", "ring", "star", "erdos-renyi")
KILLED_S: Final = (5.0, 25.0)
"""The range from which the time of the kill is drawn."""

AFTERMATH_S: Final = 40.0
"""Time after the kill in which the survivors must settle their swaps."""


@dataclass(frozen=True, kw_only=True)
class SwapTrialResult:
    """The outcome of a passed test in which a node was killed while swapping discriminators."""

    killed: str
    partner: str
    """The node that `killed` was swapping with."""
    lost: str
    """The lost discriminator, named after the node and boot that created it."""
    moves: int
    """How often a node's discriminator changed."""
    events: int
    """Events that the state machines handled."""


def drawn_swaps(seed: int) -> RunConfig:
    """Returns a random `gossip-swap` configuration for `swap_trial`, which kills a node mid-swap.

    Messages take up to a third of an iteration, so that a swap is nearly always under way. In half
    of the seeds they are also lost, duplicated and reordered.
    """
    rng = stream(seed, EVERYONE, "trial")
    is_bad = rng.random() < 0.5
    return RunConfig(
        algorithm="gossip-swap",
        nodes=SWAP_NODES,
        overlay=SWAP_OVERLAYS[int(rng.integers(len(SWAP_OVERLAYS)))],
        allow_disconnected=True,
        iterations=100_000,
        exchange_every=1,
        seed=seed,
        device="cpu",
        score=ScoreConfig(every=0),
        daemon=DaemonConfig(wait_s=2.0),
        swap=SwapConfig(wait_s=10.0),
        virtual=VirtualConfig(
            train="gradient-free",
            iteration_s=1.0,
            speeds="lognormal:0.3",
            latency_s=f"lognormal:{rng.uniform(0.01, 0.3):.3f},0.5",
            loss=0.05 * is_bad,
            duplication=0.05 * is_bad,
            reordering=0.05 * is_bad,
        ),
    )


def swap_trial(seed: int) -> SwapTrialResult:
    """Tests `gossip-swap` by killing a simulated node while it swaps discriminators with another.

    Raises:
        CheckFailed: if two survivors end up with the same discriminator, or more than one
            discriminator is lost.
    """
    replay = f"python -m tools.dst --swaps --seed {seed}"
    rng = stream(seed, EVERYONE, "faults")
    with tempfile.TemporaryDirectory(prefix="p2pgan-trial-") as folder:
        run = checked_run(drawn_swaps(seed), Path(folder), replay)
        world = run.world
        moves = _play(world, rng.uniform(*KILLED_S))
        while not _swapping(world):
            world.step()
        among = _swapping(world)
        killed = among[int(rng.integers(len(among)))]
        partner = _held(world, killed).partner
        world.crash(killed, returns=False)

        moves += _play(world, world.timeline.now + AFTERMATH_S)
        while not all(_held(world, node).is_certain for node in world.living):
            world.step()
        held = {node: _held(world, node).origin for node in world.living}
        born = {f"{node}.{1:08x}" for node in world.members}
        lost = sorted(born - {*held.values()})
        if len(lost) != 1:
            raise CheckFailed(
                expected="exactly one discriminator to be lost with the killed node",
                got=", ".join(f"`{origin}`" for origin in lost),
                at=f"seed {seed}, in which `{killed}` was killed during a swap with `{partner}`",
                hint=f"replay it with `{replay}`",
            )
        world.stop()
        world.run(world.timeline.now + END_S)
        assert run.checkers is not None, "a trial without checks"
        run.checkers.finish()
        return SwapTrialResult(
            killed=killed,
            partner=partner,
            lost=lost[0],
            moves=moves,
            events=run.trace.events,
        )


def _play(world: World, until_s: float) -> int:
    """Simulates until time `until_s`; returns how often a node got a different discriminator."""
    moves = 0
    held: dict[str, str] = {}
    while world.timeline.now < until_s and world.step():
        before, held = held, {node: _held(world, node).origin for node in world.living}
        moves += any(held.get(node, origin) != origin for node, origin in before.items())
    return moves


def _held(world: World, node: str) -> Held:
    machine = world.members[node].machine
    assert isinstance(machine, PeerMachine)
    return machine.held


def _swapping(world: World) -> list[str]:
    """Returns the nodes that are in the middle of swapping discriminators with a neighbor."""
    return [node for node in world.living if _held(world, node).partner]
