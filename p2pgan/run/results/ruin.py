"""Tells from a run's scores whether it has lost what it had learned, whatever its algorithm."""

from collections import defaultdict
from collections.abc import Collection
from typing import Final

from p2pgan.record.rundir import RunDirectory, skimmed
from p2pgan.record.schema import Problem, Scores
from p2pgan.record.verdict import LEEWAY
from p2pgan.run._situation import has_own_images
from p2pgan.run.experiment import Experiment

_RISE: Final = 4
"""A ruined generator's FID is at least so many times its lowest. Sound runs vary far less."""

_FAR: Final = 10
"""It is also at least so many times that of real images."""

_ITERATIONS_MIN: Final = 100
"""The scores of a shorter run say little."""


def ruined(plan: Experiment, directory: RunDirectory, nodes: Collection[str]) -> list[Problem]:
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
