"""Small sites of a `parts-` model that need no run."""

from functools import cache

import numpy as np
import torch

from p2pgan.gan.sites._parts.layout import Parts
from p2pgan.gan.sites._parts.networks import PartsGenerator
from p2pgan.gan.sites._parts.site import Site
from p2pgan.gan.sites.groups import SIZE_UNIT, Groups

IMAGES = np.random.default_rng(0).integers(0, 50, (12, 1, 8, 8), np.uint8)
IMAGES += np.repeat(np.uint8([0, 200, 100]), 4)[:, None, None, None]
LABELS = np.repeat([0, 1, 0], 4)
DARK, BOTH, GRAY = range(4), range(8), range(8, 12)
"""Three shards. The second has both classes, with one group each."""


class Narrow(PartsGenerator):
    """Has few channels, and so is quick to build and to run."""

    STYLE = 4

    def layout(self, channels):
        self.widths = [4, 4]
        return super().layout(channels)


@cache
def layout():
    """A generator for two classes and three sites. No test may change it."""
    return Narrow(1, 8, 2, 3)


@cache
def groups_of(shard):
    return Groups.of(IMAGES, LABELS, np.array(shard), (2, 32), np.random.default_rng(0))


def site_of(shard=BOTH, slot=1, *, is_rotation=False, **more):
    return Site(layout(), slot, groups_of(shard), np.array(shard), is_rotation=is_rotation, **more)


def parts_with(*sites):
    """Returns what these sites have published. All weights of a part are its slot plus 1."""
    size = sum(one.numel() for one in layout().state_dict().values())
    parts = Parts.of(torch.zeros(size), layout().sizes.shape)
    for site in sites:
        site.publish(parts)
        parts.sizes_KSJ[:, site.slot] = site.groups.sizes_KJ / SIZE_UNIT
    parts.weights_SP.copy_(torch.tensor([[1.0], [2], [3]]))
    return parts
