"""The common sum: nodes add up statistics of their test images without revealing their own.

`mixing.secure_sum` has the masks, and explains why a node reveals only one key. This module chooses
the participants and spreads the parts.

Each node floods a row: whether it takes part, the roster that it has masked its sums for, and
finally the key of its self-mask. The latest row wins, and a row with a key is final. No step
depends on a single message:

- Once the roster is stable and ready, each participant masks its sums and floods them.
- A node reveals its key when it has the whole roster's sums, or sees another key of that roster.
- All sums and keys give the total, which replaces the parts for later nodes.

A change of roster before the first key restarts the sum. Later nodes wait until `SUMMANDS_MIN` of
them can make a sum of their own, since a total with one more node would reveal that node's sums. A
node with a single neighbor takes no part, as that neighbor could invent the others; only a
coordinator is trusted in that position. A node with few test images takes part only if the roster
has enough of them without its largest member.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import cache
from hashlib import blake2b
from typing import Any, Final, NamedTuple, Protocol

import msgspec

from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.checkpoints import decoded
from p2pgan.protocol.core import Core
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.gossip.peer import PeerMachine
from p2pgan.protocol.instructions import Send, Total
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.machine import Machine
from p2pgan.protocol.messages import MAX_RUMORS, Chunk, Member, Message, Summand, Summing
from p2pgan.protocol.phases import Phase
from p2pgan.protocol.settings import NodeSettings, SumSettings
from p2pgan.protocol.timers import Alarms
from p2pgan.protocol.vectors.exchanges import Exchanges, Outgoing, Parcel
from p2pgan.protocol.vectors.gate import Expected, check_header
from p2pgan.record import schema
from p2pgan.types import SUMMANDS_MIN

SUM_TIMER: Final = "sum"

AGAIN_S: Final = 5.0
AGAIN_MAX_S: Final = 300.0
"""All rows are repeated against losses. Without news, the interval doubles up to this."""

ROSTERS_MAX: Final = 8
"""The number of rosters that a node remembers. It reveals no key for an older one."""


class SumState(msgspec.Struct, frozen=True, kw_only=True):
    """The progress of the secure sum of test-image statistics, as saved in a checkpoint."""

    rows: tuple[Summand, ...] = ()
    """The rows of the nodes that have revealed their keys."""
    totals: dict[int, Total] = {}
    """The finished totals, by roster id."""


class MaskedSums(NamedTuple):
    """One node's masked test-image statistics, with the id of the set of nodes summing them."""

    roster: int
    node: str
    data: bytes


class Sending(NamedTuple):
    """A transfer of masked or summed statistics that a neighbor has not acknowledged yet."""

    exchange: str
    number: int
    clock: int
    """The Lamport time at which it was sent."""


class SumHost(Protocol):
    """What the secure sum (`CommonSum`) needs to know from the node's state machine."""

    def members(self) -> Sequence[Member]:
        """Returns the run's known past and present nodes; empty if the run does not track
        membership."""

    @property
    def is_past_half(self) -> bool:
        """Whether the node has completed half of its iterations or time."""


