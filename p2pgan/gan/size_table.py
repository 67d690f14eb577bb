"""Keeps the table of each site's image counts inside the generator, and protects it in merges.

A merge must not average a site's own rows. They have one writer, so the newer of two copies wins.

Shape letters: K classes, S slots, J clusters, P values of the generator.
"""

import hashlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np
from torch import Tensor

from p2pgan.types import Net

_HASHES: Final = 256
"""The number of places at which the search for a slot can begin."""

SIZE_UNIT: Final = 10_000
"""The number of images that counts as 1 in the table, to keep its values as small as weights."""


@dataclass(frozen=True)
class SizeTable:
    """Reads and writes the table of image counts at the end of a generator's flat weights.

    The table has a count per class, site (data owner) and image cluster, which sets how often the
    generator samples that cluster. Each site writes its own section (slot) before it trains, and
    weight averaging spreads the counts to the other sites.
    """

    shape: tuple[int, ...]
    slots: Mapping[str, int]
    is_trusting: bool
    """Whether reported sizes are trusted. If not, all sites count equally, and a node accepts a
    slot only from the site that owns it."""
    is_relayed: bool = False
    """Whether a node that does not trust still fills the empty slot of a known site from any
    sender. Otherwise it could sample only its neighbors' images."""
    _withdrawn: tuple[int, ...] = ()
    """The slots for which the weights may still make the images of a site that has withdrawn."""

    @classmethod
    def of(
        cls,
        shape: tuple[int, ...],
        nodes: Iterable[str],
        *,
        is_trusting: bool,
        _withdrawn: tuple[int, ...] = (),
    ) -> SizeTable:
        """Assigns each node its own section (slot) of the table of image counts, by hashing its id.

        On a collision the next free slot is used. Nodes share slots only once all are taken.
        """
        slots = dict[str, int]()
        table = cls(shape, slots, is_trusting, _withdrawn=_withdrawn)
        for node in nodes:
            slots[node] = table.slot(node)
        return table

    def slot(self, node: str) -> int:
        """Returns a node's slot. An unknown node gets the first free one from its hash on."""
        if node in self.slots:
            return self.slots[node]
        taken, count = {*self.slots.values()}, self.shape[1]
        first = _hashed(node)
        places = [(first + step) % count for step in range(count)]
        free = (place for place in places if place not in taken)
        return min(free, key=lambda place: place in self._withdrawn, default=places[0])

    def view(self, vector: Tensor) -> Tensor:
        """Returns a (class, site, cluster) view of the image counts in a generator's weights."""
        return vector[-int(np.prod(self.shape)) :].view(self.shape)

    def write(self, table_KSJ: Tensor, node: str, images_KJ: Tensor) -> None:
        """Writes a node's image counts per class and cluster into its section of `table_KSJ`."""
        images_KJ = images_KJ.nan_to_num(0, 0, 0).clamp(min=0)
        unit = SIZE_UNIT if self.is_trusting else images_KJ.sum().clamp(min=1e-9)
        table_KSJ[:, self.slot(node)] = images_KJ / unit

    @contextmanager
    def guarded(self, own_P: Tensor, arrivals: Mapping[str, Tensor]) -> Iterator[None]:
        """Keeps robust aggregation from corrupting the image counts in the weights `own_P`.

        On exit it restores the table, and then updates each sender's own section from the weights
        that it sent (`arrivals`). Otherwise a median would erase counts that only one site knows,
        and clipping would slowly let forged counts in.
        """
        table_KSJ = self.view(own_P).clone()
        yield
        for sender, vector_P in arrivals.items():
            self.write(table_KSJ, sender, self.view(vector_P)[:, self.slot(sender)].to(own_P))
        for node, slot in self.slots.items() if self.is_relayed else ():
            for vector_P in arrivals.values():
                if not table_KSJ[:, slot].any():
                    self.write(table_KSJ, node, self.view(vector_P)[:, slot].to(own_P))
        self.view(own_P).copy_(table_KSJ)

    def only(self, vector_P: Tensor, node: str) -> Tensor:
        """Returns a copy of a generator's weights that samples only images like `node`'s.

        The image counts of all other nodes are set to 0.
        """
        own_P, slot = vector_P.clone(), self.slot(node)
        self.view(own_P).zero_()[:, slot] = self.view(vector_P)[:, slot]
        return own_P


def _hashed(node: str) -> int:
    return int.from_bytes(hashlib.sha256(node.encode()).digest()[:4]) % _HASHES


# --------------------------------------------------------------------------------------------------
# Counts the iterations that a site model has trained, which it stores among its weights.

AGE_UNIT: Final = 2**16
"""The number of iterations that counts as an age of 1. Ages are then as small as weights, and
still exact."""

_AGE_MAX: Final = 1e4

WARM_UP: Final = 64
"""The number of warm-up iterations."""


def iterations_of(ages: Tensor) -> list[int]:
    """Returns the iterations that some ages stand for."""
    return [round(age * AGE_UNIT) for age in ages.nan_to_num(0).clamp(0, _AGE_MAX).tolist()]


class Merger(NamedTuple):
    """Who merges generators. By default it is a simulator, which has no row and sees them all."""

    slot: int | None = None
    is_resumed: bool = False
    """Whether the site goes on from a checkpoint in which it had met others."""
    is_trusting: bool = True
    """Whether it believes rows that no honest peer would send."""
    faint: Sequence[int] = ()
    """The places of the other generators that count too little to bring their training along."""


def newer(own: Sequence[Tensor], other: Sequence[Tensor]) -> Tensor:
    """Returns the mask of the slots in which the versions `other` are later than the `own` ones.

    Each further version `(S,)` breaks the ties of those before it. In a full tie, `own` stays.
    """
    is_newer_S = other[0] > own[0]
    if own[1:]:
        is_newer_S |= (other[0] == own[0]) & newer(own[1:], other[1:])
    return is_newer_S


def copy_slots(own: Sequence[Tensor], other: Sequence[Tensor], is_wanted_S: Tensor) -> None:
    """Copies the wanted slots of `other` into `own`. The slot is each tensor's first dimension."""
    for mine, theirs in zip(own, other, strict=True):
        # Indexing by the mask would wait for a GPU.
        mine.copy_(theirs.where(is_wanted_S.view(-1, *[1] * (mine.dim() - 1)), mine))


def counts_guarded(
    table: SizeTable | None, net: Net, own_P: Tensor, arrivals: Mapping[str, Tensor]
) -> AbstractContextManager[None]:
    """Returns a context in which each sender in `arrivals` can change only its own counts.

    It does nothing unless `own_P` is a generator with such counts, under robust aggregation.
    """
    if net != "G" or table is None or table.is_trusting:
        return nullcontext()
    return table.guarded(own_P, arrivals)
