"""Manages a node's connections, with non-blocking queues and a single poll for all input.

Every node binds one ROUTER, to which its neighbors connect, and opens one DEALER to each neighbor
(`dialer`). If a direct connection is impossible, a circuit replaces the DEALER (`circuits`).
Received messages become protocol events. Outgoing messages wait in a bounded queue per peer.

Only `wake` is thread-safe.
"""

import contextlib
import math
import socket
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Any, Final

import zmq
from zmq.utils.monitor import recv_monitor_message

from p2pgan.daemon.control_socket import ControlSocket
from p2pgan.daemon.health import OPEN, Entrance
from p2pgan.daemon.network.auth import Authenticator
from p2pgan.daemon.network.circuits.handshakes import Handshakes
from p2pgan.daemon.network.circuits.routing import Routing, Station
from p2pgan.daemon.network.circuits.sealing import is_envelope
from p2pgan.daemon.network.circuits.switch import CircuitEnd, Trunk
from p2pgan.daemon.network.dialer import Dialer
from p2pgan.daemon.network.intake import ConnectionCounts, Intake
from p2pgan.daemon.network.key_watch import KeyWatch
from p2pgan.daemon.network.keys import Keyring
from p2pgan.daemon.network.names import places_of
from p2pgan.daemon.network.sockets import (
    LINGER_MS,
    Heard,
    endpoint,
    has_message,
    listen,
    messages,
    new_context,
)
from p2pgan.errors import P2PGanError, RemoteProtocolError
from p2pgan.node.wire import Frames, Outbox, Tallies, answered, post, queued, received
from p2pgan.overlay.addresses import check_address
from p2pgan.protocol import events as ev
from p2pgan.protocol.frames import encode
from p2pgan.protocol.instructions import SendVector
from p2pgan.protocol.messages import Credit, Hello, Message, Refuse, VectorAck, Welcome
from p2pgan.record.schema import LinkChanged, Way

LAST_WORDS_S: Final = 1.0
"""Time to read a closed connection's last messages before its trunk ends."""

