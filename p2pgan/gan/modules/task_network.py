"""Decides which tensors of a user's `Task` are shared, and wraps them as a network.

Parameters and buffers are shared, and so is whatever the task's optimizers train, unless `local`
names it. Everything else stays at the node, and is saved by `attributes`.
"""

import hashlib
import warnings
import zlib
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cached_property, lru_cache
from operator import attrgetter
from typing import Any, cast

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn.parameter import is_lazy
from torch.optim import Optimizer

from p2pgan.errors import ConfigError
from p2pgan.gan.layers import Layer, Linear, Slot
from p2pgan.gan.losses import Objective
from p2pgan.gan.model import OWN_MODELS, Init, Network
from p2pgan.gan.model import Model as Built
from p2pgan.gan.modules.adapters import Adapter
from p2pgan.gan.modules.attributes import restore_module, saved_module
from p2pgan.gan.modules.contents import (
    attributes_of,
    dotted_name,
    is_plain_object,
    reachable,
    selected_state,
    settings_of,
)
from p2pgan.gan.modules.copies import all_seeded, copy_of, in_training, reseed
from p2pgan.gan.modules.model import Task, has
from p2pgan.gan.modules.state import CPU, INTEGER_MAX, PRECISION, Entry, entries_of, renewed
from p2pgan.gan.serialisation import unpacked
from p2pgan.seeds import EVERYONE, stream
from p2pgan.text.wording import names_text
from p2pgan.user_code import blamed, own_name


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
    """Returns only the tensors of `state_dict`, which some stored runs have exchanged."""
    return tuple(_without_local(task, entries_of(task)))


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
    return list(map(Entry.for_vector, entries, tensors, strict=True))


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


def numbers_of(metrics: Any, place: str) -> dict[str, float]:
    """Converts the return value of `step` or `evaluate` to a dictionary of floats."""
    named = (
        metrics if isinstance(metrics, Mapping) else {} if metrics is None else {"loss": metrics}
    )
    with blamed("`step` and `evaluate` to return a number or a dict of numbers", place):
        return {str(k): float(v.detach() if isinstance(v, Tensor) else v) for k, v in named.items()}


class Samples(Adapter):
    """Wraps a user's `Task` as a generator module that calls the task's `sample`.

    Only the number of latents is used, since the task draws its own noise.
    """

    def __init__(self, task: Task, *, is_image: bool) -> None:
        super().__init__(task)
        self.ends = task.range if is_image else None

    def forward(self, latents: Tensor) -> Tensor:
        task = cast(Task, self.module)
        samples = (
            task.sample(latents.shape[0]) if has(task, "sample") else torch.zeros_like(latents)
        )
        return _as_images(samples, self.ends)


def _as_images(samples: Tensor, ends: tuple[float, float] | None) -> Tensor:
    """Rescales samples from the pixel range `ends` to [-1, 1], unless that is `None`."""
    if ends is None:
        return samples
    return (2 * (samples.float() - ends[0]) / (ends[1] - ends[0]) - 1).clamp(-1, 1)


@dataclass(frozen=True, eq=False, repr=False)
class TaskLayer(Layer):
    """Presents a user's `Task` as a layer, whose weights are the tensors that nodes exchange.

    Applying the layer calls the task's `sample`.
    """

    task: Task
    """The task in its initial state. It is copied, and never changed."""
    place: str
    is_image: bool
    state: bytes = b""
    """A node's local state, from `OwnStep.remember`; empty for the initial one."""
    sharing: Callable[[Task], tuple[Entry, ...]] = shared_entries

    @cached_property
    def entries(self) -> tuple[Entry, ...]:
        return self.sharing(self.task)

    def slots(self) -> tuple[Slot, ...]:
        return tuple(entry.slot for entry in self.entries)

    def loaded(self, values: Sequence[Tensor]) -> Task:
        """Returns a copy of the task in evaluation mode, with `values` as its exchanged tensors."""
        task, lost = self._rebuilt(values)
        warn_of_lost(lost, self.place)
        return task.eval()

    def _rebuilt(
        self, values: Sequence[Tensor], *, with_optimizers: bool = True, is_strict: bool = False
    ) -> tuple[Task, list[str]]:
        """Returns a copy of the task that is ready to step, and the names of its lost state."""
        device, lost = values[0].device, []
        with (
            torch.inference_mode(False),
            blamed("a task that a checkpoint can restore", self.place),
        ):
            task = in_training(moved(copy_of(self.task), self.entries, device))
            if self.state:
                state = unpacked(self.state, CPU)
                # A setting that training has not changed, such as a sampler's, follows the code.
                constant = {*state.get("constant", ())}
                states = selected_state(state["modules"], lambda name: name not in constant)
                lost = restore_module(
                    task, states, device, is_strict=is_strict, with_optimizers=with_optimizers
                )
            put(task, self.entries, renewed(task, self.entries, [one.clone() for one in values]))
        return task, lost

    def apply(self, tensors: Sequence[Tensor], x: Tensor, *, training: bool) -> Tensor:
        del training
        if not has(self.task, "sample"):
            return torch.zeros_like(x)
        outputs = []
        for node, latents in enumerate(x):
            task = self.loaded([one[node] for one in tensors])
            seed = zlib.crc32(latents.cpu().numpy().tobytes())
            samples = task_samples(task, len(latents), seed, self.place, x.device)
            outputs.append(_as_images(samples, task.range if self.is_image else None))
        return torch.stack(outputs)


