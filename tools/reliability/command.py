"""A command that measures one row of a table, and prints it."""

import argparse
import sys
import typing
from collections.abc import Mapping
from pathlib import Path

from tools.reliability.chaos import TooLate
from tools.reliability.runs import Asked, Preset, Row


def measured(prog: str, rows: Mapping[str, Row]) -> int:
    """Does what the command line says; 1 if something did not come in time, or meets no bar."""
    parser = argparse.ArgumentParser(prog=prog)
    told = "; ".join(f"{name}: {row.what}" for name, row in rows.items()).replace("%", "%%")
    parser.add_argument("--row", required=True, choices=rows, help=told)
    parser.add_argument("--repeats", type=int, default=1, help="seeds (default: 1)")
    parser.add_argument("--seed", type=int, default=0, help="of the first run (default: 0)")
    parser.add_argument("--minutes", type=float, default=10.0, help="of rows that take any time")
    parser.add_argument(
        "--preset", choices=typing.get_args(Preset), default="local", help="of the membership"
    )
    parser.add_argument("--keys", choices=["auto", "none"], default="auto", help="of the nodes")
    parser.add_argument("--keep", type=Path, help="where the run stays (default: nowhere)")
    asked = vars(parser.parse_args())
    name = asked.pop("row")
    row = rows[name]
    try:
        outcome = row.measure(Asked(**asked))
    except TooLate as error:
        print(f"row {name}: {error}", file=sys.stderr)
        return 1
    print(row.line(name, outcome), flush=True)
    return int(not outcome.is_met)
