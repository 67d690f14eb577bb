"""Takes a run's settings one way: from the given ones, by the facts, to the resolved ones.

    given ──basis_of──▶ asked settings and facts ──settled──▶ the plan

The settings are checked as they are asked, so that no image is read in vain, and as they are
resolved. No plan's settings change. Two facts take a trial, for which a plan is made and dropped:
what a user's model does with real examples (`task_trial.py`), and the machine's speed.
"""

import secrets
from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec
import numpy as np

from p2pgan.config.image_form import ratio_of
from p2pgan.config.model_kind import model_kind
from p2pgan.config.presets import with_preset
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import with_settings
from p2pgan.config.training import TrainConfig
from p2pgan.config.values import check
from p2pgan.data.datasets import OWN, Dataset, Split, has_own
from p2pgan.errors import ConfigError
from p2pgan.gan.cohort import adam_of
from p2pgan.gan.losses import loss
from p2pgan.gan.model import Model
from p2pgan.gan.models import model
from p2pgan.guarantee import check_unit
from p2pgan.mixing.algorithms import Algorithm, algorithm
from p2pgan.overlay.graph import Overlay
from p2pgan.pixels import Indices
from p2pgan.plan import compatibility
from p2pgan.plan.basis import Basis, RunFacts
from p2pgan.plan.batches import PrivacyCost, over_budget, with_noise
from p2pgan.plan.components import Clock
from p2pgan.plan.facts import gathered
from p2pgan.plan.gpus import ON_CPU, Placement
from p2pgan.plan.implied import declared_classes, with_batch, with_model
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.own_step import plan_class, streams_of
from p2pgan.plan.plan import model_of
from p2pgan.plan.reading import can_stretch, check_apart, check_masks, has_secrets
from p2pgan.plan.scheduled import with_schedule
from p2pgan.plan.systems import system_of
from p2pgan.plan.validation import check_buffer, check_privacy, check_settings
from p2pgan.text.notes import Say, unheard


def basis_of(
    config: RunConfig,
    data_dir: Path,
    say: Say = unheard,
    *,
    is_coordinator: bool = False,
    clock: Clock | None = None,
    stored: Sequence[Split] | None = None,
) -> Basis:
    """Checks the settings as they are asked, and reads the run's overlay and images."""
    asked = _checked(config, clock)
    facts = gathered(asked, data_dir, say, stored, is_coordinator=is_coordinator)
    is_task = model(asked.model or "").step == "own"
    streams = streams_of(asked, facts.overlay.nodes) if is_task else {}
    return Basis(asked, clock, facts, streams)


def settled(basis: Basis, placement: Placement = ON_CPU) -> LoadedPlan:
    """Resolves the settings by the facts, and returns the plan."""
    asked, clock, facts, streams, code, given = basis
    overlay, images = facts.overlay, facts.images
    shards = {node: training for node, (training, _) in images.sites.items()}
    config = _of_facts(asked, facts._replace(classes=code.classes) if code else facts)
    config, chosen, pair = _resolved(config, overlay, [*shards.values()], clock)
    if clock == "virtual":
        config = with_preset(config, given)
    if config.privacy.is_on and shards:
        config = _with_privacy(config, images.dataset, [*shards.values()])
    return plan_class(pair)(
        config,
        chosen,
        overlay,
        code.model if code else pair,
        code.dataset if code else images.dataset,
        shards,
        images.whole,
        tests={node: tests for node, (_, tests) in images.sites.items() if tests is not None},
        own_classes=images.classes,
        streams=streams,
        secret=secrets.randbits(256) if has_secrets(config) else None,
        averages=code.averages if code else {},
        placement=placement,
        basis=basis,
    )


def after_trial(trial: LoadedPlan, chosen: Mapping[str, int]) -> LoadedPlan:
    """Returns the plan that also asks for the values that were `chosen` by the speed of `trial`."""
    if not chosen:
        return trial
    assert trial.basis is not None
    asked = with_settings(trial.basis.asked, chosen)
    return settled(trial.basis._replace(asked=asked), trial.placement)


def check_without_images(config: RunConfig, shards: list[Indices]) -> None:
    """Raises what `prepare` would for the settings of daemons with such shards of any images."""
    asked = _checked(config, "daemons")
    if has_own(asked):
        check_apart(asked)
    _resolved(asked, system_of(asked).overlay(), shards, "daemons")


def _checked(config: RunConfig, clock: Clock | None) -> RunConfig:
    """Returns `config` with its model and batch, after the checks that need nothing else."""
    loss(config.train.loss)
    implied = with_model(config)
    check_masks(implied)
    side = model(implied.model or "").image_shape[-1]
    check(config.size in (None, side), "size", f"{side}, the image size of the model", config.size)
    aspect, expected = config.site.aspect, "`1:1`, unless a built-in generator learns your images"
    check(ratio_of(aspect) == 1 or can_stretch(implied), "site.aspect", expected, aspect)
    compatibility.check(implied, clock)
    return with_batch(implied)


