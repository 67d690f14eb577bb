"""Implements asynchronous SGD: a server applies each change on arrival, scaled down if stale.

Source: thesis, section 3.2, equations 3.1 to 3.3; n-softsync is from section 2.3.

Shape letters: P values of a network, T the trained ones among them, K changed ones.
"""

from typing import ClassVar

import torch
from torch import Tensor


class ParameterServer:
    """Holds one network in asynchronous SGD, and applies workers' changes as they arrive."""

    STATE: ClassVar = {
        "model": "model_P",
        "sum": "sum_T",
        "pushes": "pushes",
        "touched": "_touched_T",
        "pulled": "_pulled",
    }

    def __init__(
        self, model_P: Tensor, trained: int, rule: str, buffer: int = 1, step_size: float = 1.0
    ) -> None:
        """Creates a server that has not taken a step yet.

        Args:
            model_P: the network, which is changed in place.
            trained: the number of trainable parameters.
            rule: `none` applies a change in full. `delay` divides it by the number of steps since
                the worker's pull. `parameter` (AdaComp) divides each value by the number of those
                steps that changed that value.
            buffer: the number of changes that are averaged into one step.
            step_size: the factor applied to every step.
        """
        self.model_P = model_P
        self.sum_T = model_P.new_zeros(trained)
        """The sum of the changes that are buffered for the next step."""
        self.pushes = 0
        self._rule, self._buffer, self._step_size = rule, buffer, step_size
        self._touched_T = torch.zeros_like(self.sum_T, dtype=torch.int32)
        """How many steps have changed each value."""
        self._pulled: dict[str, Tensor] = {}
        """`_touched_T` at each worker's last pull."""

    def pull(self, worker: str) -> None:
        """Records that a worker has fetched the current network."""
        if self._rule == "parameter":
            self._pulled[worker] = self._touched_T.clone()

    @torch.no_grad()
    def push(self, worker: str, change_P: Tensor, version: int) -> float:
        """Applies a worker's weight change, scaled down according to how stale it is.

        `version` is the number of pushes that the server had received when the worker fetched the
        network. The non-trainable tail of `change_P` (such as batch-norm statistics) holds new
        values, not differences. The staler they are, the less the server's values move toward them.

        Returns:
            The factor by which the change was scaled. The rule `parameter` scales each value
                separately, and this is then a lower bound.
        """
        trained = self.sum_T.numel()
        delay = self.pushes // self._buffer - version // self._buffer
        most = 1 if self._rule == "none" else max(1, delay)
        change_T, model_T = change_P, self.model_P
        if trained < change_P.numel():
            change_T, model_T = change_P[:trained], self.model_P[:trained]
            self.model_P[trained:].lerp_(change_P[trained:], 1 / (1 + delay))
        self.pushes += 1
        is_step = self.pushes % self._buffer == 0
        if self._rule == "parameter":
            places_K = _nonzero(change_T)
            if places_K.numel():
                delays_K = self._delays(worker, places_K).clamp_(1, most)
                self.sum_T.index_add_(0, places_K, change_T.index_select(0, places_K) / delays_K)
            if is_step:
                self._count(places_K if self._buffer == 1 else _nonzero(self.sum_T))
        else:
            self.sum_T += change_T / most
        if is_step:
            model_T.add_(self.sum_T, alpha=self._step_size / self._buffer)
            self.sum_T.zero_()
        return self._step_size / self._buffer / most

    def _delays(self, worker: str, places_K: Tensor) -> Tensor:
        """Returns how many steps have changed each of these values since a worker's pull.

        For a worker that has reconnected without a pull, it counts all steps, which is too many.
        """
        delays_K = self._touched_T.index_select(0, places_K)
        if worker in self._pulled:
            delays_K -= self._pulled[worker].index_select(0, places_K)
        return delays_K

    def _count(self, places_K: Tensor) -> None:
        """Counts the coming step for those of these values that it changes."""
        if places_K.numel():
            is_changed_K = self.sum_T.index_select(0, places_K).bool()
            self._touched_T.index_add_(0, places_K, is_changed_K.int())


def _nonzero(values_T: Tensor) -> Tensor:
    """Returns the indices of the values that are not 0."""
    if values_T.is_cpu:  # NumPy is several times faster
        return torch.from_numpy((values_T.numpy(force=True) != 0).nonzero()[0])
    return values_T.nonzero()[:, 0]
