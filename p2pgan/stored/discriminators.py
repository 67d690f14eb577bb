"""Gives the discriminators of `joint-` models, as stored up to 0.8.0, an empty shared profile.

That buffer follows the trained values. So it is added wherever something is stored that has the
layout of a whole discriminator: its weights, Adam's moments, and what exchanges remember.
"""

from typing import Any, Final, NamedTuple

import numpy as np
import torch
from torch import Tensor
from torch.nn.functional import pad

from p2pgan.stored.state import name_of

_OF_TRAINED_VALUES: Final = {"left", "velocity", "sum"}
"""The stored names of what has an entry only for each trained value, as a guard's has."""


class Lengths(NamedTuple):
    """The values of a discriminator without its shared profile, and with it."""

    trained: int
    whole: int

    def current(self, saved: Any, name: str = "") -> Any:
        """Returns nested data in which all that has the earlier layout has today's."""
        own_name = name_of(name.rpartition(".")[2])
        is_of_guard = own_name == "from" and isinstance(saved, dict)
        if own_name in _OF_TRAINED_VALUES or is_of_guard:
            return saved
        if isinstance(saved, dict):
            return {key: self.current(one, str(key)) for key, one in saved.items()}
        if isinstance(saved, list):
            return [self.current(one) for one in saved]
        if isinstance(saved, bytes) and name == "D" and len(saved) == 8 * self.trained:  # moments
            return self._padded(torch.tensor(np.frombuffer(saved, "<f4"))).numpy().tobytes()
        if isinstance(saved, Tensor) and saved.dim() and saved.is_floating_point():
            return self._padded(saved)
        return saved

    def _padded(self, saved: Tensor) -> Tensor:
        """A tensor may hold several vectors in a row, and after them a clipping radius."""
        count, rest = divmod(saved.shape[-1], self.trained)
        if not count or rest > 1:
            return saved
        parts = torch.split(saved, [*[self.trained] * count, rest], -1)
        vectors = [pad(one, (0, self.whole - self.trained)) for one in parts[:count]]
        return torch.cat([*vectors, parts[-1]], -1)
