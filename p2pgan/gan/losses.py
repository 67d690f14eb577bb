"""Defines the losses of a generator and a discriminator, and of a single network.

A GAN's loss is a function of one image's logit, with its derivative. A node minimizes the mean over
the batch. `D` below is the sigmoid of the logit `a`, so `-log D = softplus(-a)` and
`-log(1 - D) = softplus(a)`, which do not overflow.

Shape letters: N nodes, B batch, O outputs.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Literal

import torch
from torch import Tensor
from torch.nn.functional import relu, softplus

from p2pgan.errors import ConfigError, unknown_name
from p2pgan.user_code import Registry, blamed, is_own

Critic = Callable[[Tensor], Tensor]
"""A function from images `(N, B, C, H, W)` to logits `(N, B)`."""


@dataclass(frozen=True)
class Curve:
    """An elementwise loss function of logits (`value`), together with its derivative (`slope`).

    The derivative is written by hand, because for a small network autograd's overhead would exceed
    the cost of the network itself.
    """

    value: Callable[[Tensor], Tensor]
    slope: Callable[[Tensor], Tensor]


# `-log D` and `-log(1 - D)`, where D is the sigmoid of the logit. Thesis section 4.1.1, Goodfellow
# et al. 2014, eq. 1. Logarithms are natural; the thesis uses base 2, which only scales the loss.
_LOG_D = Curve(lambda a: softplus(-a), lambda a: torch.sigmoid(a) - 1)
_LOG_1_MINUS_D = Curve(softplus, torch.sigmoid)
_MINUS_LOGIT = Curve(torch.neg, lambda a: torch.full_like(a, -1))


@dataclass(frozen=True, kw_only=True)
class Loss:
    """A GAN loss: the discriminator's terms for real and generated images, and the generator's.

    `penalty`, if there is one, is added to the discriminator's loss with the configured weight; it
    takes the discriminator, real and generated images, and interpolation factors `(N, B)` in [0,
    1].
    """

    name: str
    real: Curve
    """The discriminator's loss on real images."""
    fake: Curve
    """The discriminator's loss on generated images."""
    fooling: Curve
    """The generator's loss on its own images."""
    penalty: Callable[[Critic, Tensor, Tensor, Tensor], Tensor] | None = None
    is_paired: bool = False
    """Whether the loss is relativistic: each real image is paired with a generated one, and the
    partner's logit is subtracted. `real` and `fake` are then the same loss seen from either
    side."""
    logits: Literal["log odds", "signed", "unsigned"] = "signed"
    """What the discriminator's logits mean. Unless they are `unsigned`, a positive one calls an
    image real."""

    @property
    def needs_autograd(self) -> bool:
        """Whether it has a penalty, or a user's curves, whose slopes are not written out."""
        return self.penalty is not None or self.name not in LOSSES


def zero_centred_penalty(critic: Critic, real: Tensor, fake: Tensor, share_NB: Tensor) -> Tensor:
    """Returns each node's zero-centered gradient penalty, `(R1 + R2) / 2`.

    R1 and R2 are the mean of `‖∂critic/∂x‖²` over real and over generated images. `share_NB` only
    gives the result's shape.

    Source: Mescheder et al. 2018, eq. 9 and 10. `p2pgan.gan.training_step` has a faster version.
    """
    total_N = torch.zeros_like(share_NB[:, 0])
    for images in (real, fake):
        leaf = images.detach().requires_grad_()
        (slope,) = torch.autograd.grad(critic(leaf).sum(), leaf, create_graph=True)
        total_N = total_N + slope.flatten(2).square().sum(2).mean(1) / 2
    return total_N


def gradient_penalty(critic: Critic, real: Tensor, fake: Tensor, share_NB: Tensor) -> Tensor:
    """Returns each node's WGAN-GP penalty, `mean (‖∂critic/∂x̂‖₂ - 1)²`.

    The points are `x̂ = share * real + (1 - share) * fake`.

    Source: Gulrajani et al. 2017, eq. 3.
    """
    share = share_NB.view(*share_NB.shape, 1, 1, 1)
    between = (share * real + (1 - share) * fake).detach().requires_grad_()
    (slope,) = torch.autograd.grad(critic(between).sum(), between, create_graph=True)
    norm_NB: Tensor = torch.linalg.vector_norm(slope.flatten(2), dim=2)
    return (norm_NB - 1).square().mean(1)


def relative(game: Loss, share: float) -> Loss:
    """Returns a variant of a loss in which some generated images are also labeled as real.

    A fraction `a` of the discriminator's "real" images is generated. The optimal discriminator then
    has the odds `(1 - a) p / q + a` instead of `p / q`, where p and q are the densities of real and
    generated images. Images unlike its data get odds of `a` instead of 0, so their logits stay
    bounded and still give the generator a gradient. The same generated images count on both sides.

    Source: the relative density ratio of Yamada et al. 2011 (*Relative density-ratio estimation for
    robust distribution comparison*), with the generated images as its denominator.

    Args:
        game: the GAN loss to modify.
        share: the fraction `a`, from 0 up to 1. With 0 the loss is unchanged.
    """
    if not share:
        return game
    real, fake = game.real, game.fake
    return replace(
        game,
        real=Curve(lambda a: (1 - share) * real.value(a), lambda a: (1 - share) * real.slope(a)),
        fake=Curve(
            lambda a: fake.value(a) + share * real.value(a),
            lambda a: fake.slope(a) + share * real.slope(a),
        ),
    )


