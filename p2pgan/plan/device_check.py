"""Tries a device against the CPU: whether it agrees, has room for a run, and how fast it is."""

import dataclasses
import gc
import math
import time
from collections.abc import Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import config_from, with_settings
from p2pgan.data.arrays import ArrayPart
from p2pgan.data.memory import hold
from p2pgan.devices import to_device
from p2pgan.errors import P2PGanError, out_of_memory
from p2pgan.gan.cohort import Cohort
from p2pgan.gan.hardware import has_bfloat16, products_in
from p2pgan.gan.latents import images
from p2pgan.gan.models import model
from p2pgan.gan.optimizers import Adam
from p2pgan.mixing.averaging import Incoming, merge
from p2pgan.plan.gpus import Placement, found, without_gpu
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.settling import basis_of, settled
from p2pgan.user_code import is_own

_TRIALS: Final = (
    ("mlp-digits", "float32"),
    ("cnn-mnist-small", "float32"),
    ("joint-64", "float32"),
    ("joint-64", "bfloat16"),
)
_STEPS, _TRIES = 2, 5
"""The steps that are compared, and how often they are repeated until the generator has changed.
Each step of the default model multiplies rounding by about two, and three can fail a sound GPU."""

_SHAKE: Final = 0.02

_GENERAL_MODEL: Final = "cnn-mnist-small"
"""Stands in for a model that cannot be compared on random images, such as a user's own."""

_SIDE_MAX, _IMAGES, _BATCH = 32, 24, 4
"""The size of the check before training, which the CPU must compute within seconds."""

_STEP_ERROR_MAX: Final = 0.3
"""The relative error allowed in a few steps, which magnify rounding. It is a cosine of 0.95."""

_ERROR_MAX: Final = 2e-3
"""The relative error allowed in one pass in float32, whose rounding is a hundredth of that."""

_ROUNDED_ERROR_MAX, _ROUNDED_STEP_ERROR_MAX = 0.02, 0.9
"""The same for a product and for a few steps in bfloat16. Its rounding can turn the steps a long
way, so they need only lead in the same general direction."""


class Trial(NamedTuple):
    """The result of training one model on the device and on the CPU."""

    name: str
    agreement: float
    """The cosine similarity of the generator's changes on the device and on the CPU in float32."""
    per_s: float
    cpu_per_s: float
    fault: str = ""
    """Why a run of this model would not trust the device."""


def trials(device: str, *, has_pretrained: bool = True) -> Iterator[Trial]:
    """Trains a few test models on `device` and on the CPU, and yields a comparison for each.

    The default model for own images is among them, if the machine `has_pretrained` weights.

    Raises:
        ConfigError: if there is no such device, or the pretrained weights are missing.
    """
    config_from({"device": device}, at="--device")  # it refuses what names no device
    for name, precision in _TRIALS:
        if model(name).kind.is_pretrained and not has_pretrained:
            continue
        title, config = f"{name}, {precision}", {"model": name, "train.precision": precision}
        if fault := fault_of(found(device), with_settings(RunConfig(), config)):
            yield Trial(title, math.nan, math.nan, math.nan, fault)
            continue
        change, per_s = _trained(name, device, {"train.precision": precision})
        wanted, cpu_per_s = _trained(name, "cpu", {})
        agreement = float(torch.cosine_similarity(change, wanted, dim=0))
        yield Trial(title, agreement, per_s, cpu_per_s)


def _trained(name: str, device: str, more: dict[str, str]) -> tuple[Tensor, float]:
    """Trains the model `name` for a few steps on random images, with the extra settings `more`.

    Returns the change in the generator (`Family.probe`), and the speed in iterations per second.
    """
    cohort, change = _steps(_on(found(device), _plan(name, 200, more)))
    start_s = time.perf_counter()
    cohort.train(_STEPS)  # it returns losses, and so waits for the device
    return change, _STEPS / (time.perf_counter() - start_s)


