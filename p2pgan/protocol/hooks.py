"""The optional hooks of a machine."""

from p2pgan.protocol import events as ev
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.instructions import Total
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.messages import Message
from p2pgan.protocol.statistics import ScoreStatistics
from p2pgan.protocol.vectors.exchanges import Outgoing


class Hooks:
    """The methods that a role may override; by default they do nothing."""

    __slots__ = ()

    def _go_on(self) -> None:
        """Called after every network event."""

    def _let_go(self) -> None:
        """Drops the vectors that the role holds. Called when the node shuts down."""

    def _hear(self, link: Link, message: Message) -> bool:
        """Handles a role-specific message. Returns `False` if the message is unexpected."""
        del link, message
        return False

    def _called(self, link: Link) -> None:
        """Called after this node has accepted a peer's handshake."""

    def _welcomed(self, link: Link) -> None:
        """Called after a peer has accepted this node's handshake, so vectors can be sent to it."""

    def _left(self, link: Link) -> None:
        """Called when a peer announces that it is about to stop."""

    def _lost(self, peer: str) -> None:
        """Called when the outgoing connection to a peer breaks."""

    def _spoiled(self, link: Link, reason: str) -> None:
        """Called when a peer's vector fails validation."""

    def _unwanted(self, arrival: Arrival) -> str:
        """Returns the reason to refuse a valid vector for now, or an empty string."""
        del arrival
        return ""

    def _accepted(self, out: Outgoing) -> None:
        """Called when a peer accepts a vector from this node."""

    def _returned(self, out: Outgoing, reason: str) -> None:
        """Called when a peer refuses a vector from this node."""

    def _objection(self, wish: ev.Event) -> str:
        """Returns why the role cannot grant an operator's request, or an empty string."""
        del wish
        return "this is only possible in a run without a coordinator"

    def _grant(self, wish: ev.Event) -> None:
        """Grants an operator's request as soon as possible."""

    def _saved(self) -> None:
        """Called after the final `Save`, just before the node leaves."""

    def _kept(self) -> None:
        """Called after a checkpoint during the run was written or has failed."""

    def _save_soon(self) -> None:
        """Called when a checkpoint is requested ahead of schedule."""

    def _state(self) -> bytes:
        """Returns the role's encoded state for a checkpoint."""
        return b""

    def _held_bytes(self) -> int:
        return 0

    def _is_paused(self) -> bool:
        return False

    def totals(self) -> tuple[Total, ...]:
        """Returns the shared statistics of test images that are known so far."""
        return ()

    def _scores(self) -> ScoreStatistics | None:
        return None
