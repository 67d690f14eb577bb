"""A user's modules in the form that training takes: flat latents to images `(B, C, H, W)` in
[-1, 1], and those to logits `(B, 1 + classes)`."""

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
    """What a generator takes and makes; shapes are of one sample."""

    latent_shape: tuple[int, ...]
    labels: int
    """Classes that its second argument names; 0: it has none."""
    image_shape: tuple[int, int, int]
    is_unit: bool
    """Whether its pixels are in [0, 1]."""
    is_one_hot: bool = False
    """Whether it takes a label as a one-hot code."""
    range: tuple[float, float] | None = None
    """Its black and white, if the user has stated them."""


@dataclass(frozen=True, kw_only=True)
class DiscriminatorForm:
    """What a discriminator takes and makes."""

    input_shape: tuple[int, ...]
    is_unit: bool
    sigmoid: int | None
    """Which of its calls of a sigmoid makes a probability of the logit."""
    has_softmax: bool
    """Whether its class outputs are probabilities."""
    labels: int = 0
    """Classes that its second argument names; 0: it has none."""
    is_one_hot: bool = False
    range: tuple[float, float] | None = None
    logits: tuple[int, ...] = ()
    """The outputs that are logits of labels, patches or scales; empty: it has one logit."""
    sigmoids: tuple[int, ...] = ()
    """As `sigmoid`, for those."""
    is_reversed: bool = False
    """Whether its features come first, and its logit last."""
    outputs: int | None = None
    """How many of its outputs count, if features follow."""


class Adapter(nn.Module):
    """Holds a user's module."""

    def __init__(self, module: nn.Module) -> None:
        super().__init__()
        self.module = module
        self.hooks: dict[str, list[Any]] = getattr(module, HOOKS, {})
        if not any(parameter.requires_grad for parameter in module.parameters()):
            self.unused = nn.Parameter(torch.ones(1))  # a vector has something to train

    def hook(self) -> None:
        """Puts the gradient hooks of the user's parameters, which no copy has, on the tensors."""
        for name, hooks in self.hooks.items():
            tensor = attrgetter(name)(self.module)
            for hook in hooks if tensor.requires_grad and not tensor._backward_hooks else ():
                tensor.register_hook(hook)


class GeneratorAdapter(Adapter):
    """The class that is asked for is a one-hot code at the end of a latent."""

    def __init__(self, module: nn.Module, form: GeneratorForm) -> None:
        super().__init__(module)
        self.form = form

    def forward(self, latents: Tensor) -> Tensor:
        form, labels = self.form, []
        if form.labels:
            latents, code = latents[:, : -form.labels], latents[:, -form.labels :]
            labels = [code if form.is_one_hot else code.argmax(1)]
        self.hook()
        made = heads(self.module(_shaped(latents, form.latent_shape), *labels))[0]
        images = _shaped(
            made if made.dtype == latents.dtype else made.to(latents), form.image_shape
        )
        if form.range is not None:
            images = (images - form.range[0]) / (form.range[1] - form.range[0])
        images = images * 2 - 1 if form.is_unit or form.range else images
        return images if self.training else images.clamp(-1, 1)


class DiscriminatorAdapter(Adapter):
    """A last sigmoid is left out, not undone: in float32 it is 1 from a logit of 17 on."""

    def __init__(self, module: nn.Module, form: DiscriminatorForm) -> None:
        super().__init__(module)
        self.form = form

    def forward(self, images: Tensor) -> Tensor:
        form = self.form
        if form.logits:  # outside the training step, an image counts as of the first class
            logits = self.logits(images, torch.zeros_like(images[:, 0, 0, 0], dtype=torch.int64))
            return torch.stack([one.mean(1) for one in logits]).mean(0)[:, None]
        parts = self._parts(images, form.sigmoid)
        if form.has_softmax:
            parts[-1] = parts[-1].clamp_min(torch.finfo(torch.float32).tiny).log()
        return parts[0] if len(parts) == 1 else torch.cat(parts, 1)

    def logits(self, images: Tensor, labels: Tensor) -> list[Tensor]:
        """The logits `(B, patches)` of each scale."""
        form = self.form
        if form.is_one_hot:
            labels = nn.functional.one_hot(labels, form.labels).to(images)
        parts = self._parts(images, form.sigmoids or None, *[labels] * bool(form.labels))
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
            made = heads(self.module(_shaped(inputs, form.input_shape), *more))
        made = made[::-1] if form.is_reversed else made
        parts = [
            one.reshape(len(images), -1) for one in made[: None if form.logits else form.outputs]
        ]
        return [one if one.dtype == images.dtype else one.to(images) for one in parts]


def heads(made: Any) -> list[Any]:
    """Returns the outputs of a module that has one or several.

    Of a list of lists it takes each last entry: those are scales, with features before the logits.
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
    """While entered, keeps the result of each sigmoid; that of number `skipped` is its input."""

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
