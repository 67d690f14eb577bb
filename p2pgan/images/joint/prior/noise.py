"""The rule for how much a site may tell of its patients.

One of N patients moves a mean by 1/N of its own offset. If V such means are told with noise of the
deviation s, in units of the patients' spread, the best attack sets members and strangers μ standard
deviations apart, where μ² = V / (N s)². Its AUC is Φ(μ / √2), and the μ² of all that is told add
up (Dong, Roth and Su 2022). Each statistic gets a share of one budget for μ², which sets its noise.

The spread is measured on the patients themselves, so this is no differential privacy.

Shape letters: M images, V values.
"""

import hashlib
import math
from collections.abc import Iterable
from typing import Final, Literal

import numpy as np
import torch
from torch import Tensor

Statistic = Literal["means", "frames", "factors", "variances"]

BUDGET: Final[dict[Statistic, float]] = {
    "means": 0.22,
    "frames": 0.09,
    "factors": 0.26,
    "variances": 0.05,
}
"""The μ² of each statistic. Their sum allows an AUC of about 0.7 to an attacker who sees one site's
profile exactly and knows the population, and of about 0.6 for the mean of four."""

_ENERGY_MAX: Final = 1.5
"""The most that an image's squared values may sum to, as a multiple of their number."""


def deviation(statistic: Statistic, values: float, patients: float) -> float:
    """Returns the noise that hides a patient in so many means, in units of the patients' spread."""
    return math.sqrt(values / BUDGET[statistic]) / patients


def limits(standardized_MV: Tensor) -> Tensor:
    """Returns factors `(M, 1)` that keep an unusual image's weight within what the noise hides."""
    energies_M1 = standardized_MV.square().sum(1, keepdim=True)
    return (_ENERGY_MAX * standardized_MV.shape[1] / energies_M1).clamp(max=1).sqrt()


def secret_of(*planes: np.ndarray) -> str:
    """Returns a hash of an image and any mask, which nothing else stores or sends."""
    return hashlib.sha256(b"".join([b"noise", *(one.tobytes() for one in planes)])).hexdigest()


class Noise:
    """Normal numbers that follow from some images, and that nobody without all of them can repeat.

    The same images always get the same noise, whatever the run's seed. Fresh noise after a restart,
    or in another run, could be averaged away.
    """

    def __init__(self, secrets: Iterable[str]) -> None:
        """Takes the `secret_of` each image, in any order."""
        seed = hashlib.sha256("".join(sorted(secrets)).encode()).digest()
        self._rng = np.random.default_rng(int.from_bytes(seed))

    def __call__(self, *shape: int) -> Tensor:
        return torch.from_numpy(self._rng.standard_normal(shape))
