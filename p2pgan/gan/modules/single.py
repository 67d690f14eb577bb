"""Converts a user's `Learner` into a model with a single network."""

import hashlib
import inspect
import warnings
from collections.abc import Callable
from contextvars import copy_context
from dataclasses import replace
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn

from p2pgan.errors import ConfigError
from p2pgan.gan import models
from p2pgan.gan.model import Model as Built
from p2pgan.gan.modules import trial
from p2pgan.gan.modules.layer import ModuleNetwork
from p2pgan.gan.modules.learner import LearnerAdapter, Outputs, classifies, input_shape
from p2pgan.gan.modules.outline import outline
from p2pgan.gan.modules.preparing import (
    called,
    filled,
    for_training,
    frozen_names,
    is_function,
    layer_for,
)
from p2pgan.gan.modules.randomness import all_seeded
from p2pgan.gan.modules.state import copied, values_of
from p2pgan.gan.modules.trial import trial_inputs
from p2pgan.gan.objective import Objective
from p2pgan.user_code import Brought, blamed, own_name


class InputForm(NamedTuple):
    """The shape of one input of a `Learner`, and whether it consists of integers."""

    shape: trial.Shape
    is_integer: bool = False

    def __str__(self) -> str:
        return f"takes {self.shape} integers" if self.is_integer else f"takes {self.shape}"


def learner_adapter(
    code: Brought, form: InputForm, seed: int, *, sends_frozen: bool = False
) -> LearnerAdapter:
    """Returns a wrapped copy of a learner's module, with the initial weights for a seed."""
    expected = f"a module that can be copied and takes inputs of shape {form.shape}"
    with torch.inference_mode(False), all_seeded(seed):
        own = called(code).module
        with blamed(expected, code.place):
            adapter = LearnerAdapter(for_training(own), takes_integers=form.is_integer)
            filled(adapter, form.shape, sends_frozen=sends_frozen)
    return adapter


def _with_targets(loss: Any) -> Any:
    """Returns a learner's loss as a function of outputs and targets, even if it takes none."""
    if loss is None or isinstance(loss, nn.Module):
        return loss
    try:
        inspect.signature(loss).bind("outputs", "targets")
    except TypeError:
        return lambda outputs, _: loss(outputs)
    except ValueError:  # PyTorch's built-in functions have no signature
        pass
    return loss


def single_of(
    code: Brought,
    text_of: Callable[[object], str],
    *,
    sends_frozen: bool,
    form: InputForm | None = None,
) -> Built:
    """Builds the internal model from a user's `Learner`, or from a function that returns one.

    `form` describes its inputs, if real examples have shown them.
    """
    learner, place = called(code), code.place
    if not any(parameter.requires_grad for parameter in learner.module.parameters()):
        message = "the module has no trainable parameters"
        raise ConfigError(message=message, at=place, hint="unfreeze it with `requires_grad_()`")
    form = form or InputForm(input_shape(learner, place))
    shape, function = form.shape, _with_targets(learner.loss)
    if isinstance(function, nn.Module) and any(one.requires_grad for one in function.parameters()):
        line = f"the parameters of the loss at {place} are not trained; {trial.OWN_STEP}"
        warnings.warn(line, stacklevel=1)

    # A run builds its initial weights later, when the trial's inputs must still be at hand.
    context = copy_context()

    def adapter(seed: int) -> LearnerAdapter:
        return context.copy().run(learner_adapter, code, form, seed, sends_frozen=sends_frozen)

    module, x = adapter(0), trial_inputs((trial.batch(),), shape)
    with blamed(f"a module that takes inputs of shape {shape}", place):
        y = copied(module)(x.clone())
        lines = tuple(
            f"network: {line}" for line in (str(form), *outline(module, x), *frozen_names(module))
        )
        several = copied(module).outputs(x.clone())
        steps = "\n".join(outline(module, x, training=True)).encode()
    is_batch = isinstance(y, Tensor) and y.shape[:1] == (trial.batch(),)
    if not is_batch or (classifies(learner) and (y.dim() != 2 or y.shape[1] < 2)):
        raise ConfigError(
            expected="the module to return "
            + ("logits of shape (batch, classes)" if is_batch else "one output per input"),
            got=f"shape {tuple(y.shape)} for {len(x)} inputs"
            if isinstance(y, Tensor)
            else f"`{type(y).__name__}`",
            at=place,
            hint="for regression, pass a loss such as `loss=nn.MSELoss()`" if is_batch else "",
        )
    if isinstance(several, tuple | list):
        if function is None:
            message = "the module has several outputs, so the `Learner` needs a `loss` function"
            raise ConfigError(message=message, at=place)
        function = Outputs(function, tuple(tuple(one.shape[1:]) for one in several))
    elif function is None and y.dim() > 2:  # a label for each pixel
        function = nn.functional.cross_entropy
    layer = layer_for(module, shape, place, "network")
    if layer.trained < len(layer.entries):  # a buffer may switch dropout on later
        layer = replace(layer, traits=replace(layer.traits, is_random=True))
    # The user may later modify a module that was passed as an object, so use our copy.
    network = ModuleNetwork(
        (layer,), lines, adapter if is_function(code.value) else lambda _: module
    )
    objective = Objective(
        outputs=tuple(y.shape[1:]),
        function=function,
        classifies=classifies(learner),
        place=place,
    )
    weights = b"".join(values.numpy().tobytes() for values in values_of(module, layer.entries))
    identity = f"{network.digest()} {objective.classifies} {text_of(learner.loss)}"
    return models.single(
        network,
        shape,
        objective,
        name=own_name(code.label or "learner", identity),
        batch_size=learner.batch_size,
        learning_rate=learner.learning_rate or 0.0,
        outline=lines,
        fingerprint=hashlib.blake2b(steps + weights, digest_size=8).hexdigest(),
        place=place,
    )
