"""The health of a node, its links and its waits, as snapshots that other threads may read.

The loop publishes a `Health` about once a second. Totals are counted from log records, so they
never decrease when peers leave.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final, Literal

import msgspec

from p2pgan.protocol.instructions import Record
from p2pgan.protocol.phases import Phase
from p2pgan.protocol.statistics import PeerMachineStatistics
from p2pgan.protocol.vectors.gate import reason_of
from p2pgan.record.schema import LinkChanged
from p2pgan.text.wording import duration_text, names_text
from p2pgan.views.terminal.sentences import way_in_words

ONE_WAY_S: Final = 5.0
"""The delay before a one-way link is reported: longer than opening a reverse circuit takes."""

NO_WAY_S: Final = 30.0
"""Delay before a missing link is reported; nodes are started by hand, one by one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LinkOutage:
    """A lasting outage of the link to a neighbor, in one direction or in both."""

    is_one_way: bool
    """Whether one direction still works, so that one node sends but receives nothing."""
    text: str


class Reach:
    """Tracks how each neighbor is reached (directly, by a detour, or not at all).

    It finds the changes that are worth logging. A link that is direct in both directions is the
    default, and an outage counts only after it has lasted for some seconds.
    """

    def __init__(self) -> None:
        self._since_s: dict[str, tuple[int, float]] = {}
        """The number of working directions of each link, and the time when it last changed."""
        self._told: dict[str, LinkChanged] = {}
        self.gaps: list[LinkOutage] = []

    def look(self, links: Mapping[str, LinkChanged], now: float) -> list[LinkChanged]:
        """Returns the links whose route has changed and should be logged.

        It also lists the lasting outages in `self.gaps`.

        Args:
            links: the current route to each neighbor that should be connected, by its id.
        """
        for peer in self._since_s.keys() - links.keys():
            del self._since_s[peer]
        self.gaps, news = [], []
        for link, ways in self._lasting(links, now):
            if ways < 2:
                self.gaps.append(LinkOutage(is_one_way=ways == 1, text=way_in_words(link)))
            usual = LinkChanged(peer=link.peer, outward="direct", inward="direct")
            if _ways(link) != _ways(self._told.get(link.peer, usual)):
                self._told[link.peer] = link
                news.append(link)
        return news

    def _lasting(
        self, links: Mapping[str, LinkChanged], now: float
    ) -> Iterator[tuple[LinkChanged, int]]:
        for peer, link in links.items():
            ways = (link.outward != "none") + (link.inward != "none")
            if peer not in self._since_s or self._since_s[peer][0] != ways:
                self._since_s[peer] = ways, now
            if now >= self._since_s[peer][1] + (NO_WAY_S, ONE_WAY_S, 0.0)[ways]:
                yield link, ways


def _ways(link: LinkChanged) -> tuple[str, str, str | None]:
    return link.outward, link.inward, link.relay


LOOP_SILENCE_S: Final = 10.0
"""Ten times the loop's longest wait; a loop that is silent for longer is stuck."""

STARTING: Final = frozenset(phase.value for phase in (Phase.IDLE, Phase.GATHERING))
ENDING: Final = frozenset(phase.value for phase in (Phase.SAVING, Phase.LEAVING, Phase.CLOSED))
"""Phases before and after a node takes part in the run."""

Standing = Literal["starting", "taking part", "ending"]


def standing(phase: str) -> Standing:
    """Classifies a phase of the node's state machine as "starting", "taking part" or "ending"."""
    if phase in STARTING:
        return "starting"
    return "ending" if phase in ENDING else "taking part"


_WINDOW_S: Final = 10.0
"""Shares are measured over at least this time, and at least `_WINDOW_ROUNDS` rounds."""

_WINDOW_ROUNDS: Final = 4

_NOTABLE_SHARE: Final = 0.25
"""Equal machines wait less than this share of their time for any one neighbor."""

_PEERS_MAX: Final = 20
"""Limits the size of a status."""

