"""Infers the inputs, outputs and behavior of a user's modules by running them on trial inputs."""

import math
import warnings
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import replace
from typing import Any, Final

import numpy as np
import torch
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode

from p2pgan.errors import ConfigError
from p2pgan.gan.modules.adapters import DiscriminatorForm, GeneratorForm, Sigmoids, heads
from p2pgan.gan.modules.layer import ModuleLayer, ModuleTraits, chain_of
from p2pgan.gan.modules.model import Model
from p2pgan.gan.modules.state import copied, seeded, tensors_of, values_of
from p2pgan.text.wording import names_text
from p2pgan.user_code import blamed, defined_at, signature_of_code

BATCH: Final = 8
"""The batch size of a trial. Common group sizes of mini-batch statistics divide it."""

CHANNELS: Final = (1, 3)

LATENT_NAMES: Final = ("latent", "latent_dim", "latent_size", "z_dim", "nz", "noise_dim")
"""Attributes in which generators usually keep the size of their latent."""

KEEP_RANGE: Final = (
    *("View", "UnsafeView", "Reshape", "Squeeze", "Unsqueeze", "Select", "Slice", "Permute"),
    *("Transpose", "Clone", "Alias", "ToCopy", "Mean", "AvgPool", "AdaptiveAvgPool", "Upsample"),
)
"""The name prefixes of autograd operations that keep a probability within [0, 1]."""

BOUNDED: Final = frozenset({"sigmoid", "tanh", "hardsigmoid", "hardtanh", "clamp", "clip"})
"""The functions whose output is bounded."""

_POSITIVE: Final = ("Relu", "Softplus", "Abs", "Exp", "Clamp", "Hardtanh")
"""The name prefixes of autograd operations whose output may be bounded below by 0."""

_LABEL_NAMES: Final = (["y"], ["c"], ["cond"], ["condition"], ["label"], ["labels"], ["classes"])

Shape = tuple[int, ...]


TRIAL: Final[ContextVar[tuple[int, float]]] = ContextVar("trial", default=(BATCH, -1.0))
"""The batch size and the lowest input value of the trials. Others are tried if these fail."""

EXAMPLES: Final[ContextVar[Tensor | None]] = ContextVar("examples", default=None)
"""The real inputs of the current trial, if it has any."""

OWN_STEP: Final = "for other kinds of model, write your own training step as a `p2pgan.Task`"
_LABELS_HINT: Final = (
    f"if the second argument is a label, use `p2pgan.Model(G, D, classes=10)`; {OWN_STEP}"
)


def batch() -> int:
    """Returns the batch size with which a user's modules are currently being test-run."""
    return TRIAL.get()[0]


def noise(*shape: int) -> Tensor:
    """Returns reproducible uniform random inputs of this shape, to test-run a user's module."""
    values = np.random.default_rng(0).uniform(TRIAL.get()[1], 1, shape)
    return torch.from_numpy(values.astype(np.float32))


def trial_inputs(batches: tuple[int, ...], shape: Shape) -> Tensor:
    """Returns trial inputs of the shape `(*batches, *shape)`: real examples, or else noise."""
    if (real := EXAMPLES.get()) is None:
        return noise(*batches, *shape)
    return real[torch.arange(math.prod(batches)) % len(real)].reshape(*batches, *shape)


def forms(model: Model, place: str) -> tuple[GeneratorForm, DiscriminatorForm]:
    """Infers the input and output formats of a user's generator and discriminator by running them.

    This may change their buffers, such as batch-norm statistics.

    Raises:
        ConfigError: if they are not an image generator and discriminator; it names file and line.
    """
    generator, image_shape = _generator(model, place)
    flat = (math.prod(image_shape),)
    shapes = list(dict.fromkeys([image_shape, generator.image_shape, flat]))
    at = _place_of(model.discriminator, place)
    return generator, _discriminator(model, shapes, at, is_unit=generator.is_unit)