def _plan(name: str, count: int, more: Mapping[str, object]) -> LoadedPlan:
    """Returns a run of one node with `count` random images, on the CPU."""
    pair = model(name)
    pixels = np.random.default_rng(0).integers(256, size=(count, *pair.image_shape), dtype=np.uint8)
    held = hold({"": [ArrayPart(pixels, ())]})
    settings = {"model": name, "dataset": held.name, "algorithm": "centralised", "device": "cpu"}
    # Adam would turn the rounding of a tiny gradient into a whole step.
    if not pair.kind.traits.has_own_optimizer:
        settings["train.optimizer"] = "sgd"
    config = with_settings(RunConfig(), {**settings, "score.scorer": "random", **more})
    return settled(basis_of(config, Path()))


def _on(device: torch.device, plan: LoadedPlan, more: Mapping[str, object] = {}) -> LoadedPlan:
    """Returns a copy of a run on a device that has not been checked, with other settings."""
    config = with_settings(plan.config, more)
    return dataclasses.replace(plan, config=config, placement=Placement(device))


def _steps(plan: LoadedPlan) -> tuple[Cohort, Tensor]:
    """Trains a few steps, and returns the nodes and the change in their generators."""
    cohort, family = plan.cohort(plan.nodes), plan.model.family
    family.skip_warm_up(cohort)  # it would leave the discriminator out
    # A new generator may make one image of all latents, and rounding then decides its first step.
    count = plan.model.generator.parameters
    shaken_P = np.random.default_rng(0).normal(0, _SHAKE, count).astype(np.float32)
    cohort.vectors["G"][:, :count] += to_device(shaken_P, plan.device)

    def probed() -> Tensor:
        return torch.cat([*map(family.probe, cohort.vectors["G"])])

    before = probed()
    for _ in range(_TRIES):  # a generator may be a moving average that is updated only now and then
        cohort.train(_STEPS)
        if (change := probed() - before).any():
            break
    return cohort, change


# -- the check before training ---------------------------------------------------------------------


def fault_of(device: torch.device, config: RunConfig) -> str:
    """Returns what a device gets wrong in a small run like that of `config`, or an empty string.

    Raises:
        P2PGanError: if that run fails on the CPU too, as without pretrained weights.
    """
    kind, name = model_kind(config.model), config.model or _GENERAL_MODEL
    if kind.side and not kind.traits.is_private:
        side, slots = max(min(kind.side, _SIDE_MAX), kind.traits.side_min), min(kind.slots, 1)
        name = dataclasses.replace(kind, side=side, slots=slots, mask_labels=0).name
    elif kind.traits.is_private or is_own(name) or model(name).objective is not None:
        name = _GENERAL_MODEL
    return _fault(device, name, config.train.precision)


@cache
def _fault(device: torch.device, name: str, precision: str) -> str:
    # A GPU trains several nodes of an ordinary GAN in one batch, with other kernels than for one.
    nodes = {} if model(name).sites else {"algorithm": "standalone", "nodes": 2}
    plan = _plan(name, _IMAGES, {"batch_size": _BATCH, **nodes})
    cohort, change = _steps(plan)
    trained_P = cohort.vectors["G"][0].clone()
    passes = {"a merge": _merged, "a sample": _sampled, "a score": _features}
    passes["a step of Adam"] = _adam_step
    wanted = {part: compute(plan, trained_P) for part, compute in passes.items()}
    part = "a training step"
    try:
        there, errors = _on(device, plan), {}
        errors[part] = _error(_steps(there)[1], change), _STEP_ERROR_MAX
        for part, compute in passes.items():
            errors[part] = _error(compute(there, trained_P.to(device)), wanted[part]), _ERROR_MAX
        if precision == "bfloat16" and has_bfloat16(device):
            part, exact = "a product in bfloat16", _products(plan.device, torch.float32)
            errors[part] = _error(_products(device, torch.bfloat16), exact), _ROUNDED_ERROR_MAX
            part = "a training step in bfloat16"
            rounded = _on(device, plan, {"train.precision": precision})
            errors[part] = _error(_steps(rounded)[1], change), _ROUNDED_STEP_ERROR_MAX
    except Exception as error:  # noqa: BLE001 - the CPU has just done the same
        return f"{part} fails with {_described(error)}"
    for part, (size, most) in errors.items():
        if not math.isfinite(size):
            return f"{part} gives numbers that are not finite"
        if size > most:
            return f"{part} differs from that of the CPU by {size:.1%}"
    return ""


