"""The links to all neighbors: handshakes, routes and faults, by the rules of `handshake`."""

from collections.abc import Callable, Collection, Mapping
from typing import Final, Literal

from p2pgan.errors import LocalProtocolError
from p2pgan.protocol.core import Core
from p2pgan.protocol.events import Flooded, Malformed, Received
from p2pgan.protocol.instructions import Reply, Send
from p2pgan.protocol.links.charter import closed
from p2pgan.protocol.links.handshake import (
    MAX_FAULTS,
    OTHER_NETWORKS,
    OTHER_RUNS,
    OTHER_SETTINGS,
    OTHER_VIEWS,
    Link,
    Outward,
    Refusal,
    check_hello,
    check_welcome,
    identity_taken,
    leaving,
    other_run,
    too_many_faults,
    wrong_key,
)
from p2pgan.protocol.messages import (
    PROTOCOL_VERSION,
    REFUSAL_CODES,
    Hello,
    Inquire,
    Leave,
    LeaveAck,
    Member,
    Message,
    Refuse,
    Stage,
    Welcome,
)
from p2pgan.protocol.timers import Alarms
from p2pgan.protocol.vectors.gate import OTHER
from p2pgan.record import schema

GREET_TIMER: Final = "greet"

GREET_AGAIN_S: Final = 1.0
"""The wait before a `Hello` is repeated: far above any round trip, yet barely noticeable."""

GREET_AGAIN_MAX_S: Final = 16.0
"""The wait doubles up to this, about the time after which heartbeats end a dead connection."""

REFUSED_S: Final = 60.0
"""How long a refusal lasts: long enough to throttle an attacker, and short against a run."""


class Greetings(Alarms[str]):
    """Schedules when to repeat the handshake with each peer, since its reply may
    have been dropped."""

    __slots__ = ()

    def __init__(self, core: Core) -> None:
        super().__init__(core, GREET_TIMER)


NOT_YET_S: Final = 5.0
"""The wait before we greet a peer again that does not know of our edge yet."""

MAX_REFUSALS_RECORDED: Final = 256
"""Distinct refusals logged, so that a persistent stranger cannot fill the disk."""

_UNNOTICED_S: Final = 16.0
"""Heartbeats end a connection that is broken for so long, so a longer silence was only idle."""

_DETAILED: Final = (OTHER_NETWORKS, OTHER_RUNS, OTHER_SETTINGS, OTHER_VIEWS)

UNKNOWN_CALLER: Final = "(unknown)"
"""The name of an unidentified caller in the log."""


