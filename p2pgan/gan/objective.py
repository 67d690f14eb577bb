"""What a single network minimises: cross-entropy, or a user's loss of outputs and targets.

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
    """The loss of a single network."""

    outputs: tuple[int, ...]
    """Shape of the output for one example."""
    function: Callable[[Tensor, Tensor], Tensor] | None = None
    """Of one node's outputs and targets; `None`: cross-entropy of logits and labels."""
    classifies: bool = True
    """Whether targets are labels, and the largest output names the class."""
    place: str = "--model"

    def value(self, outputs: Tensor, targets: Tensor) -> Tensor:
        """The mean loss of one batch, a scalar."""
        if self.function is None:
            return torch.nn.functional.cross_entropy(outputs, targets)
        with blamed("a `loss(outputs, targets)` that runs", self.place):
            if isinstance(self.function, torch.nn.Module):
                self.function.to(outputs.device)  # such as the weights of its classes
            made: object = self.function(outputs.clone(), targets.clone())
        if not isinstance(made, Tensor):
            got = f"`{type(made).__name__}`"
            raise ConfigError(expected="a tensor from `loss`", got=got, at=self.place)
        return made.mean()

    def gradient(self, outputs_NBO: Tensor, targets_NB: Tensor) -> tuple[Tensor, Tensor]:
        """Each node's mean loss `(N,)`, and its gradient in the outputs."""
        if self.function is None:
            log_p, at = outputs_NBO.log_softmax(-1), targets_NB.unsqueeze(-1)
            own = log_p.gather(-1, at)
            slopes = log_p.exp_().scatter_(-1, at, own.expm1())
            return -own.mean((1, 2)), slopes.div_(at.shape[1])
        # A copy: training runs in inference mode, whose tensors autograd does not take.
        with torch.inference_mode(False), torch.enable_grad():
            leaf = outputs_NBO.clone().requires_grad_()
            losses_N = torch.stack([*map(self.value, leaf, targets_NB.clone())])
            with blamed("a `loss` that autograd can differentiate", self.place):
                (slopes,) = torch.autograd.grad(losses_N.sum(), leaf)
        return losses_N.detach(), slopes.contiguous()
