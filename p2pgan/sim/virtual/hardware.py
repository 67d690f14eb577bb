"""The simulated computers: their speeds and disks, and the CSV files that describe them.

Speed classes follow the thesis, section 3.3.5: 30 % of the machines send a hundred times and 40 %
ten times as many updates as the slowest 30 %. Speeds are constant during a run.
"""

import math
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import numpy as np

from p2pgan.config.distributions import Classes, FromFile
from p2pgan.config.distributions import speeds as parsed
from p2pgan.config.virtual import VirtualConfig
from p2pgan.errors import CheckpointError, ConfigError, OverlayError, unknown_name
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.properties import iteration_times
from p2pgan.text import numbers
from p2pgan.text import table as tables
from p2pgan.text.reading import read_text
from p2pgan.types import COORDINATOR

NODE = "node"
"""The column of the nodes' ids."""

_NAMED = 5
"""The number of missing nodes that an error message lists."""


class NodeRow(NamedTuple):
    """One line of a CSV file that gives numbers for a node, such as its speed."""

    node: str
    numbers: tuple[float, ...]
    """The row's numbers, in the order of the requested columns."""
    at: str
    """File and line, for errors."""


def read_table(
    path: str, columns: Sequence[str], nodes: Collection[str], key: str
) -> list[NodeRow]:
    """Reads a CSV file of numbers per node. Its header names the columns, in any order.

    Args:
        path: the file.
        columns: the columns of numbers, beside `node`.
        nodes: all nodes of the run; each must be in the file, but for a coordinator.
        key: the configuration's key that names the file.
    Returns:
        The rows in the order of the file.
    Raises:
        ConfigError: if the file cannot be read, has the wrong columns, a row of the wrong length, a
            value that is not a number, or an unknown or missing node.
    """
    known = [*nodes, COORDINATOR]  # the same file serves the methods that have none
    rows = [
        row for row in _rows(_table(path, f"{key}: {path}"), columns, known) if row.node in nodes
    ]
    named = {COORDINATOR, *(row.node for row in rows)}
    missing = [node for node in nodes if node not in named]
    if missing:
        shown = ", ".join(f"`{node}`" for node in missing[:_NAMED])
        more = f" and {len(missing) - _NAMED} more" if len(missing) > _NAMED else ""
        raise ConfigError(
            message=f"the CSV file has no line for node {shown}{more}",
            at=f"{key}: {path}",
            hint="add a line for every node of the run",
        )
    return rows


def _table(path: str, at: str) -> tables.TextTable:
    return tables.table_of(read_text(Path(path), ConfigError).split("\n"), at, ConfigError)


def _rows(
    table: tables.TextTable, columns: Sequence[str], nodes: Collection[str]
) -> Iterator[NodeRow]:
    wanted = [NODE, *columns]
    titles = next(
        (i for i, row in enumerate(table.rows) if NODE in map(tables.column_name, row.cells)), 0
    )
    head, *rows = table.rows[titles:] or [tables.Row(1, [])]
    header = [tables.column_name(cell) for cell in head.cells]
    if sorted(header) != sorted(wanted):
        raise ConfigError(
            expected="a header with the columns " + ", ".join(f"`{name}`" for name in wanted),
            got=table.shown(head),
            at=table.at,
        )
    places = [header.index(name) for name in wanted]
    for row in rows:
        where = table.place(row)
        if len(row.cells) != len(wanted):
            raise ConfigError(expected=f"{len(wanted)} columns", got=table.shown(row), at=where)
        node, *texts = (row.cells[place] for place in places)
        if node not in nodes:
            raise unknown_name(ConfigError, "a node of the run", node, nodes, where)
        yield NodeRow(node, tuple(_number(text, table.separator, where) for text in texts), where)


def _number(text: str, separator: str, at: str) -> float:
    value = numbers.number_in(text, at, ConfigError, separator)
    if value is None or not math.isfinite(value):
        raise ConfigError(expected="a number", got=f"`{text}`", at=at)
    return float(value)


Content = bytes | Callable[[], bytes]
"""The bytes of a file, or a function that makes them."""


