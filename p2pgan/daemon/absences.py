"""Which neighbors a node has trained without. Their images fade from its generator meanwhile."""

from collections.abc import Iterable
from typing import Final

from p2pgan.record import schema
from p2pgan.text.wording import names_text

_WARNED, _WRONG = 0.2, 1 / 3
"""Shares of a node's training without a neighbor: worth a warning, and a wrong result."""

_ROUNDS_MIN: Final = 5
"""Nodes end a few rounds apart without any harm."""


class Absences:
    """Follows the records of one node, through all its starts."""

    def __init__(self, neighbors: Iterable[str]) -> None:
        self._unmet, self._round = set(neighbors), 0
        self._lost: dict[str, int] = {}
        """The own round in which each neighbor was lost."""
        self._heard: dict[str, int] = {}
        """The latest round of each neighbor that a vector came from."""

    def add(self, body: object) -> None:
        """Takes the next record."""
        match body:
            case schema.RoundFinished():
                self._round = body.round
            case schema.PeerJoined(peer=peer) | schema.PeerRecovered(peer=peer):
                self._unmet.discard(peer)
                self._lost.pop(peer, None)
            case schema.VectorReceived():
                self._unmet.discard(body.peer)
                self._heard[body.peer] = body.round
            case schema.PeerLost() if body.reason != "detached" and body.peer not in self._unmet:
                self._lost.setdefault(body.peer, self._round)

    def _gone(self, share: float) -> dict[str, int]:
        least = max(share * self._round, _ROUNDS_MIN)
        return {peer: at for peer, at in self._lost.items() if self._round - at > least}

    @property
    def spoil_result(self) -> bool:
        """Whether a neighbor never came, or left long before the end of its own training."""
        short = (1 - _WRONG) * self._round
        return bool(self._unmet) or any(self._heard.get(p, 0) < short for p in self._gone(_WRONG))

    def warnings(self) -> list[str]:
        """Returns what the generator lacks at the end."""
        hint = "`p2pgan study` waits for sites, and keeps what they have contributed"
        never = f"{names_text(self._unmet)} never took part, and the generator lacks those images"
        lines = [never] * bool(self._unmet) + [
            f"`{peer}` was gone from round {at} of {self._round}: the generator forgets its images"
            for peer, at in sorted(self._gone(_WARNED).items())
        ]
        return [f"{line} ({hint})" for line in lines[:1]] + lines[1:]
