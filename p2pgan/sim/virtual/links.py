"""The model of links: when a message arrives, how often, and whether it is intact.

A message waits for its line, is transmitted, and then takes its latency. A line carries one message
at a time at its full rate. A message occupies an uplink and a downlink at once, so alone it takes
as long as the slower of the two.

Faults are drawn per message, but once per vector: with a draw per chunk, a large vector would
hardly ever arrive. `SimulatedWire` keeps the order of messages, except for `Delivery.overtakes`.
"""

from abc import ABC, abstractmethod
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np

from p2pgan.config.distributions import UNLIMITED, Constant, Distribution, Home, PerEdge
from p2pgan.config.distributions import bandwidth as parse_bandwidth
from p2pgan.config.distributions import latency as parse_latency
from p2pgan.config.virtual import VirtualConfig
from p2pgan.errors import OverlayError
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.properties import IDEAL_LINK, Routed, link_values
from p2pgan.seeds import EVERYONE, stream

BITS_PER_MBIT = 1e6

Ends = tuple[str, str]
"""Sender and receiver of a message, or two nodes joined by an edge."""


class BusyLine:
    """Tracks when one direction of a simulated link is busy; it carries one message at a time."""

    def __init__(self) -> None:
        self._busy: list[tuple[float, float]] = []

    def take(self, length_s: float, ready_s: float, now: float) -> float:
        """Reserves the link for `length_s` seconds, as early as possible from time `ready_s` on.

        Returns the start of the reservation. The current time `now` must not be after `ready_s`,
        and must never decrease between calls.
        """
        del self._busy[: bisect_right(self._busy, now, key=lambda busy: busy[1])]
        start_s, place = ready_s, len(self._busy)
        for later, (from_s, to_s) in enumerate(self._busy):
            if start_s + length_s <= from_s:
                place = later
                break
            start_s = max(start_s, to_s)
        if place and self._busy[place - 1][1] == start_s:  # merge adjacent intervals
            self._busy[place - 1] = (self._busy[place - 1][0], start_s + length_s)
        else:
            self._busy.insert(place, (start_s, start_s + length_s))
        return start_s

    def is_idle(self, now: float) -> bool:
        """Returns whether every transmission scheduled on this link has ended by the time `now`."""
        return not self._busy or self._busy[-1][1] <= now


class Capacity(ABC):
    """Models how limited bandwidth delays messages in the simulated network."""

    @abstractmethod
    def send(self, ends: Ends, size_bytes: int, now: float) -> tuple[float, float]:
        """Schedules a message on the sender's link; returns when its first and last bit leave.

        `ends` is the pair `(sender, receiver)`.
        """

    @abstractmethod
    def receive(self, ends: Ends, size_bytes: int, bits: tuple[float, float], now: float) -> float:
        """Returns the time at which a message has fully arrived, given the receiver's bandwidth.

        `ends` is the pair `(sender, receiver)`. `bits` holds the earliest times at which the
        message's first and last bit can reach the receiver.
        """

    def forget(self, ends: Ends, now: float) -> None:
        """Frees the memory kept for the two nodes `ends`, unless it could delay a later message."""
        del ends, now


class Unlimited(Capacity):
    """A bandwidth model without limits, in which transmitting a message takes no time."""

    def send(self, ends: Ends, size_bytes: int, now: float) -> tuple[float, float]:
        del ends, size_bytes
        return now, now

    def receive(self, ends: Ends, size_bytes: int, bits: tuple[float, float], now: float) -> float:
        del ends, size_bytes, now
        return bits[1]


class PerConnection(Capacity):
    """Every connection has a bandwidth of its own, in each direction."""

    def __init__(self, bandwidth: Bandwidths) -> None:
        self._bandwidth, self._lines = bandwidth, defaultdict[Ends, BusyLine](BusyLine)

    def send(self, ends: Ends, size_bytes: int, now: float) -> tuple[float, float]:
        length_s = _seconds(size_bytes, self._bandwidth.mbps(ends))
        start_s = self._lines[ends].take(length_s, now, now)
        return start_s, start_s + length_s

    def receive(self, ends: Ends, size_bytes: int, bits: tuple[float, float], now: float) -> float:
        del ends, size_bytes, now
        return bits[1]

    def forget(self, ends: Ends, now: float) -> None:
        for way in (ends, (ends[1], ends[0])):
            if self._lines[way].is_idle(now):
                del self._lines[way]
        self._bandwidth.forget(ends)


