"""Spectral norm after averaging.

PyTorch divides a weight W by `uᵀ W v`, with unit vectors that only a pass in training renews. A
mean of unit vectors is shorter, so in evaluation mode a mixed weight would come out too large.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from torch import Tensor, nn
from torch.nn.functional import normalize
from torch.nn.utils.parametrizations import _SpectralNorm
from torch.nn.utils.spectral_norm import SpectralNorm

from p2pgan.gan.modules.state import Entry

ROUNDING: Final = 1e-5
"""Tolerance for the length of a unit vector in float32."""


def renewed(module: nn.Module, entries: Sequence[Entry], values: Sequence[Tensor]) -> list[Tensor]:
    """One node's values, with a step of the power iteration wherever u or v is a mean."""
    found = list(values)
    places = {name: place for place, entry in enumerate(entries) for name in entry.names}
    for names, axis in _norms(module):
        if not all(name in places for name in names):  # the norm of a vector has no u and v
            continue
        w, u, v = (places[name] for name in names)
        if any(abs(found[place].norm() - 1) > ROUNDING for place in (u, v)):
            matrix = entries[w].for_module(found[w].detach()).movedim(axis, 0).flatten(1)
            found[v] = normalize(found[u] @ matrix, dim=0)
            found[u] = normalize(matrix @ found[v], dim=0)
    return found


def _norms(module: nn.Module) -> Iterator[tuple[list[str], int]]:
    """The names of W, u and v, and the axis of W that u belongs to, for both of PyTorch's forms."""
    for name, part in module.named_modules():
        if isinstance(part, _SpectralNorm) and name.endswith(".0"):
            yield [f"{name.removesuffix('.0')}.original", f"{name}._u", f"{name}._v"], part.dim
        for hook in part._forward_pre_hooks.values():
            if isinstance(hook, SpectralNorm):
                yield [f"{name}.{hook.name}_{end}" for end in ("orig", "u", "v")], hook.dim
