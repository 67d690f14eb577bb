"""Writes a built-in data set, or drawn shapes, as the folders of three example sites."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import numpy as np
from PIL import Image

from p2pgan.data.datasets import Dataset
from p2pgan.errors import DataError
from p2pgan.files import made_whole
from p2pgan.pixels import ImagesU8

LABELS: Final = (1, 2, 3, 4)
"""The values of a blue disc, a red square, a yellow triangle and a green cross."""

_COLORS: Final = {1: (65, 100, 205), 2: (205, 70, 60), 3: (225, 195, 60), 4: (70, 170, 85)}
"""Each differs from the color in which its label is drawn over it."""

_SHAPES_MAX: Final = 3


def drawn_shapes(
    seed: int, count: int, labels: Sequence[int] = LABELS, side: int = 64
) -> tuple[ImagesU8, ImagesU8]:
    """Returns images `[count, side, side, 3]` and their masks `[count, side, side]`.

    Each image shows one to three of the `labels` on a shaded ground, and shapes may overlap.
    """
    rng = np.random.default_rng(seed)
    images, masks = (
        np.empty((count, side, side, 3), np.uint8),
        np.zeros((count, side, side), np.uint8),
    )
    places_HW2 = (np.moveaxis(np.mgrid[:side, :side], 0, 2) + 0.5) / side
    for image, mask in zip(images, masks, strict=True):
        light_HW1 = 1 + (places_HW2 - 0.5) @ rng.uniform(-0.3, 0.3, (2, 1))
        colors_HW3 = np.full(image.shape, rng.uniform(90, 170) + rng.uniform(-12, 12, 3))
        for label in rng.permutation(labels)[: rng.integers(1, _SHAPES_MAX + 1)].tolist():
            radius, angle = rng.uniform(0.13, 0.22), rng.uniform(0, 2 * np.pi)
            turn = np.array([[np.cos(angle), -np.sin(angle)], [np.sin(angle), np.cos(angle)]])
            own_HW2 = (places_HW2 - rng.uniform(radius, 1 - radius, 2)) @ turn / radius
            inside_HW = _inside(label, own_HW2[..., 0], own_HW2[..., 1])
            mask[inside_HW], colors_HW3[inside_HW] = label, _COLORS[label] + rng.uniform(-25, 25, 3)
        image[:] = (colors_HW3 * light_HW1 + rng.normal(0, 3, image.shape)).clip(0, 255)
    return images, masks


def _inside(label: int, x_HW: np.ndarray, y_HW: np.ndarray) -> np.ndarray:
    """Returns which points lie in a label's shape, whose radius is about 1."""
    far_HW, near_HW = np.maximum(abs(x_HW), abs(y_HW)), np.minimum(abs(x_HW), abs(y_HW))
    shapes = {
        1: np.hypot(x_HW, y_HW) < 0.9,
        2: far_HW < 0.75,
        3: (y_HW > -0.6) & (y_HW + np.sqrt(3) * abs(x_HW) < 1.2),
        4: (far_HW < 1) & (near_HW < 0.38),
    }
    return np.asarray(shapes[label])


SITES: Final = ("north", "south", "east")

_OF_A_CLASS: Final = 50
"""The images of each class at a site."""

_WITH_MASKS: Final = 120
"""The drawn images at a site."""

_SIDE_MIN: Final = 28
"""Smaller images are enlarged, so that they get the model that a user's images would."""


def write_example_sites(data: Dataset, out: Path) -> dict[Path, int]:
    """Deals different images of every class to each site, and returns their number by folder.

    Raises:
        DataError: if one of the folders exists, or cannot be written.
    """
    counts = dict.fromkeys(_free_folders(out), 0)
    for place, folder in enumerate(counts):
        with made_whole(folder, DataError, outlasts_power_cut=False) as part:
            for label in np.unique(data.labels):
                (below := part / str(label)).mkdir(parents=True)
                own = np.flatnonzero(data.labels == label)[place :: len(SITES)][:_OF_A_CLASS]
                for index in own:
                    _picture(data.images[index]).save(below / f"{index}.png")
                counts[folder] += len(own)
    return counts


def write_mask_sites(out: Path) -> dict[Path, int]:
    """Like `write_example_sites`, for shapes with masks. Only the last site has the last label."""
    folders = _free_folders(out)
    for seed, folder in enumerate(folders):
        labels = LABELS if folder == folders[-1] else LABELS[:-1]
        with made_whole(folder, DataError, outlasts_power_cut=False) as part:
            images, masks = drawn_shapes(seed, _WITH_MASKS, labels)
            for kind, arrays in (("images", images), ("masks", masks)):
                (part / kind).mkdir(parents=True)
                for number, pixels in enumerate(arrays):
                    Image.fromarray(pixels).save(part / kind / f"{number:03}.png")
    return dict.fromkeys(folders, _WITH_MASKS)


def _free_folders(out: Path) -> list[Path]:
    folders = [out / site for site in SITES]
    for folder in folders:
        if folder.exists():
            raise DataError(
                message="the site's folder already exists",
                at=str(folder),
                hint="use it as it is, or give another place with `--out`",
            )
    return folders


def _picture(pixels_CHW: np.ndarray) -> Image.Image:
    picture = Image.fromarray(pixels_CHW.transpose(1, 2, 0).squeeze())
    side = max(_SIDE_MIN, picture.width)
    return picture.resize((side, side), Image.Resampling.BICUBIC)
