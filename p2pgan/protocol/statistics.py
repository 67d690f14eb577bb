"""Snapshots of a peer machine for status pages; they change nothing and cannot be changed."""

from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from typing import Final, Literal

import msgspec

from p2pgan.protocol.events import ScoringDone
from p2pgan.protocol.links.links import Link
from p2pgan.record.schema import Scores

# --------------------------------------------------------------------------------------------------
# Vectors counted, and why some were of no use: a closed set of reasons, in the order of the gate.
#
# What a log says may be longer, since peers put it in their own words; whatever is counted by
# reason has one of these, so that nobody can make up new ones.

FAULTS: Final[Mapping[str, str]] = {
    "nets": "it carries other networks than agreed on, or is for something that is not done here",
    "origin": "it says that somebody has trained it who may not have",
    "weight": "it has a weight where none travels, or none where one must",
    "answers": "it answers nothing, where it must, or something, where it must not",
    "round": "it is for a round that the run does not have",
    "slot": "it is for a discriminator that is not there",
    "unasked": "it answers what nobody has asked",
    "exchange": "its id is none of its sender, or of a former boot",
    "repeated": "it has come before, or is too old to tell",
    "size": "it has not the exact size of what is expected, or a part has not the size it says",
    "changed": "its parts contradict each other",
    "order": "a part is missing, or comes twice",
    "digest": "its bytes are not those that were announced",
    "not_finite": "it has a NaN or an infinity",
    "norm": "a part of it is many times as large as usual",
    "positions": "feedback names places that an image does not have",
}
"""What no honest peer sends, over a connection that loses and changes nothing; from `size` to
`not_finite`, a bad line or a training that has diverged will do."""

ACCIDENTS: Final[Mapping[str, str]] = {
    "overtaken": "a later vector of its sender has come before",
    "incomplete": "its rest has not come",
    "busy": "another is being dealt with",
    "late": "nobody waits for it any more",
    "not_asked": "a gift for somebody who has networks by now",
    "finished": "its receiver mixes no more",
    "stale": "a discriminator of an earlier round than the expected one",
    "void": "a model of a former boot of the coordinator",
    "superseded": "a newer one of its sender has taken its place",
    "not better": "a pair that came has lost against the one at hand",
    "judged before": "a pair that has its vote already",
    "unanswered": "its answer could not be sent, or was refused",
    "not_welcomed": "it came over a connection that was not welcomed",
    "detached": "the overlay has not joined its sender and its receiver for a while",
    "peer_lost": "the connection broke before its receiver had decided",
    "unacknowledged": "its receiver has decided nothing for too long",
    "restarted": "its receiver was started anew before it had decided",
    "no_sum": "its round has no sum that can be used, and is played again",
    "unanswerable": "a question about masks that must not be answered",
}
"""What happens to honest peers."""

MEANINGS: Final[Mapping[str, str]] = {**FAULTS, **ACCIDENTS}
"""What every reason means, for people."""

OTHER: Final = "other"
"""Stands for every reason that is not listed: of a node that stops, or of a peer's own making."""


def reason_of(told: str) -> str:
    """The reason that stands for what a log or a peer says."""
    return told if told in FAULTS or told in ACCIDENTS else OTHER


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
