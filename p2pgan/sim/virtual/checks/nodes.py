"""Invariants of nodes: bounded waits, bounded memory, loadable checkpoints, unique
discriminators."""

import math
from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from p2pgan.errors import CheckpointError
from p2pgan.gan.checkpoint import load
from p2pgan.node.wire import CONTROL_QUEUE_MAX, HIGH_WATER_MARK, TALK_QUEUE_MAX
from p2pgan.protocol import events as ev
from p2pgan.protocol.gossip.fresh_pairs import REPEAT_S
from p2pgan.protocol.gossip.last_step import PARTS_OF_WAIT
from p2pgan.protocol.gossip.pace import CATCH_UP_MAX, MATURE_MAX
from p2pgan.protocol.phases import Phase
from p2pgan.record import schema
from p2pgan.record.rundir import RunDirectory
from p2pgan.sim.virtual.checks.invariant import Ground, Invariant, Read, See, handlers
from p2pgan.sim.virtual.world import MachineStep
from p2pgan.types import NETS

SLACK_S: Final = 1.0
"""Added to every bound: two timers of one instant may fire in either order."""

AT_WORK: Final = frozenset(
    {Phase.GATHERING, Phase.TRAINING, Phase.SWAPPING, Phase.MIXING, Phase.SCORING}
)
"""Phases of a node with iterations left."""

WORK_DONE: Final = (
    *(ev.TrainingDone, ev.MixingDone, ev.JudgingDone, ev.AdoptingDone, ev.ScoringDone),
    *(ev.SavingDone, ev.TimerFired, ev.Started),
)
"""Events that count as progress."""


class BoundedWaits(Invariant):
    """Checks that no running node is stuck in a protocol phase beyond that phase's time limit."""

    IS_LOCAL = True

    def __init__(self, ground: Ground) -> None:
        super().__init__(ground)
        self._since_s: dict[str, float] = {}
        """When each node last made progress."""
        self._seen: dict[str, tuple[Phase, float]] = {}
        """The phase in which each node was last seen, and when it was first seen in it."""
        self._at_work_s = 0.0
        """When a node with iterations left was last seen."""
        self._alone_s = 0.0
        """The seconds without any outage or training, measured when a node was last settling."""

    def events(self) -> Mapping[type[ev.Event], See]:
        return dict.fromkeys(WORK_DONE, self._goes_on)

    def _goes_on(self, step: MachineStep) -> None:
        self._since_s[step.node] = step.now
        if isinstance(step.event, ev.Started):
            self._seen.pop(step.node, None)

    def sweep(self) -> None:
        ground = self.ground
        if any(ground.peer(node).phase in AT_WORK for node in ground.world.living):
            self._at_work_s = ground.now
        phases = {node: ground.peer(node).phase for node in ground.followed_living()}
        if Phase.SETTLING in phases.values():
            self._alone_s = min(ground.now - self._at_work_s, waited_s_of_all(ground))
        for node, phase in phases.items():
            if self._seen.get(node, (None,))[0] is not phase:
                self._seen[node] = phase, ground.now
            if ground.is_awake(node):
                since_s = max(self._since_s[node], self._seen[node][1])
                self._check(node, phase, min(ground.now - since_s, ground.quiet_s(node)))

    def _check(self, node: str, phase: Phase, waited_s: float) -> None:
        limit_s = self._limit_s(node, phase) + SLACK_S
        if waited_s > limit_s:
            self.ground.fail(
                node,
                expected=f"phase `{phase.value}` to end within {limit_s:.3f} s",
                got=f"{waited_s:.3f} s without progress or any outage",
            )
        if phase is not Phase.SETTLING:
            return
        alone_s = self._alone_s
        # The wait starts when a node was last seen training, and is polled in several parts.
        wait_s = 2 * self.ground.plan.config.daemon.final_wait_s + SLACK_S
        if alone_s > wait_s:
            self.ground.fail(
                node,
                expected=f"the `final` step to begin within {wait_s:.3f} s of the last iteration",
                got=f"a node still waiting although none has trained for {alone_s:.3f} s",
            )

    def _limit_s(self, node: str, phase: Phase) -> float:
        """Returns the seconds that `node` may stay in a protocol `phase` without progress."""
        plan, daemon = self.ground.plan, self.ground.plan.config.daemon
        match phase:
            case Phase.GATHERING:
                return daemon.wait_s
            case Phase.TRAINING:
                most = MATURE_MAX if plan.model.kind.traits.is_paced else CATCH_UP_MAX
                rounds = most if plan.is_paired else 1
                return rounds * plan.exchange_every * self.ground.world.iteration_s(node)
            case Phase.SWAPPING:
                return REPEAT_S if plan.is_paired else plan.config.swap.wait_s
            case Phase.SETTLING:
                return daemon.final_wait_s / PARTS_OF_WAIT
            case Phase.CONCLUDING | Phase.CONFIRMING:
                return daemon.final_round_s
            case Phase.LEAVING:
                return daemon.drain_s
            case Phase.CLOSED:
                return math.inf
        return 0.0


def waited_s_of_all(ground: Ground) -> float:
    """Returns the seconds since the last partition, or any node's last fault, start or stop."""
    whole_s = ground.now - ground.weather.whole_since_s()
    return min(whole_s, ground.quiet_s(*ground.plan.nodes))


