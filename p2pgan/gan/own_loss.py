"""Defines the public type for writing a custom GAN loss."""

from collections.abc import Callable
from dataclasses import dataclass

from torch import Tensor

__all__ = ["Loss"]


@dataclass(frozen=True, kw_only=True)
class Loss:
    """A custom loss for the generator and the discriminator, to be used as `train.loss`.

    Each function turns logits into losses of the same shape, element by element. Training takes
    the mean over the batch, and the derivatives by autograd.

    >>> import torch
    >>> hinge = Loss(real=lambda a: (1 - a).relu(), fake=lambda a: (1 + a).relu(),
    ...              generator=torch.neg)
    >>> hinge.real(torch.tensor([-1.0, 3.0]))
    tensor([2., 0.])
    """

    real: Callable[[Tensor], Tensor]
    """The discriminator's loss as a function of the logits of real images."""
    fake: Callable[[Tensor], Tensor]
    """The discriminator's loss as a function of the logits of generated images."""
    generator: Callable[[Tensor], Tensor]
    """The generator's loss as a function of the logits of its images."""
    penalty: Callable[[Callable[[Tensor], Tensor], Tensor, Tensor, Tensor], Tensor] | None = None
    """`penalty(discriminator, real, fake, uniform)` returns one number per image, `(M,)`, which is
    multiplied by `train.gradient_penalty` and added to the discriminator's loss. Images are
    `(M, C, H, W)` and require gradients, `uniform` holds `(M, 1, 1, 1)` random numbers in [0, 1),
    and `discriminator` maps M images to M logits. The images belong to several nodes, so do not
    reorder them."""
    name: str = ""
    """The label in logs, tables and figures. It defaults to the variable's name in its file."""
