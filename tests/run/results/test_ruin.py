"""A run that ends far worse than it has been is ruined."""

from types import SimpleNamespace

import pytest

from p2pgan.config.run import RunConfig
from p2pgan.record.schema import Scores
from p2pgan.run.results import ruin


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
    monkeypatch.setattr(ruin, "skimmed", lambda directory: records)
    plan = SimpleNamespace(
        config=RunConfig(dataset=dataset),
        nodes="ab",
        model=SimpleNamespace(objective=None),
        scorer_name="digits",
        score_real=lambda: SimpleNamespace(fid=7.0),
    )
    problems = ruin.ruined(plan, SimpleNamespace(event_files=lambda: ["log"]), ["a"])
    assert [(one.code, one.nodes) for one in problems] == [("ruined", ["a"])] * is_ruined