ARRIVALS_AT_ONCE: Final = 1024
"""Monitor events read per poll, since strangers can connect as fast as we read."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ControlRequest:
    """A local command, such as status or stop, received on the node's control socket.

    It must be answered with `Transport.answer_control`.
    """

    body: bytes


class Transport:
    """Owns all sockets of one node: sends its messages and turns received ones into events.

    Args:
        address: the address to listen at, `tcp://HOST:PORT` (`*` for any port) or `ipc://PATH`.
        neighbors: the addresses to connect to, by node id.
        keys: the keyring, reloaded when its files change; `None` disables encryption and
            authentication.
        station: the settings for reaching peers indirectly, such as through a relay; with `None`,
            only direct connections are used.
        is_insecure: whether other machines may connect although there are no keys.
    """

    def __init__(
        self,
        address: str,
        neighbors: Mapping[str, str],
        say: Callable[[str], None] = lambda line: None,
        keys: Keyring | None = None,
        station: Station | None = None,
        *,
        is_insecure: bool = False,
    ) -> None:
        self._control = ControlSocket()
        self._polled_control: dict[Any, bool] = {}
        self._clock = clock = time.monotonic
        self._context = new_context()
        self._poller = zmq.Poller()
        self._wake_receive, self._wake_send = socket.socketpair()
        self.tallies = Tallies()
        self._intake = Intake()
        self._keys = keys
        self._key_watch: KeyWatch | None = None
        self._authenticator: Authenticator | None = None
        self._dialer = Dialer(self._context, self._poller, self._intake, keys, clock, say)
        self._has_circuits = station is not None
        self._listed = dict(neighbors) if station is not None else {}
        """The overlay's addresses, which stay a fallback when members report others."""
        self._routing = Routing(station or Station("", 0), self._dialer, self.tallies, clock)
        self._switch, self._events = self._routing.switch, self._routing.events
        self._handshakes = Handshakes(self._switch, self._dialer.write, self._write)
        self._routes: dict[int, set[bytes]] = {}
        """The routes of incoming connections by descriptor; empty until a caller sends `Hello`."""
        self._ended: dict[bytes, float] = {}
        """Routes whose connections have ended, and when."""
        try:
            self._listen(address, say, is_insecure=is_insecure)
            for peer, peer_address in neighbors.items():
                self.dial(peer, peer_address)
        except P2PGanError:
            self.close(linger_ms=0)
            raise
        for end in (self._wake_receive, self._wake_send):
            end.setblocking(False)
        self._poller.register(self._wake_receive, zmq.POLLIN)

    def _listen(self, address: str, say: Callable[[str], None], *, is_insecure: bool) -> None:
        keys = self._keys
        places = places_of(address, may_be_open=keys is not None or is_insecure)
        if places.remark:
            say(f"warning: {places.remark}")
        if keys is not None:  # before the port opens
            self._key_watch = KeyWatch(keys, self._rekey)
            self._authenticator = Authenticator(
                self._context, self._poller, keys, say, self._key_watch.check_early
            )
        first, *others = places.addresses
        own = keys.own if keys else None
        self._router, self._arrivals = listen(self._context, first, own, others)
        self._poller.register(self._router, zmq.POLLIN)
        self._poller.register(self._arrivals, zmq.POLLIN)
        if self._authenticator is not None:
            self._authenticator.port = _port(self.address)

    @property
    def control(self) -> str:
        """The address of the control socket."""
        return self._control.address

    @property
    def address(self) -> str:
        """The address at which the node listens, with the port that was actually bound."""
        return endpoint(self._router)

    @property
    def entrance(self) -> Entrance:
        if self._authenticator is None:
            return OPEN
        return Entrance(is_encrypted=True, turned_away=self._authenticator.turned_away)

    @property
    def relayed(self) -> tuple[int, int]:
        """The number of connections now relayed for other nodes, and the bytes forwarded so far."""
        return self._switch.relayed, self._switch.relayed_bytes

    def has_hung_up(self, peer: str) -> bool:
        """Returns whether `peer` is known to have no direct or indirect connection to us."""
        has_circuit = any(end.peer == peer for end in self._routing.callers.values())
        return self._has_circuits and not has_circuit and not self._handshakes.is_calling(peer)

    def ways(self) -> dict[str, LinkChanged]:
        """Returns, for each peer, how messages travel to it and from it.

        Each direction is "direct", "reverse" (over the connection that the receiver opened),
        "relayed" (through a third node) or "none".
        """
        circuits = {end.peer: end for end in self._routing.callers.values()}
        links = {}
        for peer, path in self._routing.paths.items():
            caller, reason = self._handshakes.caller(peer), None
            ends = path.detour, None if caller else circuits.get(peer)
            outward = _way(ends[0], is_direct=path.is_connected and not path.is_astray)
            inward = _way(ends[1], is_direct=caller is not None)
            if outward != "direct":
                reason = "; ".join(filter(None, (self._dialer.problem(peer), path.problem)))
            elif inward != "direct":
                reason = f"its calls do not arrive at {self.address}"
            relay = next((end.relay for end in ends if end and end.relay), None)
            links[peer] = LinkChanged(
                peer=peer, outward=outward, inward=inward, relay=relay, reason=reason
            )
        return links

    # -- in ----------------------------------------------------------------------------------------

    def poll(self, timeout_s: float) -> list[ev.Event | ControlRequest]:
        """Waits up to `timeout_s` for network input or a call of `wake`, and returns the events.

        Messages received on an outgoing connection come before the event that it has closed. Closed
        connections come before messages on new incoming ones, which may replace them.
        """
        if self._key_watch:
            self._key_watch.follow(self._clock())
        due_s = min(self._routing.attend(), self._dialer.attend())
        due_s = min(due_s, self._key_watch.due_s) if self._key_watch else due_s
        heard = self._dialer.half_heard()
        wait_s = 0.0 if heard or self._events else max(0.0, min(timeout_s, due_s - self._clock()))
        self._follow_control()
        ready, floods = self._wait(wait_s)
        self._flooded(floods)
        if ready.pop(self._wake_receive.fileno(), None):
            self._drain_wakes()
        heard = list(dict.fromkeys([*heard, *self._dialer.signalled(ready)]))
        for name in heard:
            for answer in self._dialer.answers(name):
                self._answered(name, answer)
        for name in heard:
            for change in self._dialer.changes(name, ready):
                self._changed(change)
        if self._arrivals in ready:
            self._note_arrivals()
        if self._authenticator is not None and self._authenticator.socket in ready:
            self._authenticator.answer()
        if self._router in ready:
            for call in messages(self._router):
                self._called(call)
        self._end_callers()
        events: list[ev.Event | ControlRequest] = [*self._events]
        self._events.clear()
        is_asked = any(one.fileno() in ready for one in self._polled_control)
        if is_asked and (body := self._control.look()) is not None:
            events.append(ControlRequest(body=body))
        return events

    def _follow_control(self) -> None:
        """Has the poller wait for the control socket and for its current clients."""
        self._control.wake()
        awaited = self._control.awaited()
        if awaited != self._polled_control:
            for one in self._polled_control:
                self._poller.unregister(one)
            for one, is_writing in awaited.items():
                self._poller.register(one, zmq.POLLOUT if is_writing else zmq.POLLIN)
            self._polled_control = awaited

    def _wait(self, wait_s: float) -> tuple[dict[Any, int], Mapping[int, ConnectionCounts]]:
        """Waits up to `wait_s` for input, while watching for connections that send too much.

        Returns the sockets that are ready, and the connections that were closed for flooding.
        """
        until_s = self._clock() + wait_s
        while True:
            left_s = max(0.0, until_s - self._clock())
            ready = dict(self._poller.poll(math.ceil(min(left_s, self._intake.watch_s) * 1000)))
            floods = self._intake.look(self._clock(), len(self._dialer.targets))
            if ready or floods or left_s <= self._intake.watch_s:
                return ready, floods

    def _note_arrivals(self) -> None:
        for _ in range(ARRIVALS_AT_ONCE):
            if not has_message(self._arrivals):
                return
            report = recv_monitor_message(self._arrivals)
            if self._authenticator is not None:
                self._authenticator.forget(report["value"])
            for route in self._routes.pop(report["value"], ()):
                self._ended[route] = self._clock()
            if report["event"] == zmq.EVENT_ACCEPTED:
                self._routes[report["value"]] = set()
                self._intake.opened(report["value"])
            else:
                self._intake.closed(report["value"])

    def _end_callers(self) -> None:
        """Forgets closed incoming connections, after allowing time to read their messages."""
        if self._ended:
            before_s = self._clock() - LAST_WORDS_S if has_message(self._router) else math.inf
            for route in [route for route, at_s in self._ended.items() if at_s < before_s]:
                del self._ended[route]
                self._handshakes.left(route)

    def _flooded(self, floods: Mapping[int, ConnectionCounts]) -> None:
        for descriptor, flood in floods.items():
            caller = None
            if self._authenticator is not None and not flood.peer:
                caller = self._authenticator.ban(descriptor)
            peer, route = flood.peer or None, flood.route or None
            self._events.append(ev.Flooded(peer=peer, route=route, caller=caller))

    def wake(self) -> None:
        """Interrupts a running `poll`. It is safe in any thread and in signal handlers."""
        # If full, a wake-up is pending; if closed, none is needed.
        with contextlib.suppress(OSError):
            self._wake_send.send(b"!")

    def _drain_wakes(self) -> None:
        with contextlib.suppress(BlockingIOError):
            while self._wake_receive.recv(1024):
                pass

    def _answered(self, name: str, heard: Heard) -> None:
        if self._is_carried(self._handshakes.outward.get(name), heard.parts, heard):
            return
        event, path = answered(name, heard.parts, self.tallies), self._routing.paths[name]
        if path.detour is not None or name not in self._dialer.sockets:
            return  # the link no longer uses this connection
        if self._has_circuits and isinstance(event, ev.Answered):
            self._handshakes.answered(name, event.message)
            if isinstance(event.message, Welcome | Refuse) and event.message.node != name:
                if self._dialer.try_elsewhere(name):
                    self._changed(ev.LinkDown(peer=name))
                    return
                path.is_astray = True
        self._events.append(event)

    def _changed(self, change: ev.LinkUp | ev.LinkDown) -> None:
        self._handshakes.lost(change.peer)
        self._routing.changed(change)

    def _called(self, heard: Heard) -> None:
        route, frames = bytes(heard.parts[0]), heard.parts[1:]
        self._intake.read(heard.descriptor, heard.size, route)
        caller = None
        if self._authenticator is not None:
            caller = self._authenticator.caller(heard.frame)
            if caller is None:
                return
        if self._is_carried(self._handshakes.inward(route, caller), frames, heard):
            return
        event = received(route, frames, self.tallies, caller)
        self._events.append(event)
        if isinstance(event, ev.Malformed):
            self._flooded(self._intake.spoilt(heard.descriptor))
        elif self._has_circuits and isinstance(event.message, Hello):
            self._note_arrivals()  # the descriptor may have just been reused
            self._handshakes.greeted(event, event.message)
            self._note_route(heard.descriptor, route)

    def _note_route(self, descriptor: int | None, route: bytes) -> None:
        """Remembers the file descriptor of the incoming connection with the routing id `route`.

        This tells which routing ids are gone when a descriptor closes. If the descriptor is
        unknown, the connection is treated as already closed.
        """
        if descriptor is not None and descriptor in self._routes:
            self._routes[descriptor].add(route)
        else:
            self._ended[route] = self._clock()

    def _is_carried(self, trunk: Trunk | None, frames: Frames, heard: Heard) -> bool:
        """Handles a message if it belongs to a virtual connection that runs over `trunk`.

        Returns `False` for an ordinary or malformed message, which the caller must then handle.
        """
        if trunk is None or not is_envelope(frames[0]):
            return False
        try:
            self._switch.hear(trunk, frames)
        except RemoteProtocolError:
            return False
        if len(trunk.legs) > 1:
            self._intake.widen(heard.descriptor)
        return True

    # -- out ---------------------------------------------------------------------------------------

    def send(self, peer: str, message: Message) -> None:
        outbox = self._outbox(peer)
        if outbox is not None:
            post(message, outbox, self.tallies)
            self._flush(peer)

    def send_vector(self, order: SendVector, data: bytes, chunk_bytes: int) -> str | None:
        outbox = self._outbox(order.peer)
        if outbox is None:
            return None
        replaced = outbox.push_vector(queued(order, data, chunk_bytes, self.tallies))
        self._flush(order.peer)
        return replaced

    def credit(self, peer: str, answer: Credit | VectorAck) -> None:
        outbox = self._outbox(peer)
        if outbox is not None:
            outbox.credit(answer, self._clock())
            self._flush(peer)

    def forget(self, peer: str) -> None:
        if peer in self._dialer.sockets:
            self._dialer.sockets[peer].forget()
        if peer in self._routing.paths:
            self._routing.paths[peer].outbox = Outbox()

    def reply(self, route: bytes, message: Message) -> None:
        self._handshakes.replying(route, message)
        frames, trunk = encode(message), self._handshakes.inward(route)
        if route in self._routing.callers:
            self._switch.send(self._routing.callers[route], frames)
            is_sent = True
        elif trunk is not None and (trunk.legs or trunk.queue):  # vectors may fill the connection
            is_sent = self._switch.put(trunk, frames)
        else:
            is_sent = self._write(route, frames)
        if is_sent:
            self.tallies.sent(message, frames)

    def _write(self, route: bytes, frames: Frames) -> bool:
        try:
            self._router.send_multipart([route, *frames], zmq.NOBLOCK)
        except zmq.ZMQError as error:  # slow, or gone
            if error.errno == zmq.EHOSTUNREACH:
                self._ended.setdefault(route, self._clock())
            return False
        return True

    def _outbox(self, peer: str) -> Outbox | None:
        """Returns the queue of messages to send to `peer`, or `None` if there is no link to it."""
        path, there = self._routing.paths.get(peer), self._dialer.sockets.get(peer)
        if path is not None and path.detour is not None:
            return path.outbox
        return None if there is None else there.outbox

    def _flush(self, peer: str) -> None:
        if self._routing.paths[peer].detour is None:
            self._dialer.flush(self._dialer.sockets[peer])
        else:
            self._routing.flush(peer)

    def answer_control(self, body: bytes) -> None:
        """Answers the latest `ControlRequest`."""
        self._control.answer(body)

    def close(self, linger_ms: int = LINGER_MS) -> None:
        """Closes all sockets, allowing `linger_ms` for pending messages to be sent."""
        self._switch.flush()
        self._dialer.close(linger_ms)
        self._context.destroy(linger=linger_ms)
        self._control.close()
        self._wake_receive.close()
        self._wake_send.close()

    # -- outgoing connections ----------------------------------------------------------------------

    def dial(self, peer: str, address: str) -> None:
        """Connects to a peer, replacing any earlier connection to it.

        If too few file descriptors are left, no connection is opened, but the peer can still
        connect to this node. If the peer's public key is missing, the connection is opened once it
        is added.

        Raises:
            OverlayError: if the address is malformed.
            TransportError: if ZeroMQ rejects the address.
        """
        self.hang_up(peer)
        check_address(address, f"peer `{peer}`")
        self._routing.want(peer)
        self._dialer.dial(peer, (address, self._listed.get(peer, address)))

    def hang_up(self, peer: str) -> None:
        """Closes our link to a peer; messages that the socket accepted are still sent."""
        self._routing.give_up(peer)
        self._handshakes.lost(peer)
        self._dialer.hang_up(peer)

    def _rekey(self, changed: Collection[str]) -> None:
        """Disconnects revoked peers, and connects to new ones."""
        assert self._authenticator is not None
        self._authenticator.cut_strangers()
        self._switch.rekey(changed)
        for change in self._dialer.rekey(changed):
            self._changed(change)


def _way(end: CircuitEnd | None, *, is_direct: bool) -> Way:
    if end is None:
        return "direct" if is_direct else "none"
    return "reverse" if end.relay is None else "relayed"


def _port(address: str) -> int | None:
    return int(address.rpartition(":")[2]) if address.startswith("tcp://") else None