class Neighborhood:
    """Tracks the connections to all neighbors, and performs the handshakes with them.

    Invariants: each accepted incoming connection (route) belongs to exactly one peer; after a
    handshake, the id of the peer's process is known; no weights go to or come from a peer with too
    many faults; an unanswered or refused handshake will be repeated.
    """

    __slots__ = ("_changed", "_core", "_greetings", "_ready", "_recorded", "_sorted", "_unsettled",
                 "invitation", "is_disputed", "is_open", "is_witness", "knocks", "links", "own",
                 "refusals", "routes", "routes_lost", "stage",
                 "strangers")  # fmt: skip

    def __init__(self, core: Core) -> None:
        self._core = core
        self._greetings = Greetings(core)
        self.links = {peer: Link(peer=peer) for peer in core.settings.neighbors}
        self.routes: dict[bytes, str] = {}
        self.routes_lost = False
        """Whether a route was closed; the machine drops its vectors and resets this."""
        self.is_disputed = False
        """Whether `disowned_by` still has to evaluate a refusal."""
        self._ready: set[str] = set()
        self._sorted: tuple[str, ...] | None = ()
        """The cache of `ready`."""
        self._unsettled = {*self.links}
        self._changed: set[str] = set()
        """Links that have changed since they were last validated."""
        self.refusals: dict[str, int] = {}
        """Handshakes that failed, by us or them, by `RefusalCode` or `other`."""
        self.strangers = 0
        """Messages from callers that were not welcomed."""
        self._recorded: set[tuple[str, str, str]] = set()
        self.own: Callable[[], Member] = lambda: Member(node=core.us.node, boot=core.us.boot)
        """Returns our own member row."""
        self.invitation: Callable[[Inquire], Message] = lambda inquire: closed(core)
        """Answers an `Inquire`."""
        self.stage: Callable[[str], Stage | None] = lambda peer: None
        """Returns the stage of our run that a `Hello` tells this peer, if any."""
        self.knocks: Callable[[Hello], bool] = lambda hello: True
        """Sees each `Hello` first, and may add a link. `False` leaves it unanswered for now."""
        self.is_open = False
        """Whether links to non-neighbors are added and removed. Those links are not logged."""
        self.is_witness: Callable[[str], bool] = lambda peer: True
        """Returns whether a peer is believed when it says that this node's id is taken."""
        if core.settings.first_routes is not None:
            self._begin_connected(core.settings.first_routes)

    def _begin_connected(self, routes: Mapping[str, bytes]) -> None:
        boot = self._core.us.boot
        for peer, link in self.links.items():
            link.outward, link.route, link.boot = Outward.READY, routes[peer], boot
        self.routes = {routes[peer]: peer for peer in self.links}
        self._ready, self._unsettled, self._sorted = self._unsettled, set(), None

    def add(self, peer: str) -> None:
        """Starts tracking the connections to a new neighbor."""
        link = self.links[peer] = Link(peer=peer)
        self._note(link)

    def forget(self, peer: str) -> None:
        """Stops tracking a peer that is no longer a neighbor and has no outgoing connection."""
        self._unbind(self.links[peer])
        self._greetings.drop(peer)
        self._changed.discard(peer)
        del self.links[peer]

    def attach(self, peer: str, is_attached: bool) -> None:
        """Sets whether `peer` is currently a neighbor of this node in the overlay."""
        link = self.links[peer]
        link.is_attached, link.detached_s = is_attached, self._core.now
        self._note(link)

    def link_of(self, peer: str) -> Link:
        """Returns a neighbor's connection state. Raises `LocalProtocolError` for any other node."""
        if peer not in self.links:
            raise LocalProtocolError(
                message=f"`{peer}` is not a neighbor of this node", at="peer machine"
            )
        return self.links[peer]

    def caller(self, route: bytes) -> Link | None:
        """Returns the `Link` of the peer on the incoming connection `route`; `None` before a
        handshake."""
        peer = self.routes.get(route)
        if peer is None:
            self.strangers += 1
            return None
        return self.links[peer]

    def is_itself(self, call: Received) -> bool:
        """Returns whether a message was sent with the key of the node that it claims to come from.

        A handshake with the wrong key is also answered with a refusal. Without keys, this is always
        true.
        """
        if call.caller is None:
            return True
        if isinstance(call.message, Hello):
            if call.message.node == call.caller:
                return True
            self._refuse(call.route, call.caller, wrong_key(call.message, call.caller))
            return False
        return self._has_kept(call.route, call.caller)

    def _has_kept(self, route: bytes, caller: str | None) -> bool:
        """Returns `False` if the incoming connection `route` belongs to a node other than `caller`.

        `caller` is the owner of the key that a message came with, or `None` in a run without keys.
        """
        if caller is None or self.routes.get(route, caller) == caller:
            return True
        self.strangers += 1
        return False

    def ready(self) -> tuple[str, ...]:
        """Returns the neighbors that weights may be sent to now, sorted by id."""
        if self._sorted is None:
            self._sorted = tuple(sorted(self._ready))
        return self._sorted

    def is_settled(self) -> bool:
        """Returns whether every neighbor is either connected in both directions or not expected to
        be."""
        return not self._unsettled

    def _note(self, link: Link) -> None:
        """Updates the sets of usable and of still awaited neighbors after `link` has changed."""
        peer = link.peer
        self._changed.add(peer)
        if link.is_ready != (peer in self._ready):
            (self._ready.add if link.is_ready else self._ready.discard)(peer)
            self._sorted = None
        (self._unsettled.discard if link.is_settled else self._unsettled.add)(peer)

    def greet(self, peer: str) -> None:
        """Begins the handshake on a new connection."""
        link = self.link_of(peer)
        link.patience_s = GREET_AGAIN_S
        self._say_hello(link)

    def greet_again(self) -> None:
        """Repeats the handshake with each peer whose reply is overdue or whose
        refusal has expired."""
        for peer in self._greetings.take():
            link = self.links[peer]
            if link.faults >= MAX_FAULTS:
                link.faults = 0
            if link.outward is not Outward.DOWN:
                self._say_hello(link)

    def introduce(self, link: Link) -> None:
        """Repeats the handshake with a neighbor that no longer recognizes
        this node's connection."""
        if link.outward is Outward.READY:
            self._emit_hello(link)

    def _say_hello(self, link: Link) -> None:
        """Sends the handshake's `Hello`, and schedules a retry with exponential backoff.

        No retry is scheduled while the peer is blocked for sending too many invalid messages.
        """
        link.outward = Outward.GREETED
        self._note(link)
        self._emit_hello(link)
        if link.faults < MAX_FAULTS:
            self._greetings.put(link.peer, link.patience_s)
            link.patience_s = min(2 * link.patience_s, GREET_AGAIN_MAX_S)

    def _emit_hello(self, link: Link) -> None:
        us, own = self._core.us, self.own()
        hello = Hello(
            clock=self._core.tick(),
            protocol=PROTOCOL_VERSION,
            run=us.run,
            node=us.node,
            architecture=us.architecture,
            boot=us.boot,
            images=us.images,
            classes=us.classes,
            address=own.address,
            incarnation=own.incarnation,
            since=own.since,
            scorer=us.scorer,
            outline=us.outline_hashes,
            settings=us.settings,
            stage=self.stage(link.peer),
        )
        self._core.emit(Send(peer=link.peer, message=hello))

    def lose(self, peer: str, reason: str = "disconnected") -> None:
        """Marks the outgoing connection to `peer` as down. Its connection to this node is
        unaffected."""
        link = self.link_of(peer)
        if link.outward is Outward.READY and self._is_logged(link):
            self.log_loss(peer, "left" if link.left else reason)
        link.outward = Outward.DOWN
        self._note(link)
        if link.faults < MAX_FAULTS:
            self._greetings.drop(peer)

    def log_loss(self, peer: str, reason: str) -> None:
        """Logs that a peer is lost, and since when it has been silent."""
        link, silent_s = self.links.get(peer), 0.0
        if link and link.heard_s is not None and reason in ("silent", "disconnected"):
            silent_s = min(round(self._core.now - link.heard_s, 1), _UNNOTICED_S)
        silence = silent_s if silent_s >= 1 else None
        self._core.log(schema.PeerLost(peer=peer, reason=reason, silent_s=silence))

    def _is_logged(self, link: Link) -> bool:
        return link.is_attached or not self.is_open

    def answer_hello(
        self, route: bytes, hello: Hello, *, round: int, is_leaving: bool
    ) -> Link | None:
        """Accepts or refuses a peer's handshake on the incoming connection `route`.

        A refused peer does not advance this node's Lamport clock.

        Returns:
            The peer's `Link` if it was accepted on a new connection or as a new process. `None` if
                it was not accepted, or only repeated its handshake.
        """
        if not is_leaving and not self.knocks(hello):
            return None
        link = self.links.get(hello.node)
        if link is not None and link.faults >= MAX_FAULTS and self._greetings.is_due(link.peer):
            link.faults = 0
        if link is not None and link.is_gone(hello.boot):
            self.strangers += 1
            return None
        guest = Link(peer=hello.node) if self.is_open and is_leaving else None
        refusal = check_hello(hello, self._core.us, link or guest)
        refusal = refusal or other_run(
            hello, self._core.us, self.stage(hello.node) or "", is_newcomer=bool(self.own().since)
        )
        if refusal is None and is_leaving:
            refusal = leaving(self._core.us.node)
        if refusal is not None or link is None:
            assert refusal is not None, "a caller without a link is refused"
            self._refuse(route, hello.node, refusal)
            return None
        self._core.observe(hello.clock)
        link.scorer, link.stage = hello.scorer, hello.stage or ""
        is_new = (link.route, link.boot) != (route, hello.boot)
        if is_new:
            self._bind(link, route)
            link.meet(hello.boot)
            self._note(link)
        welcome = Welcome(
            clock=self._core.tick(),
            node=self._core.us.node,
            boot=self._core.us.boot,
            round=round,
            incarnation=self.own().incarnation,
        )
        self._core.emit(Reply(route=route, message=welcome))
        if link.outward is Outward.REFUSED:  # its refusal has expired or no longer applies
            self.greet(link.peer)
        return link if is_new else None

    def welcomed(self, link: Link, welcome: Welcome) -> bool:
        """Handles a peer's acceptance of our handshake. Returns whether the connection became
        usable.

        If a different process had connected to this node under the same node id, it is now refused.
        """
        if link.outward is not Outward.GREETED:
            return False
        refusal = check_welcome(welcome, link)
        if refusal is not None:
            self._give_up(link)
            self._record_refusal(link.peer, refusal.code, "us")
            return False
        if link.route is not None and link.boot != welcome.boot:
            self._refuse(link.route, link.peer, identity_taken(link.peer))
            self._unbind(link)
        link.meet(welcome.boot)
        link.round = welcome.round
        is_taken = link.faults < MAX_FAULTS
        link.outward = Outward.READY if is_taken else Outward.REFUSED
        self._note(link)
        if is_taken:
            self._greetings.drop(link.peer)
            if self._is_logged(link):
                self._core.log(schema.PeerJoined(peer=link.peer))
        return is_taken

    def refused(self, link: Link, refuse: Refuse, *, is_new: bool = False) -> None:
        """Handles a peer's refusal of this node's handshake, and schedules a retry.

        `is_new` says that this process has only just started. After a restart, a claim that its
        node id is taken is then retried soon, since the peer may still see the previous process.
        """
        if link.outward is Outward.DOWN:
            return
        is_greeted, is_again = link.outward is Outward.GREETED, self._core.settings.is_again
        if refuse.code == "identity_taken" and is_greeted and is_again and is_new:
            link.patience_s = GREET_AGAIN_S
            self._greetings.put(link.peer, GREET_AGAIN_S)
            return
        self._give_up(link)
        link.refusal = refuse.code
        if refuse.code == "not_neighbor" and link.is_attached:
            knows_us = link.route is not None  # it has called us since it said so
            self._greetings.put(link.peer, GREET_AGAIN_S if knows_us else NOT_YET_S)
        self._record_refusal(link.peer, refuse.code, "them", refuse.text)
        self.is_disputed = True

    def disowned_by(self, awaited: Collection[Outward]) -> str:
        """Returns a neighbor that says another process has this node's id, if that claim is
        credible.

        Otherwise it returns an empty string. The claim is credible if more neighbors make it than
        accept this node, and no pending connection is in one of the `awaited` states. That keeps a
        single hostile neighbor from stopping the node.
        """
        links = self.links.values()
        self.is_disputed = any(link.outward in awaited and not link.is_settled for link in links)
        refused = [link for link in links if link.outward is Outward.REFUSED]
        deny = [link.peer for link in refused if link.refusal == "identity_taken"]
        deny = [peer for peer in deny if self.is_witness(peer)]
        return deny[-1] if not self.is_disputed and len(deny) > len(self._ready) else ""

    def forgive(self, link: Link) -> None:
        """Lowers a peer's count of invalid messages by one, because it has sent valid data."""
        link.faults = max(0, link.faults - 1)

    def leaves(self, link: Link) -> None:
        """Records that a neighbor is about to stop."""
        link.left = True
        self._note(link)

    def _give_up(self, link: Link) -> None:
        """Marks the handshake with a peer as refused, and schedules a retry
        in `REFUSED_S` seconds."""
        if link.outward is not Outward.DOWN:
            link.outward = Outward.REFUSED
        link.patience_s = GREET_AGAIN_S
        self._greetings.put(link.peer, REFUSED_S)
        self._note(link)

    def blame(self, link: Link) -> None:
        """Counts an invalid message against a peer. At `MAX_FAULTS`, the peer is blocked for a
        while."""
        link.faults += 1
        if link.faults != MAX_FAULTS:
            return
        if link.route is not None:
            self._refuse(link.route, link.peer, too_many_faults())
            self._unbind(link)
        else:
            self._record_refusal(link.peer, "faults", "us")
        self._give_up(link)

    def malformed(self, event: Malformed) -> None:
        """Counts a fault for the sender of undecodable bytes."""
        link = None
        if event.peer is not None:
            link = self.links.get(event.peer) if self.is_open else self.link_of(event.peer)
        elif event.route is not None and self._has_kept(event.route, event.caller):
            link = self.caller(event.route)
        if link is not None:
            self.blame(link)

    def flooded(self, event: Flooded) -> None:
        """Temporarily blocks a peer that has sent too much data, if it can be identified."""
        peer = event.peer or event.caller or self.routes.get(event.route or b"", UNKNOWN_CALLER)
        self._record_refusal(peer, "flood", "us")
        link = self.links.get(peer)
        if link is not None and link.faults < MAX_FAULTS:
            link.faults = MAX_FAULTS - 1
            self.blame(link)

    def say_leave(self, link: Link) -> bool:
        """Tells a neighbor that this node is about to stop. Returns `False` if not connected."""
        return self.say(link, Leave(clock=self._core.tick()))

    def say_leave_ack(self, link: Link) -> None:
        """Tells a leaving neighbor that this node will send it nothing more."""
        self.say(link, LeaveAck(clock=self._core.tick()))

    def say(self, link: Link, message: Message) -> bool:
        """Sends a message to a peer, and returns whether there was a connection to send it on.

        It prefers the outgoing connection, where the message follows any queued weights.
        """
        if link.outward is Outward.READY:
            self._core.emit(Send(peer=link.peer, message=message))
        elif link.route is not None:
            self._core.emit(Reply(route=link.route, message=message))
        else:
            return False
        return True

    def _bind(self, link: Link, route: bytes) -> None:
        """Assigns the incoming connection `route` to a peer, undoing earlier
        assignments of either."""
        self._unbind(link)
        former = self.routes.get(route)
        if former is not None:
            self._unbind(self.links[former])
        link.route = route
        self.routes[route] = link.peer

    def _unbind(self, link: Link) -> None:
        if link.route is not None:
            del self.routes[link.route]
            link.route = None
            self.routes_lost = True
            self._note(link)

    def _refuse(self, route: bytes, node: str, refusal: Refusal) -> None:
        self._record_refusal(node, refusal.code, "us", refusal.text)
        message = Refuse(
            clock=self._core.tick(), node=self._core.us.node, code=refusal.code, text=refusal.text
        )
        self._core.emit(Reply(route=route, message=message))

    def _record_refusal(
        self, node: str, code: str, by: Literal["us", "them"], text: str = ""
    ) -> None:
        known = code if code in REFUSAL_CODES else OTHER
        self.refusals[known] = self.refusals.get(known, 0) + 1
        # A node may return with another wrong setting, which is news.
        key = (node, text if text.startswith(OTHER_SETTINGS) else code, by)
        if key not in self._recorded and len(self._recorded) < MAX_REFUSALS_RECORDED:
            self._recorded.add(key)
            detail = text if text.startswith(_DETAILED) or code == "protocol" else None
            self._core.log(schema.PeerRefused(peer=node, reason=code, by=by, detail=detail))

    def validate(self) -> None:
        """Asserts the class's invariants for the peers whose state has changed since
        the last call."""
        if not self._changed:
            return
        for peer in self._changed:
            self._validate(self.links[peer])
        assert len(self.routes) <= len(self.links), "routes that no link knows"
        self._changed.clear()

    def validate_all(self) -> None:
        bound = {link.route: peer for peer, link in self.links.items() if link.route is not None}
        assert bound == self.routes, "routes and links disagree"
        self._changed |= self.links.keys()
        self.validate()

    def _validate(self, link: Link) -> None:
        peer, route = link.peer, link.route
        assert route is None or self.routes.get(route) == peer, f"{peer}: has another peer's route"
        known = route is not None or link.outward is Outward.READY
        assert not known or link.boot is not None, f"{peer}: welcomed without a boot"
        assert link.is_ready == (peer in self._ready), f"{peer}: the ready index is stale"
        assert link.is_settled == (peer not in self._unsettled), (
            f"{peer}: the settled index is stale"
        )
        waits = link.outward in (Outward.GREETED, Outward.REFUSED)
        assert not waits or self._greetings.has(peer), f"{peer}: no hello is scheduled"
        if link.faults >= MAX_FAULTS:
            assert route is None, f"{peer}: refused, but has a route"
            assert not link.is_ready, f"{peer}: refused, but ready"
            assert self._greetings.has(peer), f"{peer}: the refusal never expires"
        self._greetings.validate(peer)
