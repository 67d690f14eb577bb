"""Exports a run as a timeline for Perfetto and `chrome://tracing` (Trace Event Format).

Each node has two lanes: one for its work (`train`, `exchange`, `score`, `measure`), and one for its
    traffic with peers. In the second, a vector leaves a mark when it is sent, received, mixed,
    judged or dropped, and arrows connect these marks. Other records appear as instant events.
    Scores and consensus distance are counters.

The slices of a lane never overlap and are written in order, interleaved with those of other lanes.
Times are whole microseconds. Records are read once and not kept.
"""

from collections.abc import Iterator, Mapping
from itertools import count
from pathlib import Path
from typing import Any, Final

from p2pgan.config.scorers import LOSS, titles_of, worded
from p2pgan.files import natural
from p2pgan.record import schema
from p2pgan.record.order import RecordClock
from p2pgan.record.rundir import Log, skimmed
from p2pgan.record.schema import Record, encode
from p2pgan.views.terminal.sentences import weight_of, words
from p2pgan.views.terminal.tail import fields_of
from p2pgan.views.vectors.accounts import REPEATED

NODES, FID, MS, CONSENSUS = 1, 2, 3, 4
"""The groups of lanes, which the trace format calls processes."""

GROUPS: Final = {NODES: "nodes", FID: "FID", MS: "MS", CONSENSUS: "consensus distance"}

FIRST_LANE = 10
"""The first lane number. It exceeds all group numbers, since Perfetto treats a lane with its
group's number as the main thread."""

MARK_US = 2
"""The length of a mark, although the log records only an instant. Arrows attach to its middle."""

MARKS: Final = {
    "vector_sent": "send",
    "vector_received": "receive",
    "vector_mixed": "mix",
    "vector_judged": "judge",
    "vector_dropped": "drop",
}
"""The name of the mark for each kind of vector record."""

Event = dict[str, Any]


def write_trace(log: Log, path: Path) -> int:
    """Writes a log as a Chrome trace (JSON) for Perfetto, and returns the number of trace events.

    Raises:
        RecordError: if the log cannot be read.
    """
    timeline = _Timeline()
    written = 0
    with path.open("wb") as file:
        file.write(b'{"displayTimeUnit": "ms", "traceEvents": [')
        for event in timeline.events(skimmed(log)):
            file.write((b",\n" if written else b"\n") + encode(event))
            written += 1
        file.write(b"\n]}\n")
    return written


