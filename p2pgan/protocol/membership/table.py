"""The member table: the merge of its rows, the deadlines of suspects, and how changes spread.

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
from p2pgan.protocol.instructions import CancelTimer, SetTimer
from p2pgan.protocol.messages import (
    MAX_DOUBTERS,
    MAX_RUMORS,
    TABLE_DIGEST_BYTES,
    Member,
    MemberState,
    Rumors,
    Talk,
)
from p2pgan.protocol.settings import MembershipSettings, Timing
from p2pgan.protocol.timers import Alarms

MAX_MEMBERS: Final = 4096
"""The most rows in a table; further nodes cannot join. Their ids and addresses take 1 MB."""

RANKS: Final[dict[MemberState, int]] = {"alive": 0, "suspect": 1, "dead": 2, "left": 3}
"""The precedence of states: within one incarnation, the higher rank wins."""

_encode: Final = msgspec.msgpack.Encoder().encode


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberChange:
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


class SuspicionDeadlines:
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


# Spreads changes of the member table: rumors, and anti-entropy for lost rumors.
#
# A changed row goes to every neighbor once: piggybacked on a probe or an answer, or else in a
# `Rumors` message, at most every `rumor_s`. It skips its source, and all but `SPARE` of the
# source's own neighbors.
#
# Probes and answers carry a digest of the table. If digests differ and no rumor is pending, the two
# nodes exchange their tables, a few messages at a time.

RUMOR_TIMER: Final = "member-rumor"

SPARE: Final = 3
"""The number of the source's own neighbors that get a rumor anyway (memberlist's fan-out). Without
a limit, a complete graph would send n * n messages.
"""

PARTS_AT_ONCE: Final = 4
"""Messages per neighbor and flush, so that they do not fill its queue."""

RESTLESS_PROBES: Final = 10
"""Probe intervals between table exchanges while our table keeps changing."""

MAX_ROWS_BYTES: Final = 4_096
"""The size limit for the rows of one message: half a header, and more than the longest row."""

ROW_BYTES: Final = 64
"""The largest size of a row without its texts."""

Queue = dict[str, None]
"""An ordered set of member ids."""


class RumorQueues:
    """Queues the entries (rows) of the member list that still have to be sent to each neighbor.

    Invariants: every queued entry is in the member list; while any is queued, the send timer is
    set.
    """

    __slots__ = ("_changed_s", "_core", "_is_armed", "_last_s", "_news", "_order",
                 "_restless_s", "_synced_s", "_table", "_tables", "_timing", "_voice",
                 "_wanting")  # fmt: skip

    def __init__(
        self, core: Core, settings: MembershipSettings, voice: Neighbors, table: MemberTable
    ) -> None:
        self._core = core
        self._timing = settings.timing
        self._order = settings.order
        self._voice = voice
        self._table = table
        self._news: dict[str, Queue] = {}
        self._tables: dict[str, Queue] = {}
        """The rows of a table exchange that are queued for each peer."""
        self._wanting: set[str] = set()
        """The peers whose table we want in return."""
        self._synced_s: dict[str, float] = {}
        """When each peer last got our table."""
        self._changed_s = -math.inf
        self._restless_s = -math.inf
        """The start of the period in which the table has changed in every probe interval."""
        self._last_s = -math.inf
        """When the timer has fired last."""
        self._is_armed = False

    # -- queuing -----------------------------------------------------------------------------------

    def tell(self, node: str, teller: str = "") -> None:
        """Queues the changed member-list entry of `node` to be sent to the neighbors.

        `teller` is the peer that reported the change, or empty if this node made it.
        """
        quiet_s = self._core.now - self._changed_s
        if quiet_s >= self._timing.probe_s:
            self._restless_s = self._core.now
        self._changed_s = self._core.now
        is_doubted = self._table.state(node) != "alive"  # a suspect must hear it to refute it
        peers = [
            peer
            for peer in self._voice.neighbors()
            if peer != teller and (peer != node or is_doubted)
        ]
        if teller:
            near = frozenset(self._voice.around(teller))
            spare = [peer for peer in peers if peer in near and peer != node]
            skipped = set(self._order(spare)[SPARE:] if len(spare) > SPARE else ())
            peers = [peer for peer in peers if peer not in skipped]
        for peer in peers:
            self._news.setdefault(peer, {})[node] = None
        if peers:
            self.arm()

    def knows(self, peer: str, node: str) -> None:
        """Removes the member-list entry of `node` from the queue for `peer`, which
        already has it."""
        for queues in (self._news, self._tables):
            queue = queues.get(peer)
            if queue is not None:
                queue.pop(node, None)

    def owe(self, peer: str, node: str) -> None:
        """Queues the member-list entry of `node` for `peer`, whose version of it is outdated."""
        self._tables.setdefault(peer, {})[node] = None
        self.arm()

    def forget(self, peer: str) -> None:
        """Drops the updates queued for `peer`. Comparing member-list hashes later reveals any it
        needed."""
        self._news.pop(peer, None)
        self._tables.pop(peer, None)
        self._wanting.discard(peer)

    # -- tables ------------------------------------------------------------------------------------

    def compare(self, peer: str, digest: bytes) -> None:
        """Starts exchanging full member lists with `peer` if `digest`, the hash of its list,
        differs."""
        if digest == self._table.digest:
            self.forget(peer)
        elif not self._news.get(peer) and self._may_give(peer) and not self._is_restless(peer):
            self._wanting.add(peer)
            self._give_table(peer)

    def wanted(self, peer: str) -> None:
        """Queues the whole member list for a peer that asked for it, at most once per ping
        interval."""
        if self._may_give(peer):
            self._give_table(peer)

    def _may_give(self, peer: str) -> bool:
        since_s = self._core.now - self._synced_s.get(peer, -math.inf)
        return since_s >= self._timing.probe_s

    def _is_restless(self, peer: str) -> bool:
        """Returns whether to postpone exchanging full member lists, because ours
        is still changing."""
        probe_s, now = self._timing.probe_s, self._core.now
        last_s = max(self._restless_s, self._synced_s.get(peer, -math.inf))
        return now - self._changed_s < probe_s and now - last_s < RESTLESS_PROBES * probe_s

    def _give_table(self, peer: str) -> None:
        self._synced_s[peer] = self._core.now
        self._tables[peer] = dict.fromkeys(self._table.nodes())
        self.arm()

    # -- sending -----------------------------------------------------------------------------------

    def take(self, peer: str) -> tuple[Member, ...]:
        """Removes and returns queued member-list entries to attach to a ping or reply for `peer`.

        If `peer` is believed to have failed, its own entry comes first, so that it can object.
        """
        if self._table.state(peer) not in ("alive", None):
            self._news[peer] = {peer: None} | self._news.get(peer, {})
        queue = self._news.get(peer)
        return self._cut(queue) if queue else ()

    def arm(self) -> None:
        """Sets the timer for sending the queued member-list entries, unless it is set already."""
        if not self._is_armed:
            self._is_armed = True
            at_s = max(self._core.now, self._last_s + self._timing.rumor_s)
            self._core.emit(SetTimer(name=RUMOR_TIMER, at_s=at_s))

    def flush(self) -> None:
        """Sends the queued member-list entries, in at most a few messages per peer."""
        self._is_armed = False
        self._last_s = self._core.now
        for peer in [*self._news]:
            self._pour(peer, self._news, is_table=False)
        for peer in [*self._tables]:
            self._pour(peer, self._tables, is_table=True)
        if self._news or self._tables:
            self.arm()

    def _pour(self, peer: str, queues: dict[str, Queue], *, is_table: bool) -> None:
        queue = queues[peer]
        for _ in range(PARTS_AT_ONCE):
            rows = self._cut(queue)
            if not rows:
                break
            wants = is_table and peer in self._wanting
            rumors = Rumors(
                clock=self._core.tick(), rows=rows, is_table=is_table, wants_table=wants
            )
            if not self._voice.say(peer, rumors):
                self.forget(peer)
                return
            if is_table:
                self._wanting.discard(peer)
        if not queue:
            del queues[peer]

    def _cut(self, queue: Queue) -> tuple[Member, ...]:
        """Removes and returns as many member-list entries from a queue as fit into one message."""
        rows: list[Member] = []
        size = 0
        for node in queue:
            row = self._table.row(node)
            assert row is not None, f"{node}: a queued row is not in the table"
            size += _bytes_of(row)
            if len(rows) == MAX_RUMORS or (rows and size > MAX_ROWS_BYTES):
                break
            rows.append(row)
        for row in rows:
            del queue[row.node]
        return tuple(rows)

    def stop(self) -> None:
        self._news.clear()
        self._tables.clear()
        self._wanting.clear()
        if self._is_armed:
            self._is_armed = False
            self._core.emit(CancelTimer(name=RUMOR_TIMER))

    # -- checks ------------------------------------------------------------------------------------

    def validate(self) -> None:
        waits = any(self._news.values()) or any(self._tables.values())
        assert self._is_armed or not waits, "rows are queued, but the timer is not set"

    def validate_all(self) -> None:
        self.validate()
        queued = set[str]().union(*self._news.values(), *self._tables.values())
        assert not queued or queued.issubset(self._table.nodes()), "a queued row is unknown"


def _bytes_of(row: Member) -> int:
    return ROW_BYTES + len("".join((row.node, row.boot, row.address, *row.by)).encode())
