"""Maps a module's tensors to a node's vector, copies modules, and seeds their random numbers."""

import copy
import hashlib
import os
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final

import torch
from torch import Tensor, nn
from torch.nn.functional import normalize
from torch.nn.modules.batchnorm import _NormBase
from torch.nn.utils.parametrizations import _SpectralNorm
from torch.nn.utils.spectral_norm import SpectralNorm

from p2pgan.devices import global_generator
from p2pgan.gan.layers import Role, Slot
from p2pgan.gan.modules.contents import lazy_buffers

INTEGER_MAX: Final = 2**20
"""The largest integer that a mean in float32 still rounds back to."""

PRECISION: Final = 4 * torch.finfo(torch.float32).eps
"""The relative error that averaging equal values in float32 may cause."""


CPU: Final = torch.device("cpu")


_CONSTANTS: Final = "_p2pgan_constants"
_CONSTANTS_MIN: Final = 50_000
"""The fewest frozen values that are left out of the vector. Smaller amounts are sent and saved, so
that a checkpoint does not depend on the code's random numbers."""

EXCLUSIVE: Final = threading.RLock()
"""The lock that a node holds while it uses shared state, such as a module or the global random
generator. Nodes may be threads of one process."""

if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=EXCLUSIVE.acquire,
        after_in_parent=EXCLUSIVE.release,
        after_in_child=EXCLUSIVE.release,
    )


@dataclass(frozen=True)
class Entry:
    """Describes a module's parameter or buffer, and how it is stored in a node's flat weights."""

    names: tuple[str, ...]
    """The tensor's names in the module. A tied tensor has several."""
    shape: tuple[int, ...]
    dtype: torch.dtype
    role: Role
    is_channels_last: bool
    initial: Tensor | None = field(default=None, compare=False, repr=False)
    """The initial integers, if some are too large for float32. They are kept until they change."""

    @property
    def slot(self) -> Slot:
        return Slot(self.shape[::-1] if self.is_transposed else self.shape or (1,), self.role)

    @property
    def is_transposed(self) -> bool:
        """Whether the tensor is a trainable matrix, stored transposed as `(inputs, outputs)`.

        That matches the built-in layers, makes batched matmuls faster, and avoids copying
        gradients.
        """
        return len(self.shape) == 2 and self.role == "weight"

    def for_vector(self, tensor: Tensor) -> Tensor:
        """Converts a module's tensor to its stored form: float32, weight matrices transposed."""
        return (
            (tensor.mT if self.is_transposed else tensor).detach().float().reshape(self.slot.shape)
        )

    def for_module(self, values: Tensor) -> Tensor:
        """Undoes `for_vector`: gives stored values the module's shape, dtype and memory format."""
        if self.is_transposed:
            return values.mT
        if not self.shape:
            values = values.view(())
        if self.role == "integer":  # averaging makes integers fractional
            rounded = values.round().to(self.dtype)
            if self.initial is None:
                return rounded
            initial = self.initial.to(values.device)
            return initial.where((values - initial).abs() <= PRECISION * initial.abs(), rounded)
        if self.is_channels_last:
            return values.contiguous(memory_format=torch.channels_last)
        return values


def entries_of(module: nn.Module) -> tuple[Entry, ...]:
    """Lists the module's tensors that make up a node's flat weights, trainable ones first.

    It omits frozen weights marked by `fix_frozen`, constant tensors with infinities (such as
    attention masks, which peers would reject), sparse tensors, and unused batch-norm counters.
    """
    names_of: dict[Tensor, list[str]] = {}
    for prefix, part in module.named_modules():
        for named in (part.named_parameters, part.named_buffers):
            for name, tensor in named(prefix, recurse=False, remove_duplicate=False):
                if not _is_left_out(part, tensor):
                    names_of.setdefault(tensor, []).append(name)
    entries = [
        Entry(
            tuple(names),
            tuple(t.shape),
            t.dtype,
            _role(names[0], t),
            _is_channels_last(t),
            _large(t),
        )
        for t, names in names_of.items()
    ]
    return tuple(sorted(entries, key=lambda entry: entry.slot.is_buffer))


def _is_left_out(owner: nn.Module, tensor: Tensor) -> bool:
    if nn.parameter.is_lazy(tensor) or tensor.layout != torch.strided:
        return True
    if any(tensor is getattr(owner, name) for name in getattr(owner, _CONSTANTS, ())):
        return True
    if isinstance(owner, _NormBase) and tensor is owner.num_batches_tracked:
        return owner.momentum is not None
    return not tensor.numel() or (not tensor.requires_grad and bool(tensor.isinf().any()))


