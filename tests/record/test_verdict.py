"""The rules by which a series of FIDs becomes a trend, a tone and advice."""

import math

import numpy as np
import pytest

from p2pgan.record.schema import Shard
from p2pgan.record.verdict import SWAP_HINT, are_uneven, in_steps, judged, remedy, too_short, trend

LEVEL = [900, 500, 60, 60, 60, 60]
UNEVEN = [Shard(images=100, classes=[100, 0]), Shard(images=100, classes=[0, 100])]


@pytest.mark.parametrize(
    ("fids", "real_fid", "wanted"),
    [
        ([100, math.nan], None, "diverged"),
        ([math.nan, 100], None, "unknown"),
        ([100, math.inf, 50], None, "learning"),
        ([100, 20, 61], None, "worse"),
        ([100, 20, 59], None, "plateau"),  # less than half of the gain is lost
        ([100, 121], None, "worse"),
        ([100, 119], None, "flat"),
        ([100, 91], None, "flat"),
        ([100, 89], None, "learning"),
        ([100, 100], 34, "plateau"),
        ([100, 100], 33, "flat"),
        ([900, 90, 90, 120, 105, 90], None, "plateau"),  # it has only recovered
        (LEVEL, 13, "plateau"),
        (LEVEL, 11, "far"),
        ([900, 500, 60, 60, 56, 56], 11, "learning"),
    ],
)
def test_the_trend_turns_at_its_thresholds(fids, real_fid, wanted):
    assert trend(fids, real_fid) == wanted


@pytest.mark.parametrize(
    ("fids", "is_over", "wanted"),
    [
        ([900, 50], True, ("learning", "good")),
        ([900, 100], True, ("far", "warn")),
        ([900, 101], True, ("failed", "bad")),
        ([900], True, ("unknown", "")),
        ([900, math.inf], True, ("diverged", "bad")),
        ([200, 200], False, ("flat", "warn")),
        ([20, 40], True, ("worse", "bad")),
    ],
)
def test_only_a_run_that_has_ended_with_a_trend_can_have_failed(fids, is_over, wanted):
    assert judged(fids, 10, is_over=is_over) == wanted


def test_smoothing_averages_each_tenth_but_keeps_both_ends():
    curve = [(1, 90.0), (2, 80.0), (9, 60.0), (10, 50.0), (95, 30.0), (100, 20.0)]
    assert in_steps(curve) == [90, 70, 50, 30, 20]


@pytest.mark.parametrize(
    ("fids", "settings", "shards", "has_attackers", "said"),
    [
        ([9, 90], {"robust": {"generator": "mean"}}, [], True, "attackers"),
        ([9, 90], {"robust": {"generator": "median"}}, [], True, "lower `train.learning_rate`"),
        ([9, 90], {"robust": {"generator": "mean"}}, UNEVEN, False, "lower `train.learning_rate`"),
        ([90, 9], {"algorithm": "gossip"}, UNEVEN, False, SWAP_HINT),
        ([90, 9], {"algorithm": "gossip-swap"}, UNEVEN, False, "longer, with more `--iterations`"),
        ([90, 9], {"minutes": 5}, [], False, "longer, with more `--minutes`"),
        ([90, 90], {"defaults": "plain"}, [], False, "default settings"),
        ([90, 90], {}, [], False, "another `--model`"),
    ],
)
def test_the_advice_is_for_the_likeliest_cause(fids, settings, shards, has_attackers, said):
    assert said in remedy(fids, {"model": "mlp-digits"} | settings, shards, has_attackers)


@pytest.mark.parametrize("seed", range(20))
def test_more_training_is_advised_only_if_the_latest_stretch_has_gained(seed):
    rng = np.random.default_rng(seed)
    count = int(rng.integers(3, 13))
    falling = 900 * np.arange(1, count + 1) ** -rng.uniform(0.3, 1)
    stalled = np.maximum(falling, falling[rng.integers(0, 2 * (count - 1) // 3)])
    for fids, is_advised in ((falling, True), (stalled, False)):
        noisy = (fids * rng.uniform(0.99, 1.01, count)).tolist()
        advice = remedy(noisy, {"model": "mlp-digits"}, [], False)
        assert ("`--iterations`" in advice) == is_advised


@pytest.mark.parametrize(
    ("shards", "wanted"),
    [
        ([Shard(images=100), Shard(images=200)], False),
        ([Shard(images=100), Shard(images=201)], True),
        ([Shard(images=100), Shard(images=900, is_private=True)], False),
        ([Shard(classes=[7, 3]), Shard(classes=[3, 7])], False),  # as by chance
        ([Shard(classes=[700, 300]), Shard(classes=[300, 700])], True),
        ([Shard(classes=[580, 420]), Shard(classes=[420, 580])], False),
    ],
)
def test_shards_are_uneven_by_size_or_by_classes_beyond_chance(shards, wanted):
    assert are_uneven(shards) == wanted


def test_a_time_limit_that_is_too_short_names_one_that_suffices():
    assert too_short(2, 100, done=200) == []
    assert too_short(2, 100)[0].endswith("`--minutes 6`, or a smaller `--set size=N`")
    assert too_short(2, 100, done=100, other_s=30)[0].endswith("`--minutes 5`")


@pytest.mark.parametrize(
    ("fids", "without", "tendency"),
    [
        ([40.0], "unknown", "learning"),
        ([40.0, 41.0], "flat", "plateau"),
        ([90.0, 88.0, 91.0], "flat", "far"),
        ([40.0, 20.0], "learning", "learning"),
        ([20.0, 200.0], "worse", "worse"),
        ([3000.0, 1950.0], "learning", "flat"),
        ([3000.0, 2600.0], "learning", "worse"),
    ],
)
def test_a_trend_starts_from_the_untrained_generator(fids, without, tendency):
    assert trend(fids, 10.0) == without
    assert trend(fids, 10.0, initial=2000.0) == tendency


def test_nothing_is_better_or_worse_within_the_margin():
    assert trend([20.0, 30.0], initial=2000.0, margin=4.0) == "worse"
    assert trend([11.0, 60.0], initial=2000.0, margin=30.0) == "worse"
    assert trend([20.0, 30.0], initial=2000.0, margin=6.0) == "plateau"
    assert trend([20.0], initial=30.0, margin=4.0) == "learning"
    assert trend([20.0], initial=30.0, margin=6.0) == "flat"
    assert judged([500.0, 110.0], 10.0, is_over=True)[0] == "failed"
    assert judged([500.0, 110.0], 10.0, is_over=True, margin=20.0)[0] == "far"
