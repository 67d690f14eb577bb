"""From what a user brings to a pair of networks that nodes train."""

import hashlib
import math
import warnings
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import torch
from torch import Tensor, nn

from p2pgan.errors import ConfigError
from p2pgan.gan import models
from p2pgan.gan.modules import trial
from p2pgan.gan.modules.adapters import Adapter, DiscriminatorAdapter, GeneratorAdapter
from p2pgan.gan.modules.layer import ModuleTraits
from p2pgan.gan.modules.learner import Learner, LearnerAdapter, classifies, has_hooks, input_shape
from p2pgan.gan.modules.model import Model
from p2pgan.gan.modules.network import ModuleNetwork as ModuleNetwork
from p2pgan.gan.modules.outline import outline
from p2pgan.gan.modules.state import copied, seeded, values_of
from p2pgan.gan.objective import Objective
from p2pgan.types import Net
from p2pgan.user_code import Brought, blamed, own_name


def register(code: Brought, text_of: Callable[[object], str] = repr) -> str:
    """The own name of a user's networks, by which `p2pgan.gan.models.model` finds them.

    `text_of` describes the loss of a single network, which is a part of its name.
    """
    with torch.inference_mode(False), torch.enable_grad(), seeded(0):
        is_single = isinstance(_called(code), Learner)
        pair = _single_of(code, text_of) if is_single else pair_of(code)
    return models.OWN_MODELS.add(pair.name, pair)


def _single_of(code: Brought, text_of: Callable[[object], str]) -> models.Model:
    """The model of a `Learner`, or of a function that returns one."""
    learner, place = _called(code), code.place
    if not any(parameter.requires_grad for parameter in learner.module.parameters()):
        hint = "call its `requires_grad_()`"
        raise ConfigError(expected="parameters to train", got="none", at=place, hint=hint)
    shape = input_shape(learner, place)

    def adapter(seed: int) -> Adapter:
        with torch.inference_mode(False), seeded(seed):
            own = _called(code).module
            with blamed(f"a module that can be copied, for inputs of {shape}", place):
                return _filled(LearnerAdapter(_for_training(own), own), shape)

    module, x = adapter(0), trial.noise(trial.BATCH, *shape)
    with blamed(f"a module that takes inputs of {shape}", place):
        y, is_hooked = copied(module)(x.clone()), has_hooks(module, x)
        lines = tuple(f"network: {line}" for line in (f"takes {shape}", *outline(module, x)))
        steps = "\n".join(outline(module, x, training=True)).encode()
    is_batch = isinstance(y, Tensor) and y.shape[:1] == (trial.BATCH,)
    if not is_batch or (classifies(learner) and (y.dim() != 2 or y.shape[1] < 2)):
        raise ConfigError(
            expected="a logit for each input and class" if is_batch else "an output for each input",
            got=f"{tuple(y.shape)} of {len(x)}"
            if isinstance(y, Tensor)
            else f"`{type(y).__name__}`",
            at=place,
            hint="a regressor needs its loss, such as `loss=nn.MSELoss()`" if is_batch else "",
        )
    layer = trial.tried_layer(module, shape, place)
    if is_hooked:
        layer = replace(layer, traits=ModuleTraits(), chain=None)
    if layer.trained < len(layer.entries):  # a buffer may switch dropout on later
        layer = replace(layer, traits=replace(layer.traits, is_random=True))
    # A module that came as an object may change in the user's hands: the copy counts.
    network = ModuleNetwork(
        (layer,), lines, adapter if _is_function(code.value) else lambda _: module
    )
    objective = Objective(
        outputs=tuple(y.shape[1:]),
        function=learner.loss,
        classifies=classifies(learner),
        place=place,
    )
    weights = b"".join(values.numpy().tobytes() for values in values_of(module, layer.entries))
    told = f"{network.digest()} {objective.classifies} {text_of(learner.loss)}"
    return models.single(
        network,
        shape,
        objective,
        name=own_name(code.label or "learner", told),
        batch_size=learner.batch_size,
        learning_rate=learner.learning_rate or 0.0,
        outline=lines,
        fingerprint=hashlib.blake2b(steps + weights, digest_size=8).hexdigest(),
        place=place,
    )


