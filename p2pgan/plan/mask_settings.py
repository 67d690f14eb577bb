"""Keeps `masks`, `mask_labels` and the model's name in line, and refuses runs without masks."""

from dataclasses import replace

import msgspec

from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.data.datasets import DATASETS
from p2pgan.errors import ConfigError
from p2pgan.text.wording import count_text


def wants_masks(config: RunConfig) -> bool:
    """Returns whether any setting asks for masks."""
    is_set = any(config._mask_meaning) or config.mask_shapes != "auto"
    return bool(config.masks or is_set or model_kind(config.model).mask_labels)


def with_masks(config: RunConfig) -> RunConfig:
    """Returns `config` with `masks` on if it has labels, and with these in its model's name."""
    if not config.mask_labels:
        return config
    kind, name = model_kind(config.model), config.model
    if kind.traits.makes_masks and not kind.mask_labels:
        name = replace(kind, mask_labels=len(config.mask_labels)).name
    return msgspec.structs.replace(config, masks=True, model=name)


def check_possible(config: RunConfig) -> None:
    """Raises `ConfigError` if the settings rule out the masks that they ask for."""
    if config.dataset in DATASETS and config.data is None:
        why = f"the data set `{config.dataset}` has none"
        hint = "give your own images; `p2pgan data example --masks` makes some"
    elif config.privacy.is_on:
        why, hint = "no model makes them under differential privacy", "leave out one of the two"
    elif config.site.keep_masks:
        why, hint = "`site.keep_masks` takes them for images", "leave out one of the two"
    elif config.mask_shapes == "drawn" and config.algorithm == "md-gan":
        why, hint = "MD-GAN cannot draw their shapes", "leave out `mask_shapes`"
    elif config.model and not model_kind(config.model).traits.makes_masks:
        why = f"only a `joint-` model makes them, and this run has `{config.model}`"
        hint = "name a model such as `joint-64`, or leave the choice to the defaults"
    else:
        return
    raise ConfigError(message=f"cannot generate masks: {why}", at="--masks", hint=hint)


def check_masks(config: RunConfig) -> None:
    """Raises `ConfigError` unless a run that asks for masks has all that they need."""
    if not wants_masks(config):
        return
    check_possible(config)
    if not config.mask_labels:
        raise ConfigError(
            message="the run has masks, but no defaults have chosen their labels",
            at="mask_labels",
            hint="list them, as in `--set mask_labels=1,2`; a node that joins a run without masks "
            "must leave out `--masks`",
        )
    if (count := model_kind(config.model).mask_labels) != len(config.mask_labels):
        raise ConfigError(
            message=f"`{config.model}` makes masks with {count_text(count, 'label')}, but the run "
            f"has {len(config.mask_labels)}: {', '.join(config.mask_labels)}",
            at="model, mask_labels",
            hint="list the model's labels in `mask_labels`, or leave `-masks` out of its name",
        )
