"""Counts vectors by sender and receiver.

The sender and the receiver of a vector each record their side, and the exchange id links the two
records. Shape letters: N nodes.
"""

import re
import sys
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from copy import copy
from typing import TYPE_CHECKING, Any, Final, Literal

import msgspec

from p2pgan.errors import RecordError
from p2pgan.files import natural
from p2pgan.record import schema
from p2pgan.record.rundir import Log, skimmed_gulps
from p2pgan.record.schema import UNRECORDED, VECTORS, Record, Tally, kind_of
from p2pgan.record.traffic import add_tally, kind_of_vector
from p2pgan.text.escaping import printable
from p2pgan.views.site_names import ids_in
from p2pgan.views.vectors.accounts import Drop, OpenVectors, TransferAccounts

if TYPE_CHECKING:
    import numpy as np
    import numpy.typing as npt

SENT: Final = kind_of(schema.VectorSent)
RECEIVED: Final = kind_of(schema.VectorReceived)
MIXED: Final = kind_of(schema.VectorMixed)

DENSE_NODES_MAX: Final = 2000
"""The most nodes for which a dense matrix of all pairs is printed or analyzed."""

What = Literal["count", "sent", "dropped", "bytes", "staleness"]
"""The value that a matrix shows: the count of vectors received, sent or dropped, the bytes
received, or the mean staleness when mixed."""

_FIELDS: Final = {"count": "received", "bytes": "bytes_received", "staleness": "staleness_rounds"}
"""The field of `Edge` behind each value that is not called like it."""

By = Literal["matrix", "edge", "node"]
"""The layout of exchanges: a matrix of senders and receivers, or a row per edge or node."""

Nets = Literal["G", "D", "both"]
"""Selects the vectors that carry the generator, the discriminator, or both at once."""


class Edge(msgspec.Struct, kw_only=True):
    """Counts of the transfers of network weights from one node to another, by outcome.

    If both nodes' logs are available, `sent = received + dropped + on_way` and `received = mixed +
    judged + discarded + held`.
    """

    sender: str
    receiver: str
    sent: int = 0
    received: int = 0
    dropped: int = 0
    """Vectors lost in transit, abandoned by their sender, or refused by their receiver."""
    on_way: int = 0
    """In flight when the log ends, usually because a process was killed."""
    mixed: int = 0
    judged: int = 0
    """Vectors scored in the last step instead of being mixed."""
    discarded: int = 0
    """Received but unused, for example because a newer vector replaced them."""
    held: int = 0
    """Received, and waiting to be mixed when the log ends."""
    bytes_sent: int = 0
    bytes_received: int = 0
    staleness_rounds: float | None = None
    """Mean over the mixed vectors whose staleness is known."""

    @property
    def is_balanced(self) -> bool:
        """Whether the counts by outcome add up to the numbers of sent and received transfers."""
        ends = self.mixed + self.judged + self.discarded + self.held
        return self.sent == self.received + self.dropped + self.on_way and self.received == ends


class NodeTraffic(msgspec.Struct, kw_only=True):
    """Counts of the transfers of network weights from and to one node, by outcome."""

    node: str
    sent: int = 0
    arrived: int = 0
    """Sent by this node, and received by others."""
    received: int = 0
    mixed: int = 0
    judged: int = 0
    discarded: int = 0
    """Received by this node but not used."""
    dropped_out: int = 0
    """Sent by this node but never received."""
    dropped_in: int = 0
    """Sent to this node but never received."""
    bytes_sent: int = 0
    bytes_received: int = 0
    partners: int = 0
    """Other nodes that it sent a vector to or received one from."""


