"""The rules of a coordinator: those of FL-GAN, of asynchronous SGD and of MD-GAN.

FL-GAN is federated averaging (McMahan et al. 2017, algorithm 1) with generator and discriminator as
one model (thesis, section 4.1.2). Daemons and the simulator use the same functions: a daemon passes
the vectors that it received, and the simulator a matrix of all nodes' vectors.

Shape letters: N nodes, K workers selected for a round, P values of a network.
"""

import math
from collections.abc import Sequence
from typing import ClassVar

import numpy as np
import numpy.typing as npt
import torch
from torch import Tensor

from p2pgan.mixing.averaging import MixingMatrix, sparse_matrix, weighted_sums
from p2pgan.mixing.robust import Aggregator, aggregate


def count(fraction: float, workers: int) -> int:
    """Returns how many of the `workers` train in a round: `fraction` of them, and at least 1.

    McMahan et al. (FedAvg) do not say how to round. We round halves to even.
    """
    return max(1, round(fraction * workers))


def asked(made_of: int, over_selection: float, workers: int) -> int:
    """Returns how many workers to ask for an update when a round needs `made_of` updates.

    That is `over_selection` times as many, since some will be too slow, but at most all `workers`.
    Bonawitz et al. 2019 (section 3.1) use a factor of 1.3.
    """
    wanted = round(over_selection * made_of, 6)  # else 1.1 * 30 would round up to 34
    return min(workers, math.ceil(wanted))


def select[T](workers: Sequence[T], number: int, rng: np.random.Generator) -> list[T]:
    """Returns a uniform sample of workers in their original order.

    It advances `rng` even if all workers are selected.
    """
    taken = min(number, len(workers))
    chosen = rng.choice(len(workers), taken, replace=False)
    return [workers[index] for index in sorted(chosen.tolist())]


def shares(samples: Sequence[int], weighting: str) -> np.ndarray:
    """Returns the selected workers' weights in the mean: float64 `(K,)`, summing to 1.

    Args:
        samples: the sizes of the workers' shards, at least 1 each.
        weighting: `samples` (proportional to shard size) or `uniform`. For equal shards both give
            exactly the same weights.
    """
    assert samples
    assert min(samples) >= 1, "who has no data cannot have trained"
    sizes_K = np.array(samples if weighting == "samples" else [1] * len(samples), dtype=np.float64)
    weights_K: np.ndarray = sizes_K / sizes_K.sum()
    return weights_K


def fair(weights: npt.ArrayLike, losses: npt.ArrayLike, q: float) -> np.ndarray:
    """Returns averaging coefficients that favor workers with a high loss, as float64.

    They are `weights * losses^q`, normalized to sum to 1 (q-FFL; Li et al. 2020, equation 2).

    We keep the step size of the plain mean, whereas q-FedAvg estimates it from a Lipschitz
    constant.
    """
    losses_K = np.nan_to_num(np.asarray(losses, dtype=np.float64)).clip(1e-30, 1e30)
    weights_K: np.ndarray = np.asarray(weights) * (losses_K / losses_K.max()) ** q
    return np.asarray(weights_K / weights_K.sum())


def stretch(model_E: Tensor, own_E: Tensor, kept: float) -> None:
    """Blends a worker's previous weights `own_E` into the coordinator's `model_E`, in place.

    The result is `(1 - kept) * model_E + kept * own_E`, as in elastic averaging (EASGD; thesis,
    section 2.3). If `own_E` is not finite, `model_E` is left unchanged.
    """
    if own_E.isfinite().all():
        model_E.lerp_(own_E, kept)


def mean(updates: Sequence[Tensor], weights_K: np.ndarray) -> Tensor:
    """Returns the mean of the workers' `updates`, weighted by `weights_K`, which must sum to 1.

    The updates are flat vectors, and may be either whole networks or changes to a network.
    """
    w_1K = sparse_matrix(np.asarray(weights_K)[None])
    return weighted_sums(w_1K, torch.stack(list(updates)))[0]


