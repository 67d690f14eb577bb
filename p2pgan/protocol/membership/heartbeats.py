"""Detects failed neighbors of an active view, by broken connections and unanswered pings.

Time is counted in turns of `probe_s`, so a node that was itself suspended does not suspect others
because of the gap. Each turn pings the neighbor whose last ping or answer is the oldest, and all
neighbors that have not answered yet. Only neighbors ping and answer each other, so this also
detects asymmetric views. There are no indirect probes, because an unreachable neighbor is useless
whether or not it is dead.
"""

import math
from dataclasses import dataclass
from typing import Final, Protocol

from p2pgan.protocol.core import Core
from p2pgan.protocol.membership.probes import HELP_TIMES
from p2pgan.protocol.messages import Ping, Talk
from p2pgan.protocol.settings import Timing
from p2pgan.record import schema

BROKEN_TURNS: Final = 2
"""The turns that a neighbor has to answer after our connection broke: at least one full turn."""


class Lines(Protocol):
    """The operations on connections that the failure detector needs."""

    def say(self, peer: str, message: Talk) -> bool:
        """Sends a membership message to `peer` on any open connection. Returns `False` if it has
        none."""

    def is_up(self, peer: str) -> bool:
        """Returns whether a peer has accepted the handshake on our outgoing connection."""


@dataclass(slots=True, kw_only=True)
class Pulse:
    """The liveness state of one neighbor."""

    down_left: int
    """Turns left for our connection to come up."""
    silent_left: int | None = None
    """Turns left for an answer; `None` if no ping is pending."""
    confirmed_s: float = -math.inf
    """The time at which the neighbor last confirmed that we are in its view."""
    was_up: bool = False
    is_suspect: bool = False
    is_degraded: bool = False


class Heartbeats:
    """Tracks the liveness of all neighbors."""

    __slots__ = ("_core", "_lines", "_refute", "call_turns", "patience", "pulses")

    def __init__(self, core: Core, timing: Timing, lines: Lines) -> None:
        self._core, self._lines = core, lines
        self._refute = math.ceil(timing.suspicion)
        answer = math.ceil((1 + HELP_TIMES) * timing.timeout_s / timing.probe_s)
        self.patience = answer + self._refute
        """Turns from an unanswered ping until the neighbor is dropped."""
        self.call_turns = 2 * self.patience
        """Turns allowed for connecting (directly or through a circuit) and for the handshake."""
        self.pulses: dict[str, Pulse] = {}

    def watch(self, peer: str, turns: int = 0) -> None:
        """Starts monitoring a new neighbor, which gets at least `turns` ping
        intervals to connect."""
        self.pulses[peer] = Pulse(down_left=max(turns, self.call_turns))

    def heard(self, peer: str) -> None:
        """Records that a message came from `peer`, which clears any suspicion that
        it has failed."""
        pulse = self.pulses.get(peer)
        if pulse is not None:
            pulse.silent_left = None
            if pulse.is_suspect:
                pulse.is_suspect = False
                self._core.log(schema.PeerRecovered(peer=peer, state="suspect"))

    def confirmed(self, peer: str, is_degraded: bool | None = None) -> None:
        """Records that `peer` also counts this node as a neighbor, and whether its training
        stalled."""
        pulse = self.pulses[peer]
        pulse.confirmed_s = self._core.now
        if is_degraded is not None and is_degraded != pulse.is_degraded:
            pulse.is_degraded = is_degraded
            self._core.log(schema.PeerDegraded(peer=peer, is_degraded=is_degraded))

    def broken(self, peer: str) -> None:
        """Pings a neighbor after the outgoing connection to it broke, and shortens its time to
        reply."""
        pulse = self.pulses.get(peer)
        if pulse is not None and pulse.was_up:
            pulse.silent_left = min(pulse.silent_left or BROKEN_TURNS, BROKEN_TURNS)
            self._ping(peer)

    def turn(self) -> list[str]:
        """Sends the pings that are due in this interval, and returns the neighbors that have timed
        out."""
        failed = [peer for peer, pulse in self.pulses.items() if self._fails(peer, pulse)]
        pulses = self.pulses
        idle = [p for p, pulse in pulses.items() if pulse.was_up and pulse.silent_left is None]
        if idle:
            oldest = min(idle, key=lambda peer: pulses[peer].confirmed_s)
            pulses[oldest].silent_left = self.patience
        for peer, pulse in pulses.items():
            if pulse.silent_left:
                self._ping(peer)
        return failed

    def _fails(self, peer: str, pulse: Pulse) -> bool:
        if self._lines.is_up(peer):
            pulse.was_up, pulse.down_left = True, self.call_turns
        else:
            pulse.down_left -= 1
        if pulse.silent_left is not None:
            pulse.silent_left -= 1
            if pulse.silent_left <= self._refute and not pulse.is_suspect:
                pulse.is_suspect = True
                self._core.log(schema.PeerSuspected(peer=peer, by=self._core.us.node))
        return pulse.silent_left == 0 or pulse.down_left <= 0

    def _ping(self, peer: str) -> None:
        self._lines.say(peer, Ping(clock=self._core.tick(), number=0, digest=b""))