def pair_of(code: Brought) -> models.Model:
    """The networks of two modules, a `Model`, or a function that returns either.

    Raises:
        ConfigError: naming file and line, if they cannot be trained.
    """
    with torch.inference_mode(False), torch.enable_grad(), seeded(0):
        model = _made(code)
        _check_frozen(model, code.place)
        form_g, form_d = trial.forms(_copy(model, code.place), code.place)
        latent = math.prod(form_g.latent_shape) + form_g.labels
        if model.classes >= latent:
            expected = f"fewer than {latent} classes, which are a part of the latent"
            raise ConfigError(expected=expected, got=f"`{model.classes}`", at=code.place)
        shapes: dict[Net, trial.Shape] = {"G": (latent,), "D": form_g.image_shape}
        # Modules that came as objects may change in the user's hands: the copies count.
        source = code if _is_function(code.value) else code._replace(value=model)

        def adapter(net: Net, seed: int) -> Adapter:
            with torch.inference_mode(False), seeded(seed):
                made = _made(source)
                if net == "G":
                    return _filled(GeneratorAdapter(made.generator, form_g), shapes[net])
                return _filled(DiscriminatorAdapter(made.discriminator, form_d), shapes[net])

        fingerprint = hashlib.blake2b(digest_size=8)

        def network(net: Net, title: str) -> ModuleNetwork:
            module = adapter(net, 0)
            layer = trial.tried_layer(module, shapes[net], code.place)
            with blamed("a module that runs after `eval()`", code.place):
                lines = outline(module, trial.noise(trial.BATCH, *shapes[net]))
            with blamed("a module that runs", code.place):
                steps = outline(module, trial.noise(trial.BATCH, *shapes[net]), training=True)
            fingerprint.update("\n".join(steps).encode())
            for values in values_of(module, layer.entries):
                fingerprint.update(values.numpy().tobytes())
            lines = [f"{title}: {line}" for line in (f"takes {shapes[net]}", *lines)]
            return ModuleNetwork((layer,), tuple(lines), lambda seed: adapter(net, seed))

        generator, discriminator = network("G", "generator"), network("D", "discriminator")
    return models.Model(
        name=own_name(code.label or "modules", generator.digest() + discriminator.digest()),
        latent=latent,
        image_shape=form_g.image_shape,
        classes=model.classes,
        generator=generator,
        discriminator=discriminator,
        batch_size=model.batch_size,
        learning_rate=model.learning_rate,
        needs_labels=bool(form_g.labels),
        outline=generator.outline + discriminator.outline,
        fingerprint=fingerprint.hexdigest(),
        place=code.place,
    )


def _check_frozen(model: Model, place: str) -> None:
    """`Run.generator` and many training loops leave a whole module frozen."""
    hint = "call its `requires_grad_()`"
    if {p.requires_grad for p in model.generator.parameters()} == {False}:
        got = "one whose parameters are all frozen"
        raise ConfigError(expected="a generator to train", got=got, at=place, hint=hint)
    if {p.requires_grad for p in model.discriminator.parameters()} == {False}:
        warnings.warn(f"the discriminator at {place} is frozen; to train it, {hint}", stacklevel=1)


def _is_function(value: object) -> bool:
    return callable(value) and not isinstance(value, nn.Module)


def _called(code: Brought) -> Any:
    """What the user has brought, or what that returns."""
    value: Any = code.value
    if not _is_function(value):
        return value
    with blamed("a function without arguments that makes two modules", code.place):
        return value()


def _made(code: Brought) -> Model:
    """Copies of the user's modules."""
    value = _called(code)
    if isinstance(value, Model):
        return _copy(value, code.place)
    parts = list(value) if isinstance(value, tuple | list) else [value]
    if len(parts) != 2 or not all(isinstance(part, nn.Module) for part in parts):
        raise ConfigError(
            expected="a generator and a discriminator, two `nn.Module`s, or a `p2pgan.Model`",
            got=", ".join(f"`{type(part).__name__}`" for part in parts) or "nothing",
            at=code.place,
            hint="such as `return Generator(), Discriminator()`; one alone: `p2pgan.Learner`",
        )
    return _copy(Model(*parts), code.place)


def _copy(model: Model, place: str) -> Model:
    trained = {p for p in model.generator.parameters() if p.requires_grad}
    if trained & {*model.discriminator.parameters()}:
        raise ConfigError(
            expected="a generator and a discriminator with parameters of their own",
            got="some that both have",
            at=place,
        )
    hint = "every node needs its own; keep locks, files and generators out of its attributes"
    with blamed("a module that can be copied", place, hint):
        generator, discriminator = map(_for_training, (model.generator, model.discriminator))
    return replace(model, generator=generator, discriminator=discriminator)


def _for_training(module: nn.Module) -> nn.Module:
    """A float32 copy on the CPU, without `torch.compile` or `DataParallel` around it. Parts that
    are in evaluation mode within a module that trains stay so."""
    module = getattr(module, "_orig_mod", module)
    if isinstance(module, nn.DataParallel | nn.parallel.DistributedDataParallel):
        return _for_training(module.module)
    if any(isinstance(part, torch.jit.ScriptModule) for part in module.modules()):
        raise TypeError("TorchScript takes no other tensors than its own")
    if any(t.is_complex() for t in (*module.parameters(), *module.buffers())):
        raise TypeError("a vector holds no complex numbers; see `torch.view_as_complex`")
    own = copied(module).cpu().float()
    return own if own.training else own.train()


def _filled(adapter: Adapter, shape: trial.Shape) -> Adapter:
    """Lazy layers get their tensors in a first pass."""
    if any(map(nn.parameter.is_lazy, (*adapter.parameters(), *adapter.buffers()))):
        with torch.no_grad():
            adapter(trial.noise(trial.BATCH, *shape))
    return adapter