class _Timeline:
    """Converts log records to events of the Chrome trace format, with two tracks per node."""

    def __init__(self) -> None:
        self._clock = RecordClock()
        self._lanes: dict[str, int] = {}
        """First of a node's two lanes; the second has the next number."""
        self._free_us: dict[int, int] = {}
        """End of the last slice, by lane."""
        self._busy_us: dict[str, int] = {}
        """End of each node's last known work, which is when its scoring can have begun."""
        self._ways: dict[str, tuple[int, int]] = {}
        """The lane and midpoint of the latest mark of each vector that may get more marks."""
        self._arrows = count(1)
        self._scorer = ""

    def events(self, records: Iterator[Record]) -> Iterator[Event]:
        """Yields the trace events for `records`, then metadata events that name the tracks."""
        for record in records:
            self._clock.see(record)
            yield from self._of(record, max(0, round(self._clock.since_s(record) * 1e6)))
        titles = titles_of(self._scorer)
        for group, name in {**GROUPS, FID: titles["fid"], MS: titles["ms"]}.items():
            yield _about("process_name", group, {"name": name})
            yield _about("process_sort_index", group, {"sort_index": group})
        for place, node in enumerate(sorted(self._lanes, key=natural)):
            for index, name in enumerate((f"node {node}", f"node {node}, peers")):
                lane = {"tid": self._lanes[node] + index}
                yield _about("thread_name", NODES, {"name": name}) | lane
                yield _about("thread_sort_index", NODES, {"sort_index": 2 * place + index}) | lane

    def _of(self, record: Record, now_us: int) -> Iterator[Event]:
        node, body = record.node, record.body
        match body:
            case schema.VectorBody() if record.kind in MARKS:
                yield from self._vector(record, body, now_us)
            case schema.RoundFinished():
                yield from self._round(node, body, now_us)
            case schema.Scores() | schema.Quality():
                yield from self._scores(node, body, now_us)
            case schema.Consensus():
                yield from _counters(CONSENSUS, "generators", {"distance": body.g}, now_us)
                yield from _counters(CONSENSUS, "discriminators", {"distance": body.d}, now_us)
            case _ if node and weight_of(record.kind, fields := fields_of(record)) != "detail":
                yield self._moment(record, fields, now_us)

    def _moment(self, record: Record, fields: Mapping[str, Any], now_us: int) -> Event:
        """Returns a trace event without duration for a log record.

        A record about a peer goes on the node's communication track, shifted so that it does not
        overlap the previous event there.
        """
        lane = self._lane(record.node)
        if "peer" in fields:
            lane += 1
            now_us = max(now_us, self._free_us.get(lane, 0))
            self._free_us[lane] = now_us + 1
        elif isinstance(record.body, schema.NodeStarted):
            self._free_us[lane] = max(now_us, self._free_us.get(lane, 0))
        if isinstance(record.body, schema.NodeStarted | schema.Agreed):
            self._busy_us[record.node] = now_us
        name = words(record.kind, fields)
        return {"ph": "i", "s": "t", "name": name, **_at(now_us, lane), "args": fields}

    def _lane(self, node: str) -> int:
        return self._lanes.setdefault(node, 2 * len(self._lanes) + FIRST_LANE)

    def _round(self, node: str, body: schema.RoundFinished, now_us: int) -> Iterator[Event]:
        """Yields the spans of a round that ended at `now_us`: training, then communication."""
        exchange_us, train_us = (round((s or 0) * 1e6) for s in (body.exchange_s, body.train_s))
        trained_us = now_us - exchange_us
        progress = {"round": body.round, "iterations": body.iterations}
        losses = {"loss_d": body.loss_d, "loss_g": body.loss_g}
        yield from self._slice(
            node, "train", (trained_us - train_us, trained_us), progress | losses
        )
        yield from self._slice(node, "exchange", (trained_us, now_us), progress)
        self._busy_us[node] = now_us

    def _scores(
        self, node: str, body: schema.Scores | schema.Quality, now_us: int
    ) -> Iterator[Event]:
        """Yields trace events for an evaluation: a span for its duration, and score counters.

        Simulations with a virtual clock get no span, since evaluating takes no simulated time.
        """
        scorer = self._scorer = LOSS if isinstance(body, schema.Evaluated) else self._scorer
        if not self._clock.is_virtual and node in self._busy_us:
            name = "score" if isinstance(body, schema.Scores) else "measure"
            fields = {"round": body.round, "fid": body.fid, "ms": body.ms, "samples": body.samples}
            yield from self._slice(
                node, name, (self._busy_us[node], now_us), worded(fields, scorer)
            )
            self._busy_us[node] = now_us
        if isinstance(body, schema.Scores):
            yield from _counters(FID, f"node {node}", worded({"fid": body.fid}, scorer), now_us)
            yield from _counters(MS, f"node {node}", worded({"ms": body.ms}, scorer), now_us)

    def _slice(
        self, node: str, name: str, span_us: tuple[int, int], args: Mapping[str, Any]
    ) -> Iterator[Event]:
        """Yields a trace span on a node's work track, trimmed to start after the previous
        one."""
        lane = self._lane(node)
        start_us, end_us = max(span_us[0], self._free_us.get(lane, 0)), span_us[1]
        if end_us > start_us:
            self._free_us[lane] = end_us
            span = {**_at(start_us, lane), "dur": end_us - start_us}
            yield {"ph": "X", "name": name, **span, "args": args}

    def _vector(self, record: Record, body: schema.VectorBody, now_us: int) -> Iterator[Event]:
        """Yields the trace events for one stage of a weight transfer, such as its send or receipt.

        These are a short span, and an arrow to it from the transfer's previous stage. Spans are
        shifted so that they do not overlap and arrows never point back in time, even if the clocks
        of two machines disagree.
        """
        lane = self._lane(record.node) + 1
        before = (
            None if isinstance(body, schema.VectorSent) else self._ways.pop(body.exchange, None)
        )
        start_us = max(now_us, self._free_us.get(lane, 0), before[1] if before else 0)
        self._free_us[lane] = start_us + MARK_US
        middle_us = start_us + MARK_US // 2
        mark = {"name": MARKS[record.kind], **_at(start_us, lane), "dur": MARK_US}
        yield {"ph": "X", **mark, "args": fields_of(record)}
        if before is not None:
            arrow = {"name": "vector", "cat": "vector", "id": next(self._arrows)}
            yield {"ph": "s", **arrow, **_at(before[1], before[0])}
            yield {"ph": "f", "bp": "e", **arrow, **_at(middle_us, lane)}
        is_copy = isinstance(body, schema.VectorDropped) and body.reason == REPEATED
        if isinstance(body, schema.VectorSent | schema.VectorReceived):
            self._ways[body.exchange] = lane, middle_us
        elif is_copy and before is not None:  # only the duplicate was dropped
            self._ways[body.exchange] = before
        else:
            self._busy_us[record.node] = max(now_us, self._busy_us.get(record.node, 0))


def _at(time_us: int, lane: int) -> Event:
    return {"ts": time_us, "pid": NODES, "tid": lane}


def _counters(
    group: int, name: str, values: Mapping[str, float | None], now_us: int
) -> Iterator[Event]:
    known = {key: value for key, value in values.items() if value is not None}
    if known:
        yield {"ph": "C", "name": name, "ts": now_us, "pid": group, "args": known}


def _about(name: str, group: int, args: Mapping[str, Any]) -> Event:
    return {"ph": "M", "name": name, "pid": group, "args": args}
