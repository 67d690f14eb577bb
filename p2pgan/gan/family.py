"""The interface through which all other code reaches a family of models: `Model.family`.

What needs no tensors is not here but among the family's traits, in `config/model_kind.py`.

Shape letters: V values of the generator, D values of the discriminator, K classes, S slots,
J clusters.
"""

import math
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from functools import cache
from typing import TYPE_CHECKING, NamedTuple, cast

import numpy as np
import torch
from torch import Tensor

from p2pgan.config.model_kind import ModelKind
from p2pgan.config.run import RunConfig
from p2pgan.gan.size_table import Merger, SizeTable

if TYPE_CHECKING:
    from p2pgan.gan.cohort import Cohort
    from p2pgan.gan.model import Model
    from p2pgan.gan.modules.layer import ModuleLayer, ModuleNetwork
    from p2pgan.gan.tasks import Task


class SiteImages(NamedTuple):
    """The uint8 images and their labels, and each node's indices into them."""

    images: np.ndarray
    labels: np.ndarray
    shards: Mapping[str, np.ndarray]
    patients: np.ndarray | None = None
    """The patient of each image, if the data says so."""
    masks: np.ndarray | None = None
    """The label number of each pixel, `(images, H, W)`, in a run with masks."""


class Setup(NamedTuple):
    """What a family needs to know of a run in order to train some of its nodes."""

    config: RunConfig
    data: SiteImages
    table: SizeTable
    device: torch.device
    given: Tensor | None
    """The generator of the checkpoint that the run starts from."""
    is_secret: bool
    """Whether privacy noise must not follow from the run's seed."""


class Finding(NamedTuple):
    """How one site's images contradict those of most sites that they can be compared with."""

    site: str
    others: list[str]
    looks: dict[int, int]
    """For some of its classes, the class that they look like elsewhere. It is empty if the site's
    images are negatives."""


class Family:
    """What a model does in its family's own way. The defaults suit a generator that is averaged.

    The methods that concern sites are only for a generator that ends in a table (`Model.sites`).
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

    @property
    def layer(self) -> ModuleLayer:
        """The generator's layout and module. The module's own weights are not used."""
        return cast("ModuleNetwork", self.model.generator).layers[0]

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

    def task(self, setup: Setup) -> Task | None:
        """Returns the task that trains the nodes of `setup`; `None` for the standard GAN step."""
        self.model.kind.check_trainable()
        return None

    def skip_warm_up(self, cohort: Cohort) -> None:
        """Marks the warm-up of a new cohort as done, for trials that measure the step after it."""

    def skip_start(self, cohort: Cohort) -> None:
        """Makes the next iterations of a new cohort take as long as later ones, to time them."""
        self.skip_warm_up(cohort)

    def skip_to_peak(self, config: RunConfig, cohort: Cohort) -> None:
        """Makes the next iteration of a new cohort need as much memory as any later one."""
        self.skip_start(cohort)

    def slowdown(self, setup: Setup, generator_V: Tensor) -> tuple[int, float]:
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

    def odd_sites(self, generator_V: Tensor, slots: Mapping[str, int]) -> list[Finding] | None:
        """Returns the sites that have taught a generator the opposite of what the others have.

        It returns `None` if the generator cannot tell, or not yet.
        """

    def odd_shards(self, config: RunConfig, data: SiteImages) -> list[Finding]:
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
