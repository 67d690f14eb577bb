"""How large a vector that comes may be: its norm, against a running median of those before it.

A network that is scaled up by a thousand has the right size, the right digest and finite numbers,
and a mean with it is worth nothing. So every part of a vector, such as the weights of one layer, is
held against what such parts usually measure at this node.

The usual is a running median, found as by Robbins and Monro (*A stochastic approximation method*,
1951) on a logarithmic scale: after each round it moves towards the median of what has come in it,
of each sender the latest, by a step of `1 / (2 (k + 10))` at most, the k-th. It begins with the
receiver's own networks, and never falls below that. So a neighbor cannot make the bound narrow for
others; and a node's only sender can raise the usual tenfold in a thousand rounds, and no
faster by sending more. Norms of honest networks grow more slowly than that: at most about as the
square root of the steps, which is how far a random walk gets.

A receiver that is new, slow or started again has not followed that growth, and its first gradients
may be ten thousand times smaller than later ones. So the usual counts as no less than what honest
training explains at the age of the vector (`Segment.drift`, `Segment.trained`).
"""

import math
from collections.abc import Sequence
from statistics import median
from typing import Final, NamedTuple

import numpy as np

FIRST_STEPS: Final = 10
"""Steps begin as if there had been so many."""

YOUNG_ROUNDS: Final = 3
"""Up to this age, what has come first is recent enough to be the only measure."""

FLOAT32_MAX: Final = float(np.finfo(np.float32).max)


class Segment(NamedTuple):
    """A piece of a vector that has one norm."""

    values: int
    """How many numbers it has."""
    norm: float = 0.0
    """Its initial norm; 0: unknown, and learned from the first arrivals."""
    is_squared: bool = False
    """Whether it holds squares, as Adam's second moments are of gradients: the root of their sum is
    looked at."""
    varies: bool = False
    """Whether it is of gradients, or of what discriminators say: these differ so much in honest
    runs (17 times the first was seen) that the square of the factor is let through."""
    drift: float = 0.0
    """How far a round of training moves it; r rounds move it `sqrt(r)` times as far."""
    trained: float = 0.0
    """What it may usually measure in a run that is under way, however small the first were."""


class UsualNorms:
    """What the parts of vectors of one kind measure at one node.

    Args:
        parts: of such a vector, in order.
        factor: how many times the usual is let through.
    """

    __slots__ = ("_age", "_factor", "_latest", "_least_K", "_parts", "_round", "_steps", "_usual_K")

    def __init__(self, parts: Sequence[Segment], factor: float) -> None:
        self._parts, self._factor = tuple(parts), factor
        # Lists, since a vector has too few parts for arrays to pay.
        self._least_K = [float(part.norm) for part in parts]
        self._usual_K = self._least_K.copy()
        self._round, self._steps = 0, FIRST_STEPS
        self._age = 0
        """Age of the oldest vector so far; slow nodes mix in those of fast ones."""
        self._latest: dict[str, list[float]] = {}
        """Norms of the latest vector of each sender in this round."""

    @property
    def usual(self) -> tuple[float, ...]:
        """The usual norm of each part; 0 while it is unknown."""
        return tuple(self._usual_K)

    def admit(self, sender: str, values_V: np.ndarray, round: int, age: int = 0) -> bool:
        """Whether a vector is no larger than usual; if so, it counts for what is usual.

        Args:
            sender: who has sent it.
            values_V: all its values, float32.
            round: the receiver's own; it never goes back.
            age: rounds of training behind the vector.
        """
        if round > self._round:
            self._round = round
            self._follow()
        norms_K = _norms(values_V, self._parts)
        age = max(age, self._age)
        for part, usual, norm in zip(self._parts, self._usual_K, norms_K, strict=True):
            if not norm <= self._bound(part, usual, age):  # a NaN fails too
                return False
        self._latest[sender], self._age = norms_K, age
        return True

    def _bound(self, part: Segment, usual: float, age: int) -> float:
        """The largest norm that a part may have."""
        if not usual > 0:
            return FLOAT32_MAX
        trained = part.trained if age > YOUNG_ROUNDS else 0.0
        factor = self._factor**2 if part.varies else self._factor
        return factor * max(usual, part.drift * math.sqrt(age), trained)

    def _follow(self) -> None:
        """A round is over: the usual moves a step towards what has come in it."""
        if not self._latest:
            return
        step = math.exp(0.5 / self._steps)
        self._steps += 1
        for k, came in enumerate(zip(*self._latest.values(), strict=True)):
            middle = median(came)
            if self._usual_K[k] == 0:
                self._least_K[k] = self._usual_K[k] = middle
            usual = self._usual_K[k]
            near = min(max(middle, usual / step), usual * step)
            self._usual_K[k] = max(near, self._least_K[k])
        self._latest.clear()


def norms(values_V: np.ndarray, parts: Sequence[Segment]) -> np.ndarray:
    """The norm of each part of a vector, float64 `(K,)`; infinity where float32 does not hold
    it."""
    return np.array(_norms(values_V, parts))


def _norms(values_V: np.ndarray, parts: Sequence[Segment]) -> list[float]:
    found = []
    begin = 0
    with np.errstate(over="ignore"):  # infinity is an answer
        for part in parts:
            piece = values_V[begin : begin + part.values]
            begin += part.values
            found.append(math.sqrt(np.abs(piece).sum() if part.is_squared else piece.dot(piece)))
    assert begin == len(values_V), "parts of another vector"
    return found
