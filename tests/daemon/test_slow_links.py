"""When the preset for slow links is advised."""

import pytest

from p2pgan.daemon.slow_links import SlowLinks

JOINED, SUSPECTED = ("peer_joined", {}), ("peer_suspected", {})
DEAD, BROKEN = (("peer_lost", {"reason": reason}) for reason in ("silent", "disconnected"))
REFUTED, RISEN = (("peer_recovered", {"state": state}) for state in ("suspect", "dead"))


@pytest.mark.parametrize(
    ("story", "times"),
    [
        ([SUSPECTED, DEAD, RISEN] * 3, 1),
        ([SUSPECTED, REFUTED] * 3, 1),
        ([SUSPECTED, REFUTED] * 2, 0),
        ([BROKEN, SUSPECTED, DEAD, JOINED, RISEN], 0),
        ([SUSPECTED, DEAD, BROKEN, JOINED, RISEN], 0),
    ],
)
def test_only_a_peer_that_was_connected_all_the_time_counts(story, times):
    slow = SlowLinks()
    said = [slow.advice(kind, {"peer": "b", **fields}) for kind, fields in [JOINED, *story]]
    assert "".join(said).count("membership.preset=wan") == times
