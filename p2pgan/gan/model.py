"""Describes a network as layers over one flat vector, and a model as a pair of networks.

A vector holds all trained parameters in layer order, then all buffers (batch norm's running
statistics) in layer order. A network has no other state.
"""

import hashlib
import math
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field, replace
from functools import cache, cached_property
from typing import Any, Final, Literal, NamedTuple, Protocol

import numpy as np
import torch
from torch import Tensor

from p2pgan.config.model_kind import ModelKind, model_kind
from p2pgan.config.run import RunConfig
from p2pgan.errors import ConfigError
from p2pgan.gan.family import OddSite, Setup, ShardedImages
from p2pgan.gan.layers import LEAKY_SLOPE, Layer, Linear, Slot, signature_of
from p2pgan.gan.losses import Objective
from p2pgan.gan.size_table import Merger, SizeTable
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


class TrialCohort(Protocol):
    """What a family sees of a new cohort that is timed or measured."""

    @property
    def vectors(self) -> Mapping[Net, Tensor]: ...

    @property
    def task(self) -> object: ...


class Family:
    """What a model does in its family's own way. The defaults suit a generator that is averaged.

    The methods that concern sites are only for a generator that ends in a table (`Model.sites`).
    What needs no tensors is among the family's traits, in `config/model_kind.py`.

    Shape letters: V values of the generator, K classes, S slots, J clusters.
    """

    BUFFER_LIMITS: tuple[float, ...] = ()
    """The largest value of each of the generator's buffers that may jump in a merge, or else 0."""
    IS_RESTORABLE = False
    """Whether writing an erased site's class counts back makes the generator sample it again."""

    def __init__(self, model: Model) -> None:
        self.model = model

    @staticmethod
    def build(kind: ModelKind, classes: int) -> Model:
        """Builds the model for so many classes, if the family has a pattern of names."""
        raise NotImplementedError

    @classmethod
    @cache
    def named(cls, kind: ModelKind, classes: int) -> Model:
        """Returns the family's model of this kind. It has no classes for 0."""
        return replace(cls.build(kind, classes), family_class=cls)

    def sizes(self, generator_V: Tensor) -> Tensor:
        """Returns a view `(K, S, J)` of the table at the end of a generator's flat weights."""
        return generator_V[-math.prod(self.model.sites) :].view(self.model.sites)

    def images(self, generator_V: Tensor, latents: Tensor, at_once: int) -> Iterator[Tensor]:
        """Yields the images of some latents, so many at a time."""
        views = self.model.generator.views(generator_V[None])
        for piece in torch.split(latents, at_once):
            yield self.model.generator.apply(views, piece[None], training=False)[0]

    def with_masks(self, generator_V: Tensor, latents: Tensor, at_once: int) -> Iterator[Tensor]:
        """Yields the same images, with the probabilities of any mask labels as further channels."""
        return self.images(generator_V, latents, at_once)

    # Training

    def task(self, data: ShardedImages, setup: Setup) -> Any:
        """Returns the `Task` that trains the nodes of `data`; `None` for the standard GAN step."""
        self.model.kind.check_trainable()
        return None

    def skip_warm_up(self, cohort: TrialCohort) -> None:
        """Marks the warm-up of a new cohort as done, for trials that measure the step after it."""

    def skip_start(self, cohort: TrialCohort) -> None:
        """Makes the next iterations of a new cohort take as long as later ones, to time them."""
        self.skip_warm_up(cohort)

    def skip_to_peak(self, config: RunConfig, cohort: TrialCohort) -> None:
        """Makes the next iteration of a new cohort need as much memory as any later one."""
        self.skip_start(cohort)

    def slowdown(
        self, config: RunConfig, data: ShardedImages, device: torch.device, generator_V: Tensor
    ) -> tuple[int, float]:
        """Returns after how many steps a run is slower than that trial, and by what factor.

        The run begins with `generator_V`.
        """
        return 0, 1.0

    def probe(self, generator_V: Tensor) -> Tensor:
        """Returns values on the CPU that a few steps change alike on every device."""
        return generator_V[: self.model.generator.parameters].cpu().clone()

    def notes(self, config: RunConfig) -> Iterable[str]:
        """Returns what to tell the user before a run."""
        return ()

    # Starting from a checkpoint

    def carried_over(
        self, generator_V: Tensor, wanted: Model, staying: Collection[int], former: Collection[int]
    ) -> Tensor:
        """Returns the generator of an earlier run for a new one, whose model is the `wanted` one.

        Its table has lost the earlier sites. A family may keep those in the slots `staying`, which
        train again, and those in the slots `former`, which do not.
        """
        self.sizes(generator_V).zero_()
        return generator_V

    # Merging

    def keeping_rows(
        self, generators: Sequence[Tensor], others: Iterable[Tensor], merger: Merger
    ) -> AbstractContextManager[None]:
        """Returns a context in which to average, after which each site's newest row is whole.

        Only the generators' buffers are read, so the `others` may lack the trained values.
        """
        return nullcontext()

    # What a generator has learned

    def slots_with_images(self, generator_V: Tensor) -> set[int]:
        """Returns the slots of the sites whose images a generator makes."""
        return {*self.sizes(generator_V).ne(0).any(2).any(0).nonzero().flatten().tolist()}

    def class_sizes(self, generator_V: Tensor) -> Tensor:
        """Returns the image counts, with the class as their first dimension."""
        return self.sizes(generator_V)

    def for_site(self, generator_V: Tensor, table: SizeTable, node: str) -> Tensor:
        """Returns a copy of a generator that makes only images like those of one node's site."""
        return table.only(generator_V, node)

    def youngest(self, generator_V: Tensor) -> tuple[str, float]:
        """Returns the name of what has trained least, and its iterations; infinite if unknown."""
        return "the generator", math.inf

    def lagging(
        self, generator_V: Tensor, slots: Mapping[str, int], classes: Sequence[str], is_young: bool
    ) -> tuple[str, bool]:
        """Words which sites have hardly trained, and tells if their earlier images are made."""
        return "", False

    def odd_sites(self, generator_V: Tensor, slots: Mapping[str, int]) -> list[OddSite] | None:
        """Returns the sites that have taught a generator the opposite of what the others have.

        It returns `None` if the generator cannot tell, or not yet.
        """

    def odd_shards(self, config: RunConfig, data: ShardedImages) -> list[OddSite]:
        """Returns the sites that `odd_sites` would name, from their images and without training."""
        return []

    # Erasing and exporting

    def erase_site(self, generator_V: Tensor, slot: int) -> None:
        """Makes a generator stop sampling a site, and zeroes all that is only that site's."""
        self.sizes(generator_V)[:, slot] = 0

    def erasure(self, *, has_rotated: bool) -> tuple[str, str]:
        """Words what `erase_site` erases, and what stays in the weights; empty if nothing does."""
        return "the site's image counts", (
            "what the averaged weights have learned from its images: whoever holds them can "
            "still make such images, and only training again without the site prevents that"
        )

    def anonymize(self, generator_V: Tensor, digest: Callable[[Tensor], str]) -> None:
        """Removes the sites' order and training times from a generator for an export, in place."""

    def hide_slots(self, generator_V: Tensor, rng: np.random.Generator) -> bool:
        """Moves the sites out of the slots that their names gave, and returns whether it could."""
        return bool(self.model.kind.slots)  # `anonymize` sorts these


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
