"""Draws how many images of each class the nodes hold."""

from collections.abc import Sequence
from pathlib import Path

import numpy as np

from p2pgan.data.partition import ShardCounts
from p2pgan.errors import DataError, unknown_name
from p2pgan.files import write_atomic
from p2pgan.paper import class_bars, class_bars_inches, new_figure, rendered, short, styled

SUFFIXES = (".png", ".svg", ".pdf")


def draw_shards(shards: Sequence[ShardCounts], title: str, path: Path) -> None:
    """Draws each node's class counts as a stacked bar, and saves the chart as PNG, SVG or PDF.

    Raises:
        DataError: for another suffix, or if the file cannot be written.
    """
    check_suffix(path)
    counts = np.array([shard.counts for shard in shards])
    classes = [str(label) for label in range(counts.shape[1])]
    with styled():
        figure = new_figure(class_bars_inches(len(shards), classes) + 0.2, caption=title)
        axes = figure.add_subplot(title=short(title, 50))
        class_bars(axes, [shard.node for shard in shards], classes, counts)
    write_atomic(path, rendered(figure, path.suffix.lower().removeprefix(".")), DataError)


def check_suffix(path: Path) -> None:
    """Checks that `draw_shards` can write a file with this suffix.

    Raises:
        DataError: if the suffix is not in `SUFFIXES`.
    """
    if path.suffix.lower() not in SUFFIXES:
        raise unknown_name(DataError, "a picture suffix", path.suffix, SUFFIXES, str(path))