@dataclass(frozen=True)
class TaskNetwork(Network):
    """A `Network` that wraps a user's `Task`, so that its weights can be exchanged and saved."""

    layers: tuple[TaskLayer]
    outline: tuple[str, ...]
    made: Callable[[int], Task]
    """A function that builds the task with the initial weights for a seed."""
    _seed: int = field(default=0, compare=False)
    """The seed with which the layer's task was built."""

    def digest(self) -> str:
        return hashlib.blake2b("\n".join(self.outline).encode(), digest_size=8).hexdigest()

    def initial_vector(self, rng: np.random.Generator, init: Init) -> Tensor:
        del init
        (layer,) = self.started(rng).layers
        values = values_in(layer.task, layer.entries, layer.place)
        return torch.cat([one.flatten() for one in values])

    def started(self, rng: np.random.Generator) -> TaskNetwork:
        """Returns the network with the task that a run starts from, given its random stream."""
        (layer,), seed = self.layers, int(rng.integers(2**63))
        if seed == self._seed:
            return self
        started = replace(layer, task=self.made(seed))
        if started.entries != layer.entries:
            message = "your function must build a `Task` with the same architecture on every call"
            raise ConfigError(message=message, at=layer.place)
        return replace(self, layers=(started,), _seed=seed)

    def task_of(self, vector_P: Tensor) -> Task:
        """Returns a CPU copy of the user's `Task`, loaded with a node's flat weights `vector_P`."""
        return self.layers[0].loaded(
            [view[0] for view in self.views(vector_P.detach().cpu()[None])]
        )

    def with_weights(self, vector_P: Tensor) -> nn.Module:
        """Returns a module that calls the task's `sample` with the flat weights `vector_P`."""
        samples = Samples(self.task_of(vector_P), is_image=self.layers[0].is_image)
        for parameter in samples.parameters():
            parameter.requires_grad = False
        return samples.eval()


def model_of(made: Callable[[int], Task], label: str, place: str, code: str) -> Built:
    """Validates a user's `Task`, and builds the internal model for it.

    `made(seed)` builds the task, `label` names it, and `place` is its location for errors. `code`
    is text that identifies its methods, and is hashed into the model's name.

    Raises:
        ConfigError: if the task has no `step`, an invalid `local`, no trainable parameter to
            exchange, a tensor that cannot be exchanged, or a `sample` that fails.
    """
    made = lru_cache(maxsize=1)(made)
    task = made(0)
    _check(task, place)
    shape = _sample_shape(task, place) if has(task, "sample") else ()
    is_image = task.images and len(shape) == 3 and shape[0] in (1, 3) and min(shape[1:]) >= 4
    layer = TaskLayer(task, place, is_image)
    lazy = [f"task: {name} is lazy" for name in lazy_names(task)]
    head = (f"task: code {hashlib.sha256(code.encode()).hexdigest()[:16]}", *lazy)
    model = Built(
        name=own_name(label or type(task).__name__.lower(), ""),
        latent=1,
        image_shape=(shape[0], shape[1], shape[2]) if is_image else task.image_shape,
        classes=0,
        generator=Network(()),
        discriminator=Network((Linear(1, 1),)),
        batch_size=task.batch_size,
        learning_rate=0.0,
        place=place,
        objective=None if is_image else Objective(outputs=(), classifies=False, place=place),
        step="own",
    )

    def named(layer: TaskLayer) -> Built:
        whole = with_layer(model, layer, head, made)
        name = own_name(label or type(task).__name__.lower(), whole.generator.digest())
        return replace(whole, name=name)

    new, old = named(layer), replace(layer, sharing=registered_entries)
    if lazy or old.entries == layer.entries or not old.entries:
        return new
    stored = named(old)
    OWN_MODELS.add(stored.name, stored)
    return replace(new, others=(lambda: stored.name,))


def with_layer(
    model: Built, layer: TaskLayer, head: tuple[str, ...], made: Callable[[int], Task]
) -> Built:
    """Returns `model` with the network of `layer`, whose outline begins with the lines `head`."""
    lines = (*head, *(f"task: {e.names[0]} of {e.shape}" for e in layer.entries))
    values = values_in(layer.task, layer.entries, layer.place)
    weights = b"".join(one.numpy().tobytes() for one in values)
    return replace(
        model,
        generator=TaskNetwork((layer,), lines, made),
        outline=lines,
        fingerprint=hashlib.blake2b(weights, digest_size=8).hexdigest(),
    )


