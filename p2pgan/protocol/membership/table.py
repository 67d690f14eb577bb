"""The member table, the merge of its rows, and the deadlines of suspects.

Of two rows the higher incarnation wins. Within one incarnation each field takes the larger value,
and `since` does so across incarnations. The merge does not depend on order, so nodes that have
heard the same rows have equal tables and digests.
"""

import hashlib
import math
from bisect import bisect_left
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from functools import lru_cache, reduce
from operator import xor
from typing import Final, Protocol

import msgspec
from msgspec.structs import replace

from p2pgan.protocol.core import Core
from p2pgan.protocol.messages import MAX_DOUBTERS, TABLE_DIGEST_BYTES, Member, MemberState, Talk
from p2pgan.protocol.settings import Timing
from p2pgan.protocol.timers import Alarms

MAX_MEMBERS: Final = 4096
"""The most rows in a table; further nodes cannot join. Their ids and addresses take 1 MB."""

RANKS: Final[dict[MemberState, int]] = {"alive": 0, "suspect": 1, "dead": 2, "left": 3}
"""The precedence of states: within one incarnation, the higher rank wins."""

_encode: Final = msgspec.msgpack.Encoder().encode


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """A member's entry before and after it joined, changed state, restarted or changed address."""

    node: str
    before: Member | None
    """`None` for a new member."""
    after: Member


def joined(a: Member, b: Member) -> Member:
    """Merges two versions of one member's entry. The order of the arguments does not matter.

    The higher incarnation number wins. If they are equal, the later state in the order alive,
    suspect, dead, left wins.
    """
    if a.incarnation != b.incarnation:
        newer = max(a, b, key=lambda row: row.incarnation)
        return joined(newer, replace(newer, since=max(a.since, b.since)))
    state = max(a.state, b.state, key=RANKS.__getitem__)
    doubters = {name for row in (a, b) if row.state == state == "suspect" for name in row.by}
    return Member(
        node=a.node,
        boot=max(a.boot, b.boot),
        address=max(a.address, b.address),
        incarnation=a.incarnation,
        since=max(a.since, b.since),
        state=state,
        by=tuple(sorted(doubters)[:MAX_DOUBTERS]),
    )


class MemberTable:
    """The list of a run's members, with one entry (row) per node.

    Invariant: the cached hash of the list, the counts per state and the sorted ids match the
    entries.
    """

    __slots__ = ("_counts", "_digest", "_hashes", "_order", "_rows", "latest")

    def __init__(self, members: Iterable[Member]) -> None:
        self._rows: dict[str, Member] = {}
        self._hashes: dict[str, int] = {}
        self._order: list[str] = []
        self._digest = 0
        self.latest = 0
        """The highest `since`."""
        self._counts: Counter[MemberState] = Counter()
        for row in members:
            self.put(row)

    def __len__(self) -> int:
        return len(self._rows)

    def row(self, node: str) -> Member | None:
        return self._rows.get(node)

    def state(self, node: str) -> MemberState | None:
        row = self._rows.get(node)
        return None if row is None else row.state

    def rows(self) -> Sequence[Member]:
        """Returns the entries of all members, sorted by node id."""
        return [self._rows[node] for node in self._order]

    def nodes(self) -> Sequence[str]:
        """Returns the node ids of all members, sorted."""
        return self._order

    def suspects(self) -> list[str]:
        return [node for node, row in self._rows.items() if row.state == "suspect"]

    def count(self, state: MemberState) -> int:
        return self._counts[state]

    @property
    def there(self) -> int:
        """The number of members that are alive, or only suspected of having failed."""
        return self._counts["alive"] + self._counts["suspect"]

    @property
    def digest(self) -> bytes:
        """A hash of the whole member list, by which two nodes can tell whether
        their lists differ."""
        return self._digest.to_bytes(TABLE_DIGEST_BYTES)

    def put(self, row: Member) -> None:
        before = self._rows.get(row.node)
        if before is None:
            self._order.insert(bisect_left(self._order, row.node), row.node)
        else:
            self._counts[before.state] -= 1
        self._rows[row.node] = row
        self.latest = max(self.latest, row.since)
        self._counts[row.state] += 1
        after = _hash(row)
        self._digest ^= self._hashes.get(row.node, 0) ^ after
        self._hashes[row.node] = after

    def validate_all(self) -> None:
        rows = self._rows.values()
        assert reduce(xor, map(_hash, rows), 0) == self._digest, "a stale digest"
        assert sorted(self._rows) == self._order, "a stale order"
        states = [row.state for row in rows]
        assert all(states.count(state) == self._counts[state] for state in RANKS), "stale counts"


