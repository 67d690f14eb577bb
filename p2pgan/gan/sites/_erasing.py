"""Erases from a generator's flat weights what belongs to one site alone.

Shape letters: V values of the generator, D values of the discriminator, K classes, S slots,
J clusters.
"""

import math

from torch import Tensor

from p2pgan.gan.models import Model
from p2pgan.gan.sites._joint.site_table import SiteTable
from p2pgan.gan.sites._parts.layout import Parts


def slots_with_images(model: Model, generator_V: Tensor) -> set[int]:
    """Returns the slots of the sites whose images a generator makes."""
    return {*_table(model, generator_V).ne(0).any(2).any(0).nonzero().flatten().tolist()}


def erase_site(model: Model, generator_V: Tensor, slot: int) -> None:
    """Makes a generator stop sampling the site in `slot`, and zeroes all that is only that site's.

    A part stays if it makes the images of other sites, as it does after a rotation.
    """
    _table(model, generator_V)[:, slot] = 0
    if model.kind.is_joint:
        site_table = SiteTable.of(generator_V, model.sites)
        site_table.clocks_S[slot] = site_table.editions_S[slot] = site_table.presence_S[slot] = 0
    elif model.kind.has_parts:
        parts = Parts.of(generator_V, model.sites)
        parts.editions_S[slot] = parts.routes_KSJ[:, slot] = parts.codes_KSC[:, slot] = 0
        if slot not in parts.makers()[parts.sizes_KSJ > 0]:
            parts.weights_SP[slot] = parts.ages_S[slot] = 0


def erase_parcel(model: Model, judge_D: Tensor) -> None:
    """Zeroes the copy of a part that travels with the discriminator of a `parts-` model."""
    if model.kind.has_parts:
        part = model.generator.parameters // model.sites[1]
        judge_D[model.discriminator.parameters - 2 * part :] = 0


def _table(model: Model, generator_V: Tensor) -> Tensor:
    return generator_V[-math.prod(model.sites) :].view(model.sites)
