"""Runs a user's `Task`: assigns its data to nodes and scores it."""

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, cast

import numpy as np
import torch
from torch import Tensor

from p2pgan.config.run import RunConfig
from p2pgan.config.values import check
from p2pgan.data.streams import Stream, whole_batches
from p2pgan.gan.modules.stepping import OwnStep, in_range, on_device, own_randomness
from p2pgan.gan.modules.task import Task, has
from p2pgan.gan.modules.task_network import TaskNetwork, numbers_of
from p2pgan.gan.scoring.scores import Reference, Scores
from p2pgan.pixels import as_inputs
from p2pgan.run.experiment import Experiment
from p2pgan.run.images import dealt, held_images
from p2pgan.run.scoring import Scoring
from p2pgan.run.single import LossScoring
from p2pgan.user_code import blamed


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


def step_of(plan: Experiment, nodes: Sequence[str]) -> OwnStep:
    """Returns the object that trains `nodes` by calling the `step` of the user's `Task`."""
    (layer,), batch = cast(TaskNetwork, plan.model.generator).layers, plan.config.batch_size or 1
    loaders = {node: plan.streams[node].loader(batch) if plan.streams else None for node in nodes}
    return OwnStep(
        layer, plan.config.seed, loaders, plan.exchange_every, plan.config.iterations, plan.device
    )


def _batches(scoring: Scoring, task: Task, node: str, *, is_held_out: bool) -> Iterator[Any]:
    plan, data = cast(Experiment, scoring.plan), scoring.dataset
    batch, count = plan.config.batch_size or 1, plan.config.score.samples
    if plan.streams:
        own = plan.streams.get(node) or next(iter(plan.streams.values()))
        yield from own.some(batch, count, is_held_out=is_held_out)
        return
    chosen, arrays = scoring.shards.get(node), (data.images, data.training_targets)
    if is_held_out or chosen is None:
        chosen, arrays = scoring.tests.get(node), (data.test_images, data.held_out_targets)
    chosen = np.arange(len(arrays[0])) if chosen is None else chosen
    inputs, targets = (
        torch.from_numpy(one[whole_batches(chosen[:count], batch)]) for one in arrays
    )
    inputs = in_range(task, as_inputs(inputs)) if inputs.dtype == torch.uint8 else inputs
    yield from zip(torch.split(inputs, batch), torch.split(targets, batch), strict=True)


def _metrics(
    scoring: Scoring, vector_P: Tensor, node: str, *, is_held_out: bool = True
) -> dict[str, float]:
    """Returns the metrics of a user's `Task` with the flat weights `vector_P`, by name.

    Each is the mean over batches of the node's held-out data or, without `is_held_out`, its
    training data. They come from the task's `evaluate`, or else from `step` on a temporary copy.
    """
    network, by_name = (
        cast(TaskNetwork, scoring.plan.model.generator),
        defaultdict[str, list[float]](list),
    )
    (layer,), values = (
        network.layers,
        [view[0] for view in network.views(vector_P[None].to(scoring.device))],
    )
    with torch.inference_mode(False), own_randomness(scoring.device) as seed:
        task = layer.loaded(values)
        seed(scoring.plan.config.seed, "scores")
        with blamed("data that can be read, and a task that takes it", layer.place):
            for batch in _batches(scoring, task, node, is_held_out=is_held_out):
                with torch.set_grad_enabled(not has(task, "evaluate")):
                    measure = (
                        task.evaluate
                        if has(task, "evaluate")
                        else layer.loaded(values).train().step
                    )
                    metrics = measure(on_device(batch, scoring.device))
                for name, value in numbers_of(metrics, layer.place).items():
                    by_name[name].append(value)
    return {name: sum(each) / len(each) for name, each in by_name.items()}


def _loss_in(metrics: Mapping[str, float], place: str) -> float:
    check(bool(metrics), place, "the task's `evaluate` or `step` to return a loss", None)
    loss = metrics.get("loss", next(iter(metrics.values())))
    return loss if math.isfinite(loss) else math.nan


class SampleScoring(Scoring):
    """Scores a user's `Task` that generates images: by FID, and by its `evaluate` if it has one."""

    def score(self, vector_P: Tensor, node: str, shared: Reference | None = None) -> Scores:
        scores = super().score(vector_P, node, shared)
        if not has(cast(TaskNetwork, self.plan.model.generator).layers[0].task, "evaluate"):
            return scores
        return replace(scores, metrics=_metrics(self, vector_P, node))


class MetricScoring(LossScoring):
    """Scores a user's `Task` that generates no images, by a metric that the task reports.

    It uses the metric named `loss`, or else the first one.
    """

    def score(self, vector_P: Tensor, node: str, shared: Reference | None = None) -> Scores:
        del shared
        metrics = _metrics(self, vector_P, node)
        return Scores(
            _loss_in(metrics, self.plan.model.place), math.nan, self._samples, metrics=metrics
        )

    def vote(self, vector_P: Tensor, voter: str) -> float:
        loss = _loss_in(_metrics(self, vector_P, voter, is_held_out=False), self.plan.model.place)
        return loss if math.isfinite(loss) else math.inf
