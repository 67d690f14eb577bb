"""A user's loss as training takes it: derivatives by autograd, and every result checked.

Shape letters: N nodes, B images of a batch, M = N B.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

import torch
from torch import Tensor

from p2pgan.errors import ConfigError
from p2pgan.gan import own_loss
from p2pgan.gan.losses import Critic, Curve, Loss
from p2pgan.user_code import blamed, defined_at

DIVERGED_LOGIT: Final = 1e9
"""From here on, a loss that overflows is the fault of the networks."""


def differentiated(own: own_loss.Loss, name: str, place: str) -> Loss:
    """The loss with its derivatives, after a trial on a few logits.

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
    return Loss(
        name=name,
        real=curve("real"),
        fake=curve("fake"),
        fooling=curve("generator"),
        penalty=penalty,
    )


@dataclass(frozen=True)
class _Term:
    """One of the three functions of logits."""

    function: Callable[[Tensor], Tensor]
    role: str
    place: str

    def value(self, logits: Tensor) -> Tensor:
        return self._finite(self._call(logits).detach(), logits, "loss")

    def slope(self, logits: Tensor) -> Tensor:
        # A copy: training runs in inference mode, whose tensors autograd does not take.
        with torch.inference_mode(False), torch.enable_grad():
            leaf = logits.detach().clone().requires_grad_()
            with blamed(f"a `{self.role}` that autograd can differentiate", self.place):
                (slope,) = torch.autograd.grad(self._call(leaf).sum(), leaf)
        return self._finite(slope.contiguous(), logits, "derivative")

    def check(self) -> None:
        """The logits of many nodes come in one tensor, so none may depend on another."""
        logits = torch.linspace(-2.9, 3.4, 12).view(2, 6, 1)
        for function in (self.value, self.slope):
            together = function(logits).flatten()
            alone = torch.cat([function(one).flatten() for one in logits.view(-1, 1, 1, 1)])
            if not torch.allclose(together, alone, atol=1e-5):
                raise ConfigError(
                    expected=f"a `{self.role}` that treats each logit on its own",
                    got="one that depends on the other logits, or on chance",
                    at=self.place,
                )

    def _call(self, logits: Tensor) -> Tensor:
        with blamed(f"a `{self.role}` that runs", self.place):
            made = self.function(logits.clone())
        return _shaped(made, logits, self.role, self.place)

    def _finite(self, made: Tensor, logits: Tensor, what: str) -> Tensor:
        if made.sum().isfinite():
            return made
        wrong = ~made.isfinite() & (logits.abs() < DIVERGED_LOGIT)
        if wrong.any():
            raise ConfigError(
                expected=f"a finite {what} from `{self.role}`",
                got=f"`{made[wrong][0]:g}` for the logit `{logits[wrong][0]:g}`",
                at=self.place,
                hint="logits are any numbers, not probabilities; `softplus(-a)` is `-log D`",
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
    """As `losses.gradient_penalty`, of a function that knows nothing of nodes."""
    seen: list[Tensor] = []

    def discriminator(images: Tensor) -> Tensor:
        seen.append(critic(images.reshape(real.shape)).flatten())
        return seen[-1]

    both = [images.flatten(0, 1).detach().requires_grad_() for images in (real, fake)]
    with blamed("a `penalty` that runs", place):
        made = function(discriminator, *both, share_NB.reshape(-1, 1, 1, 1))
    made_M = _shaped(made, share_NB.flatten(), "penalty", place)
    if not made_M.requires_grad:
        raise ConfigError(
            expected="a `penalty` that autograd can differentiate",
            got="a constant",
            at=place,
            hint="`torch.autograd.grad` needs `create_graph=True`",
        )
    if not made_M.isfinite().all() and all(logits.abs().max() < DIVERGED_LOGIT for logits in seen):
        raise ConfigError(expected="a finite `penalty`", got="NaN or infinity", at=place)
    return made_M.reshape(share_NB.shape).mean(1)


def _shaped(made: object, like: Tensor, role: str, place: str) -> Tensor:
    if isinstance(made, Tensor) and made.shape == like.shape:
        return made.to(like)
    is_mean = isinstance(made, Tensor) and made.numel() < like.numel()
    raise ConfigError(
        expected=f"a number for each image from `{role}`, a tensor of shape {tuple(like.shape)}",
        got=f"shape {tuple(made.shape)}"
        if isinstance(made, Tensor)
        else f"`{type(made).__name__}`",
        at=place,
        hint="leave out the mean over the batch: training takes it" if is_mean else "",
    )
