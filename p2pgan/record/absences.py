"""Whom a generator lacks: the rounds trained without each neighbor, and the rule for a result.

While a neighbor is absent, the node's generator learns nothing of that neighbor's images, and one
that does not replay them gradually forgets them.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from typing import Final

from p2pgan.record import schema
from p2pgan.record.schema import MissingReason, Problem

_WARNED, _WRONG = 0.2, 1 / 3
"""Fractions of rounds without a neighbor above which we warn, or consider the result wrong."""

_ROUNDS_MIN: Final = 5
"""Absences up to this many rounds are ignored, since nodes normally finish a few rounds apart."""


class Absences:
    """Counts the rounds that a node trained while each of its neighbors was absent.

    The counts come from the node's log records, so they can be rebuilt after a restart.
    """

    def __init__(self, neighbors: Iterable[str], *, are_workers: bool = False) -> None:
        self._are_workers = are_workers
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
        self._detached: set[str] = set()
        """The nodes that the overlay no longer links to this one."""
        self._iterations, self._has_ended = 0, False
        self._awaited: dict[str, int] = {}
        """The neighbors that it has not met since a restart, each with its iterations then."""

    def add(self, body: object) -> None:
        """Updates the counts with the next log record."""
        match body:
            case schema.NodeStopped(reason="finished"):
                self._has_ended = True
            case schema.NodeStarted(is_connected=True):
                self._unmet, self._absent = set(), set()
            case schema.NodeStarted():  # those that have finished are due only in a longer run
                excused = self._unmet if self._has_ended else self._absent
                self.resume(self._neighbors - excused - self._detached, self._iterations)
            case schema.RoundFinished():
                if body.round > self._round:  # a round that a restart repeats counts once
                    self._round, self._trained = body.round, self._trained + 1
                    self._missed.update(self._absent)
                self._iterations, self._has_ended = body.iterations, False
                self._finished.clear()
            case schema.PeerJoined(peer=peer) | schema.PeerRecovered(peer=peer):
                self._meet({peer})
            case schema.Confirmed():  # these have taken part, if only over other links
                self._finished.update(body.nodes)
                self._meet(self._finished)
            case schema.VectorReceived():
                self._unmet.discard(body.peer)
                self._heard[body.peer] = body.round
            case schema.PeerLost(reason="detached"):
                self._detached.add(body.peer)
            case schema.PeerLost() if body.peer not in self._finished:
                self._absent.add(body.peer)
                if body.reason != "left":
                    self._failed.add(body.peer)

    def _meet(self, peers: set[str]) -> None:
        self._unmet -= peers
        self._absent -= peers
        self._failed -= peers
        self._detached -= peers
        for peer in peers:
            self._awaited.pop(peer, None)

    def resume(self, met: Iterable[str], iterations: int) -> None:
        """Awaits the neighbors that the node has `met` before its restart at these `iterations`."""
        for peer in self._neighbors.intersection(met):
            self._unmet.discard(peer)
            self._absent.add(peer)
            self._awaited.setdefault(peer, iterations)

    @property
    def unreturned(self) -> set[str]:
        """The neighbors that have missed all of the node's training since a restart."""
        return {peer for peer, since in self._awaited.items() if since < self._iterations}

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

    def problems(self) -> list[Problem]:
        """Returns the neighbors that never connected, were lost, or missed many rounds."""
        short, left = (1 - _WRONG) * self._round, self._absent.intersection(self._gone(_WRONG))
        problems = [Problem(code="absent", nodes=[peer]) for peer in self._unheard]
        problems += [Problem(code="died", nodes=[peer]) for peer in self._failed - self._unheard]
        unreturned = self.unreturned - self._unheard
        problems += map(self._of_unreturned, sorted(unreturned))
        for peer in () if self._are_workers else self._gone(_WARNED):
            is_early = peer in left and self._heard.get(peer, 0) < short
            if peer in unreturned and not is_early:
                continue
            problems.append(
                Problem(
                    code="left_early" if is_early else "counts_little",
                    nodes=[peer],
                    text=f"`{peer}` was absent in {self._missed[peer]} of {self._trained} rounds, "
                    "in which the generator did not learn its images",
                )
            )
        return problems

    def _of_unreturned(self, peer: str) -> Problem:
        since, total = self._awaited[peer], self._iterations
        is_early = since < (1 - _WRONG) * total and not self._are_workers
        return Problem(
            code="left_early" if is_early else "died",
            nodes=[peer],
            text=f"`{peer}` did not come back after a resume, and missed the last "
            f"{total - since:,} of {total:,} iterations",
            remedy="resume all sites together, with a longer training",
        )


# --------------------------------------------------------------------------------------------------
# The one rule for whether a generator is the group's result, and whom it lacks.
#
# The daemons' vote, the last mean in lockstep and the assessment of a log all ask this module.


def is_majority(count: int, members: int) -> bool:
    """Returns whether so many votes make a result, among `members` that include broken ones."""
    return 2 * count > members


def missing_from(
    in_mean: Collection[str], reports: Mapping[str, MissingReason], holders: Collection[str] = ()
) -> dict[str, MissingReason]:
    """Returns the nodes that a generator lacks, each with the reason.

    Args:
        in_mean: the nodes with a share in the generator, against which no report counts.
        reports: the nodes that any neighbor has missed or left out.
        holders: the nodes that are known to hold it. They are missing only if they were left out.
    """
    return {
        node: reason
        for node, reason in reports.items()
        if node not in in_mean and (reason == "left_out" or node not in holders)
    }
