"""Invariants of membership: after the last fault, links and member tables match reality."""

from collections.abc import Collection, Mapping
from typing import Final

from p2pgan.node.members import has_partial_views, timing_of
from p2pgan.overlay.mending import adjacency_now
from p2pgan.plan.plan import Plan
from p2pgan.protocol.links.joins_and_deaths import GONE
from p2pgan.protocol.links.neighborhood import GREET_AGAIN_MAX_S, REFUSED_S
from p2pgan.protocol.membership.hyparview import SHUFFLE_TURNS
from p2pgan.protocol.phases import Phase
from p2pgan.protocol.settings import Timing
from p2pgan.sim.virtual.checks.invariant import Ground, Invariant
from p2pgan.sim.virtual.network import RECONNECT_MAX_S, SILENCE_S
from p2pgan.sim.virtual.world import World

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
