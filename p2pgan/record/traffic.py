"""Messages and bytes by kind, measured from the log and compared with predictions.

A node's `traffic` records are used if it has any, else its sent vectors. Predictions come from
`p2pgan.run.traffic_formulas`, since they need model sizes.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, Literal

import msgspec

from p2pgan.record.rundir import Log, RunDirectory, records_of
from p2pgan.record.schema import UNRECORDED as UNRECORDED
from p2pgan.record.schema import (
    NodeStarted,
    NodeStopped,
    Record,
    RoundFinished,
    RunStarted,
    Tally,
    VectorSent,
)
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
    "sums": "node to node",
}
"""The direction of each kind of vector, with the kinds of a training round first. All other kinds
are control messages, which go in any direction and have no payload."""

COUNTED: Final = tuple(kind for kind in UNRECORDED if COORDINATOR in DIRECTIONS[kind])
"""Kinds of message between a coordinator and its workers that only `traffic` records show."""


def counted_in(body: TrafficBody) -> Iterator[tuple[str, bool, Tally]]:
    """Yields (kind, is_sent, tally) for a node's messages of the kinds in `COUNTED`.

    The record names no peer. A worker sends these kinds only to its coordinator, so the workers'
    records give the traffic on each edge of the star.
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
    """One kind of message: as measured, and as predicted where there is a formula."""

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
        """The header bytes divided by the payload bytes, or `None` without payload or network."""
        if self.bytes is None or not self.payload_bytes:
            return None
        return (self.bytes - self.payload_bytes) / self.payload_bytes

    def to_dict(self) -> dict[str, Any]:
        """Returns the row as plain values for JSON."""
        fields: dict[str, Any] = msgspec.to_builtins(self)
        return {**fields, "ratio": self.ratio, "overhead": self.overhead}


class MeasuredTraffic:
    """Accumulates the traffic of a run."""

    def __init__(self) -> None:
        self.config: dict[str, Any] = {}
        """The resolved configuration; empty if unknown."""
        self.spokes: Counter[tuple[str, str]] = Counter()
        """Messages of `COUNTED` by sender and receiver, provided the run has a coordinator."""
        self._told: dict[str, dict[str, Tally]] = {}
        self._vectors: dict[str, dict[str, Tally]] = {}
        self._rounds: dict[str, int] = {}
        self._iterations: dict[str, int] = {}
        self._running: set[str] = set()
        self._started_again: set[str] = set()

    def add(self, record: Record) -> None:
        node, body = record.node, record.body
        match body:
            case RunStarted():
                self.config = self.config or body.config
            case TrafficBody():
                count_sent(self._told.setdefault(node, {}), body)
                for _, is_sent, tally in counted_in(body) if node != COORDINATOR else ():
                    ends = (node, COORDINATOR) if is_sent else (COORDINATOR, node)
                    self.spokes[ends] += tally.messages
            case VectorSent():
                count_vector(self._vectors.setdefault(node, {}), node, body)
            case RoundFinished():
                self._came_to(node, body.round, body.iterations)
            case NodeStarted():
                self._started_again |= {node} & self._running
                self._running.add(node)
            case NodeStopped():
                self._running.discard(node)
                self._came_to(node, body.rounds, body.iterations)

    @property
    def kinds(self) -> dict[str, Tally]:
        """The messages that all nodes sent, by kind: vectors first, in the order of
        `DIRECTIONS`."""
        total: dict[str, Tally] = {}
        for node in {**self._vectors, **self._told}:
            counts = self._vectors.get(node, {}) | self._told.get(node, {})
            for kind, tally in counts.items():
                _count(total, kind, tally)
        ordered = [kind for kind in DIRECTIONS if kind in total]
        return {kind: total[kind] for kind in (*ordered, *sorted(total.keys() - set(ordered)))}

    @property
    def counted_bytes(self) -> Counter[str]:
        """Payload of the kinds in `COUNTED`, by the node that sent it."""
        return +Counter(
            {
                node: sum(told[kind].payload_bytes for kind in COUNTED if kind in told)
                for node, told in self._told.items()
            }
        )

    @property
    def is_networked(self) -> bool:
        """Whether the traffic crossed a network, which means that the nodes were daemons."""
        return any(t.bytes is not None for told in self._told.values() for t in told.values())

    @property
    def cut_off(self) -> set[str]:
        """Nodes restarted after a crash, which lost their unrecorded counts."""
        return self._started_again & self._told.keys()

    @property
    def rounds(self) -> dict[str, int]:
        """Rounds that each node finished."""
        return dict(self._rounds)

    @property
    def iterations(self) -> int:
        """The coordinator's iterations if logged, else the maximum over nodes."""
        most = max(self._iterations.values(), default=0)
        return self._iterations.get(COORDINATOR, most)

    def _came_to(self, node: str, rounds: int, iterations: int) -> None:
        self._rounds[node] = max(rounds, self._rounds.get(node, 0))
        self._iterations[node] = max(iterations, self._iterations.get(node, 0))


