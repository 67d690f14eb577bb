"""Counters of vectors, and immutable snapshots of a machine for status pages."""

from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, field
from typing import Literal

import msgspec

from p2pgan.config.scorers import Uncertainty
from p2pgan.protocol.events import ScoringDone
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.vectors.gate import reason_of
from p2pgan.record.schema import Scores


@dataclass(slots=True, kw_only=True)
class VectorCounts:
    """Counts the transfers of weights and other bulk data to and from one peer, by outcome."""

    sent: int = 0
    sent_bytes: int = 0
    received: int = 0
    received_bytes: int = 0
    mixed: int = 0
    judged: int = 0
    dropped: int = 0
    dropped_reasons: dict[str, int] = field(default_factory=dict)

    def drop(self, reason: str) -> None:
        self.dropped += 1
        known = reason_of(reason)
        self.dropped_reasons[known] = self.dropped_reasons.get(known, 0) + 1


class CountsByPeer(dict[str, VectorCounts]):
    """Maps each peer to its transfer counts. Peers that are no longer tracked share one total."""

    def __init__(self, peers: Iterable[str]) -> None:
        super().__init__()
        self._first = [*peers]
        """The first neighbors, whose counts are made when they are needed."""
        self.former = VectorCounts()

    def __missing__(self, peer: str) -> VectorCounts:
        return self.setdefault(peer, VectorCounts()) if peer in self._first else self.former

    def forget(self, peer: str) -> None:
        if peer in self._first:
            self._first.remove(peer)
        counts, reasons = asdict(self.pop(peer, VectorCounts())), self.former.dropped_reasons
        for reason, count in counts.pop("dropped_reasons").items():
            reasons[reason] = reasons.get(reason, 0) + count
        for name, count in counts.items():
            setattr(self.former, name, getattr(self.former, name) + count)


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerStatistics:
    """The statistics of one neighbor, for status pages."""

    peer: str
    state: str
    """The link's state (`down`, `greeted`, `ready`, `refused`, `left`), unless the membership says
    `suspect`, `dead`, `degraded` or `detached`."""
    greeted_us: bool
    """Whether its own vectors can reach us."""
    faults: int
    sent: int
    sent_bytes: int
    received: int
    received_bytes: int
    mixed: int
    judged: int
    dropped: int
    dropped_reasons: Mapping[str, int]
    """Dropped vectors, counted by `gate.reason_of`."""

    @classmethod
    def of(cls, link: Link, traffic: VectorCounts, believed: str = "") -> PeerStatistics:
        return cls(
            peer=link.peer,
            state="left" if link.left else believed or link.outward.value,
            greeted_us=link.route is not None,
            faults=link.faults,
            **asdict(traffic),
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class ScoreStatistics:
    """The generator's latest scores. The fields are those of `record.schema.Scores`."""

    round: int
    iterations: int
    fid: float | None
    ms: float | None
    samples: int
    epsilon: float | None = None
    fid_all: float | None = None
    nodes_all: int | None = None
    images_all: int | None = None
    metrics: dict[str, float | None] | None = None
    uncertainty: Uncertainty | None = None
    initial_fid: float | None = None

    @classmethod
    def of(cls, event: ScoringDone, *, round: int, iterations: int) -> ScoreStatistics:
        return cls(round=round, iterations=iterations, **msgspec.structs.asdict(event))

    def as_record(self, after: Literal["agree", "average"] | None = None) -> Scores:
        """Returns these scores as a log record.

        `after` names how the nodes merged their models after training, if the scores come after
        that.
        """
        return Scores(
            round=self.round,
            iterations=self.iterations,
            fid=self.fid,
            ms=self.ms,
            samples=self.samples,
            after=after,
            epsilon=self.epsilon,
            fid_all=self.fid_all,
            nodes_all=self.nodes_all,
            images_all=self.images_all,
            metrics=self.metrics,
            uncertainty=self.uncertainty,
            initial_fid=self.initial_fid,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberStatistics:
    """The number of members in each state, as this node sees them."""

    alive: int
    suspects: int
    dead: int
    left: int
    local_health: int
    """Lifeguard's local health, from 0 (best) to 8."""
    active_view: int | None = None
    passive_view: int | None = None
    """The sizes of the partial views. If they are set, the counts above cover only this node, its
    neighbors and the silent members that it remembers.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerMachineStatistics:
    """The statistics of a node, for status pages."""

    node: str
    run: str
    phase: str
    round: int
    """Rounds finished."""
    iterations: int
    iterations_total: int
    """0 under a time limit."""
    left_s: float | None = None
    """What is left of the time limit, if there is one."""
    clock: int
    unacknowledged: int
    """Vectors sent and not yet acknowledged."""
    waiting: int
    """Vectors received and not yet mixed."""
    held_bytes: int
    lonely_rounds: int
    """Rounds without a peer to exchange with."""
    refusals: Mapping[str, int]
    """Handshakes that failed, by `messages.RefusalCode` or `other`."""
    strangers: int
    """The number of messages from callers that had not completed a handshake."""
    malformed: int
    save_problem: str
    """The reason why the last save failed; empty if it succeeded."""
    is_paused: bool
    """Whether a pause is requested; the phase may not show it yet."""
    is_degraded: bool
    """Whether the training thread has stalled."""
    members: MemberStatistics | None
    """`None` without membership."""
    scores: ScoreStatistics | None
    """The latest scores; `None` if the generator has not been scored yet."""
    peers: tuple[PeerStatistics, ...]
