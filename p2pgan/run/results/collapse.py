"""Whether a generator has collapsed or diverged. Pixels decide, so it needs no scorer.

Shape letters: K images, C H W image, P values of a network.
"""

import math
from typing import Final, Literal

import torch
from torch import Tensor

from p2pgan.run.experiment import Experiment
from p2pgan.seeds import EVERYONE

VARIETY_IMAGES: Final = 32
"""Images of each generator that are examined for a collapse."""

COLLAPSED: Final = 0.1
"""Share of the real images' `variety` below which a generator has collapsed. On digits, collapsed
ones have 0.04 or less, and one that has learned a single class has 0.5."""

SHORT_ITERATIONS: Final = 500
"""Many networks begin with little variety. In a shorter run they must have lost half of it too."""


def variety(images_KCHW: Tensor) -> float:
    """How much images differ: the root of the mean variance of a pixel."""
    return float(images_KCHW.var(0, correction=0).mean().sqrt())


def _spacing(images_KCHW: Tensor) -> float:
    """The median distance of an image from the nearest other one.

    A generator with site codes can collapse to one image a code, and still have `variety`.
    """
    flat = images_KCHW.flatten(1).double()
    return float(torch.cdist(flat, flat).fill_diagonal_(math.inf).amin(1).median())


def failure(
    plan: Experiment, vector_P: Tensor, node: str, iterations: int
) -> Literal["collapsed", "diverged", ""]:
    """What is wrong with a generator after so many iterations; empty if nothing is."""
    measure, count = variety, VARIETY_IMAGES
    if plan.model.sites:
        measure, count = _spacing, 4 * VARIETY_IMAGES
    images_KCHW = plan.scoring.part_of_all(vector_P, node, count)
    if not images_KCHW.isfinite().all():
        return "diverged"
    found, real_KCHW = measure(images_KCHW), plan.scoring.real_images(count)
    # A coordinator may have no images to compare with.
    if len(real_KCHW) < 2 or found >= COLLAPSED * measure(real_KCHW):
        return ""
    if iterations >= SHORT_ITERATIONS:
        return "collapsed"
    untrained_KCHW = plan.scoring.part_of_all(plan.random_vectors["G"], EVERYONE, count)
    return "collapsed" if found < measure(untrained_KCHW) / 2 else ""
