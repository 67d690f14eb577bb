"""A site's examples, with cheap stand-ins for the frozen networks and the describer."""

from functools import cache

import numpy as np
import torch
from torch.nn import functional

from p2pgan.images.joint import critic
from p2pgan.images.joint.examples import SiteExamples
from p2pgan.images.joint.networks import JointGenerator

CLASSES, DESCRIBED = 4, 63
"""The classes of the generator, and the values in the description of a gray image."""


@cache
def blank_generator():
    """Its weights are 0, so its prior leaves all noise where it is. No test may change it."""
    return JointGenerator(1, 8, CLASSES).requires_grad_(False)


def first_pixels(images):
    """Describes an image by its first pixels."""
    return torch.from_numpy(images.reshape(len(images), -1)[:, :DESCRIBED] / 127.5 - 1).float()


first_pixels.of_floats = lambda images: images.flatten(1)[:, : DESCRIBED - 1]


def coarse_maps(views):
    maps = [functional.avg_pool2d(view, 16) for view in views]
    return [torch.cat([one, one.square()], 1) for one in maps]


def patches(images):
    """Stands in for DINOv2: a token is four local means, and the first token is their mean."""
    tokens = functional.pixel_unshuffle(functional.adaptive_avg_pool2d(images, 4), 2).flatten(2).mT
    return [torch.cat([tokens.mean(1, keepdim=True), tokens], 1)] * len(critic.TAPS)


def examples_of(counts, patients=None, least=5, **given):
    """Returns a site with so many images of each class. The first three images are another's."""
    labels = np.r_[[CLASSES - 1] * 3, np.repeat(range(len(counts)), counts)]
    shard = np.arange(3, len(labels))
    return SiteExamples(
        images=np.random.default_rng(0).integers(256, size=(len(labels), 1, 8, 8), dtype=np.uint8),
        labels=labels,
        shard=shard,
        patients=shard if patients is None else np.array(patients),
        least=least,
        generator=blank_generator(),
        describe=first_pixels,
        stages=coarse_maps,
        device=torch.device("cpu"),
        **given,
    )
