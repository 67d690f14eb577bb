"""Gives methods and varied values the short names that a comparison's tables and figures show.

Folders, CSV and JSON keep the stored names, which never depend on the other runs.
"""

import re
from collections import Counter
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from p2pgan.comparison.directory import Cell
from p2pgan.comparison.read import GridResults
from p2pgan.mixing.algorithms import ALGORITHMS
from p2pgan.user_code import label_in


def labeled(comparison: GridResults) -> GridResults:
    """Returns the results, in the same order, with short names wherever those are unambiguous."""
    manifest = comparison.manifest
    methods = _labels("algorithm", comparison.axis("algorithm"), {*ALGORITHMS, *manifest.variants})
    values = {key: _labels(key, comparison.values(key)) for key in manifest.vary}

    def shown(cell: Cell) -> Cell:
        vary = {key: values.get(key, {}).get(repr(one), one) for key, one in cell.vary.items()}
        return replace(cell, algorithm=methods[repr(cell.algorithm)], vary=vary)

    return GridResults(
        manifest=replace(manifest, cells=tuple(map(shown, manifest.cells))),
        rows=tuple(replace(row, cell=shown(row.cell)) for row in comparison.rows),
    )


def _labels(key: str, values: Iterable[Any], taken: Collection[str] = ()) -> dict[str, Any]:
    """Returns the label of each distinct value by its `repr`; the value itself if labels clash."""
    pairs = [(value, _short(key, value)) for value in values]
    uses = Counter(repr(label) for _, label in pairs)
    return {
        repr(value): label if uses[repr(label)] == 1 and str(label) not in taken else value
        for value, label in pairs
    }


def _short(key: str, value: Any) -> Any:
    if isinstance(value, list | tuple):
        return "; ".join(map(str, value)) or "none"
    if not isinstance(value, str):
        return value
    if key != "overlay":
        return label_in(value)
    named_graph = re.fullmatch(r"graph:(\w+)-[0-9a-f]+", value)
    return named_graph[1] if named_graph else Path(value).name
