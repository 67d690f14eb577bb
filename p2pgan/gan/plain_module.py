"""Conversion of a generator to a plain PyTorch module, and to Python code that builds it.

The layers of p2pgan are batched over nodes and have explicit gradients. Here one node's network
becomes an `nn.Sequential` of PyTorch layers, with the usual tensor names and layout.
"""

import inspect
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

import torch
from torch import Tensor, nn

from p2pgan.config.image_form import ratio_of, sample_size
from p2pgan.gan.checkpoint import diverged
from p2pgan.gan.convolutions import Conv, Deconv
from p2pgan.gan.layers import (
    LEAKY_SLOPE,
    Activation,
    BatchNorm,
    Layer,
    Linear,
    MaxPool,
    Reshape,
    Residual,
    UnitRange,
)
from p2pgan.gan.model import Model, Network
from p2pgan.gan.modules.adapters import Adapter, GeneratorAdapter
from p2pgan.gan.modules.layer import ModuleNetwork
from p2pgan.gan.modules.state import seeded
from p2pgan.gan.modules.task_network import TaskNetwork
from p2pgan.gan.sampler import Masked, stretching, unknown_classes


class Conditional(nn.Module):
    """Generates an image of the requested class (numbered from 0) from each latent.

    Asking for one of the `missing` classes, which the generator has not learned, is an error.
    A runtime that checks no indices gives an image of NaN instead.
    """

    def __init__(self, layers: nn.Module, classes: int, missing: tuple[int, ...] = ()) -> None:
        super().__init__()
        self.layers, self.classes, self.missing = layers, classes, missing

    def forward(self, latents: Tensor, labels: Tensor | None = None) -> Tensor:
        codes = torch.diag(latents.new_ones(self.classes))
        if labels is None:  # all learned classes in turn
            known = [label for label in range(self.classes) if label not in self.missing]
            turns = torch.arange(latents.shape[0], device=latents.device) % len(known)
            labels = torch.tensor(known, device=latents.device)[turns]
        labels = torch.as_tensor(labels, device=latents.device)
        is_refused = (labels < 0) | (labels >= self.classes)
        if not torch.compiler.is_compiling() and is_refused.any():
            wrong = labels[is_refused].tolist()[0]
            raise IndexError(f"expected a class from 0 to {self.classes - 1}, got {wrong}")
        for label in self.missing:
            is_refused = is_refused | (labels == label)
            if not torch.compiler.is_compiling() and (labels == label).any():
                raise ValueError(f"the generator has not learned the labels {self.missing}")
        # A graph cannot raise an error. Most runtimes do at a row past the last, but not all.
        rows = torch.where(is_refused, self.classes, labels)
        images: Tensor = self.layers(torch.cat([latents, codes[rows]], dim=1))
        return images.masked_fill(is_refused.view(-1, *[1] * (images.dim() - 1)), torch.nan)


class _WidthCheck:
    """A hook that refuses latents of a wrong width, which layers that slice them would take."""

    def __init__(self, width: int, classes: int) -> None:
        self.width, self.classes = width, classes

    def __call__(self, _: nn.Module, given: tuple[Tensor, ...], named: dict[str, Tensor]) -> None:
        (latents,) = (*given, *named.values())
        if latents.dim() != 2 or latents.shape[1] != self.width + self.classes:
            shape = [*latents.shape[:-1], latents.shape[-1] - self.classes]
            raise ValueError(f"expected latents of the shape [images, {self.width}], got {shape}")


class Skip(nn.Sequential):
    """Adds the output of its layers to their input (a residual connection)."""

    def forward(self, image: Tensor) -> Tensor:
        change: Tensor = super().forward(image)  # type: ignore[no-untyped-call]
        return image + change


class _ToUnitRange(nn.Module):
    """Maps pixels from [-1, 1] to [0, 1]."""

    def forward(self, images: Tensor) -> Tensor:
        return (images + 1) / 2


