"""Trains the copies of a user's `Task`, one for each node of a cohort."""

import random
import zlib
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

import numpy as np
import torch
from torch import Tensor
from torch.utils._pytree import tree_map_only

from p2pgan.errors import ConfigError
from p2pgan.gan.latents import to_device
from p2pgan.gan.modules.attributes import attributes, restored, saved
from p2pgan.gan.modules.state import CPU, seeded, values_of
from p2pgan.gan.modules.task import Task
from p2pgan.gan.modules.task_network import TaskLayer, copy_of, numbers_of, put
from p2pgan.gan.serialisation import packed, unpacked
from p2pgan.gan.tasks import Losses
from p2pgan.gan.training_step import Block, Feed
from p2pgan.user_code import blamed


@contextmanager
def own_randomness(device: torch.device) -> Iterator[Any]:
    """Yields a function that seeds the global generators, and puts them back afterwards."""
    before = random.getstate(), np.random.get_state()  # noqa: NPY002 - transforms draw from it
    with seeded(0) as generator, seeded(0, device) as on_device:

        def seed(*names: object) -> None:
            number = zlib.crc32(repr(names).encode())
            for function in (
                generator.manual_seed,
                on_device.manual_seed,
                random.seed,
                np.random.seed,
            ):
                function(number)

        try:
            yield seed
        finally:
            random.setstate(before[0])
            np.random.set_state(before[1])  # noqa: NPY002


def on_device(batch: Any, device: torch.device) -> Any:
    """Returns a batch with all its tensors on a device."""
    return (
        batch
        if device.type == "cpu"
        else tree_map_only(Tensor, lambda t: to_device(t, device), batch)
    )


def in_range(task: Task, images: Tensor) -> Tensor:
    """Returns a copy of images in [-1, 1], in the task's range."""
    return (images + 1) * ((task.range[1] - task.range[0]) / 2) + task.range[0]


class _Node:
    """One node's task, and its place in its data. Each step is seeded by its number, so resuming
    needs no state of the global generators."""

    def __init__(self, task: Task, name: tuple[int, str], loader: Iterable[Any] | None) -> None:
        self.task, self.name, self.loader = task, name, loader
        self.iterations = self._passes = self._taken = 0
        self.sums: dict[str, list[float]] = defaultdict(list)
        self._batches: Iterator[Any] | None = None
        sampler = getattr(getattr(loader, "batch_sampler", None), "sampler", None)
        self._generators = [getattr(one, "generator", None) for one in (loader, sampler)]
        self._pass_began = saved(self._generators)

    def next(self, seed: Any, place: str) -> Any:
        """Returns the next batch. After a restart it reads the current pass again up to there."""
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
                raise ConfigError(message=f"the data of `{self.name[1]}` has no batch", at=place)
            self._batches, self._passes, self._taken = None, self._passes + 1, 0
            self._pass_began = saved(self._generators)

    def state(self, shared: set[str]) -> dict[str, Any]:
        tensors = {k: v for k, v in self.task.state_dict().items() if k not in shared}
        counts = self.iterations, self._passes, self._taken, self._pass_began, dict(self.sums)
        return {"tensors": saved(tensors), "own": saved(attributes(self.task)), "counts": counts}

    def restore(self, state: dict[str, Any], device: torch.device) -> None:
        self.task.load_state_dict(restored({}, state["tensors"], device), strict=False)
        vars(self.task).update(restored(attributes(self.task), state["own"], device))
        self.iterations, self._passes, self._taken, self._pass_began, sums = state["counts"]
        self.sums, self._batches = defaultdict(list, sums), None


class OwnStep:
    """The task of a cohort whose step is a user's.

    Args:
        loaders: each node's batches; `None`: the run's images and labels.
        every: the iterations of a round.
    """

    def __init__(
        self,
        layer: TaskLayer,
        seed: int,
        loaders: Mapping[str, Iterable[Any] | None],
        every: int,
        device: torch.device,
    ) -> None:
        self._layer, self._every, self._device = layer, every, device
        self._nodes: list[_Node] = []
        with torch.inference_mode(False):
            for node, loader in loaders.items():
                task = copy_of(layer.task).to(device).train()
                task.node = node
                self._nodes.append(_Node(task, (seed, node), loader))

    def train(self, block: Block, feed: Feed, nodes: Sequence[int], iterations: int) -> Losses:
        (index,), layer = nodes, self._layer
        node, rows = self._nodes[index], [tensor[0] for tensor in block.generator.tensors]
        real = [] if node.loader is not None else feed.real
        told = self._steps(node, rows, iterations, iter(real))
        for row, values in zip(rows, values_of(node.task, layer.entries), strict=True):
            row.copy_(values)
        loss_g = next((told[k] for k in ("loss_g", "loss", *told) if k in told), np.nan)
        return Losses(*np.array([[told.get("loss_d", np.nan)], [loss_g]], np.float32))

    def _steps(
        self, node: _Node, rows: list[Tensor], iterations: int, real: Iterator[Any]
    ) -> dict[str, float]:
        task, place, told = node.task, self._layer.place, defaultdict[str, list[float]](list)
        with torch.inference_mode(False), torch.enable_grad(), own_randomness(self._device) as seed:
            put(task, self._layer.entries, rows)
            for _ in range(iterations):
                with blamed("data that can be read, and a `step` that runs", place):
                    if node.loader is None:
                        own = next(real)
                        images = own.images[0].clone()
                        is_image = images.dim() == 4 and task.range != (-1, 1)
                        batch = (
                            in_range(task, images) if is_image else images,
                            own.labels_NB[0].clone(),
                        )
                    else:
                        batch = on_device(node.next(seed, place), self._device)
                    seed(*node.name, node.iterations)
                    for name, value in numbers_of(task.step(batch), place).items():
                        told[name].append(value)
                        node.sums[name].append(value)
                    node.iterations += 1
                    if node.iterations % self._every == 0:
                        task.on_round(node.iterations // self._every, _means(node.sums))
                        node.sums.clear()
        return _means(told)

    def remember(self, node: int) -> bytes:
        """Returns a node's local tensors, optimisers and place in its data."""
        shared = {name for one in self._layer.entries for name in one.names}
        return packed(self._nodes[node].state(shared))

    def recall(self, node: int, state: bytes) -> None:
        """Restores a node's state; only tensors and plain values are read."""
        with (
            torch.inference_mode(False),
            blamed("a saved state that fits the task", self._layer.place),
        ):
            if state:
                self._nodes[node].restore(unpacked(state, CPU), self._device)


def _means(values: Mapping[str, list[float]]) -> dict[str, float]:
    return {name: sum(each) / len(each) for name, each in values.items()}
