"""Parses a model's name into a value that says what the model is and what it can do.

No other module looks inside a model's name. This one needs no PyTorch, so that every layer can ask.
"""

import re
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Final, Literal, NamedTuple, cast

from p2pgan.config.image_form import LABELS_MAX
from p2pgan.errors import ConfigError
from p2pgan.user_code import is_own

Family = Literal["joint", "parts", "projected", "pixel", "mixture", "convolutional", "dense", "own"]
"""`convolutional` and `dense` are the built-in models of a fixed size, and `own` a user's. The
others have a pattern of names."""


class _Traits(NamedTuple):
    """The facts about a family. What it does with tensors is in `gan/family.py`."""

    side_min: int = 0
    """The smallest side in pixels that a name may give; 0 if the family's names give none."""
    slots_max: int = 0
    """The most sites that a name may make room for; 0 if the model holds any number."""
    algorithms: tuple[str, ...] = ()
    """The only algorithms that train the model; empty if its training step alone decides."""
    is_read_only: bool = False
    """Whether stored generators can be used, but none can be trained (`stored/generators.py`)."""
    is_pretrained: bool = False
    is_private: bool = False
    """Whether a site releases noisy statistics once, and so needs no DP-SGD and tells no count."""
    gathers_classes: bool = False
    """Whether a trained generator can get more classes, since no weight depends on them."""
    has_lanes: bool = False
    """Whether one node trains several batches side by side, if it has the cores."""
    has_own_optimizer: bool = False
    """Whether `train.optimizer` does not apply to the generator."""
    has_large_batch: bool = False
    """Whether a long run takes a larger batch than the model's, which may repeat images."""
    has_batch_per_worker: bool = False
    """Whether MD-GAN makes a batch for each worker, and merges gradients of the weights."""
    has_outer_momentum: bool = False
    relays_rows: bool = False
    """Whether nodes pass on every site's row of the table whole, with its clock if they trust."""
    is_paced: bool = False
    """Whether rounds and transfers adapt to the speed of the links."""
    makes_masks: bool = False


_ALONE: Final = ("centralised", "standalone")

TRAITS: Final[dict[Family, _Traits]] = {
    "joint": _Traits(
        8,
        is_pretrained=True,
        gathers_classes=True,
        has_lanes=True,
        has_own_optimizer=True,
        has_large_batch=True,
        has_batch_per_worker=True,
        has_outer_momentum=True,
        relays_rows=True,
        is_paced=True,
        makes_masks=True,
    ),
    "parts": _Traits(8, 16, is_read_only=True),
    "projected": _Traits(8, is_read_only=True),
    "pixel": _Traits(8, is_read_only=True),
    "mixture": _Traits(4, 32, algorithms=("gossip-sites", "gossip", *_ALONE), is_private=True),
    "convolutional": _Traits(),
    "dense": _Traits(),
    "own": _Traits(),
}

SIDE_MAX: Final = 256

SIGNED: Final = "-signed"
"""Ends the name of a classifier that sees pixels in [-1, 1], and not in [0, 1]."""

_NAME: Final = re.compile(
    r"(?P<family>[a-z]+)-(?P<side>[1-9][0-9]{0,2})(?P<gray>-gray)?(?P<deep>-deep)?"
    r"(?:-x(?P<slots>[1-9][0-9]?))?(?:-masks(?P<labels>[1-9][0-9]?))?"
)


