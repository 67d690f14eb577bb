"""Rejects incoming vectors whose norm is far above a running median of earlier ones.

A network that is scaled up by a thousand has the right size, the right digest and finite values,
but averaging with it ruins the receiver. So the norm of each segment of a vector, such as one
layer's weights, is compared with that segment's usual norm at this node.

The usual norm is a running median, estimated on a logarithmic scale as by Robbins and Monro (*A
stochastic approximation method*, 1951). After each round it moves toward the median of the senders'
latest vectors; the k-th step is at most `1 / (2 (k + 10))`. It starts at the norm of the receiver's
own networks and never falls below that, so a neighbor cannot tighten the bound for others. A node's
only sender can raise it at most tenfold in a thousand rounds, however much it sends. Honest norms
grow more slowly: at most with about the square root of the steps, like a random walk.

A new, slow or restarted receiver has not followed that growth, and its first gradients may be ten
thousand times smaller than later ones. So the usual norm is raised to at least the norm that honest
training can reach at the vector's age (`Segment.drift`, `Segment.trained`).
"""

import math
from collections.abc import Sequence
from statistics import median
from typing import Final, NamedTuple

import numpy as np

FIRST_STEPS: Final = 10
"""The initial step count of the running median, which keeps its first steps small."""

YOUNG_ROUNDS: Final = 3
"""The age in rounds up to which `Segment.trained` is ignored, because early norms still apply."""

FLOAT32_MAX: Final = float(np.finfo(np.float32).max)


class Segment(NamedTuple):
    """A contiguous part of a received vector, such as a layer, whose norm is checked separately."""

    values: int
    """The number of values in the segment."""
    norm: float = 0.0
    """The initial norm. If it is 0, the norm is learned from the first arrivals."""
    is_squared: bool = False
    """Whether the values are squares, like Adam's second moments. The norm is then the square root
    of their sum."""
    varies: bool = False
    """Whether the segment holds gradients or discriminator feedback. These vary so much in honest
    runs (up to 17 times the first norm was seen) that the allowed factor is squared."""
    drift: float = 0.0
    """The distance that one round of training moves the segment; r rounds move it `sqrt(r)` times
    as far."""
    trained: float = 0.0
    """The norm that counts as usual once a run is under way, however small the first ones were."""


class UsualNorms:
    """Rejects received weights or gradients whose norm is far above the usual one.

    "Usual" is a running median of earlier norms, kept for each segment (such as a layer). A node
    has one instance for each kind of vector that it receives.

    Args:
        parts: the segments of such a vector, in order.
        factor: the largest accepted multiple of the usual norm.
    """

    __slots__ = ("_age", "_factor", "_latest", "_least_K", "_parts", "_round", "_steps", "_usual_K")

    def __init__(self, parts: Sequence[Segment], factor: float) -> None:
        self._parts, self._factor = tuple(parts), factor
        # Lists are faster than arrays for so few segments.
        self._least_K = [float(part.norm) for part in parts]
        self._usual_K = self._least_K.copy()
        self._round, self._steps = 0, FIRST_STEPS
        self._age = 0
        """The highest age of any vector so far. It applies to all, since slow nodes mix with fast
        ones."""
        self._latest: dict[str, list[float]] = {}
        """Norms of the latest vector of each sender in this round."""

    @property
    def usual(self) -> tuple[float, ...]:
        """The running median of each segment's norm; 0 while it is unknown."""
        return tuple(self._usual_K)

    def admit(self, sender: str, values_V: np.ndarray, round: int, age: int = 0) -> bool:
        """Returns whether a vector's norms are acceptable, and if so records them for the median.

        Args:
            sender: the id of the sending node.
            values_V: all its values, float32.
            round: the receiver's round, which never decreases.
            age: the number of rounds that the vector has been trained for.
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
        """Returns the largest norm to accept for the segment `part` of a received vector.

        `usual` is the running median of its norm, and `age` the number of rounds trained so far.
        """
        if not usual > 0:
            return FLOAT32_MAX
        trained = part.trained if age > YOUNG_ROUNDS else 0.0
        factor = self._factor**2 if part.varies else self._factor
        return factor * max(usual, part.drift * math.sqrt(age), trained)

    def _follow(self) -> None:
        """Moves each segment's running median one step toward the median norm of the last round."""
        if not self._latest:
            return
        step = math.exp(0.5 / self._steps)
        self._steps += 1
        for k, latest in enumerate(zip(*self._latest.values(), strict=True)):
            middle = median(latest)
            if self._usual_K[k] == 0:
                self._least_K[k] = self._usual_K[k] = middle
            usual = self._usual_K[k]
            near = min(max(middle, usual / step), usual * step)
            self._usual_K[k] = max(near, self._least_K[k])
        self._latest.clear()


def norms(values_V: np.ndarray, parts: Sequence[Segment]) -> np.ndarray:
    """Returns the norm of each segment, float64 `(K,)`; infinity if it overflows float32."""
    return np.array(_norms(values_V, parts))


def _norms(values_V: np.ndarray, parts: Sequence[Segment]) -> list[float]:
    lengths = []
    begin = 0
    with np.errstate(over="ignore"):  # infinity is a valid result
        for part in parts:
            piece = values_V[begin : begin + part.values]
            begin += part.values
            lengths.append(math.sqrt(np.abs(piece).sum() if part.is_squared else piece.dot(piece)))
    assert begin == len(values_V), "parts of another vector"
    return lengths
