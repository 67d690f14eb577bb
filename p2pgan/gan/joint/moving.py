"""Moves the sites of a trained `joint-` generator to other slots.

The prior knows a site by the fixed code of its slot, which enters two matrices linearly. Both are
rewritten so that each new code acts as the former one did, and so that they ignore whatever is
not among the codes in use. The former code of a site then no longer calls up its images. That is
exact for up to 15 sites; beyond, it is the best linear fit, and training does the rest.

Shape letters: V values of the generator, N slots in use, C values of a code, O outputs.
"""

from collections.abc import Mapping
from typing import Final, cast

import torch
from torch import Tensor

from p2pgan.gan.joint.networks import JointGenerator
from p2pgan.gan.joint.site_table import SiteTable
from p2pgan.gan.model import Model
from p2pgan.gan.modules.layer import ModuleNetwork

MOVED_MAX: Final = 15
"""The most sites that can move to other slots without a change of their images."""


def move_sites(model: Model, generator_V: Tensor, moves: Mapping[int, int]) -> None:
    """Moves each site that is still in a key of `moves` to that key's value, in place."""
    if not model.kind.is_joint:
        return
    table = SiteTable.of(generator_V, model.sites)
    held = [*table.clocks()]
    moves = {old: new for old, new in moves.items() if old in held and new not in held}
    if not moves:
        return
    for rows_S in table.by_slot():
        rows_S[[*moves.values()]] = rows_S[[*moves]]
        rows_S[[*moves]] = 0
    (layer,) = cast(ModuleNetwork, model.generator).layers
    generator = cast(JointGenerator, layer.module)
    before = [*held, generator.SLOTS]  # the last is the code of pooled classes
    after = [moves.get(slot, slot) for slot in before]
    before_NC, after_NC = (generator.code(torch.tensor(one)).double() for one in (before, after))
    change_CC = torch.linalg.pinv(after_NC) @ before_NC
    for entry, view in zip(layer.entries, model.generator.views(generator_V[None]), strict=True):
        if {"weights.prior_style", "weights.prior_center"} & {*entry.names}:
            of_site_CO = view[0, -generator.CODE :]  # a matrix is stored with its inputs first
            of_site_CO.copy_(change_CC @ of_site_CO.double())
