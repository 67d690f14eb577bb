"""Counts the rounds that a node trains without each of its neighbors.

While a neighbor is absent, the node's generator learns nothing of that neighbor's images, and one
that does not replay them gradually forgets them.
"""

from collections import Counter
from collections.abc import Iterable
from typing import Final

from p2pgan.record import schema
from p2pgan.record._problems import warnings_of
from p2pgan.record.schema import Problem

_WARNED, _WRONG = 0.2, 1 / 3
"""Fractions of rounds without a neighbor above which we warn, or consider the result wrong."""

_ROUNDS_MIN: Final = 5
"""Absences up to this many rounds are ignored, since nodes normally finish a few rounds apart."""


class Absences:
    """Counts the rounds that a node trained while each of its neighbors was absent.

    The counts come from the node's log records, so they can be rebuilt after a restart.
    """

    def __init__(self, neighbors: Iterable[str], *, _are_workers: bool = False) -> None:
        self._are_workers = _are_workers
        """Whether the node is a coordinator, which counts the work of its neighbors itself."""
        self._neighbors = frozenset(neighbors)
        self._unmet, self._round = set(self._neighbors), 0
        self._trained = 0
        """The rounds that the node has trained. Their numbers may skip, or repeat on a resume."""
        self._absent, self._missed = set(self._unmet), Counter[str]()
        """The neighbors that are absent now, and the number of rounds trained without each."""
        self._heard: dict[str, int] = {}
        """The round of the latest vector received from each neighbor."""
        self._failed: set[str] = set()
        """The neighbors that have stopped without a word, and have not come back."""
        self._finished: set[str] = set()
        """The nodes that have confirmed the result, of which only a farewell can still get lost."""

    def add(self, body: object) -> None:
        """Updates the counts with the next log record."""
        match body:
            case schema.RoundFinished():
                self._round = body.round
                self._trained += 1
                self._finished.clear()
                self._missed.update(self._absent)
            case schema.PeerJoined(peer=peer) | schema.PeerRecovered(peer=peer):
                self._meet({peer})
            case schema.Confirmed():  # these have taken part, if only over other links
                self._finished.update(body.nodes)
                self._meet(self._finished)
            case schema.VectorReceived():
                self._unmet.discard(body.peer)
                self._heard[body.peer] = body.round
            case schema.PeerLost() if body.reason != "detached" and body.peer not in self._finished:
                self._absent.add(body.peer)
                if body.reason != "left":
                    self._failed.add(body.peer)

    def _meet(self, peers: set[str]) -> None:
        self._unmet -= peers
        self._absent -= peers
        self._failed -= peers

    @property
    def _unheard(self) -> set[str]:
        """The neighbors that never connected, or failed before they had sent anything.

        The networks of any other node arrive through the neighbors, so its silence shows nothing.
        """
        silent = (self._failed & self._neighbors) - self._heard.keys()
        return self._unmet | (set() if self._are_workers else silent)

    def _gone(self, share: float) -> list[str]:
        least = max(share * self._trained, _ROUNDS_MIN)
        return sorted(
            peer for peer in self._missed.keys() - self._unheard if self._missed[peer] > least
        )

    @property
    def spoil_result(self) -> bool:
        """Whether the generator lacks too much of a neighbor's data to count as a success.

        This is the case if a neighbor never connected, or left for good during the first two thirds
        of the rounds.
        """
        return any(one.code in ("absent", "left_early") for one in self.problems())

    def problems(self) -> list[Problem]:
        """Returns the neighbors that never connected, were lost, or missed many rounds."""
        short, left = (1 - _WRONG) * self._round, self._absent.intersection(self._gone(_WRONG))
        problems = [Problem(code="absent", nodes=[peer]) for peer in self._unheard]
        problems += [Problem(code="died", nodes=[peer]) for peer in self._failed - self._unheard]
        for peer in () if self._are_workers else self._gone(_WARNED):
            is_early = peer in left and self._heard.get(peer, 0) < short
            problems.append(
                Problem(
                    code="left_early" if is_early else "counts_little",
                    nodes=[peer],
                    text=f"`{peer}` was absent in {self._missed[peer]} of {self._trained} rounds, "
                    "in which the generator did not learn its images",
                    remedy="`p2pgan study` lets an absent site make up its iterations later",
                )
            )
        return problems

    def warnings(self) -> list[str]:
        """Returns warnings about neighbors that never connected or missed many rounds."""
        return warnings_of(one for one in self.problems() if one.code != "died")
