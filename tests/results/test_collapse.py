"""The limits below which a generator counts as collapsed."""

from types import SimpleNamespace

import pytest
import torch

from p2pgan.config.run import RunConfig
from p2pgan.plan.scoring import Scoring
from p2pgan.record.schema import Scores
from p2pgan.results import conclusion
from p2pgan.results.conclusion import failure, variety
from p2pgan.seeds import EVERYONE
from tests.plan.experiments import unchecked


def images(spread):
    return torch.tensor([-spread, spread]).view(2, 1, 1, 1).expand(2, 1, 2, 2)


def test_variety_is_the_deviation_between_images_and_not_within_them():
    assert variety(images(0.25)) == 0.25
    assert variety(torch.arange(4.0).view(1, 1, 2, 2).expand(3, 1, 2, 2)) == 0


@pytest.mark.parametrize(
    ("spread", "untrained", "iterations", "real", "verdict"),
    [
        (0.11, 1.0, 500, 2, ""),
        (0.09, 0.1, 500, 2, "collapsed"),
        (0.09, 0.17, 499, 2, ""),
        (0.09, 0.19, 499, 2, "collapsed"),
        (0.0, 1.0, 500, 0, ""),
        (torch.inf, 1.0, 1, 0, "diverged"),
    ],
)
def test_a_collapse_is_a_tenth_of_the_real_variety_and_early_on_half_of_the_untrained(
    monkeypatch, spread, untrained, iterations, real, verdict
):
    plan, spreads = unchecked(), {"0": spread, EVERYONE: untrained}
    monkeypatch.setattr(Scoring, "part_of_all", lambda _, vector, node, n: images(spreads[node]))
    monkeypatch.setattr(Scoring, "real_images", lambda *_: images(1.0)[:real])
    assert failure(plan, plan.first_vectors["G"], "0", iterations) == verdict


# --------------------------------------------------------------------------------------------------
# A run that ends far worse than it has been is ruined.


@pytest.mark.parametrize(
    ("fids", "dataset", "field", "is_ruined"),
    [
        ([900, 40, 450], "digits", "fid", True),
        ([900, 40, 150], "digits", "fid", False),
        ([900, 10, 60], "digits", "fid", False),
        ([900, 450, 40], "digits", "fid", False),
        ([900, 40, 450], "sites:folder", "fid", False),
        ([900, 40, 450], "sites:folder", "fid_all", True),
    ],
    ids=["lost", "a setback", "still good", "learning", "one site's score", "all sites' score"],
)
def test_a_last_score_far_above_the_best_and_the_real_one(
    monkeypatch, fids, dataset, field, is_ruined
):
    bodies = [
        Scores(round=n, iterations=100 * n, samples=9, **{field: fid}) for n, fid in enumerate(fids)
    ]
    records = [SimpleNamespace(node="a", body=body) for body in bodies]
    monkeypatch.setattr(conclusion, "skimmed", lambda directory: records)
    plan = SimpleNamespace(
        config=RunConfig(dataset=dataset),
        nodes="ab",
        model=SimpleNamespace(objective=None),
        scorer_name="digits",
        score_real=lambda: SimpleNamespace(fid=7.0),
    )
    problems = conclusion.ruined(plan, SimpleNamespace(event_files=lambda: ["log"]), ["a"])
    assert [(one.code, one.nodes) for one in problems] == [("ruined", ["a"])] * is_ruined
