"""Protects what a merge must not average: each site's own rows and parts of a generator.

Such a piece has one writer at a time, so of two copies the newer one wins.

Shape letters: P values of the generator, S slots.
"""

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import NamedTuple

from torch import Tensor

from p2pgan.gan.sites.groups import SizeTable
from p2pgan.types import Net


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
