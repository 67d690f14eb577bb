"""Builds the model of a family whose names give its size, such as `joint-64-gray`."""

from collections.abc import Callable
from functools import partial
from typing import Any

import torch
from torch import nn

from p2pgan.config.model_kind import ModelKind
from p2pgan.gan.model import NO_DISCRIMINATOR, Model
from p2pgan.gan.modules.layer import ModuleLayer, ModuleNetwork, ModuleTraits
from p2pgan.gan.modules.state import seeded
from p2pgan.gan.scoring import resnet


def model_from(
    kind: ModelKind,
    classes: int,
    generator: Callable[..., nn.Module],
    discriminator: Callable[[], nn.Module] | None,
    **fields: Any,
) -> Model:
    """Returns the model of two modules, with further `fields`.

    `generator` takes the channels, the side, the classes and any slots. The last buffer of its
    module is the table.
    """
    slots = [kind.slots] if kind.slots else []
    network = _network(partial(generator, kind.channels, kind.side, classes, *slots), kind.name)
    # The pretrained weights' hash goes into the digest, which sites compare in the handshake.
    identity = [kind.name, resnet.WEIGHTS.sha256] if kind.is_pretrained else [kind.name]
    return Model(
        name=kind.name,
        image_shape=(kind.channels, kind.side, kind.side),
        classes=classes,
        generator=network,
        discriminator=_network(discriminator, *identity) if discriminator else NO_DISCRIMINATOR,
        sites=network.slots[-1].shape,
        **fields,
    )


def _network(build: Callable[[], nn.Module], *identity: str) -> ModuleNetwork:
    def made(seed: int) -> nn.Module:
        with torch.inference_mode(False), seeded(seed):
            return build()

    layer = ModuleLayer(made(0), "--model", ModuleTraits(is_random=False, couples_samples=False))
    return ModuleNetwork((layer,), (*identity, *(slot.signature for slot in layer.slots())), made)
