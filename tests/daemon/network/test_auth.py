"""Nobody gets in who does not belong: every way in which ZeroMQ could fail open, over sockets."""

from contextlib import ExitStack, suppress
from functools import partial
from types import SimpleNamespace

import pytest
import zmq
from zmq.utils.monitor import recv_monitor_message

from p2pgan.daemon.health import Entrance
from p2pgan.daemon.network import auth, intake, key_watch
from p2pgan.daemon.network.auth import PLACE
from p2pgan.daemon.network.keys import AUTHORIZED, Keyring, create
from p2pgan.daemon.network.transport import ControlRequest, Transport
from p2pgan.protocol import events as ev
from p2pgan.protocol.frames import encode
from p2pgan.protocol.links.neighborhood import REFUSED_S
from p2pgan.protocol.messages import Leave, LeaveAck

ANY = "tcp://127.0.0.1:*"


class Party:
    """A node's transport, the key files that it reads, and everything that it has told."""

    def __init__(self, folder, node, neighbors):
        self.said = []
        self.events = []
        self.keys = Keyring(folder, node, say=self.said.append)
        self.transport = Transport(ANY, neighbors, say=self.said.append, keys=self.keys)

    def of(self, kind):
        """All events of a kind so far, after a look at the sockets."""
        found = self.transport.poll(0.01)
        self.events += [event for event in found if not isinstance(event, ControlRequest)]
        return [event for event in self.events if isinstance(event, kind)]


@pytest.fixture
def folder(tmp_path):
    """Keys of A, B and C."""
    for node in "ABC":
        create(tmp_path / "keys", node)
    return tmp_path / "keys"


@pytest.fixture
def join(folder, monkeypatch):
    """Opens transports; they look at their keys all the time, and call again soon."""
    monkeypatch.setattr(key_watch, "KEYS_S", 0.0)
    monkeypatch.setattr("p2pgan.daemon.network.dialer.AGAIN_S", 0.05)
    with ExitStack() as stack:

        def open_(node, keys=folder, **neighbors):
            party = Party(keys, node, neighbors)
            stack.callback(party.transport.close, 0)
            return party

        yield open_


@pytest.fixture
def called(join):
    """A, which nobody has called yet."""
    return join("A")


@pytest.fixture
def dealer():
    """A stranger's, with a socket of its own that is set as each test wants it."""
    with zmq.Context() as context, context.socket(zmq.DEALER) as made:
        made.setsockopt(zmq.LINGER, 0)
        yield made


def encrypt(dealer, called, pair):
    dealer.curve_publickey, dealer.curve_secretkey = pair
    dealer.curve_serverkey = called.keys.own.public.encode()


def is_turned_away(dealer, called, until):
    """Whether a caller that says something is cut before anybody hears it."""
    monitor = dealer.get_monitor_socket()
    dealer.connect(called.transport.address)
    with suppress(zmq.Again):  # a rejected socket never takes a message again
        for _ in range(20):
            dealer.send_multipart(encode(Leave(clock=666)), zmq.NOBLOCK)
    known = {zmq.EVENT_HANDSHAKE_SUCCEEDED: False, zmq.EVENT_DISCONNECTED: True}

    def verdict():
        called.of(ev.Received)
        event = int(recv_monitor_message(monitor)["event"]) if monitor.poll(0) else 0
        return [known[event]] if event in known else []

    (found,) = until(verdict)
    dealer.disable_monitor()
    monitor.close(0)
    return bool(found) and called.of(ev.Received) == called.of(ev.Malformed) == []


def turned_away(called):
    return called.transport.entrance.turned_away


def serves(called, join, until):
    """Whether an honest peer gets in, and an answer."""
    b = join("B", A=called.transport.address)
    until(lambda: called.of(ev.LinkUp) or b.of(ev.LinkUp))
    b.transport.send("A", Leave(clock=5))
    (received,) = until(lambda: called.of(ev.Received))
    called.transport.reply(received.route, LeaveAck(clock=6))
    (answered,) = until(lambda: b.of(ev.Answered))
    return bool(received.caller == "B" and answered.message == LeaveAck(clock=6))


def test_who_belongs_gets_in(called, join, until):
    assert serves(called, join, until)
    assert called.transport.entrance == Entrance(is_encrypted=True, turned_away=0)
    assert called.said == []


def test_an_unknown_key_does_not(called, dealer, join, until):
    encrypt(dealer, called, zmq.curve_keypair())
    assert is_turned_away(dealer, called, until)
    assert turned_away(called) == 1
    assert "turned away" in called.said[0]
    assert serves(called, join, until)


