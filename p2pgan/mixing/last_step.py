"""Elects the best pair of networks after training by gossip alone, so that all nodes adopt it.

Every node's trained pair is a candidate, named after the node that trained it (its origin). The
election, called the last step, has three stages:

1. judging: a node sends its pair to a few neighbors, one per round, who score it on their own
   shards and record the score as a vote in their vote books;
2. counting: nodes send only their books, along the usual draw, and merge those they receive;
3. spreading: nodes also send the best pair that they hold, and keep a better one if it arrives.

At the end each node adopts the best pair that it has. Judges differ more than candidates do: a
small or odd shard gives every candidate a large FID. So a score counts by how far it is from what
its judge gives to others (`merits`). Origins do not vote for themselves: a generator has seen its
own shard, while every other shard is held-out data. The thesis suggests such a step at the end of
chapter 4, without saying how; the rule is ours.

`Voter` holds one node's state and decisions, both in the simulator and in a daemon.

Shape letter: V votes.
"""

import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple

import numpy as np

from p2pgan.mixing.averaging import mixing_rows, sparse_matrix
from p2pgan.mixing.peer_selection import Arrivals, Draw, Neighbors, push_targets

JUDGING_ROUNDS = 5
"""The number of judges per pair, if its origin has that many neighbors. Each round of judging costs
about as much as scoring all nodes. In 200 elections among 30 nodes, one chose a worse-than-average
pair with three judges, and none with five."""

CANDIDATE_SHRINKAGE = 1.0
JUDGE_SHRINKAGE = 0.2
"""The number of average pseudo-votes added to each candidate or judge. It is the variance of one
vote divided by the variance between candidates or judges, measured on 30 nodes with the digits."""

SWEEPS = 50
"""The number of alternating fits of candidates and judges. The ranking settles much earlier."""

WORST = 1e9
"""The score of a diverged pair. It is finite so that it can be sent and averaged."""


class NetworkVote(NamedTuple):
    """One node's score for another node's networks, in the election of the best after training.

    `origin` trained the networks, and `judge` scored them on its own data.
    """

    origin: str
    judge: str
    score: float
    """The score, from 0 (best) to `WORST`."""


class Stage(Enum):
    """A stage of the election in which nodes choose the best networks after training.

    Nodes score their neighbors' networks (`JUDGING`), gossip the scores (`COUNTING`), and pass the
    best networks on (`SPREADING`).
    """

    JUDGING = "judging"
    COUNTING = "counting"
    SPREADING = "spreading"


@dataclass(frozen=True)
class ElectionSchedule:
    """Says which rounds belong to which stage in the election of the best networks."""

    spread: int
    """The number of rounds in which a message from any node reaches all (`spreading_rounds`)."""

    @property
    def rounds(self) -> int:
        return JUDGING_ROUNDS + 2 * self.spread

    def stage(self, round_: int) -> Stage:
        """Returns the election stage that round `round_` (counted from 1) belongs to."""
        if round_ <= JUDGING_ROUNDS:
            return Stage.JUDGING
        return Stage.COUNTING if round_ <= JUDGING_ROUNDS + self.spread else Stage.SPREADING


def judges_of[T](neighbors: Sequence[T], rng: np.random.Generator) -> list[T]:
    """Picks the random neighbors that will score a node's trained networks, one per round.

    It picks `JUDGING_ROUNDS` of them, or all if there are fewer. The run's usual choice of
    receivers is not used, because it would give some nodes' networks fewer scores than others.
    """
    return push_targets(neighbors, JUDGING_ROUNDS, rng)


def judging(neighbors: Neighbors, rng: np.random.Generator) -> list[Arrivals]:
    """Chooses, for all nodes at once, which neighbors score their networks after training.

    In the result, `[round][node]` lists the nodes whose networks `node` scores in that round.
    """
    rounds: list[list[list[int]]] = [[[] for _ in neighbors] for _ in range(JUDGING_ROUNDS)]
    for candidate, around in enumerate(neighbors):
        for arrivals, judge in zip(rounds, judges_of(around, rng), strict=False):
            arrivals[judge].append(candidate)
    return list(rounds)


