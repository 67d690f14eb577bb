"""Selects the settings of the table `site` that a late or joining node takes over from its run."""

from collections.abc import Mapping
from typing import Any, Final

from p2pgan.config.image_form import Plan, plan_of
from p2pgan.config.training import SiteConfig

_NAMES: Final = ("fit", "aspect", "units", "window", "plan")


def form_to_tell(site: SiteConfig) -> dict[str, Any]:
    """Returns the table `site` for a newcomer, without the keys that have their plain values.

    Gray windows are told only with the units that they lead to. Otherwise each site has its own.
    """
    form = {"fit": site.fit, "aspect": site.aspect, "units": site.units}
    if site.units:
        plan = plan_of(site.plan or "") or Plan({})
        form |= {"window": site.window, "plan": str(Plan(plan.windows)) or None}
    return {name: value for name, value in form.items() if value != getattr(SiteConfig(), name)}


def told_form(told: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the form among a run's `told` settings, by dotted key, with the implied values."""
    implied: dict[str, Any] = {"site.fit": SiteConfig().fit}
    if "site.units" in told:
        implied["site.window"] = SiteConfig().window
    keys = (f"site.{name}" for name in _NAMES)
    return implied | {key: told[key] for key in keys if key in told}
