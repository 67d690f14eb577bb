"""The model of links: when a message arrives, how often, and whether it is intact.

A message waits for its line, is transmitted, and then takes its latency. A line carries one message
at a time at its full rate. A message occupies an uplink and a downlink at once, so alone it takes
as long as the slower of the two.

Faults are drawn per message, but once per vector: with a draw per chunk, a large vector would
hardly ever arrive. `SimulatedWire` keeps the order of messages, except for `Delivery.overtakes`.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np

from p2pgan.config.distributions import Constant, PerEdge
from p2pgan.config.distributions import latency as parse_latency
from p2pgan.config.virtual import VirtualConfig
from p2pgan.overlay.graph import Overlay
from p2pgan.seeds import EVERYONE, stream
from p2pgan.sim.virtual.capacity import Ends, capacity, edge_numbers, of_edge

HELD_ROUNDS: Final = 1.0
"""The longest delay of a reordered message. Most connections carry another within a round."""


class Delivery(NamedTuple):
    """One arrival of a message."""

    at_s: float
    corrupted: bool
    """Whether one bit is flipped."""
    overtakes: bool
    """Whether the message is exempt from the connection's order."""


class Fate(NamedTuple):
    """What the links do to a message, or to a vector with all its chunks."""

    copies: int
    """How often it arrives: 0 if it is lost, 2 if it is doubled."""
    late_s: float
    overtakes: bool


LOST: Final = Fate(copies=0, late_s=0.0, overtakes=False)
UNHARMED: Final = Fate(copies=1, late_s=0.0, overtakes=False)


@dataclass(frozen=True, kw_only=True)
class Rates:
    """The probability of each fault, per message or vector."""

    loss: float = 0.0
    duplication: float = 0.0
    reordering: float = 0.0
    corruption: float = 0.0
    delay_s: float = 0.0
    """The longest extra delay of a vector."""


class Links:
    """Latency, bandwidth and faults of all links."""

    def __init__(
        self, config: VirtualConfig, overlay: Overlay, *, seed: int, round_s: float
    ) -> None:
        """`round_s` is the length of a round at speed 1.

        Raises:
            OverlayError: if an edge lacks a latency or bandwidth that the configuration asks for.
        """
        self._rng = stream(seed, EVERYONE, "links")
        self._capacity = capacity(config, overlay, seed)
        self._latency = _latency(config, overlay, self._rng)
        self._held_s = HELD_ROUNDS * round_s
        self._rates = Rates(
            loss=config.loss,
            duplication=config.duplication,
            reordering=config.reordering,
            corruption=config.corruption,
            delay_s=config.delay_rounds * round_s,
        )
        self._is_calm = self._rates == Rates()
        """Whether all rates are 0, which spares the draws."""
        self._vectors: dict[Ends, tuple[str, Fate]] = {}
        """The latest vector between two nodes, whose chunks are consecutive."""

    def passage(
        self, sender: str, receiver: str, size_bytes: int, now: float, *, vector: str | None
    ) -> list[Delivery]:
        """The arrivals of a message sent now: none if it is lost, two if it is duplicated.

        A lost message still occupies the sender's line.

        Args:
            size_bytes: of all frames, at least 1.
            now: never less than in the previous call.
            vector: identifies the vector of a chunk; `None` for other messages, which
                `delay_rounds` does not affect.
        Raises:
            OverlayError: if only edges have a latency or a bandwidth, and none joins the two.
        """
        ends = (sender, receiver)
        bits = self._capacity.send(ends, size_bytes, now)
        fate = self._fate(ends, vector)
        return [self._delivery(ends, size_bytes, bits, now, fate) for _ in range(fate.copies)]

    def be_calm(self) -> None:
        """Turns all faults off. A vector that has begun keeps its fate."""
        self._rates, self._is_calm = Rates(), True

    def _fate(self, ends: Ends, vector: str | None) -> Fate:
        if vector is None:
            return self._drawn(0.0)
        latest = self._vectors.get(ends)
        if latest is None or latest[0] != vector:
            latest = self._vectors[ends] = vector, self._drawn(self._rates.delay_s)
        return latest[1]

    def _drawn(self, delay_s: float) -> Fate:
        if self._is_calm:
            return UNHARMED
        if self._happens(self._rates.loss):
            return LOST
        copies = 2 if self._happens(self._rates.duplication) else 1
        late_s = self._rng.uniform(0, delay_s) if delay_s else 0.0
        is_held = self._happens(self._rates.reordering)
        if is_held:
            late_s += self._rng.uniform(0, self._held_s)
        return Fate(copies, late_s, is_held or delay_s > 0)

    def _delivery(
        self, ends: Ends, size_bytes: int, bits: tuple[float, float], now: float, fate: Fate
    ) -> Delivery:
        is_corrupt = self._happens(self._rates.corruption)
        on_the_way_s = self._latency(ends) + fate.late_s
        there = bits[0] + on_the_way_s, bits[1] + on_the_way_s
        at_s = self._capacity.receive(ends, size_bytes, there, now)
        return Delivery(at_s, is_corrupt, fate.overtakes)

    def _happens(self, share: float) -> bool:
        """Draws only if the probability is above 0."""
        return share > 0 and self._rng.random() < share


def _latency(
    config: VirtualConfig, overlay: Overlay, rng: np.random.Generator
) -> Callable[[Ends], float]:
    """Draws the seconds of one message between two nodes."""
    found = parse_latency(config.latency_s, "virtual.latency_s")
    if isinstance(found, PerEdge):
        numbers = edge_numbers(overlay, "latency_s", above_0=False)
        return lambda ends: of_edge(numbers, ends, "latency_s")
    if isinstance(found, Constant):
        return lambda ends: found.value
    return lambda ends: found.draw(rng)
