"""Turns a log into rows for pandas, and into a graph of traffic for networkx."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import msgspec

from p2pgan.errors import ConfigError, unknown_name
from p2pgan.files import natural
from p2pgan.record import schema
from p2pgan.record.order import RecordClock
from p2pgan.record.rundir import Log, records_of
from p2pgan.types import COORDINATOR
from p2pgan.views.vectors.accounts import REPEATED

if TYPE_CHECKING:
    from p2pgan.overlay.graph import TrafficGraph

Row = dict[str, Any]

_ARRIVALS = {
    schema.VectorReceived: "received",
    schema.VectorMixed: "mixed",
    schema.VectorJudged: "judged",
}
"""The outcome of a transfer by its receiver's latest record."""


def _timed(log: Log) -> Iterator[tuple[float, schema.Record]]:
    """Yields each record with the seconds since the run began, which are the same for all nodes."""
    clock = RecordClock()
    for record in records_of(log):
        clock.see(record)
        yield clock.since_s(record), record


def _fields_of(body: msgspec.Struct) -> Row:
    """Returns all fields of a record, with dictionaries in place of nested records."""
    fields = msgspec.structs.asdict(body)
    return {name: msgspec.to_builtins(value) for name, value in fields.items()}


def events(log: Log, kinds: tuple[str, ...]) -> list[Row]:
    """Returns a row for each record of these `kinds`, or of all kinds if none is named.

    Raises:
        ConfigError: for an unknown kind.
    """
    for kind in kinds:
        if str(kind) not in schema.KINDS:
            raise unknown_name(ConfigError, "a kind of record", str(kind), schema.KINDS, "events")
    return [
        {"time_s": time_s, "node": record.node or None, "kind": record.kind}
        | _fields_of(record.body)
        for time_s, record in _timed(log)
        if record.kind in (kinds or schema.KINDS)
    ]


def transfers(log: Log) -> list[Row]:
    """Returns a row for each transfer of networks, joining what its two ends have logged."""
    rows: dict[str, Row] = {}
    for time_s, record in _timed(log):
        body = record.body
        if not isinstance(body, schema.VectorBody) or body.purpose in schema.UNRECORDED:
            continue
        if isinstance(body, schema.VectorSent):
            row = rows.setdefault(body.exchange, _transfer(record.node, body.peer, body))
            row |= {"sent_s": time_s, "bytes": body.bytes}
        elif outcome := _ARRIVALS.get(type(body)):
            row = rows.setdefault(body.exchange, _transfer(body.peer, record.node, body))
            if row["received_s"] is None:
                row |= {"received_s": time_s, "bytes": row["bytes"] or getattr(body, "bytes", None)}
            row |= {"outcome": outcome, "reason": None, "weight": body.weight}
            row["staleness_rounds"] = body.staleness_rounds
        elif isinstance(body, schema.VectorDropped) and (known := rows.get(body.exchange)):
            # A sender may give up on what has arrived, and a receiver refuses a second copy.
            is_discarded = record.node == known["receiver"] and body.reason != REPEATED
            if known["outcome"] == "sent" or (known["outcome"] == "received" and is_discarded):
                known |= {"outcome": "dropped", "reason": body.reason}
    return [*rows.values()]


def _transfer(sender: str, receiver: str, body: schema.VectorBody) -> Row:
    return {
        "sender": sender,
        "receiver": receiver,
        "sent_s": None,
        "received_s": None,
        "round": body.round,
        "purpose": body.purpose or "mix",
        "nets": "".join(body.nets),
        "bytes": None,
        "outcome": "sent",
        "reason": None,
        "weight": None,
        "staleness_rounds": None,
    }


def exchanges(log: Log, start_s: float, end_s: float) -> TrafficGraph:
    """Returns who received how much from whom, from `start_s` until before `end_s`."""
    from p2pgan.overlay.graph import traffic_graph  # networkx is slow to import

    flows = [
        (row["sender"], row["receiver"], 1, row["bytes"] or 0)
        for row in transfers(log)
        if row["received_s"] is not None and start_s <= row["received_s"] < end_s
    ]
    # MD-GAN's batches and feedback are only counted, and have the coordinator at their other end.
    nodes, counted = set[str](), []
    for time_s, record in _timed(log):
        node, body = record.node, record.body
        nodes.add(node)
        if isinstance(body, schema.Traffic) and node != COORDINATOR and start_s <= time_s < end_s:
            if batches := body.received.get("batches"):
                counted.append((COORDINATOR, node, batches.messages, batches.payload_bytes))
            if feedback := body.sent.get("feedback"):
                counted.append((node, COORDINATOR, feedback.messages, feedback.payload_bytes))
    flows += counted if COORDINATOR in nodes else []
    return traffic_graph(sorted(nodes - {""}, key=natural), flows)
