"""Membership by partial views: HyParView (Leitão, Pereira, Rodrigues 2007).

A node keeps a small, symmetric active view of neighbors, and a larger passive view of replacements.

- A newcomer sends `Join` to a contact, which takes it and starts a `ForwardJoin` walk at each other
  neighbor. The node where a walk ends takes it too, and one on the way notes it.
- A node with a free place sends `Neighbor` to members of its passive view. A full node declines,
  unless the request is urgent: then it drops a random neighbor with `Disconnect`.
- A periodic `Shuffle` walks to a random node, which trades passive members with its origin.

Deviations: a request is urgent while under half of the view is filled, and not only when it is
empty, so that a few nodes do not stay among themselves. Several members are called at once, since a
call to a dead one ends only by a timeout. A ping from outside the view is answered by `Disconnect`,
which restores symmetry after lost messages. Members that fell silent are called again in turn, and
asked urgently if they answer: both sides of a partition fill their views, and would stay apart.
"""

import math
from collections.abc import Callable, Container, Iterable, Sequence
from dataclasses import dataclass
from typing import Final, Literal, Protocol

from msgspec.structs import replace

from p2pgan.protocol.core import Core
from p2pgan.protocol.instructions import CancelTimer, SetTimer
from p2pgan.protocol.membership.probes import HELP_TIMES, PROBE_TIMER
from p2pgan.protocol.messages import (
    MAX_WALK,
    Contact,
    Disconnect,
    ForwardJoin,
    Join,
    Member,
    Neighbor,
    NeighborReply,
    Ping,
    Pong,
    Shuffle,
    ShuffleReply,
    Talk,
)
from p2pgan.protocol.settings import MembershipSettings, Timing, ViewSettings
from p2pgan.record import schema

# Detects failed neighbors of an active view, by broken connections and unanswered pings.
#
# Time is counted in turns of `probe_s`, so a node that was itself suspended does not suspect others
# because of the gap. Each turn pings the neighbor whose last ping or answer is the oldest, and all
# neighbors that have not answered yet. Only neighbors ping and answer each other, so this also
# detects asymmetric views. There are no indirect probes, because an unreachable neighbor is useless
# whether or not it is dead.

BROKEN_TURNS: Final = 2
"""The turns that a neighbor has to answer after our connection broke: at least one full turn."""


class Lines(Protocol):
    """The operations on connections that the failure detector needs."""

    def say(self, peer: str, message: Talk) -> bool:
        """Sends a membership message to `peer` on any open connection. Returns `False` if it has
        none."""

    def is_up(self, peer: str) -> bool:
        """Returns whether a peer has accepted the handshake on our outgoing connection."""


@dataclass(slots=True, kw_only=True)
class Pulse:
    """The liveness state of one neighbor."""

    down_left: int
    """Turns left for our connection to come up."""
    silent_left: int | None = None
    """Turns left for an answer; `None` if no ping is pending."""
    confirmed_s: float = -math.inf
    """The time at which the neighbor last confirmed that we are in its view."""
    was_up: bool = False
    is_suspect: bool = False
    is_degraded: bool = False