def fix_frozen(module: nn.Module, run: Callable[[nn.Module], object]) -> str:
    """Marks a module's frozen parameters as constants that are neither exchanged nor saved.

    It does so only if they hold at least `_CONSTANTS_MIN` values, and the forward pass `run` does
    not modify them. Returns a hash of their values, which must match between nodes, or "" if
    nothing was marked.
    """
    frozen = {name: one for name, one in module.named_parameters() if not one.requires_grad}
    if sum(map(Tensor.numel, frozen.values())) < _CONSTANTS_MIN:
        return ""
    run(tried := copied(module))
    if not all(one.equal(tried.get_parameter(name)) for name, one in frozen.items()):
        return ""
    digest = hashlib.blake2b(digest_size=8)
    for part in module.modules():
        own = {k: v for k, v in part.named_parameters(recurse=False) if not v.requires_grad}
        vars(part)[_CONSTANTS] = tuple(own)
        for one in own.values():
            digest.update(one.detach().numpy().tobytes())
    return digest.hexdigest()


def _role(name: str, tensor: Tensor) -> Role:
    if not tensor.is_floating_point():
        return "integer"
    if isinstance(tensor, nn.Parameter) and tensor.requires_grad:
        return "weight"
    return "running_var" if name.endswith("running_var") else "buffer"


def _large(tensor: Tensor) -> Tensor | None:
    if tensor.is_floating_point() or tensor.is_complex():
        return None
    return tensor.clone() if (tensor.float().abs() > INTEGER_MAX).any() else None


def _is_channels_last(tensor: Tensor) -> bool:
    return not tensor.is_contiguous() and tensor.is_contiguous(memory_format=torch.channels_last)


def tensors_of(module: nn.Module, entries: Sequence[Entry]) -> list[Tensor]:
    """Returns the module's parameters and buffers that `entries` describe, in the same order."""
    places = (entry.names[0].rpartition(".") for entry in entries)
    return [getattr(module.get_submodule(owner), name) for owner, _, name in places]


def values_of(module: nn.Module, entries: Sequence[Entry]) -> list[Tensor]:
    """Like `tensors_of`, but converts each tensor to the form stored in a node's flat weights."""
    return list(map(Entry.for_vector, entries, tensors_of(module, entries), strict=True))


def copied[Module: nn.Module](
    module: Module, replaced: Mapping[Tensor, Tensor] | None = None
) -> Module:
    """Returns a deep copy of a module, with the tensors in `replaced` substituted.

    Weights that a hook has computed (spectral and weight norm) are copied without their history,
    which `deepcopy` refuses.
    """
    memo: dict[int, object] = {id(old): new for old, new in (replaced or {}).items()}
    memo |= lazy_buffers(module)
    for part in module.modules():
        for value in vars(part).values():
            if isinstance(value, Tensor) and not value.is_leaf:
                memo[id(value)] = value.detach().clone()
    return copy.deepcopy(module, memo)


@contextmanager
def seeded(seed: int, device: torch.device = CPU) -> Iterator[torch.Generator]:
    """Temporarily seeds PyTorch's global random generator for a device, which modules draw from."""
    generator = global_generator(device)
    with EXCLUSIVE:
        before = generator.get_state()
        try:
            yield generator.manual_seed(seed)
        finally:
            generator.set_state(before)


# --------------------------------------------------------------------------------------------------
# Spectral norm after averaging.
#
# PyTorch divides a weight W by `uᵀ W v`, and updates the unit vectors u and v only in training. A
# mean of unit vectors is shorter, so in evaluation mode a mixed weight would come out too large.

ROUNDING: Final = 1e-5
"""Tolerance for the length of a unit vector in float32."""


def renewed(module: nn.Module, entries: Sequence[Entry], values: Sequence[Tensor]) -> list[Tensor]:
    """Returns a module's tensors `values`, with spectral norm's `u` and `v` vectors repaired.

    Averaging between nodes makes these unit vectors too short. One power iteration restores them.
    """
    result = list(values)
    places = {name: place for place, entry in enumerate(entries) for name in entry.names}
    for names, axis in _norms(module):
        if not all(name in places for name in names):  # the norm of a vector has no u and v
            continue
        w, u, v = (places[name] for name in names)
        if any(abs(result[place].norm() - 1) > ROUNDING for place in (u, v)):
            matrix = entries[w].for_module(result[w].detach()).movedim(axis, 0).flatten(1)
            result[v] = normalize(result[u] @ matrix, dim=0)
            result[u] = normalize(matrix @ result[v], dim=0)
    return result


def _norms(module: nn.Module) -> Iterator[tuple[list[str], int]]:
    """Finds a module's spectrally normalized weights, under both of PyTorch's APIs.

    For each it yields the names of the weight and its `u` and `v` vectors, and the weight's output
    axis.
    """
    for name, part in module.named_modules():
        if isinstance(part, _SpectralNorm) and name.endswith(".0"):
            yield [f"{name.removesuffix('.0')}.original", f"{name}._u", f"{name}._v"], part.dim
        for hook in part._forward_pre_hooks.values():
            if isinstance(hook, SpectralNorm):
                yield [f"{name}.{hook.name}_{end}" for end in ("orig", "u", "v")], hook.dim
