"""Implements FL-GAN's rules: worker selection, worker weights and the coordinator's step.

FL-GAN is federated averaging (McMahan et al. 2017, algorithm 1) with generator and discriminator as
one model (thesis, section 4.1.2). Daemons and the simulator use the same functions: a daemon passes
the vectors that it received, and the simulator a matrix of all nodes' vectors.

Shape letters: N nodes, K workers selected for a round, P values of a network.
"""

import math
from collections.abc import Sequence
from typing import ClassVar, TypeVar

import numpy as np
import numpy.typing as npt
import torch
from torch import Tensor

from p2pgan.mixing.averaging import Rows, sparse_matrix, weighted_sums
from p2pgan.mixing.robust import Aggregator, aggregate

T = TypeVar("T")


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


def select(workers: Sequence[T], number: int, rng: np.random.Generator) -> list[T]:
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


def mean_rows(chosen: Sequence[int], weights_K: npt.ArrayLike, nodes: int) -> Rows:
    """Returns the mixing matrix that gives every node the weighted mean of the `chosen` nodes.

    `chosen` holds ascending node indices, `weights_K` their shares in the mean, and `nodes` is the
    total number of nodes.
    """
    columns = np.asarray(chosen, dtype=np.int64)
    starts = np.array([0, len(columns)])
    weights = np.asarray(weights_K, dtype=np.float64)
    w_1N = sparse_matrix((weights, columns, starts), shape=(1, nodes))
    return Rows(w_1N, np.zeros(nodes, dtype=np.int64))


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