_PURPOSES: Final = {
    Phase.GATHERING: "to connect",
    Phase.SWAPPING: "to exchange networks",
    Phase.SETTLING: "to finish training",
    Phase.CONCLUDING: "to take the last step",
    Phase.CONFIRMING: "to confirm the result",
    Phase.ASSEMBLING: "to take work",
    Phase.COLLECTING: "to deliver work",
    Phase.WAITING: "to send work",
}

_IN_ROUNDS: Final = (Phase.SWAPPING, Phase.COLLECTING, Phase.WAITING)


class WaitHistory(msgspec.Struct, frozen=True, kw_only=True):
    """For whom a node waits now, and for whom it has waited in its latest rounds."""

    peers: tuple[str, ...] = ()
    purpose: str = ""
    duration_s: float = 0.0
    shares: dict[str, float] = {}
    """The share of the time in which it waited for each neighbor and for no other."""

    def current_text(self) -> str:
        peers, duration = names_text(self.peers), duration_text(self.duration_s)
        return f"has been waiting {duration} for {peers} {self.purpose}"

    @property
    def slowest(self) -> str:
        """The neighbor that holds the node back most; empty if none does so notably."""
        peer = max(self.shares, key=self.shares.__getitem__, default="")
        return peer if self.shares.get(peer, 0.0) >= _NOTABLE_SHARE else ""

    def share_text(self) -> str:
        percent = 100 * self.shares[self.slowest]
        return f"spends {percent:.0f} % of its time waiting for {names_text([self.slowest])}"

    def renamed(self, names: Mapping[str, str]) -> WaitHistory:
        """Returns a copy that calls nodes by their `names`."""
        peers = tuple(names.get(peer, peer) for peer in self.peers)
        shares = {names.get(peer, peer): share for peer, share in self.shares.items()}
        return msgspec.structs.replace(self, peers=peers, shares=shares)


