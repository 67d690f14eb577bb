"""Trains the copies of a user's `Task`, one for each node of a cohort."""

import warnings
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final

import numpy as np
import torch
from torch import Tensor
from torch.utils._pytree import tree_map_only

from p2pgan.devices import to_device
from p2pgan.errors import ConfigError
from p2pgan.gan.modules.attributes import restore_module, restored, saved
from p2pgan.gan.modules.contents import selected_state
from p2pgan.gan.modules.copies import copy_of, in_training, own_randomness
from p2pgan.gan.modules.model import Task, has
from p2pgan.gan.modules.state import CPU, Entry
from p2pgan.gan.modules.task_network import (
    TaskLayer,
    local_state_of,
    moved,
    numbers_of,
    put,
    values_in,
    warn_of_lost,
)
from p2pgan.gan.serialisation import packed, unpacked
from p2pgan.gan.tasks import Losses
from p2pgan.gan.training_step import Block, Feed
from p2pgan.text.wording import names_text
from p2pgan.user_code import blamed

_WATCHED: Final = 32
"""The number of steps within which every trainable parameter should get a gradient."""


def on_device(batch: Any, device: torch.device) -> Any:
    """Returns a batch with all its tensors on a device."""
    return (
        batch
        if device.type == "cpu"
        else tree_map_only(Tensor, lambda t: to_device(t, device), batch)
    )


def in_range(task: Task, images: Tensor) -> Tensor:
    """Returns a copy of images rescaled from [-1, 1] to the task's pixel range."""
    return (images + 1) * ((task.range[1] - task.range[0]) / 2) + task.range[0]


class _Node:
    """Holds one node's copy of the user's `Task`, and its position in its data loader.

    Each step is seeded by its number, so resuming needs no state of the global random generators.
    """

    def __init__(self, task: Task, name: tuple[int, str], loader: Iterable[Any] | None) -> None:
        self.task, self.name, self.loader = task, name, loader
        self.iterations = self._passes = self._taken = 0
        self.sums: dict[str, list[float]] = defaultdict(list)
        self.means: dict[str, float] = {}
        """The mean of each metric over the last finished round."""
        self._batches: Iterator[Any] | None = None
        sampler = getattr(getattr(loader, "batch_sampler", None), "sampler", None)
        self._generators = [getattr(one, "generator", None) for one in (loader, sampler)]
        self._pass_began = saved(self._generators)

    def next(self, seed: Any, place: str) -> Any:
        """Returns the next batch. After a resume it skips the batches already used in this
        epoch."""
        assert self.loader is not None
        while True:
            skipped = 0
            if self._batches is None:
                restored(self._generators, self._pass_began, CPU)
                seed(*self.name, "pass", self._passes)
                self._batches, skipped = iter(self.loader), self._taken
            for number in range(self._taken - skipped, self._taken + 1):
                seed(*self.name, "batch", self._passes, number)
                batch = next(self._batches, None)
            if batch is not None:
                self._taken += 1
                return batch
            if not self._taken:
                message = f"the data loader of node `{self.name[1]}` yields no batches"
                raise ConfigError(message=message, at=place)
            self._batches, self._passes, self._taken = None, self._passes + 1, 0
            self._pass_began = saved(self._generators)

    @property
    def counts(self) -> tuple[Any, ...]:
        return self.iterations, self._passes, self._taken, self._pass_began, dict(self.sums)

    def go_on_from(self, counts: Sequence[Any]) -> None:
        self.iterations, self._passes, self._taken, self._pass_began, sums = counts
        self.sums, self._batches = defaultdict(list, sums), None