@lru_cache(maxsize=MAX_MEMBERS)  # the nodes of a simulation hash the same rows
def _hash(row: Member) -> int:
    packed = hashlib.blake2b(_encode(row), digest_size=TABLE_DIGEST_BYTES)
    return int.from_bytes(packed.digest())


SUSPICION_TIMER: Final = "member-suspicion"

MAX_FACTOR: Final = 6
"""How many times longer an unconfirmed suspicion lasts; memberlist's number."""


def least_s(timing: Timing, members: int) -> float:
    """Returns the minimum seconds that a suspected node gets to show that it is alive.

    The time grows with the logarithm of the number of `members`, as does the time for news to
    spread.
    """
    return timing.suspicion * max(1.0, math.log10(max(1, members))) * timing.probe_s


def remaining_s(confirmations: int, expected: int, elapsed_s: float, min_s: float) -> float:
    """Returns the seconds left until a suspected node counts as dead.

    This follows `remainingSuspicionTime` in HashiCorp's memberlist.

    Args:
        confirmations: how many nodes besides the first suspect it independently.
        expected: the number of confirmations at which the timeout falls to `min_s`.
        elapsed_s: the seconds since it was first suspected.
        min_s: the shortest timeout; the longest is `MAX_FACTOR` times that.
    """
    if expected < 1:
        return max(0.0, min_s - elapsed_s)
    max_s = MAX_FACTOR * min_s
    share = math.log(confirmations + 1) / math.log(expected + 1)
    return max(0.0, max(min_s, max_s - share * (max_s - min_s)) - elapsed_s)


class Suspicions:
    """Tracks the deadlines after which members suspected of having failed count as dead.

    A deadline shortens as more nodes share the suspicion, since a single observer may itself be at
    fault (Lifeguard; memberlist `suspicion.go`).
    """

    __slots__ = ("_alarms", "_core", "_since_s", "_timing")

    def __init__(self, core: Core, timing: Timing) -> None:
        self._core = core
        self._timing = timing
        self._alarms = Alarms[str](core, SUSPICION_TIMER)
        self._since_s: dict[str, float] = {}

    def begin(self, node: str) -> None:
        """Records that `node` is suspected from now on. Call `weigh` next, to set its deadline."""
        self._since_s[node] = self._core.now

    def weigh(self, node: str, *, doubters: int, around: int, members: int) -> None:
        """Sets the time at which the suspected `node` will count as dead.

        `doubters` is the number of nodes that suspect it, `around` the number of its neighbors, and
        `members` the number of live nodes in the run.
        """
        expected = min(MAX_DOUBTERS - 1, around - 1)
        elapsed_s = self._core.now - self._since_s[node]
        min_s = least_s(self._timing, members)
        self._alarms.put(node, remaining_s(max(0, doubters - 1), expected, elapsed_s, min_s))

    def end(self, node: str) -> None:
        if self._since_s.pop(node, None) is not None:
            self._alarms.drop(node)

    def take(self) -> list[str]:
        """Removes and returns the suspects whose deadlines have passed."""
        return self._alarms.take()

    def stop(self) -> None:
        self._since_s.clear()
        self._alarms.clear()

    def nodes(self) -> set[str]:
        return {*self._since_s, *self._alarms.pending()}

    def has(self, node: str) -> bool:
        return self._alarms.has(node)

    def validate(self, node: str) -> None:
        assert (node in self._since_s) == self._alarms.has(node), f"{node}: stale deadline"
        self._alarms.validate(node)


class Neighbors(Protocol):
    """The operations on connections and on the overlay graph that the failure detector needs."""

    def say(self, peer: str, message: Talk) -> bool:
        """Sends a membership message to `peer` on any open connection. Returns `False` if it has
        none."""

    def neighbors(self) -> Sequence[str]:
        """Returns this node's neighbors, which it probes."""

    def around(self, member: str) -> Collection[str]:
        """Returns a member's neighbors in the current overlay."""