@dataclass(frozen=True, eq=False)
class PlainGenerator:
    """A generator that needs nothing but PyTorch."""

    layers: nn.Module
    """The module that maps latents to images. If conditional, latents end in a one-hot class."""
    code: str
    """A Python expression that builds `layers` with untrained weights, where `nn` is `torch.nn`. It
    is empty for a user's module."""
    latent: int
    """The number of Gaussian values from which an image is generated."""
    classes: int
    """The number of classes that can be requested; 0 if the generator is unconditional."""
    input_shape: tuple[int, ...] = ()
    """The shape of one input of a single network; empty for a generator."""
    missing: tuple[int, ...] = ()
    """The labels of the classes that the generator has not learned."""
    size: tuple[int, int] | None = None
    """The height and width to which the images of `layers` are stretched, if they are."""
    _masks: tuple[int, tuple[int, ...]] | None = None
    """For a model with masks, the channels of its images and the value of each label number."""

    @property
    def first_label(self) -> int:
        """The first class that can be requested."""
        return min({*range(self.classes)} - {*self.missing}, default=0)

    @property
    def module(self) -> nn.Module:
        """The module that maps latents (and class labels, if conditional) to images."""
        layers = stretching(self.layers, self.size) if self.size else self.layers
        if self.classes:
            layers = Conditional(layers, self.classes, self.missing).eval()
        return Masked(layers, *self._masks).eval() if self._masks else layers

    @property
    def _outputs(self) -> list[str]:
        """The names of what `module` returns."""
        return ["outputs"] if self.input_shape else ["images", *["masks"] * bool(self._masks)]

    @property
    def own(self) -> Adapter | None:
        """The adapter around the user's module, or `None` if the layers are built in."""
        return self.layers if isinstance(self.layers, Adapter) else None

    @property
    def native(self) -> nn.Module:
        """The user's own module, without p2pgan's wrapper that reshapes its inputs and outputs.

        It is `self.module` instead for a built-in model, or if the generator was trained
        conditionally but the user's module has no label argument.
        """
        own = self.own
        labels = own.form.labels if isinstance(own, GeneratorAdapter) else 0
        return own.module if own and labels == self.classes else self.module

    @property
    def inputs(self) -> dict[str, Tensor]:
        """Example inputs for `module` by name, with a batch size of 2."""
        if self.input_shape:
            return {"inputs": torch.ones(2, *self.input_shape)}
        latents = {"latents": torch.ones(2, self.latent)}
        labels = {"labels": torch.full((2,), self.first_label)}
        return latents | labels if self.classes else latents

    @property
    def noun(self) -> str:
        return "network" if self.input_shape else "generator"

    @property
    def text(self) -> str:
        """The source of a standalone `.py` file that rebuilds the generator.

        The code loads the weights from the `.safetensors` file of the same name.
        """
        stretched = (
            f'nn.Sequential(layers, nn.Upsample({self.size}, mode="bicubic"), nn.Hardtanh())'
        )
        made = stretched if self.size else "layers"
        parts = {"torch": "", "names": "nn", "definition": "", "code": self.code, "made": made}
        if self.classes:
            parts["torch"], parts["names"] = "import torch\n", "Tensor, nn"
            parts["definition"] = f"\n\n{inspect.getsource(Conditional)}\n"
            missing = f", missing={self.missing}" if self.missing else ""
            parts["made"] = f"Conditional({made}, {self.classes}{missing})"
        if self._masks:
            parts["definition"] = f"{parts['definition'][:-1]}\n\n{inspect.getsource(Masked)}\n"
            parts["made"] = f"Masked({parts['made']}, {self._masks[0]}, {self._masks[1]})"
        for kind in (Skip, _ToUnitRange):
            if f"{kind.__name__}(" in self.code:
                parts["names"] = "Tensor, nn"
                parts["definition"] = f"{parts['definition'][:-1]}\n\n{inspect.getsource(kind)}\n"
        if self.code.startswith(f"{type(self.layers).__name__}("):  # a family's own class
            parts["torch"], parts["names"] = "import math\nimport torch\n", "Tensor, nn"
            source = f"{inspect.getsource(_WidthCheck)}\n\n{inspect.getsource(type(self.layers))}"
            check = f"{_WidthCheck.__name__}({self.latent}, {self.classes})"
            parts["code"] += f"\nlayers.register_forward_pre_hook({check}, with_kwargs=True)"
            parts["definition"] = (
                f"from torch.nn import functional\n{parts['definition']}\n{source}\n"
            )
        return TEXT.replace("generator", self.noun).format(**parts)


