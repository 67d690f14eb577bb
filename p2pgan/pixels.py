"""The arrays of data sets, and the conversion between their bytes and the networks' floats."""

from typing import Any

import numpy as np
import numpy.typing as npt

Floats = npt.NDArray[np.float32]
ImagesU8 = npt.NDArray[np.uint8]


def to_float(images: ImagesU8) -> Floats:
    """Converts pixels in `0 … 255` to float32 in [-1, 1], the range of the generators' tanh."""
    floats: Floats = scaled(images.astype(np.float32))
    return floats


def scaled(pixels: Any) -> Any:
    """Scales float32 pixels, in an array or a tensor, from `0 … 255` to [-1, 1]."""
    return pixels / 127.5 - 1.0


def to_uint8(images: Floats) -> ImagesU8:
    """Converts floats in [-1, 1] to the nearest of `0 … 255`, clipping values outside the range."""
    pixels: ImagesU8 = np.clip(np.rint((images + 1.0) * 127.5), 0, 255).astype(np.uint8)
    return pixels


def as_inputs(values: Any) -> Any:
    """Prepares a tensor for a network: 0 … 255 integers are scaled to [-1, 1], floats are kept."""
    return values if values.is_floating_point() else scaled(values.float())


Labels = npt.NDArray[np.int64]
Indices = npt.NDArray[np.int64]
