"""Asynchronous SGD: a server adds each worker's change as it comes, shortened by its staleness.

Source: thesis, section 3.2, equations 3.1 to 3.3; n-softsync is from section 2.3.

Shape letters: P values of a network, T the trained ones among them.
"""

import torch
from torch import Tensor


class ParameterServer:
    """The coordinator's copy of one network."""

    STATE = ("model_P", "sum_T", "pushes", "_touched_T", "_pulled")

    def __init__(
        self, model_P: Tensor, trained: int, rule: str, buffer: int = 1, step_size: float = 1.0
    ) -> None:
        """A server that has made no step.

        Args:
            model_P: changed in place.
            trained: T.
            rule: divides a change by nothing (`none`), by the steps since the worker's pull
                (`delay`), or each value by those of them that changed it (`parameter`, AdaComp).
            buffer: changes whose mean is one step.
            step_size: a factor of every step.
        """
        self.model_P = model_P
        self.sum_T = model_P.new_zeros(trained)
        """Of the changes that wait for the next step."""
        self.pushes = 0
        self._rule, self._buffer, self._step_size = rule, buffer, step_size
        self._touched_T = torch.zeros_like(self.sum_T, dtype=torch.int32)
        """How many steps have changed each value."""
        self._pulled: dict[str, Tensor] = {}
        """`_touched_T` at each worker's last pull."""

    def pull(self, worker: str) -> None:
        """A worker gets the network as it is now."""
        if self._rule == "parameter":
            self._pulled[worker] = self._touched_T.clone()

    @torch.no_grad()
    def push(self, worker: str, change_P: Tensor, version: int) -> float:
        """Takes the change of a network that was pulled after `version` pushes.

        Buffers come as they are; the server's move towards them by less the later they are.

        Returns:
            The factor of the change; under `parameter`, its least.
        """
        trained = len(self.sum_T)
        delay = self.pushes // self._buffer - version // self._buffer
        most = 1 if self._rule == "none" else max(1, delay)
        divisor: Tensor | int = most
        if self._rule == "parameter":  # the bound counts for a worker that has reconnected
            divisor = (self._touched_T - self._pulled.get(worker, 0)).clamp_(1, most)
        self.sum_T += change_P[:trained] / divisor
        self.model_P[trained:].lerp_(change_P[trained:], 1 / (1 + delay))
        self.pushes += 1
        if self.pushes % self._buffer == 0:
            self.model_P[:trained].add_(self.sum_T, alpha=self._step_size / self._buffer)
            if self._rule == "parameter":
                self._touched_T += self.sum_T.bool()
            self.sum_T.zero_()
        return self._step_size / self._buffer / most
