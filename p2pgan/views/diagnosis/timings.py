"""Measures the time of each node and link in one pass over a log.

Times are seconds since the run's start, on the clock of the node that wrote the record, and clocks
need not agree.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from p2pgan.record import schema
from p2pgan.record.history import figure_in
from p2pgan.record.order import RecordClock
from p2pgan.record.presence import Span
from p2pgan.record.schema import Record
from p2pgan.types import COORDINATOR


def united(spans: Iterable[Span]) -> list[Span]:
    """Returns the same time as sorted spans that do not overlap."""
    result: list[Span] = []
    for from_s, to_s in sorted(spans):
        if result and from_s <= result[-1][1]:
            result[-1] = result[-1][0], max(result[-1][1], to_s)
        elif from_s < to_s:
            result.append((from_s, to_s))
    return result


def length_s(spans: Iterable[Span]) -> float:
    return sum(to_s - from_s for from_s, to_s in united(spans))


def common(some: Iterable[Span], others: Iterable[Span]) -> list[Span]:
    """Returns the time that lies in both."""
    ours, theirs, shared = united(some), united(others), []
    while ours and theirs:
        one, other = ours[-1], theirs[-1]
        shared.append((max(one[0], other[0]), min(one[1], other[1])))
        (ours if one > other else theirs).pop()  # the later one overlaps nothing else
    return united(shared)


def without(spans: Iterable[Span], holes: Iterable[Span]) -> list[Span]:
    ends = [float("-inf"), *(end for hole in united(holes) for end in hole), float("inf")]
    return common(spans, zip(ends[::2], ends[1::2], strict=True))


STALL_ROUNDS: Final = 8
STALL_S: Final = 5.0
"""A node has stood still if a round takes so many of its usual ones, and at least this long."""

_SAMPLES_MAX: Final = 64
"""The most timed transfers of a link. Beyond it, every second one is forgotten."""


@dataclass(slots=True)
class LoggedPeer:
    """What one node has logged about one peer."""

    joins: int = 0
    joined_s: float = math.inf
    """The time of the first handshake."""
    awaited: list[Span] = field(default_factory=list)
    """From each restart of the node, or leave of the peer, until the next handshake."""
    route: schema.LinkChanged | None = None
    is_refused: bool = False
    sends: int = 0
    sent_s: float = 0.0
    sent_round: int = -1
    heard_s: float | None = None
    """When the peer's latest vector arrived."""
    rounds: tuple[int, int] = (0, 0)
    """The peer's round and the node's own at that time."""
    silence: Span = (0.0, 0.0)
    silence_s: float = 0.0
    """The longest time between two of its vectors, and its length without the node's pauses."""
    waited_s: float = 0.0
    """The time between the end of the node's training and its sending to the peer."""
    weight: float = 0.0
    """The sum of the weights with which the peer's generators were averaged in during training."""
    weighted_rounds: float = 0.0
    """The sum of these weights, each times the round in which its generator was sent."""
    left_s: float = math.inf
    """When the peer took its leave, unless it has come back."""
    departures: list[Span] = field(default_factory=list)
    """From each earlier leave of the peer until the node's restart."""
    stride: int = 1
    """One in so many vectors for the peer is timed."""
    transits: list[tuple[float, int]] = field(default_factory=list)
    """The seconds and bytes of vectors for the peer, from this node's clock to the peer's."""
    replies: list[tuple[float, int]] = field(default_factory=list)
    """The seconds from a sending until the peer's vector of that round, and the latter's bytes."""
    lags_s: list[float] = field(default_factory=list)
    """By how much the node has sent later than the peer in the same round."""


