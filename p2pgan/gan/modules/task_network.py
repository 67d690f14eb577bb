"""Wraps the shared tensors of a `Task` as a network that can be exchanged, saved and sampled."""

import hashlib
import warnings
import zlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, cast

import numpy as np
import torch
from torch import Tensor, nn

from p2pgan.errors import ConfigError
from p2pgan.gan import models
from p2pgan.gan.layers import Layer, Linear, Slot
from p2pgan.gan.modules.adapters import Adapter
from p2pgan.gan.modules.copies import copy_of
from p2pgan.gan.modules.state import (
    Entry,
    entries_of,
    renewed,
    seeded,
    tensors_of,
    values_of,
)
from p2pgan.gan.modules.task import Task, has
from p2pgan.gan.networks import Init, Network
from p2pgan.gan.objective import Objective
from p2pgan.user_code import blamed, own_name


def shared_entries(task: Task) -> tuple[Entry, ...]:
    """Returns the task's tensors that are exchanged, which are all except those in `local`."""
    entries = entries_of(task)
    return tuple(one for one in entries if not {n.split(".")[0] for n in one.names} & {*task.local})


def put(task: Task, entries: Sequence[Entry], values: Sequence[Tensor]) -> None:
    """Copies weights into a task's tensors in place, so that its optimizers still refer to them."""
    with torch.no_grad():
        for entry, own, new in zip(entries, tensors_of(task, entries), values, strict=True):
            own.copy_(entry.for_module(new))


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
        if self.ends is None:
            return samples
        return (2 * (samples.float() - self.ends[0]) / (self.ends[1] - self.ends[0]) - 1).clamp(
            -1, 1
        )


@dataclass(frozen=True, eq=False, repr=False)
class TaskLayer(Layer):
    """Presents a user's `Task` as a layer, whose weights are the tensors that nodes exchange.

    Applying the layer calls the task's `sample`.
    """

    task: Task
    """The task in its initial state. It is copied, and never changed."""
    place: str
    is_image: bool

    @cached_property
    def entries(self) -> tuple[Entry, ...]:
        return shared_entries(self.task)

    def slots(self) -> tuple[Slot, ...]:
        return tuple(entry.slot for entry in self.entries)

    def loaded(self, values: Sequence[Tensor]) -> Task:
        """Returns a copy of the task in evaluation mode, with `values` as its exchanged tensors."""
        with torch.inference_mode(False):
            task = copy_of(self.task).to(values[0].device)
            put(task, self.entries, renewed(task, self.entries, [one.clone() for one in values]))
        return task.eval()

    def apply(self, tensors: Sequence[Tensor], x: Tensor, *, training: bool) -> Tensor:
        del training
        outputs = []
        for node, latents in enumerate(x):
            samples = Samples(self.loaded([one[node] for one in tensors]), is_image=self.is_image)
            seed = zlib.crc32(latents.cpu().numpy().tobytes())
            with (
                seeded(seed, x.device),
                torch.inference_mode(False),
                torch.no_grad(),
                blamed("`sample` to run without an error", self.place),
            ):
                outputs.append(samples(latents))
        return torch.stack(outputs)


@dataclass(frozen=True)
class TaskNetwork(Network):
    """A `Network` that wraps a user's `Task`, so that its weights can be exchanged and saved."""

    layers: tuple[TaskLayer]
    outline: tuple[str, ...]
    made: Callable[[int], Task]
    """A function that builds the task with the initial weights for a seed."""

    def digest(self) -> str:
        return hashlib.blake2b("\n".join(self.outline).encode(), digest_size=8).hexdigest()

    def initial_vector(self, rng: np.random.Generator, init: Init) -> Tensor:
        del init
        task, entries = self.made(int(rng.integers(2**63))), self.layers[0].entries
        if shared_entries(task) != entries:
            message = "your function must build a `Task` with the same architecture on every call"
            raise ConfigError(message=message, at=self.layers[0].place)
        return torch.cat([values.flatten() for values in values_of(task, entries)])

    def task_of(self, vector_P: Tensor) -> Task:
        """Returns a CPU copy of the user's `Task`, loaded with a node's flat weights `vector_P`."""
        return self.layers[0].loaded(
            [view[0] for view in self.views(vector_P.detach().cpu()[None])]
        )

    def with_weights(self, vector_P: Tensor) -> nn.Module:
        """Returns a module that calls the task's `sample` with the flat weights `vector_P`."""
        samples = Samples(self.task_of(vector_P), is_image=self.layers[0].is_image)
        return samples.eval().requires_grad_(False)


