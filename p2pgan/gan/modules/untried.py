"""Defers the trial of a `Learner` that noise cannot run, until a run has real examples for it.

Code is loaded before any data, and also where there are none, as when a run is opened. The name of
such a learner therefore comes from its code alone.
"""

import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from contextvars import copy_context
from dataclasses import dataclass, replace

import torch
from torch import Tensor, nn

from p2pgan.errors import ConfigError
from p2pgan.gan import models
from p2pgan.gan.layers import Linear
from p2pgan.gan.losses import Objective
from p2pgan.gan.model import OWN_MODELS, Completion, Model, Network
from p2pgan.gan.modules import trial
from p2pgan.gan.modules.copies import all_seeded
from p2pgan.gan.modules.layer import ModuleLayer, ModuleNetwork, ModuleTraits
from p2pgan.gan.modules.learner import Learner, classifies
from p2pgan.gan.modules.pair import InputForm, learner_adapter, register, single_of
from p2pgan.gan.modules.preparing import called
from p2pgan.gan.modules.trial import EXAMPLES
from p2pgan.user_code import Brought, own_name


def register_or_defer(code: Brought, text_of: Callable[[object], str]) -> str:
    """Registers a user's model like `pair.register`, but lets a learner wait for real examples."""
    try:
        return register(code, text_of)
    except ConfigError as error:
        with torch.inference_mode(False), all_seeded(0):
            learner = called(code)
        if not isinstance(learner, Learner):
            raise
        tensors = [
            (name, None if nn.parameter.is_lazy(one) else tuple(one.shape))
            for name, one in learner.module.state_dict(keep_vars=True).items()
        ]
        identity = f"{tensors} {classifies(learner)} {text_of(learner.loss)}"
        name = own_name(code.label or "learner", identity)
        untried = _Untried(code, text_of, learner, name, error)
        return untried.registered(Network((Linear(1, 1),)), (1,), ("network: untried",)).name


@dataclass(frozen=True)
class _Untried:
    """A learner whose trial on noise has failed with `error`."""

    code: Brought
    text_of: Callable[[object], str]
    learner: Learner
    name: str
    error: ConfigError

    def registered(
        self, network: Network, shape: tuple[int, ...], outline: tuple[str, ...]
    ) -> Model:
        """Registers a model that can load weights, but needs real examples before it trains."""
        place = self.code.place
        objective = Objective(outputs=(), classifies=classifies(self.learner), place=place)
        model = models.single(
            network,
            shape,
            objective,
            name=self.name,
            batch_size=self.learner.batch_size,
            learning_rate=self.learner.learning_rate or 0.0,
            outline=outline,
            place=place,
        )
        model = replace(model, completion=Completion(self.from_data, self.from_outline))
        OWN_MODELS.add(self.name, model)
        return model

    def from_data(self, inputs: Tensor | None) -> Model:
        """Tries the learner on real inputs: as floats, and then as integers if they are whole."""
        if inputs is None:
            raise self.error
        shape = tuple(self.learner.input_shape or inputs.shape[1:])
        if inputs[0].numel() != torch.Size(shape).numel():
            raise self.error
        try:
            return self._tried(inputs, InputForm(shape))
        except ConfigError as error:
            if not inputs.equal(inputs.round()):
                raise
            try:
                return self._tried(inputs, InputForm(shape, is_integer=True))
            except ConfigError as other:
                has_tokens = any(type(one) is nn.Embedding for one in self.learner.module.modules())
                raise other if has_tokens else error from None

    def _tried(self, inputs: Tensor, form: InputForm) -> Model:
        context = copy_context()
        context.run(EXAMPLES.set, inputs)
        with torch.inference_mode(False), torch.enable_grad(), all_seeded(0):
            model = context.run(single_of, self.code, self.text_of, sends_frozen=False, form=form)
        model = replace(model, name=self.name)
        OWN_MODELS.add(self.name, model)
        return model

    def from_outline(self, outline: Sequence[str]) -> Model:
        """Builds the model without a trial, for the inputs that a checkpoint's outline names."""
        if not (match := re.fullmatch(r"network: takes \(([\d, ]+)\)( integers)?", outline[0])):
            raise self.error
        form = InputForm(tuple(map(int, re.findall(r"\d+", match[1]))), bool(match[2]))
        context = copy_context()
        context.run(EXAMPLES.set, torch.ones(1, *form.shape))
        module = context.run(learner_adapter, self.code, form, 0)
        layers, lines = (ModuleLayer(module, self.code.place),), tuple(outline)
        return self.registered(ModuleNetwork(layers, lines, lambda _: module), form.shape, lines)


# --------------------------------------------------------------------------------------------------
# Repeats the trial of a user's `Learner` or discriminator on real examples.
#
# The first trial uses noise, because a model's name must not depend on any data. A module may
# behave differently on the examples that it trains on, and how it is batched must suit those too.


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