class Heartbeats:
    """Tracks the liveness of all neighbors."""

    __slots__ = ("_core", "_lines", "_refute", "call_turns", "patience", "pulses")

    def __init__(self, core: Core, timing: Timing, lines: Lines) -> None:
        self._core, self._lines = core, lines
        self._refute = math.ceil(timing.suspicion)
        answer = math.ceil((1 + HELP_TIMES) * timing.timeout_s / timing.probe_s)
        self.patience = answer + self._refute
        """Turns from an unanswered ping until the neighbor is dropped."""
        self.call_turns = 2 * self.patience
        """Turns allowed for connecting (directly or through a circuit) and for the handshake."""
        self.pulses: dict[str, Pulse] = {}

    def watch(self, peer: str, turns: int = 0) -> None:
        """Starts monitoring a new neighbor, which gets at least `turns` ping
        intervals to connect."""
        self.pulses[peer] = Pulse(down_left=max(turns, self.call_turns))

    def heard(self, peer: str) -> None:
        """Records that a message came from `peer`, which clears any suspicion that
        it has failed."""
        pulse = self.pulses.get(peer)
        if pulse is not None:
            pulse.silent_left = None
            if pulse.is_suspect:
                pulse.is_suspect = False
                self._core.log(schema.PeerRecovered(peer=peer, state="suspect"))

    def confirmed(self, peer: str, is_degraded: bool | None = None) -> None:
        """Records that `peer` also counts this node as a neighbor, and whether its training
        stalled."""
        pulse = self.pulses[peer]
        pulse.confirmed_s = self._core.now
        if is_degraded is not None and is_degraded != pulse.is_degraded:
            pulse.is_degraded = is_degraded
            self._core.log(schema.PeerDegraded(peer=peer, is_degraded=is_degraded))

    def broken(self, peer: str) -> None:
        """Pings a neighbor after the outgoing connection to it broke, and shortens its time to
        reply."""
        pulse = self.pulses.get(peer)
        if pulse is not None and pulse.was_up:
            pulse.silent_left = min(pulse.silent_left or BROKEN_TURNS, BROKEN_TURNS)
            self._ping(peer)

    def turn(self) -> list[str]:
        """Sends the pings that are due in this interval, and returns the neighbors that have timed
        out."""
        failed = [peer for peer, pulse in self.pulses.items() if self._fails(peer, pulse)]
        pulses = self.pulses
        idle = [p for p, pulse in pulses.items() if pulse.was_up and pulse.silent_left is None]
        if idle:
            oldest = min(idle, key=lambda peer: pulses[peer].confirmed_s)
            pulses[oldest].silent_left = self.patience
        for peer, pulse in pulses.items():
            if pulse.silent_left:
                self._ping(peer)
        return failed

    def _fails(self, peer: str, pulse: Pulse) -> bool:
        if self._lines.is_up(peer):
            pulse.was_up, pulse.down_left = True, self.call_turns
        else:
            pulse.down_left -= 1
        if pulse.silent_left is not None:
            pulse.silent_left -= 1
            if pulse.silent_left <= self._refute and not pulse.is_suspect:
                pulse.is_suspect = True
                self._core.log(schema.PeerSuspected(peer=peer, by=self._core.us.node))
        return pulse.silent_left == 0 or pulse.down_left <= 0

    def _ping(self, peer: str) -> None:
        self._lines.say(peer, Ping(clock=self._core.tick(), number=0, digest=b""))


Contacts = dict[str, Contact]


