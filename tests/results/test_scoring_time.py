"""Scores keep to their share of a time limit, and what a user has set stays."""

from types import SimpleNamespace

import numpy as np
from msgspec.structs import replace

from p2pgan.config.training import ScoreConfig
from p2pgan.results import scoring_time
from p2pgan.results.scoring_time import CLOSING_SCORINGS, scores_in_time

USUAL = ScoreConfig(times=4, samples=256)


def test_scores_are_cut_only_as_far_as_the_time_demands():
    for each_s, limit_s in 10 ** np.random.default_rng(0).uniform((-3, 1), (0, 5), (300, 2)):
        values = scores_in_time(USUAL, each_s, limit_s, ())
        score = replace(USUAL, **{key.removeprefix("score."): n for key, n in values.items()})
        before, after = (
            (one.times - 1 + CLOSING_SCORINGS) * one.samples * each_s / limit_s
            for one in (USUAL, score)
        )
        assert bool(values) == (before > 0.04)
        assert after <= 0.04 or (score.times, score.samples) == (1, 64)
        assert score.samples == 256 or score.times == 1
        assert not scores_in_time(USUAL, each_s, limit_s, ("score.times", "score.samples"))


def test_early_stopping_keeps_its_scorings():
    assert "score.times" not in scores_in_time(replace(USUAL, patience=2), 1, 60, ())


def test_scores_after_the_limit_leave_the_whole_share_to_the_others():
    for each_s, limit_s in 10 ** np.random.default_rng(0).uniform((-3, 1), (0, 5), (300, 2)):
        values = scores_in_time(USUAL, each_s, limit_s, (), closing=0)
        times, share = values.pop("score.times", 4), USUAL.samples * each_s / limit_s
        assert not values
        assert (times - 1) * share <= 0.04
        assert times == 4 or times * share > 0.04


def test_daemons_that_share_few_threads_score_less_often(monkeypatch):
    """Of 1,000 s, 40 are for scores. One takes 64 s, divided among the nodes that score at once."""
    monkeypatch.setattr(scoring_time, "sample_s", lambda _: 0.25)
    experiment = SimpleNamespace(
        config=SimpleNamespace(score=replace(USUAL, times=10)),
        generators="abcd",
        threads=2,
        scoring=SimpleNamespace(can_score=True),
    )
    fewer = scoring_time.fewer_scorings
    assert fewer(experiment, 1000, ()) == {"score.times": 1 + 40 // 16}
    assert fewer(experiment, 1000, (), is_one_node=False) == {"score.times": 1 + 40 // 32}
    assert fewer(experiment, 1000, ["score.times"]) == {}