@dataclass(frozen=True)
class ModelKind:
    """What a model is. Only the families with a pattern of names have the fields after `family`."""

    family: Family
    side: int = 0
    is_gray: bool = False
    is_deep: bool = False
    """Whether a `parts-` model is one for textured images, which uses three pretrained stages."""
    slots: int = 0
    """How many sites the generator has room for; 0 if it holds any number."""
    mask_labels: int = 0
    """How many labels the masks of a `joint-` model have; 0 if it makes only images."""

    @property
    def name(self) -> str:
        """The name of a model whose family has a pattern of names."""
        marks = ["-gray"] * self.is_gray + ["-deep"] * self.is_deep
        slots = f"-x{self.slots}" if self.slots else ""
        masks = f"-masks{self.mask_labels}" if self.mask_labels else ""
        return f"{self.family}-{self.side}{''.join(marks)}{slots}{masks}"

    @property
    def traits(self) -> _Traits:
        return TRAITS[self.family]

    @property
    def channels(self) -> int:
        return 1 if self.is_gray else 3

    @property
    def slots_max(self) -> int:
        """The most sites that any model of this family holds; 0 if there is no limit."""
        return self.traits.slots_max

    @property
    def is_pretrained(self) -> bool:
        """Whether training needs the pretrained network, which is downloaded once."""
        return self.traits.is_pretrained

    @property
    def is_read_only(self) -> bool:
        return self.traits.is_read_only

    def check_trainable(self) -> None:
        """Raises a `ConfigError` if the model is read only."""
        if self.is_read_only:
            joint = ModelKind("joint", self.side, self.is_gray).name
            raise ConfigError(
                message=f"`{self.family}-` models are read only: their runs can be sampled, "
                "scored, audited, exported and withdrawn from, but not trained",
                at=f"model={self.name}",
                hint=f"start a new run, without `--from` or `--resume`, with `--set model={joint}`",
            )

    @property
    def is_joint(self) -> bool:
        """Whether the generator decodes descriptions of images, which all sites teach it alike."""
        return self.family == "joint"

    @property
    def is_fitted(self) -> bool:
        """Whether the model is fitted once to noisy statistics, instead of being trained."""
        return self.family == "mixture"

    @property
    def is_site_model(self) -> bool:
        """Whether it is a GAN whose generator tells the sites' images apart."""
        return bool(self.side) and not self.is_fitted

    @property
    def has_convolutions(self) -> bool:
        return self.is_site_model or self.family == "convolutional"

    def with_slots(self, slots: int) -> ModelKind:
        """Returns the same model with room for so many sites."""
        return replace(self, slots=slots)

    def in_family(self, family: Family) -> ModelKind:
        """Returns another family's model for the same images."""
        return ModelKind(family, self.side, self.is_gray)


@lru_cache(maxsize=256)
def model_kind(name: str | None) -> ModelKind:
    """Returns what the model with this name is. An unknown name counts as that of a dense model."""
    name = name or ""
    if is_own(name):
        return ModelKind("own")
    match = _NAME.fullmatch(name)
    if match is not None and (family := family_of(name)) is not None:
        side, slots, traits = int(match["side"]), int(match["slots"] or 0), TRAITS[family]
        has_its_slots = 0 < slots <= traits.slots_max if traits.slots_max else not slots
        is_named_well = has_its_slots and (family == "parts" or not match["deep"])
        labels, labels_max = int(match["labels"] or 0), LABELS_MAX * traits.makes_masks
        if is_named_well and labels <= labels_max and traits.side_min <= side <= SIDE_MAX:
            return ModelKind(family, side, bool(match["gray"]), bool(match["deep"]), slots, labels)
    return ModelKind("convolutional" if name.startswith(("cnn-", "res-")) else "dense")


def family_of(name: str) -> Family | None:
    """Returns the family with a pattern of names that `name` begins like, even if it is wrong."""
    family = cast(Family, name.partition("-")[0])
    return family if family in TRAITS and TRAITS[family].side_min else None


def pattern_of(family: Family) -> tuple[str, str]:
    """Returns the pattern of a family's names, and a sentence on the numbers that it takes."""
    traits, deep = TRAITS[family], "[-deep]" if family == "parts" else ""
    limits = f"SIDE is from {traits.side_min} to {SIDE_MAX} pixels"
    if family == "joint":
        return "joint-SIDE[-gray][-masksLABELS]", f"{limits}, and LABELS is at most {LABELS_MAX}"
    if not traits.slots_max:
        return f"{family}-SIDE[-gray]", limits
    limits += f", and SITES is at most {traits.slots_max}"
    return f"{family}-SIDE[-gray]{deep}-xSITES", limits
