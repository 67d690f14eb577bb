"""`p2pgan.Loss`, a user's own GAN loss, and its wrapper for training.

Shape letters: N nodes, B images of a batch, M = N B.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

import torch
from torch import Tensor

from p2pgan.errors import ConfigError
from p2pgan.gan import losses
from p2pgan.gan.losses import Critic, Curve
from p2pgan.user_code import blamed, defined_at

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
    """A label like `Algorithm.name`. It defaults to the variable's name in its file."""


DIVERGED_LOGIT: Final = 1e9
"""The logit size from which a non-finite loss is blamed on diverged networks, not on the loss."""


def differentiated(own: Loss, name: str, place: str) -> losses.Loss:
    """Converts a user's GAN loss to the internal `Loss`, with derivatives from autograd.

    Each function is first tested on a few logits. `place` is the location named in errors.

    Raises:
        ConfigError: if a function raises, or is not elementwise, finite and differentiable.
    """

    def curve(role: str) -> Curve:
        function = getattr(own, role)
        term = _Term(function, role, defined_at(function) or place)
        term.check()
        return Curve(term.value, term.slope)

    penalty = None
    if own.penalty is not None:
        penalty = partial(_penalty, own.penalty, defined_at(own.penalty) or place)
    return losses.Loss(
        name=name,
        real=curve("real"),
        fake=curve("fake"),
        fooling=curve("generator"),
        penalty=penalty,
    )


@dataclass(frozen=True)
class _Term:
    """Wraps a user's `real`, `fake` or `generator` loss function, and validates its output."""

    function: Callable[[Tensor], Tensor]
    role: str
    place: str

    def value(self, logits: Tensor) -> Tensor:
        return self._finite(self._call(logits).detach(), logits, "loss")

    def slope(self, logits: Tensor) -> Tensor:
        # Clone, because autograd rejects the inference-mode tensors that training uses.
        with torch.inference_mode(False), torch.enable_grad():
            leaf = logits.detach().clone().requires_grad_()
            with blamed(f"a `{self.role}` loss that autograd can differentiate", self.place):
                (slope,) = torch.autograd.grad(self._call(leaf).sum(), leaf)
        return self._finite(slope.contiguous(), logits, "derivative")

    def check(self) -> None:
        """Raises `ConfigError` unless each loss value depends only on its own logit.

        This is required because the logits of several nodes are passed in one tensor.
        """
        logits = torch.linspace(-2.9, 3.4, 12).view(2, 6, 1)
        for function in (self.value, self.slope):
            together = function(logits).flatten()
            alone = torch.cat([function(one).flatten() for one in logits.view(-1, 1, 1, 1)])
            if not torch.allclose(together, alone, atol=1e-5):
                raise ConfigError(
                    message=f"your `{self.role}` loss function is random or is not elementwise",
                    at=self.place,
                    hint="compute each image's loss from that image's logit only",
                )

    def _call(self, logits: Tensor) -> Tensor:
        with blamed(f"`{self.role}` to run without an error", self.place):
            losses = self.function(logits.clone())
        return _shaped(losses, logits, self.role, self.place)

    def _finite(self, made: Tensor, logits: Tensor, what: str) -> Tensor:
        if made.sum().isfinite():
            return made
        wrong = ~made.isfinite() & (logits.abs() < DIVERGED_LOGIT)
        if wrong.any():
            raise ConfigError(
                expected=f"a finite {what} from your `{self.role}` loss function",
                got=f"`{made[wrong][0]:g}` for the logit `{logits[wrong][0]:g}`",
                at=self.place,
                hint="the inputs are logits, not probabilities; write `-log D` as `softplus(-a)`",
            )
        return made


def _penalty(
    function: Callable[..., Tensor],
    place: str,
    critic: Critic,
    real: Tensor,
    fake: Tensor,
    share_NB: Tensor,
) -> Tensor:
    """Calls a user's penalty on all nodes' images as one batch, and returns each node's mean."""
    seen: list[Tensor] = []

    def discriminator(images: Tensor) -> Tensor:
        seen.append(critic(images.reshape(real.shape)).flatten())
        return seen[-1]

    both = [images.flatten(0, 1).detach().requires_grad_() for images in (real, fake)]
    with blamed("`penalty` to run without an error", place):
        result = function(discriminator, *both, share_NB.reshape(-1, 1, 1, 1))
    penalties_M = _shaped(result, share_NB.flatten(), "penalty", place)
    if not penalties_M.requires_grad:
        raise ConfigError(
            message="the loss's `penalty` function returned a tensor that has no gradient",
            at=place,
            hint="pass `create_graph=True` to `torch.autograd.grad`",
        )
    if not penalties_M.isfinite().all() and all(
        logits.abs().max() < DIVERGED_LOGIT for logits in seen
    ):
        raise ConfigError(
            message="the loss's `penalty` function returned NaN or infinity", at=place
        )
    return penalties_M.reshape(share_NB.shape).mean(1)


def _shaped(made: object, like: Tensor, role: str, place: str) -> Tensor:
    if isinstance(made, Tensor) and made.shape == like.shape:
        return made.to(like)
    is_mean = isinstance(made, Tensor) and made.numel() < like.numel()
    raise ConfigError(
        expected=f"your `{role}` function to return one loss per image, shape {tuple(like.shape)}",
        got=f"shape {tuple(made.shape)}"
        if isinstance(made, Tensor)
        else f"`{type(made).__name__}`",
        at=place,
        hint="do not average over the batch; p2pgan does that" if is_mean else "",
    )
