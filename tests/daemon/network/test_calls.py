"""Messages are cut into pieces and joined again, within a limit."""

import threading
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from p2pgan.daemon.network import calls
from p2pgan.errors import TransportError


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


OURS, THEIRS = calls.pair_of(b"ours"), calls.pair_of(b"theirs")


@pytest.fixture
def sockets(monkeypatch):
    """Mocks all sockets."""
    sockets = Mock()
    sockets.endpoint.return_value = "tcp://127.0.0.1:7"
    sockets.listen.return_value = sockets.router, Mock()
    sockets.knock.return_value = (
        "ready",
        Mock(dealer=sockets.dealer, __iter__=lambda _: iter((sockets.dealer, None))),
    )
    sockets.Authenticator().caller = lambda frame: frame["key"]
    monkeypatch.setattr(calls.zmq, "Poller", Mock())
    monkeypatch.setattr(calls, "sockets", sockets)
    for name in ("Authenticator", "knock"):
        monkeypatch.setattr(calls, name, getattr(sockets, name))
    return sockets


def served(sockets, *pieces, limit=20):
    """Lets a desk hear pieces as `(key, route, bytes)`; returns the requests that it answers."""
    heard = [
        SimpleNamespace(frame={"key": key, "Peer-Address": "host"}, parts=parts)
        for key, *parts in pieces
    ]
    sockets.messages = lambda socket: heard if socket is sockets.router else []
    answer, stop = Mock(return_value=b"reply"), Mock(**{"is_set.side_effect": [False, True]})
    calls.Desk("address", OURS, lambda key: limit, answer, print).serve(stop)
    return [one.args for one in answer.mock_calls]


def test_a_desk_answers_a_known_caller_on_the_route_of_its_request(sockets):
    first, last = calls._pieces(b"request")
    pieces = (THEIRS.public, b"r", first), (None, b"s", last), (THEIRS.public, b"r", last)
    assert served(sockets, *pieces) == [(calls.raw(THEIRS.public), "host", b"request")]
    routes, sent = zip(
        *(one.args[0] for one in sockets.router.send_multipart.mock_calls), strict=True
    )
    assert (set(routes), received(sent)) == ({b"r"}, [b"reply"])


def test_a_desk_empties_a_request_beyond_its_caller_s_limit(sockets):
    pieces = [(THEIRS.public, b"r", piece) for piece in calls._pieces(b"request")]
    assert [request for *_, request in served(sockets, *pieces, limit=6)] == [b""]


def test_a_desk_admits_only_keys_with_a_limit(sockets):
    desk = calls.Desk(
        "address", OURS, lambda key: 9 * (key == calls.raw(THEIRS.public)), Mock(), print
    )
    assert (desk.node_of(THEIRS.public), desk.node_of(OURS.public), desk.port) == (
        THEIRS.public,
        None,
        7,
    )


def line_to_them():
    return calls.Line("address", OURS, calls.raw(THEIRS.public), threading.Event())


def test_a_line_sends_its_request_under_both_keys_and_joins_the_answer(sockets):
    sockets.hear.side_effect = [Mock(parts=[piece]) for piece in calls._pieces(b"the answer")]
    assert line_to_them().ask(b"request", 20) == b"the answer"
    sockets.CurveKeys.assert_called_once_with(OURS, THEIRS.public)
    assert received(one.args[0] for one in sockets.dealer.send.mock_calls) == [b"request"]


def test_a_line_gives_up_at_once_when_its_connection_breaks(sockets):
    sockets.dealer.poll.return_value, sockets.has_message.return_value = False, True
    with pytest.raises(TransportError, match="lost"):
        line_to_them().ask(b"request", 20)
    assert sockets.dealer.poll.call_count == 1


def test_a_failed_handshake_says_why_and_leaves_nothing_open(sockets):
    sockets.knock.return_value = "refused", None
    with pytest.raises(calls.RebuffError) as caught:
        line_to_them()
    assert caught.value.result == "refused"
    sockets.new_context().destroy.assert_called_once()
