"""The rotation in a study, where sites with alike images train each other's parts in turns.

A study has no swaps, so a part travels in the contribution of the site that has trained it last,
with the discriminator's heads. In turn t, the k-th site of a pool of n trains the part of the
(k + t) mod n-th, from the newest copy that it has seen. A part thus goes on when a site leaves.
The first site to finish a turn ends it for its pool, so no site keeps the pace of a slower one.

Shape letters: P values of a part, D values of the heads, G groups of one site, S slots.
"""

from collections.abc import Collection, MutableMapping
from typing import Final, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.compression.codec import Part
from p2pgan.compression.formats import Exact
from p2pgan.gan.models import Model
from p2pgan.gan.sites._parts.layout import Parts
from p2pgan.gan.sites._parts.networks import SKETCH
from p2pgan.gan.sites._parts.pools import divided
from p2pgan.gan.sites._parts.rotation import Handed
from p2pgan.gan.sites._shared.ages import AGE_UNIT, iterations_of
from p2pgan.run.experiment import Experiment
from p2pgan.study.replica import Replica

_MARKS: Final = 4

_COUNT_MAX: Final = 2**24
"""The highest age or turn that is believed. One near the limit of values would stop its taker."""

_LATE_TURNS, _AWAITED_TURNS = 3, 6
"""The turns after which a site that begins joins no pool, and after which pools form without it."""

_PERIOD_MIN, _PERIOD_USUAL, _PERIOD_PER_SITE = 64, 128, 32
"""The iterations of a turn. Every site receives every turn of the others, so many need longer."""

_CYCLES_MIN: Final = 3
"""How often a part must visit each site. In the first cycle, the groups only find their parts."""


