"""Daemons that swap discriminators, one of which is killed."""

import pytest

from tools.reliability import kill_swaps
from tools.reliability.kill_swaps import Aftermath, killed


@pytest.mark.slow
def test_every_survivor_has_a_discriminator_of_its_own(tmp_path, monkeypatch):
    monkeypatch.setattr(kill_swaps, "ITERATIONS", 70)
    monkeypatch.setattr(kill_swaps, "LATEST_S", 0.0)  # a later kill could come after the end
    found = killed(0, tmp_path)
    assert found.is_whole, found
    assert found.swaps > 0


def test_what_is_doubled_or_lost_is_told():
    assert Aftermath("0", ("1.a", "2.a", "0.a"), 9).is_whole
    assert not Aftermath("0", ("1.a", "1.a", "0.a"), 9).is_whole
    assert not Aftermath("0", ("1.a", "2.a"), 9).is_whole