class WaitMeter:
    """Adds up the waits of a node. Call `observe` whenever its machine may have moved on."""

    def __init__(self, now: float) -> None:
        self._phase, self._round = Phase.IDLE, 0
        self._peers: tuple[str, ...] = ()
        self._seen_s = self._since_s = self._window_s = now
        self._window_round = 0
        self._waited_s: defaultdict[str, float] = defaultdict(float)
        self._shares: dict[str, float] = {}

    def observe(self, phase: Phase, round: int, peers: tuple[str, ...], now: float) -> None:
        """Notes that the node waits for `peers` from now on."""
        if self._phase in (Phase.IDLE, Phase.GATHERING, Phase.PAUSED):
            self._begin_window(round, now)
        elif self._phase in _IN_ROUNDS and len(self._peers) == 1:
            self._waited_s[self._peers[0]] += now - self._seen_s
        if (phase, round) != (self._phase, self._round) or not {*peers} & {*self._peers}:
            self._since_s = now
        self._phase, self._round, self._peers, self._seen_s = phase, round, peers, now
        span_s = now - self._window_s
        if span_s >= _WINDOW_S and round >= self._window_round + _WINDOW_ROUNDS:
            longest = sorted(self._waited_s, key=self._waited_s.__getitem__)[-_PEERS_MAX:]
            self._shares = {peer: self._waited_s[peer] / span_s for peer in longest}
            self._begin_window(round, now)

    def _begin_window(self, round: int, now: float) -> None:
        self._window_s, self._window_round = now, round
        self._waited_s.clear()

    def waits(self, now: float) -> WaitHistory:
        if not self._peers:
            return WaitHistory(shares=self._shares)
        return WaitHistory(
            peers=self._peers[:_PEERS_MAX],
            purpose=_PURPOSES.get(self._phase, "to answer"),
            duration_s=now - self._since_s,
            shares=self._shares,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Entrance:
    """Whether a node encrypts its connections, and how many connection attempts it has rejected."""

    is_encrypted: bool = False
    """Whether all connections are encrypted and callers are authenticated by their keys."""
    turned_away: int = 0
    """Callers rejected for an unknown key."""


OPEN: Final = Entrance()
"""The authentication state of a node without keys."""

VECTOR: Final = "vector_"
"""Prefix shared by the kinds of all log records about vectors."""


@dataclass(frozen=True, kw_only=True)
class Health:
    """A snapshot of a node's health. Times are read from the event loop's clock."""

    at_s: float
    uptime_s: float
    statistics: PeerMachineStatistics
    records: Mapping[str, int]
    """Number of records so far, by kind."""
    vector_bytes: Mapping[str, int]
    """Bytes of vectors so far, by kind of record."""
    dropped: Mapping[str, int]
    """Number of vectors dropped so far, by reason; the set of reasons is fixed."""
    saved_s: float | None
    """Time of the latest checkpoint."""
    entrance: Entrance = OPEN
    gaps: tuple[LinkOutage, ...] = ()
    """Links that are down in at least one direction."""
    is_diverged: bool = False
    scorer: str = ""
    """Name of the scorer, which determines the names of the metrics."""
    waits: WaitHistory = field(default_factory=WaitHistory)

    def problem(self, now: float) -> str:
        """Returns the reason why the node is unhealthy, or an empty string."""
        silent_s = now - self.at_s
        if silent_s > LOOP_SILENCE_S:
            return f"the event loop has been stuck for {silent_s:.0f} s"
        if self.is_diverged:
            return "the training has diverged"
        return "the training hangs" if self.statistics.is_degraded else ""

    @property
    def standing(self) -> Standing:
        """Whether the node is starting, taking part in the run, or ending."""
        return standing(self.statistics.phase)


Watcher = Callable[[Health], None]
"""A callback for health snapshots. It runs in the loop's thread: it must be quick, not raise."""


@dataclass(slots=True)
class Observed:
    """Running totals over a node's log records, from which health snapshots are made.

    Only the event loop's thread may use it.
    """

    records: Counter[str] = field(default_factory=Counter)
    vector_bytes: Counter[str] = field(default_factory=Counter)
    dropped: Counter[str] = field(default_factory=Counter)
    saved_s: float | None = None
    is_diverged: bool = False
    refused: dict[str, str] = field(default_factory=dict)
    """How each node differs with which a handshake has failed, until it joins."""

    def note(self, record: Record, now: float) -> None:
        self.records[record.kind] += 1
        if record.kind.startswith(VECTOR):
            self.vector_bytes[record.kind] += record.fields.get("bytes") or 0
            if record.kind == "vector_dropped":
                self.dropped[reason_of(record.fields["reason"])] += 1
        elif record.kind == "peer_refused" and record.fields.get("detail"):
            self.refused[record.fields["peer"]] = record.fields["detail"]
        elif record.kind == "peer_joined":
            self.refused.pop(record.fields["peer"], None)
        elif record.kind == "checkpoint_saved":
            self.saved_s = now
        elif record.kind == "round_finished":
            self.is_diverged = record.fields.get("loss_g") == math.inf
        elif record.kind == "scores" and record.fields.get("samples"):
            fid = record.fields.get("fid")
            self.is_diverged = fid is None or not math.isfinite(fid)

    def health(
        self,
        statistics: PeerMachineStatistics,
        entrance: Entrance = OPEN,
        *,
        now: float,
        begun_s: float,
    ) -> Health:
        """Returns an immutable health snapshot made of these totals and the given statistics.

        Args:
            entrance: the node's encryption status and its count of rejected connections.
            begun_s: the time at which the event loop started, on the same clock as `now`.
        """
        return Health(
            at_s=now,
            uptime_s=now - begun_s,
            statistics=statistics,
            records=dict(self.records),
            vector_bytes=dict(self.vector_bytes),
            dropped=dict(self.dropped),
            saved_s=self.saved_s,
            entrance=entrance,
            is_diverged=self.is_diverged,
        )
