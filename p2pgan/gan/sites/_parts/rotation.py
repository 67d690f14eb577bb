"""The rotation, in which sites with alike images pass their parts round (`gossip-swap`).

Neighbors swap their discriminators after each round. A discriminator here has a `Parcel`, which
holds the part that it has been judging and the sketches of all groups that its sender knows of.
Once a site has everyone's sketches, it computes the pools (`pools.py`). Two sites of one pool then
keep what they have swapped, and train the new part on the groups that are meant for it. Any other
two go on with their own part and heads.

A group moves to a part only when its site first holds that part. So whichever swaps fail, every
group is made by a part that has learned it.

Shape letters: S slots, G groups of one site, E values of a sketch, P values of a part.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

import torch
from torch import Tensor

from p2pgan.gan.sites._parts.layout import Parts
from p2pgan.gan.sites._parts.networks import SKETCH
from p2pgan.gan.sites._parts.pools import divided
from p2pgan.gan.sites._parts.sketches import used_rows
from p2pgan.gan.sites._shared.ages import AGE_UNIT, iterations_of

_SKETCH_MAX: Final = SKETCH**0.5
"""No value of a true sketch is larger."""


class Carried(NamedTuple):
    """Views of one node's discriminator."""

    heads: Sequence[Tensor]
    weights_2P: Tensor
    age: Tensor
    sender_S: Tensor
    part_S: Tensor
    pool_S: Tensor
    sketches_SGE: Tensor

    @classmethod
    def of(cls, tensors: Sequence[Tensor]) -> "Carried":
        *heads, weights, age, marks, sketches = tensors
        sender_S, part_S, pool_S = marks.view(3, -1)
        sketches_SGE = sketches.view(len(pool_S), -1, SKETCH)
        return cls(heads, weights.view(2, -1), age, sender_S, part_S, pool_S, sketches_SGE)


class Handed(NamedTuple):
    """A part for a site to go on with."""

    slot: int
    weights_P: Tensor
    mean_P: Tensor
    iterations: int


class Rotation:
    """What one site knows of the others, and which parts it takes from them."""

    STATE = ("_sketches_SGE", "_heads")

    def __init__(self, slot: int, slots: int, sketches_GE: Tensor) -> None:
        self._slot = slot
        self._sketches_SGE = sketches_GE.new_zeros(slots, *sketches_GE.shape)
        self._sketches_SGE[slot] = sketches_GE
        self._heads: list[Tensor] = []
        """The heads as they were sent, for when the swap brings a part that is of no use."""
        self._plan_G: Tensor | None = None

    def plan(self) -> Tensor | None:
        """Returns the slot of the part for each of the site's groups, once all sites are known."""
        is_used_SG = self._sketches_SGE.any(2)
        if self._plan_G is None and is_used_SG.any(1).all():
            plan = divided(dict(enumerate(map(used_rows, self._sketches_SGE))))
            self._plan_G = torch.full_like(is_used_SG[0], self._slot, dtype=torch.long)
            self._plan_G[is_used_SG[self._slot]] = torch.tensor(plan[self._slot]).to(self._plan_G)
        return self._plan_G

    def pool(self) -> Tensor:
        """Returns the mask of the slots in the site's pool, which is empty while it is unknown."""
        pool_S = self._sketches_SGE.new_zeros(len(self._sketches_SGE), dtype=torch.bool)
        if (plan_G := self.plan()) is not None:
            pool_S[plan_G] = True
        return pool_S

    def pack(self, carried: Carried, part: Handed) -> None:
        """Fills the discriminator's parcel, after a round of training."""
        self._heads = [tensor.clone() for tensor in carried.heads]
        carried.weights_2P[0], carried.weights_2P[1] = part.weights_P, part.mean_P
        carried.age.fill_(part.iterations / AGE_UNIT)
        carried.sender_S.zero_()[self._slot] = 1
        carried.part_S.zero_()[part.slot] = 1
        carried.pool_S.copy_(self.pool())
        carried.sketches_SGE.copy_(self._sketches_SGE)

    def unpack(self, carried: Carried, held: Handed, parts: Parts) -> Handed | None:
        """Reads what a swap has brought, and returns the part that replaces the one `held`, if any.

        Both partners compare the pools that they have sent, and so decide alike. `parts` is the
        node's copy of the generator.
        """
        sender, offered = int(carried.sender_S.argmax()), int(carried.part_S.argmax())
        if not self._heads or (sender, offered) == (self._slot, held.slot):  # there was no swap
            return None
        pool_S = self.pool()
        is_unknown_S = ~self._sketches_SGE.flatten(1).any(1)
        told_SGE = carried.sketches_SGE.clamp(-_SKETCH_MAX, _SKETCH_MAX)
        self._sketches_SGE[is_unknown_S] = told_SGE[is_unknown_S]
        is_of_pool = pool_S[sender] and pool_S[offered] and pool_S.equal(carried.pool_S > 0.5)
        (age,) = iterations_of(carried.age)
        if is_of_pool and offered != held.slot:
            weights_P, mean_P = carried.weights_2P
            return Handed(offered, weights_P, mean_P, age)
        for tensor, own in zip(carried.heads, self._heads, strict=True):
            tensor.copy_(own)
        if is_of_pool and (age, -sender) > (held.iterations, -self._slot):
            # Two sites hold one part after a crash or a broken swap. The younger copy gives way to
            # the part that seems to have no holder. A wrong guess is mended at a later meeting.
            others, ages = {*pool_S.nonzero()[:, 0].tolist()} - {held.slot}, parts.iterations()
            idle = min(others, key=lambda slot: (ages[slot], slot))
            return Handed(idle, parts.weights_SP[idle], parts.weights_SP[idle], ages[idle])
        return None
