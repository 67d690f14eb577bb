"""Authenticates callers by their CURVE keys, and denies access by default.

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
from typing import Final

import zmq
from zmq.utils import z85

from p2pgan.daemon.network.keys import Keyring
from p2pgan.daemon.network.sockets import DOMAIN, MESSAGES_AT_ONCE, Context, cut
from p2pgan.protocol.links.neighborhood import REFUSED_S

PLACE: Final = "inproc://zeromq.zap.01"
VERSION: Final = b"1.0"

OK: Final = b"200"
BUSY: Final = b"300"
DENIED: Final = b"400"
BROKEN: Final = b"500"

STRANGERS_TOLD: Final = 16
"""Maximum number of unknown keys reported, so that a stream of new keys cannot fill the disk."""

CALLS_MAX: Final = 128
"""Maximum number of connection attempts per key in `CALLS_S`.

A rejected neighbor retries once a second, which stays below this limit.
"""

CALLS_S: Final = 60.0

CONNECTIONS_MAX: Final = 8
"""Maximum connections per key. A neighbor has one, and its user's commands may add some."""


class Authenticator:
    """Decides which incoming connections to accept, by their public keys.

    It answers ZeroMQ's authentication (ZAP) requests, and tells which node sent a message.
    """

    def __init__(
        self,
        context: Context,
        poller: zmq.Poller,
        keys: Keyring,
        say: Callable[[str], None],
        check_keys: Callable[[], None] = lambda: None,
    ) -> None:
        """Opens the socket on which ZeroMQ asks whether to accept a connection.

        Args:
            say: receives warnings about rejected connections.
            check_keys: rereads the key files; it is called before an unknown key is rejected.
        """
        self._keys, self._say, self._check_keys = keys, say, check_keys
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
        self.socket = context.socket(zmq.ROUTER)
        self.socket.setsockopt(zmq.LINGER, 0)
        self.socket.bind(PLACE)
        poller.register(self.socket, zmq.POLLIN)

    def answer(self) -> None:
        """Answers up to `MESSAGES_AT_ONCE` pending authentication requests from ZeroMQ."""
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
        """Decides one ZeroMQ authentication request, whose remaining frames are `asked`.

        Returns the status code and the client's public key, which is empty unless it is accepted.
        An internal error rejects only this client.
        """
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
                f"warning: a caller from {address.decode()} was turned away: its key `{key}` is "
                "unknown (hint: never admit a site that has left your group; if you trust any "
                f"other owner, save the key as `ID.key` in {self._keys.folder})",
            )
        except Exception as fault:  # noqa: BLE001 - other callers still need answers
            self._tell(
                repr(fault), f"warning: a caller was turned away by an internal error: {fault!r}"
            )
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

    # -- authenticated connections -----------------------------------------------------------------

    def caller(self, frame: zmq.Frame) -> str | None:
        """Returns the id of the node that sent `frame`, as determined by its public key.

        If that key is no longer authorized, it closes the connection and returns `None`. It also
        closes a key's oldest connections beyond `CONNECTIONS_MAX`.
        """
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
        """Forgets a connection's public key, after its file descriptor closed or was reused."""
        self._callers.pop(descriptor, None)

    def ban(self, descriptor: int) -> str | None:
        """Bans the public key of the connection with this file descriptor for `REFUSED_S` seconds.

        Returns the id of the node that owns the key, or `None` if it is unknown.
        """
        key = self._callers.pop(descriptor, None)
        if key is None:
            return None
        self._banned_s[key] = time.monotonic() + REFUSED_S
        return self._keys.node_of(key)

    def cut_strangers(self) -> None:
        """Closes the incoming connections whose public keys are no longer authorized.

        A connection that has sent nothing yet is closed later, at its first message.
        """
        for descriptor, key in list(self._callers.items()):
            if self._keys.node_of(key) is None:
                del self._callers[descriptor]
                cut(descriptor, self.port)