def robust_mean(
    rule: Aggregator,
    updates: Sequence[Tensor],
    weights_K: np.ndarray,
    begun_E: Tensor | None,
    size: int,
) -> Tensor:
    """Combines the workers' updates into one vector with a rule that resists forged updates.

    Exchanged Adam moments are aggregated separately from their network. They are so much smaller
    than the weights that forged moments would not show in a joint distance.

    Args:
        rule: the configured aggregator.
        updates: float32 vectors `(E,)`: networks or their changes in this round, optionally
            followed by moments.
        weights_K: the result of `shares`.
        begun_E: the vector that the workers started from, or `None` if the updates are changes.
        size: P, values of a network without moments.
    """
    updates_KE, weights = torch.stack(list(updates)), torch.from_numpy(weights_K)
    aggregates = []
    for start in range(0, updates_KE.shape[1], size):
        part = slice(start, start + size)
        centre_P = None if begun_E is None else begun_E[part]
        aggregates.append(aggregate(rule, updates_KE[:, part], weights, centre_P))
    return torch.cat(aggregates)


def mean_rows(chosen: Sequence[int], weights_K: npt.ArrayLike, nodes: int) -> MixingMatrix:
    """Returns the mixing matrix that gives every node the weighted mean of the `chosen` nodes.

    `chosen` holds ascending node indices, `weights_K` their shares in the mean, and `nodes` is the
    total number of nodes.
    """
    columns = np.asarray(chosen, dtype=np.int64)
    starts = np.array([0, len(columns)])
    weights = np.asarray(weights_K, dtype=np.float64)
    w_1N = sparse_matrix((weights, columns, starts), shape=(1, nodes))
    return MixingMatrix(w_1N, np.zeros(nodes, dtype=np.int64))


class Server:
    """Holds the coordinator's copy of a network, and updates it with each round's mean.

    The network moves along a running sum of mean changes, `v <- β v + Δ`, `x <- x + η v` (FedAvgM,
    Hsu et al. 2019, section 5; their Δ has the other sign). With β = 0 and η = 1 the mean is the
    next network. Batch-norm statistics and exchanged Adam moments always take the plain mean,
    because a variance that overshoots could become negative.
    """

    STATE: ClassVar = {"model": "model_P", "velocity": "velocity_T"}

    def __init__(
        self,
        model_P: Tensor,
        momentum: float = 0.0,
        trained: int | None = None,
        velocity_T: Tensor | None = None,
        step_size: float = 1.0,
    ) -> None:
        """Creates a new or a resumed coordinator.

        Args:
            model_P: the network, float32; changed in place.
            momentum: β, in [0, 1).
            trained: T, the number of leading values that get momentum; `None` for all.
            velocity_T: the saved `v` when resuming; `None` starts at 0.
            step_size: η, above 0.
        """
        self.model_P = model_P
        """The current network."""
        self.momentum, self.step_size = momentum, step_size
        size = (len(model_P) if trained is None else trained) if momentum or step_size != 1 else 0
        self.velocity_T = model_P.new_zeros(size) if velocity_T is None else velocity_T
        """The momentum buffer `v`, which is saved with the model. It is empty for the plain
        mean."""
        assert self.velocity_T.shape == (size,), (self.velocity_T.shape, size)

    @torch.no_grad()
    def step(self, mean_P: Tensor, *, deltas: bool = False) -> None:
        """Updates the network with the mean of a round.

        Args:
            mean_P: the mean of the workers' networks, or of their changes in this round.
            deltas: whether `mean_P` is a mean of changes. The two forms differ only by rounding.
        """
        moved = len(self.velocity_T)
        head_T, tail = self.model_P[:moved], self.model_P[moved:]
        change_T = mean_P[:moved] if deltas else mean_P[:moved] - head_T
        self.velocity_T.mul_(self.momentum).add_(change_T)
        head_T.add_(self.velocity_T, alpha=self.step_size)
        if deltas:
            tail.add_(mean_P[moved:])
        else:
            tail.copy_(mean_P[moved:])


def combined(
    rule: Aggregator | None,
    vectors: Sequence[Tensor],
    weights_K: np.ndarray,
    begun_E: Tensor | None,
    size: int,
) -> Tensor:
    """Returns the mean of a round's updates, or their robust aggregate if there is a `rule`."""
    if rule is None:
        return mean(vectors, weights_K)
    return robust_mean(rule, vectors, weights_K, begun_E, size)