class PerMachine(Capacity):
    """All connections of a machine share its uplink and its downlink."""

    def __init__(self, home: Home) -> None:
        self._home = home
        self._uplinks, self._downlinks = (
            defaultdict[str, BusyLine](BusyLine),
            defaultdict[str, BusyLine](BusyLine),
        )

    def send(self, ends: Ends, size_bytes: int, now: float) -> tuple[float, float]:
        length_s = _seconds(size_bytes, self._home.up_mbps)
        start_s = self._uplinks[ends[0]].take(length_s, now, now)
        return start_s, start_s + length_s

    def receive(self, ends: Ends, size_bytes: int, bits: tuple[float, float], now: float) -> float:
        length_s = _seconds(size_bytes, self._home.down_mbps)
        ready_s = max(bits[0], bits[1] - length_s)  # a slow uplink does not hold the downlink
        downlink = self._downlinks[ends[1]]
        return downlink.take(length_s, ready_s, now) + length_s


class Bandwidths:
    """The bandwidth of every connection in Mbit/s, the same in both directions."""

    def __init__(self, source: Distribution | PerEdge, overlay: Overlay, seed: int) -> None:
        """Takes `source`: a distribution to sample each connection's bandwidth from, or `PerEdge`.

        With `PerEdge`, bandwidths come from the attributes of the overlay's edges.

        Raises:
            OverlayError: if no edge has a bandwidth, or one is not above 0.
        """
        self._seed = seed
        self._source = None if isinstance(source, PerEdge) else source
        self._known = {} if self._source else edge_numbers(overlay, "bandwidth_mbps")

    def mbps(self, ends: Ends) -> float:
        """Returns the bandwidth between two nodes in Mbit/s."""
        if self._source is None:
            return of_edge(self._known, ends, "bandwidth_mbps")
        key = (min(ends), max(ends))
        if key not in self._known:
            rng = stream(self._seed, "\x1f".join(key), "links")
            self._known[key] = self._source.draw(rng)
        return self._known[key]

    def forget(self, ends: Ends) -> None:
        """Drops the cached random bandwidth between two nodes. Resampling gives the same value."""
        if self._source is not None:
            self._known.pop((min(ends), max(ends)), None)


def capacity(config: VirtualConfig, overlay: Overlay, seed: int) -> Capacity:
    """Returns the bandwidth model that `virtual.bandwidth_mbps` names.

    Raises:
        OverlayError: if bandwidths are given per edge, and there is none or an invalid one.
    """
    bandwidth = parse_bandwidth(config.bandwidth_mbps, "virtual.bandwidth_mbps")
    if isinstance(bandwidth, Home):
        return PerMachine(bandwidth)
    if bandwidth == UNLIMITED:
        return Unlimited()
    return PerConnection(Bandwidths(bandwidth, overlay, seed))


def edge_numbers(overlay: Overlay, name: str) -> dict[Ends, float]:
    """Returns the link property `name` of every edge. An edge that does not state it is ideal.

    Raises:
        OverlayError: if no edge states it, or a value is out of range.
    """
    stated = link_values(overlay, name)
    edges = [(node, peer) for node in overlay.nodes for peer in overlay.graph[node]]
    if edges and not stated:
        raise OverlayError(
            message=f"no edge of the overlay `{overlay.name}` has a `{name}`",
            at=f"virtual.{name}",
            hint="add this attribute to an overlay file, or set one value for all connections",
        )
    return Routed(dict.fromkeys(edges, IDEAL_LINK[name]) | stated, name)


def of_edge(numbers: Mapping[Ends, float], ends: Ends, name: str) -> float:
    """Returns the latency or bandwidth `name` between two nodes, given that of every edge."""
    routed = numbers if isinstance(numbers, Routed) else Routed(numbers, name)
    return routed[ends]


def _seconds(size_bytes: int, mbps: float) -> float:
    return size_bytes * 8 / (mbps * BITS_PER_MBIT)


HELD_ROUNDS: Final = 1.0
"""The longest delay of a reordered message. Most connections carry another within a round."""


class Delivery(NamedTuple):
    """When and how one copy of a simulated message reaches its receiver."""

    at_s: float
    corrupted: bool
    """Whether one bit is flipped."""
    overtakes: bool
    """Whether the message is exempt from the connection's order."""


class Fate(NamedTuple):
    """The random faults chosen for a simulated message: loss, duplication, delay and reordering.

    All chunks of one transfer of network weights share the same faults.
    """

    copies: int
    """The number of arrivals: 0 if the message is lost, 2 if it is duplicated."""
    late_s: float
    overtakes: bool


LOST: Final = Fate(copies=0, late_s=0.0, overtakes=False)
UNHARMED: Final = Fate(copies=1, late_s=0.0, overtakes=False)


