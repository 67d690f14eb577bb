"""A generator as a module of plain PyTorch, and the Python text that builds the same one.

Networks of p2pgan are layers of many nodes with gradients of their own; here one node's becomes
an `nn.Sequential` of PyTorch's layers, whose tensors have PyTorch's usual names and layout.
"""

import inspect
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

import torch
from torch import Tensor, nn

from p2pgan.gan.checkpoint import diverged
from p2pgan.gan.convolutions import Conv, Deconv
from p2pgan.gan.layers import LEAKY_SLOPE, Activation, BatchNorm, Layer, Linear, Reshape
from p2pgan.gan.models import Model
from p2pgan.gan.modules.adapters import GeneratorAdapter
from p2pgan.gan.modules.pair import ModuleNetwork
from p2pgan.gan.modules.state import seeded
from p2pgan.gan.networks import Network
from p2pgan.gan.residual import Residual


class Conditional(nn.Module):
    """Makes an image of the wanted class (a number from 0 on) out of each latent."""

    def __init__(self, layers: nn.Module, classes: int) -> None:
        super().__init__()
        self.layers, self.classes = layers, classes

    def forward(self, latents: Tensor, labels: Tensor | None = None) -> Tensor:
        if labels is None:  # all classes in turn
            labels = torch.arange(latents.shape[0], device=latents.device) % self.classes
        wanted = torch.eye(self.classes, device=latents.device)[labels]
        images: Tensor = self.layers(torch.cat([latents, wanted], dim=1))
        return images


class Skip(nn.Sequential):
    """Adds what its layers make of an image to that image."""

    def forward(self, image: Tensor) -> Tensor:
        change: Tensor = super().forward(image)  # type: ignore[no-untyped-call]
        return image + change


@dataclass(frozen=True, eq=False)
class PlainGenerator:
    """A generator that needs nothing but PyTorch."""

    layers: nn.Module
    """Maps latents, with the code of a class at their end if it is `conditional`, to images."""
    code: str
    """A Python expression that builds `layers`, with other weights; `nn` is `torch.nn`. Empty
    for a user's module."""
    latent: int
    """Normal random numbers that an image is made from."""
    classes: int
    """How many can be asked for; 0: it takes latents alone."""

    @property
    def module(self) -> nn.Module:
        """Maps latents `(B, latent)`, and with classes labels `(B,)`, to images `(B, C, H, W)`."""
        return Conditional(self.layers, self.classes).eval() if self.classes else self.layers

    @property
    def own(self) -> GeneratorAdapter | None:
        """What holds the user's module; `None`: the layers are built in."""
        return self.layers if isinstance(self.layers, GeneratorAdapter) else None

    @property
    def native(self) -> nn.Module:
        """The user's module, with its own inputs and outputs. `module` if there is none, or it
        cannot be asked for a class by itself."""
        own = self.own
        return own.module if own and own.form.labels == self.classes else self.module

    @property
    def inputs(self) -> dict[str, Tensor]:
        """Inputs of `module` by name, for two images."""
        latents = {"latents": torch.ones(2, self.latent)}
        labels = {"labels": torch.zeros(2, dtype=torch.int64)}
        return latents | labels if self.classes else latents

    @property
    def text(self) -> str:
        """Python that makes `generator`, as `module` is, from the file of `layers` beside it."""
        parts = {"torch": "", "names": "nn", "definition": "", "code": self.code, "made": "layers"}
        if self.classes:
            parts["torch"], parts["names"] = "import torch\n", "Tensor, nn"
            parts["definition"] = f"\n\n{inspect.getsource(Conditional)}\n"
            parts["made"] = f"Conditional(layers, {self.classes})"
        if f"{Skip.__name__}(" in self.code:
            parts["names"] = "Tensor, nn"
            parts["definition"] = f"{parts['definition'][:-1]}\n\n{inspect.getsource(Skip)}\n"
        return TEXT.format(**parts)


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


def plain_generator(model: Model, vector_P: Tensor, *, conditional: bool) -> PlainGenerator:
    """One node's generator.

    Args:
        model: the pair that it belongs to.
        vector_P: its vector.
        conditional: whether it was trained with classes.
    Raises:
        CheckpointError: if it has diverged, and makes no images.
    """
    classes = model.classes if conditional else 0
    with seeded(0):  # new layers and noise draw from the caller's generator
        if isinstance(model.generator, ModuleNetwork):
            layers, code = model.generator.with_weights(vector_P), ""
        else:
            parts = translated(model.generator)
            layers, code = with_weights(model.generator, parts, vector_P), _code(parts)
        generator = PlainGenerator(layers, code, model.latent - classes, classes)
        images = generator.module(*generator.inputs.values())
    if not (vector_P.isfinite().all() and images.isfinite().all()):
        raise diverged("saved networks")
    return generator


# --------------------------------------------------------------------------------------------------
# Layer by layer.


class TorchLayer(NamedTuple):
    """A layer of PyTorch: `nn.KIND(*arguments)`."""

    kind: str
    arguments: tuple[float | tuple[int, ...], ...] = ()
    branch: "tuple[TorchLayer, ...]" = ()
    """If there is one, the layer is a `Skip` around it."""

    def __str__(self) -> str:
        if self.branch:
            return f"{self.kind}({', '.join(map(str, self.branch))})"
        return f"nn.{self.kind}({', '.join(map(repr, self.arguments))})"

    def build(self) -> nn.Module:
        """The layer, with initial weights of PyTorch's."""
        if self.branch:
            return Skip(*(part.build() for part in self.branch))
        module: nn.Module = getattr(nn, self.kind)(*self.arguments)
        return module


ACTIVATIONS: Final = {
    "leaky-relu": TorchLayer("LeakyReLU", (LEAKY_SLOPE,)),
    "relu": TorchLayer("ReLU"),
    "tanh": TorchLayer("Tanh"),
}


def translated(network: Network) -> list[TorchLayer]:
    """PyTorch's layers for those of a network, which takes latents."""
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
        case BatchNorm():  # whose constants are PyTorch's defaults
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
        case Activation():
            return ACTIVATIONS[layer.name]
    raise NotImplementedError(f"{layer} in plain PyTorch")


def with_weights(network: Network, parts: Sequence[TorchLayer], vector_P: Tensor) -> nn.Sequential:
    """The layers that `parts` describe, with the weights of a vector, ready to make images."""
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
