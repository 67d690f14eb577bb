"""Manages trunks and their circuits, which start here, end here or are relayed.

A circuit delivers every message once and in order, or else it closes and both ends are notified.
Senders of vectors wait for credit from the far end, so a relay buffers at most one flow control
window per circuit. The limits here guard against members that do not wait.
"""

import math
import secrets
from collections import deque
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from typing import Final, Literal, Protocol

from p2pgan.daemon.network.circuits.sealing import (
    ID_BYTES,
    Accept,
    Close,
    Data,
    Envelope,
    Identities,
    Open,
    Seal,
    agree,
    decode,
    encode,
    fresh_pair,
)
from p2pgan.errors import RemoteProtocolError
from p2pgan.mixing.secure_keys import AgreementKeys
from p2pgan.node.wire import Frames, NodeKeys
from p2pgan.protocol.frames import MAX_FRAMES

OWN_BYTES: Final = 8 << 20
"""Backlog of a trunk above which our own vectors stay in their outboxes."""

TRUNK_BYTES: Final = 32 << 20
"""Largest backlog of a trunk; a circuit that exceeds it is closed."""

RELAYED_BYTES: Final = 128 << 20
"""Largest backlog of all trunks; a relayed circuit that would add to it is closed."""

MESSAGE_BYTES: Final = 256
"""Assumed overhead of a queued message."""

CIRCUITS_MAX: Final = 4096
"""Maximum circuits per trunk: two per worker of the largest run, and as many that are closing."""

HANDSHAKES_MAX: Final = 16
"""Maximum relayed circuits accepted per trunk and second; each handshake costs milliseconds."""

SETTLED_S: Final = 1.5
"""Minimum age of a trunk before circuits are relayed over it.

A node that has just started is about to connect to its neighbors directly.
"""

BEAT_S: Final = 5.0
"""Idle time after which the end of a circuit sends a heartbeat."""

SILENT_S: Final = 60.0
"""Time without incoming data after which a circuit is closed.

A broken trunk is noticed sooner. This timeout catches a relay that forwards nothing, and is long
enough for a first window on a slow link.
"""

ACCEPT_S: Final = 10.0
"""Timeout for the answer to a circuit request."""

RETRY_S: Final = 0.01
"""Retry interval for a full trunk; a ROUTER does not signal which caller has room."""

Code = Literal["closed", "unreachable", "no_relay", "full", "unknown_key", "tampered", "silent"]
"""The reason why a circuit ends."""


@dataclass(eq=False, slots=True)
class Trunk:
    """A direct connection to another node, over which virtual connections (circuits) can run."""

    peer: str
    write: Callable[[Frames], bool]
    """Sends a message and returns whether the connection accepted it."""
    since_s: float
    legs: dict[bytes, CircuitEnd | Hop] = field(default_factory=dict)
    queue: deque[Frames] = field(default_factory=deque)
    queued_bytes: int = 0
    handshakes: deque[float] = field(default_factory=lambda: deque(maxlen=HANDSHAKES_MAX))
    """The times at which the latest relayed circuits were accepted."""


@dataclass(eq=False, slots=True, kw_only=True)
class CircuitEnd:
    """This node's endpoint of a circuit, a virtual connection that replaces a direct one."""

    trunk: Trunk
    call: Open
    is_caller: bool
    heard_s: float
    sent_s: float
    is_open: bool = False
    fresh: AgreementKeys | None = None
    """Our ephemeral keys for a relayed circuit, kept until the circuit is accepted."""
    seal: Seal | None = None
    route: bytes = field(default_factory=lambda: secrets.token_bytes(16))
    """Identifies the caller to our state machine. It is random, so no other caller can claim it."""

    @property
    def peer(self) -> str:
        """The id of the node at the other end of this virtual connection."""
        return self.call.callee if self.is_caller else self.call.caller

    @property
    def relay(self) -> str | None:
        """The id of the node that relays this virtual connection, or `None` if none does."""
        return None if self.trunk.peer == self.peer else self.trunk.peer