@dataclass(slots=True)
class NodeTimes:
    """What one node has logged about its own time."""

    contacts: defaultdict[str, LoggedPeer] = field(default_factory=lambda: defaultdict(LoggedPeer))
    earlier_lives: list[Span] = field(default_factory=list)
    pauses: list[Span] = field(default_factory=list)
    """From its last round before each restart to its next round, which may never come."""
    finished_s: list[float] = field(default_factory=list)
    extended_s: list[float] = field(default_factory=list)
    """When it has finished, and when it has begun to train again after that."""
    started_s: float = 0.0
    seen_s: float = 0.0
    """The time of its latest sign of life."""
    zero_s: float = 0.0
    """The time at which `time_s` was 0 in its current process."""
    first_s: float = math.inf
    last_s: float = -math.inf
    """The start of its first round, and the end of its last."""
    marked_s: float = 0.0
    """The end of its latest job, after which a scoring may begin."""
    rested_s: float = -math.inf
    round: int = 0
    iterations: int = 0
    restored: int = 0
    undone: int = 0
    """The iterations that restarts have lost."""
    trained: int = 0
    """The iterations that it has made itself."""
    train_s: float = 0.0
    score_s: float = 0.0
    usual_rounds: int = 0
    usual_iterations: int = 0
    usual_train_s: float = 0.0
    usual_s: float = 0.0
    """The sums over its usual rounds, which leave out the warm-up of a process and stalls."""
    latest: tuple[float, int, float] = (0.0, 0, 0.0)
    """The end, the iterations and the training time of the latest of these rounds."""
    stalls: list[Span] = field(default_factory=list)
    rested: list[Span] = field(default_factory=list)
    """The trainings of the rounds in which it has paused or slept."""
    long_waits: list[Span] = field(default_factory=list)
    vain_waits: list[Span] = field(default_factory=list)
    """From its last round until it gave up waiting for others."""
    partner: LoggedPeer | None = None
    merges: list[schema.VectorMixed] = field(default_factory=list)
    """The latest receiver and the merges of the current round."""
    last_shares: Mapping[str, float] = field(default_factory=dict)
    """Each node's share of the last mean that this one holds, if its log says so."""

    @property
    def lives(self) -> list[Span]:
        return [*self.earlier_lives, (self.started_s, self.seen_s)]

    @property
    def training(self) -> Span:
        """From its first round to its last."""
        return self.first_s, self.last_s

    @property
    def iteration_s(self) -> float:
        """The usual time of an iteration; 0 if it is unknown."""
        return self.usual_train_s / self.usual_iterations if self.usual_iterations else 0.0

    @property
    def round_s(self) -> float:
        """The usual time of a round, waiting included; 0 if it is unknown."""
        return self.usual_s / max(1, self.usual_rounds)