def _of_facts(config: RunConfig, facts: RunFacts) -> RunConfig:
    """Returns `config` with what its images have told, and without the path of a node's own."""
    site = msgspec.structs.replace(config.site, plan=facts.images.plan or config.site.plan)
    privacy = config.privacy
    if has_secrets(config) and config.uses_labels and not declared_classes(config):
        choices = tuple(dict.fromkeys([*privacy.from_images, "classes"]))
        privacy = msgspec.structs.replace(privacy, from_images=choices)
    return msgspec.structs.replace(
        config, data=None, dataset=facts.source, classes=facts.classes, site=site, privacy=privacy
    )


def _resolved(
    config: RunConfig, overlay: Overlay, shards: list[Indices], clock: Clock | None
) -> tuple[RunConfig, Algorithm, Model]:
    """Fills in what follows from the overlay and the shards, and checks the result."""
    config, chosen = with_schedule(config, algorithm(config.algorithm), overlay)
    pair = model_of(config)
    check_settings(config, chosen, pair, overlay, shards)
    config = msgspec.structs.replace(
        config,
        nodes=len(overlay.nodes),
        exchange_every=_exchange_every(config, config.batch_size or 1, shards),
        exchange_epochs=None,
        train=_resolved_training(config, chosen, pair),
    )
    compatibility.check(config, clock, chosen)
    check_buffer(config, chosen)
    if pair.kind.slots and not chosen.is_pooled:
        _check_room(pair, len(overlay.nodes), chosen)
    if config.privacy.is_on:
        check_privacy(config, pair)
    return config, chosen, pair


def _resolved_training(config: RunConfig, chosen: Algorithm, pair: Model) -> TrainConfig:
    """Returns `config.train` with the learning rates of a user's model or single network filled in.

    Gradient tracking and FedProx are turned off if the algorithm does not average networks.
    """
    train = config.train
    if pair.step == "own":  # a `Task` has its own optimizers
        return train
    if pair.objective is not None:
        rate = float(adam_of(train, pair, "G").learning_rate)
        train = msgspec.structs.replace(train, learning_rate=rate)
    elif pair.outline and train.learning_rate is None:
        train = msgspec.structs.replace(
            train,
            learning_rate_g=train.learning_rate_g or float(pair.learning_rate),
            learning_rate_d=train.learning_rate_d or float(pair.learning_rate),
        )
    if not chosen.reads("train.tracking"):  # without averaging, there is no drift to correct
        train = msgspec.structs.replace(train, tracking=False, proximal=0.0)
    return train


def _with_privacy(config: RunConfig, data: Dataset, shards: list[Indices]) -> RunConfig:
    """Converts a target ε to the noise that the smallest of `shards` needs, within the budget."""
    check_unit(config, data)
    units, batch = min(len(np.unique(data.patients_of(one))) for one in shards), config.batch_size
    check(
        (batch or 0) <= units,
        "--batch-size",
        f"a batch size of at most {units}, the fewest images (or patients) that any node has",
        batch,
    )
    given, config = config.privacy, with_noise(config, units)
    cost = PrivacyCost.of(config).epsilon(units, config.iterations)
    # Otherwise the daemon's privacy ledger enforces the budget.
    is_planned = given.epsilon is not None or config.dataset != OWN
    if given.budget is not None and cost > given.budget and is_planned:
        raise over_budget(cost, config)
    return config


def _check_room(pair: Model, nodes: int, chosen: Algorithm) -> None:
    """Raises `ConfigError` unless a model with a slot for each site fits the number of nodes."""
    most = pair.sites[1]
    if nodes > most:
        raise ConfigError(
            expected=f"at most {most} nodes for the model `{pair.name}`",
            got=str(nodes),
            at="--nodes",
            hint="take fewer nodes, or leave `model` unset",
        )
    if chosen.swapped and nodes < most:
        raise ConfigError(
            message=f"the rotation waits for a site for each of the {most} parts of "
            f"`{pair.name}`, but there are only {nodes}",
            at="model",
            hint=f"use the model `{pair.kind.with_slots(nodes).name}`",
        )


def _exchange_every(config: RunConfig, batch_size: int, shards: Sequence[np.ndarray]) -> int:
    """Returns the number of iterations between two exchanges.

    `exchange_epochs` is converted using the mean shard size, so that all nodes get the same number.
    A mixture makes no passes over its images, and their number is private.
    """
    if config.exchange_epochs is None or model_kind(config.model).traits.is_private:
        return config.exchange_every or algorithm(config.algorithm).usual_period
    mean_size = sum(len(shard) for shard in shards) / len(shards)
    return max(1, round(config.exchange_epochs * mean_size / batch_size))