def latent_of(model: Model, place: str) -> tuple[Shape, list[Tensor], Tensor]:
    """Test-runs a user's generator to find out which inputs it takes.

    Returns the shape of one latent, the label arguments that worked (none if it takes no labels),
    and the generated batch.
    """
    (names, required), at = _arguments(model.generator), _place_of(model.generator, place)
    if required > 1 and not model.classes:
        got = f"`forward({', '.join(names)})`"
        raise _error("a generator that takes only latents", got, at, _LABELS_HINT)
    labels = model.classes if required > 1 or names[1:2] in _LABEL_NAMES else 0
    first = next((m for m in model.generator.modules() if [*m.parameters(recurse=False)]), None)
    if isinstance(first, nn.Conv2d) and first.in_channels <= 4 and min(first.kernel_size) > 1:
        if not isinstance(model.latent, Sequence):
            raise _error("a generator that takes latents", "an image-to-image network", at)
        warnings.warn(f"the image-to-image network at {at} is fed noise; {OWN_STEP}", stacklevel=1)
    hint = f"state the latent's size or shape, as in `p2pgan.Model(G, D, latent=100)`; {OWN_STEP}"
    shapes = _latent_shapes(model, labels)
    if not shapes:
        raise ConfigError(message="cannot infer the generator's latent size", at=at, hint=hint)
    with blamed(f"a generator that takes latents of shape {shapes[0]}", at, hint):
        more, (shape, output, _) = _with_labels(model.generator, shapes, labels)
    first_output = heads(output)[0] if heads(output) else output
    if not isinstance(first_output, Tensor) or first_output.shape[:1] != (batch(),):
        expected = f"a generator that makes {batch()} images from {batch()} latents"
        raise _error(expected, _told(output), at, OWN_STEP)
    return shape, more, first_output


def _with_labels(
    module: nn.Module, shapes: Sequence[Shape], classes: int
) -> tuple[list[Tensor], tuple[Shape, Any, list[Tensor]]]:
    """Test-runs a module with integer labels, then with one-hot labels if that fails.

    No labels are passed if `classes` is 0. Returns the label arguments that worked, and the result
    of `_first_that_runs`.
    """
    more = [torch.arange(batch()) % classes] if classes else []
    try:
        return more, _first_that_runs(module, shapes, *more)
    except Exception:
        with suppress(Exception):
            codes = [nn.functional.one_hot(more[0], classes).float()]
            return codes, _first_that_runs(module, shapes, *codes)
        raise


def is_bounded(made: Tensor) -> bool:
    """Returns whether an output was produced by a bounded function, such as tanh."""
    return _ends_with(made, "Sigmoid", "Tanh", "Clamp", "Hardtanh")


def _generator(model: Model, place: str) -> tuple[GeneratorForm, Shape]:
    """Infers the input and output format of a user's generator.

    It also returns the shape of one image as the module outputs it, which may be flat.
    """
    shape, more, output = latent_of(model, place)
    own = tuple(output.shape[1:])
    form = GeneratorForm(
        latent_shape=shape,
        labels=model.classes if more else 0,
        image_shape=_image_shape(own, model.image_shape, _place_of(model.generator, place)),
        is_unit=_ends_with(output, "Sigmoid") or _spans_unit(model.generator, shape, *more),
        is_one_hot=bool(more) and more[0].dim() > 1,
        range=model.range,
    )
    is_positive = _ends_with(output, *_POSITIVE) and bool(output.min() >= 0)
    if is_positive and not (form.is_unit or model.range):
        raise ConfigError(
            message="the generator makes no values below 0, but would get real images in [-1, 1]",
            at=place,
            hint="state its range, as in `p2pgan.Model(G, D, range=(0, 1))`",
        )
    return form, own


def _latent_shapes(model: Model, labels: int) -> list[Shape]:
    """Returns the latent shapes that a generator may take, the most likely first."""
    if isinstance(model.latent, Sequence):
        return [tuple(model.latent)]
    parts = list(model.generator.modules())
    layers = [part for part in parts if isinstance(part, nn.Linear | nn.modules.conv._ConvNd)]
    widths = [
        part.in_features if isinstance(part, nn.Linear) else part.in_channels for part in layers
    ]
    codes = [0, labels, *(part.embedding_dim for part in parts if isinstance(part, nn.Embedding))]
    declared = [getattr(model.generator, name, None) for name in LATENT_NAMES]
    guessed = [*declared, *(width - code for width in widths for code in codes)]
    sizes = [n for n in ([model.latent] if model.latent else guessed) if type(n) is int and n > 0]
    return [shape for size in dict.fromkeys(sizes) for shape in ((size,), (size, 1, 1))]


