"""Finds what a site model's generator has not learned: whole sites, classes, or anything yet.

Daemons, commands and Python calls all report it in these words.
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from torch import Tensor

from p2pgan.config.run import RunConfig
from p2pgan.gan.models import Model
from p2pgan.gan.sampler import lacks_text, unknown_classes
from p2pgan.gan.sites._joint.site_table import SiteTable
from p2pgan.gan.sites._parts.layout import Parts
from p2pgan.gan.sites._shared.ages import iterations_of
from p2pgan.record._young import ITERATIONS_MIN
from p2pgan.text.wording import count_text, names_text


class Gaps(NamedTuple):
    """The warnings about a generator, and whether it misrepresents a site altogether."""

    warnings: list[str]
    lacks_site: bool = False
    """Whether a site is missing, or is made from images that it no longer trains on."""


def gaps_of(
    config: RunConfig,
    model: Model,
    vector_V: Tensor,
    slots: Mapping[str, int],
    classes: Sequence[str],
) -> Gaps:
    """Returns what the generator with these flat weights has not learned.

    Args:
        slots: the slot of each site that the generator should make, by the site's name.
        classes: the class names by label; empty if the generator is unconditional.
    """
    if not model.sites:
        return Gaps([])
    lines = [short] if (short := shortness(model, vector_V)) else []
    sizes_KSJ = vector_V[-math.prod(model.sites) :].view(model.sites)
    if missing := [name for name, slot in slots.items() if not (sizes_KSJ[:, slot] > 0).any()]:
        lines.append(
            f"the generator makes the images of only {len(slots) - len(missing)} of the "
            f"{len(slots)} sites: nothing has arrived from {names_text(missing)}"
        )
    is_outdated = False
    if model.kind.is_joint and config.robust.is_trusting:  # a robust rule lets no clock through
        site_table = SiteTable.of(vector_V, model.sites).restored()
        if behind := site_table.behind(is_young=bool(short)):
            is_outdated = bool(site_table.editions_S[behind].any())
            lines.append(_behind_text(site_table, behind, slots, classes))
    warnings = [f"warning: {line}" for line in lines]
    if classes and (unknown := unknown_classes(model, vector_V)):
        elsewhere = ", unless it is one that is missing" if missing else ""
        warnings.append(lacks_text(classes, unknown) + elsewhere)
    return Gaps(warnings, bool(missing) or is_outdated)


def shortness(model: Model, vector_V: Tensor) -> str:
    """Returns a sentence if a generator, or one of its parts, is too young, and else ""."""
    if model.kind.is_joint:
        what, age = "the generator", SiteTable.of(vector_V, model.sites).iterations()
    elif model.kind.has_parts:
        parts = Parts.of(vector_V, model.sites)
        ages = iterations_of(parts.ages_S[parts.makers()[parts.sizes_KSJ > 0]])
        what, age = "a part", min(ages, default=0)
    else:
        return ""
    if age >= ITERATIONS_MIN:
        return ""
    return (
        f"the training was too short: {what} has had only {age:,} iterations, and images need "
        f"about {ITERATIONS_MIN} to become recognizable; train for longer"
    )


def _behind_text(
    site_table: SiteTable, behind: list[int], slots: Mapping[str, int], classes: Sequence[str]
) -> str:
    """Words which sites have hardly trained, and the classes that no other site has."""

    def sites_text(some: Iterable[int]) -> str:
        names = {slot: name for name, slot in slots.items()}
        some = [*some]
        if names.keys() >= {*some}:
            return names_text(names[slot] for slot in some)
        return count_text(len(some), "site")

    most = max(round(site_table.clocks()[slot]) for slot in behind)
    text = (
        f"the images of {sites_text(behind)} have had at most {count_text(most, 'iteration')}, "
        "too few for the generator to make them"
    )
    has_KS = site_table.sizes_KS1[..., 0] > 0
    are_theirs_K = has_KS.any(1) & (has_KS.sum(1) == has_KS[:, behind].sum(1))
    if classes and (labels := are_theirs_K.nonzero().flatten().tolist()):
        text += f", and no other site has {names_text((classes[k] for k in labels), len(labels))}"
    if renewed := [slot for slot in behind if site_table.editions_S[slot]]:
        text += f"; it may still make the images that {sites_text(renewed)} had before a restart"
    return f"{text}; train for longer"