def _merged(plan: LoadedPlan, trained_P: Tensor) -> Tensor:
    own_P = plan.first_vectors["G"].to(plan.device, copy=True)
    merge(own_P, [Incoming(trained_P, 1.0), Incoming(trained_P.flip(0), 2.0)])
    return own_P


def _adam_step(plan: LoadedPlan, trained_P: Tensor) -> Tensor:
    """Returns Adam's change for a fixed gradient, since the training steps are taken without it."""
    change_P, mean_P = torch.zeros_like(trained_P), trained_P.flip(0)
    moments = [mean_P], [1 + mean_P.square()]
    Adam(0.1, 0.5, 0.9).step([change_P], [trained_P.clone()], moments, [trained_P.new_full((), 3)])
    return change_P


def _products(device: torch.device, dtype: torch.dtype) -> Tensor:
    """Returns a convolution and then a matrix product of fixed values."""
    rng = np.random.default_rng(0)
    maps, filters, matrix = (
        to_device(rng.standard_normal(shape, np.float32), device).to(dtype)
        for shape in ((4, 16, 8, 8), (16, 16, 3, 3), (6, 8))
    )
    return (torch.conv2d(maps, filters) @ matrix).float()


def _sampled(plan: LoadedPlan, trained_P: Tensor) -> Tensor:
    with products_in("float32"):
        return images(plan.model, trained_P, _BATCH, np.random.default_rng(0))


def _features(plan: LoadedPlan, trained_P: Tensor) -> Tensor:
    return plan.scoring.scorer(_sampled(plan, trained_P))[1]


def _error(got: Tensor, wanted: Tensor) -> float:
    return float((got.cpu() - wanted).norm() / wanted.norm().clamp(min=1e-30))


def _described(error: Exception) -> str:
    text = error.message or error.got if isinstance(error, P2PGanError) else str(error)
    return f"`{type(error).__name__}: {text.strip().partition(chr(10))[0][:200]}`"


# -- room for the run itself -----------------------------------------------------------------------

_roomy: set[tuple[object, ...]] = set()
"""The sizes of the runs that have passed `with_room`, which a command prepares several times."""


def with_room(plan: LoadedPlan, count: int) -> LoadedPlan:
    """Tries an iteration of the run itself on its GPU, with `count` of its nodes in memory.

    If that fails, a run with `auto` is returned on the CPU. Where memory is lacking, the warning or
    the error names a batch that has been seen to fit.

    Raises:
        ConfigError: if it fails on a GPU that the run has named.
    """
    config, batch = plan.config, plan.config.batch_size or 1
    size = (plan.device, config.model, batch, count, repr(config.train), config.engine.block_nodes)
    if size in _roomy:
        return plan
    try:
        fitting = batch
        while fitting and not _fits(plan, count, fitting):
            fitting //= 2
    except (RuntimeError, TypeError) as error:
        problem = f"a training step on the GPU {plan.device} fails with {_described(error)}"
        hint = f"`p2pgan doctor --device {plan.device}` tells more"
    else:
        if fitting == batch:
            _roomy.add(size)
            return plan
        problem = f"the GPU {plan.device} has too little free memory for a batch of {batch}"
        hint = f"`--batch-size {fitting}` fits"
        if not fitting:
            hint = "no batch fits, so free its memory, or use fewer nodes or smaller images"
    return dataclasses.replace(plan, placement=without_gpu(config, problem, hint))


def free_gpus() -> None:
    """Gives back the memory of all trials, for other processes that train on the same cards.

    PyTorch keeps freed memory for its own process.
    """
    if torch.cuda.is_initialized():  # type: ignore[no-untyped-call]
        gc.collect()
        torch.cuda.empty_cache()


def _fits(plan: LoadedPlan, count: int, batch: int) -> bool:
    try:
        cohort = _on(plan.device, plan, {"batch_size": batch}).cohort([*plan.shards][:count])
        plan.model.family.skip_to_peak(plan.config, cohort)
        cohort.train(1, next(iter(cohort.blocks)))
    except (RuntimeError, P2PGanError) as error:
        cause = error.__context__ if isinstance(error, P2PGanError) else error
        if isinstance(cause, torch.OutOfMemoryError) or out_of_memory(cause or error):
            return False
        raise
    return True
