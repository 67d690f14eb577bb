"""A scenario in virtual time."""

import math

import pytest

from tools.reliability.hundred import simulated
from tools.reliability.hundred.__main__ import parse

pytestmark = pytest.mark.slow


def test_every_fault_of_the_scenario_shows(tmp_path) -> None:
    words = "--nodes 6 --kills 1 --joins 2 --slow 2 --slow-kbit 20 --reference 0 --degree 3"
    played = simulated.play(parse(words.split())[0], tmp_path / "run")
    steady = played.rates("steady")
    assert (steady.exchanging, steady.exchanges, steady.lost) == (6, 1.0, 0.0)
    (death,) = played.deaths()
    assert 0 < death.suspected_s < death.neighbor_s <= death.all_s < math.inf
    assert max(*played.newcomers_s(), *played.heard_s()) < 10
    assert played.rates("partition").lost > 0
    assert 0 < played.whole_s() < math.inf
    assert played.rates("slow").exchanges < 0.9
