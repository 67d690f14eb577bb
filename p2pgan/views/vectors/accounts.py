"""Accounts for every vector: received, dropped, or in flight when a process ended.

Sender and receiver write separate records, which may disagree: a lost answer makes the sender give
up a vector that arrived, duplicates are refused, and both ends may record one drop. Each vector
gets one outcome here, and the receiver's record wins:

    sent      received   mixed | judged | discarded | held when its receiver's log breaks off
              dropped    by its receiver, or by its sender if its receiver has never taken it
              in flight  when a log breaks off without a stop record

Any other case is a bug or an incomplete log.
"""

from collections import deque
from collections.abc import Iterator, Mapping
from enum import Enum, auto
from typing import Final

import msgspec

from p2pgan.record import schema

REPEATED: Final = "repeated"
"""The drop reason for a duplicate; the vector itself was received."""

GIVEN_UP_MAX: Final = 1024
"""Abandoned vectors remembered per sender. Receivers have an equal window and refuse older ones."""


class Drop(Enum):
    """What a `vector_dropped` log record means for the transfer of network weights it refers to."""

    GIVEN_UP = auto()
    """The sender abandoned the vector before it was received."""
    REFUSED = auto()
    """The receiver did not accept it."""
    DISCARDED = auto()
    """It was received but not used."""
    KNOWN = auto()
    """The other end has already recorded its outcome."""
    COPY = auto()
    """A duplicate of a received vector."""
    UNDONE = auto()
    """No drop, but the receipt of a vector that its sender had abandoned."""


class OpenVector(msgspec.Struct, frozen=True, kw_only=True):
    """A transfer of network weights whose outcome (used or dropped) is not in the log."""

    exchange: str
    sender: str
    receiver: str
    round: int
    is_received: bool


class OpenVectors(msgspec.Struct, frozen=True, kw_only=True):
    """The weight transfers whose outcome is not in the log, grouped by the likely cause."""

    on_way: list[OpenVector]
    """In flight when one end died, or now if both still run."""
    held: list[OpenVector]
    """Received but not yet mixed when the receiver died, or now."""
    elsewhere: list[OpenVector]
    """Sent to nodes whose logs are missing."""
    unaccounted: list[OpenVector]
    """Last held by a node that stopped cleanly without recording an outcome."""
    unsent: list[OpenVector]
    """Received or refused, but missing from the sender's log."""

    def of_the_sent(self) -> Iterator[OpenVector]:
        """Yields the transfers of all groups except `unsent`, whose send record is missing."""
        yield from (*self.on_way, *self.held, *self.elsewhere, *self.unaccounted)


Life = tuple[str, int]
"""One process of a node: the node's id and the number of times that it has started."""


class _Passage(msgspec.Struct, gc=False):
    """What the log has shown so far about one transfer of network weights."""

    sender: str
    receiver: str
    round: int
    keeper: Life
    """The node life responsible for it: the sender, then the receiver."""
    is_sent: bool = False
    is_received: bool = False
    is_over: bool = False
    """Whether the receiver has mixed, judged, discarded or refused it."""
    reason: str = ""


