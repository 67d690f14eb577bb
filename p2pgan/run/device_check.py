"""Trains a few steps on a device and on the CPU, to see that they agree and how fast they are."""

import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan import optional
from p2pgan.config.run import RunConfig
from p2pgan.data.images.arrays import ArrayPart
from p2pgan.data.memory import hold
from p2pgan.gan.models import model
from p2pgan.run.defaults import with_settings
from p2pgan.run.prepare import prepare

_TRIALS: Final = (
    ("mlp-digits", "float32"),
    ("cnn-mnist-small", "float32"),
    ("pixel-64", "float32"),
    ("pixel-64", "bfloat16"),
)
_STEPS: Final = 3


class Trial(NamedTuple):
    """The result of training one model on the device and on the CPU."""

    name: str
    agreement: float
    """The cosine similarity of the generator's updates on the device and on the CPU in float32."""
    per_s: float
    cpu_per_s: float


def trials(device: str) -> Iterator[Trial]:
    """Trains a few test models on `device` and on the CPU, and yields a comparison for each.

    Raises:
        ConfigError: if there is no such device.
    """
    for name, precision in _TRIALS:
        change_P, per_s = _trained(name, device, {"train.precision": precision})
        wanted_P, cpu_per_s = _trained(name, "cpu", {})
        agreement = float(torch.cosine_similarity(change_P, wanted_P, dim=0))
        yield Trial(f"{name}, {precision}", agreement, per_s, cpu_per_s)


def _trained(name: str, device: str, more: dict[str, str]) -> tuple[Tensor, float]:
    """Trains the model `name` for a few steps on random images, with the extra settings `more`.

    Returns the change in the generator's flat weights, and the speed in iterations per second.
    """
    pair = model(name)
    images = np.random.default_rng(0).integers(256, size=(200, *pair.image_shape), dtype=np.uint8)
    held = hold({"": [ArrayPart(images, ())]})
    settings = {"model": name, "dataset": held.name, "algorithm": "centralised", "device": device}
    # Adam would turn the rounding of a tiny gradient into a whole step.
    settings |= {"train.optimizer": "sgd", "score.scorer": "random", **more}
    plan = prepare(with_settings(RunConfig(), settings), Path())
    cohort, trained = plan.cohort(plan.nodes), pair.generator.parameters
    if pair.sites:  # its warm-up would leave the discriminator out
        optional.site_steps.skip_warm_up(pair, cohort)
    before_P = cohort.vectors["G"][0, :trained].clone()
    cohort.train(_STEPS)
    change_P, start_s = (cohort.vectors["G"][0, :trained] - before_P).cpu(), time.perf_counter()
    cohort.train(_STEPS)  # it returns losses, and so waits for the device
    return change_P, _STEPS / (time.perf_counter() - start_s)
