"""Writes a built-in data set as the folders of three sites, for users without images."""

from pathlib import Path
from typing import Final

import numpy as np
from PIL import Image

from p2pgan.data.datasets import Dataset
from p2pgan.errors import DataError
from p2pgan.files import made_whole

SITES: Final = ("north", "south", "east")

_OF_A_CLASS: Final = 50
"""The images of each class at a site."""

_SIDE_MIN: Final = 28
"""Smaller images are enlarged, so that they get the model that a user's images would."""


def write_example_sites(data: Dataset, out: Path) -> dict[Path, int]:
    """Deals different images of every class to each site, and returns their number by folder.

    Raises:
        DataError: if one of the folders exists, or cannot be written.
    """
    counts = {out / site: 0 for site in SITES}
    for folder in counts:
        if folder.exists():
            raise DataError(
                message="the site's folder already exists",
                at=str(folder),
                hint="use it as it is, or give another place with `--out`",
            )
    for place, folder in enumerate(counts):
        with made_whole(folder, DataError, outlasts_power_cut=False) as part:
            for label in np.unique(data.labels):
                (below := part / str(label)).mkdir(parents=True)
                own = np.flatnonzero(data.labels == label)[place :: len(SITES)][:_OF_A_CLASS]
                for index in own:
                    _picture(data.images[index]).save(below / f"{index}.png")
                counts[folder] += len(own)
    return counts


def _picture(pixels_CHW: np.ndarray) -> Image.Image:
    picture = Image.fromarray(pixels_CHW.transpose(1, 2, 0).squeeze())
    side = max(_SIDE_MIN, picture.width)
    return picture.resize((side, side), Image.Resampling.BICUBIC)
