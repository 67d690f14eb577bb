"""The simulated network: connections between nodes, and the messages on them.

Messages use the real wire format and queues. As with ZeroMQ, two neighbors have two connections,
one dialed by each. A session of a connection keeps the order, unless the links let a message
overtake. It breaks when an end dies, or after a long silence from a suspension or partition. The
chunks of a vector arrive in order, all or none; a duplicate follows the whole first copy.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final, NamedTuple, Protocol

import msgspec
import numpy as np

from p2pgan.node.wire import (
    HEARTBEAT_MS,
    HEARTBEAT_TIMEOUT_MS,
    HIGH_WATER_MARK,
    RECONNECT_MAX_MS,
    Frames,
    Outbox,
    QueuedVector,
    Tallies,
    answered,
    post,
    queued,
    received,
)
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import decode, encode
from p2pgan.protocol.messages import Chunk, Credit, Message, VectorAck
from p2pgan.sim.virtual.links import Delivery, Links
from p2pgan.sim.virtual.timeline import Agenda, Due

SILENCE_S: Final = (HEARTBEAT_MS + HEARTBEAT_TIMEOUT_MS) / 1000
"""A connection is cut after this many seconds without a sign of life."""

RECONNECT_MAX_S: Final = RECONNECT_MAX_MS / 1000

HELLO_BYTES: Final = 300
"""Approximate size of the handshakes of TCP and ZeroMQ."""


class Copy(NamedTuple):
    """The second copy of a chunk of network weights, when a simulated fault duplicates it."""

    frames: Frames
    delivery: Delivery


@dataclass(slots=True)
class Lane:
    """One direction of an established simulated connection, with its messages in flight."""

    ends: tuple[str, str]
    """Sender and receiver."""
    is_open: bool = True
    """Whether messages in flight still arrive."""
    last_s: float = 0.0
    """Arrival time of the latest ordered message."""
    in_flight: int = 0
    vector: str | None = None
    """The latest vector sent."""
    vector_s: float = 0.0
    """Arrival time of its latest chunk; chunks keep their order even if the vector overtakes."""
    doubled: list[Copy] = field(default_factory=list)
    """The chunks of the latest vector so far, if it is being duplicated."""
    copies: list[Copy] = field(default_factory=list)
    """Unsent chunks of the duplicate."""
    stuck: list[Passage] = field(default_factory=list)
    """Messages that wait for the end of a suspension or partition, in order."""


@dataclass(slots=True, eq=False)
class Session:
    """A connection from its handshake to its end."""

    caller: str
    callee: str
    route: bytes
    forward: Lane = field(init=False)
    back: Lane = field(init=False)

    def __post_init__(self) -> None:
        self.forward = Lane((self.caller, self.callee))
        self.back = Lane((self.callee, self.caller))


class Passage(msgspec.Struct):
    """A message in flight."""

    session: Session
    lane: Lane
    frames: Frames


@dataclass(slots=True, eq=False)
class SimulatedConnection:
    """A node's simulated outgoing connection to one neighbor, which persists across reconnects.

    It holds the send queue and, while the connection is established, the current `Session`.
    """

    caller: str
    callee: str
    outbox: Outbox = field(default_factory=Outbox)
    sessions: int = 0
    session: Session | None = None
    dialling: Due | None = None
    silence: Due | None = None
    """The pending timeout of a silent session."""
    spoiled_s: float = -1.0
    """When a message was last lost or corrupted; negative: never."""
    under_way: QueuedVector | None = None
    """The latest vector that began to be sent."""
    begun: int = 0
    """Number of vectors begun, resent ones included."""
    resuming: Due | None = None
    """The scheduled action that continues a vector if no flow-control credit arrives."""

    def begins(self, vector: QueuedVector) -> None:
        """Records that a chunk of the weights `vector` is being sent, and counts new transfers."""
        if vector is not self.under_way:
            self.under_way = vector
            self.begun += 1


class Backlog(NamedTuple):
    """How many messages and transfers of weights are queued or in flight on a connection."""

    messages: int
    """Queued messages, without vectors."""
    vectors: int
    """Queued or partly sent vectors."""
    in_flight: int
    """Messages on their way, in the busier direction."""


class WireNodes(Protocol):
    """What the simulated network needs from the nodes: their status, and event delivery."""

    def is_up(self, node: str) -> bool:
        """Returns whether the node's process exists, suspended or not."""

    def is_suspended(self, node: str) -> bool:
        """Returns whether the node's process is frozen or asleep."""

    def tell(self, node: str, event: ev.Event) -> None:
        """Delivers an event to a node: now, or when it wakes if its process is suspended."""


