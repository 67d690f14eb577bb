"""What a user writes to have a loss of their own."""

from collections.abc import Callable
from dataclasses import dataclass

from torch import Tensor

__all__ = ["Loss"]


@dataclass(frozen=True, kw_only=True)
class Loss:
    """What the two networks minimise, for `train.loss`.

    Each function turns logits into losses of the same shape, element by element. Training takes
    the mean over the batch, and the derivatives by autograd.

    >>> import torch
    >>> hinge = Loss(real=lambda a: (1 - a).relu(), fake=lambda a: (1 + a).relu(),
    ...              generator=torch.neg)
    >>> hinge.real(torch.tensor([-1.0, 3.0]))
    tensor([2., 0.])
    """

    real: Callable[[Tensor], Tensor]
    """The discriminator's loss, of the logits of real images."""
    fake: Callable[[Tensor], Tensor]
    """The discriminator's loss, of the logits of generated images."""
    generator: Callable[[Tensor], Tensor]
    """The generator's loss, of the logits of its images."""
    penalty: Callable[[Callable[[Tensor], Tensor], Tensor, Tensor, Tensor], Tensor] | None = None
    """`penalty(discriminator, real, fake, uniform)`: a number for each image, `(M,)`, added to the
    discriminator's loss times `train.gradient_penalty`. Images are `(M, C, H, W)` and require
    gradients, `uniform` is `(M, 1, 1, 1)` random numbers in [0, 1), and `discriminator` turns M
    images into M logits. They belong to several nodes, so their order has to stay."""
    name: str = ""
    """Label in logs, tables and figures; empty: its name in its file."""