def test_a_key_counts_from_the_moment_it_is_copied(called, folder, join, until, monkeypatch):
    monkeypatch.setattr(key_watch, "KEYS_S", 1e6)
    called.of(ev.Received)  # the last regular check
    create(folder, "D")
    newcomer = join("D", A=called.transport.address)
    until(lambda: called.of(ev.LinkUp) or newcomer.of(ev.LinkUp))
    assert (turned_away(called), called.said) == (0, [])


@pytest.mark.slow
def test_strangers_cause_few_checks_of_the_key_files(called, until, monkeypatch):
    monkeypatch.setattr(key_watch, "KEYS_S", 1e6)
    called.of(ev.Received)
    checks = []
    monkeypatch.setattr(called.keys, "look", lambda: checks.append(1))
    with zmq.Context() as context:
        for _ in range(key_watch.EARLY_CHECKS + 3):
            with context.socket(zmq.DEALER) as stranger:
                stranger.setsockopt(zmq.LINGER, 0)
                encrypt(stranger, called, zmq.curve_keypair())
                assert is_turned_away(stranger, called, until)
    assert len(checks) == key_watch.EARLY_CHECKS


def test_who_has_no_key_does_not(called, dealer, join, until):
    assert is_turned_away(dealer, called, until)
    assert serves(called, join, until)


def test_a_password_does_not(called, dealer, join, until):
    dealer.plain_username, dealer.plain_password = b"B", b"sesame"
    assert is_turned_away(dealer, called, until)
    assert serves(called, join, until)


def test_who_takes_us_for_another_does_not(called, dealer, join, until):
    encrypt(dealer, called, zmq.curve_keypair())
    dealer.curve_serverkey = zmq.curve_keypair()[0]
    assert is_turned_away(dealer, called, until)
    assert serves(called, join, until)


def test_nobody_gets_in_while_nobody_answers_who_may(called, dealer, join, until):
    """Not even a known key: without an answer ZeroMQ must not say yes by itself."""
    authenticator = called.transport._authenticator
    assert authenticator is not None
    authenticator.socket.unbind(PLACE)
    encrypt(dealer, called, zmq.curve_keypair())
    assert is_turned_away(dealer, called, until)
    authenticator.socket.bind(PLACE)
    assert serves(called, join, until)


def test_a_fault_costs_its_caller_alone(
    called, dealer, join, until,
    monkeypatch
) :  # fmt: skip
    pair = zmq.curve_keypair()
    judge = called.keys.node_of

    def fail(key):
        if key == pair[0].decode():
            raise RuntimeError("a fault")
        return judge(key)

    monkeypatch.setattr(called.keys, "node_of", fail)
    encrypt(dealer, called, pair)
    assert is_turned_away(dealer, called, until)
    assert turned_away(called) == 1
    assert "RuntimeError('a fault')" in called.said[0]
    assert serves(called, join, until)


# -- identity -------------------------------------------------------------------------------------


def test_another_s_route_is_not_to_be_had(called, join, dealer, folder, until):
    """C belongs to the run, and claims the route of B's connection."""
    b = join("B", A=called.transport.address)
    until(lambda: called.of(ev.LinkUp) or b.of(ev.LinkUp))
    b.transport.send("A", Leave(clock=1))
    (received,) = until(lambda: called.of(ev.Received))
    thief = Keyring(folder, "C").own
    encrypt(dealer, called, (thief.public.encode(), thief.secret.encode()))
    # ZeroMQ's own client refuses a route that begins with a zero, so B's gets one without.
    dealer.setsockopt(zmq.ROUTING_ID, b"theirs")
    dealer.connect(called.transport.address)
    dealer.send_multipart(encode(Leave(clock=2)))
    (_, stolen) = until(lambda: called.of(ev.Received)[1:] and called.of(ev.Received))
    assert (stolen.route, stolen.caller) == (b"theirs", "C")
    called.transport.reply(received.route, LeaveAck(clock=3))
    assert until(lambda: b.of(ev.Answered))[0].message == LeaveAck(clock=3)


@pytest.mark.always
def test_who_belongs_may_not_call_without_end(
    called, join, dealer, folder, until,
    monkeypatch
) :  # fmt: skip
    """C could hit a route that ZeroMQ is about to give to somebody, which ends the process."""
    monkeypatch.setattr(auth, "CALLS_MAX", 0)
    dealer.setsockopt(zmq.HANDSHAKE_IVL, 500)  # a busy server gives no answer
    hostile = Keyring(folder, "C").own
    encrypt(dealer, called, (hostile.public.encode(), hostile.secret.encode()))
    assert is_turned_away(dealer, called, until)
    until(lambda: not called.of(ev.Received) and turned_away(called))
    monkeypatch.undo()
    assert serves(called, join, until)