LOSSES = {
    loss.name: loss
    for loss in (
        # The original GAN loss, whose generator learns little from a winning discriminator.
        Loss(
            name="minimax",
            real=_LOG_D,
            fake=_LOG_1_MINUS_D,
            fooling=Curve(lambda a: -softplus(a), lambda a: -torch.sigmoid(a)),
            logits="log odds",
        ),
        # Goodfellow et al. 2014, section 3: maximise log D(G(z)) instead.
        Loss(
            name="nonsaturating",
            real=_LOG_D,
            fake=_LOG_1_MINUS_D,
            fooling=_LOG_D,
            logits="log odds",
        ),
        # Lim and Ye 2017; as a loss per image: Miyato et al. 2018, eq. 16 and 17.
        Loss(
            name="hinge",
            real=Curve(lambda a: relu(1 - a), lambda a: -(a < 1).to(a)),
            fake=Curve(lambda a: relu(1 + a), lambda a: (a > -1).to(a)),
            fooling=_MINUS_LOGIT,
        ),
        # Mao et al. 2017, eq. 9: targets 1 for real, 0 for generated, 1 for the generator.
        Loss(
            name="lsgan",
            real=Curve(lambda a: (a - 1) ** 2 / 2, lambda a: a - 1),
            fake=Curve(lambda a: a**2 / 2, torch.clone),
            fooling=Curve(lambda a: (a - 1) ** 2 / 2, lambda a: a - 1),
            logits="unsigned",
        ),
        # Arjovsky et al. 2017 with the penalty of Gulrajani et al. 2017.
        Loss(
            name="wgan-gp",
            real=_MINUS_LOGIT,
            fake=Curve(torch.clone, torch.ones_like),
            fooling=_MINUS_LOGIT,
            penalty=gradient_penalty,
            logits="unsigned",
        ),
        # Pairing of Jolicoeur-Martineau 2019 with both penalties, as Huang et al. 2024 (R3GAN).
        Loss(
            name="relativistic",
            real=_LOG_D,
            fake=_LOG_1_MINUS_D,
            fooling=_LOG_D,
            penalty=zero_centred_penalty,
            is_paired=True,
        ),
    )
}

OWN_LOSSES = Registry[Loss]("the loss", "--set train.loss=FILE.py:NAME")


def loss(name: str) -> Loss:
    """Returns the loss with this name.

    Raises:
        ConfigError: if the name is unknown, or its user code has not been loaded.
    """
    if is_own(name):
        return OWN_LOSSES[name]
    if name not in LOSSES:
        raise unknown_name(ConfigError, "a loss", name, LOSSES, "train.loss")
    return LOSSES[name]


@dataclass(frozen=True, kw_only=True)
class Objective:
    """The loss function and output shape of a non-GAN network, such as a classifier."""

    outputs: tuple[int, ...]
    """Shape of the output for one example."""
    function: Callable[[Tensor, Tensor], Tensor] | None = None
    """The loss function of one node's outputs and targets; `None` for cross-entropy."""
    classifies: bool = True
    """Whether targets are labels, and the largest output names the class."""
    place: str = "--model"

    def value(self, outputs: Tensor, targets: Tensor) -> Tensor:
        """Returns the mean loss of one batch as a scalar."""
        if self.function is None:
            return torch.nn.functional.cross_entropy(outputs, targets)
        with blamed("`loss(outputs, targets)` to run without an error", self.place):
            if isinstance(self.function, torch.nn.Module):
                self.function.to(outputs.device)  # it may hold tensors, such as class weights
            loss: object = self.function(outputs.clone(), targets.clone())
        if not isinstance(loss, Tensor):
            got = f"`{type(loss).__name__}`"
            raise ConfigError(expected="your `loss` to return a tensor", got=got, at=self.place)
        return loss.mean()

    def gradient(self, outputs_NBO: Tensor, targets_NB: Tensor) -> tuple[Tensor, Tensor]:
        """Returns each node's mean loss `(N,)`, and its gradient with respect to the outputs."""
        if self.function is None:
            log_p, at = outputs_NBO.log_softmax(-1), targets_NB.unsqueeze(-1)
            own = log_p.gather(-1, at)
            slopes = log_p.exp_().scatter_(-1, at, own.expm1())
            return -own.mean((1, 2)), slopes.div_(at.shape[1])
        # Clone, because autograd rejects the inference-mode tensors that training uses.
        with torch.inference_mode(False), torch.enable_grad():
            leaf = outputs_NBO.clone().requires_grad_()
            losses_N = torch.stack([*map(self.value, leaf, targets_NB.clone(), strict=True)])
            with blamed("a `loss` that autograd can differentiate", self.place):
                (slopes,) = torch.autograd.grad(losses_N.sum(), leaf)
        return losses_N.detach(), slopes.contiguous()
