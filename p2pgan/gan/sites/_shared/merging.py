"""Protects the image counts that a site model stores among its generator's weights."""

from collections.abc import Mapping
from contextlib import AbstractContextManager, nullcontext

from torch import Tensor

from p2pgan.gan.sites.groups import SizeTable
from p2pgan.types import Net


def counts_guarded(
    table: SizeTable | None, net: Net, own_P: Tensor, arrivals: Mapping[str, Tensor]
) -> AbstractContextManager[None]:
    """Returns a context in which each sender in `arrivals` can change only its own counts.

    It does nothing unless `own_P` is a generator with such counts, under robust aggregation.
    """
    if net != "G" or table is None or table.is_trusting:
        return nullcontext()
    return table.guarded(own_P, arrivals)
