"""An append-only table of numbers, a few bytes per row."""

from collections.abc import Sequence
from typing import Any, Final

import numpy as np
import numpy.typing as npt

BEFORE: Final = -1
"""The record number of rows that precede the log."""

_AT_FIRST = 1024


class Rows:
    """An append-only NumPy table whose rows are ordered by the log record that they came from.

    The first column, `record`, is that record's number. `columns` maps the other columns' names to
    NumPy types. Queries may return views, which are valid only until more rows are added.
    """

    def __init__(self, **columns: str) -> None:
        self._table = np.empty(_AT_FIRST, [("record", "i8"), *columns.items()])
        self._count = 0
        self._new: list[tuple[Any, ...]] = []
        self.add = self._new.append
        """Appends one row, given as a tuple."""

    def between(self, first: int, end: int) -> npt.NDArray[Any]:
        """Returns the rows that came from the log records with numbers in `[first, end)`."""
        self.settle()
        numbers = self._table["record"][: self._count]
        low, high = np.searchsorted(numbers, (first, end))
        return self._table[low:high]

    def latest(self, end: int, nodes: int) -> npt.NDArray[Any]:
        """Returns each of the first `nodes` nodes' last row before log record number
        `end`.

        A node without one gets a row of NaNs and zeros.
        """
        rows = self.between(0, end)
        latest = np.zeros(nodes, rows.dtype)
        for name in rows.dtype.names or ():
            if latest[name].dtype.kind == "f":
                latest[name] = np.nan
        latest["record"] = BEFORE
        last = np.full(nodes, -1)
        last[rows["node"]] = np.arange(len(rows))
        latest[last >= 0] = rows[last[last >= 0]]
        return latest

    def settle(self) -> None:
        """Moves the buffered new rows into the NumPy table; this is ten times faster in bulk."""
        if not self._new:
            return
        count = self._count + len(self._new)
        if count > len(self._table):
            larger = np.empty(max(count, 2 * len(self._table)), self._table.dtype)
            larger[: self._count] = self._table[: self._count]
            self._table = larger
        with np.errstate(over="ignore"):  # the loss of a diverging node becomes infinite
            self._table[self._count : count] = self._new
        self._count = count
        self._new.clear()


def thinned(count: int, most: int) -> Sequence[int]:
    """At most `most` evenly spaced indices below `count`."""
    if count <= most:
        return range(count)
    return [index * count // most for index in range(most)]
