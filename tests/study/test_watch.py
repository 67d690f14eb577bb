"""A study names a site whose changes are far larger than the others'."""

from pathlib import Path

import numpy as np
import pytest
import torch

from p2pgan.config.toml import config_from
from p2pgan.run.prepare import prepare
from p2pgan.study._watch import Watch
from p2pgan.study.contributions import Contribution, Share


@pytest.mark.parametrize(
    ("times", "iterations", "revision", "named"),
    [(30, 8, 8, ["c"]), (2, 8, 8, []), (30, 800, 8, []), (30, 8, 7, [])],
    ids=["broken", "sound", "faster", "revision 7"],
)
@pytest.mark.parametrize("us", "ac")
def test_a_site_with_long_steps_is_named(times, iterations, revision, named, us):
    plan = prepare(config_from({"nodes": 2, "revision": revision}, at="test"), Path())
    size, rng = plan.model.generator.size, np.random.default_rng(0)
    watch, sums, news = Watch(plan, us), dict.fromkeys("abc", torch.zeros(size)), []
    for round_ in range(1, 7):
        contributions = {}
        for site in sums:
            length, made = (times, iterations) if site == "c" else (1, 8)
            sums[site] = sums[site] + length * torch.from_numpy(rng.normal(size=size)).float()
            share = Share(round=round_, iterations=round_ * made, digest="")
            contributions[site] = Contribution(None, share, sums[site], [])
        news += watch.look(contributions)
    assert [one.peer for one in news if one.is_out and not one.is_left_out] == named
