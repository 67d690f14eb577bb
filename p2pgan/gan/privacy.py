"""Differential privacy: the accounting of ε, and the clipping and noise of DP-SGD.

The accounting uses Opacus: Rényi differential privacy of the Gaussian mechanism on Poisson samples
(Mironov et al. 2019), summed over all steps and converted to (ε, δ) at the end (Balle et al. 2020).
Two data sets are neighbors if one has one more image than the other. Opacus is a lighter dependency
than dp-accounting, which pins attrs. A PRV accountant proves a 4 to 9 % smaller ε, but takes up to
30 s.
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

from p2pgan.devices import to_device
from p2pgan.errors import ConfigError
from p2pgan.gan.model import Network
from p2pgan.seeds import NoiseSource, SecretStream

ORDERS: Final = (
    *(x / 10 for x in range(11, 20)),
    *(x / 4 for x in range(8, 24)),
    *range(6, 64),
    *(64, 128, 256, 512),
)
"""The orders of the Rényi divergences; ε is the best bound among them. Compared with Opacus there
are fewer of the slow fractional orders, and higher orders for ε well below 1."""

NOISE_MAX: Final = 1e4
"""The largest σ that is tried."""


class Spending(msgspec.Struct, frozen=True, kw_only=True):
    """A run of DP-SGD steps with the same noise multiplier and sampling rate, for accounting."""

    noise: float
    """The noise multiplier σ: the noise's standard deviation divided by the clipping norm."""
    rate: float
    """The sampling rate q: the probability that an image is in a batch."""
    steps: int


def epsilon(spent: Iterable[Spending], delta: float) -> float:
    """Returns the total privacy cost ε, at this `delta`, of the DP-SGD steps in `spent`.

    It is infinite if a step had no noise.

    Raises:
        ConfigError: if Opacus is not installed.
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
    """Returns the exact ε of a Gaussian mechanism with sensitivity / σ = `mu` (Balle and Wang
    2018)."""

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
    """Returns the smallest noise multiplier (within 1 %) that keeps DP-SGD within ε = `target`.

    `rate` is the probability that an example is in a batch, and `steps` the number of steps.

    Raises:
        ConfigError: if no amount of noise is enough, or Opacus is not installed.
    """

    def is_enough(noise: float) -> bool:
        return epsilon([Spending(noise=noise, rate=rate, steps=steps)], delta) <= target

    low, high = 0.1, 1.0
    while not is_enough(high):
        low, high = high, 2 * high
        if high > NOISE_MAX:
            raise ConfigError(
                message=f"the privacy budget ε = {target:g} is too small for {steps} steps",
                at="privacy.epsilon",
                hint="raise `privacy.epsilon`, lower `--iterations`, or give the nodes more images",
            )
    while high > 1.01 * low:
        middle = math.sqrt(low * high)
        low, high = (low, middle) if is_enough(middle) else (middle, high)
    return high


@lru_cache(maxsize=1024)
def _of_a_step(noise: float, rate: float) -> tuple[float, ...]:
    """Returns the Rényi-DP cost of one DP-SGD step, for each order in `ORDERS`."""
    divergences = _opacus().compute_rdp(q=rate, noise_multiplier=noise, steps=1, orders=ORDERS)
    return tuple(map(float, divergences))


def _converted(divergences: Sequence[float], delta: float) -> float:

    with warnings.catch_warnings():
        # Opacus warns if the highest order is the best, since a higher one might give a smaller ε.
        warnings.simplefilter("ignore", UserWarning)
        eps, _ = _opacus().get_privacy_spent(orders=ORDERS, rdp=divergences, delta=delta)
    return max(0.0, float(eps))


def check_library() -> None:
    """Raises a `ConfigError` if Opacus is not installed."""
    if find_spec("opacus") is None:
        raise ConfigError(
            message="privacy accounting needs the package Opacus, which is not installed",
            at="privacy",
            hint="run `pip install 'p2pgan[privacy]'`",
        )


@cache
def _opacus() -> Any:
    """Imports Opacus's module for Rényi divergences.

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
# DP-SGD: the clipping and noise with which a discriminator learns from private images.
#
# The gradient of each image is clipped to a norm of at most C, and every value of the batch's sum
# gets Gaussian noise of standard deviation σ C. The networks then reveal little about whether any
# one image was used, however often they are observed.
#
# Source: Abadi et al. 2016, algorithm 1. Deviations: Adam takes the step, after the noise is added.
# Generated images are clipped too, which costs no privacy and keeps the two halves of the loss in
# balance. Per-image gradients are never materialized: they are linear in the logits' gradient, so
# their norms suffice (Goodfellow 2015; Li et al. 2022, "ghost clipping").
#
# Shape letters: N nodes, B batch, P parameters.

LENGTH_MIN = 1e-12
"""The lower bound on gradient norms, which prevents division by 0 in clipping."""


@dataclass(frozen=True)
class PrivacyTerms:
    """The DP-SGD clipping and noise settings for one batch of private images."""

    present_NB: Tensor
    """A mask that is 1 for an image and 0 for padding."""
    streams: Sequence[NoiseSource]
    """Each node's source of noise."""
    clip: float
    """The clipping norm C."""
    noise: float
    """The noise multiplier σ."""
    batch: int
    """The expected batch size. Sums are divided by it, because the actual size is private."""

    def part(self, rows: slice) -> PrivacyTerms:
        """Returns these DP-SGD settings restricted to the nodes in the slice `rows`."""
        return replace(self, present_NB=self.present_NB[rows], streams=self.streams[rows])

    def shares(self, lengths_NB: Tensor) -> Tensor:
        """Returns the factor by which DP-SGD multiplies each image's gradient, `(nodes, images)`.

        It clips the gradient's norm to `clip` and divides by the batch size. Padding gets 0.

        Args:
            lengths_NB: the gradient norms of the real images, followed by the generated ones.
        """
        shares_NB = (self.clip / lengths_NB.clamp(min=LENGTH_MIN)).clamp_(max=1)
        shares_NB[:, : self.present_NB.shape[1]] *= self.present_NB
        return shares_NB.div_(self.batch)

    def noise_of(self, network: Network) -> list[Tensor]:
        """Draws the Gaussian noise that DP-SGD adds to the gradient of each trainable tensor."""
        values_NP = np.empty((len(self.streams), network.size), np.float32)
        for stream, row_P in zip(self.streams, values_NP, strict=True):
            if isinstance(stream, SecretStream):
                row_P[:] = stream.standard_normal(len(row_P))
            else:
                stream.standard_normal(dtype=np.float32, out=row_P)
        values_NP *= self.noise * self.clip / self.batch
        noise = to_device(values_NP, self.present_NB.device).to(self.present_NB.dtype)
        return [view.contiguous() for view in network.views(noise)[: network.trained]]
