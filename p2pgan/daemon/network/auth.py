"""Authentication of callers by their CURVE keys; the default is to deny.

ZeroMQ sends its requests to an in-process socket (ZAP, https://rfc.zeromq.org/spec/27). The node's
loop answers them, so no second thread can die unnoticed. pyzmq's `Authenticator` accepts too much,
such as callers without a key.

Members are rate-limited too. A caller can claim any route, and if ZeroMQ is about to assign the
same one it aborts the process (4.3.5, `socket_base.cpp`, `add_out_pipe`). Among 2³² routes a hit
takes thousands of open connections and many thousands of new ones.
"""

import math
import time
from collections import Counter
from collections.abc import Callable
from typing import Final, Protocol

import zmq
from zmq.utils import z85

from p2pgan.daemon.network.sockets import DOMAIN, MESSAGES_AT_ONCE, Context, Socket, cut
from p2pgan.protocol.links.neighborhood import REFUSED_S

PLACE: Final = "inproc://zeromq.zap.01"
VERSION: Final = b"1.0"

OK: Final = b"200"
BUSY: Final = b"300"
DENIED: Final = b"400"
BROKEN: Final = b"500"

STRANGERS_TOLD: Final = 16
"""Unknown keys that are reported, so that a caller with ever new keys cannot fill the disk."""

CALLS_MAX: Final = 128
"""Calls per key within `CALLS_S`; a rejected neighbor retries once a second."""

CALLS_S: Final = 60.0

CONNECTIONS_MAX: Final = 8
"""Connections per key: a neighbor has one, and its user's commands may add some."""


class KnownKeys(Protocol):
    """Who may call: a `Keyring`, or the members of a study."""

    @property
    def folder(self) -> object:
        """Where a key belongs."""

    def node_of(self, key: str) -> str | None:
        """The node with this public key, if it is authorized."""


class Authenticator:
    """Answers ZAP requests and maps messages to their senders."""

    def __init__(
        self,
        context: Context,
        poller: zmq.Poller,
        keys: KnownKeys,
        say: Callable[[str], None],
        check_keys: Callable[[], None] = lambda: None,
    ) -> None:
        """`check_keys` rereads the key files, before a caller with an unknown key is denied."""
        self._check_keys = check_keys
        self._context, self._poller, self._keys, self._say = context, poller, keys, say
        self._told: set[str] = set()
        self._callers: dict[int, str] = {}
        """The key of each connection, by descriptor."""
        self._banned_s: dict[str, float] = {}
        """End of each key's ban."""
        self._calls: Counter[str] = Counter()
        """How often each key has called since `_counted_s`."""
        self._counted_s = -math.inf
        self.port: int | None = None
        """The listening port; only connections to it are cut."""
        self.turned_away = 0
        self.socket = self._opened()

    def _opened(self) -> Socket:
        asked = self._context.socket(zmq.ROUTER)
        asked.setsockopt(zmq.LINGER, 0)
        asked.bind(PLACE)
        self._poller.register(asked, zmq.POLLIN)
        return asked

    def attend(self) -> None:
        """Reopens the ZAP socket if it was closed. Until then all callers are rejected."""
        if self.socket.closed:
            self._poller.unregister(self.socket)
            self._say("warning: nobody has answered who may call this node; from now on it does")
            self.socket = self._opened()

    def answer(self) -> None:
        """Answers a bounded batch of ZAP requests."""
        for _ in range(MESSAGES_AT_ONCE):
            try:
                route, empty, version, request, *asked = self.socket.recv_multipart(zmq.NOBLOCK)
            except zmq.Again:
                return
            status, user = self._judge(version, asked)
            self.turned_away += status != OK
            answer = [VERSION, request, status, b"", user.encode(), b""]
            self.socket.send_multipart([route, empty, *answer], zmq.NOBLOCK)

    def _judge(self, version: bytes, asked: list[bytes]) -> tuple[bytes, str]:
        """The ZAP status, and the key if accepted. An internal error rejects only this caller."""
        try:
            domain, address, _, mechanism, *credentials = asked
            if (version, domain, mechanism) != (VERSION, DOMAIN, b"CURVE"):
                return DENIED, ""
            key = z85.encode(credentials[0]).decode()
            if time.monotonic() < self._banned_s.get(key, -math.inf):
                return DENIED, ""
            if self._keys.node_of(key) is None:
                self._check_keys()
            if self._keys.node_of(key) is not None:
                return (OK, key) if self._may_call(key) else (BUSY, "")
            self._tell(
                key,
                f"warning: a caller from {address.decode()} was turned away: nobody here has its "
                f"key `{key}` (hint: whose is it? put it into {self._keys.folder} as `ID.key`)",
            )
        except Exception as fault:  # noqa: BLE001 - other callers still need answers
            self._tell(repr(fault), f"warning: a caller was turned away by a fault: {fault!r}")
            return BROKEN, ""
        return DENIED, ""

    def _may_call(self, key: str) -> bool:
        now = time.monotonic()
        if now >= self._counted_s + CALLS_S:
            self._calls.clear()
            self._counted_s = now
        self._calls[key] += 1
        return self._calls[key] <= CALLS_MAX

    def _tell(self, what: str, line: str) -> None:
        if what not in self._told and len(self._told) < STRANGERS_TOLD:
            self._told.add(what)
            self._say(line)

    # -- who is in ---------------------------------------------------------------------------------

    def caller(self, frame: zmq.Frame) -> str | None:
        """A message's sender. If its key was revoked, cuts the connection and returns `None`."""
        key, descriptor = str(frame.get("User-Id")), frame.get(zmq.SRCFD)
        assert isinstance(descriptor, int)
        node = self._keys.node_of(key)
        if node is None:
            self._callers.pop(descriptor, None)
            cut(descriptor, self.port)
        elif self._callers.get(descriptor) != key:
            self._callers[descriptor] = key
            own = [fd for fd, its in self._callers.items() if its == key]
            for former in own[:-CONNECTIONS_MAX]:
                del self._callers[former]
                cut(former, self.port)
        return node

    def forget(self, descriptor: int) -> None:
        """Forgets the key of a descriptor that was closed or reused."""
        self._callers.pop(descriptor, None)

    def ban(self, descriptor: int) -> str | None:
        """Bans a connection's key for as long as machines refuse a peer; returns its node, if
        known."""
        key = self._callers.pop(descriptor, None)
        if key is None:
            return None
        self._banned_s[key] = time.monotonic() + REFUSED_S
        return self._keys.node_of(key)

    def cut_strangers(self) -> None:
        """Cuts callers with revoked keys. Silent ones are cut at their first message."""
        for descriptor, key in list(self._callers.items()):
            if self._keys.node_of(key) is None:
                del self._callers[descriptor]
                cut(descriptor, self.port)