class Book:
    """The scores (votes) that nodes have given each other's networks, as known to one node.

    A candidate is the networks that one node (the `origin`) trained; a judge is a scoring node.

    Merging is commutative, associative and idempotent, so reordered or repeated messages do not
    matter. If a faulty judge reports two scores for one candidate, the worse one counts.
    """

    def __init__(self, votes: Iterator[NetworkVote] | tuple[NetworkVote, ...] = ()) -> None:
        self._scores: dict[str, dict[str, float]] = {}
        self.changes = 0
        """The number of votes that were added or changed."""
        for vote in votes:
            self.add(vote)

    def __iter__(self) -> Iterator[NetworkVote]:
        for origin, by_judge in self._scores.items():
            for judge, score in by_judge.items():
                yield NetworkVote(origin, judge, score)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Book) and self._scores == other._scores

    __hash__ = None  # type: ignore[assignment]

    def add(self, vote: NetworkVote) -> None:
        by_judge = self._scores.setdefault(vote.origin, {})
        if by_judge.get(vote.judge, -1.0) < vote.score:
            by_judge[vote.judge] = vote.score
            self.changes += 1

    def merge(self, other: Book) -> None:
        """Adds all the votes in `other` to this collection."""
        for origin, by_judge in other._scores.items():
            if self._scores.get(origin) != by_judge:
                for judge, score in by_judge.items():
                    self.add(NetworkVote(origin, judge, score))

    def copy(self) -> Book:
        copied = Book()
        copied._scores = {origin: dict(by_judge) for origin, by_judge in self._scores.items()}
        return copied

    def scores(self, origin: str) -> Mapping[str, float]:
        """Returns the scores given to the networks that node `origin` trained, by scoring node."""
        return self._scores.get(origin, {})


class Merit(NamedTuple):
    """The sort key of one node's networks in the election of the best; lower is better.

    Ties are broken by `origin`, the id of that node, so that there is exactly one winner.
    """

    score: float
    """The score that an average judge would give; infinite without votes or after divergence."""
    origin: str
    votes: int


def merits(book: Book) -> dict[str, Merit]:
    """Combines the votes in `book` into one sort key for each node whose networks were scored.

    Some nodes score more harshly than others. So a vote is modeled as an overall mean, plus an
    effect of the scored networks, plus an effect of the scoring node, plus noise. The effects are
    fitted by least squares and shrunk toward 0 if there are few votes, so that one lucky vote does
    not decide. Equal votes give exactly equal results. Diverged networks get an infinite score, and
    their votes are left out of the fit.
    """
    votes = sorted(book)
    diverged = {vote.origin for vote in votes if vote.score >= WORST}
    counted = [vote for vote in votes if vote.origin not in diverged]
    scores = {vote.origin: math.inf for vote in votes}
    if counted:
        scores |= _fitted(counted)
    return {
        origin: Merit(score, origin, len(book.scores(origin))) for origin, score in scores.items()
    }


def _fitted(votes: Sequence[NetworkVote]) -> dict[str, float]:
    origins = sorted({vote.origin for vote in votes})
    judges = sorted({vote.judge for vote in votes})
    origin_V = np.searchsorted(origins, [vote.origin for vote in votes])
    judge_V = np.searchsorted(judges, [vote.judge for vote in votes])
    score_V = np.array([vote.score for vote in votes])
    mean = score_V.mean()
    apart_V = score_V - mean
    of_origins = np.bincount(origin_V) + CANDIDATE_SHRINKAGE
    of_judges = np.bincount(judge_V) + JUDGE_SHRINKAGE
    candidate = np.zeros(len(origins))
    for _ in range(SWEEPS):
        judge = np.bincount(judge_V, apart_V - candidate[origin_V]) / of_judges
        candidate = np.bincount(origin_V, apart_V - judge[judge_V]) / of_origins
    return dict(zip(origins, (mean + candidate).tolist(), strict=True))


