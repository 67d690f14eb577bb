"""Finds each site's part in the flat weights of a `PartsGenerator`, and keeps the newest ones.

A part has one writer at a time, the site that holds it. Averaging would only blur it with its older
copies, so of two copies the one that has trained for longer wins. Likewise, only a site itself
writes its rows of the tables of groups.

Shape letters: V values of the generator, P values of a part, K classes, S slots, J clusters,
C values of the codes and backgrounds of J clusters.
"""

import math
from typing import NamedTuple

import torch
from torch import Tensor

from p2pgan.gan.sites._parts.networks import PartsGenerator
from p2pgan.gan.sites._shared.ages import iterations_of
from p2pgan.gan.sites._shared.merging import copy_slots, newer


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
        copy_slots(self[:2], other[:2], newer([self.ages_S], [other.ages_S]))
        copy_slots(self.by_site(), other.by_site(), newer([self.editions_S], [other.editions_S]))

    def reorder(self, order: list[int]) -> None:
        """Moves what is in the slot `order[n]` to the slot `n`.

        Each group keeps its images and its share, but a latent may pick another group.
        """
        places_S = torch.tensor(order).argsort()
        self.routes_KSJ.copy_((places_S[self.makers()] - places_S[:, None]) % len(order))
        for slot, one in enumerate([self.one(slot) for slot in order]):
            self.put(slot, one)

    def by_site(self) -> list[Tensor]:
        """Returns views of what only a site itself writes, with the slot as first dimension."""
        return [self.editions_S, *(table.transpose(0, 1) for table in self[3:])]

    def _views(self, slot: int) -> list[Tensor]:
        return [rows[slot] for rows in (self.weights_SP, self.ages_S, *self.by_site())]
