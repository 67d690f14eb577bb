"""Runs a user's `Task`: assigns its data to nodes and scores it."""

import math
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, cast

import numpy as np
import torch
from torch import Tensor
from torch.utils._pytree import tree_leaves, tree_map_only

from p2pgan.config.run import RunConfig
from p2pgan.config.scorers import main_metric
from p2pgan.config.values import check
from p2pgan.data.memory import Stream
from p2pgan.errors import ConfigError
from p2pgan.gan.checkpoint import load, with_local
from p2pgan.gan.cohort import Cohort, Trainees
from p2pgan.gan.model import Model
from p2pgan.gan.modules.randomness import own_randomness
from p2pgan.gan.modules.stepping import OwnStep, in_range, on_device
from p2pgan.gan.modules.task import has
from p2pgan.gan.modules.task_network import TaskLayer, layer_of, numbers_of
from p2pgan.gan.scoring.scores import Reference, Scores
from p2pgan.pixels import as_inputs
from p2pgan.plan.images import dealt
from p2pgan.plan.reading import held_images
from p2pgan.plan.scoring import Scoring
from p2pgan.plan.single import LossScoring
from p2pgan.user_code import blamed

if TYPE_CHECKING:
    from p2pgan.plan.loaded import LoadedPlan


class Batch(NamedTuple):
    """A batch for a task, with its number of examples."""

    own: Any
    size: int
    filled: Callable[[], Any] | None = None
    """For a short batch, a function that returns it with examples repeated up to the batch size."""