class Timings:
    """Collects `NodeTimes` from records in the order of a merged log."""

    def __init__(self, clock: RecordClock) -> None:
        self.nodes: dict[str, NodeTimes] = {}
        self._clock = clock
        self.is_connected = False
        """Whether the nodes start connected, without handshakes."""
        self._period = 0
        self._under_way: dict[str, tuple[LoggedPeer, float]] = {}
        self._handlers: dict[str, Callable[[str, NodeTimes, Any, float], None]] = {
            "vector_sent": self._sent,
            "vector_received": self._received,
            "vector_mixed": self._mixed,
            "vector_dropped": self._dropped,
            "round_finished": self._round_finished,
            "checkpoint_restored": self._restored,
            **dict.fromkeys(("scores", "evaluated", "quality"), self._scored),
            **dict.fromkeys(("checkpoint_saved", "agreed"), self._mark),
            "node_stopped": self._stopped,
            "averaged": self._averaged,
            "state_changed": self._rests,
            **dict.fromkeys(("peer_joined", "peer_recovered", "peer_lost"), self._met),
            **dict.fromkeys(("link_changed", "peer_refused"), self._met),
        }

    def add_all(self, records: Iterable[Record]) -> None:
        """Takes the next records. This is a hot loop, hence a lookup instead of `match`."""
        handlers, nodes = self._handlers, self.nodes
        for record in records:
            kind = record.kind
            if (handle := handlers.get(kind)) is not None:
                node = nodes.get(record.node) or self._started(record)
                handle(record.node, node, record.body, node.zero_s + record.time_s)
            elif kind == "fault_injected" and record.node in nodes:
                self._rests(record.node, nodes[record.node], record.body, record.time_s)
            elif kind == "node_started":
                self._started(record)
            elif kind == "run_started" and isinstance(body := record.body, schema.RunStarted):
                if self._clock.is_lockstep:  # its transfers take no time
                    handlers.pop("vector_sent", None)
                    handlers.pop("vector_received", None)
                self._period = int(figure_in(body.config, "exchange_every"))

    # -- nodes -------------------------------------------------------------------------------------

    def _started(self, record: Record) -> NodeTimes:
        now_s = self._clock.since_s(record)
        if (node := self.nodes.get(record.node)) is None:
            node = self.nodes[record.node] = NodeTimes()
        else:
            node.earlier_lives = node.lives
            _await_again(node, now_s)
        node.started_s = node.seen_s = node.marked_s = now_s
        node.zero_s = now_s - record.time_s
        if not self._clock.is_lockstep:
            node.undone += max(0, node.iterations - node.restored)
            node.iterations, node.restored = node.restored, 0
        node.merges.clear()
        self.is_connected |= bool(getattr(record.body, "is_connected", None))
        return node

    def _rests(self, _: str, node: NodeTimes, body: Any, now_s: float) -> None:
        """Notes that a pause or a sleep begins or ends, so that its round is no usual one."""
        if getattr(body, "fault", "pause") in ("pause", "freeze", "absence"):
            node.rested_s = now_s

    def _stopped(self, name: str, node: NodeTimes, body: schema.NodeStopped, now_s: float) -> None:
        if body.reason == "finished":
            node.finished_s.append(now_s)
        end_s, made, train_s = node.latest
        if COORDINATOR in node.contacts and end_s == node.last_s and node.usual_rounds > 1:
            # The run's end may have cut the last round short, and a worker counts it as whole.
            usual_s = (node.usual_train_s - train_s) / (node.usual_iterations - made)
            node.usual_train_s = usual_s * node.usual_iterations
            node.latest = math.inf, 0, 0.0
        if body.reason in ("alone", "coordinator gone") and node.last_s > node.started_s:
            node.vain_waits.append((node.last_s, now_s))
        self._mark(name, node, body, now_s)

    def _averaged(self, name: str, node: NodeTimes, body: schema.Averaged, now_s: float) -> None:
        node.last_shares = body.shares or {}
        self._mark(name, node, body, now_s)

    def _restored(
        self, _: str, node: NodeTimes, body: schema.CheckpointRestored, __: float
    ) -> None:
        node.restored = body.iterations

    def _mark(self, _: str, node: NodeTimes, __: schema.Body, now_s: float) -> None:
        node.seen_s = node.marked_s = now_s

    def _scored(self, _: str, node: NodeTimes, __: schema.Body, now_s: float) -> None:
        if not self._clock.is_virtual:  # a simulator scores from outside, in no time
            node.score_s += max(0.0, now_s - node.marked_s)
            node.seen_s = node.marked_s = now_s

    def _round_finished(
        self, _: str, node: NodeTimes, body: schema.RoundFinished, now_s: float
    ) -> None:
        train_s, wait_s = body.train_s or 0.0, body.exchange_s or 0.0
        made, is_first = body.iterations - node.iterations, node.last_s <= node.started_s
        if made > self._period > 0 and (is_first or COORDINATOR in node.contacts):
            made = self._period  # a newcomer and a worker also count what they have missed
        if is_first:
            node.last_s = now_s - train_s - wait_s
            node.first_s = min(node.first_s, node.last_s)
            _close(node.pauses, node.last_s)
            if node.finished_s[-1:] > node.extended_s[-1:]:
                node.extended_s.append(node.last_s)
        if made > 0:
            node.trained += made
            is_timed = self._clock.is_virtual or not (is_first or self._clock.is_lockstep)
            if is_timed and node.rested_s < node.last_s:
                _time_round(node, made, train_s, wait_s, now_s)
        if (partner := node.partner) is not None and partner.sent_s > now_s - wait_s:
            partner.waited_s += partner.sent_s - (now_s - wait_s)
        _count_merges(node)
        node.train_s += train_s
        if node.rested_s >= node.last_s:
            node.rested.append((now_s - wait_s - train_s, now_s - wait_s))
        node.round, node.iterations, node.partner = body.round, body.iterations, None
        node.last_s = node.seen_s = node.marked_s = now_s

    # -- links -------------------------------------------------------------------------------------

    def _met(self, _: str, node: NodeTimes, body: Any, now_s: float) -> None:
        contact, node.seen_s = node.contacts[body.peer], now_s
        if isinstance(body, schema.PeerJoined | schema.PeerRecovered):
            _close(contact.awaited, now_s)
        match body:
            case schema.PeerJoined():
                if contact.left_s < now_s:
                    contact.awaited.append((contact.left_s, now_s))
                contact.joins, contact.left_s = contact.joins + 1, math.inf
                contact.joined_s, contact.is_refused = min(contact.joined_s, now_s), False
            case schema.PeerLost(reason="left"):
                contact.left_s = now_s
            case schema.LinkChanged():
                contact.route = body
            case schema.PeerRefused():
                contact.is_refused = body.reason != "leaving"

    def _sent(self, name: str, node: NodeTimes, body: schema.VectorSent, now_s: float) -> None:
        contact = node.partner = node.contacts[body.peer]
        contact.sends += 1
        contact.sent_s, contact.sent_round = now_s, body.round
        if contact.sends % contact.stride:
            return
        if (peer := self.nodes.get(body.peer)) is not None:
            self._under_way[body.exchange] = contact, now_s
            if (back := peer.contacts.get(name)) and back.sent_round == body.round:
                contact.lags_s.append(now_s - back.sent_s)
        if contact.sends >= _SAMPLES_MAX * contact.stride:
            contact.stride *= 2
            del contact.transits[::2], contact.replies[::2], contact.lags_s[::2]

    def _received(self, _: str, node: NodeTimes, body: Any, now_s: float) -> None:
        contact = node.contacts[body.peer]
        if (heard_s := contact.heard_s) is not None and now_s - heard_s > contact.silence_s:
            silence_s = length_s(without([(heard_s, now_s)], node.pauses))
            if silence_s > contact.silence_s:
                contact.silence, contact.silence_s = (heard_s, now_s), silence_s
        contact.heard_s = now_s
        if body.purpose not in ("average", "judge", "adopt", "result"):  # these follow the training
            contact.rounds = body.round, node.round
        if body.round == contact.sent_round and not contact.sends % contact.stride:
            contact.replies.append((now_s - contact.sent_s, body.bytes))
        if body.exchange in self._under_way:
            sender, sent_s = self._under_way.pop(body.exchange)
            sender.transits.append((now_s - sent_s, body.bytes))

    def _dropped(
        self, name: str, node: NodeTimes, body: schema.VectorDropped, now_s: float
    ) -> None:
        """Times a vector that has crossed its link, but has come too late."""
        sender, _ = self._under_way.get(body.exchange, (None, 0))
        is_receiver = sender is not None and sender is not node.contacts[body.peer]
        if is_receiver and body.bytes and body.reason in ("late", "finished"):
            self._received(name, node, body, now_s)

    def _mixed(self, name: str, node: NodeTimes, body: schema.VectorMixed, now_s: float) -> None:
        if body.weight:
            node.merges.append(body)
        if name == COORDINATOR:  # in lockstep, it logs no rounds
            _count_merges(node)


