"""Runs a user's `Task` or single network: checks its data, assigns it to nodes and scores it."""

import math
import warnings
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple, TypeGuard, cast

import numpy as np
import torch
from torch import Tensor
from torch.utils._pytree import tree_leaves, tree_map_only

from p2pgan import image_product
from p2pgan.config.run import RunConfig
from p2pgan.config.scorers import main_metric
from p2pgan.config.values import check
from p2pgan.data.datasets import FOLDER, SITES, Dataset
from p2pgan.data.examples import Examples, read_examples
from p2pgan.data.memory import Stream
from p2pgan.errors import ConfigError, DataError
from p2pgan.gan.checkpoint import load, with_local
from p2pgan.gan.cohort import Cohort, Trainees
from p2pgan.gan.losses import Objective
from p2pgan.gan.model import Model
from p2pgan.gan.modules.copies import own_randomness
from p2pgan.gan.modules.learner import Outputs
from p2pgan.gan.modules.model import has
from p2pgan.gan.modules.stepping import OwnStep, in_range, on_device
from p2pgan.gan.modules.task_network import TaskLayer, layer_of, numbers_of
from p2pgan.gan.scoring.scores import Reference, Scores
from p2pgan.pixels import as_inputs, to_float
from p2pgan.plan.images import dealt
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.plan import Plan
from p2pgan.plan.reading import held_images
from p2pgan.plan.scoring import AT_ONCE, LossScoring, Scoring
from p2pgan.user_code import blamed

TRIED: Final = 7
"""The number of examples on which the loss is tested before training."""


def check_examples(model: Model, data: Dataset) -> None:
    """Raises a `DataError` if the inputs or targets do not fit a non-GAN model and its loss."""
    objective, shape, wanted = model.objective, data.images.shape[1:], model.image_shape
    assert objective is not None
    if not len(data.images) or model.step:
        return

    def refuse(expected: str, got: str, hint: str = "") -> None:
        raise DataError(expected=expected, got=got, at=f"data, with {model.place}", hint=hint)

    if wanted not in (shape, (math.prod(shape),)):
        hint = f"pass `input_shape={shape}` to `p2pgan.Learner`" if model.outline else ""
        refuse(f"inputs of shape {wanted} for `{model.name}`", f"shape {shape}", hint)
    if _lacks_targets(data):
        if objective.classifies or not model.outline:
            refuse("labels or targets", "images without classes", "give each class a subfolder")
        return  # `with_own_targets` checks them
    is_alone = data.targets is not None and np.array_equal(data.targets, data.images)
    if is_alone and (objective.classifies or _needs_other_targets(objective, shape)):
        refuse("inputs and targets, `(x, y)`", "inputs alone")
    if objective.classifies and data.targets is not None and not _are_labels(objective, data):
        hint = (
            "for regression, pass `loss=nn.MSELoss()` to `p2pgan.Learner`; to leave out a negative "
            "label, pass `loss=nn.CrossEntropyLoss(ignore_index=...)`"
        )
        refuse("an integer label of 0 or more for each example", "other targets", hint)
    if objective.classifies and data.classes > objective.outputs[0]:
        refuse(f"at most {objective.outputs[0]} classes, one per network output", f"{data.classes}")
    targets = torch.from_numpy(data.training_targets[np.arange(TRIED) % len(data.images)])
    outputs = torch.full((TRIED, *objective.outputs), 0.5)
    is_squeezed = outputs.shape != targets.shape and outputs.numel() == targets.numel()
    if is_squeezed and not objective.classifies:
        hint = "reshape the targets or the outputs; the loss would otherwise broadcast them"
        got = f"shape {tuple(targets.shape[1:])}"
        refuse(f"targets of shape {objective.outputs}, like the network's outputs", got, hint)
    objective.gradient(outputs[None], targets[None])


def _are_labels(objective: Objective, data: Dataset) -> bool:
    """Returns whether every target is one of the classes, or a label that the loss ignores."""
    ignored = getattr(objective.function, "ignore_index", None)
    if ignored is None or ignored >= 0:
        return False
    known = [ignored, *range(objective.outputs[0])]
    return all(
        targets.ndim == 1 and targets.dtype.kind == "i" and np.isin(targets, known).all()
        for targets in (data.training_targets, data.held_out_targets)
    )


def _lacks_targets(data: Dataset) -> bool:
    return data.targets is None and data.classes < 2 and not data.class_names


def _needs_other_targets(objective: Objective, inputs: tuple[int, ...]) -> bool:
    """Returns whether a loss reads its targets, although they are not shaped like the outputs."""
    if math.prod(objective.outputs) == math.prod(inputs):
        return False
    outputs, targets = torch.full((TRIED, *objective.outputs), 0.5), torch.zeros(TRIED, *inputs)
    if isinstance(objective.function, Outputs):  # it picks among them
        return False
    with suppress(ConfigError), warnings.catch_warnings(action="ignore"):
        return not objective.value(outputs, targets).equal(objective.value(outputs, targets + 1))
    return True


