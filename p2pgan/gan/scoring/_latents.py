"""Latents that cover their distribution evenly, so that a score depends little on their draw.

Shape letters: K latents, Z values of a latent.
"""

import math

import numpy as np
import torch
from torch import Tensor
from torch.quasirandom import SobolEngine

from p2pgan.gan.latents import ask_for, unasked
from p2pgan.gan.model import Model


def asked_classes(model: Model, *, conditional: bool) -> int:
    """Returns the number of classes that latents ask for in turn; 0 if the generator chooses."""
    return model.classes if conditional and not model.sites else 0


def even_latents(model: Model, count: int, rng: np.random.Generator, classes: int) -> Tensor:
    """Returns `count` standard normal latents `(K, Z)` from a scrambled Sobol sequence.

    They ask for the `classes` in turn, so every class gets its exact share. Each class takes
    consecutive points of the sequence, which makes any run of latents an even sample too.
    """
    period = max(1, classes)
    each = math.ceil(count / period)
    places_K = torch.arange(count)
    z_KZ = _normal_points(each * period, model.latent, rng)
    z_KZ = z_KZ[places_K % period * each + places_K // period]
    ask_for(torch.from_numpy(rng.permutation(period))[places_K % period], z_KZ, classes)
    return unasked(model, z_KZ)


def _normal_points(count: int, size: int, rng: np.random.Generator) -> Tensor:
    even = min(size, SobolEngine.MAXDIM)
    rest = torch.from_numpy(rng.standard_normal((count, size - even), np.float32))
    engine = SobolEngine(even, scramble=True, seed=int(rng.integers(2**62)))  # type: ignore[no-untyped-call]
    # The points lie on a grid that includes 0, whose quantile is infinite.
    uniform = engine.draw(count, dtype=torch.float64) + 0.5 ** (SobolEngine.MAXBIT + 1)
    return torch.cat([torch.special.ndtri(uniform).float(), rest], 1)


def owners(count: int, generators: int, classes: int) -> Tensor:
    """Deals `count` latents of `even_latents` to several generators; returns each one's owner.

    Every generator gets the same share of any first part of the latents, and all classes. Their
    order keeps changing, since every second point of the sequence lies in the same half-space.
    """
    places_K, period = np.arange(count), max(1, classes)
    turns_K = (places_K + places_K // math.lcm(generators, period)) % generators
    block = generators * period
    orders = np.random.default_rng(0).random((math.ceil(count / block), generators)).argsort(1)
    return torch.from_numpy(orders[places_K // block, turns_K])
