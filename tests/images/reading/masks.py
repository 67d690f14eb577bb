"""Draws, saves and reads images with masks."""

from pathlib import Path

import numpy as np
from PIL import Image

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import with_settings
from p2pgan.gan.models import model
from p2pgan.images.loading import own_images
from tools.defaults import best_settings

GRAYS = np.array([40, 110, 170, 230])
"""The gray of each label in the images, by which a test sees where a mask should lie."""

COLORS = np.array([(0, 0, 0), (0, 0, 255), (0, 200, 0), (255, 0, 0)], np.uint8)


def drawn(rng, sides=(32, 32), labels=3):
    """A mask with a large ellipse of each label, and an image that shows them."""
    y, x = np.mgrid[: sides[0], : sides[1]] / np.reshape(sides, (2, 1, 1))
    mask, places = np.zeros(sides, np.uint8), rng.permutation(4)
    for label in range(1, labels + 1):
        middle = 0.28 + 0.44 * np.array(divmod(places[label], 2)) + rng.uniform(-0.04, 0.04, 2)
        mask[np.hypot(y - middle[0], x - middle[1]) < rng.uniform(0.15, 0.2)] = label
    return np.uint8(GRAYS[mask] + rng.integers(-20, 21, sides)), mask


def save(path, pixels, **options):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    (Image.fromarray(pixels) if isinstance(pixels, np.ndarray) else pixels).save(path, **options)


def paletted(mask, order=(0, 1, 2, 3)):
    image = Image.fromarray(np.uint8(np.argsort(order))[mask])
    image.putpalette(COLORS[[*order]].tobytes())
    return image


def blurred(pixels):
    image = Image.fromarray(pixels)
    larger = image.resize((3 * image.width, 3 * image.height), Image.Resampling.BICUBIC)
    return larger.resize(image.size, Image.Resampling.LANCZOS)


def site(rng, name="a", count=8, values=lambda mask: mask, labels=3):
    for n in range(count):
        image, mask = drawn(rng, labels=labels)
        save(f"{name}/images/{n}.png", image)
        save(f"{name}/masks/{n}.png", values(mask))


def read(*paths, said=None, **given):
    """Returns the settings of a new run, and all its gray images and masks."""
    sites = "sites:" + "".join(f"{path}|" for path in paths)
    given = {"masks": True, "site.min_patients": 1, "dataset": sites, **given}
    config = with_settings(RunConfig(), given)
    config = with_settings(config, best_settings(config, given, "all nodes", Path()))
    say = (said if said is not None else []).append
    data = own_images(config, model(config.model).image_shape, say).dataset
    images = np.concatenate([data.images, data.test_images])[:, 0]
    return config, images, config.masks and np.concatenate([data.masks, data.test_masks])
