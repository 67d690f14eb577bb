"""Detects failed generators: collapsed and diverged ones by pixels, ruined ones by scores.

Shape letters: K images, C H W image, P values of a network.
"""

import math
from collections import defaultdict
from collections.abc import Collection
from typing import Final, Literal

import torch
from torch import Tensor

from p2pgan.devices import in_float64
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.situation import has_own_images
from p2pgan.record.rundir import RunDirectory, skimmed
from p2pgan.record.schema import Problem, Scores
from p2pgan.record.verdict import LEEWAY
from p2pgan.results.gaps import shortness
from p2pgan.seeds import EVERYONE

VARIETY_IMAGES: Final = 32
"""Images of each generator that are examined for a collapse."""

COLLAPSED: Final = 0.1
"""A generator has collapsed if its `variety` is below this fraction of the real images'. On digits,
collapsed generators have 0.04 or less, and one that has learned a single class has 0.5."""

SHORT_ITERATIONS: Final = 500
"""In runs shorter than this, a generator counts as collapsed only if it also has less than half its
untrained variety, because many networks start with little."""


def variety(images_KCHW: Tensor) -> float:
    """Returns how much images differ: the square root of the mean variance per pixel."""
    return float(images_KCHW.var(0, correction=0).mean().sqrt())


def _spacing(images_KCHW: Tensor) -> float:
    """Returns the median distance from an image to its nearest other image.

    A generator with site codes can collapse to one image per code, and still have `variety`.
    """
    flat = in_float64(images_KCHW.flatten(1))
    return float(torch.cdist(flat, flat).fill_diagonal_(math.inf).amin(1).median())


def failure(
    plan: LoadedPlan, vector_P: Tensor, node: str, iterations: int
) -> Literal["collapsed", "diverged", ""]:
    """Checks whether a node's generator (flat weights `vector_P`) has failed.

    Returns "diverged" if its images are not finite, "collapsed" if they are nearly all alike, and
    otherwise "". `iterations` is how long it has trained; short runs are judged more leniently.
    """
    measure, count = variety, VARIETY_IMAGES
    if plan.model.sites:
        # Most images must share their code with another one.
        codes = int(plan.model.family.sizes(vector_P).count_nonzero())
        measure, count = _spacing, min(max(count, 2 * codes), 4 * count)
    images_KCHW = plan.scoring.part_of_all(vector_P, node, count)
    if not images_KCHW.isfinite().all():
        return "diverged"
    if shortness(plan.model, vector_P):  # early images are alike, and only time helps
        return ""
    spread, real_KCHW = measure(images_KCHW), plan.scoring.real_images(count)
    # A coordinator may have no images to compare with.
    if len(real_KCHW) < 2 or spread >= COLLAPSED * measure(real_KCHW):
        return ""
    if iterations >= SHORT_ITERATIONS:
        return "collapsed"
    untrained_KCHW = plan.scoring.part_of_all(plan.random_vectors["G"], EVERYONE, count)
    return "collapsed" if spread < measure(untrained_KCHW) / 2 else ""


# --------------------------------------------------------------------------------------------------
# Tells from a run's scores whether it has lost what it had learned, whatever its algorithm.

_RISE: Final = 4
"""A ruined generator's FID is at least so many times its lowest. Sound runs vary far less."""

_FAR: Final = 10
"""It is also at least so many times that of real images."""

_ITERATIONS_MIN: Final = 100
"""The scores of a shorter run say little."""


def ruined(plan: LoadedPlan, directory: RunDirectory, nodes: Collection[str]) -> list[Problem]:
    """Returns a problem for those of `nodes` whose last score is far worse than their best.

    A score on one site's images does not count, since it rises as the site learns the others'.
    """
    if plan.model.objective is not None or not directory.event_files():
        return []
    is_local = has_own_images(plan.config) and len(plan.nodes) > 1
    series: defaultdict[str, list[float]] = defaultdict(list)
    iterations = 0
    for record in skimmed(directory):
        if isinstance(scores := record.body, Scores) and record.node in nodes:
            iterations = max(iterations, scores.iterations)
            if fid := scores.fid_all if is_local else scores.fid:
                series[record.node].append(fid)
    risen = {node: fids[-1] for node, fids in series.items() if fids[-1] > _RISE * min(fids)}
    if not risen or iterations < _ITERATIONS_MIN:
        return []
    far = _FAR * LEEWAY.get(plan.scorer_name, 1) * plan.score_real().fid
    named = [node for node, fid in risen.items() if fid > far]
    return [Problem(code="ruined", nodes=named)] if named else []
