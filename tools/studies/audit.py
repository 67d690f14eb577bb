"""Audits made-up generators, honest ones and ones that copy.

Every generator draws from the population of its site: it hands out images that the site does not
have. One that copies replaces 1 to 20 % of them by training images, which are exact, noisy, shifted
or flipped. The populations are MNIST, CIFAR-10, smooth patterns, patients with 20 similar slices
each, and patterns of which a third are nearly blank.
"""

from functools import cache
from types import SimpleNamespace

import numpy as np

from p2pgan.data.datasets import Dataset, load
from p2pgan.gan.scoring.scorer import load_scorer
from p2pgan.images.audit.measures import Auditor
from p2pgan.images.audit.report import _SAMPLES, _findings
from p2pgan.paths import data_dir
from p2pgan.pixels import to_float

CHANGES = ("exact", "noisy", "shifted", "flipped")
SLICES, HELD_OUT = 20, 200


def patterns(codes: np.ndarray) -> np.ndarray:
    """Returns a smooth 16 x 16 image for each row of 25 numbers."""
    waves = np.cos(np.pi / 16 * (np.arange(16) + 0.5) * np.arange(5)[:, None])
    basis = np.einsum("ay,bx->abyx", waves, waves).reshape(25, 256) / 4
    return np.rint((np.tanh(codes @ basis) + 1) * 127.5).astype(np.uint8).reshape(-1, 1, 16, 16)


@cache
def published(name: str) -> np.ndarray:
    return load(name, data_dir()).images


def drawn(population: str, count: int, rng: np.random.Generator) -> np.ndarray:
    """Returns `count` independent images of a population."""
    if population in ("mnist", "cifar10"):
        return published(population)[rng.permutation(len(published(population)))[:count]]
    images = patterns(rng.standard_normal((count, 25)))
    if population == "blanks":
        for place in np.flatnonzero(rng.random(count) < 1 / 3):
            images[place] = rng.integers(0, rng.choice([1, 3, 20]), (1, 16, 16))
            images[place, 0, rng.integers(16), rng.integers(16)] = rng.choice([0, 255])
    return images


def site(population: str, size: int, count: int, rng: np.random.Generator):
    """Returns a site with `size` training images, and `count` further images of its population."""
    images, patients = drawn(population, size + HELD_OUT + count, rng), [None, None]
    if population == "slices":
        ids = np.arange(size + HELD_OUT) // SLICES
        codes = 0.995 * rng.standard_normal((len(ids), 25))[ids]
        images[: len(ids)] = patterns(codes + 0.1 * rng.standard_normal(codes.shape))
        patients = np.split(ids, [size])
    training, tests, fresh = np.split(images, [size, size + HELD_OUT])
    labels = [np.zeros(len(one), np.int64) for one in (training, tests)]
    ids = {"patients": patients[0], "test_patients": patients[1]}
    return Dataset("own", training, labels[0], tests, labels[1], 1, **ids), fresh


def changed(images: np.ndarray, change: str, rng: np.random.Generator) -> np.ndarray:
    if change == "noisy":
        noisy = images + rng.normal(0, rng.uniform(3, 15), images.shape)
        return noisy.clip(0, 255).astype(np.uint8)
    if change == "shifted":
        return np.stack([np.roll(one, rng.choice([-2, -1, 1, 2], 2), (1, 2)) for one in images])
    return images[..., ::-1] if change == "flipped" else images


def outcome(population: str, size: int, share: float, change: str, seed: int, count=_SAMPLES):
    """Audits a generator of which each sample is a changed copy with the probability `share`."""
    rng = np.random.default_rng(seed)
    data, samples = site(population, size, count, rng)
    if (are_copies := rng.random(count) < share).any():
        copied = data.images[rng.integers(size, size=are_copies.sum())]
        samples[are_copies] = changed(copied, change, rng)
    return audited(data, samples, seed)["outcome"]


def audited(data: Dataset, samples: np.ndarray, seed: int) -> dict:
    """Returns the findings on a generator that hands out these samples."""
    sampler = SimpleNamespace(
        seed=seed, class_names=(), labelled=lambda _: [(None, to_float(samples))]
    )
    return _findings(Auditor(sampler, data, load_scorer("random"), len(samples)), data, ())
