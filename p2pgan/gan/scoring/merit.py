"""Computes cheap scores of a network: its merit on a node's shard, and its per-class AUC.

FID needs hundreds of images and large matrix roots, too much for every received network. A hundred
images are enough to expose a forged one.

Shape letters: K images, C H W image, F features.
"""

import math

import torch
from torch import Tensor

from p2pgan.devices import in_float64
from p2pgan.gan.latents import IMAGES_AT_ONCE
from p2pgan.gan.model import Model
from p2pgan.gan.scoring.scorer import Scorer

IMAGES = 100
"""The maximum number of images used to compute a merit."""


def mean_features(scorer: Scorer, images_KCHW: Tensor) -> Tensor:
    """Returns the mean of the scorer's features over the images, `(F,)`."""
    return scorer(images_KCHW)[1].mean(0).cpu().double()


def generator_merit(scorer: Scorer, real_F: Tensor, images_KCHW: Tensor) -> float:
    """Returns a cheap quality score for generated images; higher is better.

    It is `1 / ‖μ_r - μ_g‖²`, the inverse of FID's first term, where μ_r (`real_F`) and μ_g are the
    mean features of real and generated images. It is 0 if an image is not finite.
    """
    if not images_KCHW.isfinite().all():
        return 0.0
    apart = float((mean_features(scorer, images_KCHW) - real_F).square().sum())
    return 1 / apart if apart > 0 else math.inf


def discriminator_merit(
    model: Model, vector_P: Tensor, own_P: Tensor, images: Tensor, *, projection: bool = False
) -> float:
    """Rates a received discriminator by how well its logits correlate with the node's own.

    The result is the Pearson correlation, or 0 if that is negative or undefined.

    Accuracy on real and generated images would not work, because a discriminator that was trained
    against another generator often does no better than a forged one.

    Args:
        model: the architecture of both discriminators.
        vector_P: the flat weights of the discriminator to rate.
        own_P: the flat weights of the node's own discriminator.
        images: real and generated images, `(K, C, H, W)`.
        projection: whether an image has a logit for each class; all of them count.
    """
    views = model.discriminator.views(torch.stack([vector_P, own_P]))
    with torch.no_grad():
        both = images.to(own_P).expand(2, *images.shape)
        y_2KO = in_float64(model.discriminator.apply(views, both, training=False))
    logits_2K = (y_2KO[..., :1] + y_2KO[..., 1:]).flatten(1) if projection else y_2KO[..., 0]
    agreement = float(torch.corrcoef(logits_2K)[0, 1])
    return agreement if agreement > 0 else 0.0  # also for NaN


# --------------------------------------------------------------------------------------------------
# Per-class recognition: how well a discriminator tells real images of a class from generated ones.
#
# Losses and logits are not comparable between discriminators, which differ in confidence and face
# different generators. Whether a real image ranks above a generated one depends only on order, so
# it means the same for every loss and method.
#
# Shape letters: M real images, K generated ones, C classes.


def logits(
    model: Model, discriminator_P: Tensor, images_KCHW: Tensor, *, projection: bool = False
) -> Tensor:
    """Returns a discriminator's logits, `(K,)` float64 on the CPU; higher means more real.

    With `projection`, each image gets the logit of its best-matching class.
    """
    views = model.discriminator.views(discriminator_P[None])
    with torch.no_grad():
        outputs = [
            model.discriminator.apply(views, part.to(discriminator_P)[None], training=False)
            for part in torch.split(images_KCHW, IMAGES_AT_ONCE)
        ]
    y_KO = torch.cat(outputs, 1)[0].cpu().double()
    return y_KO[:, 0] + y_KO[:, 1:].amax(1) if projection else y_KO[:, 0]


def recognition(real_M: Tensor, labels_M: Tensor, fake_K: Tensor, classes: int) -> list[float]:
    """Returns for each class how often its real images get higher logits than generated ones.

    That is the area under the ROC curve of the class against the generated images, with ties
    counting half (Hanley and McNeil 1982). 1 means always and 0.5 is chance. Below 0.5, the
    discriminator takes the class for generated.

    Args:
        real_M: logits of real images.
        labels_M: their classes, whole numbers.
        fake_K: logits of generated images, at least one.
        classes: C, the number of classes.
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
    areas: list[float] = (sums_C / torch.bincount(labels_M, minlength=classes)).tolist()
    return areas
