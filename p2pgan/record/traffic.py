"""Messages and bytes by kind, measured from the log and compared with predictions.

Vectors count by their own records, which no crash loses, and other messages by `traffic` records.
Predictions come from `p2pgan.request.traffic_formulas`, since they need model sizes.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, Literal

import msgspec

from p2pgan.record import schema
from p2pgan.record.schema import UNRECORDED, Tally
from p2pgan.record.schema import Traffic as TrafficBody
from p2pgan.types import COORDINATOR

Direction = Literal[
    "coordinator to worker", "worker to coordinator", "worker to worker", "node to node", "any"
]

DIRECTIONS: dict[str, Direction] = {
    "model": "coordinator to worker",
    "relay": "coordinator to worker",
    "batches": "coordinator to worker",
    "update": "worker to coordinator",
    "masked": "worker to coordinator",
    "shares": "worker to coordinator",
    "feedback": "worker to coordinator",
    "move": "worker to worker",
    "mix": "node to node",
    "mass": "node to node",
    "pair": "node to node",
    "answer": "node to node",
    "swap": "node to node",
    "images": "node to node",
    "average": "node to node",
    "judge": "node to node",
    "adopt": "node to node",
    "gift": "node to node",
    "result": "node to node",
    "sums": "node to node",
}
"""The direction of each kind of vector, with the kinds of a training round first. All other kinds
are control messages, which go in any direction and have no payload."""

_RECORDED_AS_MIX: Final = frozenset({"average", "judge", "adopt"})
"""The kinds of the last step, whose vectors a daemon records without a purpose."""

COUNTED: Final = tuple(kind for kind in UNRECORDED if COORDINATOR in DIRECTIONS[kind])
"""Kinds of message between a coordinator and its workers that only `traffic` records show."""

_UNRECORDED: Final = frozenset(UNRECORDED)


def counted_in(body: TrafficBody) -> Iterator[tuple[str, bool, Tally]]:
    """Yields the counts of coordinator-worker messages that have no log records of their own.

    `body` is one node's `traffic` record. Each item is (message kind, whether sent rather than
    received, count and size), for the kinds in `COUNTED`. The record names no peer, but for a
    worker the peer is always the coordinator.
    """
    for is_sent, tallies in ((True, body.sent), (False, body.received)):
        for kind in COUNTED:
            if kind in tallies and tallies[kind].messages > 0:
                yield kind, is_sent, tallies[kind]


class Prediction(msgspec.Struct, frozen=True, kw_only=True):
    """The predicted traffic of one kind of message."""

    messages: int
    payload_bytes: int
    is_most: bool = False
    """Whether it is an upper bound, since a node may draw itself and send nothing."""


class TrafficRow(msgspec.Struct, frozen=True, kw_only=True):
    """The measured traffic of one kind of message, with the predicted traffic if it is known."""

    kind: str
    direction: Direction
    messages: int
    payload_bytes: int
    bytes: int | None
    """Size including headers; `None` without a network."""
    predicted: Prediction | None

    @property
    def ratio(self) -> float | None:
        """The measured payload divided by the predicted one, or `None` without a prediction."""
        if self.predicted is None or not self.predicted.payload_bytes:
            return None
        return self.payload_bytes / self.predicted.payload_bytes

    @property
    def overhead(self) -> float | None:
        """Header bytes divided by payload bytes; `None` without payload, or in a simulation."""
        if self.bytes is None or not self.payload_bytes:
            return None
        return (self.bytes - self.payload_bytes) / self.payload_bytes

    def to_dict(self) -> dict[str, Any]:
        """Returns the row as plain values for JSON."""
        fields: dict[str, Any] = msgspec.to_builtins(self)
        return {**fields, "ratio": self.ratio, "overhead": self.overhead}


class MessageCounts:
    """Sums up the `traffic` records of a run."""

    def __init__(self) -> None:
        self.nodes: set[str] = set()
        """The nodes that write such records."""
        self.spokes = Counter[tuple[str, str]]()
        """Messages of `COUNTED` by sender and receiver, provided the run has a coordinator."""
        self.other_bytes, self.other_bytes_by = 0, Counter[str]()
        """The payload of the kinds that have no records of their own: in all, and by sender."""
        self._sums: defaultdict[str, list[int]] = defaultdict(lambda: [0, 0])
        """The messages and their payload, by kind."""
        self.header_bytes: defaultdict[str, int] = defaultdict(int)
        """The bytes besides the payload, by kind; empty unless messages went through sockets."""

    def add(self, node: str, body: TrafficBody) -> None:
        self.nodes.add(node)
        for kind, tally in body.sent.items():
            sums = self._sums[kind]
            sums[0] += tally.messages
            sums[1] += tally.payload_bytes
            if tally.bytes is not None:
                self.header_bytes[kind] += tally.bytes - tally.payload_bytes
        if _UNRECORDED.isdisjoint(body.sent) and _UNRECORDED.isdisjoint(body.received):
            return
        for kind in body.sent.keys() & _UNRECORDED:
            self.other_bytes += body.sent[kind].payload_bytes
            self.other_bytes_by[node] += body.sent[kind].payload_bytes
        if node != COORDINATOR:
            for _, is_sent, tally in counted_in(body):
                ends = (node, COORDINATOR) if is_sent else (COORDINATOR, node)
                self.spokes[ends] += tally.messages

    def kinds(self, vectors: Mapping[str, Tally]) -> dict[str, Tally]:
        """Returns all sent messages by kind, those with a payload first.

        `vectors` has the kinds that count by their own records.
        """
        sums = self._sums | {k: [one.messages, one.payload_bytes] for k, one in vectors.items()}
        unnamed = _RECORDED_AS_MIX - vectors.keys() if "mix" in vectors else ()
        for kind in sums.keys() & unnamed:
            sums["mix"] = [max(0, a - b) for a, b in zip(sums["mix"], sums[kind], strict=True)]
        kinds, headers = {}, self.header_bytes
        for kind in [*(k for k in DIRECTIONS if k in sums), *sorted(sums.keys() - DIRECTIONS)]:
            messages, payload_bytes = sums[kind]
            size = payload_bytes + headers.get(kind, 0) if headers else None
            kinds[kind] = Tally(messages=messages, payload_bytes=payload_bytes, bytes=size)
        return kinds


def count_sent(counts: dict[str, Tally], body: TrafficBody) -> None:
    """Adds the sent messages of a `traffic` record to `counts`."""
    for kind, tally in body.sent.items():
        add_tally(counts, kind, tally)


def count_vector(counts: dict[str, Tally], sender: str, body: schema.VectorSent) -> None:
    """Adds one transfer of network weights by `sender` to `counts`, keyed by message kind."""
    kind = kind_of_vector(sender, body.peer, body.purpose)
    add_tally(counts, kind, Tally(messages=1, payload_bytes=body.bytes))


def directions_of(kinds: Iterable[str]) -> dict[str, Direction]:
    """Maps each message kind that a run sent to its direction, such as "worker to coordinator".

    If `kinds` includes `mix` (weights averaged between peers), the run has no coordinator, so all
    messages with a payload go "node to node".
    """
    directions = {kind: DIRECTIONS.get(kind, "any") for kind in kinds}
    if "mix" in directions:
        return {kind: way if way == "any" else "node to node" for kind, way in directions.items()}
    return directions


def compared(kinds: Mapping[str, Tally], predicted: Mapping[str, Prediction]) -> list[TrafficRow]:
    """Pairs the measured traffic in `kinds` with the `predicted` traffic, one row per message kind.

    Kinds that were predicted but never sent come first, with counts of 0.
    """
    nothing = Tally(messages=0, payload_bytes=0)
    missing = {kind: nothing for kind in predicted if kind not in kinds}
    directions = directions_of((*missing, *kinds))
    return [
        TrafficRow(
            kind=kind,
            direction=directions[kind],
            messages=tally.messages,
            payload_bytes=tally.payload_bytes,
            bytes=tally.bytes,
            predicted=predicted.get(kind),
        )
        for kind, tally in {**missing, **kinds}.items()
    ]


def kinds_table(kinds: Mapping[str, Tally]) -> dict[str, dict[str, Any]]:
    """Returns the direction, count and size of each message kind, for `summary.json`.

    `bytes`, the size including headers, is `None` in a simulation.
    """
    directions = directions_of(kinds)
    return {
        kind: {"direction": directions[kind], **msgspec.structs.asdict(tally)}
        for kind, tally in kinds.items()
    }


def vectors_of(kinds: Mapping[str, Tally]) -> Tally:
    """Sums the counts and sizes of all message kinds that carry data, skipping control messages."""
    total = {"": Tally(messages=0, payload_bytes=0, bytes=0)}
    for kind in kinds.keys() & DIRECTIONS.keys():
        add_tally(total, "", kinds[kind])
    return total[""]


def kind_of_vector(sender: str, receiver: str, purpose: str | None) -> str:
    """Returns the message kind under which a transfer of network weights is counted.

    This is the record's `purpose` if it has one. Otherwise it is `model` from a coordinator,
    `update` to a coordinator, and `mix` between peers.
    """
    if sender == COORDINATOR:
        return purpose or "model"
    return purpose or ("update" if receiver == COORDINATOR else "mix")


def add_tally(counts: dict[str, Tally], kind: str, tally: Tally) -> None:
    """Adds `tally` to `counts[kind]`. The total `bytes` is `None` if it is `None` in either."""
    before = counts.get(kind)
    if before is None:
        counts[kind] = tally
        return
    known = before.bytes is not None and tally.bytes is not None
    counts[kind] = Tally(
        messages=before.messages + tally.messages,
        payload_bytes=before.payload_bytes + tally.payload_bytes,
        bytes=(before.bytes or 0) + (tally.bytes or 0) if known else None,
    )


def traffic(
    messages: int, bytes_total: int, nodes: int, kinds: Mapping[str, Tally]
) -> dict[str, Any]:
    """Builds the `traffic` entry of `summary.json` from a run's totals of messages and bytes.

    `nodes` is the number of nodes, and `kinds` holds the counts by message kind.
    """
    return {
        "messages": messages,
        "bytes_total": bytes_total,
        "bytes_per_node": bytes_total / nodes if nodes else 0.0,
        "kinds": kinds_table(kinds),
    }
