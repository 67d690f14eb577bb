"""Writes a built-in data set, or drawn shapes, as the folders of three example sites."""

from pathlib import Path
from typing import Final

import numpy as np
from PIL import Image

from p2pgan.data._shapes import LABELS, drawn_shapes
from p2pgan.data.datasets import Dataset
from p2pgan.errors import DataError
from p2pgan.files import made_whole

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
