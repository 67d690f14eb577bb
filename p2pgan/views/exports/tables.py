"""Turns a log into tables: rows for pandas and networkx, and CSV or Parquet files by kind.

A file has the common columns first, then its kind's fields. It omits those of later log versions.
"""

import csv
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from datetime import datetime
from importlib.util import find_spec
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

import msgspec
import msgspec.inspect as types

from p2pgan.errors import ConfigError, RecordError, unknown_name
from p2pgan.files import natural
from p2pgan.record import schema
from p2pgan.record.order import RecordClock
from p2pgan.record.rundir import Log, records_of, skimmed
from p2pgan.record.schema import KINDS, Envelope, Record, Unknown, encode
from p2pgan.text.escaping import csv_cell
from p2pgan.types import COORDINATOR
from p2pgan.views.vectors.accounts import REPEATED

if TYPE_CHECKING:
    from p2pgan.overlay.graph import TrafficGraph

COMMON = tuple(name for name in Envelope.__struct_fields__ if name not in ("schema", "kind"))
"""Columns of all tables."""

_WriteRow = Callable[[list[Any]], object]
"""Writes a record, given as a value for each column."""


def write_csv(log: Log, folder: Path) -> int:
    """Creates `folder` with one CSV file per kind of log record, and returns the record count.

    Lists and dictionaries are written as JSON.

    Raises:
        RecordError: if the log cannot be read.
    """

    def table(kind: str, file: IO[str]) -> _WriteRow:
        write = csv.writer(file, lineterminator="\n").writerow
        write(columns(kind))
        return lambda values: write(map(_cell, values))

    return _write(log, folder, ".csv", table)


def write_parquet(log: Log, folder: Path) -> int:
    """Creates `folder` with one Parquet file per kind of log record, and returns the record count.

    Temporary files take about the size of the log.

    Raises:
        RecordError: if the log cannot be read, or holds a number too large for Parquet.
        ConfigError: if DuckDB is not installed.
    """
    check_library("duckdb", "DuckDB, which writes Parquet")
    import duckdb

    def lines(kind: str, file: IO[str]) -> _WriteRow:
        names = list(columns(kind))

        def write(values: list[Any]) -> None:
            file.write(encode(dict(zip(names, values, strict=True))).decode() + "\n")

        return write

    count = _write(log, folder, ".json", lines)
    with duckdb.connect() as database:
        for part in sorted(folder.glob("*.json")):
            source = database.read_json(
                str(part), format="newline_delimited", columns=columns(part.stem)
            )
            try:
                source.write_parquet(str(part.with_suffix(".parquet")), compression="zstd")
            except duckdb.Error as error:
                raise RecordError(
                    message="cannot write Parquet: " + str(error).partition("\n")[0],
                    at=f"{log}: `{part.stem}`",
                    hint="use `--format csv`, which accepts any value",
                ) from None
            part.unlink()
    return count


def check_library(module: str, what: str) -> None:
    """Checks that `module`, which an export format needs, is installed; `what` names it in errors.

    Raises:
        ConfigError: if it is missing.
    """
    if find_spec(module) is None:
        raise ConfigError(
            message=f"this export format needs a package that is not installed: {what}",
            at="--format",
            hint="run `pip install 'p2pgan[export]'`",
        )


def columns(kind: str) -> dict[str, str]:
    """Returns the column names and DuckDB types of the table for one kind of log record."""
    fields = {
        field.name: field.type
        for struct in (Envelope, KINDS[kind])
        for field in msgspec.structs.fields(struct)
    }
    chosen = {name: fields[name] for name in fields if name not in ("schema", "kind")}
    return {name: _column_type(types.type_info(kind)) for name, kind in chosen.items()}


def _column_type(info: types.Type) -> str:
    match info:
        case types.UnionType():
            return next(
                _column_type(one) for one in info.types if not isinstance(one, types.NoneType)
            )
        case types.BoolType():
            return "BOOLEAN"
        case types.IntType():
            return "BIGINT"
        case types.FloatType():
            return "DOUBLE"
        case types.DateTimeType():
            return "TIMESTAMPTZ"
        case types.ListType():
            return f"{_column_type(info.item_type)}[]"
        case types.DictType() if not isinstance(info.value_type, types.AnyType):
            return f"MAP(VARCHAR, {_column_type(info.value_type)})"
        case types.StructType():
            inner = (f'"{field.name}" {_column_type(field.type)}' for field in info.fields)
            return f"STRUCT({', '.join(inner)})"
        case _:  # text, and untyped JSON
            return "VARCHAR"


def _write(log: Log, folder: Path, suffix: str, table: Callable[[str, IO[str]], _WriteRow]) -> int:
    """Writes each log record to the file for its kind in `folder`, and returns the record count.

    `table` is called once per kind with the opened file, and returns a function that writes a row.
    """
    folder.mkdir()
    count = 0
    rows: dict[str, tuple[_WriteRow, list[str]]] = {}
    with ExitStack() as files:
        for record in _known(log):
            if record.kind not in rows:
                path = folder / f"{record.kind}{suffix}"
                file = files.enter_context(path.open("w", encoding="utf-8", newline=""))
                own = [name for name in columns(record.kind) if name not in COMMON]
                rows[record.kind] = table(record.kind, file), own
            write, own = rows[record.kind]
            values = [getattr(record, name) for name in COMMON]
            write(values + [getattr(record.body, name) for name in own])
            count += 1
    return count


def _known(log: Log) -> Iterator[Record]:
    return (record for record in skimmed(log) if not isinstance(record.body, Unknown))


def _cell(value: object) -> object:
    if isinstance(value, datetime):
        return value.isoformat(timespec="microseconds")
    if isinstance(value, bool | list | dict | msgspec.Struct):
        # The same JSON, without the semicolons at which some spreadsheets begin a cell.
        return encode(value).decode().replace(";", "\\u003b")
    return csv_cell(value)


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
        if kind not in schema.KINDS:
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


def exchanges(log: Log, start_s: float, end_s: float) -> "TrafficGraph":
    """Returns who received how much from whom, from `start_s` until before `end_s`."""
    from p2pgan.overlay.graph import traffic_graph  # exports and trackers need no networkx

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