TEXT: Final = '''\
"""A generator in plain PyTorch; its weights lie beside it, under the same name."""

from pathlib import Path

{torch}from safetensors.torch import load_file
from torch import {names}
{definition}
layers = {code}
layers.load_state_dict(load_file(Path(__file__).with_suffix(".safetensors")))
generator = {made}.eval().requires_grad_(False)
'''


def plain_generator(
    model: Model,
    vector_P: Tensor,
    *,
    conditional: bool,
    aspect: str | None = None,
    mask_values: tuple[int, ...] = (),
) -> PlainGenerator:
    """Converts one node's generator to plain PyTorch.

    Args:
        model: the model that the generator belongs to.
        vector_P: the generator's weights.
        conditional: whether it was trained with classes.
        aspect: the proportions of its images, as in `site.aspect`.
        mask_values: what its masks hold for the background and each label; by default 0, 1, 2, ….
    Raises:
        CheckpointError: if the generator has diverged.
    """
    classes = model.classes if conditional else 0
    with seeded(0):  # protects the caller's global random state
        if isinstance(model.generator, ModuleNetwork | TaskNetwork):
            layers, code = model.generator.with_weights(vector_P), ""
            if model.sites:
                more = filter(None, (model.kind.slots, model.kind.mask_labels))
                code = f"{type(layers).__name__}{(*model.image_shape[:2], classes, *more)}"
                check = _WidthCheck(model.latent - classes, classes)
                layers.register_forward_pre_hook(check, with_kwargs=True)
        else:
            parts = translated(model.generator)
            layers, code = with_weights(model.generator, parts, vector_P), _code(parts)
        shape = model.image_shape if model.objective and not model.step else ()
        unknown = tuple(unknown_classes(model, vector_P))
        missing = unknown if len(unknown) < classes else ()  # an untrained generator knows none
        size = None if ratio_of(aspect) == 1 else sample_size(model.image_shape, aspect)
        latent = model.latent - classes
        generator = PlainGenerator(layers, code, latent, classes, shape, missing, size)
        images = generator.module(*generator.inputs.values())
    if labels := model.kind.mask_labels:
        masks = model.image_shape[0], mask_values or tuple(range(1 + labels))
        generator = replace(generator, _masks=masks)
    if not (vector_P.isfinite().all() and images.isfinite().all()):
        raise diverged("saved networks")
    return generator


def plain_discriminator(model: Model, vector_P: Tensor) -> nn.Module:
    """Returns a PyTorch module for the discriminator with the flat weights `vector_P`.

    If the user supplied the model, it is a copy of their own module.
    """
    network = model.discriminator
    if isinstance(network, ModuleNetwork):
        return network.with_weights(vector_P).get_submodule("module")
    return _Applied(network, vector_P).eval()


class _Applied(nn.Module):
    def __init__(self, network: Network, vector_P: Tensor) -> None:
        super().__init__()
        self.network, self.vector = network, nn.Buffer(vector_P.clone())

    def forward(self, images: Tensor) -> Tensor:
        views = self.network.views(self.vector[None])
        return self.network.apply(views, images[None], training=False)[0]


# --------------------------------------------------------------------------------------------------
# Translation of individual layers.


