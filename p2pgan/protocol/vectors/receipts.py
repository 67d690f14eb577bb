"""Exchange ids, and the gate's memory of them."""

from dataclasses import dataclass, field
from typing import Final

import msgspec

SPAN: Final = 1024
"""The size of a replay window. A sender has no more unanswered vectors than this."""

OVERTAKEN: Final = "overtaken"

REPEATED: Final = "repeated"


def id_prefix(node: str, boot: str | None) -> str:
    """What the exchange ids of one boot of a node begin with."""
    return f"{node}.{(boot or '')[:8]}."


def id_counter(exchange: str, prefix: str) -> int | None:
    """The number at the end of an id that begins with `prefix`; `None` for any other id."""
    digits = exchange.removeprefix(prefix)
    well_formed = exchange.startswith(prefix) and digits.isascii() and digits.isdigit()
    return int(digits) if well_formed and len(digits) < 20 else None


class Met(msgspec.Struct, frozen=True, kw_only=True):
    """A `Window` in a checkpoint."""

    prefix: str
    latest: int
    bits: bytes
    """Little-endian."""


@dataclass(slots=True)
class Window:
    """The replay window for one boot of a sender, as in IPsec (RFC 4303, section 3.4.3).

    A bit per counter tells an overtaken vector, which is an accident, from a repeated one, a fault.
    """

    prefix: str
    latest: int = 0
    """The highest number so far; those of senders begin at 1."""
    _met: int = 1
    """Bit k: whether the number `latest - k` has come."""

    @property
    def met(self) -> Met:
        size = (self._met.bit_length() + 7) // 8
        bits = self._met.to_bytes(size, "little")
        return Met(prefix=self.prefix, latest=self.latest, bits=bits)

    @classmethod
    def of(cls, met: Met) -> "Window":
        bits = int.from_bytes(met.bits[: SPAN // 8], "little")
        return cls(met.prefix, met.latest, bits | 1)

    def has(self, number: int) -> bool:
        """Whether a counter was seen, or is too old to tell."""
        age = self.latest - number
        return age >= SPAN or (age >= 0 and bool(self._met >> age & 1))

    def meet(self, number: int) -> str:
        """Marks a counter as seen. Returns the reason to refuse its vector, or an empty string."""
        if self.has(number):
            return REPEATED
        ahead = number - self.latest
        if ahead <= 0:
            self._met |= 1 << -ahead
            return OVERTAKEN
        # Any number may come next: one that is far ahead must not make a bitmap as long as that.
        self._met = 1 if ahead >= SPAN else (self._met << ahead | 1) & ((1 << SPAN) - 1)
        self.latest = number
        return ""


@dataclass(slots=True)
class Latest:
    """The latest decisions for one boot of a sender."""

    prefix: str
    accepted: int = 0
    """Counter of the latest vector that was accepted."""
    refused: int = 0
    """Counter of the latest vector that was refused."""
    reason: str = ""


@dataclass(slots=True)
class Decisions:
    """The answers to retransmitted vectors.

    An answer may be lost, and a different second answer would double or lose the mass. So the first
    answer is final. A peer retransmits one vector at a time, so the latest answers suffice.
    """

    latest: dict[str, Latest] = field(default_factory=dict)

    def of(self, peer: str, prefix: str, counter: int) -> str | None:
        """Why a vector was refused; empty if it was accepted, `None` if it is new."""
        latest = self.latest.get(peer)
        if latest is None or latest.prefix != prefix:
            return None
        if counter == latest.accepted:
            return ""
        if counter == latest.refused:
            return latest.reason
        # Settled long ago: its sender has heard the answer, and does not listen.
        return REPEATED if counter < max(latest.accepted, latest.refused) else None

    def decide(self, peer: str, prefix: str, counter: int, reason: str) -> None:
        """Remembers an answer; an empty reason accepts the vector."""
        latest = self.latest.get(peer)
        if latest is None or latest.prefix != prefix:
            latest = self.latest[peer] = Latest(prefix)
        if reason:
            latest.refused, latest.reason = counter, reason
        else:
            latest.accepted = counter