class Voter:
    """One node's state while nodes elect the best generator and discriminator after training.

    It holds the votes that the node knows, and which node's networks it would adopt. A node can
    always fall back on its own networks. So networks that others discard while votes are still in
    transit are not lost, as long as the node that trained them is alive.
    """

    def __init__(self, node: str) -> None:
        self.node = node
        self.book = Book()
        self._held = node
        self._merits: dict[str, Merit] = {}
        self._counted = 0
        """The value of `book.changes` when the cached merits were computed."""

    @property
    def choice(self) -> str:
        """The id of the node that trained the best networks held here; it may be this node."""
        return min(self.node, self._held, key=self.merit)

    def merit(self, origin: str) -> Merit:
        """Returns the sort key (lower is better) of node `origin`'s networks, by known votes."""
        if self._counted != self.book.changes:
            self._merits, self._counted = merits(self.book), self.book.changes
        return self._merits.get(origin, Merit(math.inf, origin, 0))

    def may_judge(self, origin: str) -> bool:
        """Returns whether this node may score `origin`'s networks: only once, and never its own."""
        return origin != self.node and self.node not in self.book.scores(origin)

    def judged(self, origin: str, score: float) -> float:
        """Records this node's `score` for `origin`'s networks, and returns the recorded value.

        A score that is NaN or above `WORST` is recorded as `WORST`.
        """
        score = score if score <= WORST else WORST
        self.book.add(NetworkVote(origin, self.node, score))
        return score

    def votes(self) -> Sequence[NetworkVote]:
        """Returns all known votes, to be sent to other nodes."""
        return tuple(self.book)

    def hear(self, votes: Iterable[tuple[str, str, float]]) -> None:
        """Records votes received from a peer, each as `(scored node, scoring node, score)`.

        It ignores votes that claim to come from this node, and votes of a node for itself.
        """
        for origin, judge, score in votes:
            if judge not in (self.node, origin):
                self.book.add(NetworkVote(origin, judge, score))

    def is_better(self, origin: str) -> bool:
        """Returns whether the votes rank `origin`'s networks above the best held here."""
        merit = self.merit(origin)
        return merit.score < math.inf and merit < self.merit(self.choice)

    def keep(self, origin: str) -> None:
        """Records that this node now holds a copy of the networks that node `origin` trained."""
        self._held = origin


# --------------------------------------------------------------------------------------------------
# The number of rounds of a last step is found by simulating its draw on the overlay beforehand.
#
# All nodes know the overlay and the seed, so they find the same number without a message. Bounds
# by diameter and degree hold for every overlay, and are far too large for most.
#
# Shape letters: N nodes, K items that spread or are averaged.

TRIALS_MAX = 32
TRIALS_MIN = 3
AVERAGING_TRIALS = 8
"""The maximum number of trials for averaging, whose many small steps vary little."""

NODE_ROUNDS = 200_000
"""The budget of nodes times rounds, some seconds of work, after which no new trial starts. The
first `TRIALS_MIN` trials always run. On a star of 1,000 nodes they take minutes, because each has
2,000 rounds of 15 to 25 ms."""

COLUMNS = 64
"""K, the number of items that one trial tracks at once."""

MARGIN = 1.5
"""The safety factor on the slowest trial's rounds, because the real run may be slower still."""

ROUNDS_MAX = 2000
"""The maximum number of rounds. A star of thousands of nodes would need days, so its last step ends
unfinished."""

AVERAGING_FACTOR = 1000.0
"""Averaging ends when the consensus distance has shrunk by this factor."""


