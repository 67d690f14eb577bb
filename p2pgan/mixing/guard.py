"""The guards that bound how far a partner's vector can move a node's own, and how long it is.

Honest partners differ by about what each has trained since they last mixed. A node therefore takes
as the *usual* distance twice its own recent step, or the median distance of its other partners if
that is greater. A minority can inflate neither. And a node that is itself the odd one finds all its
partners equally far, so that it takes their networks.

An arrival within `CLIPPED` times the usual distance is merged as it is. One that is further away
counts only so much that it moves the node no more than that. One beyond `DROPPED` times the usual
distance is *out of line*, and so is a distant network that has nothing in common with the node's.

Shape letter: P trained values of a network.
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from itertools import islice
from statistics import median, median_low
from typing import ClassVar, Final, NamedTuple

import msgspec
import numpy as np
import torch
from torch import Tensor

from p2pgan.types import Net

CLIPPED: Final = 2.0
DROPPED: Final = 4.0
"""The multiples of the usual distance beyond which an arrival is clipped, and dropped. Honest
partners that keep in step stay near 1, even if they have no class in common."""

_RELATED: Final = 0.05
"""The least cosine between two networks that have begun with the same weights."""

_ROUNDING: Final = 0.01
"""The share of a network's norm that is always usual, since a codec may round by so much."""

_GROWTH: Final = 0.75
"""Training goes partly straight and partly at random, so `k` steps lead `k` to this power away."""

_FADING: Final = 0.85
"""What is left after a merge of the allowance for a long step, or for a partner's absence."""

_COMPARED_MAX: Final = 32
"""The latest partners whose distances make the median, so that a verdict takes constant time."""

Networks = Mapping[Net, Tensor]
"""The trained values of the networks that travel together."""


class Verdict(NamedTuple):
    """What the guard makes of one arrival."""

    factor: float = 1.0
    """The part of its share that it keeps: 1, less if it is clipped, and 0 if it is out of line."""
    excess: float = 0.0
    """Its distance, in usual ones."""

    def weight(self, weight: float, own: float) -> float:
        """Returns the weight that gives the arrival that part of its share against `own`."""
        if self.factor == 1 or not self.factor:
            return self.factor * weight
        return self.factor * weight * own / (own + (1 - self.factor) * weight)


class Gap(NamedTuple):
    """How a partner's networks differ from a node's own."""

    distance: float
    norm: float
    their_norm: float
    are_unrelated: bool
    """Whether any two networks have nothing in common."""

    def mirrored(self) -> Gap:
        """Returns what the partner measures."""
        return Gap(self.distance, self.their_norm, self.norm, self.are_unrelated)


def allowance(steps: float) -> float:
    """Returns how many times as far so many steps of training lead as a single one."""
    return float(max(1.0, steps) ** _GROWTH)


