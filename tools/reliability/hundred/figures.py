"""What the records of a scenario tell, by one rule for both clocks.

Times are seconds since the phase began; infinite: it did not happen.
"""

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple, TypeVar

from p2pgan.overlay.graph import Overlay
from p2pgan.record import schema
from tools.reliability.hundred.scenario import Phase, Scenario

MEMBERSHIP: Final = ("ping", "pong", "ask", "rumors")
"""Kinds of messages."""

Kind = TypeVar("Kind")


class Entry(NamedTuple):
    """A record, at a time that all nodes share."""

    at_s: float
    node: str
    body: object


class Rates(NamedTuple):
    """One phase. Rates are per living node and second."""

    living: int
    exchanging: int
    """Living nodes that mixed a vector, or had one of theirs mixed."""
    exchanges: float
    """Vectors mixed."""
    lost: float
    """Share of the vectors sent that were never received."""
    membership_bytes: float
    """Sent, without the headers of ZeroMQ and TCP."""
    false_deaths: int
    """Living nodes that one within their reach declared dead."""


class Death(NamedTuple):
    """When one killed node was …"""

    suspected_s: float
    """… suspected by a neighbor,"""
    neighbor_s: float
    """… declared dead by a neighbor,"""
    all_s: float
    """… and by all surviving founders."""


class History:
    """The records of one play; `spans` are start and end of each phase on their clock."""

    def __init__(
        self,
        scenario: Scenario,
        overlay: Overlay,
        spans: Mapping[Phase, tuple[float, float]],
        entries: Iterable[Entry],
    ) -> None:
        self.scenario, self._overlay, self._spans = scenario, overlay, spans
        self._entries = sorted(entries, key=lambda entry: entry.at_s)
        self._received = {body.exchange for _, _, body in self._of(schema.VectorReceived)}

    def living(self, phase: Phase) -> set[str]:
        cast, phases = self.scenario.cast, list(self._spans)
        past = phases[: phases.index(phase) + 1]
        come = cast.contacts if "join" in past else ()
        return {*self.scenario.founders, *come} - {*(cast.killed if "kill" in past else ())}

    def rates(self, phase: Phase) -> Rates:
        span, living = self._spans[phase], self.living(phase)
        node_s = len(living) * (span[1] - span[0])
        mixed = [(node, body.peer) for _, node, body in self._of(schema.VectorMixed, *span)]
        sent = [body.exchange for _, _, body in self._of(schema.VectorSent, *span)]
        size = sum(
            tally.bytes or 0
            for _, _, body in self._of(schema.Traffic, *span)
            for kind, tally in body.sent.items()
            if kind in MEMBERSHIP
        )
        wronged = {
            body.peer
            for _, node, body in self._of(schema.PeerLost, *span)
            if body.reason == "silent"
            and not (phase == "partition" and self._across(node, body.peer))
        }
        return Rates(
            living=len(living),
            exchanging=len(living & {node for ends in mixed for node in ends}),
            exchanges=len(mixed) / node_s,
            lost=len({*sent} - self._received) / len(sent) if sent else math.nan,
            membership_bytes=size / node_s,
            false_deaths=len(wronged & living),
        )

    def deaths(self) -> list[Death]:
        from_s, survivors = self._spans["kill"][0], self.living("kill")
        suspected: dict[str, dict[str, float]] = defaultdict(dict)
        dead: dict[str, dict[str, float]] = defaultdict(dict)
        for at_s, node, suspicion in self._of(schema.PeerSuspected, from_s):
            suspected[suspicion.peer].setdefault(node, at_s - from_s)
        for at_s, node, loss in self._of(schema.PeerLost, from_s):
            if loss.reason == "silent":
                dead[loss.peer].setdefault(node, at_s - from_s)

        def first(times: Mapping[str, float], killed: str) -> float:
            return min(times.get(node, math.inf) for node in self._overlay.neighbors(killed))

        return [
            Death(
                suspected_s=first(suspected[killed], killed),
                neighbor_s=first(dead[killed], killed),
                all_s=max(dead[killed].get(node, math.inf) for node in survivors),
            )
            for killed in self.scenario.cast.killed
        ]

    def newcomers_s(self) -> list[float]:
        """Until each newcomer has mixed a vector: the networks that a member gives it."""
        from_s, first = self._spans["join"][0], dict[str, float]()
        for at_s, node, _ in self._of(schema.VectorMixed, from_s):
            first.setdefault(node, at_s - from_s)
        return [first.get(node, math.inf) for node in self.scenario.cast.contacts]

    def heard_s(self) -> list[float]:
        """Until a vector of each newcomer has been mixed."""
        from_s, first = self._spans["join"][0], dict[str, float]()
        for at_s, _, body in self._of(schema.VectorMixed, from_s):
            first.setdefault(body.peer, at_s - from_s)
        return [first.get(node, math.inf) for node in self.scenario.cast.contacts]

    def crossing_s(self) -> float:
        """From the partition's end until a vector is received from the other side."""
        from_s = self._spans["heal"][0]
        arrivals = self._of(schema.VectorReceived, from_s)
        times = (at_s for at_s, node, body in arrivals if self._across(node, body.peer))
        return next(times, math.inf) - from_s

    def whole_s(self) -> float:
        """From the partition's end until no living node takes another for dead, for the rest of the
        phase."""
        (from_s, to_s), living = self._spans["heal"], self.living("heal")
        wrong: set[tuple[str, str]] = set()
        whole_s = from_s
        for at_s, node, body in self._entries:
            if at_s >= to_s:
                break
            if isinstance(body, schema.PeerLost) and body.reason == "silent":
                wrong |= {(node, body.peer)} if {node, body.peer} <= living else set()
            elif isinstance(body, schema.PeerRecovered) and (node, body.peer) in wrong:
                wrong.remove((node, body.peer))
                whole_s = max(whole_s, at_s)
        return math.inf if wrong else whole_s - from_s

    def _across(self, node: str, other: str) -> bool:
        side = self.scenario.cast.side
        return (node in side) != (other in side)

    def _of(
        self, kind: type[Kind], from_s: float = -math.inf, to_s: float = math.inf
    ) -> Iterator[tuple[float, str, Kind]]:
        for at_s, node, body in self._entries:
            if from_s <= at_s < to_s and isinstance(body, kind):
                yield at_s, node, body
