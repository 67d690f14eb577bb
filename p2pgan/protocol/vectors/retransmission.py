"""Retransmission of vectors that must be neither lost nor doubled.

A vector is in doubt until its receiver accepts or refuses it. It is sent again under the same id
after a timeout and on each reconnection, and the gate gives the same answer every time. If the
receiver restarts, the vector counts as lost, since the previous boot may have taken it.
"""

from dataclasses import dataclass
from typing import Final

from p2pgan.protocol.core import Core
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.instructions import Forget, Resend, SetTimer
from p2pgan.protocol.links.handshake import Link, Outward
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.messages import VectorAck
from p2pgan.protocol.vectors.exchanges import Exchanges, Outgoing

RESEND_TIMER: Final = "resend"

RESEND_FIRST_S: Final = 5.0
"""The timeout before any response time is known."""

RESEND_MIN_S: Final = 0.5
RESEND_MAX_S: Final = 60.0
"""Waits double from one repetition to the next, up to this."""

ANSWERS: Final = 4
"""The timeout in multiples of the longest recent response time; a needless resend is costly."""

FADING: Final = 0.9
"""The decay of the longest response time per answer, so that one freeze is forgotten."""


@dataclass(slots=True, kw_only=True)
class Undecided:
    """Sent weights that the receiver has neither accepted nor refused yet, and when
    to resend them."""

    out: Outgoing
    weight: float
    boot: str
    """The receiver's boot when the vector was sent."""
    sent_s: float
    due_s: float
    """When it is sent again."""
    wait_s: float
    is_repeated: bool = False


class Retransmitter:
    """Resends weights until their receiver accepts or refuses them.

    Invariant: at most one such transfer is pending per receiver, and `Exchanges` lists it as
    unacknowledged.
    """

    __slots__ = ("_answer_s", "_core", "_exchanges", "_neighborhood", "by_peer")

    def __init__(self, core: Core, neighborhood: Neighborhood, exchanges: Exchanges) -> None:
        self._core, self._neighborhood, self._exchanges = core, neighborhood, exchanges
        self.by_peer: dict[str, Undecided] = {}
        self._answer_s = 0.0
        """The longest recent response time."""

    def begin(self, exchange: str, weight: float = 0.0) -> None:
        """Starts tracking the transfer `exchange`, which was just sent. Call `set_timer`
        afterwards.

        `weight` is the push-sum mixing weight that was sent with it, if any.
        """
        out = self._exchanges.outstanding[exchange]
        wait_s = max(RESEND_MIN_S, ANSWERS * self._answer_s) if self._answer_s else RESEND_FIRST_S
        wait_s = min(wait_s, RESEND_MAX_S)
        self.by_peer[out.peer] = Undecided(
            out=out,
            weight=weight,
            boot=self._neighborhood.links[out.peer].boot or "",
            sent_s=self._core.now,
            due_s=self._core.now + wait_s,
            wait_s=wait_s,
        )

    def accepted(self, out: Outgoing) -> None:
        """Stops resending a transfer that its receiver has accepted, and frees the kept copy."""
        doubt = self.by_peer.pop(out.peer)
        assert doubt.out == out, "two vectors to one receiver were in doubt"
        if not doubt.is_repeated:  # else it is unknown which copy was answered (Karn's rule)
            took_s = self._core.now - doubt.sent_s
            self._answer_s = max(took_s, FADING * self._answer_s)
        self._core.emit(Forget(exchange=out.exchange))

    def answered(self, answer: Arrival) -> None:
        """Treats a transfer as accepted because the peer has sent its own weights in reply to it.

        The explicit acknowledgment travels on another connection, and may arrive later.
        """
        doubt = self.by_peer.get(answer.peer)
        if doubt is not None and doubt.out.exchange == answer.answers:
            clock, exchange = self._core.clock, doubt.out.exchange
            ack = VectorAck(clock=clock, exchange=exchange, accepted=True)
            self._exchanges.acknowledged(answer.peer, ack)
            self.accepted(doubt.out)

    def returned(self, out: Outgoing) -> Arrival:
        """Stops resending weights that a peer refused, and returns them for this node to merge
        back.

        The returned `Arrival` has no data, because the I/O layer still has a copy of the bytes.
        """
        doubt = self.by_peer.pop(out.peer)
        assert doubt.out == out, "two vectors to one receiver were in doubt"
        return Arrival(
            peer=out.peer,
            exchange=out.exchange,
            nets=out.nets,
            round=out.round,
            data=b"",
            purpose=out.purpose,
            origin=out.origin,
            weight=doubt.weight,
        )

    def welcomed(self, link: Link) -> None:
        """Resends the pending transfer to a peer that has reconnected, or drops it if the peer
        restarted."""
        doubt = self.by_peer.get(link.peer)
        if doubt is None or link.outward is not Outward.READY:
            return
        if doubt.boot == link.boot:
            self._resend(doubt)
            self.set_timer()
        else:
            self.lose(link.peer, "restarted")

    def fired(self, name: str) -> None:
        if name != RESEND_TIMER:
            return
        for doubt in self._reachable():
            if doubt.due_s <= self._core.now:
                self._resend(doubt)
        self.set_timer()

    def lose(self, peer: str, reason: str) -> None:
        """Stops resending the pending transfer to `peer`, if any, and logs it as dropped for
        `reason`."""
        doubt = self.by_peer.pop(peer, None)
        if doubt is not None:
            self._exchanges.give_up(doubt.out, reason)
            self._core.emit(Forget(exchange=doubt.out.exchange))

    def lose_unreachable(self) -> None:
        reachable = {doubt.out.peer for doubt in self._reachable()}
        for peer in [peer for peer in self.by_peer if peer not in reachable]:
            self.lose(peer, "peer_lost")

    def set_timer(self) -> None:
        """Sets the timer for the next resend to a reachable peer."""
        if due_s := [doubt.due_s for doubt in self._reachable()]:
            self._core.emit(SetTimer(name=RESEND_TIMER, at_s=min(due_s)))

    def _reachable(self) -> list[Undecided]:
        links = self._neighborhood.links
        return [d for d in self.by_peer.values() if links[d.out.peer].outward is Outward.READY]

    def _resend(self, doubt: Undecided) -> None:
        doubt.is_repeated = True
        doubt.wait_s = min(2 * doubt.wait_s, RESEND_MAX_S)
        doubt.due_s = self._core.now + doubt.wait_s
        self._core.emit(Resend(exchange=doubt.out.exchange, clock=self._core.tick()))

    def validate(self) -> None:
        for peer, doubt in self.by_peer.items():
            assert doubt.out.peer == peer, "a vector is filed under another receiver"
            assert doubt.out.exchange in self._exchanges.outstanding, (
                "an answered vector is pending"
            )
