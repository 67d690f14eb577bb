"""Computes the spectral gap of a large sparse mixing matrix in near-linear time and memory.

Shape letters: N nodes, K steps of Lanczos's iteration.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Final, NamedTuple

import numpy as np
import numpy.typing as npt

if TYPE_CHECKING:
    from scipy.sparse import csr_array

Vector = npt.NDArray[np.float64]

TOLERANCE: Final = 1e-5
"""Maximum relative error at which a computed gap counts as exact."""

LANCZOS_COST_MAX: Final = 4_000_000_000
"""Cost limit, in steps times values read (a few seconds); beyond it the gap is only bounded."""

STEPS_BEFORE_FACTORING: Final = 200

CYCLES_MAX: Final = 1000
"""Maximum number of edges beyond a spanning tree at which a factorization stays small."""

FACTOR_COST_MAX: Final = 1_000_000_000
"""Maximum number of operations for a banded factorization."""


class Gap(NamedTuple):
    """The spectral gap `1 - |λ₂|`. If it is not exact, `value` is an upper bound."""

    value: float
    is_exact: bool = True


def sparse_gap(w_NN: "csr_array") -> Gap:
    """Returns the spectral gap of a connected graph's symmetric, doubly stochastic mixing matrix.

    The graph must have at least two nodes. Lanczos iteration needs about `1 / sqrt(gap)` steps. The
    graphs with the smallest gaps, such as rings and trees, are cheap to factorize, so for them it
    runs on the inverse of `I - W`, whose eigenvalues are well separated.
    """
    count = w_NN.shape[0]
    steps = max(STEPS_BEFORE_FACTORING, LANCZOS_COST_MAX // (w_NN.nnz + 5 * count + 20_000))
    is_thin = _is_thin(w_NN)
    largest, is_found = _largest(
        w_NN.dot, count, STEPS_BEFORE_FACTORING if is_thin else steps, lambda value: 1 - value
    )
    if is_found or not is_thin:
        return Gap(max(0.0, 1 - largest), is_found)
    inverse, is_found = _largest(_inverse_laplacian(w_NN), count, 2 * STEPS_BEFORE_FACTORING, abs)
    # By Gershgorin's theorem, no eigenvalue is closer to -1 than twice the smallest diagonal entry.
    if is_found and 1 / inverse <= 2 * w_NN.diagonal().min():
        return Gap(1 / inverse)
    largest, is_found = _largest(w_NN.dot, count, steps, lambda value: 1 - value)
    return Gap(max(0.0, min(1 - largest, 1 / inverse)), is_found)


def _largest(
    times: Callable[[Vector], Vector], count: int, steps: int, scale: Callable[[float], float]
) -> tuple[float, bool]:
    """Estimates the largest absolute eigenvalue of a symmetric operator by Lanczos iteration.

    `times` applies the operator to a vector of length `count`. Only vectors of mean 0 are
    considered, for at most `steps` iterations. No basis is kept, since losing orthogonality
    duplicates eigenvalues but does not move the extreme ones.

    Returns:
        The estimate (a lower bound), and whether its error is at most `TOLERANCE * scale(value)`.
    """
    now_N = np.random.default_rng(0).standard_normal(count)
    now_N -= now_N.mean()
    now_N /= np.linalg.norm(now_N)
    before_N, beta, look = np.zeros(count), 0.0, 10
    alphas, betas = [], []
    for step in range(1, steps + 1):
        next_N = times(now_N) - beta * before_N
        alphas.append(float(next_N @ now_N))
        next_N -= alphas[-1] * now_N
        next_N -= next_N.mean()
        beta = float(np.linalg.norm(next_N))
        betas.append(beta)
        is_exhausted = beta < 1e-12
        if is_exhausted or step in (look, steps):
            (other, other_error), (value, error) = sorted(_ends(alphas, betas))
            allowed = TOLERANCE * scale(value)
            if is_exhausted or max(error, other + other_error - value) <= allowed:
                return value, True
            look += 1 + look // 8
        before_N, now_N = now_N, next_N / beta
    return value, False


def _ends(alphas: list[float], betas: list[float]) -> list[tuple[float, float]]:
    """Returns the magnitude and error bound of the lowest and highest Lanczos eigenvalue estimates.

    `alphas` and `betas` are the diagonal and off-diagonal of the Lanczos tridiagonal matrix.
    """
    from scipy.linalg import eigh_tridiagonal

    ends = []
    for place in (0, len(alphas) - 1):
        values, vectors_K1 = eigh_tridiagonal(
            alphas, betas[:-1], select="i", select_range=(place, place)
        )
        ends.append((abs(float(values[0])), betas[-1] * abs(float(vectors_K1[-1, 0]))))
    return ends


def _is_thin(w_NN: "csr_array") -> bool:
    """Returns whether the sparse matrix is cheap to factorize.

    It is if its graph is nearly a tree, or if it can be reordered into a narrow band.
    """
    from scipy.sparse.csgraph import reverse_cuthill_mckee

    count = w_NN.shape[0]
    if (w_NN.nnz - count) // 2 - (count - 1) <= CYCLES_MAX:
        return True
    place_N = np.argsort(reverse_cuthill_mckee(w_NN, symmetric_mode=True))
    widths_N = place_N - np.minimum.reduceat(place_N[w_NN.indices], w_NN.indptr[:-1])
    return bool(np.square(widths_N, dtype=np.float64).sum() <= FACTOR_COST_MAX)


def _inverse_laplacian(w_NN: "csr_array") -> Callable[[Vector], Vector]:
    """Returns a solver of `(I - W) x = b` for `b` of mean 0, with the first node fixed at 0."""
    from scipy.sparse import eye_array
    from scipy.sparse.linalg import splu

    laplacian = (eye_array(w_NN.shape[0], format="csr") - w_NN)[1:, 1:].tocsc()
    factors = splu(laplacian, "MMD_AT_PLUS_A", diag_pivot_thresh=0, options={"SymmetricMode": True})
    return lambda b_N: np.append(0.0, factors.solve(b_N[1:]))
