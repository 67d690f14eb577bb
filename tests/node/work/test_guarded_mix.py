"""A node's real networks pass through its guard, which measures by the node's latest step."""

from pathlib import Path

import numpy as np
import pytest

from p2pgan.config.toml import config_from
from p2pgan.node.work.gossip import CohortWork, own_cohort
from p2pgan.plan.prepare import prepare
from p2pgan.protocol import instructions as do
from p2pgan.types import NETS
from tests.node.seats import seat_of
from tests.protocol.cores import arrival_from

PERIOD = 4


class Site:
    """A node after several rounds, each with a merge that has moved it by several steps."""

    def __init__(self, path):
        settings = {"nodes": 3, "exchange_every": PERIOD, "device": "cpu"}
        settings |= {"exchange": {"draw": "pairs"}, "train": {"learning_rate": 0.003}}
        plan = prepare(config_from(settings, at="test"), Path())
        self.work = CohortWork(plan, seat_of("1", path), own_cohort(plan, "1"))
        self.step = 0.0
        for _ in range(3):
            self.train()
            self.merge(self.at(3))
        self.train()

    def weights(self):
        return np.concatenate([np.frombuffer(self.work.snapshot()[net], "<f4") for net in NETS])

    def train(self):
        before = self.weights()
        self.work.train(PERIOD)
        self.step = max(np.linalg.norm(self.weights() - before), 0.85 * self.step)

    def at(self, steps):
        """Returns networks that are so many of the node's steps away."""
        own = self.weights()
        theirs = own + steps * self.step / np.sqrt(len(own))
        return arrival_from("0", exchange="x", data=theirs.astype("<f4").tobytes())

    def merge(self, came, weight=1.0, apart=0.0):
        order = do.GuardedMix(arrivals=(came,), weights=(weight,), apart=(apart,), turn=2)
        return self.work.mix(order)["x"]


@pytest.mark.parametrize(
    ("steps", "weight", "apart", "share", "is_out"),
    [
        (3.9, 1, 0, 0.5, False),
        (5, 3, 0, 0.6, False),
        (8.1, 1, 0, 0, True),
        (9, 1, 15, 0.5, False),
        (9, 0, 15, 0, True),
        (1, 0, 0, 0, False),
    ],
    ids=["merged", "clipped", "dropped", "lagging", "named", "named but in line"],
)
def test_an_arrival_moves_the_networks_by_its_share(tmp_path, steps, weight, apart, share, is_out):
    site = Site(tmp_path / "checkpoint")
    before = site.weights()
    assert site.merge(site.at(steps), weight, apart) == pytest.approx(share, rel=1e-3)
    moved = np.linalg.norm(site.weights() - before) / site.step
    assert moved == pytest.approx(share * steps, rel=1e-3)
    assert site.work.out_of_line() == ("x",) * is_out


def test_the_last_mean_is_judged_by_the_same_step(tmp_path):
    site = Site(tmp_path / "checkpoint")
    orders = [do.GuardedJudge(arrival=site.at(steps), apart=0.0) for steps in (2, 12)]
    assert [*map(site.work.check, orders)] == [True, False]