class TransferAccounts:
    """Matches the sender's and receiver's records of each weight transfer, to find its outcome.

    Only unfinished transfers, and the latest ones that each sender gave up, stay in memory. Each
    node's records must come in order; those of different nodes may interleave freely.
    """

    def __init__(self, ids: Mapping[str, str] | None = None) -> None:
        """Takes the id of each node that the records call by another name."""
        self._ids = ids or {}
        self._open: dict[str, _Passage] = {}
        self._given_up: dict[str, deque[str]] = {}
        self._lives: dict[str, Life] = {}
        """The current life of each node."""
        self._stopped: set[Life] = set()
        """Lives that ended with a clean stop."""
        self._died: set[str] = set()
        """Nodes that began another life without having stopped."""

    def started(self, node: str) -> None:
        """Notes that a node's process started. A previous one that logged no stop has died."""
        life = self._life(node)
        if life[1] and life not in self._stopped:
            self._died.add(node)
        self._lives[node] = node, life[1] + 1

    def stopped(self, node: str) -> None:
        """Notes that a node stopped cleanly."""
        self._stopped.add(self._life(node))

    def _life(self, node: str) -> Life:
        life = self._lives.get(node)
        if life is None:
            life = self._lives[node] = node, 0
        return life

    def is_from(self, node: str, exchange: str) -> bool:
        """Returns whether `node` is the sender of a transfer, whose id begins with the sender's."""
        return exchange.startswith(f"{self._ids.get(node, node)}.")

    def sent(self, node: str, body: schema.VectorSent) -> None:
        passage = self._open.get(body.exchange)
        if passage is None:
            keeper = self._lives.get(node) or self._life(node)
            self._open[body.exchange] = _Passage(node, body.peer, body.round, keeper, True)
            return
        passage.is_sent = True
        self._forget(body.exchange, passage)

    def received(self, node: str, body: schema.VectorReceived) -> str:
        """Notes that `node` received a weight transfer.

        If the sender had already logged the transfer as dropped, returns the reason that it gave,
        so that the caller can undo that count. Otherwise returns an empty string.
        """
        passage, keeper = self._open.get(body.exchange), self._lives.get(node) or self._life(node)
        if passage is None:
            self._open[body.exchange] = _Passage(
                body.peer, node, body.round, keeper, is_received=True
            )
            return ""
        reason, passage.reason = passage.reason, ""
        passage.keeper, passage.is_received = keeper, True
        return reason

    def used(self, node: str, body: schema.VectorMixed | schema.VectorJudged) -> None:
        """Notes that the receiver has averaged in or scored the weights of a transfer."""
        del node
        exchange = body.exchange
        passage = self._open.get(exchange)
        if passage is not None:
            passage.is_over = True
            if passage.is_sent:
                del self._open[exchange]

    def dropped(self, node: str, body: schema.VectorDropped) -> Drop:
        """Notes that `node` logged a weight transfer as dropped, and returns what that means.

        `node` may be the transfer's sender or its receiver.
        """
        passage = self._open.get(body.exchange)
        if passage is None:
            return self._dropped_unknown(node, body)
        if node == passage.sender:
            if passage.is_received or passage.reason:
                return Drop.KNOWN
            passage.reason = body.reason
            self._remember(node, body.exchange)
            return Drop.GIVEN_UP
        if body.reason == REPEATED and (passage.is_received or passage.is_over):
            return Drop.COPY
        was_known = bool(passage.reason)
        passage.is_over, passage.reason = True, body.reason
        self._forget(body.exchange, passage)
        if passage.is_received:
            return Drop.DISCARDED
        return Drop.KNOWN if was_known else Drop.REFUSED

    def _dropped_unknown(self, node: str, body: schema.VectorDropped) -> Drop:
        """Classifies the drop of an untracked transfer, which is finished or was never seen."""
        if self.is_from(node, body.exchange):
            return Drop.KNOWN  # senders record what they send first
        if body.reason == REPEATED:
            return Drop.COPY
        keeper = self._life(node)
        self._open[body.exchange] = _Passage(
            body.peer, node, body.round, keeper, is_over=True, reason=body.reason
        )
        return Drop.REFUSED

    def _remember(self, sender: str, exchange: str) -> None:
        """Keeps tracking a transfer that its sender gave up, since it may still
        arrive.

        Only the latest `GIVEN_UP_MAX` such transfers of each sender are kept.
        """
        latest = self._given_up.setdefault(sender, deque())
        latest.append(exchange)
        if len(latest) > GIVEN_UP_MAX:
            self._open.pop(latest.popleft(), None)

    def _forget(self, exchange: str, passage: _Passage) -> None:
        """Stops tracking a transfer if both its sending and its outcome have been logged."""
        if passage.is_sent and passage.is_over:
            del self._open[exchange]

    def loose(self, writers: set[str]) -> OpenVectors:
        """Returns the weight transfers without a logged outcome, grouped by the likely cause.

        `writers` are the nodes whose logs are available.
        """
        loose = OpenVectors(on_way=[], held=[], elsewhere=[], unaccounted=[], unsent=[])
        ended = {life[0] for life in self._stopped if life == self._life(life[0])} - self._died
        for exchange, passage in self._open.items():
            vector = OpenVector(
                exchange=exchange,
                sender=passage.sender,
                receiver=passage.receiver,
                round=passage.round,
                is_received=passage.is_received,
            )
            if not passage.is_sent and passage.sender in writers:
                loose.unsent.append(vector)
            if passage.is_over or passage.reason:
                continue
            if passage.receiver not in writers:
                loose.elsewhere.append(vector)
            elif passage.keeper in self._stopped and passage.receiver in ended:
                loose.unaccounted.append(vector)
            else:
                (loose.held if passage.is_received else loose.on_way).append(vector)
        return loose