def _check(task: Task, place: str) -> None:
    """Raises a `ConfigError` if a task cannot be trained or exchanged."""
    if not has(task, "step"):
        raise ConfigError(message="your `Task` must define a method `step(self, batch)`", at=place)
    is_list = isinstance(task.local, tuple | list) and all(type(one) is str for one in task.local)
    expected = '`Task.local` to be a tuple of attribute names, such as `("critic", "net.head")`'
    if not is_list:
        raise ConfigError(expected=expected, got=f"`{task.local!r}`", at=place)
    for name in task.local:
        try:
            part_at(task, name)
        except LookupError:
            own = sorted({key.split(".")[0] for key in task.state_dict()})
            hint = f"the task has {names_text(own)}"
            raise ConfigError(expected=expected, got=f"`{name}`", at=place, hint=hint) from None
    if strays := stray_optimizers(task):
        raise ConfigError(
            message=f"the optimizer {names_text(strays)} holds tensors that are no part of the "
            "task, so nodes would not train them",
            at=place,
            hint="keep every network in an attribute of the task, not in a global or a closure",
        )
    entries = shared_entries(task)
    if all(entry.slot.is_buffer for entry in entries) and not lazy_names(task):
        message = (
            "your `Task` has nothing to exchange: it needs a trained parameter outside `local`"
        )
        raise ConfigError(message=message, at=place)
    if names := [entry.names[0] for entry in entries if entry.dtype.is_complex]:
        raise ConfigError(
            message=f"complex tensors cannot be exchanged: {names_text(names)}",
            at=place,
            hint="name them in `local`, or keep real ones and use `torch.view_as_complex`",
        )


def _sample_shape(task: Task, place: str) -> tuple[int, ...]:
    """Returns the shape of one example from `task.sample`, and warns if it ignores the seed."""
    first, second = (task_samples(copy_of(task).eval(), 2, seed, place) for seed in (0, 1))
    if first.is_floating_point() and first.equal(second) and not first[0].equal(first[1]):
        warnings.warn(
            f"`sample` at {place} returns the same examples for every seed, so large samples "
            "repeat them; draw from a random generator, and do not seed it in `sample`",
            stacklevel=1,
        )
    return tuple(first.shape[1:])


# --------------------------------------------------------------------------------------------------
# Samples from a user's `Task`, and names its tensors that have no shape or cannot be saved.


def warn_of_lost(names: Sequence[str], place: str) -> None:
    if names:
        warnings.warn(
            f"checkpoints cannot hold {names_text(names)} of the task at {place}, which results "
            "and resumed runs therefore see as `__init__` left it; create such objects in "
            "`__init__`, and keep what changes in tensors, numbers or a `state_dict`",
            stacklevel=1,
        )


def task_samples(
    task: Task, count: int, seed: int, place: str, device: torch.device = CPU
) -> Tensor:
    """Calls `sample` on a disposable copy of a task, with all its random generators seeded."""
    reseed(task, seed)
    with (
        all_seeded(seed, device),
        torch.inference_mode(False),
        torch.no_grad(),
        blamed("`sample(count)` to return a tensor of `count` examples", place),
    ):
        samples = task.sample(count)
        if samples.shape[:1] != (count,):
            raise ValueError(f"sample({count}) returned the shape {tuple(samples.shape)}")
    return samples


def lazy_names(task: Task) -> list[str]:
    """Returns the names of the task's tensors that get their shapes from a first input."""
    return [name for name, one in (*task.named_parameters(), *task.named_buffers()) if is_lazy(one)]


# --------------------------------------------------------------------------------------------------
# Takes a node's local state from a trained `Task`, and gives it to the task's model.


def layer_of(model: Built) -> TaskLayer:
    return cast(TaskNetwork, model.generator).layers[0]


def with_state(model: Built, state: bytes) -> Built:
    """Returns the model of a task with a node's local state, for sampling and scoring."""
    layer = replace(layer_of(model), state=state)
    vars(layer)["entries"] = layer_of(model).entries  # fills the cache
    return replace(model, generator=replace(model.generator, layers=(layer,)))


def local_state_of(layer: TaskLayer, task: Task) -> dict[str, Any]:
    """Returns all of a trained copy of the layer's task that its vector does not hold exactly."""
    exact = {name for one in layer.entries if one.dtype == torch.float32 for name in one.names}
    first, now = settings_of(layer.task), settings_of(task)
    constant = [name for name in now if name in first and first[name] == now[name]]
    with blamed("a task whose state can be saved", layer.place):
        return {"modules": saved_module(task, exact), "constant": constant}


def as_started(model: Built, seed: int) -> Built:
    """Returns the model whose task a run with this seed starts from, local state included."""
    network = cast(TaskNetwork, model.generator)
    return replace(model, generator=network.started(stream(seed, EVERYONE, "initial-weights")))
