"""Adds the pooled samples of nodes that train alone to a comparison, as a method of their own."""

from typing import Final

from msgspec.structs import replace

from p2pgan.comparison.read import Arm, GridResults, RunResults

ALONE: Final = "standalone"

_MARK: Final = ", samples mixed"
"""Ends the method's name. No variant can have it, because their names have no commas."""

_OF_POOL: Final = {
    **{f"scores.{name}.mean": f"together.{name}" for name in ("fid", "ms")},
    **{
        f"quality.{name}.mean": f"quality.together.{name}"
        for name in ("fid", "ms", "recall", "copies")
    },
    "usefulness.samples": "usefulness.together",
    "metric.mean": "metric.together",
}
"""For each metric of the pool, the metric of the run that holds it."""

_SHARED: Final = (
    *("real.", "quality.real.", "usefulness.real", "scores.fid.samples", "quality.samples"),
    *("quality.copies_limit.", "uncertainty.", "iterations", "speed."),
)
"""The prefixes of the metrics that the pool has in common with its run."""


def with_pools(comparison: GridResults) -> GridResults:
    """Returns the results with a further row after those of each arm that trains alone."""
    rows: list[RunResults] = []
    for arm in comparison.arms:
        rows += arm.rows
        if arm.algorithm == ALONE and any("together.fid" in row.figures for row in arm.rows):
            rows += map(_pool, arm.rows)
    if len(rows) == len(comparison.rows):
        return comparison
    manifest = replace(comparison.manifest, cells=tuple(row.cell for row in rows))
    return GridResults(manifest=manifest, rows=tuple(rows))


def is_pool(arm: Arm) -> bool:
    return arm.variant.endswith(_MARK)


def _pool(row: RunResults) -> RunResults:
    figures = {path: value for path, value in row.figures.items() if path.startswith(_SHARED)}
    figures |= {path: row.figures[its] for path, its in _OF_POOL.items() if its in row.figures}
    cell = replace(row.cell, variant=row.cell.name + _MARK, is_default=False)
    settings = {key: value for key, value in row.settings.items() if key != "warnings"}
    return replace(row, cell=cell, figures=figures, settings=settings)