class VectorTally:
    """Counts a log's transfers of network weights by sender, receiver and outcome.

    Args:
        nets: count only transfers that carry the generator (`G`), the discriminator (`D`) or
            `both`; `None` counts all.
        rounds: count only transfers that were sent in one of these rounds; `None` counts all.
        ids: the id of each node that the records call by its site's name.
    """

    def __init__(
        self,
        nets: Nets | None = None,
        rounds: range | None = None,
        ids: Mapping[str, str] | None = None,
    ) -> None:
        self._nets, self._rounds = nets, rounds
        self._edges: dict[tuple[str, str], Edge] = {}
        self._staleness: dict[tuple[str, str], list[int]] = {}
        """Per edge: the sum of staleness in rounds, and the number of vectors."""
        self._accounts = TransferAccounts(ids)
        self._named: set[str] = set()
        self.writers: set[str] = set()
        """Nodes with a record of their own."""
        self.reasons: Counter[str] = Counter()
        """Counts of vectors that were never received, by reason."""
        self.discarded: Counter[str] = Counter()
        """Counts of vectors that were received but not used, by reason."""
        self.undelivered: Counter[tuple[str, str, str]] = Counter()
        self.unused: Counter[tuple[str, str, str]] = Counter()
        """The same two counts by sender, receiver and reason."""
        self.copies = 0
        """Duplicates refused."""
        self.refused: Counter[tuple[str, str]] = Counter()
        """Refused messages of kinds without individual records, by kind and reason."""
        self._kinds: dict[str, Tally] = {}
        self._ages = Counter[int]()
        self._sent: Counter[tuple[str, str, int, str | None]] = Counter()
        self._received: Counter[tuple[str, str, int]] = Counter()
        self._mixed: Counter[tuple[str, str, int | None]] = Counter()
        """Pending counts by sender, receiver, and size or staleness."""
        accounts = self._accounts
        self._follow: dict[str, Callable[[str, Any], Drop | None]] = {
            SENT: accounts.sent,
            RECEIVED: self._follow_received,
            MIXED: accounts.used,
            kind_of(schema.VectorJudged): self._count_judged,
            kind_of(schema.VectorDropped): self._count_dropped,
            kind_of(schema.NodeStarted): lambda node, _: accounts.started(node),
            kind_of(schema.NodeStopped): lambda node, _: accounts.stopped(node),
        }

    def add(self, record: Record) -> None:
        """Counts one log record. Pass every record, since node starts and stops matter too."""
        self.add_all([record])

    def add_all(self, records: Sequence[Record]) -> dict[int, Drop]:
        """Counts a batch of records in order, and returns the drops by their places in it.

        This is the hot loop for long logs, hence `Counter.update` and a lookup instead of `match`.
        """
        self.writers.update({record.node for record in records} - {""})
        if self._nets is not None or self._rounds is not None:
            records = [one for one in records if self._is_wanted(one)]
        bodies: list[tuple[str, str, Any]] = [(one.kind, one.node, one.body) for one in records]
        self._sent.update([(n, b.peer, b.bytes, b.purpose) for k, n, b in bodies if k == SENT])
        self._received.update([(b.peer, n, b.bytes) for k, n, b in bodies if k == RECEIVED])
        self._mixed.update([(b.peer, n, b.staleness_rounds) for k, n, b in bodies if k == MIXED])
        return {
            place: drop
            for place, (kind, node, body) in enumerate(bodies)
            if (follow := self._follow.get(kind)) and (drop := follow(node, body))
        }

    def _is_wanted(self, record: Record) -> bool:
        """Returns `False` for a transfer's record that the `nets` or `rounds` filter excludes."""
        body: Any = record.body
        if record.kind not in VECTORS:
            return True
        nets = {"G", "D"} if self._nets == "both" else {self._nets} - {None}
        return (self._rounds is None or body.round in self._rounds) and nets <= {*body.nets}

    def _sum_up(self) -> None:
        """Moves the counts that `add_all` has buffered into the per-edge totals."""
        for (sender, receiver, size_bytes, purpose), times in self._sent.items():
            edge = self._edge(sender, receiver)
            edge.sent += times
            edge.bytes_sent += times * size_bytes
            sent = Tally(messages=times, payload_bytes=times * size_bytes)
            add_tally(self._kinds, kind_of_vector(sender, receiver, purpose), sent)
        for (sender, receiver, size_bytes), times in self._received.items():
            edge = self._edge(sender, receiver)
            edge.received += times
            edge.bytes_received += times * size_bytes
        for (sender, receiver, staleness), times in self._mixed.items():
            self._edge(sender, receiver).mixed += times
            if staleness is not None:
                total = self._staleness.setdefault((sender, receiver), [0, 0])
                total[0] += staleness * times
                total[1] += times
                self._ages[staleness] += times
        for counted in (self._sent, self._received, self._mixed):
            counted.clear()

    def _follow_received(self, node: str, body: schema.VectorReceived) -> Drop | None:
        if reason := self._accounts.received(node, body):
            self._count_undelivered(body.peer, node, reason, -1)
        return Drop.UNDONE if reason else None

    def _count_undelivered(self, sender: str, receiver: str, reason: str, count: int = 1) -> None:
        self._edge(sender, receiver).dropped += count
        self.reasons[reason] += count
        self.undelivered[sender, receiver, reason] += count

    def _count_judged(self, node: str, body: schema.VectorJudged) -> None:
        self._edge(body.peer, node).judged += 1
        self._accounts.used(node, body)

    def _count_dropped(self, node: str, body: schema.VectorDropped) -> Drop | None:
        if body.purpose in UNRECORDED:
            if not self._accounts.is_from(node, body.exchange):  # a sender repeats the refusal
                self.refused[body.purpose, body.reason] += 1
            self._named.add(body.peer)
            return None
        match drop := self._accounts.dropped(node, body):
            case Drop.GIVEN_UP:
                self._count_undelivered(node, body.peer, body.reason)
            case Drop.REFUSED:
                self._count_undelivered(body.peer, node, body.reason)
            case Drop.DISCARDED:
                self._edge(body.peer, node).discarded += 1
                self.discarded[body.reason] += 1
                self.unused[body.peer, node, body.reason] += 1
            case Drop.COPY:
                self.copies += 1
        return drop

    def _edge(self, sender: str, receiver: str) -> Edge:
        key = sender, receiver
        if key not in self._edges:
            self._edges[key] = Edge(sender=sender, receiver=receiver)
            self._named |= {sender, receiver}
        return self._edges[key]

    def nodes(self) -> list[str]:
        """Returns the sorted ids of all nodes that wrote a record or took part in a transfer."""
        self._sum_up()
        return sorted(self.writers | self._named, key=natural)

    def kinds(self) -> Mapping[str, Tally]:
        """Returns the sent vectors by their kind of message."""
        self._sum_up()
        return self._kinds

    def ages(self) -> Mapping[int, int]:
        """Counts the mixed vectors by how many rounds they lagged behind their receiver."""
        self._sum_up()
        return self._ages

    def edges(self) -> list[Edge]:
        """Returns the counts for each (sender, receiver) with any transfer, sorted by ids."""
        self._sum_up()
        for key, (rounds, times) in self._staleness.items():
            self._edges[key].staleness_rounds = rounds / times
        for edge in self._edges.values():
            edge.on_way = edge.held = 0
        for one in self.loose().of_the_sent():
            edge = self._edges[one.sender, one.receiver]
            if one.is_received:
                edge.held += 1
            else:
                edge.on_way += 1
        return sorted(self._edges.values(), key=lambda e: (natural(e.sender), natural(e.receiver)))

    def edges_with(self, accounts: Collection[schema.Account]) -> list[Edge]:
        """Returns `edges`, with what nodes without a log have told of their ends of them."""
        edges = {(edge.sender, edge.receiver): copy(edge) for edge in self.edges()}
        for account in accounts:
            for peer, (sent, bytes_sent, received, bytes_received) in account.links.items():
                out, back = (
                    edges.setdefault((one, other), Edge(sender=one, receiver=other))
                    for one, other in ((account.site, peer), (peer, account.site))
                )
                # The other end may have logged more since the account.
                out.sent = max(sent, out.received)
                out.bytes_sent = max(bytes_sent, out.bytes_received)
                back.received, back.bytes_received = received, bytes_received
        return sorted(edges.values(), key=lambda e: (natural(e.sender), natural(e.receiver)))

    def node_traffic(self, accounts: Collection[schema.Account] = ()) -> list[NodeTraffic]:
        """Returns each node's totals of sent and received transfers, sorted by node id."""
        told = {node for one in accounts for node in (one.site, *one.links)}
        rows = {
            node: NodeTraffic(node=node) for node in sorted({*self.nodes(), *told}, key=natural)
        }
        partners: dict[str, set[str]] = {node: set() for node in rows}
        for edge in self.edges_with(accounts) if accounts else self._edges.values():
            sender, receiver = rows[edge.sender], rows[edge.receiver]
            sender.sent += edge.sent
            sender.arrived += edge.received
            sender.bytes_sent += edge.bytes_sent
            sender.dropped_out += edge.dropped
            receiver.received += edge.received
            receiver.bytes_received += edge.bytes_received
            receiver.mixed += edge.mixed
            receiver.judged += edge.judged
            receiver.discarded += edge.discarded
            receiver.dropped_in += edge.dropped
            if edge.sent:
                partners[edge.sender].add(edge.receiver)
            if edge.received:
                partners[edge.receiver].add(edge.sender)
        for node, row in rows.items():
            row.partners = len(partners[node] - {node})
        return list(rows.values())

    def unbalanced(self) -> list[Edge]:
        """Returns the edges on which sent transfers and their outcomes do not add up.

        Edges are checked only if the logs of both of their nodes are available.
        """
        return [
            edge
            for edge in self.edges()
            if {edge.sender, edge.receiver} <= self.writers and not edge.is_balanced
        ]

    def loose(self) -> OpenVectors:
        """Returns the weight transfers whose outcome (used or dropped) is not in the log."""
        return self._accounts.loose(self.writers)


