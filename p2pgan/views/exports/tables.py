"""Writes a log as CSV or Parquet files, one for each kind of record.

A file has the common columns first, then its kind's fields. It omits those of later log versions.
"""

import csv
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from datetime import datetime
from importlib.util import find_spec
from pathlib import Path
from typing import IO, Any

import msgspec
import msgspec.inspect as types

from p2pgan.errors import ConfigError, RecordError
from p2pgan.record.rundir import Log, skimmed
from p2pgan.record.schema import KINDS, Envelope, Record, Unknown, encode
from p2pgan.text.escaping import csv_cell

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
