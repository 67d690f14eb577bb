"""A trial in which a node is killed in the middle of a swap."""

import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from p2pgan.config.daemon import DaemonConfig
from p2pgan.config.exchange import SwapConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import ScoreConfig
from p2pgan.config.virtual import VirtualConfig
from p2pgan.errors import CheckFailed
from p2pgan.protocol.gossip.peer import PeerMachine
from p2pgan.protocol.gossip.trades import Held
from p2pgan.seeds import EVERYONE, stream
from p2pgan.sim.virtual.trial import END_S, stage_of
from p2pgan.sim.virtual.world import World

NODES: Final = 6
OVERLAYS: Final = ("complete", "ring", "star", "erdos-renyi")
KILLED_S: Final = (5.0, 25.0)
"""The range from which the time of the kill is drawn."""

AFTERMATH_S: Final = 40.0
"""Time after the kill in which the survivors must settle their swaps."""


@dataclass(frozen=True, kw_only=True)
class SwapTrialResult:
    """A swap trial that passed all checks."""

    killed: str
    partner: str
    """The node that `killed` was swapping with."""
    lost: str
    """The lost discriminator, named after the incarnation that it began at."""
    moves: int
    """How often a node's discriminator changed."""
    events: int
    """Events that the state machines handled."""


def drawn(seed: int) -> RunConfig:
    """The configuration that `swap_trial` plays for a seed.

    Messages take up to a third of an iteration, so that a swap is nearly always under way. In half
    of the seeds they are also lost, duplicated and reordered.
    """
    rng = stream(seed, EVERYONE, "trial")
    is_bad = rng.random() < 0.5
    return RunConfig(
        algorithm="gossip-swap",
        nodes=NODES,
        overlay=OVERLAYS[int(rng.integers(len(OVERLAYS)))],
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
    """Kills a node in the middle of a swap; every survivor must keep a discriminator of its own.

    Raises:
        CheckFailed: if a discriminator is doubled, or more than one is lost.
    """
    replay = f"python -m tools.dst --swaps --seed {seed}"
    rng = stream(seed, EVERYONE, "faults")
    with tempfile.TemporaryDirectory(prefix="p2pgan-trial-") as folder:
        run = stage_of(drawn(seed), Path(folder), replay)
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
                expected="one discriminator to be lost, with the dead node",
                got=", ".join(f"`{origin}`" for origin in lost),
                at=f"seed {seed}, in which `{killed}` was killed amid a swap with `{partner}`",
                hint=f"play it again with `{replay}`",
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
    """Plays until a time; returns how often a node's discriminator changed."""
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
    """Nodes that are amid a swap."""
    return [node for node in world.living if _held(world, node).partner]
