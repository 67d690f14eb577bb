"""Differential privacy: the accounting of ε, and the clipping and noise of DP-SGD.

The arithmetic is Opacus's: Rényi differential privacy of the Gaussian mechanism on Poisson samples
(Mironov et al. 2019), which adds up over steps of any kind, turned into (ε, δ) at the end (Balle et
al. 2020). Two data sets are neighbors if one has an image more than the other. Opacus is a lighter
dependency than dp-accounting, which pins attrs; a PRV accountant proves 4 to 9 % less, but takes up
to 30 s.
"""

import math
import warnings
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache, lru_cache
from importlib import import_module
from importlib.machinery import PathFinder
from importlib.util import find_spec, module_from_spec
from typing import Any, Final

import msgspec
import numpy as np
import torch
from torch import Tensor

from p2pgan.errors import ConfigError
from p2pgan.gan.latents import to_device
from p2pgan.gan.networks import Network
from p2pgan.seeds import NoiseSource, SecretStream

ORDERS: Final = (
    *(x / 10 for x in range(11, 20)),
    *(x / 4 for x in range(8, 24)),
    *range(6, 64),
    *(64, 128, 256, 512),
)
"""Orders of the Rényi divergences; ε is the least that any of them proves. There are fewer of the
slow fractional ones than in Opacus, and higher ones for ε well below 1."""

NOISE_MAX: Final = 1e4
"""The largest σ that is tried."""


class Spending(msgspec.Struct, frozen=True, kw_only=True):
    """Steps of one kind that some data has been used for."""

    noise: float
    """σ: standard deviation of the noise over the longest gradient."""
    rate: float
    """q: probability of an image to be in a batch."""
    steps: int


def epsilon(spent: Iterable[Spending], delta: float) -> float:
    """The total ε; infinity if a step had no noise.

    Raises:
        ConfigError: if Opacus is not there.
    """
    spent = [part for part in spent if part.steps]
    if spent and all(part.rate == 1 and part.noise for part in spent):
        return _exact(math.sqrt(sum(part.steps / part.noise**2 for part in spent)), delta)
    divergences = [0.0] * len(ORDERS)
    for part in spent:
        if part.steps and not part.noise:
            return math.inf
        if part.steps:
            each = _of_a_step(part.noise, part.rate)
            divergences = [a + part.steps * b for a, b in zip(divergences, each, strict=True)]
    if not any(divergences):
        return 0.0
    return _converted(divergences, delta)


def _exact(mu: float, delta: float) -> float:
    """The ε of a Gaussian mechanism whose sensitivity is `mu` deviations (Balle and Wang 2018)."""

    def delta_at(eps: float) -> float:
        ends = torch.tensor([mu / 2 - eps / mu, -mu / 2 - eps / mu], dtype=torch.float64)
        first, second = torch.special.log_ndtr(ends).tolist()
        return math.exp(first) - math.exp(eps + second)

    low, high = 0.0, mu * (mu / 2 + 40)
    for _ in range(50):
        middle = (low + high) / 2
        low, high = (middle, high) if delta_at(middle) > delta else (low, middle)
    return high


def noise_for(target: float, delta: float, rate: float, steps: int) -> float:
    """The least σ, to a hundredth of itself, with which so many steps cost at most that ε.

    Raises:
        ConfigError: if no noise is enough, or Opacus is not there.
    """

    def is_enough(noise: float) -> bool:
        return epsilon([Spending(noise=noise, rate=rate, steps=steps)], delta) <= target

    low, high = 0.1, 1.0
    while not is_enough(high):
        low, high = high, 2 * high
        if high > NOISE_MAX:
            raise ConfigError(
                expected=f"an ε that {steps} steps can keep to",
                got=f"`{target:g}`",
                at="privacy.epsilon",
                hint="allow more, make fewer `--iterations`, or give the nodes larger shards",
            )
    while high > 1.01 * low:
        middle = math.sqrt(low * high)
        low, high = (low, middle) if is_enough(middle) else (middle, high)
    return high