class OwnStep:
    """Trains each node by calling `step` on its own copy of a user's `Task`.

    Args:
        loaders: each node's batches; `None` uses the run's images and labels.
        every: the number of iterations between two weight exchanges.
        total: the number of iterations in the whole run.
    """

    def __init__(
        self,
        layer: TaskLayer,
        seed: int,
        loaders: Mapping[str, Iterable[Any] | None],
        every: int,
        total: int,
        device: torch.device,
    ) -> None:
        self._layer, self._every, self._device = layer, every, device
        self._nodes: list[_Node] = []
        with torch.inference_mode(False):
            for node, loader in loaders.items():
                task = in_training(moved(copy_of(layer.task), layer.entries, device))
                task.node = node
                self._nodes.append(_Node(task, (seed, node), loader))
        self._idle: dict[str, Any] = {}
        self._busy: set[str] = set()
        self._watched, self._watched_max = 0, min(total, _WATCHED)
        if self._nodes:
            self._watch_gradients(self._nodes[0].task)

    def train(self, block: Block, feed: Feed, nodes: Sequence[int], iterations: int) -> Losses:
        (index,), layer = nodes, self._layer
        node, rows = self._nodes[index], [tensor[0] for tensor in block.generator.tensors]
        real = [] if node.loader is not None else feed.real
        metrics = self._steps(node, rows, iterations, iter(real))
        if not (metrics or layer.is_image or has(node.task, "evaluate")):
            message = (
                "cannot score your `Task`: its `step` returns no loss and it has no `evaluate`"
            )
            raise ConfigError(message=message, at=layer.place, hint="return the loss from `step`")
        self._watched += iterations * (index == 0)
        if self._idle and self._watched >= self._watched_max:
            self._warn_of_idle(self._watched)
        for row, values in zip(rows, values_in(node.task, layer.entries, layer.place), strict=True):
            row.copy_(values)
        loss_g = next((metrics[k] for k in ("loss_g", "loss", *metrics) if k in metrics), np.nan)
        return Losses(*np.array([[metrics.get("loss_d", np.nan)], [loss_g]], np.float32))

    def _steps(
        self, node: _Node, rows: list[Tensor], iterations: int, real: Iterator[Any]
    ) -> dict[str, float]:
        task, place, metrics = node.task, self._layer.place, defaultdict[str, list[float]](list)
        returned: list[Any] = []  # read later, because reading blocks on a GPU
        with torch.inference_mode(False), torch.enable_grad(), own_randomness(self._device) as seed:
            put(task, self._layer.entries, rows)
            for left in reversed(range(iterations)):
                with blamed("data loading and `step` to run without an error", place):
                    batch = self._batch(node, seed, real)
                    seed(*node.name, node.iterations)
                    returned.append(tree_map_only(Tensor, _value, task.step(batch)))
                    node.iterations += 1
                    if left and node.iterations % self._every:
                        continue
                    for name, value in (p for r in returned for p in numbers_of(r, place).items()):
                        metrics[name].append(value)
                        node.sums[name].append(value)
                    returned.clear()
                    if node.iterations % self._every == 0:
                        node.means = _means(node.sums)
                        task.on_round(node.iterations // self._every, dict(node.means))
                        node.sums.clear()
        return _means(metrics)

    def _batch(self, node: _Node, seed: Any, real: Iterator[Any]) -> Any:
        if node.loader is not None:
            return on_device(node.next(seed, self._layer.place), self._device)
        own = next(real)
        images = own.images[0].clone()
        is_image = images.dim() == 4 and node.task.range != (-1, 1)
        return in_range(node.task, images) if is_image else images, own.labels_NB[0].clone()

    def _watch_gradients(self, task: Task) -> None:
        """Records which parameters of a task get a gradient, until `_warn_of_idle` is called."""
        for name, parameter in task.named_parameters():
            if parameter.requires_grad and not torch.nn.parameter.is_lazy(parameter):
                self._idle[name] = parameter.register_hook(partial(self._got_gradient, name))  # type: ignore[no-untyped-call]

    def _got_gradient(self, name: str, _: Tensor) -> None:
        self._busy.add(name)

    def _warn_of_idle(self, steps: int) -> None:
        for handle in self._idle.values():
            handle.remove()
        first, now = (
            dict(one.named_parameters()) for one in (self._layer.task, self._nodes[0].task)
        )
        without_gradient = (name for name in self._idle if name not in self._busy and name in now)
        # A step may change a parameter without a gradient, as for an average of weights.
        if idle := [name for name in without_gradient if _is_unchanged(first[name], now[name])]:
            at, hint = self._layer.place, "freeze the parameters that `step` should not train"
            line = (
                f"{names_text(idle)} of the task at {at} got no gradient in {steps} steps; {hint}"
            )
            warnings.warn(line, stacklevel=1)
        self._idle.clear()

    def publish(self, node: int, averages: Mapping[int, Entry], rows: Sequence[Tensor]) -> None:
        """Replaces a node's shared parameters in `rows` by the local moving averages of them."""
        averages = {place: one for place, one in averages.items() if not one.slot.is_buffer}
        values = values_in(self._nodes[node].task, [*averages.values()], self._layer.place)
        for place, average in zip(averages, values, strict=True):
            rows[place].copy_(average)

    def follow(self, node: int, averages: Mapping[int, Entry], rows: Sequence[Tensor]) -> None:
        """Sets a node's local moving averages to the shared tensors that they follow."""
        put(self._nodes[node].task, [*averages.values()], [rows[place] for place in averages])

    def metrics(self, node: int) -> dict[str, float]:
        """Returns the means of what `step` returned in a node's latest round, by name."""
        return _means(self._nodes[node].sums) or self._nodes[node].means

    def remember(self, node: int) -> bytes:
        """Serializes a node's local state, which is all that its vector does not hold.

        That includes its local tensors, its optimizers and its position in its data.
        """
        own = self._nodes[node]
        return packed(local_state_of(self._layer, own.task) | {"counts": own.counts})

    def recall(self, node: int, state: bytes) -> None:
        """Restores a node's task from the result of `remember`, without unpickling any code."""
        if state:
            self._nodes[node].go_on_from(self._restore(node, state, with_optimizers=True))

    def start_from(self, node: int, state: bytes) -> None:
        """Gives a node the local state of an earlier run, but new optimizers and schedulers."""
        self._restore(node, state, with_optimizers=False)

    def _restore(self, node: int, state: bytes, *, with_optimizers: bool) -> Any:
        """Restores the attributes of a node's task, and returns the saved counts."""
        own, place = self._nodes[node], self._layer.place
        with torch.inference_mode(False), blamed("a saved state that fits the task", place):
            kept = unpacked(state, CPU)
            states = kept["modules"]
            if not with_optimizers:  # a new run has the settings of its own code
                constant = {*kept.get("constant", ())}
                states = selected_state(states, lambda name: name not in constant)
            lost = restore_module(own.task, states, self._device, with_optimizers=with_optimizers)
        own.task.node = own.name[1]
        warn_of_lost(lost, place)
        return kept["counts"]


def _is_unchanged(first: Tensor, now: Tensor) -> bool:
    return first.shape == now.shape and torch.allclose(first, now.to(first))


def _value(tensor: Tensor) -> Tensor:
    return tensor.detach().clone()


def _means(values: Mapping[str, list[float]]) -> dict[str, float]:
    return {name: sum(each) / len(each) for name, each in values.items()}