class CommonSum:
    """One node's part in summing the nodes' test-image statistics without revealing any node's own.

    Invariants: the node reveals at most one unmasking key; no node is counted in two totals; every
    total covers at least `SUMMANDS_MIN` nodes.
    """

    __slots__ = ("_again_s", "_alarms", "_core", "_exchanges", "_former", "_has", "_is_over",
                 "_machine", "_neighborhood", "_number", "_parts", "_planned", "_rosters", "_rows",
                 "_sending", "_settings", "_sums", "is_describing", "totals")  # fmt: skip

    def __init__(
        self,
        core: Core,
        settings: SumSettings,
        neighborhood: Neighborhood,
        exchanges: Exchanges,
        machine: SumHost,
    ) -> None:
        self._core, self._settings = core, settings
        self._neighborhood, self._exchanges = neighborhood, exchanges
        self._machine = machine
        self._alarms: Alarms[str] = Alarms(core, SUM_TIMER)
        own = Summand(node=core.us.node, boot=core.us.boot, cover=settings.cover)
        self._rows = {own.node: own}
        self._former: Summand | None = None
        """The last row of our previous boot, if that had masked its sums."""
        self._number = 0
        """The version of our own row."""
        self._sums = b""
        """Our own sums, once they are computed."""
        self._planned = 0
        """Number of the roster that we are about to mask our sums for."""
        self._rosters: dict[int, Mapping[str, bytes]] = {}
        """The rosters that we have masked our sums for."""
        self._parts: dict[int, MaskedSums] = {}
        """Masked sums by `part_of`."""
        self.totals: dict[int, Total] = {}
        """The finished totals, by roster id."""
        self._has: dict[str, set[int]] = {}
        """The ids of the sums that each neighbor holds."""
        self._sending: dict[str, Sending] = {}
        self._again_s = AGAIN_S
        self._is_over = False
        self.is_describing = False
        """Whether our own sums are being computed."""

    # -- life cycle --------------------------------------------------------------------------------

    def recall(self, known: SumState) -> None:
        """Restores the state from a checkpoint."""
        self._rows |= {row.node: row for row in known.rows}
        self.totals = dict(known.totals)

    @property
    def known(self) -> SumState:
        rows = tuple(row for row in self._rows.values() if row.key)
        return SumState(rows=rows, totals=self.totals)

    @property
    def _own(self) -> Summand:
        return self._rows[self._core.us.node]

    def start(self) -> None:
        """Starts the protocol's timer, and sets `is_describing` if our statistics
        must be computed."""
        self.is_describing = self._settings.gives and not self._own.key
        self._consider()
        self._alarms.put("again", self._again_s)

    def begin(self, sums: bytes) -> None:
        """Stores this node's computed statistics, and announces that it is ready to sum them.

        Call it only once per process, since the same masks must never hide two different values.
        """
        assert not self._sums, "the same masks would hide two different sums"
        self._sums, self.is_describing = sums, False
        if not self._is_over:
            self._say(is_ready=True)
            self._go_on()

    def _consider(self) -> None:
        """Tells the neighbors if this node's stance on delaying the sum has changed.

        It reports whether some nodes have not started yet, and whether it is too far into training
        to keep waiting for them.
        """
        own, awaits = self._own, not self._is_complete(self._machine.members())
        is_pressing = self._machine.is_past_half
        if (awaits, is_pressing) != (own.awaits, own.is_pressing) and not own.key:
            self._say(awaits=awaits, is_pressing=is_pressing)

    def end(self) -> None:
        """Stops taking part in the secure sum, and withdraws from it unless our key is already
        revealed."""
        if not self._is_over and self._own.public and not self._own.key:
            self._say(public=b"", roster=0)
        self._is_over = True
        self._alarms.clear()
        self._parts.clear()
        self._sending.clear()

    def _say(self, **changes: object) -> None:
        """Applies `changes` to this node's status in the secure sum, and sends it
        to the neighbors."""
        self._number += 1
        row = msgspec.structs.replace(self._own, number=self._number, **changes)
        self._rows[row.node] = row
        self._tell(self._sharing(), [row])

    def _take_part(self) -> None:
        """Joins the secure sum if enough neighbors share statistics, and withdraws from it
        otherwise."""
        if self._settings.gives and not self._own.key:
            takes_part = len(self._sharing()) >= self._settings.ways
            if takes_part != bool(self._own.public):
                self._say(public=self._settings.masks.public if takes_part else b"", roster=0)

    # -- neighbors ---------------------------------------------------------------------------------

    def _sharing(self) -> list[str]:
        """Returns the connected neighbors that contribute or forward test-image statistics."""
        links = self._neighborhood.links
        return [peer for peer in self._neighborhood.ready() if links[peer].scorer]

    def met(self, link: Link) -> None:
        """Sends a newly connected neighbor the known status of every node in the secure sum."""
        if link.scorer and link.is_ready and not self._is_over:
            self._tell([link.peer], self._rows.values(), asks=True)
            self._take_part()
            self._go_on()

    def lost(self, peer: str) -> None:
        """Handles a broken outgoing connection to a neighbor."""
        self._has.pop(peer, None)
        self._sending.pop(peer, None)
        row = self._rows.get(peer)
        if self._settings.is_hub and row is not None and not row.key and not self._is_over:
            # Withdraw the lost node, or the others would wait for it. If it is alive, it rejoins.
            gone = msgspec.structs.replace(row, number=row.number + 1, public=b"", roster=0)
            self._rows[peer] = gone
            self._tell(self._sharing(), [gone])
            self._go_on()

    def hear(self, link: Link, message: Summing) -> bool:
        """Handles a neighbor's update on the secure sum.

        Returns `False` (unexpected) if that neighbor said in its handshake that it shares no
        statistics.
        """
        if not link.scorer or self._is_over:
            return bool(link.scorer)
        news = [row for row in message.rows if self._learn(row, link.peer)]
        self._has[link.peer] = {*message.held}
        under_way = self._sending.get(link.peer)
        # An answer to a request sent after the sums shows that they have arrived or are lost.
        if under_way is not None and under_way.clock < message.answers:
            del self._sending[link.peer]
        if news:
            self._tell([peer for peer in self._sharing() if peer != link.peer], news)
        if message.asks and link.is_ready:
            self._tell([link.peer], self._rows.values(), answers=message.clock)
        self._go_on()
        return True

    def _learn(self, row: Summand, sender: str) -> bool:
        """Stores a node's status in the secure sum (`row`) if it is newer, and returns whether it
        did.

        A change of a neighbor's public key is normally accepted only from that neighbor itself.
        """
        if row.node == self._core.us.node:
            self._learn_of_us(row)
            return False
        known = self._rows.get(row.node)
        if known is None:
            is_news = len(self._rows) < self._settings.most
        else:
            is_rumor = sender != row.node and row.node in self._sharing()
            is_other = is_rumor and known.public != row.public and not row.key
            is_news = row.number > known.number and not known.key and not is_other
        is_new_key = row.public and (known is None or known.public != row.public)
        if not is_news or (is_new_key and not self._settings.masks.accepts(row.public, row.node)):
            return False
        self._rows[row.node] = row
        return True

    def _learn_of_us(self, row: Summand) -> None:
        """Handles a relayed status of this node itself, which may date from before a restart.

        If it shows that this node has revealed its unmasking key, it is adopted. Otherwise it is
        overridden with a newer version where necessary.
        """
        if self._own.key:
            return
        if row.key:
            self._rows[row.node] = row
        elif row.number >= self._own.number and row != self._own:
            if row.boot != self._own.boot and row.roster:
                self._former = row
            self._number = max(self._number, row.number)
            self._say()

    def _tell(
        self,
        peers: Iterable[str],
        rows: Iterable[Summand],
        *,
        asks: bool = False,
        answers: int = 0,
    ) -> None:
        """Sends `peers` the node statuses in `rows`, and the ids of the statistics that this node
        has.

        With `asks`, it requests all their statuses in return. `answers` is the Lamport time of the
        request that this replies to, or 0.
        """
        held, queued = (*self.totals, *self._parts), list(rows)
        parts = [queued[k : k + MAX_RUMORS] for k in range(0, len(queued), MAX_RUMORS)] or [[]]
        for peer in peers:
            for part in parts:
                message = Summing(
                    clock=self._core.tick(),
                    rows=tuple(part),
                    held=held,
                    asks=asks and part is parts[-1],
                    answers=answers,
                )
                self._core.emit(Send(peer=peer, message=message))

    # -- participants ------------------------------------------------------------------------------

    def _roster(self) -> dict[str, bytes]:
        """Returns the participants of the next sum with their public keys; empty if none is due."""
        members = self._machine.members()
        gone = {row.node for row in members if row.state in ("dead", "left")}
        live = [row for row in self._rows.values() if row.node not in gone]
        waits = any(row.awaits for row in live) and not any(row.is_pressing for row in live)
        rows = [row for row in live if row.public and not row.key]
        # A member can subtract its own sums, so the others' images must still hide each other.
        covers = sorted(row.cover for row in rows)
        rows = rows if sum(covers[:-1]) >= 1 else []
        is_due = not waits and all(row.is_ready for row in rows) and len(rows) >= SUMMANDS_MIN
        return {row.node: row.public for row in rows} if is_due else {}

    def _is_complete(self, members: Collection[Member]) -> bool:
        """Returns whether every node of the overlay file has started."""
        if members:
            return all(row.boot or row.since for row in members)
        return all(link.boot is not None for link in self._neighborhood.links.values())

    def fired(self) -> None:
        if self._is_over:
            return
        self._consider()
        for alarm in self._alarms.take():
            if alarm == "again":
                self._take_part()
                self._tell(self._sharing(), self._rows.values(), asks=True)
                self._again_s = min(2 * self._again_s, AGAIN_MAX_S)
                self._alarms.put("again", self._again_s)
            elif (roster := self._roster()) and number_of(roster) == self._planned:
                self._mask(roster)
        self._go_on()

    def _mask(self, roster: Mapping[str, bytes]) -> None:
        """Commits this node's statistics to a sum among the nodes in `roster`, if it is one of
        them."""
        number, ours = number_of(roster), self._own
        is_in = roster.get(ours.node) == ours.public == self._settings.masks.public
        if is_in and self._sums and ours.roster != number:
            self._rosters[number] = roster
            if len(self._rosters) > ROSTERS_MAX:
                del self._rosters[next(iter(self._rosters))]
            self._say(roster=number)

    # -- computing the sum -------------------------------------------------------------------------

    def _go_on(self) -> None:
        """Advances the secure sum as far as possible: masks, reveals a key, adds
        up and forwards."""
        before = (*self.totals, *self._parts), self._own
        self._consider()
        roster = self._roster()
        planned = number_of(roster) if roster else 0
        if planned != self._planned:
            self._planned = planned
            self._alarms.drop("plan")
            if planned:
                self._alarms.put("plan", self._settings.wait_s)
        pending = self._made()
        self._hold(pending)
        self._give(pending)
        self._finish(self._made())
        if before != ((*self.totals, *self._parts), self._own):
            self._tell(self._sharing(), ())
            self._again_s = AGAIN_S
        for peer in self._sharing():
            self._serve(peer)

    def _made(self) -> dict[int, dict[str, Summand]]:
        """Returns the unfinished sums by id, each with the statuses of the nodes
        committed to it."""
        pending: dict[int, dict[str, Summand]] = {}
        for row in self._rows.values():
            if row.roster and row.roster not in self.totals:
                pending.setdefault(row.roster, {})[row.node] = row
        return pending

    def _hold(self, made: Mapping[int, Mapping[str, Summand]]) -> None:
        """Masks and stores this node's statistics, and drops masked statistics that no sum needs
        now.

        `made` holds the unfinished sums by id, each with the statuses of its nodes.
        """
        revealed = {
            number for number, rows in made.items() if any(row.key for row in rows.values())
        }
        needed = {part_of(number, node) for number, rows in made.items() for node in rows}
        self._parts = {
            number: part
            for number, part in self._parts.items()
            if number in needed or part.roster in revealed
        }
        ours = self._own
        number = part_of(ours.roster, ours.node)
        if number in needed and number not in self._parts and ours.roster in self._rosters:
            data = self._settings.masks.mask(self._sums, self._rosters[ours.roster])
            self._parts[number] = MaskedSums(ours.roster, ours.node, data)

    def _has_all(self, number: int, rows: Mapping[str, Summand]) -> bool:
        """Returns whether this node has the masked statistics of every participant
        in sum `number`."""
        is_whole = number_of({node: row.public for node, row in rows.items()}) == number
        return is_whole and all(part_of(number, node) in self._parts for node in rows)

    def _give(self, made: Mapping[int, Mapping[str, Summand]]) -> None:
        """Reveals the key to this node's private mask, once that is safe.

        It is safe when this node has the masked statistics of all participants in a sum, or when
        another participant has revealed its key. `made` holds the unfinished sums.
        """
        ours = self._own
        if self._former is not None and not ours.key:
            self._give_formerly(self._former, made.get(self._former.roster, {}))
            ours = self._own
        for number, rows in made.items():
            if ours.key or number not in self._rosters:
                continue
            is_revealed = any(row.key for row in rows.values())
            if is_revealed or (ours.roster == number and self._has_all(number, rows)):
                key = self._settings.masks.key(self._rosters[number])
                self._say(roster=number, key=key)
                self._hold(self._made())
                return

    def _give_formerly(self, former: Summand, rows: Mapping[str, Summand]) -> None:
        """Reveals the unmasking key from before this node restarted, if a sum still needs it.

        `former` is this node's status from then, and `rows` holds those of the other participants.
        """
        roster = {row.node: row.public for row in (*rows.values(), former)}
        if any(row.key for row in rows.values()) and number_of(roster) == former.roster:
            key = self._settings.masks.key(roster, former.boot)
            fields = {name: getattr(former, name) for name in ("boot", "public", "roster")}
            self._say(**fields, key=key)

    def _finish(self, made: Mapping[int, Mapping[str, Summand]]) -> None:
        """Unmasks the total of each sum in `made` for which all masked statistics and keys are
        here."""
        for number, rows in made.items():
            if all(row.key for row in rows.values()) and self._has_all(number, rows):
                parts = [(self._parts[part_of(number, n)].data, row.key) for n, row in rows.items()]
                self._add(number, rows, self._settings.masks.total(parts))

    def _add(self, number: int, nodes: Iterable[str], data: bytes) -> None:
        self.totals[number] = Total(nodes=tuple(sorted(nodes)), data=data)
        for node in nodes:
            self._parts.pop(part_of(number, node), None)
        self._core.log(schema.StatisticsShared(nodes=len(self.totals[number].nodes)))

    # -- sending and receiving sums ----------------------------------------------------------------

    def _wanted(self) -> dict[int, tuple[int, str]]:
        """Returns the masked statistics and totals that this node lacks, by their ids.

        Each value is the id of the sum and the node whose statistics are missing, or "" for a
        total.
        """
        wanted = {}
        for number, rows in self._made().items():
            publics = {node: row.public for node, row in rows.items()}
            if all(row.key for row in rows.values()) and number_of(publics) == number:
                wanted[number] = number, ""
            for node in rows:
                part = part_of(number, node)
                if part not in self._parts:
                    wanted[part] = number, node
        return wanted

    def take(self, arrival: Arrival) -> None:
        """Stores masked statistics or a finished total from a neighbor, if this node still needs
        them."""
        self._has.setdefault(arrival.peer, set()).add(arrival.number)
        roster, node = self._wanted().get(arrival.number, (0, ""))
        if not roster or self._is_over:
            return
        if node:
            self._parts[arrival.number] = MaskedSums(roster, node, arrival.data)
            self._tell([peer for peer in self._sharing() if peer != arrival.peer], ())
        else:
            self._add(roster, self._made()[roster], self._settings.masks.learn(arrival.data))
            self._tell(self._sharing(), ())
        self._go_on()

    def _serve(self, peer: str) -> None:
        """Sends `peer` one total or set of masked statistics that it lacks, unless one is under
        way."""
        has = self._has.get(peer)
        if peer in self._sending or has is None:  # its holdings are not known yet
            return
        over = {part_of(number, node) for number in has for node in self._nodes_of(number)}
        for number in (*self.totals, *self._parts):
            if number not in has and number not in over:
                sums = self.totals.get(number) or self._parts[number]
                parcel = Parcel(purpose="sums", number=number, data=sums.data)
                exchange = self._exchanges.send(peer, (), round=0, parcel=parcel)
                self._sending[peer] = Sending(exchange, number, self._core.clock)
                return

    def _nodes_of(self, number: int) -> Collection[str]:
        """Returns the nodes known to take part in the sum with the id `number`."""
        return [node for node, row in self._rows.items() if row.roster == number]

    def answered(self, out: Outgoing) -> None:
        """Handles a neighbor's acknowledgment of statistics sent to it, and sends the next it
        lacks."""
        under_way = self._sending.get(out.peer)
        if under_way is not None and under_way.exchange == out.exchange:
            del self._sending[out.peer]
            self._has.setdefault(out.peer, set()).add(under_way.number)
            self._serve(out.peer)

    def held_bytes(self) -> int:
        """Returns the size in bytes of the masked statistics in memory, not counting finished
        totals."""
        return sum(len(part.data) for part in self._parts.values())

    def validate(self) -> None:
        nodes = [node for total in self.totals.values() for node in total.nodes]
        assert len(nodes) == len({*nodes}), "a node is in two totals"
        assert all(len(total.nodes) >= SUMMANDS_MIN for total in self.totals.values())


