"""Converts a user's modules, `Model`, `Learner` or `Task` into a model that nodes can train.

A model has an *outline*, and modules with equal outlines can exchange vectors. `repr` would miss
what `forward` does, and changes with PyTorch's version. An outline has each PyTorch layer, and each
function that the user's code calls, as its name and non-default arguments. File names, comments,
the names of the user's classes and all weights are left out.
"""

import hashlib
import itertools
import math
import warnings
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from contextvars import copy_context
from dataclasses import dataclass, replace
from typing import Any, Final, NamedTuple

import torch
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode

from p2pgan.errors import ConfigError
from p2pgan.gan import models
from p2pgan.gan.losses import Objective
from p2pgan.gan.model import OWN_MODELS
from p2pgan.gan.model import Model as Built
from p2pgan.gan.modules import preparing, task_network, trial
from p2pgan.gan.modules.adapters import Adapter, DiscriminatorAdapter, GeneratorAdapter, heads
from p2pgan.gan.modules.copies import all_seeded, copy_of
from p2pgan.gan.modules.game import PlainGan
from p2pgan.gan.modules.layer import ModuleNetwork
from p2pgan.gan.modules.learner import Learner, LearnerAdapter, Outputs, classifies, input_shape
from p2pgan.gan.modules.model import Model, Task, has
from p2pgan.gan.modules.preparing import (
    FROZEN,
    called,
    filled,
    for_training,
    frozen_names,
    is_function,
    layer_for,
)
from p2pgan.gan.modules.state import copied, entries_of, seeded, values_of
from p2pgan.gan.modules.trial import trial_inputs
from p2pgan.types import Net
from p2pgan.user_code import Brought, blamed, own_name, signature_of_code

READS: Final = frozenset({"item", "tolist", "numpy", "nonzero", "__bool__", "__float__", "__int__"})
"""Calls that read tensor values. Tracing stops there, as later steps may depend on the weights."""

WITHOUT_EFFECT: Final = frozenset(
    {"inplace", "training", "to", "cpu", "float", "contiguous", "clone", "__get__"}
)
"""Arguments and functions that change no value."""


def outline(adapter: Adapter, x: Tensor, *, training: bool = False) -> list[str]:
    """Describes a user's wrapped module as lines of text, one per operation and per tensor.

    The operations are traced on the batch `x`. The lines are used to compare architectures.
    """
    tried, steps = copied(adapter).train(training), _Steps()
    layers = {
        part: f"{name} {_layer(part)}".strip()
        for name, part in tried.module.named_modules()
        if type(part).forward.__module__.startswith("torch.")
        and type(part).forward not in (nn.Sequential.forward, nn.Module.forward)
    }
    for part in layers:
        part.register_forward_pre_hook(lambda part, _: steps.enter(layers[part]), prepend=True)
        part.register_forward_hook(lambda *_: steps.hide(-1))
    tried.module.register_forward_pre_hook(lambda *_: steps.hide(-1), prepend=True)
    tried.module.register_forward_hook(lambda *_: steps.hide(1))
    with seeded(0), torch.no_grad(), steps:
        tried(x)
    tensors = [
        f"{' = '.join(entry.names)} of {entry.shape}"
        + (", not trained" if entry.slot.is_buffer else "")
        for entry in entries_of(adapter.module)
    ]
    others = [line for line in layers.values() if line not in steps.lines]
    return [*steps.lines, *others, *tensors]


