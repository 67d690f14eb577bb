"""The settings that a checkpoint carries, because a run that starts from it needs them."""

from collections.abc import Mapping
from typing import Any, Final

from p2pgan.config.image_form import COMMON_READING, ReadingPlan, plan_of
from p2pgan.config.mask_labels import MASK_KEYS
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import config_from, merge, nested, value_of

OF_CLASSES: Final = ("classes", "train.conditional", "train.projection")

OF_PATIENTS: Final = ("site.min_patients", "site.together")
"""How a site protects its patients. Each site keeps its own values."""

COMMON_KEYS: Final = (*OF_CLASSES, *COMMON_READING, *MASK_KEYS)
"""What all sites take from the checkpoint that they start from."""

_KEYS: Final = (*COMMON_KEYS, *OF_PATIENTS, "withdrawn_slots", "algorithm", "batch_size")


def carried_settings(config: RunConfig) -> dict[str, Any]:
    """Returns what the checkpoints of a run carry, by dotted key."""
    values = {key: value_of(config, key) for key in _KEYS}
    return {key: value for key, value in values.items() if value is not None}


def carried_config(settings: Mapping[str, Any], at: str) -> RunConfig:
    """Returns a configuration with only the settings that a checkpoint may carry.

    Raises:
        ConfigError: if one of them is invalid.
    """
    return config_from(merge(*(nested(k, settings[k]) for k in _KEYS if k in settings)), at=at)


def for_other_site(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Returns carried settings without what is one site's own.

    Gray windows are common only with the units that they lead to.
    """
    common = {key: value for key, value in settings.items() if key not in OF_PATIENTS}
    if "site.units" not in common:
        plan = plan_of(common.pop("site.plan", ""))
        if plan and plan.plane:
            common["site.plan"] = str(ReadingPlan({}, plan.plane))
    return common
