"""Adam and SGD for many nodes at once, layer by layer.

PyTorch's fused kernel does the arithmetic; we keep its state as matrices of one row per node,
like the networks themselves, and call it for one layer at a time, as soon as the layer's
gradients are there: they are then still in the cache, and never all in memory.

Source: Kingma and Ba 2015, algorithm 1.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import torch
from torch import Tensor


@dataclass(frozen=True)
class Adam:
    """Adam's hyperparameters and update rule. The caller keeps the optimizer's state."""

    learning_rate: float
    beta1: float
    beta2: float
    epsilon: float = 1e-8

    def step(
        self,
        parameters: list[Tensor],
        gradients: list[Tensor],
        moments: tuple[list[Tensor], list[Tensor]],
        counts: Sequence[Tensor],
    ) -> None:
        """Takes one optimizer step on the given tensors, in place.

        Args:
            parameters: the tensors to update. These and all other tensors must be contiguous.
            gradients: their gradients, in the same shapes.
            moments: running means of gradients and of their squares, of the same shapes.
            counts: the step counts including this step, as float32 scalars on the parameters'
                device. There is one for all nodes, or one per row.
        """
        # The kernel walks through memory, and ignores strides.
        assert all(tensor.is_contiguous() for tensor in (*parameters, *gradients))
        tensors = [parameters, gradients, *moments]
        if len(counts) > 1:
            tensors = [[row for tensor in part for row in tensor.unbind()] for part in tensors]
        torch._fused_adam_(
            tensors[0],
            tensors[1],
            tensors[2],
            tensors[3],
            [],
            [*counts] * len(parameters),
            lr=self.learning_rate,
            beta1=self.beta1,
            beta2=self.beta2,
            weight_decay=0.0,
            eps=self.epsilon,
            amsgrad=False,
            maximize=False,
        )


class Sgd(Adam):
    """Plain stochastic gradient descent with the interface of `Adam`. It ignores the moments."""

    def step(
        self,
        parameters: list[Tensor],
        gradients: list[Tensor],
        moments: tuple[list[Tensor], list[Tensor]],
        counts: Sequence[Tensor],
    ) -> None:
        torch._foreach_add_(parameters, gradients, alpha=-self.learning_rate)
