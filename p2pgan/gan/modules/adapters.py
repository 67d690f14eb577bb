"""A user's modules in the form that training takes: flat latents to images `(B, C, H, W)` in
[-1, 1], and those to logits `(B, 1 + classes)`."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import torch
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode

SIGMOIDS: Final = frozenset(
    {torch.sigmoid, torch.sigmoid_, Tensor.sigmoid, Tensor.sigmoid_, torch.special.expit}
)


@dataclass(frozen=True, kw_only=True)
class GeneratorForm:
    """What a generator takes and makes; shapes are of one sample."""

    latent_shape: tuple[int, ...]
    labels: int
    """Classes that its second argument names; 0: it has none."""
    image_shape: tuple[int, int, int]
    is_unit: bool
    """Whether its pixels are in [0, 1]."""


@dataclass(frozen=True, kw_only=True)
class DiscriminatorForm:
    """What a discriminator takes and makes."""

    input_shape: tuple[int, ...]
    is_unit: bool
    sigmoid: int | None
    """Which of its calls of a sigmoid makes a probability of the logit."""
    has_softmax: bool
    """Whether its class outputs are probabilities."""


class Adapter(nn.Module):
    """Holds a user's module."""

    def __init__(self, module: nn.Module) -> None:
        super().__init__()
        self.module = module
        if not any(parameter.requires_grad for parameter in module.parameters()):
            self.unused = nn.Parameter(torch.ones(1))  # a vector has something to train


class GeneratorAdapter(Adapter):
    """The class that is asked for is a one-hot code at the end of a latent."""

    def __init__(self, module: nn.Module, form: GeneratorForm) -> None:
        super().__init__(module)
        self.form = form

    def forward(self, latents: Tensor) -> Tensor:
        form, labels = self.form, []
        if form.labels:
            latents, labels = latents[:, : -form.labels], [latents[:, -form.labels :].argmax(1)]
        made = self.module(_shaped(latents, form.latent_shape), *labels)
        images = _shaped(made, form.image_shape)
        return images * 2 - 1 if form.is_unit else images


class DiscriminatorAdapter(Adapter):
    """A last sigmoid is left out, not undone: in float32 it is 1 from a logit of 17 on."""

    def __init__(self, module: nn.Module, form: DiscriminatorForm) -> None:
        super().__init__(module)
        self.form = form

    def forward(self, images: Tensor) -> Tensor:
        form = self.form
        inputs = _shaped((images + 1) / 2 if form.is_unit else images, form.input_shape)
        if form.sigmoid is None:
            made = self.module(inputs)
        else:
            with Sigmoids(skipped=form.sigmoid):
                made = self.module(inputs)
        parts = [part.reshape(len(images), -1) for part in heads(made)]
        if form.has_softmax:
            parts[-1] = parts[-1].clamp_min(torch.finfo(torch.float32).tiny).log()
        return parts[0] if len(parts) == 1 else torch.cat(parts, 1)


def heads(made: Any) -> list[Any]:
    """The outputs of a module that has one or several."""
    return list(made) if isinstance(made, tuple | list) else [made]


def _shaped(batch: Tensor, shape: tuple[int, ...]) -> Tensor:
    return batch if batch.shape[1:] == shape else batch.reshape(-1, *shape)


class Sigmoids(TorchFunctionMode):
    """While entered, keeps the result of each sigmoid; that of number `skipped` is its input."""

    def __init__(self, skipped: int | None = None) -> None:
        super().__init__()
        self._skipped = skipped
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
        is_skipped = len(self.results) == self._skipped
        self.results.append([*args, *kwargs.values()][0] if is_skipped else func(*args, **kwargs))
        return self.results[-1]
