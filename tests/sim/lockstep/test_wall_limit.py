"""How much of a wall-clock limit is left for training."""

from types import SimpleNamespace

import pytest

from p2pgan.results.scoring_time import CLOSING_SCORINGS
from p2pgan.sim.lockstep import time_limit


@pytest.mark.parametrize(("score_s", "reserved_s"), [(5, 5 * CLOSING_SCORINGS), (1000, 300)])
def test_the_closing_scores_get_their_time_but_at_most_half(monkeypatch, score_s, reserved_s):
    monkeypatch.setattr(time_limit, "time", SimpleNamespace(monotonic=lambda: 10.0))
    monkeypatch.setattr(time_limit, "sample_s", lambda _: score_s)
    config, plans = SimpleNamespace(score=SimpleNamespace(samples=1)), []
    simulation = SimpleNamespace(
        iterations=10,
        busy_s=10.0,
        costs=SimpleNamespace(score_s=0.0),
        plan=SimpleNamespace(config=config),
        length=SimpleNamespace(iterations=10**6),
        end_at=plans.append,
    )
    time_limit.WallLimit(10, start_s=0.0).after_round(simulation)
    assert plans == [600 - reserved_s]
