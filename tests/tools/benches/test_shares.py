"""The bench of a simulation's shares of time."""

import pytest

from tools.benches.shares import PARTS, described, listed_s


def test_the_shares_are_medians_over_the_runs():
    times = [(7, 1, 1, 1), (16, 1, 2, 1), (90, 2, 6, 2)]
    text = described([dict(zip(PARTS, run, strict=True)) for run in times])
    assert text.startswith("20.0 s; training 80.0 %, exchanges 5.0 %, scores 10.0 %")


@pytest.mark.slow
def test_a_run_gives_the_seconds_of_every_part():
    assert listed_s(2, ["-i", "2"]).keys() == PARTS.keys()
