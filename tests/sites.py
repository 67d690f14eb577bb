"""Folders of images as several nodes have them: digits, each at one node alone."""

from functools import cache
from pathlib import Path

import numpy as np
from PIL import Image

from p2pgan.data.datasets import load

CLASSES = {"a": (0, 1), "b": (1, 2), "c": (3,)}
"""Digits of each node."""


@cache
def digits():
    return load("digits", Path("they-come-along"))


def write_sites(root, classes=CLASSES, count=30):
    """A subfolder for each node, in it one for each digit, named `digit-N`, with `count` images."""
    data, taken = digits(), dict.fromkeys(range(10), 0)
    for node, labels in classes.items():
        for label in labels:
            folder = root / node / f"digit-{label}"
            folder.mkdir(parents=True)
            all_of_it = data.images[data.labels == label]
            for image in all_of_it[taken[label] : taken[label] + count]:
                Image.fromarray(np.asarray(image[0])).save(folder / f"scan{taken[label]:03}.png")
                taken[label] += 1
    return root


SHADES = {"dark": 40, "light": 215}


def write_shaded(root, shade, count=24, side=24, mode="L"):
    """A folder with the class `shade`: noisy images of that brightness, which tell their site."""
    (root / shade).mkdir(parents=True)
    rng = np.random.default_rng([SHADES[shade], count, side])
    for number in range(count):
        shape = (side, side) if mode == "L" else (side, side, 3)
        pixels = SHADES[shade] + rng.integers(-30, 30, shape) + rng.integers(-10, 10)
        Image.fromarray(pixels.astype(np.uint8)).save(root / shade / f"{number}.png")
    return root
