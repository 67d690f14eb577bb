"""Generators that are of no use at the end of a run: they make one image only, or none."""

import math
from typing import Final

from torch import Tensor

from p2pgan.gan.checkpoint import load
from p2pgan.inspect.text import names_text
from p2pgan.record.rundir import RunDirectory
from p2pgan.run.experiment import Experiment
from p2pgan.run.plan import RunPlan
from p2pgan.seeds import EVERYONE

IMAGES: Final = 32
"""Images of each generator that are examined for a collapse."""

COLLAPSED: Final = 0.1
"""Share of the real images' `variety` below which a generator has collapsed. On digits, collapsed
ones have 0.04 or less, and one that has learned a single class has 0.5."""

SHORT_ITERATIONS: Final = 500
"""Many networks begin with little variety. In a shorter run they must have lost half of it too."""


def variety(images_KCHW: Tensor) -> float:
    """How much images differ: the root of the mean variance of a pixel."""
    return float(images_KCHW.var(0, correction=0).mean().sqrt())


def collapse_warnings(plan: RunPlan, directory: RunDirectory, iterations: int) -> list[str]:
    """A line for saved generators that have diverged, and one for those that have collapsed.

    Pixels decide, so that it needs neither classes nor a scorer.
    """
    if not isinstance(plan, Experiment):
        return []
    hubs = [hub for hub in plan.system.hubs if directory.checkpoint(hub).is_file()]
    found = {
        node: variety(plan.scoring.part_of_all(load(path, plan.model).generator, node, IMAGES))
        for node in hubs or plan.generators
        if node not in plan.attackers and (path := directory.checkpoint(node)).is_file()
    }
    least = COLLAPSED * variety(plan.scoring.real_images(IMAGES))
    if iterations < SHORT_ITERATIONS:
        untrained_KCHW = plan.scoring.part_of_all(plan.random_vectors["G"], EVERYONE, IMAGES)
        least = min(least, variety(untrained_KCHW) / 2)
    lines = []
    if diverged := [node for node, value in found.items() if not math.isfinite(value)]:
        lines.append(f"nodes that diverged (no finite score): {names_text(diverged)}")
    if collapsed := [node for node, value in found.items() if value < least]:
        lines.append(f"collapsed, making nearly one image only: {names_text(collapsed)}")
    return [*lines, plan.system.collapse_hint] if lines else []
