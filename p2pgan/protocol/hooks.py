"""The optional hooks of a machine."""

from collections.abc import Iterable

from p2pgan.protocol import events as ev
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.instructions import Total
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.messages import Message
from p2pgan.protocol.statistics import ScoreStatistics
from p2pgan.protocol.vectors.exchanges import Outgoing
from p2pgan.record.schema import Problem


class Hooks:
    """Optional callbacks that the state machine of a peer, coordinator or worker may override."""

    __slots__ = ()

    def _go_on(self) -> None:
        """Called after every network event, so that the node can take any step that became
        possible."""

    def _let_go(self) -> None:
        """Called when the node shuts down, to drop the received data that the
        subclass still holds."""

    def _hear(self, link: Link, message: Message) -> bool:
        """Handles a message that the base class does not know. Returns `False` if
        it is unexpected."""
        del link, message
        return False

    def _called(self, link: Link) -> None:
        """Called after this node has accepted a peer's handshake."""

    def _welcomed(self, link: Link) -> None:
        """Called after a peer has accepted this node's handshake, so weights can be sent to it."""

    def _left(self, link: Link) -> None:
        """Called when a peer announces that it is about to stop."""

    def _lost(self, peer: str) -> None:
        """Called when the outgoing connection to a peer breaks."""

    def _spoiled(self, link: Link, reason: str) -> None:
        """Called when weights or other bulk data from a peer fail validation for `reason`."""

    def _unwanted(self, arrival: Arrival) -> str:
        """Returns the reason to refuse valid data from a peer, or an empty string to accept it."""
        del arrival
        return ""

    def _accepted(self, out: Outgoing) -> None:
        """Called when a peer accepts weights or other bulk data that this node sent."""

    def _returned(self, out: Outgoing, reason: str) -> None:
        """Called when a peer refuses weights or other bulk data that this node sent."""

    def _objection(self, request: ev.Event) -> str:
        """Returns why this node cannot pause, resume or score on request; empty if it can."""
        del request
        return "this is only possible in a run without a coordinator"

    def _grant(self, request: ev.Event) -> None:
        """Carries out the operator's request to pause, resume or score, as soon as possible."""

    def _has_last_generator(self) -> bool:
        """Returns whether the networks that are saved next are those that the site checks."""
        return False

    def _saved(self) -> None:
        """Called after the final checkpoint is written, just before the node leaves the run."""

    def _kept(self) -> None:
        """Called after a checkpoint during the run was written or has failed."""

    def _save_soon(self) -> None:
        """Called when a checkpoint is requested ahead of schedule."""

    def _state(self) -> bytes:
        """Returns the subclass's protocol state, encoded for a checkpoint."""
        return b""

    def _held_bytes(self) -> int:
        return 0

    def _problems(self) -> list[Problem]:
        """Returns what limits the result, for the record of the node's stop."""
        return []

    def _lose_time(self, lost_s: float) -> None:
        """Leaves the last `lost_s` seconds, in which the node stood still, out of its time."""
        del lost_s

    def used_s(self, now: float) -> float:
        """Returns how much of the run's time limit has passed."""
        del now
        return 0.0

    def _waits_for(self) -> Iterable[str]:
        """Returns the nodes without which the current phase cannot end."""
        return ()

    def _is_paused(self) -> bool:
        return False

    def totals(self) -> tuple[Total, ...]:
        """Returns the test-image statistics that were summed over several nodes,
        for computing FID."""
        return ()

    def _scores(self) -> ScoreStatistics | None:
        return None
