"""No node and no checkpoint is ranked within the uncertainty of the scores."""

import numpy as np
import pytest

from p2pgan.config.scorers import FEW_TESTS, Uncertainty
from p2pgan.record.history import BY_CHANCE, RunHistory
from p2pgan.record.schema import NodeStarted, NodeStopped, RunStarted, Scores
from p2pgan.record.scores import mean_margin, stand_apart, with_standing


def scores(fid, margin, margin_all=None, **more):
    unsure = Uncertainty(draws=1, margin=margin, margin_all=margin_all)
    return Scores(round=1, iterations=10, fid=fid, samples=50, uncertainty=unsure, **more)


@pytest.fixture
def verdict_of(tmp_path, write):
    """The verdict on a finished run in which each node was scored once."""

    def of(*each):
        stop = NodeStopped(reason="finished", iterations=10, rounds=1)
        lines = [
            (str(node), body)
            for node, one in enumerate(each)
            for body in (NodeStarted(), one, stop)
        ]
        write(tmp_path / "log", [("", RunStarted(config={}, versions={}, real_fid=10)), *lines])
        return RunHistory.of(tmp_path / "log").verdict()

    return of


@pytest.mark.parametrize("seed", range(20))
def test_a_node_is_named_only_if_its_interval_meets_no_other(verdict_of, seed):
    rng = np.random.default_rng(seed)
    fids, margins = rng.uniform(10, 50, 3), rng.uniform(1, 6, 3)
    verdict = verdict_of(*map(scores, fids.tolist(), margins.tolist(), strict=True))
    meets = abs(fids[:, None] - fids) <= margins[:, None] + margins
    for named, place in ((verdict.best, fids.argmin()), (verdict.worst, fids.argmax())):
        assert (named and named.id) == (str(place) if meets[place].sum() == 1 else None)
    assert verdict.unranked == ("" if verdict.best or verdict.worst else BY_CHANCE)


def test_a_single_late_score_is_judged_from_the_start_with_its_margin(verdict_of):
    verdict = verdict_of(scores(20.0, 4.0, initial_fid=1800.0), scores(22.0, 6.0))
    assert (verdict.trend, verdict.first_fid, verdict.margin) == ("learning", 1800, 5)
    assert "→ 21.0 ± 5.00;" in verdict.detail


def test_too_few_test_images_give_no_trend_and_no_ranks(verdict_of):
    verdict = verdict_of(scores(2.0, None, initial_fid=1800.0), scores(900.0, None))
    assert (verdict.trend, verdict.tone, verdict.detail) == ("unknown", "", "")
    assert "test images" in verdict.title
    assert (verdict.best, verdict.worst, verdict.unranked) == (None, None, FEW_TESTS)


def test_pooled_scores_are_ranked_by_their_own_margins():
    both = {"a": scores(5, None, 1.0, fid_all=20), "b": scores(90, None, 1.0, fid_all=30)}
    assert stand_apart(both) == (False, False)
    assert stand_apart(both, of_all=True) == (True, True)


@pytest.mark.parametrize(
    ("fid", "all_sites", "is_better"),
    [(11.0, False, True), (13.0, False, False), (35.0, True, True), (37.0, True, False)],
)
def test_a_checkpoint_is_better_only_beyond_chance_at_its_own_node(fid, all_sites, is_better):
    best = {"node": "0", "fid": fid}
    last = {"0": scores(20.0, 5.0, 2.0, fid_all=40.0), "1": scores(99.0, 5.0, 2.0, fid_all=99.0)}
    assert with_standing(best, last, all_sites=all_sites)["is_better"] is is_better
    older = {"0": Scores(round=1, iterations=10, fid=20.0, samples=50)}
    assert with_standing(best, older, all_sites=all_sites) == best


def test_a_score_from_too_few_test_images_widens_the_margin_of_the_mean():
    assert mean_margin([(20.0, 4.0), (300.0, None)]) == 152
    assert mean_margin([(20.0, None), (300.0, None)]) is None