@dataclass(slots=True)
class Hop:
    """The forwarding entry for one direction of a connection that this node relays for others."""

    onward: Trunk
    heard_s: float


class Ends(Protocol):
    """Callbacks for the virtual connections (circuits) that start or end at this node."""

    def opened(self, end: CircuitEnd) -> None:
        """Called when a virtual connection has been accepted and can carry messages."""

    def arrived(self, end: CircuitEnd, frames: Frames) -> None:
        """Called when a message arrives over a virtual connection."""

    def closed(self, end: CircuitEnd, code: str) -> None:
        """Called when a virtual connection is closed or refused; `code` says why."""


class Switch:
    """Multiplexes virtual connections (circuits) over a node's direct connections (trunks).

    A circuit either has this node as an endpoint, or is relayed by it for two other nodes.

    Args:
        relays: the maximum number of circuits relayed for other nodes.
        ends: the callbacks for circuits that have this node as an endpoint.
    """

    def __init__(
        self, node: str, keys: NodeKeys | None, relays: int, ends: Ends, clock: Callable[[], float]
    ) -> None:
        self._node, self._relays, self._ends, self._clock = node, relays, ends, clock
        self._keys = keys
        self._own = None if keys is None else AgreementKeys(keys.secret)
        self.trunks: dict[str, list[Trunk]] = {}
        """The trunks to each peer: our connection to it, its connection to us, or both."""
        self.added_s = -math.inf
        """The time at which the latest trunk was added."""
        self._full: dict[Trunk, None] = {}
        self.relayed = 0
        """Number of circuits currently relayed for other nodes."""
        self.relayed_bytes = 0

    def add(self, peer: str, write: Callable[[Frames], bool]) -> Trunk:
        """Registers a direct connection to `peer`, so that virtual connections can run over it.

        `write` sends one message over the connection, and returns whether the socket accepted it.
        """
        self.added_s = self._clock()
        trunk = Trunk(peer, write, self.added_s)
        self.trunks.setdefault(peer, []).append(trunk)
        return trunk

    def remove(self, trunk: Trunk) -> None:
        """Unregisters a direct connection, and closes the virtual connections that ran over it."""
        self.trunks[trunk.peer].remove(trunk)
        if not self.trunks[trunk.peer]:
            del self.trunks[trunk.peer]
        for circuit in list(trunk.legs):
            self._drop(trunk, circuit, "unreachable")
        self._full.pop(trunk, None)

    # -- our own circuits --------------------------------------------------------------------------

    def open(self, peer: str, trunk: Trunk) -> CircuitEnd:
        """Requests a virtual connection to `peer`, and returns this node's endpoint of it.

        `trunk` is the direct connection to use. If it leads to another node than `peer`, that node
        is asked to relay.
        """
        fresh, now = None if trunk.peer == peer else fresh_pair(), self._clock()
        call = Open(secrets.token_bytes(ID_BYTES), self._node, peer, fresh.public if fresh else b"")
        end = CircuitEnd(
            trunk=trunk, call=call, is_caller=True, heard_s=now, sent_s=now, fresh=fresh
        )
        trunk.legs[call.circuit] = end
        self._say(trunk, call)
        return end

    def send(self, end: CircuitEnd, frames: Frames) -> None:
        """Sends a message over a virtual connection, or closes it if too much data is queued."""
        end.sent_s = self._clock()
        frames = frames if end.seal is None else end.seal.wrap(frames)
        if not self.put(end.trunk, [encode(Data(end.call.circuit)), *frames]):
            self.close(end, "full")

    def close(self, end: CircuitEnd, code: Code = "closed") -> None:
        """Closes a virtual connection; messages that were already sent over it still go out."""
        self._close(end.trunk, end.call.circuit, code)

    def rekey(self, peers: Collection[str]) -> None:
        """Closes the virtual connections to `peers`, whose public keys have changed."""
        for _, _, leg in self._legs():
            if isinstance(leg, CircuitEnd) and leg.peer in peers:
                self.close(leg, "unknown_key")

    # -- incoming messages -------------------------------------------------------------------------

    def hear(self, trunk: Trunk, frames: Frames) -> None:
        """Handles a message of a virtual connection that arrived on the direct connection `trunk`.

        The message opens, accepts or closes the virtual connection, or carries data to deliver or
        to forward.

        Raises:
            RemoteProtocolError: if the message is malformed.
        """
        envelope, carried = decode(frames[0]), frames[1:]
        if isinstance(envelope, Data) != bool(carried) or len(carried) > MAX_FRAMES:
            raise RemoteProtocolError(
                message=f"a peer sent a message with the wrong number of parts ({len(carried)})",
                at="circuit",
            )
        leg = trunk.legs.get(envelope.circuit)
        if isinstance(envelope, Close):
            self._drop(trunk, envelope.circuit, envelope.code)
        elif isinstance(envelope, Open):
            if refusal := self._called(trunk, envelope):
                self._close(trunk, envelope.circuit, refusal)
        elif leg is None:
            self._close(trunk, envelope.circuit, "closed")
        elif isinstance(leg, Hop):
            self._pass_on(trunk, envelope.circuit, leg, frames)
        else:
            self._take(leg, envelope, carried)

    def _called(self, trunk: Trunk, call: Open) -> Code | None:
        """Handles a request for a virtual connection, to this node or through it to another.

        Returns the reason for refusing it, or `None` if it was accepted or forwarded.
        """
        now = self._clock()
        if call.circuit in trunk.legs or len(trunk.legs) >= CIRCUITS_MAX:
            return "full"
        if call.callee != self._node:
            return self._relay(trunk, call)
        end = CircuitEnd(
            trunk=trunk, call=call, is_caller=False, heard_s=now, sent_s=now, is_open=True
        )
        answer = Accept(call.circuit)
        if end.relay is not None:
            if len(trunk.handshakes) == HANDSHAKES_MAX and now < trunk.handshakes[0] + 1:
                return "full"
            trunk.handshakes.append(now)
            fresh = fresh_pair()
            try:
                end.seal = agree(call, fresh, call.public, self._identities(end.peer))
            except RemoteProtocolError:
                return "unknown_key"
            answer = Accept(call.circuit, fresh.public, bytes(end.seal.wrap([b""])[0]))
        trunk.legs[call.circuit] = end
        self._say(trunk, answer)
        self._ends.opened(end)
        return None

    def _take(self, end: CircuitEnd, envelope: Accept | Data, frames: Frames) -> None:
        if end.is_open == isinstance(envelope, Accept):
            self.close(end, "tampered")
            return
        try:
            if isinstance(envelope, Accept) and end.fresh is not None:
                end.seal = agree(end.call, end.fresh, envelope.public, self._identities(end.peer))
                end.fresh, frames = None, [envelope.proof]
            frames = frames if end.seal is None else end.seal.unwrap(frames)
        except RemoteProtocolError:
            self.close(end, "tampered" if end.is_open else "unknown_key")
            return
        end.heard_s = self._clock()
        if not end.is_open:
            end.is_open = True
            self._ends.opened(end)
        elif frames[0]:
            self._ends.arrived(end, frames)

    def _identities(self, peer: str) -> Identities | None:
        if self._keys is None or self._own is None:
            return None
        theirs = self._keys.public_of(peer)
        if theirs is None:
            raise RemoteProtocolError(
                message=f"cannot encrypt messages to node `{peer}`: its public key is missing",
                at="relayed circuit",
            )
        return Identities(self._own, theirs)

    # -- relayed circuits --------------------------------------------------------------------------

    def _relay(self, trunk: Trunk, call: Open) -> Code | None:
        """Forwards a request for a virtual connection to the node that it is addressed to.

        Returns the reason for refusing it, or `None` if it was forwarded. The request must come
        directly from the node that makes it, so no connection passes through two relays.
        """
        now = self._clock()
        settled = [to for to in self.trunks.get(call.callee, ()) if now >= to.since_s + SETTLED_S]
        if not settled or call.caller != trunk.peer or call.caller == call.callee:
            return "unreachable"
        if not self._relays:
            return "no_relay"
        onward = settled[-1]
        taken = [leg for leg in trunk.legs.values() if isinstance(leg, Hop)]
        # Two nodes need two circuits, plus two while old ones close. This limit keeps one member
        # from using up the relay's capacity.
        is_greedy = sum(leg.onward is onward for leg in taken) >= 4
        if self.relayed >= self._relays or is_greedy or call.circuit in onward.legs:
            return "full"
        trunk.legs[call.circuit], onward.legs[call.circuit] = Hop(onward, now), Hop(trunk, now)
        self.relayed += 1
        self._say(onward, call)
        return None

    def _pass_on(self, trunk: Trunk, circuit: bytes, hop: Hop, frames: Frames) -> None:
        hop.heard_s = self._clock()
        is_full = hop.onward.queue and sum(to.queued_bytes for to in self._full) >= RELAYED_BYTES
        if is_full or not self.put(hop.onward, frames):
            self._close(trunk, circuit, "full")
        else:
            self.relayed_bytes += sum(map(len, frames))

    # -- trunks ------------------------------------------------------------------------------------

    def put(self, trunk: Trunk, frames: Frames, room: int = TRUNK_BYTES) -> bool:
        """Sends a message on a direct connection, or queues it if the socket is full.

        Returns `False`, and drops the message, if `room` bytes or more are already queued.
        """
        if not trunk.queue and trunk.write(frames):
            return True
        if trunk.queued_bytes >= room:
            return False
        trunk.queue.append(frames)
        trunk.queued_bytes += _cost(frames)
        self._full[trunk] = None
        return True

    def flush(self) -> float:
        """Sends queued messages and returns when to call again."""
        for trunk in list(self._full):
            while trunk.queue and trunk.write(trunk.queue[0]):
                trunk.queued_bytes -= _cost(trunk.queue.popleft())
            if not trunk.queue:
                del self._full[trunk]
        return self._clock() + RETRY_S if self._full else math.inf

    def beat(self) -> None:
        """Sends heartbeats on idle virtual connections, and closes those that have timed out.

        Call it about once a second.
        """
        now = self._clock()
        for trunk, circuit, leg in self._legs():
            is_call = isinstance(leg, CircuitEnd) and not leg.is_open
            if now >= leg.heard_s + (ACCEPT_S if is_call else SILENT_S):
                self._close(trunk, circuit, "silent")
            elif isinstance(leg, CircuitEnd) and leg.is_open and now >= leg.sent_s + BEAT_S:
                self.send(leg, [b""])

    def _legs(self) -> list[tuple[Trunk, bytes, CircuitEnd | Hop]]:
        trunks = (trunk for some in self.trunks.values() for trunk in some)
        return [(trunk, circuit, leg) for trunk in trunks for circuit, leg in trunk.legs.items()]

    def _say(self, trunk: Trunk, envelope: Envelope) -> None:
        """Sends a control message that opens, accepts or closes a virtual connection.

        It may exceed the usual queue limit, so that an overloaded connection can still be closed.
        """
        self.put(trunk, [encode(envelope)], TRUNK_BYTES + OWN_BYTES)

    def _close(self, trunk: Trunk, circuit: bytes, code: Code) -> None:
        self._say(trunk, Close(circuit, code))
        self._drop(trunk, circuit, code)

    def _drop(self, trunk: Trunk, circuit: bytes, code: str) -> None:
        """Forgets the virtual connection with the id `circuit`, which ran over `trunk`.

        If this node relayed it, the node on the other side is told. Otherwise the `closed` callback
        is called.
        """
        leg = trunk.legs.pop(circuit, None)
        if isinstance(leg, Hop):
            del leg.onward.legs[circuit]
            self.relayed -= 1
            self._say(leg.onward, Close(circuit, code))
        elif leg is not None:
            self._ends.closed(leg, code)
            leg.is_open = False


def _cost(frames: Frames) -> int:
    return MESSAGE_BYTES + sum(map(len, frames))
