"""Whether a generator makes training images again.

Held-out images lie at some distance from their nearest training images. Generated
ones that lie nearer than nearly all of those are copies, or next to it.

Shape letters: K generated images, M test images.
"""

from dataclasses import dataclass
from typing import Final

from torch import Tensor

NEAR: Final = 0.01
"""Share of test images that lie as near to a training image as what is counted here."""

TOO_MANY: Final = 0.05
"""Share of generated images above which it is no chance: three in ten of a generator that has
learned its images by heart, or more, and none of others (`docs/guides/taking-home.md`)."""


@dataclass(frozen=True)
class Copies:
    """What a comparison with training images has found."""

    images: int
    """Number of generated images."""
    near: int
    """Those of them that lie nearer to a training image than 99 % of test images do."""
    training: int
    """Training images that they were compared with."""
    tests: int
    """Test images that say how near is near."""
    threshold: float = 0.0
    """The distance below which an image is near."""

    @classmethod
    def of(cls, generated_K: Tensor, tests_M: Tensor, training: int) -> "Copies":
        """By the distances of generated and of test images to the nearest of `training` images.

        A test image that is a training image too is not held out, and left out while there are
        others: with a few of them the threshold would be 0, and no copy would be found.
        """
        held_out = tests_M[tests_M > 0] if tests_M.any() else tests_M
        threshold = float(held_out.quantile(NEAR))
        near = int((generated_K < threshold).sum())
        return cls(len(generated_K), near, training, len(held_out), threshold)

    @property
    def are_many(self) -> bool:
        """Whether the generator makes training images again. Of few test images even the nearest
        may be far off: of images like them, more than `5 / (tests + 1)` lie nearer in one case of
        `exp(5)`."""
        by_chance = min(5 / (self.tests + 1), 0.9)
        return self.near > max(TOO_MANY, by_chance) * self.images
