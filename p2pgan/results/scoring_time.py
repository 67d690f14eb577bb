"""Measures what scoring costs, and fits it into a small share of a run's time limit."""

import time
from collections.abc import Collection
from typing import Final

from p2pgan.config.scorers import DINO, EFFICIENTNET
from p2pgan.config.training import ScoreConfig
from p2pgan.gan.scoring.scores import activations
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.seeds import EVERYONE

CLOSING_SCORINGS: Final = 4
"""What a run's end costs: scores before and after the last step, the summary and the pictures."""

_SHARE: Final = 0.04
"""The share of the time for all scores."""

_SAMPLES_MIN: Final = 64
"""Twice the features of the usual scorer, whose covariance a score estimates."""

_TIMED_IMAGES: Final = 32


def sample_s(plan: LoadedPlan) -> float:
    """Returns the seconds that each of `score.samples` adds to a scoring of all generators.

    It is 0 unless a site model is scored by the usual scorer of a user's images, or by DINOv2.
    """
    if not plan.model.sites or plan.config.scorer not in (EFFICIENTNET, DINO):
        return 0.0
    scoring, generator_P = plan.scoring, plan.random_vectors["G"].to(plan.device)
    for count in (1, _TIMED_IMAGES):  # the first pass loads the networks
        start_s = time.thread_time()
        activations(scoring.scorer, scoring.part_of_all(generator_P, EVERYONE, count))
    return (time.thread_time() - start_s) / _TIMED_IMAGES * len(plan.generators)


def scoring_s(plan: LoadedPlan, *, is_one_node: bool) -> float:
    """Returns the seconds that all scores take on this machine, in a run without a time limit."""
    is_worker = is_one_node and plan.algorithm.has_coordinator
    if is_worker or not plan.scoring.can_score:
        return 0.0
    length = plan.length
    earlier = (length.rounds - 1) // length.score_every if length.score_every else 0
    samples = (earlier + CLOSING_SCORINGS) * plan.config.score.samples
    return samples * sample_s(plan) / _at_once(plan, is_one_node)


def _at_once(plan: LoadedPlan, is_one_node: bool) -> int:
    """Returns how many generators are scored side by side."""
    generators = len(plan.generators)
    return generators if is_one_node else min(plan.threads, generators)


def scores_in_time(
    score: ScoreConfig,
    each_s: float,
    limit_s: float,
    given: Collection[str],
    closing: int = CLOSING_SCORINGS,
) -> dict[str, int]:
    """Returns a lower `score.times`, and then fewer `score.samples`, as far as the limit needs.

    Args:
        each_s: the result of `sample_s`.
        given: the keys that must stay as they are.
        closing: the scorings at the run's end that count toward the limit.
    """
    if not each_s:
        return {}
    affordable, values = _SHARE * limit_s / each_s, {}
    times = 1 + max(0, int(affordable / score.samples) - closing)
    if times < score.times and score.every is None and not score.patience:
        values["score.times"] = times
    samples = score.samples
    while closing * samples > affordable and samples >= 2 * _SAMPLES_MIN:
        values["score.samples"] = samples = samples // 2
    return {key: value for key, value in values.items() if key not in given}


def fewer_scorings(
    plan: LoadedPlan, limit_s: float, given: Collection[str], *, is_one_node: bool = True
) -> dict[str, int]:
    """Returns a lower `score.times` if daemons need one. Previews come with the scores.

    The last scores come after the limit, so all keep their samples and stay comparable.

    Args:
        is_one_node: whether this machine runs only one of the nodes.
    """
    score = plan.config.score
    if "score.times" in given or not (plan.scoring.can_score or score.shared):
        return {}
    each_s = sample_s(plan) / _at_once(plan, is_one_node)
    return scores_in_time(score, each_s, limit_s, given, closing=0)
