"""Invariants of nodes: bounded waits and memory, loadable checkpoints, and agreed membership."""

import math
from collections import Counter
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Final

from p2pgan.errors import CheckpointError
from p2pgan.gan.checkpoint import load
from p2pgan.node.machine_inputs import has_partial_views, timing_of
from p2pgan.node.wire import CONTROL_QUEUE_MAX, HIGH_WATER_MARK, TALK_QUEUE_MAX
from p2pgan.overlay.mending import adjacency_now
from p2pgan.plan.plan import Plan
from p2pgan.protocol import events as ev
from p2pgan.protocol.gossip.fresh_pairs import REPEAT_S
from p2pgan.protocol.gossip.last_step import PARTS_OF_WAIT
from p2pgan.protocol.gossip.pace import CATCH_UP_MAX, MATURE_MAX
from p2pgan.protocol.links.joins_and_deaths import GONE
from p2pgan.protocol.links.neighborhood import GREET_AGAIN_MAX_S, REFUSED_S
from p2pgan.protocol.membership.hyparview import SHUFFLE_TURNS
from p2pgan.protocol.phases import Phase
from p2pgan.protocol.settings import Timing
from p2pgan.record import schema
from p2pgan.record.rundir import RunDirectory
from p2pgan.sim.virtual.checks.invariant import Ground, Invariant, Read, See, handlers
from p2pgan.sim.virtual.network import RECONNECT_MAX_S, SILENCE_S
from p2pgan.sim.virtual.world import MachineStep, World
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
                iterations = max(rounds * plan.exchange_every, CATCH_UP_MAX * plan.round_max)
                return iterations * self.ground.world.iteration_s(node)
            case Phase.SWAPPING:
                asks = plan.is_paired or plan.algorithm.permutes(plan.config)
                return REPEAT_S if asks else plan.config.swap.wait_s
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
            self.ground.world.disk.flush(step.node)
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


HANDSHAKE_S: Final = 10.0
"""The time allowed for dialing and a handshake, even on links with several seconds' latency."""

HEALED_S: Final = (
    SILENCE_S + RECONNECT_MAX_S + max(GREET_AGAIN_MAX_S, REFUSED_S) + HANDSHAKE_S
)  # fmt: skip
"""Time to detect a dead connection, redial, and repeat a refused or unanswered greeting."""

LEAVES: Final = frozenset({Phase.SAVING, Phase.LEAVING, Phase.CLOSED})


class LinksHeal(Invariant):
    """Checks that, long after the last fault, a node is connected to exactly its running neighbors.

    Nodes that are shutting down are exempt. So are runs in which nodes keep changing their
    neighbors (partial views).
    """

    def __init__(self, ground: Ground) -> None:
        super().__init__(ground)
        self._neighbors = {} if has_views(ground.plan) else ground.world.neighbors

    def sweep(self) -> None:
        ground = self.ground
        if ground.calm_s() <= HEALED_S:
            return
        for node, peers in self._neighbors.items():
            if ground.is_awake(node) and ground.quiet_s(node) > HEALED_S:
                for peer in peers:
                    self._check(node, peer)

    def _check(self, node: str, peer: str) -> None:
        ground = self.ground
        machine = ground.peer(node)
        is_there = ground.is_awake(peer)
        # For an absent peer, count from the start of its absence, since its outage continues.
        settled_s = ground.quiet_s(peer) if is_there else ground.now - ground.weather.last_s(peer)
        if settled_s <= HEALED_S or is_leaving(ground, node) or is_leaving(ground, peer):
            return
        if machine.is_ready(peer) == is_there or ground.world.network.is_busy(node, peer):
            return
        states = {one.peer: one.state for one in machine.statistics().peers}
        ground.fail(
            node,
            expected=f"`{peer}` to be {'ready' if is_there else 'gone'} after {HEALED_S:.0f} s",
            got=f"`{states[peer]}`",
        )


def is_leaving(ground: Ground, node: str) -> bool:
    """Returns whether `node` is shutting down, which takes a few simulated seconds."""
    machine = ground.member(node).machine
    return machine is not None and ground.world.is_up(node) and machine.phase in LEAVES


SUSPICIONS: Final = 12
"""The longest suspicion, in units of `suspicion * probe_s`. An unconfirmed suspicion lasts up to
six units, and poor local health stretches that.
"""

NEWS_S: Final = 30.0
"""Time for news to spread, and for lost news to be repaired by comparing tables."""


