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
        """The node is leaving: drops the vectors that the role holds."""

    def _hear(self, link: Link, message: Message) -> bool:
        """Handles a message specific to the role; `False` if it is unexpected."""
        del link, message
        return False

    def _called(self, link: Link) -> None:
        """We have welcomed a peer."""

    def _welcomed(self, link: Link) -> None:
        """A peer has welcomed us, and now takes our vectors."""

    def _left(self, link: Link) -> None:
        """A peer is about to stop."""

    def _lost(self, peer: str) -> None:
        """Our connection to a peer broke."""

    def _spoiled(self, link: Link, reason: str) -> None:
        """The gate refused a peer's vector."""

    def _unwanted(self, arrival: Arrival) -> str:
        """The reason to refuse a valid vector for now, or an empty string."""
        del arrival
        return ""

    def _accepted(self, out: Outgoing) -> None:
        """A vector of ours was taken."""

    def _returned(self, out: Outgoing, reason: str) -> None:
        """A vector of ours was refused."""

    def _objection(self, wish: ev.Event) -> str:
        """Why the role cannot grant an operator's request, or an empty string."""
        del wish
        return "only a node of a run without a coordinator can do that"

    def _grant(self, wish: ev.Event) -> None:
        """Grants an operator's request as soon as possible."""

    def _saved(self) -> None:
        """The last `Save` is done; the node is about to leave."""

    def _kept(self) -> None:
        """A checkpoint during the run was written, or has failed."""

    def _save_soon(self) -> None:
        """A checkpoint is requested ahead of schedule."""

    def _state(self) -> bytes:
        """The role's state for a checkpoint."""
        return b""

    def _held_bytes(self) -> int:
        return 0

    def _is_paused(self) -> bool:
        return False

    def totals(self) -> tuple[Total, ...]:
        """The shared statistics of test images known so far."""
        return ()

    def _scores(self) -> ScoreStatistics | None:
        return None
