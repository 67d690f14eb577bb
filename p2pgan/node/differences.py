"""Connects a peer's state machine to the sparse gossip codec, `p2pgan.compression.sparse`.

The state machine treats messages as opaque bytes. This module encodes them for each neighbor,
checks incoming ones, and expands those into full vectors for the mixer. The `reason` field of an
acknowledgment tells the sender which copy of its networks the receiver keeps.

Peers that send changes only on a slow link otherwise send bare networks, which pass through as they
are. Their size tells them apart: a change is far smaller, and a first copy has a header.
"""

from collections.abc import Mapping

import numpy as np
import torch
from msgspec.structs import replace
from torch import Tensor

from p2pgan.compression.formats import words
from p2pgan.compression.sparse import Decoded
from p2pgan.node.vectors import MALFORMED
from p2pgan.plan.plan import RunPlan
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.messages import Nets, VectorAck
from p2pgan.protocol.settings import Inspection
from p2pgan.protocol.vectors.gate import NO_COPY
from p2pgan.types import Net


class Differences:
    """Encodes and decodes one node's messages in sparse gossip, where only changes are sent.

    A change refers to a copy of the sender's weights that both the sender and the receiver keep.
    This class holds those copies.
    """

    def __init__(self, plan: RunPlan, check: Inspection) -> None:
        """Starts without copies. `check` is applied to received weights once they are decoded."""
        self._check = check
        self._copies = {nets: plan.copies(nets) for nets in plan.algorithm.groups}
        self._bare_bytes = {
            nets: None if plan.sparse else sum(plan.codecs[net].bytes for net in nets)
            for nets in plan.algorithm.groups
        }
        self._waiting: dict[tuple[str, Nets], Decoded] = {}
        """The latest message of each sender, until it is mixed."""
        self._receipt = "", ""
        """The id of the last accepted exchange, and the receipt to send to its sender."""
        self.snapshot: Mapping[Net, bytes] = {}
        """The node's current networks; the host keeps them up to date."""

    def encode(self, peer: str, nets: Nets) -> bytes:
        return self._copies[nets].encode(peer, self._own(nets))

    def inspect(self, arrival: Arrival, round: int) -> str:
        """Decodes and checks a received message, and returns the reason to refuse it.

        An empty string means that it is accepted. Only then is our copy of the sender's weights
        updated.
        """
        if not self._is_encoded(arrival):
            return self._check(arrival, round)
        copies = self._copies[arrival.nets]
        try:
            message = copies.decode(arrival.peer, arrival.data)
        except KeyError:
            return NO_COPY
        except ValueError:
            return MALFORMED
        if reason := self._check(
            replace(arrival, data=words(torch.cat([*message.vectors]))), round
        ):
            return reason
        self._waiting[arrival.peer, arrival.nets] = message
        sign = "+" if copies.keep(arrival.peer, message) else "-"
        self._receipt = arrival.exchange, sign + message.id
        return ""

    def translated(self, order: do.Instruction) -> do.Instruction:
        """Adapts an instruction of the state machine to sparse gossip, before it is carried out.

        An acknowledgment gets a note on whether we kept a copy of the sender's weights. A `Mix`
        gets full weights in place of sparse changes. A `HangUp` drops the copies for that peer.
        """
        exchange, receipt = self._receipt
        match order:
            case do.Reply(message=VectorAck(accepted=True) as ack) if ack.exchange == exchange:
                return replace(order, message=replace(ack, reason=receipt))
            case do.HangUp():
                self.see(ev.LinkDown(peer=order.peer))
            case do.Mix():
                whole = self.whole(order)
                for arrival in filter(self._is_encoded, order.arrivals):
                    del self._waiting[arrival.peer, arrival.nets]
                return whole
        return order

    def see(self, event: ev.Event) -> None:
        """Updates the weight copies shared with a peer when it answers or disconnects."""
        for copies in self._copies.values():
            match event:
                case ev.Answered(message=VectorAck(accepted=True, reason=receipt)):
                    copies.answered(event.peer, receipt[1:], is_kept=receipt[:1] == "+")
                case ev.Answered(message=VectorAck(reason=reason)) if reason == NO_COPY:
                    copies.begin_anew(event.peer)
                case ev.LinkDown():
                    copies.forget(event.peer)

    def whole(self, mix: do.Mix) -> do.Mix:
        """Returns the instruction `mix` with its sparse messages expanded to full weights."""

        def vector(arrival: Arrival) -> Arrival:
            message = self._waiting[arrival.peer, arrival.nets]
            if arrival.exchange in mix.bases:  # it is compared with networks as old as itself
                return replace(arrival, data=words(torch.cat([*message.vectors])))
            return replace(arrival, data=words(torch.cat(message.nearest(self._own(arrival.nets)))))

        arrivals = (vector(one) if self._is_encoded(one) else one for one in mix.arrivals)
        return replace(mix, arrivals=tuple(arrivals))

    def _is_encoded(self, arrival: Arrival) -> bool:
        return arrival.purpose == "mix" and len(arrival.data) != self._bare_bytes[arrival.nets]

    def _own(self, nets: Nets) -> list[Tensor]:
        return [torch.from_numpy(np.frombuffer(self.snapshot[net], "<f4").copy()) for net in nets]