HELD_PER_NEIGHBOR: Final = 4
"""The most network pairs held per neighbor: one arriving, one to be mixed, one to be averaged and
one to be judged.
"""

HELD_BESIDES: Final = 2
"""The pairs held in addition: the best one received, and the one being judged."""

QUEUED_PER_NET: Final = 2
"""The most vectors queued per network and neighbor: one partly sent, and the latest."""

DOUBLED: Final = 2
"""The last message that a lane admits may be duplicated."""


class BoundedMemory(Invariant):
    """Checks that a node's stored received weights and its send queues stay within fixed limits."""

    IS_LOCAL = True

    def __init__(self, ground: Ground) -> None:
        super().__init__(ground)
        plan, self._neighbors = ground.plan, ground.world.neighbors
        pair_bytes = sum(plan.codecs[net].bytes for net in NETS)
        self._vector_bytes = max(pair_bytes, plan.images_bytes)
        # Each network may be sent alone, and both may be sent together.
        self._queued_max = QUEUED_PER_NET * (len(NETS) + 1)

    def records(self) -> Mapping[str, Read]:
        return handlers({schema.VectorReceived: self._takes})

    def _takes(self, step: MachineStep, record: schema.VectorReceived) -> None:
        machine = self.ground.peer(step.node)
        # With failure detection, any member may become a neighbor.
        neighbors = max(len(self._neighbors[step.node]), len(machine.members()) - 1)
        limit = self._vector_bytes * (HELD_PER_NEIGHBOR * neighbors + HELD_BESIDES)
        if machine.held_bytes > limit:
            self.ground.fail(
                step.node,
                expected=f"at most {limit} bytes of weights held from {neighbors} neighbors",
                got=f"{machine.held_bytes}",
            )

    def sweep(self) -> None:
        for node in self.ground.followed_living():
            for peer in self.ground.world.network.callees(node):
                self._check(node, peer)

    def _check(self, node: str, peer: str) -> None:
        backlog = self.ground.world.network.backlog(node, peer)
        if not any(backlog):
            return
        limits = {
            "messages": (backlog.messages, CONTROL_QUEUE_MAX + TALK_QUEUE_MAX),
            "vectors": (backlog.vectors, self._queued_max),
            "messages in flight": (backlog.in_flight, HIGH_WATER_MARK - 1 + DOUBLED),
        }
        for what, (count, most) in limits.items():
            if count > most:
                self.ground.fail(
                    node,
                    expected=f"at most {most} {what} to `{peer}`",
                    got=f"{count}",
                )


class LoadableCheckpoints(Invariant):
    """Checks that a checkpoint loads after a save, after a failed save, and at a restart."""

    IS_LOCAL = True

    def __init__(self, ground: Ground, directory: RunDirectory) -> None:
        super().__init__(ground)
        self._directory = directory

    def events(self) -> Mapping[type[ev.Event], See]:
        return {
            ev.SavingDone: self._saved,
            **dict.fromkeys((ev.SavingFailed, ev.Started), self._former),
        }

    def _saved(self, step: MachineStep) -> None:
        assert isinstance(step.event, ev.SavingDone)
        if step.event.path:
            self._check(step.node, Path(step.event.path))

    def _former(self, step: MachineStep) -> None:
        """Checks that the node's checkpoint file, if it has one, can be loaded."""
        path = self._directory.checkpoint(step.node)
        if path.is_file():
            self._check(step.node, path)

    def _check(self, node: str, path: Path) -> None:
        try:
            load(path, self.ground.plan.model)
        except CheckpointError as error:
            self.ground.fail(node, expected="a checkpoint that can be loaded", got=f"{error}")


class UniqueDiscriminators(Invariant):
    """Checks that swapping never leaves two nodes with the same discriminator.

    A duplicate is allowed only if a node wrongly considered its swap partner dead. Every node
    always holds one discriminator, so this also shows that only crashes lose any.
    """

    def __init__(self, ground: Ground) -> None:
        super().__init__(ground)
        self._parted: set[str] = set()
        """Discriminators that may be duplicated, since their holders lost contact in a swap."""

    def records(self) -> Mapping[str, Read]:
        return handlers({schema.PeerLost: self._loses, schema.VectorMixed: self._takes})

    def _loses(self, step: MachineStep, record: schema.PeerLost) -> None:
        """Allows duplicates of two nodes' discriminators if one wrongly deems the other dead."""
        peer = record.peer
        if record.reason == "silent" and self.ground.world.is_up(peer):
            self._parted |= {
                self.ground.peer(step.node).held.origin,
                self.ground.peer(peer).held.origin,
            }

    def _takes(self, step: MachineStep, record: schema.VectorMixed) -> None:
        if record.purpose == "swap" and step.node in self.ground.followed:  # costs O(nodes)
            self._check(step.node)

    def sweep(self) -> None:
        if living := self.ground.world.living:
            self._check(living[0])

    def _check(self, node: str) -> None:
        held = [self.ground.peer(other).held for other in self.ground.world.living]
        certain = Counter(one.origin for one in held if one.is_certain)
        doubled = [o for o, count in certain.items() if count > 1 and o not in self._parted]
        if doubled:
            self.ground.fail(
                node,
                expected="every discriminator to be at one node",
                got=f"the discriminator of `{doubled[0]}` at {certain[doubled[0]]} nodes",
            )