def _is_open(spans: list[Span]) -> bool:
    return bool(spans) and spans[-1][1] == math.inf


def _close(spans: list[Span], now_s: float) -> None:
    if _is_open(spans):
        spans[-1] = spans[-1][0], now_s


def _await_again(node: NodeTimes, now_s: float) -> None:
    """Notes a restart, after which the node has no connection and does not train yet."""
    if node.round and not _is_open(node.pauses):
        node.pauses.append((node.last_s, math.inf))
    for contact in node.contacts.values():
        if contact.joins and not _is_open(contact.awaited):
            contact.awaited.append((now_s, math.inf))
        if contact.left_s < now_s and node.finished_s:
            contact.departures.append((contact.left_s, now_s))
            contact.left_s = math.inf


def _count_merges(node: NodeTimes) -> None:
    for merge in node.merges:
        if merge.weight and 0 < merge.weight <= 1 and "G" in merge.nets:
            contact = node.contacts[merge.peer]
            contact.weight += merge.weight
            contact.weighted_rounds += merge.weight * merge.round
    node.merges.clear()


def _time_round(node: NodeTimes, made: int, train_s: float, wait_s: float, now_s: float) -> None:
    """Counts a round of `made` iterations as a usual one, unless the node has stood still in it."""
    if COORDINATOR in node.contacts and 2 * train_s < made * node.iteration_s:
        return  # its coordinator has cut it short, and a worker counts it as whole
    if train_s + wait_s > STALL_S and node.usual_rounds:
        # Long rounds in a row are those of a machine that has become slow.
        is_repeated = bool(node.stalls) and node.stalls[-1][1] >= node.last_s
        if train_s > max(STALL_S, STALL_ROUNDS * made * node.iteration_s) and not is_repeated:
            node.stalls.append((now_s - wait_s - train_s, now_s))
            return
        if is_repeated and train_s > STALL_ROUNDS * made * node.iteration_s:
            node.stalls.pop()
        if wait_s > max(2 * STALL_S, STALL_ROUNDS * node.round_s):
            node.long_waits.append((now_s - wait_s, now_s))
    node.usual_rounds += 1
    node.usual_iterations += made
    node.usual_train_s += train_s
    node.usual_s += now_s - node.last_s
    node.latest = now_s, made, train_s
