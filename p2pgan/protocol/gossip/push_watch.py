"""The guard of a node that pushes: it has every arrival judged, and names who stays out of line.

Paired nodes have the same in `_shared_work.py`, where a partner's progress excuses its distance.
"""

from collections.abc import Collection

from msgspec.structs import asdict, replace

from p2pgan.protocol._suspicions import GATE_REASONS, Suspicions
from p2pgan.protocol.checkpoints import PeerState
from p2pgan.protocol.core import Core
from p2pgan.protocol.instructions import GuardedMix, Mix
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.record.schema import OutOfLineReason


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
