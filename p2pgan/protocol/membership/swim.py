"""Detects failed members: SWIM with Lifeguard, along the edges of the overlay.

Every node has a table with a row per member. A neighbor that answers neither direct nor indirect
probes becomes a suspect, and the rumor spreads, also to the suspect. A member refutes a false row
by raising its incarnation. A suspect that does not refute in time is dead.

    alive --silent--> suspect --not refuted in time--> dead
    alive, suspect --says that it goes--> left
    suspect, dead, left --a higher incarnation of its own--> alive

Deviations from memberlist: probes and rumors follow the overlay's edges; a rumor goes to all
neighbors once, and digests repair losses; rows name the suspecting nodes, so that confirmations
count over any path. Sources: Das, Gupta, Motivala 2002 (SWIM); Dadgar, Phillips, Currey 2018
(Lifeguard); hashicorp/memberlist.
"""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from p2pgan.protocol.core import Core
from p2pgan.protocol.membership.probes import ANSWER_TIMER, PROBE_TIMER, Probes
from p2pgan.protocol.membership.table import (
    MAX_MEMBERS,
    RUMOR_TIMER,
    SUSPICION_TIMER,
    MemberChange,
    MemberTable,
    Neighbors,
    RumorQueues,
    SuspicionDeadlines,
    joined,
)
from p2pgan.protocol.messages import MAX_COUNT, Ask, Member, Ping, Pong, Rumors, Talk, ViewTalk
from p2pgan.protocol.settings import MembershipSettings
from p2pgan.record import schema

TIMERS: Final = frozenset({PROBE_TIMER, ANSWER_TIMER, SUSPICION_TIMER, RUMOR_TIMER})
"""Names of all timers of the membership."""

MAX_JUMP: Final = 2**32
"""How far one row may raise an incarnation. Honest rows add one; an attacker needs 2^30 messages to
exhaust a member's incarnations, and so its refutations."""

MAX_PLACES: Final = 4096
"""How far `since` may exceed the latest known value, so that an attacker cannot exhaust it."""

MAX_HERD: Final = 16
"""The largest degree at which all neighbors of a suspect probe it out of turn. Above it, the
regular probes suffice."""


