"""Draws a partition: one stacked bar per node, one color per class."""

import io
import math
from collections.abc import Iterable, Sequence
from pathlib import Path

import numpy as np
import numpy.typing as npt
from PIL import Image

from p2pgan.data.partition import Shard
from p2pgan.errors import DataError, unknown_name
from p2pgan.files import write_atomic
from p2pgan.paper import class_bars, class_bars_inches, new_figure, rendered, short, styled

SUFFIXES = (".png", ".svg", ".pdf")


def draw_shards(shards: Sequence[Shard], title: str, path: Path) -> None:
    """Writes the picture atomically as PNG, SVG or PDF.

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
    """Refuses what `draw_shards` cannot draw.

    Raises:
        DataError: for another suffix than one of `SUFFIXES`.
    """
    if path.suffix.lower() not in SUFFIXES:
        raise unknown_name(DataError, "a suffix of pictures", path.suffix, SUFFIXES, str(path))


# --------------------------------------------------------------------------------------------------
# Small images side by side in one file.
#
# K images, C channels, H and W pixels.


def png_sheet(images_KCHW: npt.NDArray[np.float32], columns: int) -> bytes:
    """Tiles images in [-1, 1] into a PNG file without gaps; NaN and spare cells are black."""
    count, channels, height, width = images_KCHW.shape
    assert count >= 1
    assert channels in (1, 3)
    rows = math.ceil(count / columns)
    levels = np.nan_to_num(images_KCHW, nan=-1.0).clip(-1, 1) * 127.5 + 127.5
    places = np.zeros((rows * columns, channels, height, width), dtype=np.uint8)
    places[:count] = levels.round()
    grid = places.reshape(rows, columns, channels, height, width).transpose(0, 3, 1, 4, 2)
    pixels = grid.reshape(rows * height, columns * width, channels)
    file = io.BytesIO()
    Image.fromarray(pixels[..., 0] if channels == 1 else pixels).save(file, "PNG")
    return file.getvalue()


def gif(frames_HW3: Iterable[npt.NDArray[np.uint8]], frame_ms: int) -> bytes:
    """One or more frames as a GIF file that loops; each has 256 colours, so greys are exact."""
    frames = map(Image.fromarray, frames_HW3)
    file = io.BytesIO()
    next(frames).save(
        file, "GIF", save_all=True, append_images=frames, duration=frame_ms, loop=0, optimize=False
    )
    return file.getvalue()
