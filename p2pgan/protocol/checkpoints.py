"""The checkpoint schedule of a node, and the machine state that a checkpoint stores.

A checkpoint is due every few rounds, at the end of a round after some seconds, or on request. On a
schedule by time, a failed checkpoint is retried with exponential backoff.
"""

from typing import Final

import msgspec

from p2pgan.errors import LocalProtocolError
from p2pgan.protocol.messages import Missing
from p2pgan.protocol.stopping import SAVING_SHARE, Chore
from p2pgan.protocol.vectors.gate import LatestDecisions, SavedWindow
from p2pgan.record.schema import SiteChecked

RETRY_FIRST_S: Final = 2.0
"""The first wait is short, since a full disk is often freed soon."""

RETRY_MAX_S: Final = 60.0
"""The longest wait between retries; each wait doubles until it reaches this limit."""

FINAL_TRIES: Final = 4
"""Attempts at the final save, spread over the drain time."""


class Vote(msgspec.Struct, frozen=True, kw_only=True):
    """Says that a checkpoint holds the generator that its node has voted for at the end."""

    length: tuple[int, float]
    """The run's iterations and time limit. A run that is extended needs a new vote."""
    holders: list[str]
    is_fetched: bool
    missing: Missing = ()
    is_whole: bool = False
    """Whether all members took the last step."""


class PeerState(msgspec.Struct, frozen=True, kw_only=True):
    """The protocol state that a gossip node saves in a checkpoint, such as
    its progress counters."""

    round: int
    """Rounds finished."""
    iterations: int
    """Iterations finished, including those of an unfinished round."""
    clock: int
    lonely_rounds: int = 0
    weight: float = 1.0
    """The node's mixing weight, for algorithms that send weights along with the networks."""
    sent: int = 0
    """The number of vectors sent, which keeps exchange ids unique."""
    met: dict[str, SavedWindow] = {}
    """The replay window of each sender."""
    decided: dict[str, LatestDecisions] = {}
    """The latest answers to each sender's retransmitted vectors."""
    used_s: float | msgspec.UnsetType = msgspec.UNSET
    """For how long the run has trained, if it has a time limit."""
    vote: Vote | msgspec.UnsetType = msgspec.UNSET
    is_fresh: bool | msgspec.UnsetType = msgspec.UNSET
    """Whether the user has begun a run with the node's first start."""
    progress: int | msgspec.UnsetType = msgspec.UNSET
    """How much training the networks of a paired node hold."""
    work: int | msgspec.UnsetType = msgspec.UNSET
    """How much of a paired node's own training its partners have merged."""
    unmerged: tuple[int, int] | msgspec.UnsetType = msgspec.UNSET
    """The meetings that a paired node has missed in a row, and what it has trained alone."""
    strikes: dict[str, float] | msgspec.UnsetType = msgspec.UNSET
    named: list[str] | msgspec.UnsetType = msgspec.UNSET
    """What the guard holds against each neighbor, and those that it leaves out."""


def decoded[S](data: bytes, kind: type[S]) -> S:
    """Decodes the protocol state that was saved in a checkpoint, as type `kind`.

    Raises:
        LocalProtocolError: if the data is corrupt or of another type.
    """
    try:
        return msgspec.msgpack.decode(data, type=kind)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise LocalProtocolError(
            message=f"cannot read the node's saved state: {error}",
            at="checkpoint",
            hint="resume from a checkpoint that this node wrote with the same algorithm",
        ) from None


class CheckpointSchedule:
    """Decides when to write a checkpoint: after `every` rounds or `every_s` seconds.

    A value of 0 turns that trigger off. Under a time limit, slow checkpoints come less often.
    """

    __slots__ = ("_by_time", "_every", "_every_s", "_failed", "fingerprint", "is_wanted", "problem",
                 "verdicts")  # fmt: skip

    def __init__(self, every: int, every_s: float, *, is_timed: bool) -> None:
        self._every, self._every_s = every, every_s
        self._by_time = Chore(every_s, SAVING_SHARE if is_timed else 1.0, since_s=0.0)
        self._failed = 0
        """Failures in a row."""
        self.is_wanted = False
        """Whether a checkpoint was requested."""
        self.fingerprint = ""
        """That of the generator in the last checkpoint, once the training is over."""
        self.verdicts: tuple[SiteChecked, ...] = ()
        """What the site tells the others about that generator."""
        self.problem = ""
        """Why the last save failed, or an empty string."""

    def start(self, now: float) -> None:
        self._by_time.since_s = now

    def is_due(self, round: int, now: float) -> bool:
        """Returns whether a checkpoint is due at the end of this round."""
        by_round = self._every > 0 and round % self._every == 0
        return self.is_wanted or by_round or self._by_time.is_due(now)

    def begin(self, now: float) -> None:
        """Notes that a checkpoint is being written."""
        self._by_time.since_s, self.is_wanted = now, False

    def done(self, now: float) -> None:
        self._by_time.done(self._by_time.since_s, now)
        self._failed, self.problem = 0, ""

    def failed(self, text: str, now: float) -> None:
        self._by_time.since_s, self.problem = now, text
        self._failed += 1

    @property
    def retry_s(self) -> float | None:
        """Seconds to wait before retrying a failed checkpoint; `None` if checkpoints
        are not timed."""
        if not self._every_s:
            return None
        wait_s = RETRY_FIRST_S * 2.0 ** min(self._failed - 1, 10)
        return min(wait_s, RETRY_MAX_S, max(self._every_s, RETRY_FIRST_S))