class _Steps(TorchFunctionMode):
    """Records the calls of the user's code, but not those inside PyTorch's layers or our
    adapters."""

    def __init__(self) -> None:
        super().__init__()
        self.lines: list[str] = []
        self._hidden = 1

    def hide(self, levels: int) -> None:
        self._hidden += levels

    def enter(self, line: str) -> None:
        if not self._hidden:
            self.lines.append(line)
        self.hide(1)

    def __torch_function__(
        self,
        func: Callable[..., Any],
        types: object,
        args: Sequence[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
    ) -> Any:
        result = func(*args, **(kwargs or {}))
        name = getattr(func, "__name__", "")
        if self._hidden or name in WITHOUT_EFFECT:
            return result
        if name in READS:
            self.hide(1)
        elif any(isinstance(part, Tensor) for part in heads(result)):
            given = [*filter(None, map(_plain, args)), *_unusual(func, kwargs or {})]
            self.lines.append(f"{name.strip('_')}({', '.join(given)})")
        return result


def _layer(layer: nn.Module) -> str:
    kind: Any = next(k for k in type(layer).__mro__ if k.__module__.startswith("torch."))
    own = {name: vars(layer).get(name) for name in signature_of_code(kind.__init__).parameters}
    return f"{kind.__name__}({', '.join(_unusual(kind.__init__, own))})"


def _unusual(function: Callable[..., Any], given: Mapping[str, Any]) -> list[str]:
    """Returns `name=value` for each argument that has a plain, non-default value."""
    usual: dict[str, str] = {}
    with suppress(ValueError, TypeError):  # built-in functions have no signature
        usual = {n: _plain(p.default) for n, p in signature_of_code(function).parameters.items()}
    texts = {name: _plain(value) for name, value in given.items() if name not in WITHOUT_EFFECT}
    return [f"{name}={text}" for name, text in texts.items() if text not in ("", usual.get(name))]


def _plain(value: object) -> str:
    """Formats a number, string, slice or tuple of these, and returns "" for anything else.

    A tuple of equal values is written as one value.
    """
    if isinstance(value, tuple | list):
        parts = list(filter(None, map(_plain, value)))
        return f"({', '.join(parts)})" if len({*parts}) > 1 else "".join(parts[:1])
    if isinstance(value, slice):
        return ":".join(map(_plain, (value.start, value.stop, value.step))).removesuffix(":")
    if isinstance(value, float):
        return f"{value:g}"
    return str(value) if isinstance(value, int | str) else ""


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
        signature_of_code(loss).bind("outputs", "targets")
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


def register(code: Brought, text_of: Callable[[object], str] = repr) -> str:
    """Validates a user's model and registers it, and returns its name for `models.model`.

    `text_of` turns a loss function or a `Task` method into text, which is hashed into the name. The
    modules are test-run on random inputs. If they raise an exception, the test is repeated with
    non-negative inputs, and with the model's own batch size.
    """
    with torch.inference_mode(False), torch.enable_grad(), all_seeded(0):
        value = called(code)
    sizes, failures = (trial.BATCH, getattr(value, "batch_size", 32)), []
    for setting in itertools.product(dict.fromkeys(sizes), (-1.0, 0.0)):
        try:
            return _Reading(code, text_of, setting).register()
        except ConfigError as error:
            failures.append(error)
            if error.__cause__ is None:  # the module has not raised, so other inputs cannot help
                break
    raise failures[0]


@dataclass(frozen=True)
class _Reading:
    """One way to convert a user's code into a model: the code and the conversion options."""

    code: Brought
    text_of: Callable[[object], str]
    trial: tuple[int, float]
    sends_frozen: bool = False
    """Whether frozen weights are part of the vector, as they are in some stored runs."""
    has_images: bool = True

    def register(self) -> str:
        context = copy_context()
        context.run(trial.TRIAL.set, self.trial)
        with torch.inference_mode(False), torch.enable_grad(), all_seeded(0):
            model = context.run(self._model)
        return OWN_MODELS.add(model.name, model)

    def _model(self) -> Built:
        code, value, others = self.code, called(self.code), []
        if isinstance(value, Task):
            return _task_of(code, self.text_of)
        if isinstance(value, Learner):
            model = single_of(code, self.text_of, sends_frozen=self.sends_frozen)
        elif not (self.has_images and _made(code).images):
            return _of_any_shape(code)
        else:
            samples = trial.latent_of(described := _made(code), code.place)[2]
            if samples.dim() > 4 and described.image_shape is None and samples.shape[2] > 1:
                return _of_any_shape(code)  # volumes or videos
            model = pair_of(code, sends_frozen=self.sends_frozen)
            if not trial.is_bounded(samples):
                others.append(replace(self, has_images=False).register)
        if any(FROZEN in line for line in model.outline):
            others.append(replace(self, sends_frozen=True).register)
        return replace(model, others=tuple(others))


def _task_of(code: Brought, text_of: Callable[[object], str]) -> Built:
    """Builds the internal model from a user's `Task`, or from a function that returns one."""
    with blamed("a task that can be copied", code.place, "do not keep files or locks in it"):
        first: Task = copy_of(called(code)).cpu()

    def made(seed: int) -> Task:
        with torch.inference_mode(False), all_seeded(seed):
            return copy_of(called(code)).cpu() if seed and is_function(code.value) else first

    methods = [getattr(type(first), name) for name in ("step", "sample") if has(first, name)]
    layers = sorted({type(part).__name__ for part in first.modules() if part is not first})
    text = " ".join([*map(text_of, methods), *(name for name in layers if hasattr(nn, name))])
    return preparing.pending(task_network.model_of(made, code.label, code.place, text))


def _of_any_shape(code: Brought) -> Built:
    """Builds the model for a GAN whose examples are not images."""
    model = _made(code)
    latent, labels, samples = trial.latent_of(model, code.place)
    with blamed(
        f"a discriminator that takes examples of shape {tuple(samples.shape[1:])}", code.place
    ):
        judged = heads(model.discriminator(samples))[0]
    if labels or trial.is_bounded(judged):
        message = "`images=False` needs a GAN without labels whose discriminator returns raw logits"
        raise ConfigError(message=message, at=code.place, hint=trial.OWN_STEP)

    def gan(seed: int) -> Task:
        with torch.inference_mode(False), seeded(seed):
            return PlainGan(_made(code), latent)

    steps = outline(_AnyGenerator(model.generator), trial.noise(trial.batch(), *latent))
    return task_network.model_of(gan, code.label or "modules", code.place, repr(steps))


class _AnyGenerator(Adapter):
    """Wraps a generator so that `outline` can trace it."""

    def forward(self, latents: Tensor) -> Any:
        return self.module(latents)


def pair_of(code: Brought, *, sends_frozen: bool = False) -> Built:
    """Builds the internal model from a user's generator and discriminator.

    `code` holds the two modules, a `p2pgan.Model`, or a function that returns either. With
    `sends_frozen`, frozen weights are always exchanged and saved along with the trained ones.

    Raises:
        ConfigError: if the modules cannot be trained. It names the user's file and line.
    """
    with torch.inference_mode(False), torch.enable_grad(), seeded(0):
        model = _made(code)
        _check_frozen(model, code.place)
        form_g, form_d = trial.forms(_copy(model, code.place), code.place)
        latent = math.prod(form_g.latent_shape) + form_g.labels
        if model.classes >= latent:
            expected = f"fewer than {latent} classes, since N classes need a latent larger than N"
            raise ConfigError(expected=expected, got=f"`{model.classes}`", at=code.place)
        shapes: dict[Net, trial.Shape] = {"G": (latent,), "D": form_g.image_shape}
        # The user may later modify modules that were passed as objects, so use our copies.
        source = code if is_function(code.value) else code._replace(value=model)

        def adapter(net: Net, seed: int) -> Adapter:
            with torch.inference_mode(False), seeded(seed):
                modules = _made(source)
                own = (
                    GeneratorAdapter(modules.generator, form_g)
                    if net == "G"
                    else DiscriminatorAdapter(modules.discriminator, form_d)
                )
                return filled(own, shapes[net], sends_frozen=sends_frozen)

        fingerprint = hashlib.blake2b(digest_size=8)

        def network(net: Net, title: str) -> ModuleNetwork:
            module = adapter(net, 0)
            layer = layer_for(module, shapes[net], code.place, title)
            with blamed("the module to run in `eval()` mode", code.place):
                lines = outline(module, trial.noise(trial.batch(), *shapes[net]))
            with blamed("the module to run without an error", code.place):
                steps = outline(module, trial.noise(trial.batch(), *shapes[net]), training=True)
            fingerprint.update("\n".join(steps).encode())
            for values in values_of(module, layer.entries):
                fingerprint.update(values.numpy().tobytes())
            lines = [
                f"{title}: {line}"
                for line in (f"takes {shapes[net]}", *lines, *frozen_names(module))
            ]
            if model.range:
                lines.append(f"{title}: in {model.range}")
            return ModuleNetwork((layer,), tuple(lines), lambda seed: adapter(net, seed))

        generator, discriminator = network("G", "generator"), network("D", "discriminator")
    return Built(
        name=own_name(code.label or "modules", generator.digest() + discriminator.digest()),
        latent=latent,
        image_shape=form_g.image_shape,
        classes=model.classes,
        generator=generator,
        discriminator=discriminator,
        batch_size=model.batch_size,
        learning_rate=model.learning_rate,
        needs_labels=bool(form_g.labels or form_d.labels),
        step="autograd" if form_d.logits else "",
        outline=generator.outline + discriminator.outline,
        fingerprint=fingerprint.hexdigest(),
        place=code.place,
    )


def _check_frozen(model: Model, place: str) -> None:
    """Raises if all generator parameters are frozen, and warns if all discriminator ones are.

    This is an easy mistake, since `Run.generator` and many training loops leave a module frozen.
    """
    hint = "call `requires_grad_()` on it"
    if {p.requires_grad for p in model.generator.parameters()} == {False}:
        message = "cannot train the generator: its parameters are all frozen"
        raise ConfigError(message=message, at=place, hint=hint)
    if {p.requires_grad for p in model.discriminator.parameters()} == {False}:
        warnings.warn(f"the discriminator at {place} is frozen; to train it, {hint}", stacklevel=1)


def _made(code: Brought) -> Model:
    """Returns copies of the user's modules as a `Model`."""
    value = called(code)
    if isinstance(value, Model):
        return _copy(value, code.place)
    parts = list(value) if isinstance(value, tuple | list) else [value]
    if len(parts) != 2 or not all(isinstance(part, nn.Module) for part in parts):
        raise ConfigError(
            expected="a generator and a discriminator (two `nn.Module`s), or a `p2pgan.Model`",
            got=", ".join(f"`{type(part).__name__}`" for part in parts) or "nothing",
            at=code.place,
            hint="return both modules; if your model is not a GAN, use `p2pgan.Learner` or `Task`",
        )
    return _copy(Model(*parts), code.place)


def _copy(model: Model, place: str) -> Model:
    trained = {p for p in model.generator.parameters() if p.requires_grad}
    if trained & {*model.discriminator.parameters()}:
        raise ConfigError(
            message="the generator and the discriminator share trainable parameters",
            at=place,
            hint="give each network its own layers",
        )
    hint = "every node needs a copy; keep locks, files and Python generators out of its attributes"
    with blamed("a module that can be copied", place, hint):
        generator, discriminator = map(for_training, (model.generator, model.discriminator))
    return replace(model, generator=generator, discriminator=discriminator)