@lru_cache(maxsize=1024)
def _of_a_step(noise: float, rate: float) -> tuple[float, ...]:
    """The Rényi divergence of each order."""
    found = _opacus().compute_rdp(q=rate, noise_multiplier=noise, steps=1, orders=ORDERS)
    return tuple(map(float, found))


def _converted(divergences: Sequence[float], delta: float) -> float:

    with warnings.catch_warnings():
        # It warns where the highest order is the best: a still higher one could prove less.
        warnings.simplefilter("ignore", UserWarning)
        found, _ = _opacus().get_privacy_spent(orders=ORDERS, rdp=divergences, delta=delta)
    return max(0.0, float(found))


def check_library() -> None:
    """Raises a `ConfigError` if Opacus is not installed."""
    if find_spec("opacus") is None:
        raise ConfigError(
            expected="Opacus, which counts ε",
            got="none",
            at="privacy",
            hint="`pip install 'p2pgan[privacy]'`",
        )


@cache
def _opacus() -> Any:
    """Opacus's module for Rényi divergences.

    The package takes seconds to import, so the file is loaded alone wherever that works.
    """
    check_library()
    roots = getattr(find_spec("opacus"), "submodule_search_locations", ())
    spec = PathFinder.find_spec("rdp", [f"{root}/accountants/analysis" for root in roots])
    if spec is not None and spec.loader is not None:
        module = module_from_spec(spec)
        with suppress(ImportError):
            spec.loader.exec_module(module)
            return module
    return import_module("opacus.accountants.analysis.rdp")


# --------------------------------------------------------------------------------------------------
# DP-SGD: on what terms a discriminator may learn from the images of a node.
#
# The gradient of each image is clipped to a length of at most C, and the sum over a batch gets
# Gaussian noise of standard deviation σ C in every value. What the networks then become tells
# little of whether any one image was there, however often they are observed.
#
# Source: Abadi et al. 2016, algorithm 1. Deviations: Adam takes the step (the noise comes before
# it); generated images are clipped as well, which costs no privacy and keeps the two halves of
# the loss in balance; and the clipped sum is never put together from single gradients: a gradient
# is linear in that of the logits, so that lengths suffice (Goodfellow 2015; Li et al. 2022,
# "ghost clipping").
#
# Shape letters: N nodes, B batch, P parameters.

LENGTH_MIN = 1e-12
"""A gradient of no length stays as it is."""


@dataclass(frozen=True)
class PrivacyTerms:
    """The clipping and noise with which a private batch must be learned from."""

    present_NB: Tensor
    """1 for an image, 0 for padding."""
    streams: Sequence[NoiseSource]
    """Where the noise of each node comes from."""
    clip: float
    """C."""
    noise: float
    """σ."""
    batch: int
    """Images of a mean batch, by which sums are divided: how many there are is private, too."""

    def part(self, rows: slice) -> "PrivacyTerms":
        """The terms of some of the nodes."""
        return replace(self, present_NB=self.present_NB[rows], streams=self.streams[rows])

    def shares(self, lengths_NB: Tensor) -> Tensor:
        """What the gradient of each image is multiplied by, `(N, B)`.

        Args:
            lengths_NB: of the gradients: first those of real images, then of generated ones.
        """
        shares_NB = (self.clip / lengths_NB.clamp(min=LENGTH_MIN)).clamp_(max=1)
        shares_NB[:, : self.present_NB.shape[1]] *= self.present_NB
        return shares_NB.div_(self.batch)

    def noise_of(self, network: Network) -> list[Tensor]:
        """Noise for the gradient of every trained tensor, in vector order."""
        values_NP = np.empty((len(self.streams), network.size), np.float32)
        for stream, row_P in zip(self.streams, values_NP, strict=True):
            if isinstance(stream, SecretStream):
                row_P[:] = stream.standard_normal(len(row_P))
            else:
                stream.standard_normal(dtype=np.float32, out=row_P)
        values_NP *= self.noise * self.clip / self.batch
        noise = to_device(values_NP, self.present_NB.device).to(self.present_NB.dtype)
        return [view.contiguous() for view in network.views(noise)[: network.trained]]