class SimulatedWire:
    """Simulates all network connections between the nodes of a run.

    `rng` chooses corrupted bits and reconnection delays. With `forgets`, closed connections are
    deleted, which is needed when nodes keep changing their neighbors. Otherwise they are kept and
    redialed when a partition heals.
    """

    def __init__(
        self,
        timeline: Agenda,
        links: Links,
        neighbors: Mapping[str, Sequence[str]],
        ends: WireNodes,
        rng: np.random.Generator,
        *,
        forgets: bool = False,
    ) -> None:
        self._forgets = forgets
        self._sessions_gone = 0
        """The highest session number of a deleted connection, so that no route is reused."""
        self._timeline, self._links, self._ends, self._rng = timeline, links, ends, rng
        self._connections: dict[tuple[str, str], SimulatedConnection] = {}
        self._first: set[tuple[str, str]] = set()
        """The connections that every incarnation starts with."""
        self._own: dict[str, list[SimulatedConnection]] = {node: [] for node in neighbors}
        self._theirs: dict[str, list[SimulatedConnection]] = {node: [] for node in neighbors}
        for caller, callees in neighbors.items():
            for callee in callees:
                self._add(caller, callee)
        self._routes: dict[tuple[str, bytes], Session] = {}
        """The sessions by their callee and route."""
        self._broken: set[tuple[str, bytes]] = set()
        """The routes that a fault has ended. A reply to a caller that has hung up is no loss."""
        self._tallies: dict[str, Tallies] = {}
        self._parted: list[frozenset[str]] = []
        """One side of each current partition."""
        self._cuts: list[frozenset[str]] = []
        self.messages_lost = 0
        """The messages lost on links, with broken connections, or to full queues."""

    def _add(self, caller: str, callee: str) -> SimulatedConnection:
        key = caller, callee
        connection = self._connections[key] = SimulatedConnection(caller, callee)
        self._first.add(key)
        self._own[caller].append(connection)
        self._theirs[callee].append(connection)
        return connection

    # -- nodes come and go -------------------------------------------------------------------------

    def start(self, node: str) -> Endpoint:
        """Connects a starting node to its neighbors, and returns its interface to the network.

        The neighbors' own connections to the node come up at their next reconnection attempt.
        """
        endpoint = Endpoint(self, node)
        self._tallies[node] = endpoint.tallies
        for connection in self._own[node]:
            self._dial(connection, 0.0)
        for connection in self._theirs[node]:
            # At time 0 no caller has backed off yet.
            is_new = self._timeline.now == 0.0
            self._dial(connection, 0.0 if is_new else self._backoff_s())
        return endpoint

    def stop(self, node: str, *, has_crashed: bool) -> None:
        """Closes the connections of a node whose process has ended.

        Messages that it has already sent still arrive. Nodes connected to it are notified, except
        those behind a network partition, which notice only later.
        """
        end_route = self._break_route if has_crashed else self._forget_route
        for connection in self._own[node]:
            session = connection.session
            if session is not None:
                self._close(session.back)
                self._empty(session.forward)
                end_route(session)
            self._end(connection)
            connection.outbox = Outbox()
        for connection in self._theirs[node]:
            session = connection.session
            if session is not None:
                end_route(session)
                self._close(session.forward)
                if self._is_parted(connection.caller, node):
                    self._listen(connection)
                else:
                    self._timeline.at(session.back.last_s, partial(self._down, connection, session))
        for connection in list(self._own[node]):
            if (node, connection.callee) not in self._first:
                self.disconnect(node, connection.callee)

    def suspend(self, node: str) -> None:
        """Starts the timeouts of a suspended node's connections."""
        for connection in self._touching(node):
            self._listen(connection)

    def resume(self, node: str) -> None:
        """Delivers the waiting messages to a node that has woken up."""
        for connection in self._touching(node):
            self._reach(connection)

    def part(self, side: frozenset[str]) -> None:
        """Starts a network partition that separates the nodes in `side` from all others."""
        self._parted.append(side)
        for connection in self._connections.values():
            if (connection.caller in side) != (connection.callee in side):
                self._listen(connection)

    def heal(self, side: frozenset[str]) -> None:
        """Ends the partition that separates `side` from the other nodes."""
        self._parted.remove(side)
        for connection in list(self._connections.values()):  # deliveries may add connections
            if (connection.caller in side) != (connection.callee in side):
                self._reach(connection)

    def cut_link(self, ends: frozenset[str]) -> None:
        """Lets no message pass between two nodes."""
        self._cuts.append(ends)
        for connection in self._between(ends):
            self._listen(connection)

    def heal_link(self, ends: frozenset[str]) -> None:
        self._cuts.remove(ends)
        for connection in self._between(ends):
            self._reach(connection)

    def _between(self, ends: frozenset[str]) -> list[SimulatedConnection]:
        one, other = sorted(ends)
        keys = (one, other), (other, one)
        return [self._connections[key] for key in keys if key in self._connections]

    def is_busy(self, caller: str, callee: str) -> bool:
        """Returns whether a message is queued or in flight on a connection."""
        connection = self._connections.get((caller, callee))
        if connection is None:
            return False
        session = connection.session
        flying = session is not None and (session.forward.in_flight or session.back.in_flight)
        return bool(flying or connection.outbox.has_items)

    def callees(self, caller: str) -> list[str]:
        """Returns the nodes to which a node keeps a connection, or tries to."""
        return [connection.callee for connection in self._own[caller]]

    def backlog(self, caller: str, callee: str) -> Backlog:
        connection = self._connections[caller, callee]
        session, outbox = connection.session, connection.outbox
        flying = 0 if session is None else max(session.forward.in_flight, session.back.in_flight)
        vectors = outbox.vectors if outbox.items else 0
        return Backlog(len(outbox.items) - vectors + len(outbox.talk), vectors, flying)

    def spoiled_s(self, caller: str, callee: str) -> float:
        """Returns the last time at which a connection was closed, or lost or corrupted a message.

        The result is negative if that never happened, and the current time if the connection does
        not exist.
        """
        connection = self._connections.get((caller, callee))
        return self._timeline.now if connection is None else connection.spoiled_s

    def _touching(self, node: str) -> Iterable[SimulatedConnection]:
        return (*self._own[node], *self._theirs[node])

    def _is_parted(self, node: str, other: str) -> bool:
        if self._cuts and {node, other} in self._cuts:
            return True
        return bool(self._parted) and any((node in one) != (other in one) for one in self._parted)

    def _passes(self, sender: str, receiver: str) -> bool:
        """Returns whether a message can be delivered now."""
        return not self._ends.is_suspended(receiver) and not self._is_parted(sender, receiver)

    def _hears(self, caller: str, callee: str) -> bool:
        """Returns whether messages can be delivered in both directions."""
        return self._passes(caller, callee) and self._passes(callee, caller)

    # -- connections -------------------------------------------------------------------------------

    def connect(self, caller: str, callee: str) -> None:
        """Dials a connection, replacing an earlier one."""
        connection = self._connections.get((caller, callee))
        if connection is None:
            connection = SimulatedConnection(caller, callee, sessions=self._sessions_gone)
            self._connections[caller, callee] = connection
        self._hang_up(connection)
        if connection not in self._own[caller]:
            self._own[caller].append(connection)
            self._theirs[callee].append(connection)
        self._dial(connection, 0.0)

    def disconnect(self, caller: str, callee: str) -> None:
        """Closes a connection; messages in flight still arrive."""
        connection = self._connections[caller, callee]
        self._hang_up(connection)
        if self._forgets:
            del self._connections[caller, callee]
            self._sessions_gone = max(self._sessions_gone, connection.sessions)
            self._links.forget((caller, callee), self._timeline.now)

    def _hang_up(self, connection: SimulatedConnection) -> None:
        caller, callee, session = connection.caller, connection.callee, connection.session
        if session is not None:
            self._close(session.back)
            self._timeline.at(session.forward.last_s, partial(self._forget_route, session))
        self._end(connection)
        connection.outbox = Outbox()
        if connection in self._own[caller]:
            self._own[caller].remove(connection)
            self._theirs[callee].remove(connection)

    def _backoff_s(self) -> float:
        return float(self._rng.uniform(0.0, RECONNECT_MAX_S))

    def _dial(self, connection: SimulatedConnection, delay_s: float) -> None:
        is_kept = self._connections.get((connection.caller, connection.callee)) is connection
        if is_kept and connection.session is None and connection.dialling is None:
            connection.dialling = self._timeline.after(delay_s, partial(self._try, connection))

    def _try(self, connection: SimulatedConnection) -> None:
        """Makes one attempt to establish a connection.

        If the other node is down or unreachable, the next attempt is made when it comes back.
        """
        connection.dialling = None
        caller, callee = connection.caller, connection.callee
        both_up = self._ends.is_up(caller) and self._ends.is_up(callee)
        if connection.session is not None or not both_up or not self._hears(caller, callee):
            return
        passages = self._links.passage(caller, callee, HELLO_BYTES, self._timeline.now, vector=None)
        if not passages:
            self._lose(None)
            self._dial(connection, self._backoff_s())
            return
        connection.dialling = self._timeline.at(
            passages[0].at_s, partial(self._connect, connection)
        )

    def _connect(self, connection: SimulatedConnection) -> None:
        connection.dialling = None
        caller, callee = connection.caller, connection.callee
        if not (self._ends.is_up(caller) and self._ends.is_up(callee)):
            return
        if not self._hears(caller, callee):
            return
        connection.sessions += 1
        route = f"{caller}>{callee}#{connection.sessions}".encode()
        session = Session(caller, callee, route)
        session.forward.last_s = session.back.last_s = self._timeline.now
        connection.session = self._routes[callee, route] = session
        self._ends.tell(caller, ev.LinkUp(peer=callee))
        self._pump(connection)

    def _listen(self, connection: SimulatedConnection) -> None:
        """Starts the heartbeat timeout that closes a connection unless its ends regain contact."""
        session = connection.session
        if session is not None and connection.silence is None:
            connection.silence = self._timeline.after(
                SILENCE_S, partial(self._cut, connection, session)
            )

    def _reach(self, connection: SimulatedConnection) -> None:
        """Delivers the messages held up by a suspension or partition, and reconnects if needed."""
        session = connection.session
        if session is not None:
            for lane in (session.forward, session.back):
                if self._passes(*lane.ends):
                    stuck, lane.stuck = lane.stuck, []
                    for passage in stuck:  # at once, ahead of later messages due at this instant
                        self._arrive(passage)
        if not self._hears(connection.caller, connection.callee):
            return
        if connection.silence is not None:
            connection.silence.call_off()
            connection.silence = None
        if session is None:
            self._dial(connection, self._backoff_s())
        elif not session.forward.is_open:  # the callee crashed during a partition
            self._down(connection, session)

    def _cut(self, connection: SimulatedConnection, session: Session) -> None:
        connection.silence = None
        if connection.session is session:
            self._close(session.forward)
            self._break_route(session)
            self._down(connection, session)

    def _down(self, connection: SimulatedConnection, session: Session) -> None:
        """Tells the node that opened `connection` that it has broken, and schedules a reconnect.

        Does nothing if `session` is no longer the connection's current one.
        """
        if connection.session is not session:
            return
        self._close(session.back)
        self._end(connection)
        self._ends.tell(connection.caller, ev.LinkDown(peer=connection.callee))
        self._dial(connection, self._backoff_s())

    def _end(self, connection: SimulatedConnection) -> None:
        connection.session = None
        connection.spoiled_s = self._timeline.now
        for due in (connection.dialling, connection.silence, connection.resuming):
            if due is not None:
                due.call_off()
        connection.dialling = connection.silence = connection.resuming = None

    def _close(self, lane: Lane) -> None:
        lane.is_open = False
        self._empty(lane)

    def _empty(self, lane: Lane) -> None:
        """Drops the messages on `lane` that were waiting for a suspension or partition to end."""
        self.messages_lost += len(lane.stuck)
        lane.stuck.clear()

    def _forget_route(self, session: Session) -> None:
        self._routes.pop((session.callee, session.route), None)

    def _break_route(self, session: Session) -> None:
        self._forget_route(session)
        self._broken.add((session.callee, session.route))

    # -- messages ----------------------------------------------------------------------------------

    def send(self, caller: str, callee: str, message: Message) -> None:
        """Queues a message on the connection that node `caller` has opened to node `callee`."""
        connection = self._connections[caller, callee]
        post(message, connection.outbox, self._tallies[caller])
        self._pump(connection)

    def send_vector(self, caller: str, callee: str, vector: QueuedVector) -> str | None:
        """Queues network weights for sending from node `caller` to node `callee`.

        If they replace older weights that were still queued, returns the id of that older transfer.
        """
        connection = self._connections[caller, callee]
        replaced = connection.outbox.push_vector(vector)
        self._pump(connection)
        return replaced

    def credit(self, caller: str, callee: str, answer: Credit | VectorAck) -> None:
        """Tells `caller`'s send queue that `callee` has acknowledged data, so it can go on."""
        connection = self._connections.get((caller, callee))
        if connection is not None:
            connection.outbox.credit(answer, self._timeline.now)
            self._pump(connection)

    def reply(self, callee: str, route: bytes, frames: Frames) -> bool:
        """Sends a reply from node `callee` back over the incoming connection with the id `route`.

        Returns `False`, and drops the reply, if that connection is gone or full.
        """
        session = self._routes.get((callee, route))
        if session is None:
            self.messages_lost += (callee, route) in self._broken
            return False
        if not self._has_room(session.back):
            self._lose(session)
            return False
        self._put(session, session.back, frames)
        return True

    def forget(self, caller: str, callee: str) -> None:
        """Discards everything that node `caller` has queued for sending to node `callee`."""
        if (connection := self._connections.get((caller, callee))) is not None:
            connection.outbox = Outbox()

    def _has_room(self, lane: Lane) -> bool:
        return lane.in_flight < HIGH_WATER_MARK

    def _pump(self, connection: SimulatedConnection) -> None:
        session = connection.session
        while session is not None and self._has_room(session.forward):
            lane = session.forward
            if lane.copies:
                self._launch(session, lane, *lane.copies.pop(0), is_chunk=True)
                continue
            if not connection.outbox.has_items:
                return
            frames = connection.outbox.next(self._timeline.now)
            if frames is None:
                self._await_credit(connection)
                return
            vector = connection.outbox.under_way
            if vector is None:
                self._put(session, lane, frames)
            else:
                connection.begins(vector)
                self._put_chunk(session, str(connection.begun), frames)

    def _await_credit(self, connection: SimulatedConnection) -> None:
        """Sets a timeout after which a transfer stalled by flow control continues anyway."""
        resumes_s = connection.outbox.resumes_s
        if resumes_s is not None and connection.resuming is None:
            resume = partial(self._resume_vector, connection)
            connection.resuming = self._timeline.at(resumes_s, resume)

    def _resume_vector(self, connection: SimulatedConnection) -> None:
        connection.resuming = None
        self._pump(connection)

    def _put(self, session: Session, lane: Lane, frames: Frames) -> None:
        """Sends a message over the simulated link, on which it may be lost or duplicated."""
        for delivery in self._passages(session, lane, frames, None):
            self._launch(session, lane, frames, delivery)

    def _put_chunk(self, session: Session, vector: str, frames: Frames) -> None:
        """Sends one chunk of the transfer of network weights with the id `vector`.

        The chunks of a transfer are all lost, delayed or duplicated together.
        """
        lane = session.forward
        if vector != lane.vector:
            lane.vector, lane.vector_s = vector, 0.0
            lane.doubled.clear()
        deliveries = self._passages(session, lane, frames, vector)
        if not deliveries:
            return
        first, *again = deliveries
        self._launch(session, lane, frames, first, is_chunk=True)
        if not again:
            return
        lane.doubled += [Copy(frames, delivery) for delivery in again]
        if _is_last(frames):
            lane.copies.extend(lane.doubled)
            lane.doubled.clear()

    def _passages(
        self, session: Session, lane: Lane, frames: Frames, vector: str | None
    ) -> list[Delivery]:
        size = sum(map(len, frames))
        deliveries = self._links.passage(*lane.ends, size, self._timeline.now, vector=vector)
        if not deliveries:
            self._lose(session)
        return deliveries

    def _launch(
        self,
        session: Session,
        lane: Lane,
        frames: Frames,
        delivery: Delivery,
        *,
        is_chunk: bool = False,
    ) -> None:
        """Schedules a message's arrival."""
        at_s = delivery.at_s
        if is_chunk:
            at_s = max(at_s, lane.vector_s)
        if not delivery.overtakes:
            lane.last_s = at_s = max(at_s, lane.last_s)
        if is_chunk:
            lane.vector_s = at_s
        sent = self._corrupted(frames, session) if delivery.corrupted else frames
        lane.in_flight += 1
        self._timeline.at(at_s, partial(self._arrive, Passage(session, lane, sent)))

    def _arrive(self, passage: Passage) -> None:
        session, lane = passage.session, passage.lane
        connection = self._connections.get((session.caller, session.callee))
        passes = self._passes(*lane.ends)
        if lane.is_open and not passes and connection and connection.session is session:
            lane.stuck.append(passage)
            return
        lane.in_flight -= 1
        if not (lane.is_open and passes):
            self._lose(session)
            return
        self._deliver(passage)
        if connection and connection.session is session:
            self._pump(connection)

    def _deliver(self, passage: Passage) -> None:
        session = passage.session
        if passage.lane is session.forward:
            tallies = self._tallies[session.callee]
            self._ends.tell(session.callee, received(session.route, passage.frames, tallies))
        else:
            tallies = self._tallies[session.caller]
            self._ends.tell(session.caller, answered(session.callee, passage.frames, tallies))

    def _lose(self, session: Session | None) -> None:
        self.messages_lost += 1
        if session is not None:
            self._spoil(session)

    def _spoil(self, session: Session) -> None:
        if (connection := self._connections.get((session.caller, session.callee))) is not None:
            connection.spoiled_s = self._timeline.now

    def _corrupted(self, frames: Frames, session: Session) -> Frames:
        """Returns the frames with one random bit flipped."""
        self._spoil(session)
        sizes = [len(frame) for frame in frames]
        bit = int(self._rng.integers(8 * sum(sizes)))
        changed = []
        for frame in frames:
            if 0 <= bit < 8 * len(frame):
                copy = bytearray(frame)
                copy[bit // 8] ^= 1 << bit % 8
                frame = bytes(copy)
            bit -= 8 * len(frame)
            changed.append(frame)
        return changed


def _is_last(frames: Frames) -> bool:
    """Returns whether the encoded message `frames` is the last chunk of a transfer of weights."""
    message, _ = decode(frames)
    return isinstance(message, Chunk) and message.is_last


class Endpoint:
    """One node's interface to the simulated network, used in place of real sockets (`Wire`)."""

    def __init__(self, network: SimulatedWire, node: str) -> None:
        self._network, self._node = network, node
        self.tallies = Tallies()

    def send(self, peer: str, message: Message) -> None:
        self._network.send(self._node, peer, message)

    def dial(self, peer: str, address: str) -> None:
        del address  # nodes are found by name
        self._network.connect(self._node, peer)

    def hang_up(self, peer: str) -> None:
        self._network.disconnect(self._node, peer)

    def send_vector(self, order: do.SendVector, data: bytes, chunk_bytes: int) -> str | None:
        vector = queued(order, data, chunk_bytes, self.tallies)
        return self._network.send_vector(self._node, order.peer, vector)

    def reply(self, route: bytes, message: Message) -> None:
        frames = encode(message)
        if self._network.reply(self._node, route, frames):
            self.tallies.sent(message, frames)

    def credit(self, peer: str, answer: Credit | VectorAck) -> None:
        self._network.credit(self._node, peer, answer)

    def forget(self, peer: str) -> None:
        self._network.forget(self._node, peer)
