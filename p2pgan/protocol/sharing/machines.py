"""Mixins that add the common sum to the machine of any role.

A node computes its own sums while it waits for its peers; the rest runs beside the training. A
coordinator contributes nothing, but forwards its workers' messages and learns the total.
"""

from functools import cache
from typing import Any

import msgspec

from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.checkpoints import decoded
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.gossip.peer import PeerMachine
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.machine import Machine
from p2pgan.protocol.messages import Chunk, Message, Summing
from p2pgan.protocol.phases import Phase
from p2pgan.protocol.settings import NodeSettings
from p2pgan.protocol.sharing.common_sum import SUM_TIMER, CommonSum, SumState
from p2pgan.protocol.vectors.exchanges import Outgoing
from p2pgan.protocol.vectors.gate import Expected, check_header


class Remembered(msgspec.Struct, frozen=True, kw_only=True):
    """Decodes only the secure sum's part of the protocol state that a checkpoint holds."""

    common: SumState = SumState()


class Sharing(Machine):
    """A mixin that adds the secure sum of test-image statistics to a node's state machine.

    It passes the sum's events to a `CommonSum`, and all other events to the class that it extends.
    """

    __slots__ = ()

    _common: CommonSum

    def share(self) -> None:
        """Sets up the secure sum, restoring any saved state. Call it right
        after the constructor."""
        settings = self._core.settings
        assert settings.common is not None, "statistics are not shared"
        parts = self._neighborhood, self._exchanges
        self._common = CommonSum(self._core, settings.common, *parts, self)
        if settings.state:
            self._common.recall(decoded(settings.state, Remembered).common)

    @property
    def is_past_half(self) -> bool:
        settings, used_s = self._core.settings, self.used_s(self._core.now)
        return 2 * self._iterations >= settings.iterations or 2 * used_s >= settings.limit_s

    def totals(self) -> tuple[do.Total, ...]:
        return tuple(self._common.totals.values())

    def _gather(self) -> None:
        self._common.start()
        if self._common.is_describing:
            self._core.emit(do.Describe())
        super()._gather()  # type: ignore[safe-super]

    def _work_done(self, event: ev.Event) -> None:
        if isinstance(event, ev.Described):
            self._common.begin(event.sums)
            self._described()
        else:
            super()._work_done(event)  # type: ignore[safe-super]

    def _described(self) -> None:
        """Called when this node's test-image statistics are computed, to resume
        work that waited."""

    def _timer(self, name: str) -> None:
        if name == SUM_TIMER:
            self._common.fired()
        else:
            super()._timer(name)  # type: ignore[safe-super]

    # -- peers -------------------------------------------------------------------------------------

    def _called(self, link: Link) -> None:
        super()._called(link)
        self._common.met(link)

    def _welcomed(self, link: Link) -> None:
        super()._welcomed(link)
        self._common.met(link)

    def _lost(self, peer: str) -> None:
        super()._lost(peer)
        self._common.lost(peer)

    def _hear(self, link: Link, message: Message) -> bool:
        if isinstance(message, Summing):
            return self._common.hear(link, message)
        return super()._hear(link, message)

    def _unwanted(self, arrival: Arrival) -> str:
        return "" if arrival.purpose == "sums" else super()._unwanted(arrival)

    def _take(self, arrival: Arrival, link: Link) -> None:
        if arrival.purpose == "sums":
            self._common.take(arrival)
        else:
            super()._take(arrival, link)  # type: ignore[safe-super]

    def _accepted(self, out: Outgoing) -> None:
        if out.purpose == "sums":
            self._common.answered(out)
        else:
            super()._accepted(out)

    def _returned(self, out: Outgoing, reason: str) -> None:
        if out.purpose == "sums":
            self._common.answered(out)
        else:
            super()._returned(out, reason)

    # -- the end -----------------------------------------------------------------------------------

    def _let_go(self) -> None:
        super()._let_go()
        self._common.end()

    def _held_bytes(self) -> int:
        return super()._held_bytes() + self._common.held_bytes()

    def _remembered(self, state: bytes) -> bytes:
        """Returns the encoded checkpoint state `state`, with the progress of the
        secure sum added."""
        fields = msgspec.msgpack.decode(state)
        return msgspec.msgpack.encode({**fields, "common": self._common.known})

    def validate(self) -> None:
        super().validate()
        self._common.validate()


class SharingPeer(Sharing, PeerMachine):
    """A gossip node that takes part in the secure sum of test-image statistics.

    It starts training only after it has computed its own statistics.
    """

    __slots__ = ("_begins",)

    _begins: bool
    """Whether training is ready to start and waits only for the node's own sums."""

    def _begin(self) -> None:
        self._begins = self._common.is_describing
        if not self._begins:
            super()._begin()

    def _described(self) -> None:
        if self._begins and self.phase is Phase.GATHERING:
            self._begin()

    def _gather(self) -> None:
        self._begins = False
        super()._gather()

    def _state(self) -> bytes:
        return self._remembered(super()._state())


class SharingInStar(Sharing):
    """A mixin that lets a coordinator or worker take part in the secure sum of test statistics."""

    __slots__ = ()

    def admit(self, link: Link, chunk: Chunk) -> int:
        common = self._core.settings.common
        if chunk.purpose != "sums" or common is None:
            size: int = super().admit(link, chunk)  # type: ignore[misc]
            return size
        return check_header(link.peer, chunk, Expected("sums", [()], common.bytes))

    def _go_on(self) -> None:
        """Continues as usual, except while this node is still computing
        its test-image statistics."""
        if not self._common.is_describing:
            super()._go_on()

    def _described(self) -> None:
        if self.phase is Phase.GATHERING:
            self._go_on()

    def _state(self) -> bytes:
        """Returns the protocol state for a checkpoint.

        Only the coordinator includes the secure sum's progress; workers fetch it again after a
        restart.
        """
        state, common = super()._state(), self._core.settings.common
        return self._remembered(state) if common is not None and common.is_hub else state


@cache
def _sharing_kind(kind: type[Machine]) -> Any:
    mixin = SharingPeer if issubclass(kind, PeerMachine) else SharingInStar
    return type(f"Sharing{kind.__name__}", (mixin, kind), {"__slots__": ()})


def sharing(kind: type[Machine], settings: NodeSettings) -> Machine:
    """Creates a state machine of class `kind` that also securely sums test-image statistics."""
    cls: Any = SharingPeer if kind is PeerMachine else _sharing_kind(kind)
    machine: Sharing = cls(settings)
    machine.share()
    return machine
