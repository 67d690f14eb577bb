"""A condition that comes and goes is told once, and one that stays is never hidden."""

import random

import pytest

from p2pgan.views.terminal.live import LASTING_S, Repeats

CONDITIONS = [
    [("node_degraded", {"is_degraded": is_on}) for is_on in (True, False)],
    [("peer_degraded", {"peer": "1", "is_degraded": is_on}) for is_on in (True, False)],
    [("peer_suspected", {"peer": "1"}), ("peer_recovered", {"peer": "1"})],
    [("peer_lost", {"peer": "1", "reason": "disconnected"}), ("peer_joined", {"peer": "1"})],
    [("link_changed", {"peer": "1", "outward": way, "inward": way}) for way in ("none", "direct")],
]


@pytest.mark.parametrize(("trouble", "relief"), CONDITIONS)
@pytest.mark.parametrize(("longest_s", "lines"), [(LASTING_S, 2), (4 * LASTING_S, 6)])
def test_only_a_longer_trouble_is_told_again(trouble, relief, longest_s, lines):
    said, now, rng = [], 0.0, random.Random(0)
    repeats = Repeats(said.append, lambda: now)
    for length_s in [*(rng.uniform(0, longest_s) for _ in range(100)), longest_s + 1]:
        assert len(said) <= lines
        repeats.record("0", *trouble, "ill")
        now += length_s
        repeats.tell_lasting()
        repeats.record("0", *relief, "well")
    assert said == ["ill", "well"] * (lines // 2 + 1)


def test_another_peer_and_a_worse_trouble_are_news():
    said = []
    repeats = Repeats(said.append, lambda: 0.0)
    for peer in "1122":
        repeats.record("0", "peer_suspected", {"peer": peer}, peer)
    repeats.record("0", "peer_lost", {"peer": "1", "reason": "silent"}, "died")
    assert said == ["1", "2", "died"]


def test_a_trouble_that_is_reported_again_and_again_has_lasted_since_its_first_report():
    lines, now_s = [], [0.0]
    repeats = Repeats(lines.append, lambda: now_s[0])
    repeats.begin("link", "slow", "first")
    repeats.end("link")
    for now_s[0] in (0.0, 0.6 * LASTING_S, 1.2 * LASTING_S):
        repeats.begin("link", "slow", "again")
        repeats.tell_lasting()
    assert lines == ["first", "again"]