def spreading_rounds(draw: Draw, neighbors: Neighbors, rng: np.random.Generator) -> int:
    """Estimates how many gossip rounds a message from any node needs to reach all connected nodes.

    It simulates `draw`, the function that chooses receivers, on the graph `neighbors`. The result
    is `MARGIN` times the slowest of `TRIALS_MIN` to `TRIALS_MAX` trials, and at most `ROUNDS_MAX`.
    Each trial tracks up to `COLUMNS` messages.
    """
    nodes = len(neighbors)
    pieces_N = _pieces(neighbors)

    def play() -> int:
        starts_K = rng.permutation(nodes)[:COLUMNS]
        knows_NK = np.zeros((nodes, len(starts_K)), dtype=bool)
        knows_NK[starts_K, np.arange(len(starts_K))] = True
        target_NK = pieces_N[:, None] == pieces_N[starts_K]
        for round_ in range(ROUNDS_MAX):
            if (knows_NK == target_NK).all():
                return round_
            receivers, sources = _pairs(draw(neighbors, rng))
            heard_NK = np.zeros_like(knows_NK)
            np.logical_or.at(heard_NK, receivers, knows_NK[sources])
            knows_NK |= heard_NK
        return ROUNDS_MAX

    return min(ROUNDS_MAX, math.ceil(MARGIN * _slowest(play, nodes, TRIALS_MAX)))


def averaging_rounds(draw: Draw, neighbors: Neighbors, rng: np.random.Generator) -> int:
    """Estimates how many gossip rounds shrink the nodes' disagreement by `AVERAGING_FACTOR`.

    It simulates `draw`, the function that chooses receivers, on the graph `neighbors` with Gaussian
    vectors. The result is the slowest of several trials, and at most `ROUNDS_MAX`. The spectral gap
    cannot be used instead, because one-way sends do not preserve the mean. Disconnected nodes are
    not expected to agree.
    """
    nodes = len(neighbors)
    pieces_N = _pieces(neighbors)

    def play() -> int:
        values_NK = rng.normal(size=(nodes, COLUMNS))
        wanted = _distance(values_NK, pieces_N) / AVERAGING_FACTOR
        for round_ in range(ROUNDS_MAX):
            if _distance(values_NK, pieces_N) <= wanted:
                return round_
            rows = mixing_rows(draw(neighbors, rng))
            values_NK = (rows.w_MN @ values_NK)[rows.row_of_N]
        return ROUNDS_MAX

    return _slowest(play, nodes, AVERAGING_TRIALS)


def _slowest(play: Callable[[], int], nodes: int, most: int) -> int:
    """Calls `play`, which simulates a trial and returns its rounds, and returns the maximum.

    It runs up to `most` trials, but stops after as few as `TRIALS_MIN` once the total rounds times
    `nodes` reach the budget `NODE_ROUNDS`.
    """
    taken: list[int] = []
    while len(taken) < TRIALS_MIN or (len(taken) < most and sum(taken) * nodes < NODE_ROUNDS):
        taken.append(play())
    return max(taken)


def _pieces(neighbors: Neighbors) -> np.ndarray:
    """Returns the index of each node's connected component."""
    from scipy.sparse.csgraph import connected_components

    rows, columns = _pairs(neighbors)
    edges = sparse_matrix((np.ones(len(rows)), (rows, columns)), (len(neighbors), len(neighbors)))
    pieces_N: np.ndarray = connected_components(edges, directed=False)[1]
    return pieces_N


def _pairs(arrivals: Arrivals) -> tuple[np.ndarray, np.ndarray]:
    """Flattens each node's list of senders into two parallel arrays: receivers and senders."""
    receivers = np.repeat(np.arange(len(arrivals)), [len(sources) for sources in arrivals])
    sources = np.array([source for sources in arrivals for source in sources], dtype=np.int64)
    return receivers, sources


def _distance(values_NK: np.ndarray, pieces_N: np.ndarray) -> float:
    """Returns the norm of all nodes' deviations from the mean of their connected component."""
    sums = np.zeros((pieces_N.max() + 1, values_NK.shape[1]))
    np.add.at(sums, pieces_N, values_NK)
    means = sums / np.bincount(pieces_N)[:, None]
    return float(np.sqrt(np.square(values_NK - means[pieces_N]).sum()))
