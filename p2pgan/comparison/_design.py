"""A comparison whose runs are planned already, each with its own defaults."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from p2pgan.comparison.directory import Cell
from p2pgan.comparison.grid import DEFAULT, Grid, PlannedRun
from p2pgan.config.run import RunConfig
from p2pgan.errors import P2PGanError
from p2pgan.gan.models import is_single
from p2pgan.run._situation import has_own_images
from p2pgan.run.defaults import with_settings

WAYS: Final = (DEFAULT, "gossip", "gossip-ind", "fl-gan", "md-gan", "standalone", "centralised")
"""The algorithms that are compared on a user's images, unless the user names some."""


class Design(NamedTuple):
    """The runs of a grid, and what `compare.toml` must store so that they can be extended."""

    grid: Grid
    runs: Sequence[PlannedRun]
    given: tuple[str, ...] = ()
    """See `Manifest.given`."""
    left_out: Mapping[str, str] = {}
    """See `Manifest.left_out`."""


def makes_own_images(config: RunConfig) -> bool:
    """Returns whether a run trains a generator on a user's own images."""
    return has_own_images(config) and not is_single(config.model)


@contextmanager
def in_run(cell: Cell) -> Iterator[None]:
    """Within this context, the place of an error names the run."""
    try:
        yield
    except P2PGanError as error:
        raise error.changed(at=f"{error.at}, in the run `{cell.run}`") from None


def with_defaults(run: PlannedRun, values: Mapping[str, Any]) -> PlannedRun:
    """Returns the run with these `values` among its settings, and among its cell's defaults."""
    cell = replace(run.cell, defaults={**run.cell.defaults, **values})
    return PlannedRun(cell, with_settings(run.config, values))


def label_of(cell: Cell) -> str:
    """Returns a run's method and varied settings in words, such as "`gossip` with `size=32`"."""
    varied = " and ".join(f"`{key}={value}`" for key, value in cell.vary.items())
    return f"`{cell.name}`" + (varied and f" with {varied}")