def with_own_targets(model: Model, data: Dataset) -> Dataset:
    """Returns `data`, with the images as their own targets if they have no classes."""
    assert model.objective is not None
    if model.step or not len(data.images) or not _lacks_targets(data):
        return data
    shape = data.images.shape[1:]
    if math.prod(model.objective.outputs) == math.prod(shape):
        shape = model.objective.outputs
    elif _needs_other_targets(model.objective, shape):
        at, hint = f"data, with {model.place}", "give each class a subfolder"
        raise DataError(
            expected="labels or targets", got="images without classes", at=at, hint=hint
        )
    targets, tests = (to_float(one).reshape(-1, *shape) for one in (data.images, data.test_images))
    return replace(data, targets=targets, test_targets=tests)


def completed(model: Model, config: RunConfig) -> Model:
    """Completes a learner that noise could not try, with the first inputs among a run's arrays."""
    assert model.completion is not None
    held, (kind, _, path) = held_images(config), config.dataset.partition(":")
    site: object = None
    if held is not None:
        site = next(iter(held.sites.values()))
    elif config.data is not None or kind == FOLDER:
        site = Path(config.data or path).expanduser()
    elif kind == SITES:
        site = image_product.site_places(Path(path).expanduser())[0][1]
    if isinstance(site, Path):
        site = read_examples(site)
    inputs = torch.tensor(site.inputs[:AT_ONCE]) if isinstance(site, Examples) else None
    return model.completion.from_data(inputs)


class TaskBatch(NamedTuple):
    """A batch for a task, with its number of examples."""

    own: Any
    size: int
    filled: Callable[[], Any] | None = None
    """For a short batch, a function that returns it with examples repeated up to the batch size."""


def example_batches(
    plan: LoadedPlan, node: str, count: int, *, is_held_out: bool
) -> Iterator[TaskBatch]:
    """Yields all of a node's held-out or training examples, or `count` that are evenly spread."""
    size, data = plan.config.batch_size or 1, plan.dataset
    if plan.streams:
        own = plan.streams.get(node) or next(iter(plan.streams.values()))
        if not own._is_indexed:
            for batch in own.some(size, count, is_held_out=is_held_out):
                tensors = (one for one in tree_leaves(batch) if isinstance(one, Tensor))
                yield TaskBatch(batch, next((len(one) for one in tensors if one.dim()), 1))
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
        yield TaskBatch(read(part), len(part), partial(read, filled) if len(part) < size else None)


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


def step_of(plan: LoadedPlan, nodes: Sequence[str]) -> OwnStep:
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
    return {**_step_in(cohort).metrics(index)} or None


def has_averages(plan: Plan) -> TypeGuard[LoadedPlan]:
    return isinstance(plan, LoadedPlan) and bool(plan.averages)


def publish_averages(plan: Plan, cohort: Trainees, index: int) -> None:
    """Replaces the weights of a node's `Task` by its local moving averages, for the last step."""
    if has_averages(plan):
        _step_in(cohort).publish(index, plan.averages, _rows(plan, cohort, index))


def follow_last_step(plan: Plan, cohort: Trainees, index: int) -> None:
    """Gives the local moving averages of a node's `Task` the weights of the last step."""
    if has_averages(plan):
        _step_in(cohort).follow(index, plan.averages, _rows(plan, cohort, index))


def _step_in(cohort: Trainees) -> OwnStep:
    return cast(OwnStep, cast(Cohort, cohort).task)


def _rows(plan: Plan, cohort: Trainees, index: int) -> list[Tensor]:
    return [view[index] for view in plan.model.generator.views(cohort.vectors["G"].detach())]


def _metrics(
    scoring: Scoring, vector_P: Tensor, node: str, *, is_held_out: bool = True
) -> tuple[dict[str, float], int]:
    """Returns the metrics of a node's `Task` with the weights `vector_P`, and the examples' count.

    Each is the mean over the node's held-out examples or, without `is_held_out`, its training
    examples. They come from the task's `evaluate`, or else from `step` on a temporary copy.
    """
    plan = cast(LoadedPlan, scoring.plan)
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


def _measured(measure: Callable[[Any], dict[str, float]], batch: TaskBatch) -> dict[str, float]:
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


class TaskPlan(LoadedPlan):
    """A run in which a user's `Task` trains and scores the nodes."""

    def _task(self, nodes: Sequence[str]) -> OwnStep:
        return step_of(self, nodes)

    def _scoring_class(self) -> type[Scoring]:
        return MetricScoring if self.model.objective else SampleScoring


def plan_class(model: Model) -> type[LoadedPlan]:
    return TaskPlan if model.step == "own" else LoadedPlan