def example_batches(
    plan: "LoadedPlan", node: str, count: int, *, is_held_out: bool
) -> Iterator[Batch]:
    """Yields all of a node's held-out or training examples, or `count` that are evenly spread."""
    size, data = plan.config.batch_size or 1, plan.dataset
    if plan.streams:
        own = plan.streams.get(node) or next(iter(plan.streams.values()))
        if not own._is_indexed:
            for batch in own.some(size, count, is_held_out=is_held_out):
                tensors = (one for one in tree_leaves(batch) if isinstance(one, Tensor))
                yield Batch(batch, next((len(one) for one in tensors if one.dim()), 1))
            return
        chosen, read = own._indices(is_held_out=is_held_out), own.batch_at
    elif is_held_out or node not in plan.shards:
        chosen = plan.tests.get(node, np.arange(len(data.test_images)))
        read = partial(_read, plan.model, data.test_images, data.held_out_targets)
    else:
        chosen = plan.shards[node]
        read = partial(_read, plan.model, data.images, data.training_targets)
    if len(chosen) > (most := max(count, size)):
        chosen = chosen[np.arange(most) * len(chosen) // most]
    for start in range(0, len(chosen), size):
        part = chosen[start : start + size]
        filled = np.resize(np.roll(chosen, -start), size)
        yield Batch(read(part), len(part), partial(read, filled) if len(part) < size else None)


def _read(model: Model, inputs: np.ndarray, targets: np.ndarray, chosen: np.ndarray) -> Any:
    """Returns the examples at the positions `chosen` as `step` gets them in training."""
    task, x = layer_of(model).task, as_inputs(torch.from_numpy(inputs[chosen]))
    is_rescaled = x.dim() == 4 and task.range != (-1, 1)
    return in_range(task, x) if is_rescaled else x, torch.from_numpy(targets[chosen])


def streams_of(config: RunConfig, nodes: tuple[str, ...]) -> dict[str, Stream]:
    """Returns each node's source of training examples for a user's `Task`.

    The result is empty unless the calling program passed data sets or loaders as `data`.
    """
    given = held_images(config)
    streams = dict(given.streams) if given else {}
    if streams.keys() == {""} and config.data is None:
        check(config.partition == "iid", "partition", "`iid` for a `Task`", config.partition)
        check(
            config.images is None,
            "images",
            "no limit, since a `Task` reads its own data",
            config.images,
        )
        return dict(zip(nodes, streams[""].shared_by(len(nodes)), strict=True))
    if streams.keys() == {""}:
        return dict.fromkeys(nodes, streams[""])
    expected = f"{len(nodes)} data sets, one per node"
    check(len(streams) in (0, len(nodes)), "data", expected, len(streams))
    return dealt(streams, nodes) if streams else {}


def step_of(plan: "LoadedPlan", nodes: Sequence[str]) -> OwnStep:
    """Returns the object that trains `nodes` by calling the `step` of the user's `Task`.

    From now on, `plan` scores and saves these nodes with that object's local states.
    """
    config, layer, batch = plan.config, layer_of(plan.model), plan.config.batch_size or 1
    loaders = {node: plan.streams[node].loader(batch) if plan.streams else None for node in nodes}
    step = OwnStep(layer, config.seed, loaders, plan.exchange_every, config.iterations, plan.device)
    earlier = b""
    if config.start_from is not None and plan.given_vectors:
        earlier = load(Path(config.start_from).expanduser(), plan.model).local
    for index, node in enumerate(nodes):
        if earlier:
            step.start_from(index, earlier)
        plan.local_states[node] = partial(step.remember, index)
    return step


def step_metrics(cohort: Trainees, index: int) -> dict[str, float | None] | None:
    """Returns what a node's `step` has reported in its latest round, for the log."""
    return {**cast(OwnStep, cast(Cohort, cohort).task).metrics(index)} or None


def _metrics(
    scoring: Scoring, vector_P: Tensor, node: str, *, is_held_out: bool = True
) -> tuple[dict[str, float], int]:
    """Returns the metrics of a node's `Task` with the weights `vector_P`, and the examples' count.

    Each is the mean over the node's held-out examples or, without `is_held_out`, its training
    examples. They come from the task's `evaluate`, or else from `step` on a temporary copy.
    """
    plan = cast("LoadedPlan", scoring.plan)
    model = with_local(plan.model, plan.local_state(node))
    layer, device = layer_of(model), scoring.device
    values = [view[0] for view in model.generator.views(vector_P[None].to(device))]
    sums, sizes = defaultdict[str, float](float), defaultdict[str, int](int)
    with torch.inference_mode(False), own_randomness(device) as seed:
        task = layer.loaded(values)
        seed(plan.config.seed, "scores")

        def measure(batch: Any) -> dict[str, float]:
            if not has(task, "evaluate"):
                return _stepped(layer, values, on_device(batch, device), node)
            with torch.no_grad(), blamed("`evaluate` to run without an error", layer.place):
                return numbers_of(task.evaluate(on_device(batch, device)), layer.place)

        with blamed("data that can be read", layer.place):
            for batch in example_batches(
                plan, node, plan.config.score.samples, is_held_out=is_held_out
            ):
                for name, value in _measured(measure, batch).items():
                    sums[name] += value * batch.size
                    sizes[name] += batch.size
    means = {name: total / sizes[name] for name, total in sums.items()}
    return means, max(sizes.values(), default=0)


def _measured(measure: Callable[[Any], dict[str, float]], batch: Batch) -> dict[str, float]:
    """Returns a batch's metrics. A short batch is filled up if the task cannot take it."""
    if batch.filled is None:
        return measure(batch.own)
    with suppress(ConfigError):
        if all(map(math.isfinite, (metrics := measure(batch.own)).values())):
            return metrics
    return measure(batch.filled())


def _stepped(layer: TaskLayer, values: Sequence[Tensor], batch: Any, node: str) -> dict[str, float]:
    """Returns the metrics of one step of a disposable copy of a task."""

    def step(name: str, *, with_optimizers: bool) -> dict[str, float]:
        task, _ = layer._rebuilt(values, with_optimizers=with_optimizers)
        task.node = name
        with torch.enable_grad(), blamed("`step` to run on held-out data", layer.place):
            own = tree_map_only(Tensor, Tensor.clone, batch)  # the step may change it
            return numbers_of(task.step(own), layer.place)

    with suppress(ConfigError):
        return step("", with_optimizers=True)
    # The step may need its node's id, and a scheduler may refuse to step past its end.
    return step(node, with_optimizers=False)


def _loss_in(metrics: Mapping[str, float], place: str) -> float:
    check(bool(metrics), place, "the task's `evaluate` or `step` to return a loss", None)
    loss = metrics[main_metric(metrics)]
    return loss if math.isfinite(loss) else math.nan


class SampleScoring(Scoring):
    """Scores a user's `Task` that generates images: by FID, and by its `evaluate` if it has one."""

    def score(self, vector_P: Tensor, node: str, shared: Reference | None = None) -> Scores:
        scores = super().score(vector_P, node, shared)
        if not has(layer_of(self.plan.model).task, "evaluate"):
            return scores
        return replace(scores, metrics=_metrics(self, vector_P, node)[0])


class MetricScoring(LossScoring):
    """Scores a user's `Task` that generates no images, by a metric that the task reports.

    It uses the metric named `loss`, or else the first one.
    """

    def score(self, vector_P: Tensor, node: str, shared: Reference | None = None) -> Scores:
        del shared
        metrics, count = _metrics(self, vector_P, node)
        return Scores(_loss_in(metrics, self.plan.model.place), math.nan, count, metrics=metrics)

    def vote(self, vector_P: Tensor, voter: str) -> float:
        metrics, _ = _metrics(self, vector_P, voter, is_held_out=False)
        loss = _loss_in(metrics, self.plan.model.place)
        return loss if math.isfinite(loss) else math.inf