def turn_iterations(iterations: int, sites: int) -> int:
    """Returns the length of a turn in a study of this many iterations."""
    longest = max(_PERIOD_USUAL, _PERIOD_PER_SITE * sites)
    return max(_PERIOD_MIN, min(longest, iterations // (_CYCLES_MIN * sites) // 32 * 32))


def is_long_enough(iterations: int, sites: int, period: int) -> bool:
    """Returns whether a study has enough turns of `period` iterations to gain from a rotation."""
    return iterations >= _CYCLES_MIN * sites * period


def extra_formats(plan: Experiment) -> list[Part]:
    """Returns the number formats of what a contribution holds beyond a site's slot."""
    _, *trained, marks = _sizes(plan.model)
    return [Part(sum(trained), plan.codecs["G"].parts[0].format), Part(marks, Exact())]


def _sizes(model: Model) -> list[int]:
    """Returns the number of values in a slot, a part, the heads, and the marks."""
    slots = model.sites[1]
    part = model.generator.parameters // slots
    # The other parameters of the discriminator are its parcel, which only swaps use.
    return [model.generator.size // slots, part, model.discriminator.parameters - 2 * part, _MARKS]


def has_heads(contribution: Tensor) -> bool:
    """Returns whether a contribution to a study with a rotation holds a discriminator."""
    return bool(contribution[-1])


class Offer(NamedTuple):
    """Views of a contribution to a study with a rotation."""

    values: Tensor
    """The site's rows of the tables, with the mean and age of the part that it has trained."""
    slot: Parts
    """The same values, as a generator with one slot."""
    weights_P: Tensor
    heads_D: Tensor
    """The weights in training and the heads are zero, unless the site has a pool."""
    marks: Tensor
    """How many slots after the site's slot the part is, the turn, whether the site began
    late, and whether there are heads."""

    @classmethod
    def of(cls, contribution: Tensor, model: Model) -> "Offer":
        classes, _, clusters = model.sites
        values, *others = torch.split(contribution, _sizes(model))
        return cls(values, Parts.of(values, (classes, 1, clusters)), *others)

    @property
    def offset(self) -> int:
        return int(self.marks[0])

    @property
    def turn(self) -> int:
        return min(_COUNT_MAX, *iterations_of(self.marks[1:2]))

    @property
    def age(self) -> int:
        return min(_COUNT_MAX, *self.slot.iterations())

    @property
    def is_late(self) -> bool:
        return bool(self.marks[2])

    @property
    def is_shared(self) -> bool:
        """Whether the offer has the weights in training and the heads."""
        return has_heads(self.marks)

    def mark(self, offset: int, turn: "Turn") -> None:
        self.marks.copy_(
            torch.tensor([offset, turn.number / AGE_UNIT, turn.is_late, turn.is_shared])
        )

    def sketches(self) -> np.ndarray:
        """Returns the sketches of the site's groups that have images."""
        is_used_G = self.slot.sizes_KSJ.flatten() > 0
        return self.slot.codes_KSC.view(len(is_used_G), -1)[is_used_G, :SKETCH].double().numpy()

    def handed(self, slot: int) -> Handed:
        """Returns the part, which belongs in `slot`, for a site to go on with."""
        (mean_P,) = self.slot.weights_SP
        return Handed(slot, self.weights_P if self.is_shared else mean_P, mean_P, self.age)


class Turn(NamedTuple):
    """What a site trains next."""

    number: int
    slot: int
    newest: Offer | None
    """The newest known copy of the part in `slot`, if the part has ever been in a pool."""
    plan_G: Tensor
    """The slot of the part that should learn each of the site's groups."""
    is_shared: bool
    """Whether the site has a pool."""
    is_late: bool
    """Whether the site began too late to join one."""


class Turns:
    """Finds the pools of a study, keeps the newest copy of their parts, and plans a site's turns.

    `kept` receives the age and the contribution of each copy, under keys that are no site's name.
    """

    def __init__(self, model: Model, kept: MutableMapping[str, tuple[int, Tensor]]) -> None:
        self._model, self._kept = model, kept
        self._sketched: dict[int, bytes] = {}
        self._plans: dict[int, np.ndarray] = {}

    def follow(self, replica: Replica) -> None:
        """Keeps the parts in the latest contributions, before the next ones replace them."""
        offers = self._offers(replica)
        self._divide(replica, offers)
        for site in offers.keys() - replica.members.removed:
            slot, offer = self._slot(replica, site), offers[site]
            held, pool = (slot + offer.offset) % self._model.sites[1], self._pool(slot)
            if pool == [held]:
                self._kept.pop(_key(held), None)
            elif held in pool and offer.age > self._kept.get(_key(held), (0,))[0]:
                self._kept[_key(held)] = offer.age, replica.contributions[site].sum_P

    def complete(self, parts: Parts, replica: Replica) -> None:
        """Writes the pools' parts into a generator that has each site's `Offer.values` in its slot.

        The groups of a part that this site has never seen go to the part in their site's offer.
        """
        offers, slots = self._offers(replica), self._model.sites[1]
        offsets = {
            self._slot(replica, site): offers[site].offset
            for site in offers.keys() - replica.members.removed
        }
        is_known_S = torch.tensor([offsets.get(slot) == 0 for slot in range(slots)])
        for slot in range(slots):
            if (newest := self._newest(slot)) is not None:
                parts.weights_SP[slot], parts.ages_S[slot] = (
                    newest.slot.weights_SP,
                    newest.slot.ages_S,
                )
                is_known_S[slot] = True
        is_lost_KSJ = ~is_known_S[parts.makers()]
        for slot, offset in offsets.items():
            parts.routes_KSJ[:, slot].masked_fill_(is_lost_KSJ[:, slot], offset)

    def lost_iterations(self, parts: Parts) -> int:
        """Returns the most iterations by which a part in `parts` is behind its newest copy."""
        ages, slots = parts.iterations(), range(self._model.sites[1])
        gaps = [newest.age - ages[slot] for slot in slots if (newest := self._newest(slot))]
        return max(gaps, default=0)

    def partners(self, replica: Replica) -> list[str]:
        """Returns the other members of this site's pool."""
        pool = self._pool(self._slot(replica, replica.name))
        others = (site for site in replica.members.current if site != replica.name)
        return [site for site in others if self._slot(replica, site) in pool]

    def next(self, replica: Replica) -> Turn:
        """Returns this site's next turn. A site that has been away skips to that of its pool."""
        own, offers = self._slot(replica, replica.name), self._offers(replica)
        number = max(self._finished(replica, [replica.name]) + 1, self.latest(replica))
        pool, (classes, _, clusters) = self._pool(own), self._model.sites
        slot = pool[(pool.index(own) + number) % len(pool)]
        plan_G = torch.full((classes * clusters,), own)
        if len(pool) > 1:
            plan_G[offers[replica.name].slot.sizes_KSJ.flatten() > 0] = torch.tensor(
                self._plans[own]
            )
        is_late = self._finished(replica, offers) >= _LATE_TURNS
        if self._finished(replica, [replica.name]):
            is_late = offers[replica.name].is_late
        return Turn(number, slot, self._newest(slot), plan_G, len(pool) > 1, is_late)

    def latest(self, replica: Replica) -> int:
        """Returns the last turn that another site of the pool has finished."""
        return self._finished(replica, self.partners(replica))

    def is_on_its_way(self, replica: Replica, turn: Turn, present: Collection[str]) -> bool:
        """Returns whether a site that is online has yet to pass on the part for `turn`."""
        own = self._slot(replica, replica.name)
        pool = self._pool(own)
        giver = pool[(pool.index(own) + 1) % len(pool)]
        return any(
            self._slot(replica, site) == giver and self._finished(replica, [site]) < turn.number - 1
            for site in self.partners(replica)
            if site in present
        )

    def _finished(self, replica: Replica, sites: Collection[str]) -> int:
        offers = self._offers(replica)
        return max((offers[site].turn for site in sites if site in offers), default=0)

    def _divide(self, replica: Replica, offers: dict[str, Offer]) -> None:
        """Computes the pools, once all members have sent their sketches or are overdue.

        A removed site stays in them, and a late one stays out, because new pools would give the
        parts other kinds of images to learn.
        """
        begun = {site: one for site, one in offers.items() if one.slot.sizes_KSJ.gt(0).any()}
        is_overdue = any(one.turn >= _AWAITED_TURNS for one in begun.values())
        sketches = {}
        if is_overdue or begun.keys() >= {*replica.members.current}:
            timely = (site for site, one in begun.items() if not one.is_late)
            sketches = {self._slot(replica, site): begun[site].sketches() for site in timely}
        sketched = {slot: rows.tobytes() for slot, rows in sketches.items()}
        if sketched != self._sketched:
            self._sketched, self._plans = sketched, divided(sketches)

    def _pool(self, slot: int) -> list[int]:
        return sorted({*self._plans[slot].tolist()}) if slot in self._plans else [slot]

    def _newest(self, slot: int) -> Offer | None:
        kept = self._kept.get(_key(slot))
        return None if kept is None else Offer.of(kept[1], self._model)

    def _offers(self, replica: Replica) -> dict[str, Offer]:
        placed = replica.members.size_table(self._model.sites).slots
        held = replica.contributions.items()
        return {site: Offer.of(one.sum_P, self._model) for site, one in held if site in placed}

    def _slot(self, replica: Replica, site: str) -> int:
        return replica.members.size_table(self._model.sites).slot(site)


def _key(slot: int) -> str:
    return f"#{slot}"