def model_of(made: Callable[[int], Task], label: str, place: str, code: str) -> models.Model:
    """Validates a user's `Task`, and builds the internal model for it.

    `made(seed)` builds the task, `label` names it, and `place` is its location for errors. `code`
    is text that identifies its methods, and is hashed into the model's name.

    Raises:
        ConfigError: if the task has no `step`, an invalid `local`, no trainable parameter to
            exchange, a tensor of an unsupported dtype, or a `sample` that fails.
    """
    task = made(0)
    entries, own = shared_entries(task), {name.split(".")[0] for name in task.state_dict()}
    reasons = {
        "your `Task` must define a method `step(self, batch)`": not has(task, "step"),
        f"`Task.local` must be a tuple of attribute names from {sorted(own)}": type(task.local)
        not in (tuple, list)
        or not own >= {*task.local},
        "your `Task` has nothing to exchange: it needs a trainable parameter outside `local`": all(
            e.slot.is_buffer for e in entries
        ),
        "a shared tensor must be float32 or integer; for lower precision use `torch.autocast`": any(
            e.dtype.is_complex or (e.dtype.is_floating_point and e.dtype != torch.float32)
            for e in entries
        ),
    }
    if reason := next((text for text, holds in reasons.items() if holds), None):
        raise ConfigError(message=reason, at=place)
    shape = _sample_shape(task, place) if has(task, "sample") else ()
    is_image = task.images and len(shape) == 3 and shape[0] in (1, 3) and min(shape[1:]) >= 4
    lines = (
        f"task: code {hashlib.sha256(code.encode()).hexdigest()[:16]}",
        *(f"task: {e.names[0]} of {e.shape}" for e in entries),
    )
    network = TaskNetwork((TaskLayer(task, place, is_image),), lines, made)
    weights = b"".join(values.numpy().tobytes() for values in values_of(task, entries))
    return models.Model(
        name=own_name(label or type(task).__name__.lower(), network.digest()),
        latent=1,
        image_shape=(shape[0], shape[1], shape[2]) if is_image else task.image_shape,
        classes=0,
        generator=network,
        discriminator=Network((Linear(1, 1),)),
        batch_size=task.batch_size,
        learning_rate=0.0,
        outline=lines,
        fingerprint=hashlib.blake2b(weights, digest_size=8).hexdigest(),
        place=place,
        objective=None if is_image else Objective(outputs=(), classifies=False, place=place),
        step="own",
    )


def _sample_shape(task: Task, place: str) -> tuple[int, ...]:
    """Returns the shape of one example from `task.sample`.

    It warns if `sample` uses a network named in `task.local`. Only exchanged weights are loaded for
    sampling, so that network would be untrained.
    """
    tried, shaken = copy_of(task).eval(), copy_of(task).eval()
    with (
        torch.no_grad(),
        blamed("`sample(count)` to return a tensor of `count` examples", place),
    ):
        for name, parameter in shaken.named_parameters():
            parameter.add_(0.1 * (parameter.requires_grad and name.split(".")[0] in task.local))
        with seeded(0):
            first = tried.sample(2)
        with seeded(0):
            second = shaken.sample(2)
        if len(first) != 2:
            raise ValueError(f"sample(2) returned {len(first)} examples")
    if task.local and not torch.allclose(first, second, equal_nan=True):
        line = f"`sample` at {place} seems to use a network in `local`, which will be untrained"
        warnings.warn(line, stacklevel=1)
    return tuple(first.shape[1:])
