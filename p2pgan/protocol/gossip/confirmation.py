"""After the last step, the nodes confirm to each other which generator they have saved.

A node *votes* for its generator if a majority of the run's members took its last step, and does so
only after saving it. The nodes gossip who has voted alike. A generator is the group's result once
more than half of the members have voted for it. Until then, no node changes its vote, even across
restarts, so no two generators can become the result, whatever crashes and partitions there are.
Newcomers are members while they live, so this holds only if all nodes know of the same newcomers.

After the exact mean, all nodes vote at once. Other last steps may leave them with different
generators, so there they tell who is *ready*, and only the first of those votes for its own.

A node without a vote follows a neighbor that has one, and fetches its generator if that differs. A
node also gives up its vote for a generator that is the result already. After the exact mean it does
so only when it is started again, since one neighbor's word must not replace a guarded mean.

A node saves once more before it says that it is sure, so that a kill cannot take that back. It then
stays while further votes keep arriving, so that it can tell how many nodes hold the result.

The votes also tell which nodes are missing from the result. Only its neighbors see that a node
never came, has left, or is out of line. They say so when their training ends, and the others pass
it on. No report counts against a node that has a share in the last mean. So do the sites'
verdicts on the generator (`SiteVerdicts`).
"""

import math
import zlib
from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Final, Literal, get_args

from msgspec.structs import replace

from p2pgan.protocol.checkpoints import Vote
from p2pgan.protocol.core import Core
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.gossip.contacts import Contacts
from p2pgan.protocol.gossip.verdicts import SiteVerdicts
from p2pgan.protocol.instructions import Send
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.messages import MAX_MISSING, MAX_SECONDS, Confirm, Member, Missing
from p2pgan.protocol.settings import LastStepSettings
from p2pgan.protocol.vectors.exchanges import Exchanges, Parcel
from p2pgan.record import schema
from p2pgan.record.absences import Absences, is_majority, missing_from
from p2pgan.record.schema import MissingReason

_REASONS: Final[tuple[MissingReason, ...]] = get_args(MissingReason)
"""The mildest comes first. It holds if reports differ, since any one link may have failed."""


class MissingNodes:
    """What one node knows of the missing nodes, by itself and from others."""

    def __init__(self, neighbors: Iterable[str]) -> None:
        self.absences = Absences(neighbors)
        """Takes the node's records since its start."""
        self.in_mean: Collection[str] = ()
        """The nodes that have a share in the last mean, if those are known."""
        self._reasons: dict[str, MissingReason] = {}
        self._final: Missing | None = None

    def look(self, met: Collection[str], left_out: Iterable[str]) -> bool:
        """Adds what the node has seen, given whom it has ever `met`. Returns if that is news."""
        codes = {(node, one.code) for one in self.absences.problems() for node in one.nodes}
        codes -= {(node, "absent") for node in met}
        seen = {node: reason for reason in _REASONS for node, code in codes if code == reason}
        for node in left_out:
            seen[node] = "left_out"
        return self.hear(seen.items())

    def hear(self, reports: Iterable[tuple[str, MissingReason]]) -> bool:
        """Adds some reports, and returns whether they change the list."""
        before = self.listed()
        for node, reason in reports:
            self._reasons[node] = min(reason, self._reasons.get(node, reason), key=_REASONS.index)
        return self.listed() != before

    def settle(self, missing: Missing) -> None:
        """Takes the list of a finished result, which no later meeting changes."""
        self._final = missing

    def listed(self, holders: Collection[str] = ()) -> Missing:
        """Returns the gravest cases. Of the result's `holders`, only one left out is missing."""
        if self._final is not None:
            return self._final
        missing = missing_from(self.in_mean, self._reasons, holders)
        cases = sorted(missing.items(), key=lambda case: (-_REASONS.index(case[1]), case[0]))
        return tuple(cases[:MAX_MISSING])

    def __bool__(self) -> bool:
        return bool(self._reasons or self._final)


_ASK_S: Final = 2.0
"""The interval at which a node asks its neighbors for their state. They answer at once."""

_LINGER_S: Final = 2 * _ASK_S
"""For how long a node that is sure waits for one more vote."""

_VOTED: Final = ("voted", "sure")

