"""Pixels as data sets have them, and as networks do."""

from typing import Any

import numpy as np
import numpy.typing as npt

Floats = npt.NDArray[np.float32]
ImagesU8 = npt.NDArray[np.uint8]


def to_float(images: ImagesU8) -> Floats:
    """Pixels `0 … 255` as float32 in [-1, 1], the range of the generators' tanh."""
    floats: Floats = scaled(images.astype(np.float32))
    return floats


def scaled(pixels: Any) -> Any:
    """The same of float32 pixels, in an array or a tensor."""
    return pixels / 127.5 - 1.0


def to_uint8(images: Floats) -> ImagesU8:
    """Inverse of `to_float`: [-1, 1] to the nearest of `0 … 255`, what lies outside clipped."""
    pixels: ImagesU8 = np.clip(np.rint((images + 1.0) * 127.5), 0, 255).astype(np.uint8)
    return pixels


def as_inputs(values: Any) -> Any:
    """A tensor as networks take it: bytes are pixels, and floats stay as they are."""
    return values if values.is_floating_point() else scaled(values.float())
