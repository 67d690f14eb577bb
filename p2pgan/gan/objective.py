"""Computes a single network's loss: cross-entropy, or a user's function of outputs and targets.

Shape letters: N nodes, B batch, O outputs.
"""

from collections.abc import Callable
from dataclasses import dataclass

import torch
from torch import Tensor

from p2pgan.errors import ConfigError
from p2pgan.user_code import blamed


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
            losses_N = torch.stack([*map(self.value, leaf, targets_NB.clone())])
            with blamed("a `loss` that autograd can differentiate", self.place):
                (slopes,) = torch.autograd.grad(losses_N.sum(), leaf)
        return losses_N.detach(), slopes.contiguous()
