"""Repeats the trial of a user's `Learner` or discriminator on real examples.

The first trial uses noise, because a model's name must not depend on any data. A module may behave
differently on the examples that it trains on, and how it is batched must suit those too.
"""

from contextlib import suppress
from contextvars import copy_context
from dataclasses import replace

import torch
from torch import Tensor

from p2pgan.errors import ConfigError
from p2pgan.gan.model import Model
from p2pgan.gan.modules import trial
from p2pgan.gan.modules._randomness import all_seeded
from p2pgan.gan.modules.layer import ModuleLayer, ModuleTraits
from p2pgan.gan.modules.network import ModuleNetwork
from p2pgan.gan.modules.trial import EXAMPLES


def on_examples(model: Model, examples: Tensor) -> Model:
    """Returns the model with what a trial on `examples` has shown. Its name and weights stay.

    Raises:
        ConfigError: if the network that reads the examples fails on them.
    """
    is_gan = model.objective is None
    network = model.discriminator if is_gan else model.generator
    if not isinstance(network, ModuleNetwork):
        return model
    (layer,) = network.layers
    real = _tried(layer, examples, model)
    traits = ModuleTraits(
        is_random=layer.traits.is_random or real.traits.is_random,
        couples_samples=layer.traits.couples_samples or real.traits.couples_samples,
        is_batched=layer.traits.is_batched and real.traits.is_batched,
    )
    is_contiguous = layer.is_contiguous or real.is_contiguous
    # A chain computes the same operations on all inputs, so only its module's errors matter.
    if layer.chain is not None or (traits, is_contiguous) == (layer.traits, layer.is_contiguous):
        return model
    network = replace(network, layers=(replace(layer, traits=traits, is_contiguous=is_contiguous),))
    return replace(model, discriminator=network) if is_gan else replace(model, generator=network)


def _tried(layer: ModuleLayer, examples: Tensor, model: Model) -> ModuleLayer:
    def with_batches_of(size: int) -> ModuleLayer:
        context = copy_context()
        context.run(EXAMPLES.set, examples)
        context.run(trial.TRIAL.set, (size, -1.0))
        with torch.inference_mode(False), torch.enable_grad(), all_seeded(0):
            return context.run(trial.tried_layer, layer.module, model.image_shape, layer.place)

    with suppress(ConfigError):
        return with_batches_of(trial.BATCH)
    return with_batches_of(model.batch_size)  # the module may take no other size
