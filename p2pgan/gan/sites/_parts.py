"""Finds each site's part in the flat weights of a `PartsGenerator`, and keeps the newest ones.

A part has a single writer, its site. Averaging would only blur it with its older copies, so of two
copies the one that has trained for longer wins.

Shape letters: V values of the generator, P values of a part, K classes, S slots, J clusters.
"""

import math
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Final, NamedTuple

import torch
from torch import Tensor

from p2pgan.gan.models import Model, _has_parts

AGE_UNIT: Final = 2**16
"""The number of iterations that counts as an age of 1. Ages are then as small as weights, and
still exact."""

_AGE_MAX: Final = 1e4
_ITERATIONS_MIN: Final = 300


class Parts(NamedTuple):
    """Views of a generator's flat weights, by slot."""

    weights_SP: Tensor
    ages_S: Tensor
    sizes_KSJ: Tensor

    @classmethod
    def of(cls, vector_V: Tensor, shape: tuple[int, ...]) -> "Parts":
        """Splits the flat weights of a generator whose table of group sizes has this `shape`."""
        slots, table = shape[1], math.prod(shape)
        weights, ages_S, sizes = torch.split(
            vector_V, [len(vector_V) - slots - table, slots, table]
        )
        return cls(weights.view(slots, -1), ages_S, sizes.view(shape))

    def iterations(self) -> list[int]:
        """Returns for how many iterations each part has trained."""
        return [round(age * AGE_UNIT) for age in self.ages_S.clamp(0, _AGE_MAX).tolist()]

    def one(self, slot: int) -> Tensor:
        """Returns a copy of one part's weights, age and group sizes, as a flat tensor."""
        sizes_KJ = self.sizes_KSJ[:, slot]
        return torch.cat([self.weights_SP[slot], self.ages_S[slot, None], sizes_KJ.flatten()])

    def put(self, slot: int, one: Tensor) -> None:
        """Writes a tensor that `one` has returned into a slot."""
        values, sizes_KJ = self.weights_SP.shape[1], self.sizes_KSJ[:, slot]
        self.weights_SP[slot], self.ages_S[slot] = one[:values], one[values]
        sizes_KJ.copy_(one[values + 1 :].view(sizes_KJ.shape))

    def take(self, other: "Parts", slots: Tensor) -> None:
        """Copies the parts that the mask `slots` selects, with their ages and group sizes."""
        self.weights_SP[slots] = other.weights_SP[slots]
        self.ages_S[slots] = other.ages_S[slots]
        self.sizes_KSJ[:, slots] = other.sizes_KSJ[:, slots]


def shortness(model: Model, vector_V: Tensor, sites: int = 1) -> str:
    """Returns a sentence if a generator is unfinished, and else "".

    It is so if it lacks the part of one of its `sites`, or if a part has trained too briefly.
    """
    if not _has_parts(model.name):
        return ""
    parts = Parts.of(vector_V, model.sites)
    pairs = zip(parts.iterations(), parts.sizes_KSJ.sum((0, 2)).tolist(), strict=True)
    ages = [iterations for iterations, size in pairs if size > 0]
    if 0 < len(ages) < sites:
        return (
            f"this generator makes the images of only {len(ages)} of the {sites} sites, because it "
            "was saved before the other parts had arrived; use a finished run's last checkpoint"
        )
    least = min(ages, default=0)
    if least >= _ITERATIONS_MIN:
        return ""
    return (
        f"the training was too short: a site has made only {least:,} iterations, and images need "
        f"about {_ITERATIONS_MIN} to become recognizable; train for longer"
    )


@contextmanager
def keeping_newest(
    own_V: Tensor, arrivals: Iterable[Tensor], shape: tuple[int, ...]
) -> Iterator[None]:
    """Replaces whatever its body makes of `own_V` by the newest copy of each part.

    The copies are those that `own_V` held before, and those in the received weights `arrivals`.
    """
    newest_V = own_V.clone()
    newest = Parts.of(newest_V, shape)
    for vector_V in arrivals:
        arrived = Parts.of(vector_V.to(own_V), shape)
        newest.take(arrived, arrived.ages_S > newest.ages_S)
    yield
    own_V.copy_(newest_V)
