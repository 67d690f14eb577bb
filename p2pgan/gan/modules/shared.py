"""Decides which tensors of a user's `Task` are shared, and moves them to and from a node's vector.

Parameters and buffers are shared, and so is whatever the task's optimizers train, unless `local`
names it. Everything else stays at the node, and is saved by `attributes`.
"""

from collections import deque
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from operator import attrgetter
from typing import Any

import torch
from torch import Tensor, nn
from torch.optim import Optimizer

from p2pgan.errors import ConfigError
from p2pgan.gan.modules.contents import attributes_of, dotted_name, is_plain_object, reachable
from p2pgan.gan.modules.state import INTEGER_MAX, PRECISION, Entry, copied, entries_of
from p2pgan.gan.modules.task import Task


def is_below(name: str, prefixes: Iterable[str]) -> bool:
    """Returns whether a dotted name is one of `prefixes`, or lies within one."""
    return any(f"{name}.".startswith(f"{prefix}.") for prefix in prefixes)


def with_aliases(task: Task, names: Collection[str]) -> set[str]:
    """Returns `names`, and every name of the parameters and buffers that lie within them.

    A module has several names if the task keeps it in several places.
    """
    listings = task.named_parameters, task.named_buffers
    named = [pair for listing in listings for pair in listing(remove_duplicate=False)]
    within = {id(tensor) for name, tensor in named if is_below(name, names)}
    return {*names, *(name for name, tensor in named if id(tensor) in within)}


def shared_entries(task: Task) -> tuple[Entry, ...]:
    """Returns the task's tensors that are exchanged, trainable ones first."""
    entries = _without_local(task, [*entries_of(task), *_unregistered(task)])
    local = with_aliases(task, task.local)
    entries = [entry for entry in entries if entry.names[0] not in local]
    if all(entry.slot.is_buffer for entry in entries):  # `step` may thaw them, as in StyleGAN2
        optimized = {id(tensor) for _, tensor in _optimized(task)}
        entries = [
            replace(entry, role="weight") if id(tensor) in optimized else entry
            for entry, tensor in zip(entries, tensors_in(task, entries), strict=True)
        ]
    return tuple(sorted(entries, key=lambda entry: entry.slot.is_buffer))


def registered_entries(task: Task) -> tuple[Entry, ...]:
    """Returns only the tensors of `state_dict`, which some stored runs have exchanged.

    TorchScript's parameters then count as buffers.
    """
    has_script = any(isinstance(part, torch.jit.ScriptModule) for part in task.modules())
    return tuple(_without_local(task, entries_of(copied(task) if has_script else task)))


def _without_local(task: Task, entries: Iterable[Entry]) -> list[Entry]:
    return [one for one in entries if not any(is_below(name, task.local) for name in one.names)]


def _optimized(task: Task) -> Iterator[tuple[Optimizer, Tensor]]:
    for part in reachable(task, set()):
        if isinstance(part, Optimizer):
            yield from ((part, one) for group in part.param_groups for one in group["params"])


def _members(owner: Any) -> dict[str, Any]:
    """Returns the parts of a module, container or object, by the names that `local` uses."""
    if isinstance(owner, nn.Module):
        tables = (owner._modules, owner._parameters, owner._buffers, attributes_of(owner))
        return {name: part for table in tables for name, part in table.items()}
    if isinstance(owner, dict):
        return {str(key): part for key, part in owner.items() if isinstance(key, str | int)}
    if isinstance(owner, list | tuple):
        return {str(place): part for place, part in enumerate(owner)}
    is_open = is_plain_object(owner) and not isinstance(owner, type | Tensor | Optimizer)
    return dict(vars(owner)) if is_open else {}


def _named_parts(task: Task) -> Iterator[tuple[str, Any]]:
    """Yields everything within a task once, under its shortest dotted name."""
    waiting, seen = deque[tuple[str, Any]]([("", task)]), dict[int, Any]()
    while waiting:
        name, part = waiting.popleft()
        if id(part) not in seen:
            seen[id(part)] = part
            yield name, part
            waiting.extend((dotted_name(name, key), one) for key, one in _members(part).items())


