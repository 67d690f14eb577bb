"""The numbers of the `joint-` step that differ between models with and without masks."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.images.joint.losses import WEIGHTS


@dataclass(frozen=True, kw_only=True)
class LossRecipe:
    """How a site weighs the generator's losses, and how it makes up and shows its batches."""

    weights: Mapping[str, float]
    """The weight of each loss that applies."""
    orientations: tuple[int, ...]
    """The frozen network sees each batch in one of these, drawn at random (`views.View`).

    A pattern that fools that network in one orientation seldom does so in all. Upright is the most
    frequent, since the discriminator could otherwise not notice that samples lie on their side."""
    unpaired_max: float
    """The greatest share of unpaired images in a batch, unless the site is small."""
    has_decay: bool = False
    """Whether weights that ignore the description decay (`descent.Decay`)."""
    judges_masks: bool = False
    """Whether the discriminator's heads see each image with its mask."""


BASIC: Final = LossRecipe(weights=WEIGHTS, orientations=(0, 0, *range(8)), unpaired_max=2 / 3)
"""The recipe without masks, and of MD-GAN."""

MASKED: Final = LossRecipe(
    weights={
        **WEIGHTS,
        "fooling": 5.0,
        # Noise satisfies these two as well as true detail does, so they must not prevail.
        "roughness": 1.0,
        "spectrum": 1.0,
        "template": 5.0,  # the decoder's maps differ from image to image before the warp
    },
    orientations=(0, 0, 0, 1, 2, 3),  # a mirror would hide that all samples lean to one side
    unpaired_max=0.4,
    has_decay=True,
    judges_masks=True,
)
"""The recipe with masks. Without them it gains in short runs, but not in long ones."""


def recipe_of(config: RunConfig) -> LossRecipe:
    has_masks = model_kind(config.model).mask_labels
    return MASKED if has_masks and config.algorithm != "md-gan" else BASIC