@dataclass(frozen=True, kw_only=True)
class Rates:
    """The probabilities of link faults, per message or per whole transfer of network weights."""

    loss: float = 0.0
    duplication: float = 0.0
    reordering: float = 0.0
    corruption: float = 0.0
    delay_s: float = 0.0
    """The longest extra delay of a vector."""


class Links:
    """The simulated latency, bandwidth and message faults of all links between nodes."""

    def __init__(
        self, config: VirtualConfig, overlay: Overlay, *, seed: int, round_s: float
    ) -> None:
        """Builds the links. `round_s` is the length of a round at speed 1.

        Raises:
            OverlayError: if no edge has a property that the configuration asks for.
        """
        self._rng = stream(seed, EVERYONE, "links")
        self._capacity = capacity(config, overlay, seed)
        self._latency = _latency(config, overlay, self._rng)
        self._held_s = HELD_ROUNDS * round_s
        self._losses = edge_numbers(overlay, "loss") if config.loss == "overlay" else {}
        self._rates = Rates(
            loss=0.0 if config.loss == "overlay" else config.loss,
            duplication=config.duplication,
            reordering=config.reordering,
            corruption=config.corruption,
            delay_s=config.delay_rounds * round_s,
        )
        self._is_calm = self._rates == Rates() and not self._losses
        """Whether all rates are 0, which spares the draws."""
        self._is_faultless = self._is_calm
        """Whether all rates were 0 from the start, so that no vector's faults need tracking."""
        is_instant = parse_latency(config.latency_s, "virtual.latency_s") == Constant(0.0)
        self.are_ideal = is_instant and self._is_faultless and type(self._capacity) is Unlimited
        """Whether every message arrives at once and intact."""
        self._vectors: dict[Ends, tuple[str, Fate]] = {}
        """The latest vector between two nodes, whose chunks are consecutive."""

    def passage(
        self, sender: str, receiver: str, size_bytes: int, now: float, *, vector: str | None
    ) -> list[Delivery]:
        """Simulates sending a message, and returns its deliveries: none if lost, two if duplicated.

        A lost message still uses the sender's bandwidth.

        Args:
            size_bytes: the size of the message, at least 1.
            now: the current time, never less than in the previous call.
            vector: if the message is a chunk of network weights, the id of that transfer; otherwise
                `None`. Only such chunks are delayed by `virtual.delay_rounds`.
        """
        ends = (sender, receiver)
        if self._is_faultless and type(self._capacity) is Unlimited:
            return [Delivery(now + self._latency(ends), False, False)]
        bits = self._capacity.send(ends, size_bytes, now)
        fate = self._fate(ends, vector)
        return [self._delivery(ends, size_bytes, bits, now, fate) for _ in range(fate.copies)]

    def forget(self, ends: Ends, now: float) -> None:
        """Frees the memory kept for the connection between two nodes (`ends`) once it is closed."""
        self._vectors.pop(ends, None)
        self._capacity.forget(ends, now)

    def be_calm(self) -> None:
        """Turns off all link faults. A transfer of weights that has begun keeps its faults."""
        self._rates, self._is_calm = Rates(), True

    def _fate(self, ends: Ends, vector: str | None) -> Fate:
        if vector is None:
            return self._drawn(ends, 0.0)
        latest = self._vectors.get(ends)
        if latest is None or latest[0] != vector:
            latest = self._vectors[ends] = vector, self._drawn(ends, self._rates.delay_s)
        return latest[1]

    def _drawn(self, ends: Ends, delay_s: float) -> Fate:
        if self._is_calm:
            return UNHARMED
        if self._happens(self._losses.get(ends, self._rates.loss)):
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
        earliest = bits[0] + on_the_way_s, bits[1] + on_the_way_s
        at_s = self._capacity.receive(ends, size_bytes, earliest, now)
        return Delivery(at_s, is_corrupt, fate.overtakes)

    def _happens(self, share: float) -> bool:
        """Returns `True` with probability `share`. A probability of 0 uses no random number."""
        return share > 0 and self._rng.random() < share


def _latency(
    config: VirtualConfig, overlay: Overlay, rng: np.random.Generator
) -> Callable[[Ends], float]:
    """Returns a function that draws the latency in seconds of a message between two nodes."""
    latency = parse_latency(config.latency_s, "virtual.latency_s")
    if isinstance(latency, PerEdge):
        numbers = edge_numbers(overlay, "latency_s")
        return lambda ends: of_edge(numbers, ends, "latency_s")
    if isinstance(latency, Constant):
        return lambda ends: latency.value
    return lambda ends: latency.draw(rng)