def _unregistered(task: Task) -> list[Entry]:
    """Returns the optimized tensors that `parameters()` misses, such as those in a plain list."""
    known = {id(one) for one in (*task.parameters(), *task.buffers())}
    missed = {id(tensor) for _, tensor in _optimized(task)} - known
    entries = []
    for name, part in _named_parts(task) if missed else iter(()):
        found: list[tuple[Entry, Tensor]] = []
        if isinstance(part, nn.Module) and missed & {*map(id, part.parameters())}:
            own = entries_of(part)
            for entry, tensor in zip(own, tensors_in(part, own), strict=True):
                names = tuple(f"{name}.{below}" for below in entry.names)
                found.append((replace(entry, names=names), tensor))
        elif id(part) in missed:
            found.append((Entry((name,), tuple(part.shape), part.dtype, "weight", False), part))
        entries += [entry for entry, tensor in found if id(tensor) not in known]
        known |= {id(tensor) for _, tensor in found}
    return entries


def stray_optimizers(task: Task) -> list[str]:
    """Returns the names of the optimizers that hold a tensor which is no part of the task.

    Such a tensor belongs to a global or a closure, which the nodes' copies of the task do not have.
    """
    names = {id(part): name for name, part in _named_parts(task)}
    strays = (one for one, tensor in _optimized(task) if id(tensor) not in names)
    return sorted({names.get(id(one), type(one).__name__) for one in strays})


def part_at(owner: Any, name: str) -> Any:
    """Returns the part of a task with a dotted name. Raises `LookupError` if there is none."""
    with suppress(AttributeError):
        if isinstance(part := attrgetter(name)(owner), Tensor):
            return part
    members = _members(owner)
    if name in members:
        return members[name]
    for key, part in members.items():
        if name.startswith(f"{key}."):
            return part_at(part, name.removeprefix(f"{key}."))
    raise LookupError(f"`{name}` no longer exists")


def tensors_in(task: nn.Module, entries: Sequence[Entry]) -> list[Tensor]:
    """Returns the task's tensors that `entries` describe."""
    return [part_at(task, entry.names[0]) for entry in entries]


def values_in(task: Task, entries: Sequence[Entry], place: str) -> list[Tensor]:
    """Returns the task's shared tensors in the form that a node's vector stores.

    Raises:
        ConfigError: if `step` has given one of them another shape.
    """
    tensors = tensors_in(task, entries)
    for entry, tensor in zip(entries, tensors, strict=True):
        shape = None if tensor is None else tuple(tensor.shape)
        if shape is None or tensor.numel() != entry.slot.size:
            raise ConfigError(
                expected=f"the shared tensor `{entry.names[0]}` to keep its shape, {entry.shape}",
                got=f"{shape}",
                at=place,
                hint="name it in `local`, so that each node keeps its own",
            )
    return list(map(Entry.for_vector, entries, tensors))


def put(task: Task, entries: Sequence[Entry], values: Sequence[Tensor]) -> None:
    """Copies weights into a task's tensors in place, so that its optimizers still refer to them.

    A tensor keeps its type, and the digits that the vector's float32 cannot hold. Integers that are
    too large to be averaged stay as they are.
    """
    with torch.no_grad():
        for entry, own, stored in zip(entries, tensors_in(task, entries), values, strict=True):
            if own.dtype == entry.dtype == torch.float32:
                new = entry.for_module(stored).reshape(own.shape)
            else:
                new = replace(entry, dtype=own.dtype).for_module(stored).reshape(own.shape).to(own)
                if own.dtype == torch.float64:
                    new = own.where(torch.isclose(own, new, rtol=PRECISION, atol=0), new)
                elif not own.is_floating_point():
                    new = own.where(own.float().abs() > INTEGER_MAX, new)
            if 0 not in own.stride():  # an expanded constant cannot be written to
                own.copy_(new)


def moved(task: Task, entries: Sequence[Entry], device: torch.device) -> Task:
    """Moves a task to a device, with the shared tensors that `Module.to` does not reach."""
    task.to(device)
    for tensor in tensors_in(task, entries):
        if tensor.device != device:
            tensor.data = tensor.data.to(device)
    return task
