"""Finds what a site model's generator has not learned: whole sites, classes, or anything yet.

Daemons, commands and Python calls all report it in these words.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from torch import Tensor

from p2pgan.config.run import RunConfig
from p2pgan.gan.models import Model
from p2pgan.gan.sampler import lacks_text, unknown_classes
from p2pgan.record._disagreement import disagreement_text
from p2pgan.record._young import ITERATIONS_MIN
from p2pgan.run.results._disagreement import learned_disagreements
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
    sizes_KSJ = model.family.sizes(vector_V)
    if missing := [name for name, slot in slots.items() if not sizes_KSJ[:, slot].any()]:
        lines.append(
            f"the generator makes the images of only {len(slots) - len(missing)} of the "
            f"{len(slots)} sites: nothing has arrived from {names_text(missing)}"
        )
    is_outdated = False
    if config.robust.is_trusting:  # a robust rule lets no clock through
        lagging, is_outdated = model.family.lagging(vector_V, slots, classes, bool(short))
        lines += [lagging] if lagging else []
    lines += map(disagreement_text, learned_disagreements(model, vector_V, slots, classes) or ())
    warnings = [f"warning: {line}" for line in lines]
    if classes and (unknown := unknown_classes(model, vector_V)):
        elsewhere = ", unless it is one that is missing" if missing else ""
        late = ", or had them when its part began" if model.kind.traits.starts_by_site else ""
        warnings.append(lacks_text(classes, unknown) + late + elsewhere)
    return Gaps(warnings, bool(missing) or is_outdated)


def shortness(model: Model, vector_V: Tensor) -> str:
    """Returns a sentence if a generator, or one of its parts, is too young, and else ""."""
    what, age = model.family.youngest(vector_V)
    if age >= ITERATIONS_MIN:
        return ""
    return (
        f"the training was too short: {what} has had only {count_text(int(age), 'iteration')}, "
        f"and images need about {ITERATIONS_MIN} to become recognizable; train for longer"
    )
