"""A table that only grows: plain numbers in columns, a few bytes a row."""

from collections.abc import Sequence
from typing import Any, Final

import numpy as np
import numpy.typing as npt

BEFORE: Final = -1
"""Number for what was there before the first record."""

_AT_FIRST = 1024


class Rows:
    """Rows of numbers, in the order of the records that they are of.

    What `between` gives are views: good until the next `between` after more was added.

    Args:
        columns: name and numpy type of each; `record`, the number of its record in the log, comes
            first by itself.
    """

    def __init__(self, **columns: str) -> None:
        self._table = np.empty(_AT_FIRST, [("record", "i8"), *columns.items()])
        self._count = 0
        self._new: list[tuple[Any, ...]] = []
        self.add = self._new.append
        """Takes one row, as a tuple."""

    def between(self, first: int, end: int) -> npt.NDArray[Any]:
        """The rows of the records from number `first` on, and before `end`."""
        self.settle()
        numbers = self._table["record"][: self._count]
        low, high = np.searchsorted(numbers, (first, end))
        return self._table[low:high]

    def latest(self, end: int, nodes: int) -> npt.NDArray[Any]:
        """The last row of each `node` before record `end`; without one NaN or 0, of `BEFORE`."""
        rows = self.between(0, end)
        found = np.zeros(nodes, rows.dtype)
        for name in rows.dtype.names or ():
            if found[name].dtype.kind == "f":
                found[name] = np.nan
        found["record"] = BEFORE
        last = np.full(nodes, -1)
        last[rows["node"]] = np.arange(len(rows))
        found[last >= 0] = rows[last[last >= 0]]
        return found

    def settle(self) -> None:
        """Moves new rows into the table; one by one would cost ten times as much."""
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
    """So many places of `count` at most, evenly apart."""
    if count <= most:
        return range(count)
    return [index * count // most for index in range(most)]