class Guard:
    """Judges the arrivals of one node, for one bundle of networks."""

    STATE: ClassVar = {"from": "_from", "step": "_step", "partners": "_partners"}

    def __init__(self, own: Networks) -> None:
        """`own` are views of the node's networks, which training and merges change in place."""
        self._own = own
        self._from = {net: own_P.clone() for net, own_P in own.items()}
        """The networks after the last merge."""
        self._step = 0.0
        self._partners: dict[str, list[float]] = {}
        """Each partner's latest distance and round, and the turns that it has lately missed."""
        self.since = 0
        """The round at which its records begin. No partner counts as absent before that."""

    def judges(self, theirs: Networks) -> bool:
        """Returns whether these networks include the guard's group."""
        return self._own.keys() <= theirs.keys()

    def trained(self, shortfall: float = 1.0) -> None:
        """Measures the node's own step. A usual round is `shortfall` times as long as its last."""
        step = _distance(self._own, self._from) * allowance(shortfall)
        if step > 0:
            self._step = max(step, _FADING * self._step) if step < math.inf else 0.0

    def merged(self) -> None:
        """Notes that the node's networks have changed in another way than by training."""
        for net, own_P in self._own.items():
            self._from[net].copy_(own_P)

    def meet(
        self,
        peer: str,
        theirs: Networks,
        ours: Networks,
        *,
        round: int,
        turn: int,
        apart: float | None,
    ) -> Verdict:
        """Judges a partner's networks during the training.

        Args:
            ours: the node's networks, or for a late arrival those that it has sent in return.
            turn: the rounds in which the node meets each of its neighbors once.
            apart: the rounds of training by which one of the two is ahead. `None` is for a partner
                that is left out, which neither a lag nor an absence excuses.
        """
        return self.judge(peer, gap_between(theirs, ours), round=round, turn=turn, apart=apart)

    def judge(self, peer: str, gap: Gap, *, round: int, turn: int, apart: float | None) -> Verdict:
        """Does what `meet` does, for networks that are already measured."""
        _, met, missed = self._partners.pop(peer, (0.0, self.since, 0.0))
        missed = max(_FADING * missed, (round - met) / max(1, turn))
        if apart is None:
            apart = missed = 0.0
        verdict, distance = self._verdict(gap, apart, missed)
        # A first partner is the whole median, so one that is out of line must not set it.
        is_telling = verdict.factor or self._partners
        self._partners[peer] = [distance if is_telling else 0.0, round, missed]
        return verdict

    def admit(self, peer: str, theirs: Networks, apart: float) -> Verdict:
        """Judges networks of the last mean. That is exact, so they count in full or not at all."""
        return self.admit_measured(peer, gap_between(theirs, self._own), apart)

    def admit_measured(self, peer: str, gap: Gap, apart: float) -> Verdict:
        """Does what `admit` does, for networks that are already measured."""
        known = self._partners.pop(peer, None)
        verdict, _ = self._verdict(gap, apart, known[2] if known else 1.0)
        if known:
            self._partners[peer] = known
        return Verdict() if verdict.factor else verdict

    def _verdict(self, gap: Gap, apart: float, missed: float) -> tuple[Verdict, float]:
        """Returns the verdict, and the distance as far as it tells of other partners."""
        distance, norm, _, are_unrelated = gap
        latest = islice(reversed(self._partners.values()), _COMPARED_MAX)
        others = [partner[0] for partner in latest]
        usual = max(2 * self._step, median_low(others or [0.0]))
        if not (usual > 0 and norm < math.inf):  # it has never trained, or has diverged
            return Verdict(), distance if distance < math.inf else 0.0
        excess = distance / max(usual, _ROUNDING * norm)
        explained = excess / allowance(1 + apart)
        is_foreign = excess > CLIPPED and are_unrelated
        if is_foreign or not explained <= DROPPED * allowance(missed):
            return Verdict(0.0, excess), distance if distance < math.inf else 0.0
        factor = CLIPPED / max(CLIPPED, explained)
        return Verdict(factor, excess), distance / allowance(1 + apart)

    def memory(self) -> Tensor:
        """Returns what a daemon needs after a restart: its step, then the bytes of its records."""
        return torch.tensor([self._step, *msgspec.msgpack.encode((self.since, self._partners))])

    def recall(self, memory: Tensor, round: int = 0) -> None:
        """Restores a `memory`. If that holds only the step, the records begin at `round`."""
        self._step, self.since = float(memory[0]), round
        if records := bytes(memory[1:].byte().tolist()):
            self.since, self._partners = msgspec.msgpack.decode(records)


def admitted(guards: Iterable[Guard], peer: str, theirs: Networks, apart: float) -> Verdict:
    """Judges networks of the last mean, in which the groups of all `guards` travel together."""
    return min(guard.admit(peer, theirs, apart) for guard in guards if guard.judges(theirs))


def step_of(update: Networks, model: Networks) -> float:
    """Returns how far a worker has moved a coordinator's model; infinite if it is another one."""
    gap = gap_between(update, model)
    return math.inf if gap.are_unrelated else gap.distance


def _norm(vector_P: Tensor) -> Tensor:
    norm: Tensor = torch.linalg.vector_norm(vector_P)
    return norm


def _distance(one: Networks, other: Networks) -> float:
    """Returns the distance over all networks. It is not finite if float32 overflows."""
    return math.hypot(*torch.stack([_norm(one[net] - other[net]) for net in other]).tolist())


def gap_between(theirs: Networks, ours: Networks) -> Gap:
    """Measures an arrival. All figures leave a GPU in one copy, since each copy waits for it."""
    pairs = [(theirs[net], ours[net]) for net in ours]
    rows = [torch.stack([_norm(a - b), _norm(a), _norm(b), a @ b]) for a, b in pairs]
    distances, their_norms, norms, products = torch.stack(rows).T.tolist()
    are_unrelated = any(
        product < _RELATED * their_norm * norm
        for product, their_norm, norm in zip(products, their_norms, norms, strict=True)
    )
    return Gap(math.hypot(*distances), math.hypot(*norms), math.hypot(*their_norms), are_unrelated)


# Rejects incoming vectors whose norm is far above a running median of earlier ones.
#
# A network that is scaled up by a thousand has the right size, the right digest and finite values,
# but averaging with it ruins the receiver. So the norm of each segment of a vector, such as one
# layer's weights, is compared with that segment's usual norm at this node.
#
# The usual norm is a running median, estimated on a logarithmic scale as by Robbins and Monro (*A
# stochastic approximation method*, 1951). After each round it moves toward the median of the
# senders' latest vectors; the k-th step is at most `1 / (2 (k + 10))`. It starts at the norm of the
# receiver's own networks and never falls below that, so a neighbor cannot tighten the bound for
# others. A node's only sender can raise it at most tenfold in a thousand rounds, however much it
# sends. Honest norms grow more slowly: at most with about the square root of the steps, like a
# random walk.
#
# A new, slow or restarted receiver has not followed that growth, and its first gradients may be ten
# thousand times smaller than later ones. So the usual norm is raised to at least the norm that
# honest training can reach at the vector's age (`Segment.drift`, `Segment.trained`).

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
