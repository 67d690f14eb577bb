"""A generator that never saw a site's images does not count as copying, however alike they are."""

import numpy as np
import pytest
from scipy.ndimage import gaussian_filter

from p2pgan.data.datasets import Dataset
from p2pgan.images.audit.copying import CopyCheck
from p2pgan.pixels import to_float

SIDE = 16
DOWN, ACROSS = np.mgrid[:SIDE, :SIDE]


def texture(rng):
    image = gaussian_filter(rng.normal(size=(SIDE, SIDE)), 1.3)
    return 128 + 50 * image / image.std()


def dots(rng):
    return (rng.random((SIDE, SIDE)) < 0.015) * rng.integers(1, 255)


def blob(rng):
    down, across = rng.uniform(3, SIDE - 3, 2)
    squares = ((DOWN - down) ** 2 + (ACROSS - across) ** 2) / rng.uniform(0.5, 4.5)
    return rng.uniform(5, 200) * np.exp(-squares)


def ramp(rng):
    return rng.uniform(0, 10) + rng.uniform(-0.25, 0.25) * DOWN + rng.uniform(-0.25, 0.25) * ACROSS


def disc(rng):
    down, across = rng.uniform(6, 10, 2)
    return 200 * (np.hypot(DOWN - down, ACROSS - across) < rng.uniform(2.5, 5))


def phantom(rng):
    return texture(np.random.default_rng(rng.integers(4))) + rng.normal(0, 0.3, (SIDE, SIDE))


def sometimes(kind):
    return lambda rng: kind(rng) if rng.random() < 0.2 else texture(rng)


KINDS = {
    "textures": texture,
    "some black": sometimes(lambda rng: rng.normal(0, 0.3, (SIDE, SIDE))),
    "some dots": sometimes(dots),
    "some blobs": sometimes(blob),
    "some ramps": sometimes(ramp),
    "discs": disc,
    "phantoms": phantom,
}


def drawn(kind, rng, count):
    return np.clip([KINDS[kind](rng) for _ in range(count)], 0, 255).round().astype("u1")[:, None]


def site(kind, rng, training, held_out):
    return Dataset(
        name="own",
        images=drawn(kind, rng, training),
        labels=np.zeros(training, int),
        test_images=drawn(kind, rng, held_out),
        test_labels=np.zeros(held_out, int),
        classes=1,
    )


@pytest.mark.parametrize(("training", "held_out"), [(40, 5), (600, 70)])
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.sampled
def test_an_honest_generator_passes_and_most_of_its_samples_do(kind, training, held_out):
    rng = np.random.default_rng(training)
    data, samples = site(kind, rng, training, held_out), drawn(kind, rng, 300)
    check = CopyCheck(samples, data, rng, 300)
    assert not check.finds_copying()
    assert check.are_copies(to_float(samples)).mean() < (0.05 if kind == "textures" else 0.9)


@pytest.mark.parametrize(("share", "training", "held_out"), [(0.05, 300, 40), (0.7, 24, 3)])
@pytest.mark.parametrize("kind", [kind for kind in KINDS if kind.startswith(("some", "tex"))])
@pytest.mark.sampled
def test_copies_are_found_among_the_same_images(kind, share, training, held_out):
    rng = np.random.default_rng(training)
    data, samples = site(kind, rng, training, held_out), drawn(kind, rng, 300)
    copied = data.images[rng.integers(training, size=int(300 * share))]
    samples[: len(copied)] = np.clip(copied + rng.normal(0, 3, copied.shape), 0, 255)
    check = CopyCheck(samples, data, rng, 300)
    assert check.finds_copying()
    if kind == "textures":
        assert check.are_copies(to_float(samples))[: len(copied)].all()


@pytest.mark.parametrize("seed", range(3))
def test_blurred_images_are_rough_copies_only_if_they_are_the_training_images(seed):
    rng = np.random.default_rng(seed)
    data = site("textures", rng, 200, 60)

    def check(images):
        blurred = gaussian_filter(images.astype(float), (0, 0, 2.5, 2.5))
        samples = np.clip(blurred + rng.normal(0, 20, images.shape), 0, 255).astype("u1")
        return CopyCheck(samples, data, rng, 300)

    copying = check(data.images)
    assert copying.rough_copies > 100
    assert copying.finds_copying()
    assert not check(drawn("textures", rng, 200)).finds_copying()
