"""Snapshots of a peer machine for status pages; they change nothing and cannot be changed."""

from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from typing import Literal

import msgspec

from p2pgan.protocol.events import ScoringDone
from p2pgan.protocol.links.links import Link
from p2pgan.protocol.vectors.gate import ACCIDENTS as ACCIDENTS
from p2pgan.protocol.vectors.gate import FAULTS as FAULTS
from p2pgan.protocol.vectors.gate import MEANINGS as MEANINGS
from p2pgan.protocol.vectors.gate import OTHER as OTHER
from p2pgan.protocol.vectors.gate import reason_of as reason_of
from p2pgan.record.schema import Scores


@dataclass(slots=True, kw_only=True)
class Traffic:
    """Vectors counted since the start."""

    sent: int = 0
    sent_bytes: int = 0
    received: int = 0
    received_bytes: int = 0
    mixed: int = 0
    judged: int = 0
    dropped: int = 0
    dropped_reasons: dict[str, int] = field(default_factory=dict)
    """The same by reason."""

    def drop(self, reason: str) -> None:
        """One more is of no use."""
        self.dropped += 1
        known = reason_of(reason)
        self.dropped_reasons[known] = self.dropped_reasons.get(known, 0) + 1


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerStatistics:
    """What a status page shows of one neighbor."""

    peer: str
    state: str
    """`down`, `greeted`, `ready`, `refused` or `left`; or what members believe of it, if it is not
    just there: `suspect`, `dead`, `degraded`, `detached`."""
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
    """The same by reason, of `traffic.FAULTS` and `ACCIDENTS`."""

    @classmethod
    def of(cls, link: Link, traffic: Traffic, believed: str = "") -> "PeerStatistics":
        """From what the machine knows of the neighbor, and what members believe of it."""
        return cls(
            peer=link.peer,
            state="left" if link.left else believed or link.outward.value,
            greeted_us=link.route is not None,
            faults=link.faults,
            **asdict(traffic),
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class ScoreStatistics:
    """What the generator was worth when it was scored last."""

    round: int
    iterations: int
    fid: float | None
    ms: float | None
    samples: int
    epsilon: float | None = None
    """Of differential privacy; `None`: there is none."""
    fid_all: float | None = None
    """Against the test images of all nodes that share statistics; `None`: those are not known."""
    nodes_all: int | None = None
    """Whose images those are."""
    images_all: int | None = None

    @classmethod
    def of(cls, event: ScoringDone, *, round: int, iterations: int) -> "ScoreStatistics":
        """What a piece of work has found, after so many rounds and iterations."""
        return cls(round=round, iterations=iterations, **msgspec.structs.asdict(event))

    def as_record(self, after: Literal["agree", "average"] | None = None) -> Scores:
        """The body for the log; `after` names the last step, if it came before the scores."""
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
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberStatistics:
    """Everybody who was ever there, as a node sees it."""

    alive: int
    suspects: int
    dead: int
    left: int
    local_health: int
    """Lifeguard's score of the node's own senses, from 0, the best, to 8."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerMachineStatistics:
    """What a status page shows of a node."""

    node: str
    run: str
    phase: str
    round: int
    """Rounds finished."""
    iterations: int
    iterations_total: int
    clock: int
    unacknowledged: int
    """Vectors sent and not yet acknowledged."""
    waiting: int
    """Vectors received and not yet mixed."""
    held_bytes: int
    lonely_rounds: int
    """Rounds without anybody to send to."""
    refusals: Mapping[str, int]
    """Handshakes that failed, by `messages.RefusalCode` or `other`."""
    strangers: int
    """Messages of callers that were not welcomed."""
    malformed: int
    save_problem: str
    """Why the last save has failed; empty: it has not."""
    is_paused: bool
    """Whether somebody wants it to train no more for now; its phase may not say so yet."""
    is_degraded: bool
    """Whether its work shows no sign of life."""
    members: MemberStatistics | None
    """`None`: members do not watch each other."""
    scores: ScoreStatistics | None
    """The latest; `None`: it was not scored yet."""
    peers: tuple[PeerStatistics, ...]
