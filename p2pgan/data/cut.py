"""The test split, derived from image content rather than from a seed.

Adding or removing an image therefore moves no other. Where a small set needs extra test
images, earlier choices are kept.
"""

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from p2pgan.data.sources import TEST_MIN


@dataclass(frozen=True, slots=True)
class Origin:
    """The properties of an image that decide its split."""

    key: bytes
    """Digest of the source image."""
    pixels: bytes
    """Digest of the resized image; equal for duplicates."""
    group: str = ""
    """Images of one group, such as a patient, share a split; empty: no group."""


@dataclass(slots=True)
class _Group:
    """Images that share a split."""

    draw: float
    """In [0, 1), by its content or its name."""
    images: int = 0
    tests: int = 0
    """Images that were test images at the last start."""
    training: int = 0
    """Images that were training images at the last start."""

    @property
    def rank(self) -> tuple[int, float]:
        """Sort key: earlier test groups, then new groups, then earlier training groups."""
        if self.tests > self.training:
            return 0, self.draw
        return (2 if self.training else 1), self.draw


def chosen_for_tests(
    origins: Sequence[Origin], share: float, known: Mapping[bytes, bool]
) -> npt.NDArray[np.bool_]:
    """A mask of the test images: about `share` of the groups, and at least `TEST_MIN` images.

    `known` maps a `key` to whether an image was a test image before; those stay. Duplicates
    share a split, and so does a group, except for duplicates of an image in the other split. New
    test images are added only while half of all images remain for training.
    """
    first: dict[bytes, Origin] = {}
    for origin in origins:
        other = first.setdefault(origin.pixels, origin)
        if origin.key < other.key:
            first[origin.pixels] = origin
    groups: dict[bytes, _Group] = {}
    for origin in origins:
        name = _name(first[origin.pixels])
        group = groups.setdefault(name, _Group(_draw(name)))
        group.images += 1
        if (was := known.get(origin.key)) is not None:
            group.tests += was
            group.training += not was
    chosen: set[bytes] = set()
    tests = 0
    for name, group in sorted(groups.items(), key=lambda item: item[1].rank):
        is_known = group.rank[0] == 0
        is_drawn = group.rank[0] == 1 and group.draw < share
        fits = 2 * (tests + group.images) <= len(origins)
        if is_known or ((is_drawn or tests < TEST_MIN) and fits):
            chosen.add(name)
            tests += group.images
    stay = {origin.pixels for origin in origins if known.get(origin.key)}
    return np.array(
        [each.pixels in stay or _name(first[each.pixels]) in chosen for each in origins], dtype=bool
    )


def _name(origin: Origin) -> bytes:
    return b"group " + origin.group.encode() if origin.group else b"image " + origin.key


def _draw(name: bytes) -> float:
    return int.from_bytes(hashlib.sha256(name).digest()[:6]) / 2**48