def test_a_key_has_few_connections_at_a_time(called, join, until, monkeypatch):
    monkeypatch.setattr(auth, "CONNECTIONS_MAX", 2)
    callers = [join("B", A=called.transport.address) for _ in range(3)]

    def heard_of(caller, kind):
        called.of(ev.Received)  # it also answers who may come
        return caller.of(kind)

    def has_more(before):
        return len(called.of(ev.Received)) > before

    for caller in callers:
        until(partial(heard_of, caller, ev.LinkUp))
        before = len(called.of(ev.Received))
        caller.transport.send("A", Leave(clock=1))
        until(partial(has_more, before))
    until(partial(heard_of, callers[0], ev.LinkDown))
    assert [caller.of(ev.LinkDown) for caller in callers[1:]] == [[], []]


# -- keys that come and go ------------------------------------------------------------------------


def test_a_key_that_is_taken_away_ends_the_connections_both_ways(
    called, join, folder, tmp_path, until
):
    """B has files of its own, in which A stays."""
    theirs = tmp_path / "theirs"
    (theirs / AUTHORIZED).mkdir(parents=True)
    (folder / "B.key_secret").rename(theirs / "B.key_secret")
    (theirs / AUTHORIZED / "A.key").write_bytes((folder / AUTHORIZED / "A.key").read_bytes())
    b = join("B", theirs, A=called.transport.address)
    called.transport.dial("B", b.transport.address)
    until(lambda: all([called.of(ev.LinkUp), b.of(ev.LinkUp)]))
    b.transport.send("A", Leave(clock=1))
    until(lambda: called.of(ev.Received))
    (folder / AUTHORIZED / "B.key").rename(folder / "aside")
    until(lambda: all([called.of(ev.LinkDown), b.of(ev.LinkDown)]))
    until(lambda: b.of(ev.LinkDown) and called.of(ev.LinkDown) and turned_away(called))
    assert len(called.of(ev.Received)) == 1
    (folder / "aside").rename(folder / AUTHORIZED / "B.key")
    until(lambda: [len(called.of(ev.LinkUp)), len(b.of(ev.LinkUp))] == [2, 2])
    b.transport.send("A", Leave(clock=2))
    until(lambda: len(called.of(ev.Received)) == 2)


def test_what_was_sent_before_the_key_went_is_not_heard_after_it(called, join, folder, until):
    b = join("B", A=called.transport.address)
    until(lambda: called.of(ev.LinkUp) or b.of(ev.LinkUp))
    router = called.transport._router
    b.transport.send("A", Leave(clock=1))
    until(lambda: router.poll(0) or b.of(ev.LinkDown))
    (folder / AUTHORIZED / "B.key").unlink()
    until(lambda: called.of(ev.Received) or b.of(ev.LinkDown))
    assert called.of(ev.Received) == []


def test_a_neighbor_is_called_once_its_key_is_there(called, join, folder, tmp_path, until):
    create(tmp_path / "late", "D")
    (tmp_path / "late" / AUTHORIZED / "A.key").write_bytes(
        (folder / AUTHORIZED / "A.key").read_bytes()
    )
    d = join("D", tmp_path / "late", A=called.transport.address)
    called.transport.dial("D", d.transport.address)
    assert "`D` until its public key" in called.said[0]
    until(lambda: [called.of(ev.LinkUp), d.of(ev.LinkUp)] and "let our key in" in "".join(d.said))
    (folder / AUTHORIZED / "D.key").write_bytes(
        (tmp_path / "late" / AUTHORIZED / "D.key").read_bytes()
    )
    until(lambda: all([called.of(ev.LinkUp), d.of(ev.LinkUp)]))


def test_a_key_whose_owner_fills_the_memory_is_let_in_again_after_a_while(
    called, join, until, monkeypatch
):
    b = join("B", A=called.transport.address)
    until(lambda: called.of(ev.LinkUp) or b.of(ev.LinkUp))
    b.transport.send("A", Leave(clock=5))
    until(lambda: called.of(ev.Received))
    now = [0.0]
    monkeypatch.setattr(auth, "time", SimpleNamespace(monotonic=lambda: now[0]))
    with monkeypatch.context() as flooded:
        flooded.setattr(intake, "LOOK_S", 0.0)
        flooded.setattr(intake, "received_bytes", lambda descriptor: 10**9)
        told = until(lambda: called.of(ev.Flooded))
    assert {flood.caller for flood in told} == {"B"}
    until(lambda: [b.of(ev.LinkDown), called.of(ev.LinkDown)] and turned_away(called))
    now[0] = REFUSED_S
    until(lambda: called.of(ev.LinkDown) == [] and len(b.of(ev.LinkUp)) == 2)