class PartialViews:
    """The nodes that this node knows: neighbors (active), reserves (passive) and silent ones
    (lost).

    Invariants: each set stays within its size limit; none contains this node; a neighbor is in no
    other set.
    """

    __slots__ = ("_order", "_sizes", "_us", "active", "lost", "passive")

    def __init__(
        self, us: str, sizes: ViewSettings, order: Callable[[Sequence[str]], Sequence[str]]
    ) -> None:
        self._us, self._sizes, self._order = us, sizes, order
        self.active: Contacts = {}
        """Our neighbors."""
        self.passive: Contacts = {}
        """Members that we have heard of. They may be gone."""
        self.lost: Contacts = {}
        """Members that fell silent and may be behind a partition, in the order of calling them."""

    @property
    def room(self) -> int:
        """How many more neighbors this node can take."""
        return self._sizes.active - len(self.active)

    def sample(self, view: Contacts, count: int, but: Container[str] = ()) -> list[Contact]:
        """Returns up to `count` random members of a view, excluding those in `but`."""
        nodes = [node for node in view if node not in but] if count > 0 else []
        return [view[node] for node in self._order(nodes)[:count]] if nodes else []

    def promote(self, contact: Contact) -> None:
        """Adds a neighbor, for which there must be room."""
        self.passive.pop(contact.node, None)
        self.lost.pop(contact.node, None)
        self.active[contact.node] = contact

    def learn(self, contacts: Iterable[Contact], sent: Iterable[Contact] = ()) -> None:
        """Adds nodes to the reserve list (the passive view), evicting others if it is full.

        The nodes in `sent`, which were just passed on to a peer, are evicted first. The address of
        a node that is already known is not changed.
        """
        spare = [contact.node for contact in sent]
        for contact in contacts:
            node = contact.node
            if node == self._us or node in self.active or node in self.passive:
                continue
            while len(self.passive) >= self._sizes.passive:
                self.passive.pop(spare.pop() if spare else self._any(self.passive), None)
            self.passive[node] = contact

    def miss(self, contact: Contact, *, displaces: bool) -> None:
        """Remembers a node that stopped answering, so that it can be tried again later.

        If the list of such nodes is full, it replaces a random one with `displaces`, and is
        otherwise not stored.
        """
        if contact.node in self.active or contact.node in self.lost:
            return
        if len(self.lost) >= self._sizes.active:
            if not displaces:
                return
            del self.lost[self._any(self.lost)]
        self.lost[contact.node] = contact

    def next_lost(self) -> Contact | None:
        """Returns the next node to retry of those that stopped answering, in
        rotation; or `None`."""
        contact = next(iter(self.lost.values()), None)
        if contact is not None:
            self.lost[contact.node] = self.lost.pop(contact.node)
        return contact

    def moved(self, contact: Contact) -> None:
        """Updates a member's address to the one that it reported itself."""
        for view in (self.active, self.passive, self.lost):
            if contact.node in view:
                view[contact.node] = contact

    def _any(self, view: Contacts) -> str:
        return self._order([*view])[0]

    def validate(self) -> None:
        assert self.room >= 0, "too many neighbors"
        assert len(self.passive) <= self._sizes.passive, "too large a passive view"
        assert len(self.lost) <= self._sizes.active, "too many lost members"

    def validate_all(self) -> None:
        self.validate()
        others = self.passive.keys() | self.lost.keys()
        assert self._us not in others | self.active.keys(), "we are in our own view"
        assert others.isdisjoint(self.active), "a neighbor is in two views"


PASSIVE_AT: Final = 3
"""A join's walk adds the newcomer to a passive view when this many steps are left (PRWL)."""

SHUFFLED_ACTIVE: Final = 3
SHUFFLED_PASSIVE: Final = 4
"""Members of each view in a shuffle, beside its origin, as in the paper."""

SHUFFLE_TURNS: Final = 10
"""Turns between two shuffles, and between two calls to lost members."""

JOIN_TURNS: Final = 2
"""Turns that a newcomer waits for its join walks before it fills its view itself."""

LONGEST_REST_TURNS: Final = 32
"""The longest pause between requests that are not urgent; all other views may be full."""

MAX_ERRANDS: Final = 32
"""Concurrent calls to members outside the active view. A quarter is kept for other nodes' walks."""

MAX_WALKS: Final = 32
"""Walks handled in a turn. Honest nodes cause about one, and a few for each join."""

MAX_EVICTIONS: Final = 2
"""The most neighbors dropped in one turn to make room for other nodes' requests."""


class Connections(Lines, Protocol):
    """The operations on connections that the HyParView membership protocol needs."""

    def call(self, contact: Contact) -> None:
        """Connects to a node, unless a connection exists or is being opened.

        The connection stays open for as long as `HyParView.needs` returns true for that node.
        """

    def attach(self, contact: Contact) -> None:
        """Makes a member a neighbor, and connects to it."""

    def detach(self, peer: str, reason: str) -> None:
        """Removes a neighbor. `reason` is logged in the `peer_lost` record."""

    def contact(self, peer: str) -> Contact | None:
        """Returns the id and address of a connected peer, or `None` if its address is unknown."""

    def has_left(self, peer: str) -> bool:
        """Returns whether a peer has announced that it is leaving the run."""

    def sweep(self) -> None:
        """Closes idle connections. Called once per ping interval."""


@dataclass(slots=True, kw_only=True)
class Errand:
    """A pending request or reply to a node that is not a neighbor, and needs its own connection."""

    contact: Contact
    purpose: Literal["fill", "insist", "reply"]
    """`fill` asks the member to take a free place in our view; `insist` asks urgently and makes
    room; `reply` answers a shuffle.
    """
    turns_left: int
    contacts: tuple[Contact, ...] = ()
    """The answer to the shuffle."""
    is_asked: bool = False