class Membership:
    """Keeps the list of the run's members up to date, using the SWIM failure detector.

    Invariants: only this node changes its own entry; every suspected member has a deadline after
    which it counts as dead.
    """

    __slots__ = ("_changes", "_core", "_degraded", "_greeting", "_is_degraded", "_is_leaving",
                 "_is_running", "_news", "_probes", "_settings", "_suspicions", "_table",
                 "_touched", "_voice", "refused")  # fmt: skip

    def __init__(self, core: Core, settings: MembershipSettings, voice: Neighbors) -> None:
        self._core = core
        self._settings = settings
        self._voice = voice
        self._table = MemberTable(settings.members)
        self._news = RumorQueues(core, settings, voice, self._table)
        self._probes = Probes(core, settings, voice, self._table, self._news)
        self._suspicions = SuspicionDeadlines(core, settings.timing)
        self._changes: list[MemberChange] = []
        self._degraded: set[str] = set()
        self._is_degraded = False
        self._is_running = False
        self._is_leaving = False
        self._greeting: dict[str, None] = {}
        """Peers just met. They are probed soon, to compare digests."""
        self._touched: set[str] = set()
        """Members whose rows have changed since they were last validated."""
        self.refused = 0
        """The number of ignored rows and messages from non-members."""
        assert self._table.row(core.us.node) is not None, "this node is not in the table"

    # -- queries -----------------------------------------------------------------------------------

    @property
    def own(self) -> Member:
        """This node's own entry in the member list."""
        return self._known(self._core.us.node)

    def row(self, node: str) -> Member | None:
        return self._table.row(node)

    def rows(self) -> Sequence[Member]:
        """Returns all members, sorted by id."""
        return self._table.rows()

    @property
    def degraded(self) -> frozenset[str]:
        """Neighbors that answer, but whose training has stalled."""
        return frozenset(self._degraded)

    @property
    def health(self) -> int:
        """How overloaded this node seems, from 0 (healthy) to 8; see `LocalHealth`."""
        return self._probes.health.score

    @property
    def suspects(self) -> int:
        """The number of members that are suspected of having failed."""
        return self._table.count("suspect")

    @property
    def dead(self) -> int:
        """The number of members that are considered dead."""
        return self._table.count("dead")

    def take_changes(self) -> list[MemberChange]:
        """Returns the members' changes of state, process or address since the last
        call, in order."""
        taken, self._changes = self._changes, []
        return taken

    # -- events from the machine -------------------------------------------------------------------

    def start(self, address: str) -> None:
        """Starts probing, and announces our address."""
        self._is_running = True
        self._probes.begin()
        for row in self._table.rows():
            if row.state == "suspect":
                self._suspicions.begin(row.node)
                self._weigh(row, is_heard=False)
        self._put(replace(self.own, boot=self._core.us.boot, address=address, state="alive", by=()))

    def fired(self, name: str) -> None:
        if not self._is_running:
            return
        if name == PROBE_TIMER:
            self._probes.turn()
        elif name == ANSWER_TIMER:
            for peer in self._probes.silent():
                self._suspect(peer)
        elif name == SUSPICION_TIMER:
            for node in self._suspicions.take():
                self._put(replace(self._known(node), state="dead", by=()))
        elif name == RUMOR_TIMER:
            greeting, self._greeting = self._greeting, {}
            for peer in greeting:
                self._probes.greet(peer)
            self._news.flush()

    def set_degraded(self, is_degraded: bool) -> None:
        """Sets whether this node's replies to pings report that its training has stalled."""
        self._is_degraded = is_degraded

    def heard(self, peer: str) -> None:
        """Records that a message came from `peer`, which shows that it is alive."""
        self._probes.heard(peer)

    def lost(self, peer: str) -> None:
        """Starts checking whether `peer` is still alive, because the connection to it broke."""
        if self._is_running and not self._is_leaving:
            self._greeting.pop(peer, None)
            self._probes.rescue(peer)

    def miss(self, peer: str) -> None:
        """Marks a neighbor that has never been seen as suspected of having failed."""
        if self._is_running and not self._is_leaving:
            self._suspect(peer)

    def met(self, row: Member) -> bool:
        """Merges what a peer says about itself in a handshake (`row`) into the member list.

        Returns:
            Whether the list now has that process as alive. If not, send the peer its entry from the
                list, so that it can correct it.
        """
        known = self._table.row(row.node)
        if not self._is_running or row.node == self._core.us.node:
            return False
        if known is not None:  # a `Welcome` lacks these fields
            address, since = row.address or known.address, row.since or known.since
            row = replace(row, address=address, since=since)
        self._probes.heard(row.node)
        self._take(row, row.node)
        after = self._table.row(row.node)
        if after is None:
            return False
        self._greeting[row.node] = None
        self._news.arm()
        return after.state == "alive" and after.boot == row.boot

    def leave(self) -> None:
        """Tells the neighbors at once that this node is leaving the run, and stops pinging them."""
        if self._is_running and not self._is_leaving:
            self._is_leaving = True
            self._probes.rest()
            self._put(replace(self.own, state="left"))
            self._news.flush()

    def stop(self) -> None:
        if self._is_running:
            self._is_running = False
            self._news.stop()
            self._probes.stop()
            self._suspicions.stop()

    # -- messages from members ---------------------------------------------------------------------

    def hear(self, peer: str, message: Talk) -> None:
        """Handles a membership message from `peer`, or ignores it if `peer` is not
        a known member."""
        if not self._is_running or peer == self._core.us.node:
            return
        if self._table.row(peer) is None or isinstance(message, ViewTalk):
            self.refused += 1
            return
        self._probes.heard(peer)
        is_table = isinstance(message, Rumors) and message.is_table
        for row in message.rows if isinstance(message, Rumors) else message.rumors:
            self._take(row, peer, is_table=is_table)
        match message:
            case Ping():
                self._answer(peer, message)
            case Pong():
                self._hear_pong(peer, message)
            case Ask():
                self._probes.favour(peer, message)
            case Rumors(wants_table=True):
                self._news.wanted(peer)

    def _answer(self, peer: str, ping: Ping) -> None:
        self._news.compare(peer, ping.digest)
        pong = Pong(
            clock=self._core.tick(),
            number=ping.number,
            is_degraded=self._is_degraded,
            digest=self._table.digest,
            rumors=self._news.take(peer),
        )
        self._voice.say(peer, pong)

    def _hear_pong(self, peer: str, pong: Pong) -> None:
        self._probes.answered(peer, pong)
        if not pong.subject:
            self._news.compare(peer, pong.digest)
            self._note_degraded(peer, pong.is_degraded)

    def _note_degraded(self, peer: str, is_degraded: bool) -> None:
        if is_degraded != (peer in self._degraded):
            (self._degraded.add if is_degraded else self._degraded.discard)(peer)
            self._core.log(schema.PeerDegraded(peer=peer, is_degraded=is_degraded))

    # -- rows --------------------------------------------------------------------------------------

    def _take(self, told: Member, teller: str, *, is_table: bool = False) -> None:
        """Merges the member entry `told`, received from `teller`, and spreads any change.

        `is_table` says that the entry came as part of a full member list, which may be outdated.
        """
        before = self._table.row(told.node)
        if before is None and not self._may_come(told):
            self.refused += 1
            return
        highest = MAX_JUMP + (0 if before is None else before.incarnation)
        row = replace(
            told,
            incarnation=min(told.incarnation, highest),
            since=min(told.since, self._table.latest + MAX_PLACES),
        )
        row = joined(row, row)  # canonical form
        if told.node == self._core.us.node:
            self._hear_of_us(row)
        else:
            doubted = _doubted(row, teller) if is_table and before is not None else row
            after = doubted if before is None else joined(before, doubted)
            if after != before:
                self._put(after, teller)
        after = self._known(told.node)
        if joined(row, after) != row:
            self._news.owe(teller, told.node)
        elif after == told:
            self._news.knows(teller, told.node)

    def _may_come(self, stranger: Member) -> bool:
        is_let_in = self._settings.admits and stranger.since > 0
        has_room = len(self._table) < MAX_MEMBERS
        return is_let_in and has_room and self._settings.knows(stranger.node)

    def _hear_of_us(self, told: Member) -> None:
        """Corrects a false or outdated entry about this node that a peer has sent.

        It publishes its own entry with a higher version (SWIM's incarnation number), which wins.
        """
        own = self.own
        is_true = joined(own, told) == own
        if is_true or self._is_leaving or told.incarnation >= MAX_COUNT:
            return
        if told.state in ("suspect", "dead") and told.boot in ("", own.boot):
            self._probes.health.worse()
        since = max(own.since, told.since)  # others cannot lower it any more
        self._put(replace(own, incarnation=told.incarnation + 1, since=since))

    def _suspect(self, peer: str) -> None:
        row = self._known(peer)
        if row.state in ("alive", "suspect"):
            us = self._core.us.node
            after = joined(row, replace(row, state="suspect", by=(us,)))
            if after != row:
                self._put(after)

    def _put(self, after: Member, teller: str = "") -> None:
        """Stores a changed entry in the member list, and queues it for the neighbors.

        `teller` is the peer that reported the change, or empty if this node made it.
        """
        node = after.node
        before = self._table.row(node)
        self._table.put(after)
        self._touched.add(node)
        self._news.tell(node, teller)
        if before is None or _shown(before) != _shown(after):
            self._changes.append(MemberChange(node=node, before=before, after=after))
        if node != self._core.us.node:
            self._follow(before, after, teller)

    def _follow(self, before: Member | None, after: Member, teller: str) -> None:
        """Starts or cancels the countdown to declaring a member dead, after its
        entry has changed."""
        node = after.node
        was = "alive" if before is None else before.state
        if after.state == "suspect":
            is_new = was != "suspect" or (before and before.incarnation < after.incarnation)
            if is_new:
                self._suspicions.begin(node)
                by = teller or self._core.us.node
                self._core.log(schema.PeerSuspected(peer=node, by=by))
            self._weigh(after, is_heard=bool(is_new and teller))
            return
        self._suspicions.end(node)
        if after.state != "alive":
            self._probes.gone(node)
            self._degraded.discard(node)
        elif was in ("suspect", "dead"):
            self._core.log(schema.PeerRecovered(peer=node, state=was))

    def _weigh(self, row: Member, *, is_heard: bool) -> None:
        """Sets the time at which a suspected member will count as dead.

        If another node has just raised the suspicion (`is_heard`), this node also pings the member
        soon.
        """
        around = self._voice.around(row.node)
        self._suspicions.weigh(
            row.node, doubters=len(row.by), around=len(around), members=self._table.there
        )
        if is_heard and len(around) <= MAX_HERD:
            self._probes.soon(row.node)

    def _known(self, node: str) -> Member:
        row = self._table.row(node)
        assert row is not None, f"{node} is not a member"
        return row

    # -- checks ------------------------------------------------------------------------------------

    def validate(self) -> None:
        """Asserts the class's invariants for the members that have changed since the last call."""
        self._news.validate()
        self._probes.validate()
        for node in self._touched:
            self._validate(node)
        self._touched.clear()

    def validate_all(self) -> None:
        self._table.validate_all()
        self._news.validate_all()
        self._probes.validate_all()
        self._touched.update(self._table.suspects(), self._suspicions.nodes())
        self.validate()

    def _validate(self, node: str) -> None:
        is_suspect = self._table.state(node) == "suspect" and self._is_running
        assert is_suspect == self._suspicions.has(node), f"{node}: state and deadline disagree"
        self._suspicions.validate(node)


def _shown(row: Member) -> tuple[str, str, str]:
    """Returns a member's state, process id and address, the fields whose changes are reported."""
    return row.state, row.boot, row.address


def _doubted(told: Member, teller: str) -> Member:
    """Returns the member entry `told`, with the state `dead` downgraded to `suspect`.

    It is used for entries from a peer's full member list, since the member may have returned.
    """
    return replace(told, state="suspect", by=(teller,)) if told.state == "dead" else told