class MemberTablesHeal(Invariant):
    """Checks that every node's list of members becomes correct some time after the last fault.

    With failure detection on, a node must list a member of its connected component as alive exactly
    if that member is running and not suspended.
    """

    def __init__(self, ground: Ground) -> None:
        super().__init__(ground)
        timing = timing_of(ground.plan.config.membership, "off")
        self._settled_s = None if timing is None or has_views(ground.plan) else settled_s(timing)
        self._components = [frozenset(component) for component in ground.plan.overlay.components()]

    def sweep(self) -> None:
        ground, settled_s = self.ground, self._settled_s
        if settled_s is None or ground.calm_s() <= settled_s:
            return
        for component in self._components:
            if all(self._is_settled(node, settled_s) for node in component):
                for node in sorted(component):
                    self._check(node, component)

    def _is_settled(self, node: str, settled_s: float) -> bool:
        """Returns whether a node has been up, or down, for more than `settled_s` seconds."""
        ground = self.ground
        if ground.is_awake(node):
            return ground.quiet_s(node) > settled_s and not is_leaving(ground, node)
        return ground.now - ground.weather.last_s(node) > settled_s

    def _check(self, node: str, component: Collection[str]) -> None:
        ground = self.ground
        machine = ground.member(node).machine
        if machine is None or not ground.is_awake(node):
            return
        gone = set()
        for row in machine.members():
            is_there = row.node in component and ground.is_awake(row.node)
            gone |= {row.node} if row.state in GONE else set()
            if row.node in component and row.state not in (("alive",) if is_there else GONE):
                self._fail(
                    node, f"`{row.node}` to be {'alive' if is_there else 'gone'}", f"`{row.state}`"
                )
        if ground.plan.config.membership.mend:
            for peer in sorted(adjacency_now(ground.plan.overlay, (), gone)[node]):
                is_busy = peer not in component or ground.world.network.is_busy(node, peer)
                if not is_busy and not machine.is_ready(peer):
                    self._fail(node, f"`{peer}` to be ready", "a link that is not ready")

    def _fail(self, node: str, expected: str, got: str) -> None:
        in_time = f"{expected} after {self._settled_s:.0f} s"
        self.ground.fail(node, expected=in_time, got=got)


def settled_s(timing: Timing) -> float:
    """Returns the seconds that nodes get after a fault to reconnect and agree on who is alive."""
    return HEALED_S + SUSPICIONS * timing.suspicion * timing.probe_s + NEWS_S


def has_views(plan: Plan) -> bool:
    """Returns whether each simulated node knows only a changing subset of the other nodes.

    Such a subset is called a partial view, and needs failure detection to be on.
    """
    is_watched = timing_of(plan.config.membership, "off") is not None
    return is_watched and has_partial_views(plan)


def active_views(world: World) -> dict[str, set[str]]:
    """Returns the current neighbors of each running, unsuspended node, connected or not."""
    views = {}
    for node in world.living:
        if not world.is_suspended(node):
            peers = world.members[node].statistics().peers
            views[node] = {one.peer for one in peers if one.state not in ("detached", "left")}
    return views


def pieces(views: Mapping[str, Collection[str]]) -> int:
    """Counts the connected components of the graph `views`, which maps nodes to their neighbors.

    An edge counts only if both of its nodes list each other.
    """
    unseen, count = set(views), 0
    while unseen:
        count += 1
        reached = [unseen.pop()]
        for node in reached:
            mutual = [peer for peer in views[node] if peer in unseen and node in views[peer]]
            unseen.difference_update(mutual)
            reached += mutual
    return count


class PartialViewsHeal(Invariant):
    """Checks runs in which each node knows only a changing subset of the others (a partial view).

    The subsets must stay within their size limits. Some time after the last fault, neighbors must
    list each other, list only running nodes, and form a connected graph. Since neighbors keep
    changing, a flaw counts only if two periodic checks in a row see it.
    """

    def __init__(self, ground: Ground) -> None:
        super().__init__(ground)
        self._config = config = ground.plan.config.membership
        timing = timing_of(config, "off")
        self._settled_s = None
        if timing is not None and has_views(ground.plan):
            self._settled_s = HEALED_S + config.active * SHUFFLE_TURNS * timing.probe_s
        self._flaws: set[tuple[str, str, str]] = set()

    def sweep(self) -> None:
        ground, settled_s = self.ground, self._settled_s
        if settled_s is None:
            return
        for node in ground.world.living:
            known, most = len(ground.peer(node).members()) - 1, self._config
            if known > most.active + most.passive:
                expected = f"at most {most.active} active and {most.passive} passive members"
                ground.fail(node, expected=expected, got=f"{known}")
        before, self._flaws = self._flaws, self._found() if self._is_calm(settled_s) else set()
        for node, expected, got in sorted(before & self._flaws, reverse=True):
            ground.fail(node, expected=f"{expected} after {settled_s:.0f} s", got=got)

    def _is_calm(self, settled_s: float) -> bool:
        ground = self.ground
        return ground.calm_s() > settled_s and not any(
            ground.now - ground.weather.last_s(node) <= settled_s or is_leaving(ground, node)
            for node in ground.plan.nodes
        )

    def _found(self) -> set[tuple[str, str, str]]:
        views = active_views(self.ground.world)
        flaws = {
            (node, "running nodes to list each other as neighbors", f"a one-sided edge to `{peer}`")
            for node, peers in views.items()
            for peer in peers
            if node not in views.get(peer, ())
        }
        if (count := pieces(views)) > 1:
            flaws.add((min(views), "a connected overlay", f"{count} components"))
        return flaws
