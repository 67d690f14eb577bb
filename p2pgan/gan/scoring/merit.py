"""Cheap measures of a network: its merit on a node's shard, and its recognition of classes.

FID needs hundreds of images and the roots of large matrices, for every arrival. A forged network
shows in a hundred images already.

Shape letters: K images, C H W image, F features.
"""

import math

import torch
from torch import Tensor

from p2pgan.gan.latents import IMAGES_AT_ONCE
from p2pgan.gan.models import Model
from p2pgan.gan.scoring.scorer import Scorer

IMAGES = 100
"""Most images that a merit rests on."""


def mean_features(scorer: Scorer, images_KCHW: Tensor) -> Tensor:
    """The mean of the scorer's features, `(F,)`."""
    return scorer(images_KCHW)[1].mean(0).double().cpu()


def generator_merit(scorer: Scorer, real_F: Tensor, images_KCHW: Tensor) -> float:
    """One over FID's first term `‖μ_r - μ_g‖²`, with μ_r in `real_F`; 0 if images are not
    finite."""
    if not images_KCHW.isfinite().all():
        return 0.0
    apart = float((mean_features(scorer, images_KCHW) - real_F).square().sum())
    return 1 / apart if apart > 0 else math.inf


def discriminator_merit(
    model: Model, vector_P: Tensor, own_P: Tensor, images: Tensor, *, projection: bool = False
) -> float:
    """How far a discriminator agrees with the node's own: the correlation of their logits, or 0.

    How well it tells real images from generated ones would be no measure: one that was trained
    against another generator often does no better than a lie.

    Args:
        model: the pair that both belong to.
        vector_P: the discriminator.
        own_P: the node's own.
        images: real and generated ones, `(K, C, H, W)`.
        projection: whether an image has a logit for each class; all of them count.
    """
    views = model.discriminator.views(torch.stack([vector_P, own_P]))
    with torch.no_grad():
        both = images.to(own_P).expand(2, *images.shape)
        y_2KO = model.discriminator.apply(views, both, training=False).double()
    logits_2K = (y_2KO[..., :1] + y_2KO[..., 1:]).flatten(1) if projection else y_2KO[..., 0]
    agreement = float(torch.corrcoef(logits_2K)[0, 1])
    return agreement if agreement > 0 else 0.0  # also for NaN


# --------------------------------------------------------------------------------------------------
# What a discriminator still knows of each class: whether it tells real images of it from
# generated ones.
#
# Losses and logits of two discriminators do not compare: one is surer than the other, and each
# has another generator against it. That a real image looks more real than a generated one is a
# matter of order alone, and means the same for every loss and method.
#
# Shape letters: M real images, K generated ones, C classes.


def logits(
    model: Model, discriminator_P: Tensor, images_KCHW: Tensor, *, projection: bool = False
) -> Tensor:
    """How real a discriminator finds images, `(K,)` float64 on the CPU; more is more real.

    With `projection` an image counts as one of the class that suits it best.
    """
    views = model.discriminator.views(discriminator_P[None])
    with torch.no_grad():
        found = [
            model.discriminator.apply(views, part.to(discriminator_P)[None], training=False)
            for part in torch.split(images_KCHW, IMAGES_AT_ONCE)
        ]
    y_KO = torch.cat(found, 1)[0].double().cpu()
    return y_KO[:, 0] + y_KO[:, 1:].amax(1) if projection else y_KO[:, 0]


def recognition(real_M: Tensor, labels_M: Tensor, fake_K: Tensor, classes: int) -> list[float]:
    """For each class, how often a real image of it looks more real than a generated one.

    That is the area under the ROC curve of the class against the generated images, in which ties
    count half (Hanley and McNeil 1982). 1: always; 0.5: they cannot be told apart; below: the
    class is taken for generated.

    Args:
        real_M: logits of real images.
        labels_M: their classes, whole numbers.
        fake_K: logits of generated images, at least one.
        classes: C.
    Returns:
        C numbers in [0, 1]; NaN for a class without an image, and for all if a logit is not finite.
    """
    if not (real_M.isfinite().all() and fake_K.isfinite().all()):
        return [math.nan] * classes
    sorted_K = fake_K.sort().values
    below_M = torch.searchsorted(sorted_K, real_M, right=False)
    not_above_M = torch.searchsorted(sorted_K, real_M, right=True)
    share_M = (below_M + not_above_M).double() / (2 * len(fake_K))
    sums_C = torch.bincount(labels_M, weights=share_M, minlength=classes)
    found: list[float] = (sums_C / torch.bincount(labels_M, minlength=classes)).tolist()
    return found