def number_of(roster: Mapping[str, bytes]) -> int:
    """Returns the id of a secure sum: a hash of its participants' node ids and public keys."""
    fields = [part for node, public in sorted(roster.items()) for part in (node.encode(), public)]
    return _hashed(fields)


def part_of(roster: int, node: str) -> int:
    """Returns the id of the masked statistics of `node` in the secure sum with the id `roster`."""
    return _hashed([roster.to_bytes(8), node.encode()])


def _hashed(parts: Iterable[bytes]) -> int:
    """Hashes byte strings to a positive integer below 2**62, the limit for numbers in messages."""
    digest = blake2b(digest_size=8)
    for part in parts:
        digest.update(len(part).to_bytes(4) + part)
    return int.from_bytes(digest.digest()) % (2**62 - 1) + 1


# Mixins that add the common sum to the machine of any role.
#
# A node computes its own sums while it waits for its peers; the rest runs beside the training. A
# coordinator contributes nothing, but forwards its workers' messages and learns the total.


class Remembered(msgspec.Struct, frozen=True, kw_only=True):
    """Decodes only the secure sum's part of the protocol state that a checkpoint holds."""

    common: SumState = SumState()


class Sharing(Machine):
    """A mixin that adds the secure sum of test-image statistics to a node's state machine.

    It passes the sum's events to a `CommonSum`, and all other events to the class that it extends.
    """

    __slots__ = ()

    _common: CommonSum

    def share(self) -> None:
        """Sets up the secure sum, restoring any saved state. Call it right
        after the constructor."""
        settings = self._core.settings
        assert settings.common is not None, "statistics are not shared"
        parts = self._neighborhood, self._exchanges
        self._common = CommonSum(self._core, settings.common, *parts, self)
        if settings.state:
            self._common.recall(decoded(settings.state, Remembered).common)

    @property
    def is_past_half(self) -> bool:
        settings, used_s = self._core.settings, self.used_s(self._core.now)
        return 2 * self._iterations >= settings.iterations or 2 * used_s >= settings.limit_s

    def totals(self) -> tuple[do.Total, ...]:
        return tuple(self._common.totals.values())

    def _gather(self) -> None:
        self._common.start()
        if self._common.is_describing:
            self._core.emit(do.Describe())
        super()._gather()  # type: ignore[safe-super]

    def _work_done(self, event: ev.Event) -> None:
        if isinstance(event, ev.Described):
            self._common.begin(event.sums)
            self._described()
        else:
            super()._work_done(event)  # type: ignore[safe-super]

    def _described(self) -> None:
        """Called when this node's test-image statistics are computed, to resume
        work that waited."""

    def _timer(self, name: str) -> None:
        if name == SUM_TIMER:
            self._common.fired()
        else:
            super()._timer(name)  # type: ignore[safe-super]

    # -- peers -------------------------------------------------------------------------------------

    def _called(self, link: Link) -> None:
        super()._called(link)
        self._common.met(link)

    def _welcomed(self, link: Link) -> None:
        super()._welcomed(link)
        self._common.met(link)

    def _lost(self, peer: str) -> None:
        super()._lost(peer)
        self._common.lost(peer)

    def _hear(self, link: Link, message: Message) -> bool:
        if isinstance(message, Summing):
            return self._common.hear(link, message)
        return super()._hear(link, message)

    def _unwanted(self, arrival: Arrival) -> str:
        return "" if arrival.purpose == "sums" else super()._unwanted(arrival)

    def _take(self, arrival: Arrival, link: Link) -> None:
        if arrival.purpose == "sums":
            self._common.take(arrival)
        else:
            super()._take(arrival, link)  # type: ignore[safe-super]

    def _accepted(self, out: Outgoing) -> None:
        if out.purpose == "sums":
            self._common.answered(out)
        else:
            super()._accepted(out)

    def _returned(self, out: Outgoing, reason: str) -> None:
        if out.purpose == "sums":
            self._common.answered(out)
        else:
            super()._returned(out, reason)

    # -- the end -----------------------------------------------------------------------------------

    def _let_go(self) -> None:
        super()._let_go()
        self._common.end()

    def _held_bytes(self) -> int:
        return super()._held_bytes() + self._common.held_bytes()

    def _remembered(self, state: bytes) -> bytes:
        """Returns the encoded checkpoint state `state`, with the progress of the
        secure sum added."""
        fields = msgspec.msgpack.decode(state)
        return msgspec.msgpack.encode({**fields, "common": self._common.known})

    def validate(self) -> None:
        super().validate()
        self._common.validate()


