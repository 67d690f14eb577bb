"""Describes a generator and its discriminator. `models.py` builds them by name."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Any, Final, Literal, NamedTuple

from p2pgan.config.model_kind import ModelKind, model_kind
from p2pgan.errors import ConfigError
from p2pgan.gan.layers import Linear
from p2pgan.gan.networks import Network
from p2pgan.gan.objective import Objective
from p2pgan.gan.sites.family import Family
from p2pgan.types import Net

NO_DISCRIMINATOR: Final = Network((Linear(1, 1),))
"""Stands for the discriminator of a model that has none."""


class Completion(NamedTuple):
    """Completes a user's model whose shapes depend on its data, and registers the result."""

    from_data: "Callable[[Any], Model]"
    """It takes a learner's real inputs, or a function that runs a task; `None` without data."""
    from_outline: "Callable[[tuple[str, ...]], Model]"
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
    """The shape of a site model's table of groups (`p2pgan.gan.sites`); empty for other models."""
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

    def with_classes(self, classes: int) -> "Model":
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
