"""How a generator learns from several discriminators, each with data of its own.

A discriminator that knows one class finds all others generated. So the mean of all losses tells a
generator little where shards differ; other rules ask whether *any* discriminator finds an image
real. Each rule makes of the discriminators' logits a coefficient for every discriminator and image,
by which the gradient of its logit in the image counts. With equal discriminators all rules are the
game against one of them.

Shape letters: J discriminators, B images, C H W image; any dimensions may stand between J and B.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

import torch
from torch import Tensor
from torch.nn.functional import logsigmoid

from p2pgan.config.training import JudgesConfig
from p2pgan.gan.losses import Curve
from p2pgan.gan.networks import Network

LOGIT = Curve(torch.clone, torch.ones_like)
"""The identity as a loss: its gradient is sent where logits are combined first."""


class Opinion(NamedTuple):
    """One discriminator's feedback on a batch."""

    gradient: Tensor
    """The gradient of its mean loss or mean logit in the images, `(B, C, H, W)`."""
    logits_B: Tensor | None = None
    """The logits, if the gradient is theirs."""


Rule = Callable[[Tensor, Tensor, Curve], Tensor]
"""From logits `(J, ..., B)`, weights of at least 0 that can be spread to that shape, and the
generator's loss: the loss's derivative in each logit, `(J, ..., B)`."""


def rule_of(config: JudgesConfig) -> Rule:
    """The configured rule."""
    rules: dict[str, Rule] = {
        "mean": mean,
        "odds": odds,
        "forgiver-first": forgiver_first,
        "forgiving": partial(forgiving, sharpness=config.sharpness),
    }
    return rules[config.rule]


def mean(logits: Tensor, weights: Tensor, loss: Curve) -> Tensor:
    """The weighted mean of the losses, as in MD-GAN (thesis, section 5.2.2)."""
    return weights / _total(logits, weights) * loss.slope(logits)


def odds(logits: Tensor, weights: Tensor, loss: Curve) -> Tensor:
    """The loss where the odds `D / (1 - D)` are the weighted mean of all odds.

    The best discriminator has the odds `p / q`, densities of real and of generated images. So the
    mean of them, weighted by how much data each has, is that of all the data; if all have learned
    from the same generated images. Source: Zhang et al. 2021 (arXiv 2102.04655), UA-GAN's central
    discriminator. The generator's loss is the configured one.
    """
    shares = logits + (weights / _total(logits, weights)).log()
    return loss.slope(shares.logsumexp(0)) * shares.softmax(0)


def forgiver_first(logits: Tensor, weights: Tensor, loss: Curve) -> Tensor:
    """The loss of the discriminator that finds an image most real, whose weight is not 0.

    Source: Yonetani et al. 2019 (arXiv 1905.09684), forgiver-first update.
    """
    most, first = logits.where(weights > 0, -torch.inf).max(0, keepdim=True)
    return torch.zeros_like(logits).scatter_(0, first, loss.slope(most))


def forgiving(logits: Tensor, weights: Tensor, loss: Curve, *, sharpness: float) -> Tensor:
    """The loss where `D` is `Σ_j s_j D_j`, with `s` the softmax of `λ D_j`.

    Source: Yonetani et al. 2019 (arXiv 1905.09684), forgiver-first aggregation. There λ is learned;
    here it is given, and weights multiply the exponentials.

    Args:
        logits, weights, loss: as of every rule.
        sharpness: λ.
    """
    # In logarithms: D and 1 - D are soon 0 in float32.
    real, generated = logsigmoid(logits), logsigmoid(-logits)
    shares = (sharpness * real.exp() + weights.log()).log_softmax(0)
    all_real, all_generated = ((shares + part).logsumexp(0) for part in (real, generated))
    inner = (shares + real + generated - all_real - all_generated).exp()
    inner *= 1 + sharpness * (real.exp() - all_real.exp())
    return loss.slope(all_real - all_generated) * inner


def together(opinions: Sequence[Opinion], weights_J: Tensor, rule: Rule, loss: Curve) -> Tensor:
    """The gradient of the joint loss of a batch in its images, `(B, C, H, W)`."""
    logits_JB = torch.stack([one.logits_B for one in opinions if one.logits_B is not None])
    shares_JB = rule(logits_JB, weights_J[:, None], loss)
    total = torch.zeros_like(opinions[0].gradient)
    for shares_B, one in zip(shares_JB, opinions, strict=True):
        total += shares_B.view(-1, 1, 1, 1) * one.gradient
    return total


def _total(logits: Tensor, weights: Tensor) -> Tensor:
    return weights.expand_as(logits).sum(0)


# --------------------------------------------------------------------------------------------------
# Reminding: keeps a generator near its former self after a discriminator is lost.
#
# Source: Qu et al. 2020, *Learn distributed GAN with temporary discriminators* (arXiv
# 2007.09221): beside what the discriminators say that are there, the generator's loss has a
# *reminding* term, the distance of its images from those that it made of the same latents before.
# Theirs is the mean absolute difference, together with one of features of another network; ours
# the mean square.
#
# Shape letters: K batches, B batch, Z latent, C H W image.


class Reminder:
    """A frozen copy of a generator, and the weight of its term in the loss."""

    STATE = ("_vector_1P",)

    def __init__(self, network: Network, vector_1P: Tensor, weight: float) -> None:
        self._network, self._weight = network, weight
        self._vector_1P = vector_1P.clone()

    def gradient(self, images: Tensor, z_KBZ: Tensor) -> Tensor:
        """The term's gradient in the `images` `(K, B, C, H, W)` that the latents give now."""
        views = self._network.views(self._vector_1P)
        # Each batch apart: batch norm takes the statistics of one.
        before = [
            self._network.apply(views, z_1BZ, training=True) for z_1BZ in torch.split(z_KBZ, 1)
        ]
        difference = images - torch.cat(before)
        return difference.mul_(2 * self._weight / difference.numel())
