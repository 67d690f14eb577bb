"""Spreads changes of the member table: rumors, and anti-entropy for lost rumors.

A changed row goes to every neighbor once: piggybacked on a probe or an answer, or else in a
`Rumors` message, at most every `rumor_s`. It skips its source, and all but `SPARE` of the source's
own neighbors.

Probes and answers carry a digest of the table. If digests differ and no rumor is pending, the two
nodes exchange their tables, a few messages at a time.
"""

import math
from typing import Final

from p2pgan.protocol.core import Core
from p2pgan.protocol.instructions import CancelTimer, SetTimer
from p2pgan.protocol.membership.table import MemberTable, Neighbors
from p2pgan.protocol.messages import MAX_RUMORS, Member, Rumors
from p2pgan.protocol.settings import MembershipSettings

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
