"""Describes a network as layers over one flat vector, and a model as a pair of networks.

A vector holds all trained parameters in layer order, then all buffers (batch norm's running
statistics) in layer order. A network has no other state.
"""

import hashlib
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, Final, Literal, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.config.model_kind import ModelKind, model_kind
from p2pgan.errors import ConfigError
from p2pgan.gan.family import Family
from p2pgan.gan.layers import LEAKY_SLOPE, Layer, Linear, Slot, signature_of
from p2pgan.gan.losses import Objective
from p2pgan.types import Net
from p2pgan.user_code import Registry

Init = Literal["he", "glorot"]


@dataclass(frozen=True)
class Network:
    """A network's layers, and the layout of their tensors in one flat float32 vector.

    It holds no weights. Methods take them as a matrix with one such vector per node, or as views
    into that matrix.
    """

    layers: tuple[Layer, ...]

    @cached_property
    def slots(self) -> tuple[Slot, ...]:
        """The shape and role of every tensor, in storage order: parameters first, then buffers."""
        slots = [slot for layer in self.layers for slot in layer.slots()]
        return tuple(sorted(slots, key=lambda slot: slot.is_buffer))

    @cached_property
    def trained(self) -> int:
        """The number of trainable tensors. They come before the buffers in `slots`."""
        return sum(not slot.is_buffer for slot in self.slots)

    @cached_property
    def parameters(self) -> int:
        """The number of trainable scalars in one network. They precede the buffers' values."""
        return sum(slot.size for slot in self.slots if not slot.is_buffer)

    @cached_property
    def size(self) -> int:
        """The length of one network's flat vector: all parameter and buffer values."""
        return sum(slot.size for slot in self.slots)

    @property
    def matrices(self) -> Sequence[tuple[int, int]]:
        """The `(rows, columns)` of each trainable tensor, with all axes but the first flattened."""
        slots = self.slots[: self.trained]
        return [(slot.shape[0], slot.size // slot.shape[0]) for slot in slots]

    @property
    def batch_min(self) -> int:
        """The smallest batch size for training: 2 with batch norm, which needs a variance."""
        return 2 if any(slot.role == "running_var" for slot in self.slots) else 1

    def digest(self) -> str:
        """Returns a short hash of the architecture. Nodes can exchange weights if theirs match."""
        return hashlib.blake2b(signature_of(self.layers).encode(), digest_size=8).hexdigest()

    def views(self, vector_NP: Tensor) -> list[Tensor]:
        """Splits flat weights `(nodes, size)` into one view `(nodes, *shape)` for each tensor."""
        assert vector_NP.shape[1] == self.size, (vector_NP.shape, self.size)
        pieces = torch.split(vector_NP, [slot.size for slot in self.slots], dim=1)
        return [piece.view(-1, *slot.shape) for piece, slot in zip(pieces, self.slots, strict=True)]

    def apply(self, views: Sequence[Tensor], x: Tensor, *, training: bool) -> Tensor:
        """Applies all layers in order.

        Args:
            views: the weights, as returned by the method `views`.
            x: inputs, shape `(N, B, ...)`.
            training: see `Layer.apply`; updates the buffers in place when true.
        """
        for layer, positions in self.placed:
            x = layer.apply([views[i] for i in positions], x, training=training)
        return x

    @cached_property
    def placed(self) -> tuple[tuple[Layer, tuple[int, ...]], ...]:
        """Each layer, with the indices of its tensors in the list that `views` returns."""
        order = [
            (slot.is_buffer, number, place)
            for number, layer in enumerate(self.layers)
            for place, slot in enumerate(layer.slots())
        ]
        position = {(number, place): i for i, (_, number, place) in enumerate(sorted(order))}
        return tuple(
            (layer, tuple(position[number, place] for place in range(len(layer.slots()))))
            for number, layer in enumerate(self.layers)
        )

    @property
    def couples_samples(self) -> bool:
        """Whether a sample's output depends on the rest of its batch, as with batch norm."""
        return any(layer.couples_samples for layer in self.layers)

    @property
    def is_random(self) -> bool:
        """Whether a layer draws random numbers."""
        return any(layer.is_random for layer in self.layers)

    def initial_vector(self, rng: np.random.Generator, init: Init) -> Tensor:
        """Returns random initial weights for one node, as a flat vector.

        Weights: `he` is normal with standard deviation `gain / sqrt(fan_in)`, the gain being that
        of the leaky ReLU (He et al. 2015, eq. 15); `glorot` is uniform in `±sqrt(6 / (fan_in +
        fan_out))` (Glorot and Bengio 2010, eq. 16). Biases and running means are 0; scales and
        running variances are 1.
        """
        pieces = [_initial(slot, rng, init).ravel() for slot in self.slots]
        return torch.from_numpy(np.concatenate(pieces).astype(np.float32))


def _initial(slot: Slot, rng: np.random.Generator, init: Init) -> np.ndarray:
    if slot.role in ("scale", "running_var"):
        return np.ones(slot.shape)
    if slot.role in ("bias", "running_mean") or slot.starts_at_zero:
        return np.zeros(slot.shape)
    if init == "he":
        gain = math.sqrt(2 / (1 + LEAKY_SLOPE**2))
        return rng.normal(0.0, gain / math.sqrt(slot.fan_in), slot.shape)
    limit = math.sqrt(6 / (slot.fan_in + slot.fan_out))
    return rng.uniform(-limit, limit, slot.shape)


NO_DISCRIMINATOR: Final = Network((Linear(1, 1),))
"""Stands for the discriminator of a model that has none."""


class Completion(NamedTuple):
    """Completes a user's model whose shapes depend on its data, and registers the result."""

    from_data: Callable[[Any], Model]
    """It takes a learner's real inputs, or a function that runs a task; `None` without data."""
    from_outline: Callable[[tuple[str, ...]], Model]
    """It takes the outline in a checkpoint."""


@dataclass(frozen=True, kw_only=True)
class Model:
    """The architectures of a generator and its discriminator, with default training settings.

    The generator maps latents `(N, B, Z)` to images `(N, B, C, H, W)` in [-1, 1]; the discriminator
    maps images to logits `(N, B, 1 + classes)`: the real/fake logit first, then one per class (used
    by conditional training only).
    """

    name: str
    latent: int
    """Z: dimensions of the latent."""
    image_shape: tuple[int, int, int]
    classes: int
    """Class outputs of the discriminator; 0 if it has none."""
    generator: Network
    discriminator: Network
    batch_size: int
    """The default number of images per step."""
    learning_rate: float
    """The default Adam learning rate of both networks."""
    needs_labels: bool = False
    """Whether the generator can only be trained conditionally."""
    outline: tuple[str, ...] = ()
    """The structure of a user's modules, one line per operation and tensor; empty if built in."""
    fingerprint: str = ""
    """A hash of what the name does not cover: initial weights and operations in training mode."""
    place: str = "--model"
    """The place where the user defined or chose the model, for error messages."""
    objective: Objective | None = None
    """The loss of a single network (see `single`), or `None` for a GAN."""
    sites: tuple[int, ...] = ()
    """The shape of a site model's table of groups (`p2pgan.images`); empty for other models."""
    step: Literal["", "own", "autograd"] = ""
    """The kind of training step: `own` for a user's `Task`, and `autograd` for a GAN whose
    discriminator takes labels or returns several logits per image."""
    others: tuple[Callable[[], str], ...] = field(default=(), compare=False)
    """Functions that register other interpretations of the user's code, which a stored run may have
    used."""
    completion: Completion | None = field(default=None, compare=False)
    """Set while a user's model still needs real examples, as one with lazy layers does."""
    family_class: type[Family] = field(default=Family, compare=False, repr=False)
    _settings: dict[str, Any] = field(default_factory=dict, compare=False, repr=False)
    """The settings of its run that checkpoints carry."""

    @property
    def networks(self) -> dict[Net, Network]:
        return {"G": self.generator, "D": self.discriminator}

    @property
    def kind(self) -> ModelKind:
        """What the model's name says about it."""
        return model_kind(self.name)

    @property
    def family(self) -> Family:
        """What the model does in its family's own way, such as training, merging and erasing."""
        return self.family_class(self)

    def digest(self) -> str:
        """Returns a hash of both architectures. Nodes can exchange weights if theirs match."""
        return f"{self.generator.digest()}-{self.discriminator.digest()}"

    def with_classes(self, classes: int) -> Model:
        """Returns this model adapted to `classes` classes, with a discriminator output for each.

        Raises:
            ConfigError: if the latent is too small for the class code, or a user's modules were
                built for another number of classes.
        """
        if self.sites:
            return self.family_class.named(self.kind, classes)
        if self.outline:
            if classes == self.classes:
                return self
            raise ConfigError(
                message=f"the run has {classes} classes, but the model declares {self.classes}",
                at=self.place,
                hint=f"declare all nodes' classes with `p2pgan.Model(G, D, classes={classes})`",
            )
        if classes >= self.latent:
            raise ConfigError(
                message=f"the model supports fewer than {self.latent} classes, not {classes}, "
                f"because each class takes one of its {self.latent} latent values",
                at=f"classes, with `{self.name}`",
            )
        *layers, last = self.discriminator.layers
        assert isinstance(last, Linear), "a discriminator ends with its logits"
        outputs = Linear(last.inputs, 1 + classes)
        return replace(self, classes=classes, discriminator=Network((*layers, outputs)))


OWN_MODELS = Registry[Model]("the networks", "--model FILE.py:FUNCTION")
