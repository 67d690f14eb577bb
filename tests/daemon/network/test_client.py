"""A word with a member of a run, with keys and without."""

import threading
from contextlib import ExitStack, contextmanager

import pytest

from p2pgan.daemon.joining import ask
from p2pgan.daemon.network import client
from p2pgan.daemon.network.client import conversation, knock, welcome_of
from p2pgan.daemon.network.keys import AUTHORIZED, Keyring, create
from p2pgan.daemon.network.sockets import CurveKeys
from p2pgan.daemon.network.transport import Transport
from p2pgan.errors import TransportError
from p2pgan.protocol import events as ev
from p2pgan.protocol.messages import Leave, LeaveAck

PATIENCE_S = 30.0


@pytest.fixture
def folder(tmp_path):
    """Keys of members A and M."""
    for node in "AM":
        create(tmp_path / "keys", node)
    return tmp_path / "keys"


@contextmanager
def member(keys):
    """Somebody who answers; where."""
    over = threading.Event()
    transport = Transport("tcp://127.0.0.1:*", {}, keys=keys)

    def answer():
        while not over.is_set():
            for event in transport.poll(0.05):
                if isinstance(event, ev.Received):
                    transport.reply(event.route, LeaveAck(clock=event.message.clock))
        transport.close(0)

    thread = threading.Thread(target=answer)
    thread.start()
    try:
        yield transport.address
    finally:
        over.set()
        thread.join()


def test_who_has_keys_need_not_know_who_listens_there(folder):
    """Its own key and A's come before that of M, which it is."""
    create(folder, "new")
    create(folder, "L")
    keys = Keyring(folder, "new")
    with member(Keyring(folder, "M")) as address, conversation(address, PATIENCE_S, keys) as say:
        assert say(Leave(clock=4)) == LeaveAck(clock=4)
        assert say(Leave(clock=5)) == LeaveAck(clock=5)


def test_without_keys_it_is_the_same(folder):
    with member(None) as address, conversation(address, PATIENCE_S) as say:
        assert say(Leave(clock=4)) == LeaveAck(clock=4)


def test_a_node_that_leaves_after_the_handshake_counts_as_silent(monkeypatch):
    def patiently(context, address, timeout_s, tried):
        return knock(context, address, PATIENCE_S, tried)

    monkeypatch.setattr(client, "knock", patiently)
    with ExitStack() as stack:
        with member(None) as address:
            say = stack.enter_context(conversation(address, 0.1))
        for _ in range(3):  # the first may still be sent before ZeroMQ notices the end
            with pytest.raises(TransportError, match="no answer"):
                say(Leave(clock=1))


def stranger(tmp_path, folder, *known, name="new"):
    """Whom the members do not know, and who knows some of them."""
    create(tmp_path / "own", name)
    for node in known:
        public = (folder / AUTHORIZED / f"{node}.key").read_bytes()
        (tmp_path / "own" / AUTHORIZED / f"{node}.key").write_bytes(public)
    return Keyring(tmp_path / "own", name)


def test_a_stranger_is_invited_by_none_of_its_names(tmp_path, folder):
    """Without keys each of them is one more member, and all together outvote the others."""
    with member(Keyring(folder, "M")) as address:
        for name in ("sybil-0", "sybil-1", "sybil-2"):
            keys = stranger(tmp_path / name, folder, "M", name=name)
            with pytest.raises(TransportError, match="public key"):
                ask(address, PATIENCE_S, keys)


def refusal(address, keys):
    """What somebody is told who is not let in."""
    with pytest.raises(TransportError) as caught, conversation(address, PATIENCE_S, keys):
        pass
    return str(caught.value)


@pytest.mark.parametrize(
    ("has_keys", "known", "told"),
    [
        (True, "AM", "give your public key"),
        (True, "A", "put the public keys of all nodes of the run into"),
        (False, None, "`p2pgan keys new`"),
    ],
    ids=["not known to them", "does not know them", "has none"],
)
def test_who_is_not_let_in_is_told_what_to_do(tmp_path, folder, has_keys, known, told):
    keys = stranger(tmp_path, folder, *known) if has_keys else None
    with member(Keyring(folder, "M")) as address:
        assert told in refusal(address, keys)


def test_keys_are_for_runs_with_keys(folder):
    with member(None) as address:
        assert "leave out `--keys`" in refusal(address, Keyring(folder, "A"))


def test_how_a_call_is_taken(folder, open_pair):
    with member(Keyring(folder, "M")) as address:
        assert welcome_of(address, PATIENCE_S, open_pair("A", "M")) == "welcome"
        assert welcome_of(address, PATIENCE_S, open_pair("A", "A")) == "other_key"
        assert welcome_of(address, PATIENCE_S, None) == "unlike"


@pytest.fixture
def open_pair(folder):
    def pair(own, theirs):
        ring = Keyring(folder, own)
        key = ring.key_of(theirs)
        assert key is not None
        return CurveKeys(ring.own, key)

    return pair
