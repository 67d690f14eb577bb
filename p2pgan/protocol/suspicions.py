"""Decides when a member whose networks are out of line is named, and when it is cleared.

Peers, lockstep and coordinators all count in this way. One odd arrival may be an
accident, such as the first one after an outage.
"""

import math
from collections.abc import Collection, Iterable, Mapping
from itertools import islice
from statistics import median_high
from typing import ClassVar, Final

from msgspec.structs import asdict, replace

from p2pgan.protocol.checkpoints import PeerState
from p2pgan.protocol.core import Core
from p2pgan.protocol.instructions import GuardedMix, Mix
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.record.schema import OutOfLineReason, PeerOutOfLine

GATE_REASONS: Final[Mapping[str, OutOfLineReason]] = {"norm": "norm", "not_finite": "not_finite"}
"""The refusals of the gate that count too, since the guard never sees those networks."""

_NAMED: Final = 3.0
"""The strikes at which a member is named. Each arrival that is out of line is one."""

_FORGIVEN: Final = 0.125
"""What an arrival in line takes off. It is far less than a strike, because a broken node has quiet
spells: after a very long step, Adam shortens its steps for hundreds of iterations."""

_CLEARED, _STRIKES_MAX = 1.0, 4.0
"""A member is cleared below the first. So a long fault is made up for by 25 good arrivals."""


_STEP_MAX: Final = 5.0
"""How many times as long as the others' a step may be, where all members start from one model."""

_COMPARED_MAX: Final = 32
"""The most members that a step is compared with, so that large runs take linear time."""


class Suspicions:
    """What one node holds against the others."""

    STATE: ClassVar = {"strikes": "strikes", "named": "named"}

    def __init__(self, *, leaves_out: bool) -> None:
        """`leaves_out` says whether the node stops merging a member that it has named."""
        self._leaves_out = leaves_out
        self.strikes: dict[str, float] = {}
        self.named: list[str] = []

    @property
    def suspects(self) -> set[str]:
        """The members that are named, or have a whole strike against them."""
        return {peer for peer, strikes in self.strikes.items() if strikes >= 1}

    def note(self, peer: str, round: int, reason: OutOfLineReason | None) -> PeerOutOfLine | None:
        """Counts an arrival, which is in line if there is no `reason`. Returns any news to log."""
        strikes = min(self.strikes.pop(peer, 0.0) + (1 if reason else -_FORGIVEN), _STRIKES_MAX)
        if strikes > 0:
            self.strikes[peer] = strikes
        if strikes >= _NAMED and peer not in self.named:
            self.named.append(peer)
        elif strikes < _CLEARED and peer in self.named:
            self.named.remove(peer)
        else:
            return None
        is_out = peer in self.named
        return PeerOutOfLine(
            peer=peer,
            round=round,
            is_out=is_out,
            is_left_out=is_out and self._leaves_out,
            reason=reason,
        )

    def recall(self, strikes: Mapping[str, float], named: Iterable[str]) -> None:
        self.strikes, self.named = dict(strikes), [*named]


class Steps:
    """Compares the steps of members that all start from one model."""

    STATE: ClassVar = {"latest": "_latest", "suspicions": "suspicions"}

    def __init__(self, *, is_defended: bool = False) -> None:
        """`is_defended` says whether a robust rule keeps out the steps that are out of line."""
        self._latest: dict[str, tuple[float, int]] = {}
        self.suspicions = Suspicions(leaves_out=is_defended)

    def note(self, steps: Mapping[str, tuple[float, int]], round: int) -> list[PeerOutOfLine]:
        """Takes the length and the iterations of some members' steps. Returns any news to log."""
        self._latest |= {member: one for member, one in steps.items() if 0 < one[0] < math.inf}
        news = (
            self.suspicions.note(member, round, None if self._fits(member, *step) else "distance")
            for member, step in sorted(steps.items())
        )
        return [one for one in news if one is not None]

    def _fits(self, member: str, length: float, iterations: int) -> bool:
        latest = islice(reversed(self._latest.items()), _COMPARED_MAX)
        usual = [
            theirs * max(1.0, iterations / max(1, made))  # more iterations may lead further
            for other, (theirs, made) in latest
            if other != member
        ]
        return length < _STEP_MAX * median_high(usual or [math.inf])


class PushWatch:
    """Keeps account of one node's senders. Unless it `drops`, it changes no merge."""

    def __init__(self, core: Core, neighborhood: Neighborhood, *, drops: bool) -> None:
        self._core, self._neighborhood, self.drops = core, neighborhood, drops
        self.suspicions = Suspicions(leaves_out=drops)

    def guarded(self, mix: Mix, round: int) -> GuardedMix:
        """Returns the instruction to judge and merge the arrivals of the node's `round`."""
        apart = tuple(float(abs(round - arrival.round)) for arrival in mix.arrivals)
        turn = len(self._neighborhood.ready())
        named = self.suspicions.named if self.drops else ()
        weights = zip(mix.arrivals, mix.weights or [1.0] * len(mix.arrivals), strict=True)
        mix = replace(mix, weights=tuple(w * (one.peer not in named) for one, w in weights))
        return GuardedMix(**asdict(mix), apart=apart, turn=turn)

    def judged(self, mix: Mix, out_of_line: Collection[str], round: int) -> None:
        for arrival in mix.came:
            self._note(arrival.peer, round, "distance" if arrival.exchange in out_of_line else None)

    def failed_gate(self, peer: str, reason: str, round: int) -> None:
        """Counts networks that the gate has kept out. They have spoiled nothing."""
        if self.drops and reason in GATE_REASONS:
            self._note(peer, round, GATE_REASONS[reason])

    def _note(self, peer: str, round: int, reason: OutOfLineReason | None) -> None:
        if news := self.suspicions.note(peer, round, reason):
            self._core.log(news)

    def remembered(self, state: PeerState) -> PeerState:
        return replace(state, strikes=self.suspicions.strikes, named=self.suspicions.named)

    def recall(self, state: PeerState) -> None:
        self.suspicions.recall(state.strikes or {}, state.named or ())
