"""A generator that has forgotten a site shows in its coverage, and in its score."""

from pathlib import Path

import pytest
import torch

from p2pgan.config.toml import config_from
from p2pgan.pixels import to_float
from p2pgan.run._draws import Draws
from p2pgan.run.prepare import prepare
from p2pgan.run.results.coverage import site_coverage
from p2pgan.run.scoring import Scoring
from tests.sites import write_shaded


def test_forgetting_a_site_is_seen_and_not_rewarded(tmp_path, monkeypatch):
    write_shaded(tmp_path / "a", "dark", 120, side=8)
    write_shaded(tmp_path / "b", "light", 60, side=8)
    score = {"all_sites": True, "samples": 100}
    tables = {"dataset": f"sites:{tmp_path}", "model": "mlp-digits", "score": score}
    plan = prepare(config_from(tables, at="test"), Path("nowhere"))
    everything = plan.scoring.real_images(100)
    own = torch.from_numpy(to_float(plan.dataset.images[plan.shards["0"][:100]]))
    monkeypatch.setattr(Scoring, "_generated", lambda self, images, *more: images)
    monkeypatch.setattr(Draws, "_generated", lambda self, images, *more: images)
    kept, forgotten = site_coverage(plan, own)
    assert (kept["name"], kept["share"], forgotten["share"]) == ("a", 1, 0)
    assert kept["coverage"] > 0.8
    assert forgotten["coverage"] == 0 < forgotten["real_coverage"]
    assert kept["due"] == pytest.approx(2 / 3, abs=0.05)
    assert plan.score(everything, "0").fid < plan.score(own, "0").fid
    plan.shards["0"] = plan.shards["0"][: len(plan.shards["1"])]  # as if a class were left out
    assert [site["due"] for site in site_coverage(plan, own)] == [0.5, 0.5]
