"""How large a user's images are, from a few of them."""

from contextlib import nullcontext, suppress
from pathlib import Path
from statistics import median_low
from typing import Final

from p2pgan.data import dicom
from p2pgan.data.archive import Archive, archive_of
from p2pgan.data.image_file import native_shape
from p2pgan.data.sources import Arrays, images_at
from p2pgan.data.tree import Tree
from p2pgan.errors import DataError

LOOKED_AT: Final = 24
"""Evenly spaced files that `usual_shape` samples."""


def usual_shape(path: Path) -> tuple[int, int, int] | None:
    """The median `(C, H, W)` at a path, in color if any image is; `None` if none is readable."""
    with suppress(DataError):
        found = images_at(path)
        shapes = (
            [part.images.shape[1:] for part in found.parts]
            if isinstance(found, Arrays)
            else _of_files(found)
        )
        if shapes:
            channels, heights, widths = zip(*shapes, strict=True)
            return 3 if max(channels) >= 3 else 1, median_low(heights), median_low(widths)
    return None


def _of_files(tree: Tree) -> list[tuple[int, ...]]:
    packed, shapes = archive_of(tree.root), list[tuple[int, ...]]()
    with Archive(packed) if packed else nullcontext() as archive, dicom.without_warnings():
        for file in tree.files[:: max(1, -(-len(tree.files) // LOOKED_AT))]:
            path = tree.root.joinpath(*file.inside)
            content = archive.read(path.relative_to(archive.path).parts) if archive else None
            if shape := native_shape(path, content):
                shapes.append(shape)
    return shapes
