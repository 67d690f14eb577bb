"""The defaults that make a new run in virtual time use the links and machines of its overlay.

They describe the simulated world and tune nothing, so `defaults=plain` and recipes get them too.
"""

from collections.abc import Collection
from statistics import median
from typing import Any, Final

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import value_of
from p2pgan.data.types import Say
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.properties import (
    IDEAL_LINK,
    check_units,
    is_stated,
    iteration_times,
    review_properties,
    unread_attributes,
)
from p2pgan.overlay.resolve import is_family
from p2pgan.plan.systems import system_of
from p2pgan.text.wording import names_text

_LINK_KEYS: Final = {f"virtual.{name}": name for name in IDEAL_LINK}
_KEYS: Final = (*_LINK_KEYS, "virtual.speeds", "virtual.iteration_s")

_SET_BY_PRESET: Final = {
    "none": (),
    "extreme": ("virtual.loss",),
    "random": (*_LINK_KEYS, "virtual.speeds"),
}


def overlay_properties(config: RunConfig, given: Collection[str], say: Say) -> dict[str, Any]:
    """Returns the overlay's properties as values for the keys that are not in `given`.

    `say` is told of the properties that the run leaves out although no setting replaces them.

    Raises:
        OverlayError: if the overlay cannot be read, or a property that the run uses is invalid.
    """
    if is_family(config.overlay):
        return {}
    unset = {key for key in _KEYS if value_of(config, key) == value_of(RunConfig(), key)}
    unset -= {*given, *_SET_BY_PRESET[config.virtual.preset]}
    system = system_of(config)
    listed = system.overlay()
    check_units(listed, [name for key, name in _LINK_KEYS.items() if key in unset])
    simulated = system.with_hubs(listed)
    usable, why = unset, ""
    if system.hubs:
        usable = unset - {"virtual.loss"}
        why = "a coordinator uses only the edges of a node `coordinator`, and without loss"
    taken = _settings_of(simulated, usable)
    names = review_properties(listed) | review_properties(simulated)
    stated = {f"virtual.{name}" for name in names} & unset
    if "iteration_s" in names and "virtual.speeds" in unset:
        if "virtual.iteration_s" in unset:
            stated.add("virtual.speeds")
        else:
            say(
                "`virtual.iteration_s` replaces the overlay's times at every node; "
                "`--set virtual.speeds=overlay` keeps those that it states"
            )
    if why and (omitted := sorted(stated - {*taken})):
        keys = ", ".join(f"`{key}`" for key in omitted)
        say(f"the overlay's values for {keys} are left out, as {why}")
    if unset & {*_LINK_KEYS} and (unread := unread_attributes(listed)):
        say(
            f"warning: the simulated links ignore the overlay's {names_text(unread)}; they read "
            "names with a unit, such as `latency_ms`, `rtt_ms`, `bandwidth_mbps` and `loss_percent`"
        )
    return taken


def _settings_of(overlay: Overlay, unset: Collection[str]) -> dict[str, Any]:
    """Returns values for those keys in `unset` about which the overlay says something."""
    values: dict[str, Any] = {
        key: "overlay"
        for key, name in _LINK_KEYS.items()
        if key in unset and is_stated(overlay, name)
    }
    if "virtual.iteration_s" in unset and (times := iteration_times(overlay)):
        values["virtual.iteration_s"] = median(times.values())
        if "virtual.speeds" in unset:
            values["virtual.speeds"] = "overlay"
    return values
