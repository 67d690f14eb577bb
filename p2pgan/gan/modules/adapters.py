"""Adapts a user's modules to the interface that training expects.

A generator maps flat latents to images `(B, C, H, W)` in [-1, 1], and a discriminator maps those to
logits `(B, 1 + classes)`.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from operator import attrgetter
from typing import Any, Final

import torch
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode

SIGMOIDS: Final = frozenset(
    {torch.sigmoid, torch.sigmoid_, Tensor.sigmoid, Tensor.sigmoid_, torch.special.expit}
)

HOOKS: Final = "_p2pgan_hooks"
"""The attribute in which the copy of a module keeps the gradient hooks of the original."""


@dataclass(frozen=True, kw_only=True)
class GeneratorForm:
    """Describes the inputs and outputs of a user's generator. Shapes omit the batch axis."""

    latent_shape: tuple[int, ...]
    labels: int
    """The number of classes that its second argument can select; 0 if it takes no label."""
    image_shape: tuple[int, int, int]
    is_unit: bool
    """Whether its pixels are in [0, 1]."""
    is_one_hot: bool = False
    """Whether it takes a label as a one-hot code."""
    range: tuple[float, float] | None = None
    """The pixel values of black and white, if the user has stated them."""


@dataclass(frozen=True, kw_only=True)
class DiscriminatorForm:
    """Describes a discriminator's inputs and outputs."""

    input_shape: tuple[int, ...]
    is_unit: bool
    sigmoid: int | None
    """The index of the sigmoid call that turns the logit into a probability, if there is one."""
    has_softmax: bool
    """Whether its class outputs are probabilities."""
    labels: int = 0
    """The number of classes that its second argument can select; 0 if it takes no label."""
    is_one_hot: bool = False
    range: tuple[float, float] | None = None
    logits: tuple[int, ...] = ()
    """The indices of the outputs that hold label, patch or scale logits; empty for one logit."""
    sigmoids: tuple[int, ...] = ()
    """The indices of the sigmoid calls that turn the outputs in `logits` into probabilities."""
    is_reversed: bool = False
    """Whether its features come first, and its logit last."""
    outputs: int | None = None
    """The number of leading outputs to use, if the remaining ones are features."""


class Adapter(nn.Module):
    """The base class of wrappers around a user's module."""

    def __init__(self, module: nn.Module) -> None:
        super().__init__()
        self.module = module
        self.hooks: dict[str, list[Any]] = getattr(module, HOOKS, {})
        if not any(parameter.requires_grad for parameter in module.parameters()):
            self.unused = nn.Parameter(torch.ones(1))  # the vector needs a trained value

    def hook(self) -> None:
        """Re-registers the user's gradient hooks on the module's parameters; copying drops them."""
        for name, hooks in self.hooks.items():
            tensor = attrgetter(name)(self.module)
            if tensor.requires_grad and not tensor._backward_hooks:
                for hook in hooks:
                    tensor.register_hook(hook)


class GeneratorAdapter(Adapter):
    """Wraps a user's generator so that it maps flat latents to images in [-1, 1].

    If it takes labels, they are read from a one-hot code at the end of each latent.
    """

    def __init__(self, module: nn.Module, form: GeneratorForm) -> None:
        super().__init__(module)
        self.form = form

    def forward(self, latents: Tensor) -> Tensor:
        form, labels = self.form, []
        if form.labels:
            latents, code = latents[:, : -form.labels], latents[:, -form.labels :]
            labels = [code if form.is_one_hot else code.argmax(1)]
        self.hook()
        output = heads(self.module(_shaped(latents, form.latent_shape), *labels))[0]
        images = _shaped(
            output if output.dtype == latents.dtype else output.to(latents), form.image_shape
        )
        if form.range is not None:
            images = (images - form.range[0]) / (form.range[1] - form.range[0])
        images = images * 2 - 1 if form.is_unit or form.range else images
        return images if self.training else images.clamp(-1, 1)


class DiscriminatorAdapter(Adapter):
    """Wraps a user's discriminator so that it returns logits.

    If the module ends in a sigmoid, that call is skipped. Inverting its result would not work,
    because in float32 it rounds to 1 for logits above about 17.
    """

    def __init__(self, module: nn.Module, form: DiscriminatorForm) -> None:
        super().__init__(module)
        self.form = form

    def forward(self, images: Tensor) -> Tensor:
        form = self.form
        if form.logits:  # outside the training step, every image gets class 0
            logits = self.logits(images, torch.zeros_like(images[:, 0, 0, 0], dtype=torch.int64))
            return torch.stack([one.mean(1) for one in logits]).mean(0)[:, None]
        parts = self._parts(images, form.sigmoid)
        if form.has_softmax:
            parts[-1] = parts[-1].clamp_min(torch.finfo(torch.float32).tiny).log()
        return parts[0] if len(parts) == 1 else torch.cat(parts, 1)

    def logits(self, images: Tensor, labels: Tensor) -> list[Tensor]:
        """Returns one logit tensor `(batch, patches)` per output of a patch or multi-scale model.

        A discriminator with a single logit per image gives one tensor with one patch.
        """
        form = self.form
        if form.is_one_hot:
            labels = nn.functional.one_hot(labels, form.labels).to(images)
        conditions = [labels] if form.labels else []
        parts = self._parts(images, form.sigmoids or None, *conditions)
        return [parts[place] for place in form.logits]

    def _parts(
        self, images: Tensor, skipped: int | tuple[int, ...] | None, *more: Tensor
    ) -> list[Tensor]:
        form = self.form
        inputs = (images + 1) / 2 if form.is_unit or form.range else images
        if form.range is not None:
            inputs = inputs * (form.range[1] - form.range[0]) + form.range[0]
        self.hook()
        with nullcontext() if skipped is None else Sigmoids(skipped):
            outputs = heads(self.module(_shaped(inputs, form.input_shape), *more))
        outputs = outputs[::-1] if form.is_reversed else outputs
        parts = [
            one.reshape(len(images), -1) for one in outputs[: None if form.logits else form.outputs]
        ]
        return [one if one.dtype == images.dtype else one.to(images) for one in parts]


def heads(made: Any) -> list[Any]:
    """Returns a module's output or outputs as a flat list.

    A list of lists is assumed to come from a multi-scale discriminator, with features first and
    logits last for each scale. Only the logits are kept.
    """
    parts = [*made.values()] if isinstance(made, Mapping) else made
    if not isinstance(parts, tuple | list):
        return [made]
    if all(isinstance(one, tuple | list) and one for one in parts):
        return [one[-1] for one in parts]
    return [part for one in parts if one is not None for part in heads(one)]


def _shaped(batch: Tensor, shape: tuple[int, ...]) -> Tensor:
    return batch if batch.shape[1:] == shape else batch.reshape(-1, *shape)


class Sigmoids(TorchFunctionMode):
    """A context that records the result of every sigmoid call, and can bypass some of them.

    `skipped` holds the indices, in call order, of the calls that return their input unchanged.
    """

    def __init__(self, skipped: int | tuple[int, ...] | None = None) -> None:
        super().__init__()
        self._skipped = skipped if isinstance(skipped, tuple) else (skipped,)
        self.results: list[Tensor] = []

    def __torch_function__(
        self,
        func: Callable[..., Any],
        types: object,
        args: Sequence[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
    ) -> Any:
        kwargs = kwargs or {}
        if func not in SIGMOIDS:
            return func(*args, **kwargs)
        is_skipped = len(self.results) in self._skipped
        self.results.append([*args, *kwargs.values()][0] if is_skipped else func(*args, **kwargs))
        return self.results[-1]