_SENDINGS_MAX: Final = 6
"""How often a node sends its generator to one neighbor. A single lost chunk spoils a sending."""

_NAMES_LOGGED: Final = 100


class Confirmation:
    """One node's part in confirming the result. Call `advance` after every event, from `begin`."""

    def __init__(
        self,
        core: Core,
        settings: LastStepSettings,
        neighborhood: Neighborhood,
        exchanges: Exchanges,
        awaited: Iterable[str],
    ) -> None:
        """`awaited` are the neighbors that the node should meet."""
        self._missing = MissingNodes(awaited)
        core.on_record = self._missing.absences.add
        self._core, self._settings = core, settings
        self._neighborhood, self._exchanges = neighborhood, exchanges
        self._contacts = Contacts(core, neighborhood)
        self.rows: Callable[[], Sequence[Member]] = tuple
        """Returns the table of members, in which nodes that join the run appear."""
        self.verdicts = SiteVerdicts(core)
        self.iterations = 0
        """The iterations behind the node's generator."""
        self.has_vote = self.is_fetched = self._is_ready = False
        self._has_fetched = False
        """Whether it has fetched a generator since its start, which it does only once."""
        self.is_again = False
        """Whether the node has been started again, on which it may give up its vote."""
        self.arrival: Arrival | None = None
        """The generator that the node has fetched, until it is adopted."""
        self._members: list[str] = []
        self._newcomers: set[str] = set()
        self._holders = 0
        """A bit for each of `_members` that has voted as this node has, or is ready as it is."""
        self._own = self._told = Confirm(clock=0, state="busy")
        self._heard: dict[str, Confirm] = {}
        self._heard_s: dict[str, float] = {}
        self._sendings = Counter[str]()
        self._sent_s: dict[str, float] = {}
        self._began_s = self._asked_s = self._told_s = math.inf
        self._busy_s = 0.0
        """When some node was last known to be on its way to a vote."""
        self._counted_s = -math.inf
        """When the node last heard of a further holder."""
        self._is_whole = self._is_recalled = False
        self._certainty: Literal["unsaved", "saving", "saved"] = "unsaved"
        """How far the checkpoint is that says that the node is sure."""
        self._failing_since_s = math.inf
        self._retry_s: float | None = None
        """When the node tries again to save a vote that it could not."""

    # -- the missing nodes -------------------------------------------------------------------------

    def resume(self, iterations: int) -> None:
        """Awaits the neighbors that the node has met before its checkpoint."""
        self._missing.absences.resume(self._exchanges.met, iterations)

    def report_missing(self, left_out: Iterable[str] = ()) -> None:
        """Tells the neighbors whom this node misses, and whom it keeps out of the last mean."""
        if self._missing.look(self._exchanges.met, left_out):
            self._tell_all()

    def _hear_missing(self, reports: Missing) -> None:
        if self._missing.hear(one for one in reports if self._is_of_run(one[0])):
            self._tell_all()

    def _is_of_run(self, node: str) -> bool:
        return node in self._settings.around or any(row.node == node for row in self.rows())

    @property
    def missing(self) -> Missing:
        return self._missing.listed(self.holders) if self._missing else ()

    # -- the votes ---------------------------------------------------------------------------------

    def concluded(self, participants: int, in_mean: Collection[str] = ()) -> None:
        """Notes the end of a last step that so many nodes have taken."""
        self._missing.in_mean = in_mean
        self._update_members()
        is_valid = is_majority(participants, len(self._members))
        self._is_whole = participants == len(self._members) and self._settings.result != "first"
        self._is_ready = is_valid and self._follows_one_node
        self.has_vote = is_valid and not self._is_ready

    @property
    def _follows_one_node(self) -> bool:
        return self._settings.result == "first"

    @property
    def _are_most(self) -> bool:
        return is_majority(self._holders.bit_count(), len(self._members))

    @property
    def _are_all(self) -> bool:
        return self._holders.bit_count() == len(self._members)

    @property
    def is_sure(self) -> bool:
        """Whether the node's generator is the group's result."""
        return self.has_vote and self._are_most

    @property
    def is_unasked(self) -> bool:
        """Whether the node has resumed with the result of all, and nobody is left to confirm it."""
        votes = (one.fingerprint for one in self._heard.values() if one.state in _VOTED)
        is_undisputed = all(vote == self._own.fingerprint for vote in votes)
        is_open = self._is_recalled and self.has_vote and not self.is_sure
        return is_open and self._is_whole and is_undisputed

    @property
    def holders(self) -> list[str]:
        bits = reversed(f"{self._holders:b}")
        return [node for node, bit in zip(self._members, bits, strict=False) if bit == "1"]

    def saved(self, length: tuple[int, float]) -> Vote:
        """Returns the vote for a checkpoint. It holds only for a run of this `length`."""
        return Vote(
            length=length,
            holders=self.holders,
            is_fetched=self.is_fetched,
            missing=self.missing,
            is_whole=self._is_whole,
        )

    def recall(self, vote: Vote) -> None:
        """Restores the vote of an earlier start, with the nodes that were known to share it."""
        self.has_vote, self.is_fetched = True, vote.is_fetched
        self._is_whole, self._is_recalled = vote.is_whole, True
        self._update_members(vote.holders)
        self._certainty = "saved" if self.is_sure else "unsaved"
        if self.is_sure or self.is_fetched:
            self._missing.settle(vote.missing)
        else:
            self._missing.hear(vote.missing)

    def _living_newcomers(self) -> set[str]:
        living = (row.node for row in self.rows() if row.state in ("alive", "suspect"))
        return {node for node in living if node not in self._settings.around}

    def _update_members(self, holders: Iterable[str] = ()) -> None:
        """Follows the nodes that join and leave, and counts `holders` among those that agree."""
        known, self._newcomers = {*self.holders, *holders}, self._living_newcomers()
        founders = self._settings.voters or self._settings.around
        self._members = sorted({*founders, *self._newcomers, *known})
        self._holders = sum(1 << bisect_left(self._members, node) for node in known)
        roster = zlib.crc32("\n".join(self._members).encode())
        self._own = replace(self._own, roster=roster)

    def begin(self, fingerprint: str | None) -> None:
        """Takes part with the generator that was just saved; `None` if that has failed."""
        now, self._retry_s = self._core.now, None
        if self._certainty == "saving":  # its vote is on the disk in any case
            self._certainty = "saved"
            return
        if fingerprint is None and (self.has_vote or self._is_ready):
            self._failing_since_s = min(self._failing_since_s, now)
            if now < self._failing_since_s + self._settings.silence_s:
                self._retry_s = now + _ASK_S
                return
        self.has_vote &= fingerprint is not None
        self._is_ready &= fingerprint is not None
        self._holders *= self.has_vote
        self._update_members([self._core.us.node] * (self.has_vote or self._is_ready))
        is_named = fingerprint and self._settings.result != "near"
        self._own = replace(self._own, fingerprint=fingerprint if is_named else "")
        self._began_s = self._busy_s = self._counted_s = now
        self._asked_s = self._told_s = -math.inf

    # -- events ------------------------------------------------------------------------------------

    def hear(self, peer: str, message: Confirm, *, answers: bool) -> None:
        """Takes a neighbor's state. A node that is paused or stuck gives no `answers`."""
        if peer not in self._heard or message.clock > self._heard[peer].clock:
            self._heard[peer] = message
        self._heard_s[peer] = self._core.now
        self._contacts.hear(peer, message.reach)
        self._busy_s = max(self._busy_s, self._core.now - message.idle_s)
        if message.missing and answers:
            self._hear_missing(message.missing)
        if message.asks and answers and peer in self._neighborhood.ready():
            self._tell(peer)

    def welcomed(self, peer: str) -> None:
        self._heard.pop(peer, None)
        self._sendings.pop(peer, None)
        self._heard_s[peer] = self._core.now

    def unwanted(self, arrival: Arrival) -> str:
        return "" if arrival.peer == self._own.source else "not_asked"

    def take(self, arrival: Arrival) -> None:
        """Keeps a fetched generator, which the node loads next."""
        self.arrival, self._own = arrival, replace(self._own, state="busy", source="")
        if not self._is_ready and arrival.peer in self._heard:
            self._missing.settle(self._heard[arrival.peer].missing)

    def adopted(self, round: int) -> None:
        """Notes that the fetched generator is loaded. The node votes for it once it is saved."""
        assert self.arrival is not None
        self._exchanges.mixed(self.arrival, weight=1.0, round=round)
        self.arrival, self.is_fetched, self._has_fetched = None, not self._is_ready, True
        self._vote()

    def _vote(self) -> None:
        self.has_vote, self._is_ready, self._holders = True, False, 0
        self._certainty, self._is_whole = "unsaved", False
        self._own = replace(self._own, state="busy")

    def let_go(self, reason: str) -> None:
        if self.arrival is not None:
            self._exchanges.discard((self.arrival,), reason)
            self.arrival = None

    def held_bytes(self) -> int:
        return len(self.arrival.data) if self.arrival is not None else 0

    # -- the step ----------------------------------------------------------------------------------

    def advance(self, round: int) -> Literal["wait", "save", "end"]:
        """Does what has become possible, and returns what the node should do next."""
        now, settings = self._core.now, self._settings
        if self._retry_s is not None:
            return "save" if now >= self._retry_s else "wait"
        known = self._holders
        for peer, message in self._heard.items():
            self._count(peer, message)
        if self._holders != known:
            self._counted_s = now
        if self.is_sure and self._certainty == "unsaved":
            self._certainty = "saving"
            return "save"
        if not self.is_sure and self._contacts.widen(self._present()):
            self._asked_s, self._busy_s = -math.inf, now
        present = self._present()
        source = self._source(present)
        if self._may_vote(source):
            self._vote()
            return "save"
        holders = self._holders.to_bytes(-(-len(self._members) // 8), "little")
        self._own = replace(self._own, state=self._state(source), source=source, holders=holders)
        self._own = self.verdicts.told(self._own, self._members)
        served = [peer for peer in present if self._serves(peer, round)]
        if source or served:
            self._busy_s = now
        self._keep_in_touch()
        if self.is_sure:
            # A far site may still be checking the generator, and its verdict must reach all.
            checked_s = self._busy_s + settings.silence_s if self.verdicts else -math.inf
            until_s = max(self._counted_s + _LINGER_S, checked_s)
            is_counting = present and not self._are_all and now < until_s
            is_over = not (served or is_counting or any(map(self._needs_us, present)))
        else:
            is_unaided = not (present or self.has_vote or self._is_ready)
            is_over = is_unaided or now >= self._busy_s + settings.silence_s
        return "end" if is_over or now >= self._began_s + settings.limit_s else "wait"

    def _state(self, source: str) -> Literal["wants", "ready", "voted", "sure"]:
        if self.has_vote and not source:
            return "sure" if self.is_sure else "voted"
        return "ready" if self._is_ready and not source else "wants"

    def _may_vote(self, source: str) -> bool:
        """Returns whether a node without a vote should now vote for the generator that it holds."""
        if self.has_vote or not self._own.fingerprint:
            return False
        if source:
            return self._heard[source].fingerprint == self._own.fingerprint
        # The first node gives the others time to become ready, so that no second one votes.
        is_quiet = self._core.now >= self._busy_s + self._settings.silence_s / 2
        is_due = self._are_all or (is_quiet and self._are_most)
        return self._is_ready and is_due and self.holders[0] == self._core.us.node

    def _count(self, peer: str, message: Confirm) -> None:
        if self.has_vote:
            is_alike = message.state in _VOTED and message.fingerprint == self._own.fingerprint
        else:
            is_alike = self._is_ready and message.state == "ready"
        is_counted = is_alike and message.roster == self._own.roster
        self.verdicts.hear(message, self._members if is_counted else ())
        if is_counted:
            everybody = (1 << len(self._members)) - 1
            self._holders |= int.from_bytes(message.holders, "little") & everybody
        elif is_alike and peer in self._members:
            self._holders |= 1 << self._members.index(peer)

    def _present(self) -> list[str]:
        """Returns the connected neighbors that answer, or with which a transfer is under way."""
        since_s = self._core.now - self._settings.silence_s
        return [
            peer
            for peer in self._contacts.ready()
            if max(self._heard_s.get(peer, 0.0), self._began_s) > since_s
            or self._contacts.since_s(peer) > since_s
            or self._exchanges.moved_s(peer) > since_s
            or self._exchanges.is_moving(peer)
        ]

    def _source(self, present: Collection[str]) -> str:
        """Returns the neighbor whose generator this node should fetch, if there is one."""
        may_yield = (self.is_again or self._follows_one_node) and not self.is_sure
        if self._has_fetched or (self.has_vote and not may_yield):
            return ""
        heard = {peer: self._heard[peer] for peer in present if peer in self._heard}
        others = [peer for peer, one in heard.items() if one.fingerprint != self._own.fingerprint]
        candidates = others if self.has_vote else heard
        sure = [peer for peer in candidates if heard[peer].state == "sure"]
        voted = [peer for peer in candidates if heard[peer].state == "voted" and not self.has_vote]
        best = sure or voted
        return self._own.source if self._own.source in best else next(iter(best), "")

    def _serves(self, peer: str, round: int) -> bool:
        """Sends the generator to a neighbor that wants it, and returns whether it is on its way."""
        message = self._heard.get(peer)
        if not (self.has_vote and message and message.source == self._core.us.node):
            return False
        if peer in self._sent_s and self._exchanges.is_moving(peer, self._sent_s[peer]):
            return True
        if self._sendings[peer] == _SENDINGS_MAX:
            return False
        self._sendings[peer] += 1
        self._sent_s[peer] = self._core.now
        self._exchanges.send(
            peer, ("G",), round=round, parcel=Parcel(purpose="result", number=self.iterations)
        )
        return True

    def _needs_us(self, peer: str) -> bool:
        """Returns whether a neighbor has yet to learn the result or our vote from us."""
        message = self._heard.get(peer)
        if message is not None and message.state in _VOTED:
            is_alike = message.fingerprint == self._own.fingerprint
            if message.state == "voted":
                return is_alike or self._follows_one_node
            # A vote that is queued behind networks would be lost if the node left now.
            return is_alike and self._exchanges.owes(peer) and self._lacks_our_vote(message)
        return self._sendings[peer] < _SENDINGS_MAX

    def _lacks_our_vote(self, message: Confirm) -> bool:
        ours = 1 << bisect_left(self._members, self._core.us.node)
        known = int.from_bytes(message.holders, "little")
        return message.roster == self._own.roster and not known & ours

    def _keep_in_touch(self) -> None:
        """Tells the neighbors at once of a new state or a full count, and else once in a round."""
        now, own, told = self._core.now, self._own, self._told
        is_due = now >= self._asked_s + _ASK_S
        is_urgent = (own.state, own.source, own.leaks) != (told.state, told.source, told.leaks)
        is_urgent |= self._are_all and own.holders != told.holders
        if is_due or is_urgent or (own != told and now >= self._told_s + self._settings.round_s):
            self._tell_all(asks=is_due)
            self._told, self._told_s = own, now
        if is_due:
            self._asked_s = now
            if self._living_newcomers() != self._newcomers:
                self._update_members()

    def _tell_all(self, *, asks: bool = False) -> None:
        for peer in self._contacts.ready():
            self._tell(peer, asks=asks)

    def _tell(self, peer: str, *, asks: bool = False) -> None:
        is_busy = self._own.state == "busy"
        idle_s = 0.0 if is_busy else min(self._core.now - self._busy_s, MAX_SECONDS)
        message = replace(self._own, clock=self._core.tick(), asks=asks, idle_s=idle_s)
        message = replace(message, missing=self.missing, reach=self._contacts.reach)
        self._core.emit(Send(peer=peer, message=message))

    # -- the end -----------------------------------------------------------------------------------

    def record(self) -> None:
        """Logs which generator the node holds, and who is known to hold it too."""
        holders = self.holders if self.has_vote else []
        body = schema.Confirmed(
            fingerprint=self._own.fingerprint or None,
            holders=len(holders),
            members=len(self._members),
            nodes=holders[:_NAMES_LOGGED],
            is_unasked=self.is_unasked or None,
            is_fetched=self.is_fetched or None,
            missing=dict(self.missing if self.is_sure else ()) or None,
        )
        self._core.log(body)

    def waits_for(self) -> list[str]:
        if source := self._own.source:
            return [source]
        if self.is_sure:
            return [*filter(self._needs_us, self._present())]
        return [*{*self._members} - {*self.holders, self._core.us.node}]
