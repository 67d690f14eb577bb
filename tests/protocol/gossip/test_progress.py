"""How much networks count by their progress, and when a node is warned that it lags."""

import pytest

from p2pgan.protocol.gossip.shared_work import ROUND, Lag, discount


@pytest.mark.parametrize(("behind", "factor"), [(-2, 1), (0, 1), (1, 1 / 4), (3, 1 / 16)])
def test_networks_count_less_by_the_square_of_their_lag(behind, factor):
    assert discount(5 * ROUND, (5 + behind) * ROUND) == factor


@pytest.mark.parametrize(
    ("gains", "progress", "merged_s", "is_lasting"),
    [
        ([1] * 50, 100, 60, False),
        ([2] * 11, 100, 60, False),
        ([2] * 12, 100, 60, True),
        ([70], 100, 60, False),
        ([80], 100, 60, True),
        ([0], 60, 30, False),
        ([0], 60, 12, True),
        ([0], 60, 60, True),
    ],
    ids=[
        "small gains",
        "a fifth replaced",
        "more replaced",
        "one outage",
        "an outage of most of the run",
        "cut off at half time",
        "cut off early",
        "behind despite merges",
    ],
)
def test_a_lag_is_lasting_unless_it_is_small_or_one_outage(gains, progress, merged_s, is_lasting):
    lag = Lag()
    lag.trained = 100 * ROUND
    for gain in gains:
        lag.merged(gain * ROUND, merged_s)
    assert lag.is_lasting(progress * ROUND, lead=100 * ROUND, limit_s=60.0) == is_lasting
