"""Measures a user's metric on the finished runs of a comparison, which it then ranks."""

import math
from collections.abc import Callable, Sequence
from contextlib import suppress
from statistics import fmean
from typing import NamedTuple

import torch
from torch import Tensor

from p2pgan.comparison.read import OWN_METRIC
from p2pgan.config.run import RunConfig
from p2pgan.errors import CheckpointError, ConfigError
from p2pgan.gan.scoring.scores import activations
from p2pgan.pixels import to_float
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.own_code.digest import code_text
from p2pgan.record.rundir import RunDirectory
from p2pgan.results.saved import Run
from p2pgan.seeds import EVERYONE, stream
from p2pgan.user_code import blamed, brought, own_name

MetricFunction = Callable[[Tensor, Tensor, Callable[[Tensor], Tensor]], float | Tensor]
"""`metric(fake, real, features)` rates samples against test images; lower is better. Both are
`(N, C, H, W)` in [-1, 1], and `features(images)` gives the features `(N, F)` that FID uses."""


class Metric(NamedTuple):
    function: MetricFunction
    name: str
    """`own-LABEL-DIGEST`, so that other code is measured anew."""
    place: str


def metric_of(given: MetricFunction | str | None) -> Metric | None:
    """Loads a function or `FILE.py:NAME`, and tries it. Raises `ConfigError` if it is no metric."""
    if given is None:
        return None
    code = brought(given, "--metric")
    if not callable(code.value):
        expected, got = "a function `metric(fake, real, features)`", type(code.value).__name__
        raise ConfigError(expected=expected, got=f"a `{got}`", at=code.place)
    label = code.label if code.label.isidentifier() else "metric"
    return Metric(code.value, own_name(label, code_text(code.value)), code.place)


def check_metric(metric: Metric, plan: LoadedPlan) -> None:
    """Tries the metric on real images, so that a mistake in it costs no training."""
    if plan.model.objective is not None or not plan.scoring.can_score:
        message = "a metric needs a generator of images, and test images"
        raise ConfigError(message=message, at="--metric", hint="a `Task` is ranked by `evaluate`")
    if not math.isfinite(
        value := _rated(metric, plan, plan.scoring.real_images(_count(plan.config)))
    ):
        expected = "`metric(fake, real, features)` to give real images a finite number"
        raise ConfigError(expected=expected, got=f"`{value}`", at=metric.place)


def add_metric(metric: Metric, plan: LoadedPlan, directory: RunDirectory) -> None:
    """Adds the mean over the nodes to a run's summary, and the value of their pooled samples."""
    summary, nodes = directory.read_summary(), plan.scoring.measured_nodes
    run = Run(directory, plan.config)

    def of(some: Sequence[str]) -> float:
        with suppress(CheckpointError):  # it has diverged, or its node has crashed
            images = run.sampler(some, plan.config.seed).finite_images(_count(plan.config))
            return _rated(metric, plan, torch.from_numpy(images))
        return math.nan

    saved = [node for node in run.saved_nodes if node in nodes] or run.saved_nodes[:1]
    found = {"name": metric.name, "mean": fmean([of([node]) for node in saved] or [math.nan])}
    if "together" in summary and saved[1:]:
        found["together"] = of(saved)
    directory.write_summary({**summary, OWN_METRIC: found})


def _count(config: RunConfig) -> int:
    return config.score.final_samples or config.score.samples


def _rated(metric: Metric, plan: LoadedPlan, fake: Tensor) -> float:
    tests, scorer = plan.dataset.test_images, plan.scoring.scorer
    chosen = stream(plan.config.seed, EVERYONE, "quality").permutation(len(tests))[
        : _count(plan.config)
    ]
    real = torch.from_numpy(to_float(tests[chosen]))
    expected = "`metric(fake, real, features)` to return a number"
    with blamed(expected, metric.place), torch.no_grad(), torch.random.fork_rng(devices=[]):
        torch.default_generator.manual_seed(plan.config.seed)
        return float(metric.function(fake, real, lambda images: activations(scorer, images)[1]))
