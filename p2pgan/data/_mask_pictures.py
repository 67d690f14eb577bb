"""Draws masks over their images, for previews and for `data check`, and encodes them as files.

K: images, C: channels, H: height, W: width.
"""

import io
from typing import Final

import numpy as np
from PIL import Image

from p2pgan.config._mask_labels import VOID, Meaning

COLORS: Final = {
    "red": "e6194b",
    "green": "3cb44b",
    "blue": "4363d8",
    "yellow": "ffe119",
    "magenta": "f032e6",
    "cyan": "42d4f4",
    "orange": "f58231",
    "purple": "911eb4",
    "lime": "bfef45",
    "pink": "fabed4",
    "teal": "469990",
    "lavender": "dcbeff",
    "brown": "9a6324",
    "mint": "aaffc3",
    "maroon": "800000",
    "olive": "808000",
}
"""The color of each label, in the order of the label numbers, unless the masks have colors."""

_FILL: Final = 0.3
"""The opacity of a label within its outline, through which the image must still show."""


def own_colors(meaning: Meaning) -> list[tuple[int, ...]]:
    """Returns the color that each label has in the masks; none if they hold numbers."""
    return [value for value in meaning.written_values()[1:] if isinstance(value, tuple)]


def overlaid(
    images_KCHW: np.ndarray, masks_KHW: np.ndarray, meaning: Meaning | None = None
) -> np.ndarray:
    """Returns the images with each label tinted and outlined in its color, `[K, 3, H, W]`.

    The images are gray or RGB floats in [-1, 1], as is the result. The masks hold label numbers,
    and the background and void pixels are left as they are. An outline lies on the label's own
    outermost pixels.
    """
    masks_KHW = np.where(masks_KHW == VOID, 0, masks_KHW).astype(np.int64)
    colors = own_colors(meaning or Meaning()) or [(*bytes.fromhex(one),) for one in COLORS.values()]
    palette = np.array([(0, 0, 0), *colors]) / 127.5 - 1
    colors_KCHW = palette[masks_KHW].transpose(0, 3, 1, 2)
    around = np.pad(masks_KHW, ((0, 0), (1, 1), (1, 1)), mode="edge")
    neighbors = around[:, :-2, 1:-1], around[:, 2:, 1:-1], around[:, 1:-1, :-2], around[:, 1:-1, 2:]
    is_outline_KHW = np.any([neighbor != masks_KHW for neighbor in neighbors], axis=0)
    opacity_K1HW = (np.where(is_outline_KHW, 1.0, _FILL) * (masks_KHW > 0))[:, None]
    mixed_KCHW = (1 - opacity_K1HW) * np.asarray(images_KCHW) + opacity_K1HW * colors_KCHW
    return np.asarray(mixed_KCHW, dtype=np.float32)


def mask_file(mask: np.ndarray) -> tuple[str, bytes]:
    """Returns the suffix and content of a mask's file: PNG, or TIFF for more than 16 bits."""
    file, is_png = io.BytesIO(), mask.itemsize <= 2
    Image.fromarray(mask).save(file, "PNG" if is_png else "TIFF")
    return ".png" if is_png else ".tif", file.getvalue()
