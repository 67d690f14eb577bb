"""Defines a network that consists of one PyTorch module."""

import hashlib
from collections.abc import Callable
from dataclasses import dataclass

import numpy as np
import torch
from torch import Tensor, nn

from p2pgan.errors import ConfigError
from p2pgan.gan.modules.layer import ModuleLayer
from p2pgan.gan.modules.state import copied, entries_of, renewed, tensors_of, values_of
from p2pgan.gan.networks import Init, Network


@dataclass(frozen=True)
class ModuleNetwork(Network):
    """A `Network` that wraps a whole PyTorch module as its only layer."""

    layers: tuple[ModuleLayer]
    outline: tuple[str, ...]
    made: Callable[[int], nn.Module]
    """A function that builds the module with the initial weights for a seed."""

    def digest(self) -> str:
        return hashlib.blake2b("\n".join(self.outline).encode(), digest_size=8).hexdigest()

    def initial_vector(self, rng: np.random.Generator, init: Init) -> Tensor:
        """Returns the initial weights that the user's code sets. `init` is ignored.

        Raises:
            ConfigError: if the user's function returns different modules than at its first call.
        """
        (layer,) = self.layers
        module = self.made(int(rng.integers(2**63)))
        if entries_of(module) != layer.entries:
            raise ConfigError(
                message="your model function built a different architecture on a later call",
                at=layer.place,
                hint="build the same architecture on every call",
            )
        return torch.cat([values.flatten() for values in values_of(module, layer.entries)])

    def with_weights(self, vector_P: Tensor) -> nn.Module:
        """Returns a copy of the module with a node's weights, on the CPU and in evaluation mode."""
        (layer,) = self.layers
        module = copied(layer.module).eval().requires_grad_(False)
        views = self.views(vector_P.detach().cpu()[None])
        targets = tensors_of(module, layer.entries)
        values = renewed(module, layer.entries, [view[0] for view in views])
        for entry, target, own in zip(layer.entries, targets, values, strict=True):
            target.copy_(entry.for_module(own))
        return module