def _image_shape(made: Shape, said: Sequence[int] | None, at: str) -> tuple[int, int, int]:
    """Infers an image shape `(C, H, W)` from `made`, the shape of one generator output.

    The output may be flat, or lack the channel axis if it is gray. `said` is the shape that the
    user declared, if any. Other layouts, such as channels last, raise a `ConfigError`.
    """
    values = math.prod(made)
    if said is not None:
        possible = [tuple(said)]
    elif len(made) == 1:
        possible = [(c, *[math.isqrt(values // c)] * 2) for c in CHANNELS]
    else:
        possible = [(c, *made[-2:]) for c in CHANNELS if made]
    for channels, height, width in possible:
        is_laid_out = len(made) == 1 or made[-2:] == (height, width)
        if is_laid_out and channels * height * width == values:
            return channels, height, width
    wanted = "(channels, height, width), with 1 or 3 channels" if said is None else tuple(said)
    hint = "for data other than images, use `p2pgan.Model(G, D, images=False)`"
    if said is None and len(made) == 1:
        hint = (
            f"if the images are not square, pass `image_shape=(C, H, W)` to `p2pgan.Model`; {hint}"
        )
    raise _error(f"generated images of shape {wanted}", f"shape {made}", at, hint)


def _discriminator(
    model: Model, shapes: Sequence[Shape], at: str, *, is_unit: bool
) -> DiscriminatorForm:
    labels, required = _labels_taken(model, at)
    with blamed(f"a discriminator that takes generated images of shape {shapes[0]}", at, OWN_STEP):
        more, (shape, output, sigmoids) = _with_labels(model.discriminator, shapes, labels)
    parts = heads(output)
    if not parts or not all(isinstance(p, Tensor) and p.shape[:1] == (batch(),) for p in parts):
        raise _error(
            f"a discriminator with outputs for each of {batch()} images", _told(output), at
        )
    outputs, counted = sum(part.numel() for part in parts) // batch(), None
    is_reversed = not _is_logit(parts[0]) and parts[-1].numel() == batch() and not model.classes
    parts = parts[::-1] if is_reversed else parts
    steps = [result.grad_fn for result in sigmoids]
    sizes = [part.numel() // batch() for part in parts]
    # Several scales have outputs of one kind. A map after a single logit, or a second number in a
    # tuple, is a different head.
    are_logits = [
        _is_logit(part) and (sizes[0] > 1 or place == 0 or (isinstance(output, list) and size == 1))
        for place, (size, part) in enumerate(zip(sizes, parts, strict=True))
    ]
    places = tuple(place for place in range(len(parts)) if all(are_logits[: place + 1]))
    is_plain = outputs == 1 + model.classes  # as in ACGAN, where an optional label is not needed
    if is_plain and labels and required == 1:
        more, labels = [], 0
    if places and (labels or (not model.classes and sum(sizes[: len(places)]) > 1)):
        last_steps = [_last_step(parts[place]) for place in places]
        return DiscriminatorForm(
            input_shape=shape,
            is_unit=is_unit,
            sigmoid=None,
            has_softmax=False,
            labels=labels,
            is_one_hot=bool(more) and more[0].dim() > 1,
            range=model.range,
            logits=places,
            is_reversed=is_reversed,
            sigmoids=tuple(steps.index(one) for one in last_steps if one in steps),
        )
    if labels:
        raise _error(
            "one logit from a discriminator that takes labels", _told(output), at, OWN_STEP
        )
    if (
        not is_plain
        and sizes[0] == 1
        and (ends := [n for n in (1, 2) if sum(sizes[:n]) == 1 + model.classes])
    ):
        counted, parts, outputs = ends[0], parts[: ends[0]], 1 + model.classes  # features follow
    _check_outputs(model, outputs, at)
    if len(parts) > 1 and parts[0].numel() != batch():
        raise _error("the real/fake logit as the discriminator's first output", _told(output), at)
    last = _last_step(parts[0])
    if last is None or _ends_with(parts[0], "Softmax", "LogSoftmax"):
        got = "one without a gradient" if last is None else "a softmax"
        raise _error("a logit or its sigmoid as the discriminator's first output", got, at)
    if last not in steps and _spans_unit(model.discriminator, shape):
        got, hint = "a probability that no sigmoid produced", "return the logit"
        raise _error("a logit, or a sigmoid as the discriminator's last step", got, at, hint)
    return DiscriminatorForm(
        input_shape=shape,
        is_unit=is_unit,
        sigmoid=steps.index(last) if last in steps else None,
        has_softmax=_ends_with(parts[-1], "Softmax"),
        range=model.range,
        outputs=counted,
        is_reversed=is_reversed,
    )


def _labels_taken(model: Model, at: str) -> tuple[int, int]:
    """Inspects the signature of a user's discriminator, to see whether it takes class labels.

    Returns the number of classes (0 if it takes no labels), and the number of required arguments of
    its `forward`.
    """
    names, required = _arguments(model.discriminator)
    if required > 1 and not model.classes:
        got = f"`forward({', '.join(names)})`"
        raise _error("a discriminator that takes only images", got, at, _LABELS_HINT)
    labels = model.classes if required > 1 or names[1:2] in _LABEL_NAMES else 0
    if not model.classes and names[1:2] in _LABEL_NAMES:
        line = f"the discriminator at {at} gets no labels without `p2pgan.Model(G, D, classes=...)`"
        warnings.warn(line, stacklevel=1)
    return labels, required


def _check_outputs(model: Model, outputs: int, at: str) -> None:
    if outputs != 1 + model.classes:
        wanted = f"1 + {model.classes} outputs" if model.classes else "one output"
        hint = "return patch logits as `(B, 1, H, W)`, or declare class outputs with `classes=`"
        hint = (
            f"{hint}; {OWN_STEP}"
            if outputs > 1
            else "return the real/fake logit, then one per class"
        )
        raise _error(f"a discriminator with {wanted} per image", f"{outputs}", at, hint)


def _is_logit(part: Tensor) -> bool:
    """Returns whether an output is one number per image, or a map of patch logits."""
    return part.numel() == batch() or part.dim() == 3 or (part.dim() > 2 and part.shape[1] == 1)


def _first_that_runs(
    module: nn.Module, shapes: Sequence[Shape], *more: Tensor
) -> tuple[Shape, Any, list[Tensor]]:
    """Runs a module on random inputs of each shape in turn, until one works.

    Returns that shape, the module's output, and the result of every sigmoid call within it.

    Raises:
        Exception: if no shape works, the error of the attempt that ran the most submodules.
    """
    failures: list[tuple[int, Exception]] = []
    done: list[nn.Module] = []
    hooks = [m.register_forward_hook(lambda m, *_: done.append(m)) for m in module.modules()]
    try:
        for shape in shapes:
            done.clear()
            try:
                with Sigmoids() as sigmoids:
                    output = module(noise(batch(), *shape).requires_grad_().clone(), *more)
                return shape, output, sigmoids.results
            except Exception as error:  # noqa: BLE001 - one of them is raised below
                failures.append((len(done), error))
    finally:
        for hook in hooks:
            hook.remove()
    raise max(failures, key=lambda failure: failure[0])[1]


def _arguments(module: nn.Module) -> tuple[list[str], int]:
    """Returns the names of `forward`'s positional arguments, and how many are required."""
    every = signature_of_code(module.forward).parameters.values()
    named = [p for p in every if p.kind in (p.POSITIONAL_ONLY, p.POSITIONAL_OR_KEYWORD)]
    return [p.name for p in named], sum(p.default is p.empty for p in named)


def _last_step(output: Tensor) -> Any:
    """Returns the last autograd operation behind `output`, skipping reshapes, means and the like.

    That operation, such as a sigmoid, determines the range of the output's values.
    """
    step = output.grad_fn
    while step is not None and step.name().startswith(KEEP_RANGE):
        step = step.next_functions[0][0]
    return step


def _ends_with(output: Tensor, *names: str) -> bool:
    step = _last_step(output)
    return step is not None and step.name().startswith(names)


def _spans_unit(module: nn.Module, shape: Shape, *more: Tensor) -> bool:
    """Returns whether a module's first output ranges from 0 to 1, as `(tanh(x) + 1) / 2` does."""
    # A bounded function within the module may be what keeps a later step from failing.
    with suppress(Exception), torch.no_grad(), _Saturated():
        output = heads(module(noise(batch(), *shape), *more))[0]
        return {round(first, 2) for first in output.reshape(batch(), -1)[:, 0].tolist()} == {0, 1}
    return False


class _Saturated(TorchFunctionMode):
    """A context that saturates sigmoid, tanh and clamp calls, to reveal a module's output range.

    Their inputs are replaced by -100 for half of the batch, and by 100 for the other half.
    """

    def __torch_function__(
        self,
        func: Callable[..., Any],
        types: object,
        args: Sequence[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
    ) -> Any:
        if getattr(func, "__name__", "").strip("_") in BOUNDED and args[0].shape[:1] == (batch(),):
            far = torch.full_like(args[0], 100)
            far[::2] = -100
            args = (far, *args[1:])
        return func(*args, **(kwargs or {}))


def _place_of(module: nn.Module, place: str) -> str:
    is_torch = type(module).forward.__module__.startswith("torch.")
    return place if is_torch else defined_at(type(module).forward) or place


def _told(made: object) -> str:
    return ", ".join(
        f"a tensor of shape {tuple(p.shape)}" if isinstance(p, Tensor) else f"`{type(p).__name__}`"
        for p in heads(made) or [made]
    )


def _error(expected: str, got: str, at: str, hint: str = OWN_STEP) -> ConfigError:
    return ConfigError(expected=expected, got=got, at=at, hint=hint)


def tried_layer(module: nn.Module, shape: Shape, place: str) -> ModuleLayer:
    """Wraps a module as a layer, after test runs on inputs of this shape.

    They show whether it is random, whether samples affect each other, and whether `vmap` works.

    Raises:
        ConfigError: if the module does not work with a node's tensors substituted for its own.
    """
    layer, x = ModuleLayer(module, place), trial_inputs((2, batch()), shape)
    try:
        output = layer.apply(_of_two(layer), x, training=True)
    except ConfigError:
        layer = replace(layer, is_contiguous=True)
        output = layer.apply(_of_two(layer), x, training=True)
    if output.requires_grad:
        message = "the module's `forward` uses parameters that are not in its `parameters()`"
        hint = "keep layers in attributes or an `nn.ModuleList`, not in a lambda, global or list"
        raise ConfigError(message=message, at=place, hint=hint)
    is_random, is_coupled = _draws_and_couples(layer, x[0])
    looped = _results(layer, x)
    is_stateful = not all(map(torch.equal, _of_two(layer), looped, strict=False))
    traits = ModuleTraits(is_random=is_random, couples_samples=is_coupled or is_stateful)
    batched = replace(layer, traits=replace(traits, is_batched=True), chain=chain_of(module, x[0]))
    # vmap warns of functions that it loops over itself.
    with suppress(ConfigError, RuntimeError), warnings.catch_warnings(action="error"):
        results = _results(batched, x)
        if is_random or all(map(_is_near, results, looped, strict=False)):
            return batched
    return replace(layer, traits=traits)


def _of_two(layer: ModuleLayer) -> list[Tensor]:
    """Returns the module's weights stacked twice along a new first axis, as if for two nodes."""
    return [torch.stack([values] * 2) for values in values_of(layer.module, layer.entries)]


def _results(layer: ModuleLayer, x: Tensor) -> list[Tensor]:
    """Runs a forward and backward pass for two nodes, to compare ways of running a module.

    Returns the layer's parameters and buffers after the pass, followed by its output.
    """
    tensors = _of_two(layer)
    y, pullback = layer.vjp(tensors, x)
    pullback(noise(*y.shape), inputs=True, parameters=True)
    return [*tensors, y]


def _is_near(one: Tensor, other: Tensor) -> bool:
    return torch.allclose(one, other, rtol=1e-3, atol=1e-4)


def _draws_and_couples(layer: ModuleLayer, x: Tensor) -> tuple[bool, bool]:
    """Returns whether a module draws random numbers, and whether samples affect each other.

    The weights are perturbed first, because a weight of 0 would hide what its branch does.
    """
    shaken = copied(layer.module).requires_grad_(False)
    for weight in tensors_of(shaken, layer.entries[: layer.trained]):
        weight.add_(noise(weight.numel()).view(weight.shape), alpha=0.01)
    outputs = []
    others = x[:1] + x[1:] / 100 if EXAMPLES.get() is None else x[:1].expand_as(x[1:])
    for inputs in (x.clone(), torch.cat([x[:1], others])):
        with seeded(0) as generator, blamed("the module to run without an error", layer.place):
            before = generator.get_state()
            outputs.append(copied(shaken)(inputs)[0])
            draws = not torch.equal(generator.get_state(), before)
    return draws, not torch.equal(*outputs)


def warn_of_idle(adapter: nn.Module, x: Tensor, title: str, place: str) -> None:
    """Warns of trainable parameters that get no gradient, and so would never change."""
    tried = copied(adapter)
    named = {k: v for k, v in tried.get_submodule("module").named_parameters() if v.requires_grad}
    with seeded(0), suppress(RuntimeError):
        gradients = torch.autograd.grad(
            tried(x.clone()).sum(), [*named.values()], allow_unused=True
        )
        if idle := [
            name for name, gradient in zip(named, gradients, strict=True) if gradient is None
        ]:
            warnings.warn(
                f"{names_text(idle)} of the {title} at {place} got no gradient in a trial. "
                f"Labels are passed only with `p2pgan.Model(G, D, classes=...)`; {OWN_STEP}",
                stacklevel=1,
            )