# Implements asynchronous SGD: a server applies each change on arrival, scaled down if stale.
#
# Source: thesis, section 3.2, equations 3.1 to 3.3; n-softsync is from section 2.3.
#
# Shape letters: P values of a network, T the trained ones among them, K changed ones.


class ParameterServer:
    """Holds one network in asynchronous SGD, and applies workers' changes as they arrive."""

    STATE: ClassVar = {
        "model": "model_P",
        "sum": "sum_T",
        "pushes": "pushes",
        "touched": "_touched_T",
        "pulled": "_pulled",
    }

    def __init__(
        self, model_P: Tensor, trained: int, rule: str, buffer: int = 1, step_size: float = 1.0
    ) -> None:
        """Creates a server that has not taken a step yet.

        Args:
            model_P: the network, which is changed in place.
            trained: the number of trainable parameters.
            rule: `none` applies a change in full. `delay` divides it by the number of steps since
                the worker's pull. `parameter` (AdaComp) divides each value by the number of those
                steps that changed that value.
            buffer: the number of changes that are averaged into one step.
            step_size: the factor applied to every step.
        """
        self.model_P = model_P
        self.sum_T = model_P.new_zeros(trained)
        """The sum of the changes that are buffered for the next step."""
        self.pushes = 0
        self._rule, self._buffer, self._step_size = rule, buffer, step_size
        self._touched_T = torch.zeros_like(self.sum_T, dtype=torch.int32)
        """How many steps have changed each value."""
        self._pulled: dict[str, Tensor] = {}
        """`_touched_T` at each worker's last pull."""

    def pull(self, worker: str) -> None:
        """Records that a worker has fetched the current network."""
        if self._rule == "parameter":
            self._pulled[worker] = self._touched_T.clone()

    @torch.no_grad()
    def push(self, worker: str, change_P: Tensor, version: int) -> float:
        """Applies a worker's weight change, scaled down according to how stale it is.

        `version` is the number of pushes that the server had received when the worker fetched the
        network. The non-trainable tail of `change_P` (such as batch-norm statistics) holds new
        values, not differences. The staler they are, the less the server's values move toward them.

        Returns:
            The factor by which the change was scaled. The rule `parameter` scales each value
                separately, and this is then a lower bound.
        """
        trained = self.sum_T.numel()
        delay = self.pushes // self._buffer - version // self._buffer
        most = 1 if self._rule == "none" else max(1, delay)
        change_T, model_T = change_P, self.model_P
        if trained < change_P.numel():
            change_T, model_T = change_P[:trained], self.model_P[:trained]
            self.model_P[trained:].lerp_(change_P[trained:], 1 / (1 + delay))
        self.pushes += 1
        is_step = self.pushes % self._buffer == 0
        if self._rule == "parameter":
            places_K = _nonzero(change_T)
            if places_K.numel():
                delays_K = self._delays(worker, places_K).clamp_(1, most)
                self.sum_T.index_add_(0, places_K, change_T.index_select(0, places_K) / delays_K)
            if is_step:
                self._count(places_K if self._buffer == 1 else _nonzero(self.sum_T))
        else:
            self.sum_T += change_T / most
        if is_step:
            model_T.add_(self.sum_T, alpha=self._step_size / self._buffer)
            self.sum_T.zero_()
        return self._step_size / self._buffer / most

    def _delays(self, worker: str, places_K: Tensor) -> Tensor:
        """Returns how many steps have changed each of these values since a worker's pull.

        For a worker that has reconnected without a pull, it counts all steps, which is too many.
        """
        delays_K = self._touched_T.index_select(0, places_K)
        if worker in self._pulled:
            delays_K -= self._pulled[worker].index_select(0, places_K)
        return delays_K

    def _count(self, places_K: Tensor) -> None:
        """Counts the coming step for those of these values that it changes."""
        if places_K.numel():
            is_changed_K = self.sum_T.index_select(0, places_K).bool()
            self._touched_T.index_add_(0, places_K, is_changed_K.int())


