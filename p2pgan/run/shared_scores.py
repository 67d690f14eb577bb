"""Statistics of each node's own test images, and their sum."""

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.gan.privacy import noise_for
from p2pgan.gan.scoring.scorer import Scorer
from p2pgan.gan.scoring.scores import Reference, activations
from p2pgan.gan.scoring.sums import Sums, noisy

SUMS_BYTES_MAX: Final = 67_108_864
"""Most bytes of masked statistics that a node holds."""

SUMMANDS_MAX: Final = 200
"""Most nodes in a sum, since one message lists them all."""

MOST_IMAGES: Final = 10_000
"""Most test images of one node, chosen at random: a slow scorer takes minutes for them."""

NOISE_IMAGES: Final = 64
"""Images of random pixels from which the clipping norm is estimated, at no privacy cost."""

LONGER: Final = 1.5
"""Features of real images have up to so many times the length of those of random pixels, but for
one in twenty or fewer (digits, MNIST, CIFAR-10)."""


class SharedReference(NamedTuple):
    """The test images of all nodes that share statistics."""

    nodes: int
    real: Reference


class Guard(NamedTuple):
    """The privacy budget of a node's test images."""

    epsilon: float
    delta: float


def most_nodes(sums_bytes: int) -> int:
    """How many nodes can add up sums of that size."""
    return min(SUMMANDS_MAX, SUMS_BYTES_MAX // sums_bytes)


def everybody(totals: Iterable[tuple[int, bytes]]) -> SharedReference | None:
    """Adds up encoded totals of disjoint groups, each with its number of nodes; `None` for none."""
    known = [(nodes, Sums.decode(data)) for nodes, data in totals]
    if not known:
        return None
    whole = known[0][1]
    for _, sums in known[1:]:
        whole += sums
    return SharedReference(sum(nodes for nodes, _ in known), whole.reference)


def sums_of(
    scorer: Scorer,
    parts: Iterator[Tensor],
    guard: Guard | None = None,
    rng: np.random.Generator | None = None,
) -> bytes:
    """Encoded statistics of batches of images in [-1, 1]; with a `guard`, noised by a secret
    `rng`."""
    features_KF = torch.cat([activations(scorer, part)[1] for part in parts])
    if guard is None:
        return Sums.of(features_KF).encode()
    assert rng is not None, "noise without a source"
    sigma = noise_for(guard.epsilon, guard.delta, rate=1.0, steps=1)
    return noisy(features_KF, reach(scorer), sigma, rng).encode()


def reach(scorer: Scorer) -> float:
    """A length that few features of real images exceed."""
    shape = scorer.image_shape or (3, 32, 32)
    rng = np.random.default_rng(0)
    pixels = rng.uniform(-1, 1, (NOISE_IMAGES, *shape)).astype(np.float32)
    lengths = [
        activations(scorer, torch.from_numpy(images))[1].norm(dim=1).median()
        for images in (pixels, np.sign(pixels))
    ]
    return LONGER * float(max(lengths))
