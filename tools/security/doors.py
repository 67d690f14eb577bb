"""Unauthorized callers against a working, stopped or broken authenticator.

The node is a transport in this process: so all that gets through to it can be counted.
"""

import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import Any, Final, NoReturn

import zmq
from zmq.utils.monitor import recv_monitor_message

from p2pgan.daemon.network.auth import PLACE, Authenticator
from p2pgan.daemon.network.client import conversation
from p2pgan.daemon.network.keys import AUTHORIZED, KeyPair, Keyring, create, own_pair
from p2pgan.daemon.network.sockets import CurveKeys, call
from p2pgan.daemon.network.transport import Transport
from p2pgan.errors import TransportError
from p2pgan.protocol import events as ev
from p2pgan.protocol.frames import encode
from p2pgan.protocol.messages import PROTOCOL_VERSION, Inquire, LeaveAck
from tools.reliability.chaos import TooLate
from tools.reliability.runs import Asked, Outcome

NODE: Final = "A"
HONEST: Final = "B"

KEYS: Final = 1000
"""Callers with unknown keys."""

KEYS_WHILE_ILL: Final = 20
"""The same while the authenticator is down, when each one must time out."""

PATIENCE_S: Final = 0.5
"""For a caller that is told nothing."""

SERVED_S: Final = 5.0

DEADLINE_S: Final = 60

QUESTION: Final = Inquire(clock=0, protocol=PROTOCOL_VERSION)
"""A message that a node answers for any caller."""


class Door:
    """A transport with keys, served by a thread of its own."""

    def __init__(self, folder: Path) -> None:
        self._over = threading.Event()
        self._wishes: SimpleQueue[Callable[[], object]] = SimpleQueue()
        self.heard: list[str | None] = []
        """The sender of each message that got through."""
        self._transport = Transport("tcp://127.0.0.1:*", {}, keys=Keyring(folder, NODE))
        self.address = self._transport.address
        self._thread = threading.Thread(target=self._serve)
        self._thread.start()

    @property
    def authenticator(self) -> Authenticator:
        found = self._transport._authenticator
        assert found is not None, "it has keys"
        return found

    def _serve(self) -> None:
        while not self._over.is_set():
            for event in self._transport.poll(0.01):
                if isinstance(event, ev.Received | ev.Malformed):
                    self.heard.append(event.caller)
                if isinstance(event, ev.Received):
                    self._transport.reply(event.route, LeaveAck(clock=1))
            while True:
                try:
                    self._wishes.get_nowait()()
                except Empty:
                    break
        self._transport.close(0)

    def do(self, act: Callable[[], object]) -> None:
        """Has the thread do something to its transport."""
        done = threading.Event()
        self._wishes.put(act)
        self._wishes.put(done.set)
        done.wait(DEADLINE_S)

    def close(self) -> None:
        """Ends the thread."""
        self._over.set()
        self._thread.join()


# -- what can be wrong with whoever says who may come ----------------------------------------------


@contextmanager
def well(door: Door) -> Iterator[None]:
    """Nothing."""
    del door
    yield


@contextmanager
def stopped(door: Door) -> Iterator[None]:
    """The authenticator does not answer."""
    door.do(lambda: door.authenticator.socket.unbind(PLACE))
    yield
    door.do(lambda: door.authenticator.socket.bind(PLACE))


@contextmanager
def broken(door: Door) -> Iterator[None]:
    """Every key lookup raises."""
    keys = door.authenticator._keys

    class Broken:
        def __getattr__(self, name: str) -> NoReturn:
            raise OSError(f"no {name}")

    def exchange(found: Any) -> None:
        door.authenticator._keys = found

    door.do(lambda: exchange(Broken()))
    yield
    door.do(lambda: exchange(keys))


STATES: Final[Mapping[str, Callable[[Door], Any]]] = {
    "well": well,
    "stopped": stopped,
    "raising": broken,
}


# -- who calls -------------------------------------------------------------------------------------


def strangers(door: Door, public: str, count: int, *, is_well: bool) -> int:
    """Callers with new keys, without any, and with a password; how many there were."""
    with zmq.Context() as context:
        for _ in range(count):
            made = zmq.curve_keypair()
            ours = KeyPair(made[0].decode(), made[1].decode())
            _say(context, door.address, CurveKeys(ours, public), is_well)
        _say(context, door.address, None, is_well)
        with context.socket(zmq.DEALER) as dealer:
            dealer.setsockopt(zmq.LINGER, 0)
            dealer.setsockopt(zmq.PLAIN_USERNAME, HONEST.encode())
            dealer.setsockopt(zmq.PLAIN_PASSWORD, b"password")
            dealer.connect(door.address)
            _ask(dealer)
    return count + 2


def _say(context: zmq.Context[Any], address: str, keys: CurveKeys | None, is_well: bool) -> None:
    """Connects and sends as early as possible; without a rejection, keeps trying for a while."""
    connection = call(context, NODE, address, keys)
    until_s = time.monotonic() + (DEADLINE_S if is_well else PATIENCE_S)
    while connection.monitor.poll(max(0, round(1000 * (until_s - time.monotonic())))):
        if recv_monitor_message(connection.monitor)["event"] != zmq.EVENT_CONNECTED:
            break  # in, or not
    _ask(connection.dealer)
    connection.close(0)


def _ask(dealer: zmq.Socket[bytes]) -> None:
    """Sends the question without blocking, since a rejected socket never takes a message again."""
    with suppress(zmq.Again):
        dealer.send_multipart(encode(QUESTION), zmq.NOBLOCK)
        dealer.poll(round(1000 * PATIENCE_S))


def served_s(door: Door, folder: Path) -> float:
    """Seconds until a message of the honest peer gets through.

    Raises:
        TooLate: if none does.
    """
    begun_s = time.monotonic()
    while time.monotonic() < begun_s + DEADLINE_S:
        with (
            suppress(TransportError),
            conversation(door.address, SERVED_S, Keyring(folder, HONEST)) as say,
        ):
            say(QUESTION)
            return time.monotonic() - begun_s
    raise TooLate("the honest peer is not heard")


def unauthorised(asked: Asked, keys: int = KEYS) -> Outcome:
    """All strangers, in every state; then the honest peer."""
    del asked
    told: list[str] = []
    slowest_s = delivered = 0.0
    with tempfile.TemporaryDirectory() as place:
        folder = Path(place) / "keys"
        for node in (NODE, HONEST):
            create(folder, node)
        assert (folder / AUTHORIZED).is_dir(), "both know each other"
        public = own_pair(folder, NODE).public
        for name, state in STATES.items():
            door = Door(folder)
            try:
                with state(door):
                    is_well = name == "well"
                    called = strangers(
                        door, public, keys if is_well else KEYS_WHILE_ILL, is_well=is_well
                    )
                    came = len(door.heard)
                took_s = served_s(door, folder)
            finally:
                door.close()
            delivered += came
            slowest_s = max(slowest_s, took_s)
            told.append(f"{name}: {came} messages of {called} callers, then {took_s:.1f} s")
    return Outcome(
        measured=f"authenticator {'; '.join(told)} until the honest peer is heard",
        is_met=delivered == 0 and slowest_s <= SERVED_S,
    )