def _nonzero(values_T: Tensor) -> Tensor:
    """Returns the indices of the values that are not 0."""
    if values_T.is_cpu:  # NumPy is several times faster
        return torch.from_numpy((values_T.numpy(force=True) != 0).nonzero()[0])
    return values_T.nonzero()[:, 0]


# Implements MD-GAN's rules: which batches a discriminator gets, and which worker hosts it.
#
# Discriminators are numbered from 0 (*slots*); `places` says which worker has each.

Places = dict[int, str]
"""The worker that hosts each slot's discriminator. Lost discriminators are left out."""


def batch_count(setting: int | str, discriminators: int, logarithm: str = "binary") -> int:
    """Returns how many batches of images MD-GAN's coordinator generates per iteration.

    Args:
        setting: a number, or `log` for `max(1, floor(log n))` (thesis, section 5.2.2).
        discriminators: n, the number of discriminators.
        logarithm: `binary` (thesis, section 4.1.1) or `natural`.
    """
    log = math.log2 if logarithm == "binary" else math.log
    return max(1, int(log(discriminators))) if setting == "log" else int(setting)


def batches_of(slot: int, batches: int) -> tuple[int, int]:
    """Returns which two of the `batches` generated batches discriminator number `slot` gets.

    It gives the generator feedback on the first (`g`), and trains itself on the second (`d`).

    Thesis, section 5.2.2: `X_j^(g) = X^((j mod k) + 1)`, `X_j^(d) = X^(((j + 1) mod k) + 1)`, with
    `j` from 1. The returned indices count from 0, and differ unless there is only one batch.
    """
    return (slot + 1) % batches, (slot + 2) % batches


def first_places(workers: Sequence[str], discriminators: int, rng: np.random.Generator) -> Places:
    """Assigns the discriminators to random workers, at most one each (thesis, section 5.2.1).

    Returns the worker for each discriminator number. Numbers follow the order of `workers`, so with
    one discriminator per worker, discriminator `i` starts at worker `i`.
    """
    chosen = sorted(rng.choice(len(workers), discriminators, replace=False).tolist())
    return {slot: workers[index] for slot, index in enumerate(chosen)}


def moved(places: Places, workers: Sequence[str], rng: np.random.Generator) -> Places:
    """Moves each discriminator to another random worker, and returns the new assignment.

    No worker gets more than one. If there are more workers than discriminators, idle workers get a
    turn. A lone worker keeps its discriminator. The coordinator chooses, because workers that
    choose independently, as in the thesis (algorithm 3), could pick the same target.

    Args:
        places: the current worker of each discriminator, by number; all must be in `workers`.
        workers: the live workers, in the run's order.
        rng: the coordinator's random generator for moves.
    """
    if len(workers) == 1:
        return dict(places)
    while True:  # with as many workers, one draw in e = 2.7 moves all discriminators
        chosen = rng.choice(len(workers), len(places), replace=False).tolist()
        drawn = {slot: workers[index] for slot, index in zip(sorted(places), chosen, strict=True)}
        if all(drawn[slot] != places[slot] for slot in places):
            return drawn


def replacement(
    slot: int, places: Places, workers: Sequence[str], kinds: int, rng: np.random.Generator
) -> tuple[int | None, str] | None:
    """Chooses how to replace a discriminator that was lost with its worker.

    An idle worker gets a copy of a random surviving discriminator of the same architecture, so that
    the replacement is as well trained as the others (thesis, section 5.2.1).

    Args:
        slot: the number of the lost discriminator.
        places: the worker of each surviving discriminator, by number.
        workers: the live workers, in the run's order.
        kinds: the number of architectures; discriminator `i` has architecture `i % kinds`.
        rng: the coordinator's random generator for moves.
    Returns:
        The number of the discriminator to copy (`None` to start from scratch, if none has that
            architecture) and the idle worker; or just `None` if no worker is idle.
    """
    idle = [worker for worker in workers if worker not in places.values()]
    if not idle:
        return None
    alike = [other for other in sorted(places) if other % kinds == slot % kinds]
    source = alike[int(rng.integers(len(alike)))] if alike else None
    return source, idle[int(rng.integers(len(idle)))]