def rounds_of(text: str) -> range:
    """Parses an inclusive range of rounds: `10:20`, `10:`, `:20` or `7`.

    Raises:
        RecordError: for anything else.
    """
    match = re.fullmatch(r"([0-9]{0,9})(?:(:)([0-9]{0,9}))?", text)
    if match is not None and text not in ("", ":"):
        first, colon, last = match.groups()
        begin = int(first or 0)
        end = int(last) if last else sys.maxsize - 1 if colon else begin
        if begin <= end:
            return range(begin, end + 1)
    raise RecordError(
        expected="a round or a range of rounds (`10:20`, `10:`, `:20`)",
        got=f"`{printable(text)}`",
        at="--rounds",
    )


def tally(log: Log, nets: Nets | None = None, rounds: range | None = None) -> VectorTally:
    """Counts the transfers of network weights in a log, by sender, receiver and outcome.

    `nets` and `rounds` restrict the count to transfers of those networks, or sent in those rounds.

    Raises:
        RecordError: if the log cannot be read.
    """
    counted = VectorTally(nets, rounds, ids_in(log))
    for records in skimmed_gulps(log):
        counted.add_all(list(records))
    return counted


def matrix_of(edges: Iterable[Edge], what: What, nodes: Sequence[str]) -> npt.NDArray[np.float64]:
    """Returns a statistic of the transfers, with a row for each sender and a column for each
    receiver among `nodes`. Staleness is NaN where nothing was mixed."""
    import numpy as np

    place = {node: index for index, node in enumerate(nodes)}
    nothing = np.nan if what == "staleness" else 0.0
    values_NN = np.full((len(nodes), len(nodes)), nothing)
    for edge in edges:
        if (value := getattr(edge, _FIELDS.get(what, what))) is not None:
            values_NN[place[edge.sender], place[edge.receiver]] = value
    return values_NN