class SharingPeer(Sharing, PeerMachine):
    """A gossip node that takes part in the secure sum of test-image statistics.

    It starts training only after it has computed its own statistics.
    """

    __slots__ = ("_begins",)

    _begins: bool
    """Whether training is ready to start and waits only for the node's own sums."""

    def _begin(self) -> None:
        self._begins = self._common.is_describing
        if not self._begins:
            super()._begin()

    def _described(self) -> None:
        if self._begins and self.phase is Phase.GATHERING:
            self._begin()

    def _gather(self) -> None:
        self._begins = False
        super()._gather()

    def _state(self) -> bytes:
        return self._remembered(super()._state())


class SharingInStar(Sharing):
    """A mixin that lets a coordinator or worker take part in the secure sum of test statistics."""

    __slots__ = ()

    def admit(self, link: Link, chunk: Chunk) -> int:
        common = self._core.settings.common
        if chunk.purpose != "sums" or common is None:
            size: int = super().admit(link, chunk)  # type: ignore[misc]
            return size
        return check_header(link.peer, chunk, Expected("sums", [()], common.bytes))

    def _go_on(self) -> None:
        """Continues as usual, except while this node is still computing
        its test-image statistics."""
        if not self._common.is_describing:
            super()._go_on()

    def _described(self) -> None:
        if self.phase is Phase.GATHERING:
            self._go_on()

    def _state(self) -> bytes:
        """Returns the protocol state for a checkpoint.

        Only the coordinator includes the secure sum's progress; workers fetch it again after a
        restart.
        """
        state, common = super()._state(), self._core.settings.common
        return self._remembered(state) if common is not None and common.is_hub else state


@cache
def _sharing_kind(kind: type[Machine]) -> Any:
    mixin = SharingPeer if issubclass(kind, PeerMachine) else SharingInStar
    return type(f"Sharing{kind.__name__}", (mixin, kind), {"__slots__": ()})


def sharing(kind: type[Machine], settings: NodeSettings) -> Machine:
    """Creates a state machine of class `kind` that also securely sums test-image statistics."""
    cls: Any = SharingPeer if kind is PeerMachine else _sharing_kind(kind)
    machine: Sharing = cls(settings)
    machine.share()
    return machine
