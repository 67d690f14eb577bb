"""What a node says of neighbors that it has trained without."""

import pytest

from p2pgan.daemon.absences import Absences
from p2pgan.record.schema import PeerJoined, PeerLost, RoundFinished, VectorReceived


def absences(*, lost_at=None, heard=0, is_back=False):
    found = Absences(["b"])
    found.add(PeerJoined(peer="b"))
    fields = {"exchange": "1", "nets": ("G",), "bytes": 4}
    found.add(VectorReceived(peer="b", round=heard, **fields))
    for round_ in range(1, 101):
        found.add(RoundFinished(round=round_, iterations=round_))
        if round_ == lost_at:
            found.add(PeerLost(peer="b", reason="left"))
    if is_back:
        found.add(PeerJoined(peer="b"))
    return found


def test_a_neighbor_that_never_came_spoils_the_result():
    found = Absences(["b", "c"])
    found.add(PeerJoined(peer="b"))
    assert found.spoil_result
    assert [line[:19] for line in found.warnings()] == ["`c` never took part"]


@pytest.mark.parametrize(
    ("story", "is_warned", "is_spoiled"),
    [
        ({}, False, False),
        ({"lost_at": 90, "heard": 90}, False, False),
        ({"lost_at": 75, "heard": 75}, True, False),
        ({"lost_at": 60, "heard": 60}, True, True),
        ({"lost_at": 60, "heard": 100}, True, False),
        ({"lost_at": 60, "heard": 60, "is_back": True}, False, False),
    ],
)
def test_a_neighbor_that_left(story, is_warned, is_spoiled):
    found = absences(**story)
    assert (bool(found.warnings()), found.spoil_result) == (is_warned, is_spoiled)