class HyParView:
    """The HyParView membership protocol, in which each node knows only a few of the others.

    It maintains the active view (the neighbors) and the passive view (known nodes that can replace
    them). Invariants, in addition to those of `PartialViews`: exactly the neighbors are monitored
    for failure; pending requests are limited in number, and none goes to a neighbor.
    """

    __slots__ = ("_core", "_errands", "_evictions", "_first", "_has_joined", "_is_degraded",
                 "_is_running", "_links", "_pause", "_rest", "_settings", "_shuffled", "_sizes",
                 "_turns", "_walks", "beats", "own", "views")  # fmt: skip

    def __init__(
        self, core: Core, settings: MembershipSettings, sizes: ViewSettings, links: Connections
    ) -> None:
        self._core, self._settings, self._sizes, self._links = core, settings, sizes, links
        self.own = next(row for row in settings.members if row.node == core.us.node)
        self.views = PartialViews(core.us.node, sizes, settings.order)
        self.beats = Heartbeats(core, settings.timing, links)
        self._errands: dict[str, Errand] = {}
        self._first: set[str] = set()
        """Initial neighbors that have not yet confirmed that we are in their view."""
        self._has_joined = False
        """Whether any member has accepted us as a neighbor since we started."""
        self._shuffled: Sequence[Contact] | None = None
        """The contacts that our unanswered shuffle has offered."""
        self._is_running = self._is_degraded = False
        self._turns = self._walks = self._evictions = 0
        self._rest = self._pause = 0
        """Turns until the next non-urgent request, and the current backoff between requests."""

    # -- queries -----------------------------------------------------------------------------------

    def rows(self) -> Sequence[Member]:
        """Returns the known members: this node, then its neighbors, then the nodes
        kept in reserve."""
        known = (*self.views.active.values(), *self.views.passive.values())
        return [self.own, *(Member(node=one.node, address=one.address) for one in known)]

    def needs(self, peer: str) -> bool:
        """Returns whether the connection to a peer must stay open."""
        return peer in self.views.active or peer in self._errands

    def is_first(self, peer: str) -> bool:
        """Returns whether `peer` is an initial neighbor, and no node has accepted this one yet."""
        return not self._has_joined and peer in self._first

    def admits(self, contact: Contact) -> bool:
        """Returns whether another node has a valid id and address, and is allowed in the run."""
        is_other = contact.node != self.own.node
        return is_other and self._sizes.is_valid(contact) and self._settings.knows(contact.node)

    # -- events from the machine -------------------------------------------------------------------

    def start(self, address: str, wait_s: float) -> None:
        """Starts the protocol with the configured neighbors, which get `wait_s`
        seconds to connect."""
        self._is_running = True
        self.own = Member(node=self.own.node, boot=self._core.us.boot, address=address)
        known = {r.node: Contact(node=r.node, address=r.address) for r in self._settings.members}
        for peer in self._core.settings.neighbors:
            self._add(known[peer], math.ceil(wait_s / self._settings.timing.probe_s))
            self._first.add(peer)
        self._learn(known.values())
        # A random offset keeps nodes that start together from shuffling at the same time.
        self._turns = int(self._settings.order([str(turn) for turn in range(SHUFFLE_TURNS)])[0])
        self._set_timer()

    def fired(self, name: str) -> None:
        if name != PROBE_TIMER or not self._is_running:
            return
        self._turns += 1
        self._walks = self._evictions = 0
        for peer in [peer for peer in self.views.active if self._links.has_left(peer)]:
            self._drop(peer, "left")
        for peer in self.beats.turn():
            self._give_up(peer)
        self._age_errands()
        self._fill()
        is_due = self._turns % SHUFFLE_TURNS == 0
        if is_due:
            self._shuffle()
        if (is_due or not self.views.active) and (lost := self.views.next_lost()) is not None:
            self._begin(lost, "insist")
        self._links.sweep()
        self._set_timer()

    def set_degraded(self, is_degraded: bool) -> None:
        """Sets whether this node's replies to pings report that its training has stalled."""
        self._is_degraded = is_degraded

    def heard(self, peer: str) -> None:
        """Records that a message came from `peer`, which shows that it is alive."""
        self.beats.heard(peer)

    def lost(self, peer: str) -> None:
        """Handles a broken outgoing connection to a peer."""
        if not self._is_running:
            return
        if peer in self.views.active and self._links.has_left(peer):
            self._drop(peer, "left")
        self.beats.broken(peer)

    def connected(self, peer: str) -> None:
        """Sends `peer` the membership message that was waiting for the connection to it to open."""
        if not self._is_running:
            return
        if peer in self.views.active:
            self.beats.pulses[peer].was_up = True
        if peer in self._first and self._sizes.joins and not self._has_joined:
            self._join(peer)
        elif peer in self._first:  # it may have replaced us by now
            self._links.say(peer, Neighbor(clock=self._core.tick()))
        elif peer in self._errands:
            self._carry_out(self._errands[peer])

    def stop(self) -> None:
        """Stops all activity except answering pings."""
        if self._is_running:
            self._is_running = False
            self._core.emit(CancelTimer(name=PROBE_TIMER))

    def _set_timer(self) -> None:
        at_s = self._core.now + self._settings.timing.probe_s
        self._core.emit(SetTimer(name=PROBE_TIMER, at_s=at_s))

    # -- the active view ---------------------------------------------------------------------------

    def _add(self, contact: Contact, turns: int = 0) -> None:
        """Makes a node a neighbor. If there is no room, a random neighbor is dropped first."""
        if not self.views.room:
            self._part(self.views.sample(self.views.active, 1)[0].node)
        self._errands.pop(contact.node, None)
        self.views.promote(contact)
        self.beats.watch(contact.node, turns)
        self._links.attach(contact)
        self.beats.pulses[contact.node].was_up = self._links.is_up(contact.node)

    def _drop(self, peer: str, reason: str) -> Contact:
        self._first.discard(peer)
        del self.beats.pulses[peer]
        self._links.detach(peer, reason)
        self._rest = self._pause = 0
        return self.views.active.pop(peer)

    def _part(self, peer: str) -> None:
        """Drops `peer` as a neighbor and tells it so, but keeps it as a possible replacement."""
        self._links.say(peer, Disconnect(clock=self._core.tick()))
        self.views.learn([self._drop(peer, "detached")])

    def _give_up(self, peer: str) -> None:
        """Drops a neighbor that does not answer pings or cannot be connected to."""
        pulse = self.beats.pulses[peer]
        is_silent = pulse.is_suspect or (peer in self._first and not pulse.was_up)
        self._links.say(peer, Disconnect(clock=self._core.tick()))
        self.views.miss(self._drop(peer, "silent" if is_silent else "detached"), displaces=True)

    def _confirm(self, peer: str, is_degraded: bool | None = None) -> None:
        self._first.discard(peer)
        self._has_joined = True
        self.beats.confirmed(peer, is_degraded)

    def _learn(self, contacts: Iterable[Contact], sent: Iterable[Contact] = ()) -> None:
        self.views.learn([contact for contact in contacts if self.admits(contact)], sent)

    # -- calls to others ---------------------------------------------------------------------------

    @property
    def _free(self) -> int:
        """How many more neighbors this node can take, counting those it has already
        asked as taken."""
        return self.views.room - sum(errand.is_asked for errand in self._errands.values())

    @property
    def _is_urgent(self) -> bool:
        return 2 * self._free > self._sizes.active

    def _fill(self) -> None:
        """Contacts known non-neighbors to fill the free neighbor places.

        Attempts back off exponentially, unless more than half of the places are free.
        """
        self._rest -= 1
        is_joining = not self._has_joined and self._sizes.joins and bool(self._first)
        if is_joining or self._free <= 0 or (self._rest > 0 and not self._is_hurried()):
            return
        self._rest = self._pause = min(LONGEST_REST_TURNS, max(1, 2 * self._pause))
        count = min(self._free, MAX_ERRANDS * 3 // 4 - len(self._errands))
        for contact in self.views.sample(self.views.passive, count, self._errands):
            self._begin(contact, "fill")

    def _is_hurried(self) -> bool:
        """Returns whether to look for neighbors without the usual pause between attempts.

        That is so if more than half of the neighbor places are free, unless this node has just
        joined and is waiting to be contacted.
        """
        return self._is_urgent and self._pause > 0

    def _begin(
        self,
        contact: Contact,
        purpose: Literal["fill", "insist", "reply"],
        contacts: tuple[Contact, ...] = (),
    ) -> None:
        if self.needs(contact.node) or len(self._errands) >= MAX_ERRANDS:
            return
        errand = self._errands[contact.node] = Errand(
            contact=contact, purpose=purpose, turns_left=self.beats.call_turns, contacts=contacts
        )
        self._links.call(contact)
        if self._links.is_up(contact.node):
            self._carry_out(errand)

    def _carry_out(self, errand: Errand) -> None:
        peer = errand.contact.node
        if errand.purpose == "reply":
            self._links.say(peer, ShuffleReply(clock=self._core.tick(), contacts=errand.contacts))
            del self._errands[peer]
        elif not self._has_joined and not self.views.active:
            self._add(errand.contact)
            self._join(peer)
        elif errand.purpose == "insist" or errand.is_asked or self._may_ask():
            is_urgent = errand.purpose == "insist" or self._is_urgent
            self._links.say(peer, Neighbor(clock=self._core.tick(), is_urgent=is_urgent))
            errand.is_asked = True
        else:
            del self._errands[peer]

    def _may_ask(self) -> bool:
        """Returns whether this node may ask another to become its neighbor.

        It needs a free place, and must not be waiting for the neighbors that its joining will
        bring.
        """
        return self._free > 0 and (self._pause > 0 or self._rest <= 0)

    def _join(self, peer: str) -> None:
        self._links.say(peer, Join(clock=self._core.tick()))
        self._rest, self._pause = JOIN_TURNS, 0

    def _age_errands(self) -> None:
        """Counts down the pending requests to non-neighbors, and drops those that have timed out.

        A node that did not answer is removed from the reserve list (the passive view), unless this
        node has no connected neighbor and so may itself be cut off.
        """
        for peer, errand in list(self._errands.items()):
            errand.turns_left -= 1
            if errand.turns_left > 0:
                continue
            del self._errands[peer]
            is_connected = any(pulse.was_up for pulse in self.beats.pulses.values())
            if is_connected and self.views.passive.pop(peer, None) is not None:
                self.views.miss(errand.contact, displaces=False)

    def _shuffle(self) -> None:
        views = self.views
        offered = views.sample(views.passive, SHUFFLED_PASSIVE)
        contacts = (*views.sample(views.active, SHUFFLED_ACTIVE), *offered)
        if (peer := self._next_step(())) is not None:
            self._shuffled = offered
            origin = Contact(node=self.own.node, address=self.own.address)
            clock = self._core.tick()
            self._links.say(
                peer, Shuffle(clock=clock, origin=origin, contacts=contacts, steps=MAX_WALK)
            )

    def _next_step(self, but: Sequence[str]) -> str | None:
        """Returns a random connected neighbor that is not in `but`, or `None` if there is none."""
        peers = [peer for peer in self.views.active if peer not in but and self._links.is_up(peer)]
        return self._settings.order(peers)[0] if peers else None

    # -- messages from members ---------------------------------------------------------------------

    def hear(self, peer: str, message: Talk) -> None:
        """Handles a HyParView message or ping from `peer`. Other membership
        messages are ignored."""
        match message:
            case Ping():
                self._pinged(peer)
            case Join() | Neighbor():
                self._asked(peer, message)
            case _ if not self._is_running:
                pass
            case Pong() if peer in self.views.active:
                self._confirm(peer, message.is_degraded)
            case NeighborReply(is_accepted=True):
                if not self._accepted(peer):
                    self._links.say(peer, Disconnect(clock=self._core.tick()))
            case NeighborReply() | Disconnect():
                self._declined(peer, message)
            case ForwardJoin() | Shuffle() if peer in self.views.active:
                self._walk(peer, message)
            case ShuffleReply() if self._shuffled is not None:
                self._learn(message.contacts, self._shuffled)
                self._shuffled = None

    def _pinged(self, peer: str) -> None:
        answer: Talk = Disconnect(clock=self._core.tick())
        if self._accepted(peer):
            answer = Pong(clock=answer.clock, number=0, is_degraded=self._is_degraded)
        self._links.say(peer, answer)

    def _accepted(self, peer: str) -> bool:
        """Handles a sign that `peer` counts this node as a neighbor, and returns whether that is
        mutual.

        If this node had asked `peer` to become its neighbor, `peer` is added now, room permitting.
        """
        errand = self._errands.get(peer)
        if errand is not None and errand.is_asked and self._is_running:
            if errand.purpose == "insist" or self.views.room:
                self._add(errand.contact)
            else:
                del self._errands[peer]
        if peer in self.views.active:
            self._confirm(peer)
        return peer in self.views.active

    def _declined(self, peer: str, message: NeighborReply | Disconnect) -> None:
        if peer in self.views.active:
            self.views.learn([self._drop(peer, "detached")])
        elif isinstance(message, NeighborReply) and peer in self._errands:
            del self._errands[peer]

    def _asked(self, peer: str, request: Join | Neighbor) -> None:
        contact, was_neighbor = self._links.contact(peer), peer in self.views.active
        is_urgent = isinstance(request, Join) or request.is_urgent
        if not was_neighbor and contact is not None and self._lets_in(contact, is_urgent):
            self._add(contact)
        is_accepted = peer in self.views.active
        self._links.say(peer, NeighborReply(clock=self._core.tick(), is_accepted=is_accepted))
        if is_accepted:
            self._confirm(peer)
        if isinstance(request, Join) and is_accepted and not was_neighbor and contact is not None:
            for other in self.views.active:
                if other != peer:
                    walk = ForwardJoin(clock=self._core.tick(), newcomer=contact, steps=MAX_WALK)
                    self._links.say(other, walk)

    def _lets_in(self, contact: Contact, is_urgent: bool) -> bool:
        if not self._is_running or not self.admits(contact):
            return False
        if self.views.room:
            errand = self._errands.get(contact.node)
            return is_urgent or self._free > 0 or (errand is not None and errand.is_asked)
        return is_urgent and self._may_evict()

    def _may_evict(self) -> bool:
        self._evictions += 1
        return self._evictions <= MAX_EVICTIONS

    def _walk(self, peer: str, walk: ForwardJoin | Shuffle) -> None:
        """Forwards a random-walk message to a random neighbor, or acts on it if the
        walk ends here."""
        origin = walk.newcomer if isinstance(walk, ForwardJoin) else walk.origin
        self._walks += 1
        if self._walks > MAX_WALKS or not self.admits(origin):
            return
        onward = self._next_step((peer, origin.node)) if walk.steps else None
        if onward is not None:
            if isinstance(walk, ForwardJoin) and walk.steps == PASSIVE_AT:
                self.views.learn([origin])
            self._links.say(onward, replace(walk, clock=self._core.tick(), steps=walk.steps - 1))
        elif isinstance(walk, Shuffle):
            self._trade(walk)
        elif self.views.room or self._may_evict():
            self._begin(origin, "insist")

    def _trade(self, shuffle: Shuffle) -> None:
        """Answers a node that sent a sample of its known nodes with a sample of ours, and stores
        its."""
        received, peer = (shuffle.origin, *shuffle.contacts), shuffle.origin.node
        sent = tuple(self.views.sample(self.views.passive, len(received), (peer,)))
        if self._links.is_up(peer):
            self._links.say(peer, ShuffleReply(clock=self._core.tick(), contacts=sent))
        elif sent:
            self._begin(shuffle.origin, "reply", sent)
        self._learn(received, sent)

    # -- checks ------------------------------------------------------------------------------------

    def validate(self) -> None:
        self.views.validate()
        assert len(self._errands) <= MAX_ERRANDS, "too many calls"

    def validate_all(self) -> None:
        self.validate()
        self.views.validate_all()
        active = self.views.active.keys()
        assert self.beats.pulses.keys() == active, "neighbors and pulses differ"
        assert self._first <= active, "an initial neighbor is not in the view"
        assert active.isdisjoint(self._errands), "a pending call to a neighbor"
