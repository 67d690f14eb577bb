"""Finds each site's part in the flat weights of a `PartsGenerator`, and keeps the newest ones.

A part has one writer at a time, the site that holds it. Averaging would only blur it with its older
copies, so of two copies the one that has trained for longer wins. Likewise, only a site itself
writes its rows of the tables of groups.

Shape letters: V values of the generator, P values of a part, K classes, S slots, J clusters,
C values of the codes and backgrounds of J clusters.
"""

import math
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

import torch
from torch import Tensor

from p2pgan.gan.sites._parts.networks import PartsGenerator
from p2pgan.gan.sites._shared.ages import iterations_of


class Parts(NamedTuple):
    """Views of a generator's flat weights, by slot. `PartsGenerator` describes them."""

    weights_SP: Tensor
    ages_S: Tensor
    editions_S: Tensor
    routes_KSJ: Tensor
    codes_KSC: Tensor
    sizes_KSJ: Tensor

    @classmethod
    def of(cls, vector_V: Tensor, shape: tuple[int, ...]) -> "Parts":
        """Splits the flat weights of a generator whose table of group sizes has this `shape`."""
        slots, groups = shape[1], math.prod(shape)
        counts = [slots, slots, groups, groups * PartsGenerator.ROW, groups]
        weights, ages_S, editions_S, *tables = torch.split(
            vector_V, [len(vector_V) - sum(counts), *counts]
        )
        views = [table.view(*shape[:2], -1) for table in tables]
        return cls(weights.view(slots, -1), ages_S, editions_S, *views)

    def iterations(self) -> list[int]:
        """Returns for how many iterations each part has trained."""
        return iterations_of(self.ages_S)

    def makers(self) -> Tensor:
        """Returns the slot `(K, S, J)` of the part that makes each group."""
        slots_S = torch.arange(len(self.ages_S), device=self.ages_S.device)
        return (slots_S[:, None] + self.routes_KSJ.long()) % len(slots_S)

    def one(self, slot: int) -> Tensor:
        """Returns a copy of everything in one slot, as a flat tensor."""
        return torch.cat([view.flatten() for view in self._views(slot)])

    def put(self, slot: int, one: Tensor) -> None:
        """Writes a tensor that `one` has returned into a slot."""
        views = self._views(slot)
        for view, values in zip(views, torch.split(one, [*map(torch.numel, views)]), strict=True):
            view.copy_(values.view(view.shape))

    def take_newer(self, other: "Parts") -> None:
        """Copies the parts and the sites' rows of which `other` has a newer copy."""
        is_newer_S = other.ages_S > self.ages_S
        self.weights_SP[is_newer_S] = other.weights_SP[is_newer_S]
        self.ages_S[is_newer_S] = other.ages_S[is_newer_S]
        is_newer_S = other.editions_S > self.editions_S
        self.editions_S[is_newer_S] = other.editions_S[is_newer_S]
        for own, others in zip(self._tables, other._tables, strict=True):
            own[:, is_newer_S] = others[:, is_newer_S]

    def reorder(self, order: list[int]) -> None:
        """Moves what is in the slot `order[n]` to the slot `n`.

        Each group keeps its images and its share, but a latent may pick another group.
        """
        places_S = torch.tensor(order).argsort()
        self.routes_KSJ.copy_((places_S[self.makers()] - places_S[:, None]) % len(order))
        for slot, one in enumerate([self.one(slot) for slot in order]):
            self.put(slot, one)

    @property
    def _tables(self) -> tuple[Tensor, ...]:
        return self.routes_KSJ, self.codes_KSC, self.sizes_KSJ

    def _views(self, slot: int) -> list[Tensor]:
        rows = [table[:, slot] for table in self._tables]
        return [self.weights_SP[slot], self.ages_S[slot], self.editions_S[slot], *rows]


def take_newer(own_V: Tensor, other_V: Tensor, shape: tuple[int, ...]) -> None:
    """Copies into one generator's flat weights whatever is newer in another's."""
    Parts.of(own_V, shape).take_newer(Parts.of(other_V.to(own_V), shape))


@contextmanager
def keeping_newest(
    own_V: Tensor, arrivals: Iterable[Tensor], shape: tuple[int, ...]
) -> Iterator[None]:
    """Lets its body replace only those parts of `own_V` of which `arrivals` has a newer copy."""
    newest_V = own_V.clone()
    for vector_V in arrivals:
        take_newer(newest_V, vector_V, shape)
    yield
    own_V.copy_(newest_V)