class Disk:
    """The simulated disks of all nodes, which can be made full to test failing writes.

    `store` is the function that really writes a file. Content that has yet to be made waits for
    `flush`, since a node saves several times in the instant of its ending.
    """

    def __init__(self, store: Callable[[Path, bytes], None]) -> None:
        self._store = store
        self._full: Counter[str] = Counter()
        self._waiting: dict[str, tuple[Path, Callable[[], bytes]]] = {}

    def fill(self, node: str) -> None:
        """Makes a node's simulated disk full, so that its writes fail until `free` is called."""
        self._full[node] += 1

    def free(self, node: str) -> None:
        self._full[node] -= 1

    def write(self, node: str, path: Path, data: Content) -> None:
        """Writes a node's checkpoint.

        Raises:
            CheckpointError: if the node's disk is full. An existing file is left unchanged.
        """
        if self._full[node] > 0:
            raise CheckpointError(
                message="cannot write: the simulated disk is full",
                got="a full disk",
                at=str(path),
            )
        if isinstance(data, bytes):
            self._store(path, data)
        else:
            self._waiting[node] = path, data

    @property
    def is_dirty(self) -> bool:
        return bool(self._waiting)

    def flush(self, *nodes: str) -> None:
        """Writes what waits for these nodes, or else for all."""
        for node in self._waiting.keys() & (nodes or self._waiting):
            path, content = self._waiting.pop(node)
            self._store(path, content())


KEY = "virtual.speeds"


def speeds(
    config: VirtualConfig,
    nodes: Sequence[str],
    rng: np.random.Generator,
    overlay: Overlay | None = None,
) -> dict[str, float]:
    """Returns the relative speed of every node's machine, from `virtual.speeds`.

    The nodes that hold data draw the same speeds with and without a coordinator, whose own is 1.

    Raises:
        ConfigError: if the speed file cannot be read, lists a node twice, has a speed that is not
            above 0, or does not match the run's nodes.
        OverlayError: if the speeds should come from `overlay`, and it has none or an invalid one.
    """
    usual, drawing = dict.fromkeys(nodes, 1.0), [node for node in nodes if node != COORDINATOR]
    match parsed(config.speeds, KEY):
        case None:
            if overlay is None or not (times := iteration_times(overlay)):
                raise OverlayError(message="no node of the overlay has an `iteration_s`", at=KEY)
            return {
                node: config.iteration_s / times.get(node, config.iteration_s) for node in nodes
            }
        case Classes() as classes:
            dealt = _dealt(classes, len(drawing))
            return usual | dict(zip(drawing, rng.permutation(dealt).tolist(), strict=True))
        case FromFile(path):
            return _from_file(path, nodes)
        case distribution:
            return usual | {node: distribution.draw(rng) for node in drawing}


def iterations_s(config: VirtualConfig, speeds: Mapping[str, float]) -> dict[str, float]:
    """Returns the seconds that an iteration takes on each node's machine."""
    return {node: config.iteration_s / speed for node, speed in speeds.items()}


def _dealt(classes: Classes, count: int) -> list[float]:
    """Returns the speeds of `count` machines, split among speed classes in the given proportions.

    Class sizes are rounded by the largest-remainder method.
    """
    total = math.fsum(classes.shares)
    exact = [count * share / total for share in classes.shares]
    sizes = [math.floor(machines) for machines in exact]
    by_remainder = sorted(range(len(exact)), key=lambda place: sizes[place] - exact[place])
    for place in by_remainder[: count - sum(sizes)]:
        sizes[place] += 1
    return [
        speed for speed, size in zip(classes.speeds, sizes, strict=True) for speed in [speed] * size
    ]


def _from_file(path: str, nodes: Sequence[str]) -> dict[str, float]:
    by_node: dict[str, float] = {}
    for row in read_table(path, ("speed",), nodes, KEY):
        (speed,) = row.numbers
        if row.node in by_node:
            raise ConfigError(message=f"node `{row.node}` is listed twice", at=row.at)
        if speed <= 0:
            raise ConfigError(expected="a speed above 0", got=f"`{speed:g}`", at=row.at)
        by_node[row.node] = speed
    return {node: by_node.get(node, 1.0) for node in nodes}
