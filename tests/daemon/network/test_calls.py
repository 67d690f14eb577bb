"""Messages are cut into pieces and joined again, within a limit."""

import pytest

from p2pgan.daemon.network import calls


@pytest.fixture(autouse=True)
def small_pieces(monkeypatch):
    monkeypatch.setattr(calls, "_PIECE_BYTES", 4)


def received(pieces, limit=20):
    buffer = bytearray()
    wholes = [calls._joined(buffer, piece, limit) for piece in pieces]
    return [whole for whole in wholes if whole is not None]


@pytest.mark.parametrize("size", [0, 1, 4, 5, 8, 20])
def test_a_message_arrives_whole_and_once(size):
    assert received(calls._pieces(bytes(range(size)))) == [bytes(range(size))]


def test_a_message_past_the_limit_is_empty_and_the_next_is_whole():
    assert received([*calls._pieces(bytes(21)), *calls._pieces(b"next one")]) == [b"", b"next one"]


def test_an_abandoned_message_does_not_spoil_the_next():
    assert received([next(calls._pieces(b"abandoned")), *calls._pieces(b"whole")]) == [b"whole"]