def measure(log: Log) -> MeasuredTraffic:
    """Returns the traffic of a run; a single log covers only its own nodes.

    Raises:
        RecordError: if the log cannot be read.
        ConfigError: if the log does not hold the configuration, and `run.toml` cannot be read.
    """
    measured = MeasuredTraffic()
    for record in records_of(log):
        measured.add(record)
    if not measured.config and isinstance(log, RunDirectory):
        measured.config = log.read_run_toml()
    return measured


def count_sent(counts: dict[str, Tally], body: TrafficBody) -> None:
    """Adds the sent messages of a `traffic` record to `counts`."""
    for kind, tally in body.sent.items():
        _count(counts, kind, tally)


def count_vector(counts: dict[str, Tally], sender: str, body: VectorSent) -> None:
    """Adds a sent vector to `counts`, by kind."""
    _count(counts, _kind_of(sender, body), Tally(messages=1, payload_bytes=body.bytes))


def directions_of(kinds: Iterable[str]) -> dict[str, Direction]:
    """Returns the direction of each kind, given all kinds that a run sent.

    A run that mixes has no coordinator. Its batches and feedback go between neighbors
    (`gossip-feedback`).
    """
    directions = {kind: DIRECTIONS.get(kind, "any") for kind in kinds}
    if "mix" in directions:
        return {kind: way if way == "any" else "node to node" for kind, way in directions.items()}
    return directions


def compared(kinds: Mapping[str, Tally], predicted: Mapping[str, Prediction]) -> list[TrafficRow]:
    """Returns a row for each kind sent or predicted, in the order of `MeasuredTraffic.kinds`."""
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
    """`traffic.kinds` of `summary.json`; `bytes` is `None` where nothing crossed a network."""
    directions = directions_of(kinds)
    return {
        kind: {"direction": directions[kind], **msgspec.structs.asdict(tally)}
        for kind, tally in kinds.items()
    }


def vectors_of(kinds: Mapping[str, Tally]) -> Tally:
    """Returns the total of all kinds with a payload."""
    total = {"": Tally(messages=0, payload_bytes=0, bytes=0)}
    for kind in kinds.keys() & DIRECTIONS.keys():
        _count(total, "", kinds[kind])
    return total[""]


def _kind_of(sender: str, body: VectorSent) -> str:
    """Returns a vector's purpose; records without one come from gossip or FL-GAN rounds."""
    if body.purpose is not None:
        return body.purpose
    if sender == COORDINATOR:
        return "model"
    return "update" if body.peer == COORDINATOR else "mix"


def _count(counts: dict[str, Tally], kind: str, tally: Tally) -> None:
    """Adds a tally to a kind; `bytes` is unknown if any part of it is."""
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
    """Returns `traffic` of `summary.json`: vectors sent, their bytes, and mean bytes per node."""
    return {
        "messages": messages,
        "bytes_total": bytes_total,
        "bytes_per_node": bytes_total / nodes if nodes else 0.0,
        "kinds": kinds_table(kinds),
    }
