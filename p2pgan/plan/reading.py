"""What a run's settings ask of its images: limits on patients, masks, and who holds them."""

import math
from dataclasses import replace

import msgspec

from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig, asks_for_limit
from p2pgan.data.datasets import FOLDER_SHAPE, SITES, is_public
from p2pgan.data.memory import MemoryImages, held, is_held
from p2pgan.errors import ConfigError, DataError
from p2pgan.gan.models import is_single, task_of
from p2pgan.text.wording import count_text
from p2pgan.user_code import is_own


class NoLargeClassError(DataError):
    """A site has enough patients in all, but not in any one class, and no others have classes."""


def picture_shape(inputs: tuple[int, ...]) -> tuple[int, int, int]:
    """Returns the image shape for a network's input shape. A flat input means a square image."""
    squares = ((c, *[math.isqrt(inputs[0] // c)] * 2) for c in (1, 3))
    fitting = (square for square in squares if (math.prod(square),) == inputs)
    channels, height, width = inputs if len(inputs) == 3 else next(fitting, FOLDER_SHAPE)
    return channels, height, width


def has_secrets(config: RunConfig) -> bool:
    """Whether a run protects a user's images by differential privacy."""
    return config.privacy.is_on and not is_public(config)


def can_stretch(config: RunConfig) -> bool:
    """Whether `site.aspect` applies: a built-in generator learns a user's images."""
    return not (is_public(config) or is_own(config.model or "") or is_single(config.model))


def patient_limit(config: RunConfig) -> int:
    """Returns the patients that a site, and each of its classes, needs in this run; 1 for no limit.

    Unasked, it holds for every generator of a user's images. The examples of a user's `Task`
    cannot be counted.
    """
    if (task := task_of(config.model)) == "own":
        return 1
    is_usual = model_kind(config.model).is_joint or not (is_public(config) or task == "single")
    return config.site.min_patients if is_usual or asks_for_limit(config) else 1


def held_images(config: RunConfig) -> MemoryImages | None:
    """Returns the run's images if a program passed them in memory, else `None`.

    Raises:
        MissingDataError: if they were passed to another process.
    """
    name = config.data or config.dataset.removeprefix(f"{SITES}:")
    return held(name) if is_held(name) else None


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
    if is_public(config):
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


def check_apart(config: RunConfig) -> None:
    """Rejects `partition`, `images` and `exchange_epochs`, which need one common data set.

    It is called for runs in which each node has its own images.
    """
    usual = RunConfig()
    for key, hint in (
        ("partition", "leave it out; each node trains on all of its own images"),
        ("images", "leave it out; each node trains on all of its own images"),
        ("exchange_epochs", "use `--exchange-every`, since epochs differ between unequal shards"),
    ):
        value = getattr(config, key)
        if value != getattr(usual, key):
            raise ConfigError(
                message=f"cannot use `{key}={value}` when each node has its own data set",
                at=f"--{key.replace('_', '-')}",
                hint=hint,
            )
