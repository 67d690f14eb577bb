"""Which neighbors a node has trained without. Their images fade from its generator meanwhile."""

from collections import Counter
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
        self._absent, self._missed = set(self._unmet), Counter[str]()
        """The neighbors that are not there, and the rounds trained without each."""
        self._heard: dict[str, int] = {}
        """The latest round of each neighbor that a vector came from."""

    def add(self, body: object) -> None:
        """Takes the next record."""
        match body:
            case schema.RoundFinished():
                self._round = body.round
                self._missed.update(self._absent)
            case schema.PeerJoined(peer=peer) | schema.PeerRecovered(peer=peer):
                self._unmet.discard(peer)
                self._absent.discard(peer)
            case schema.VectorReceived():
                self._unmet.discard(body.peer)
                self._heard[body.peer] = body.round
            case schema.PeerLost() if body.reason != "detached":
                self._absent.add(body.peer)

    def _gone(self, share: float) -> list[str]:
        least = max(share * self._round, _ROUNDS_MIN)
        return sorted(
            peer for peer in self._missed.keys() - self._unmet if self._missed[peer] > least
        )

    @property
    def spoil_result(self) -> bool:
        """Whether a neighbor never came, or left for good long before the end of its training."""
        short, left = (1 - _WRONG) * self._round, self._absent.intersection(self._gone(_WRONG))
        return bool(self._unmet) or any(self._heard.get(peer, 0) < short for peer in left)

    def warnings(self) -> list[str]:
        """Returns what the generator lacks at the end."""
        hint = "`p2pgan study` waits for sites, and keeps what they have contributed"
        never = f"{names_text(self._unmet)} never took part, and the generator lacks those images"
        lines = [never] * bool(self._unmet) + [
            f"`{peer}` was absent in {self._missed[peer]} of {self._round} rounds, in which the "
            "generator forgets its images"
            for peer in self._gone(_WARNED)
        ]
        return [f"{line} ({hint})" for line in lines[:1]] + lines[1:]
