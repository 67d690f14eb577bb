"""Measures for whom a daemon waits, and words that for its console and its status."""

from collections import defaultdict
from collections.abc import Mapping
from typing import Final

import msgspec

from p2pgan.protocol.phases import Phase
from p2pgan.text.wording import duration_text, names_text

_WINDOW_S: Final = 10.0
"""Shares are measured over at least this time, and at least `_WINDOW_ROUNDS` rounds."""

_WINDOW_ROUNDS: Final = 4

_NOTABLE_SHARE: Final = 0.25
"""Equal machines wait less than this share of their time for any one neighbor."""

_PEERS_MAX: Final = 20
"""Limits the size of a status."""

_PURPOSES: Final = {
    Phase.GATHERING: "to connect",
    Phase.SWAPPING: "to exchange networks",
    Phase.SETTLING: "to finish training",
    Phase.CONCLUDING: "to take the last step",
    Phase.CONFIRMING: "to confirm the result",
    Phase.ASSEMBLING: "to take work",
    Phase.COLLECTING: "to deliver work",
    Phase.WAITING: "to send work",
}

_IN_ROUNDS: Final = (Phase.SWAPPING, Phase.COLLECTING, Phase.WAITING)


class Waits(msgspec.Struct, frozen=True, kw_only=True):
    """For whom a node waits now, and for whom it has waited in its latest rounds."""

    peers: tuple[str, ...] = ()
    purpose: str = ""
    duration_s: float = 0.0
    shares: dict[str, float] = {}
    """The share of the time in which it waited for each neighbor and for no other."""

    def current_text(self) -> str:
        peers, duration = names_text(self.peers), duration_text(self.duration_s)
        return f"has been waiting {duration} for {peers} {self.purpose}"

    @property
    def slowest(self) -> str:
        """The neighbor that holds the node back most; empty if none does so notably."""
        peer = max(self.shares, key=self.shares.__getitem__, default="")
        return peer if self.shares.get(peer, 0.0) >= _NOTABLE_SHARE else ""

    def share_text(self) -> str:
        percent = 100 * self.shares[self.slowest]
        return f"spends {percent:.0f} % of its time waiting for {names_text([self.slowest])}"

    def renamed(self, names: Mapping[str, str]) -> "Waits":
        """Returns a copy that calls nodes by their `names`."""
        peers = tuple(names.get(peer, peer) for peer in self.peers)
        shares = {names.get(peer, peer): share for peer, share in self.shares.items()}
        return msgspec.structs.replace(self, peers=peers, shares=shares)


class WaitMeter:
    """Adds up the waits of a node. Call `observe` whenever its machine may have moved on."""

    def __init__(self, now: float) -> None:
        self._phase, self._round = Phase.IDLE, 0
        self._peers: tuple[str, ...] = ()
        self._seen_s = self._since_s = self._window_s = now
        self._window_round = 0
        self._waited_s: defaultdict[str, float] = defaultdict(float)
        self._shares: dict[str, float] = {}

    def observe(self, phase: Phase, round: int, peers: tuple[str, ...], now: float) -> None:
        """Notes that the node waits for `peers` from now on."""
        if self._phase in (Phase.IDLE, Phase.GATHERING, Phase.PAUSED):
            self._begin_window(round, now)
        elif self._phase in _IN_ROUNDS and len(self._peers) == 1:
            self._waited_s[self._peers[0]] += now - self._seen_s
        if (phase, round) != (self._phase, self._round) or not {*peers} & {*self._peers}:
            self._since_s = now
        self._phase, self._round, self._peers, self._seen_s = phase, round, peers, now
        span_s = now - self._window_s
        if span_s >= _WINDOW_S and round >= self._window_round + _WINDOW_ROUNDS:
            longest = sorted(self._waited_s, key=self._waited_s.__getitem__)[-_PEERS_MAX:]
            self._shares = {peer: self._waited_s[peer] / span_s for peer in longest}
            self._begin_window(round, now)

    def _begin_window(self, round: int, now: float) -> None:
        self._window_s, self._window_round = now, round
        self._waited_s.clear()

    def waits(self, now: float) -> Waits:
        if not self._peers:
            return Waits(shares=self._shares)
        return Waits(
            peers=self._peers[:_PEERS_MAX],
            purpose=_PURPOSES.get(self._phase, "to answer"),
            duration_s=now - self._since_s,
            shares=self._shares,
        )