class TorchLayer(NamedTuple):
    """A recipe for one PyTorch layer: the name of its class in `torch.nn`, and its arguments."""

    kind: str
    arguments: tuple[float | tuple[int, ...], ...] = ()
    branch: tuple[TorchLayer, ...] = ()
    """The layers of a residual branch. If there are any, this layer is a `Skip` around them."""

    def __str__(self) -> str:
        if self.branch or self.kind == _ToUnitRange.__name__:
            return f"{self.kind}({', '.join(map(str, self.branch))})"
        return f"nn.{self.kind}({', '.join(map(repr, self.arguments))})"

    def build(self) -> nn.Module:
        """Creates the layer with PyTorch's default initial weights."""
        if self.branch:
            return Skip(*(part.build() for part in self.branch))
        if self.kind == _ToUnitRange.__name__:
            return _ToUnitRange()
        module: nn.Module = getattr(nn, self.kind)(*self.arguments)
        return module


ACTIVATIONS: Final = {
    "leaky-relu": TorchLayer("LeakyReLU", (LEAKY_SLOPE,)),
    "relu": TorchLayer("ReLU"),
    "tanh": TorchLayer("Tanh"),
}


def translated(network: Network) -> list[TorchLayer]:
    """Returns the PyTorch equivalents of a generator's layers."""
    parts, is_image = [], False
    for layer in network.layers:
        parts.append(_translated(layer, is_image=is_image))
        if isinstance(layer, Reshape):
            is_image = len(layer.shape) > 1
    return parts


def _translated(layer: Layer, *, is_image: bool) -> TorchLayer:
    match layer:
        case Linear():
            return TorchLayer("Linear", (layer.inputs, layer.outputs))
        case Conv():
            kernel = (layer.kernel, layer.stride, layer.padding)
            return TorchLayer("Conv2d", (layer.inputs, layer.outputs, *kernel))
        case Deconv():
            kernel = (layer.kernel, layer.stride, layer.padding)
            sizes = (layer.inputs, layer.outputs, *kernel, layer.output_padding)
            return TorchLayer("ConvTranspose2d", sizes)
        case BatchNorm():  # our constants are PyTorch's defaults
            return TorchLayer("BatchNorm2d" if is_image else "BatchNorm1d", (layer.channels,))
        case Reshape():
            return (
                TorchLayer("Unflatten", (1, layer.shape))
                if len(layer.shape) > 1
                else TorchLayer("Flatten")
            )
        case Residual():
            branch = tuple(_translated(inner, is_image=is_image) for inner in layer.branch)
            return TorchLayer(Skip.__name__, branch=branch)
        case UnitRange():
            return TorchLayer(_ToUnitRange.__name__)
        case MaxPool():
            return TorchLayer("MaxPool2d", (2,))
        case Activation():
            return ACTIVATIONS[layer.name]
    raise NotImplementedError(f"{layer} has no equivalent in plain PyTorch")


def with_weights(network: Network, parts: Sequence[TorchLayer], vector_P: Tensor) -> nn.Sequential:
    """Builds an `nn.Sequential` from `parts` in eval mode, with the flat weights `vector_P`."""
    views = network.views(vector_P.detach().cpu().unsqueeze(0))
    layers = nn.Sequential(*(part.build() for part in parts)).eval().requires_grad_(False)
    for (layer, places), module in zip(network.placed, layers, strict=True):
        # Both sides list weight, bias, running mean and variance in this order.
        targets = [tensor for tensor in module.state_dict().values() if tensor.is_floating_point()]
        for place, target in zip(places, targets, strict=True):
            values = views[place][0]
            values = values.mT if isinstance(layer, Linear) else values
            target.copy_(values.reshape(target.shape))
    return layers


def _code(parts: Sequence[TorchLayer]) -> str:
    return "\n    ".join(["nn.Sequential(", *(f"{part}," for part in parts)]) + "\n)"
