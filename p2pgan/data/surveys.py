"""What the defaults need to know of a site's images: their typical shape, and their classes."""

from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import accumulate
from typing import Final, NamedTuple

from p2pgan.config.image_form import SQUARE
from p2pgan.text.wording import names_text

CLASSES_MAX: Final = 50
CLASS_IMAGES_MIN: Final = 20
"""Limits for using classes unasked. More subfolders, or smaller ones on average, are more likely
patients or days."""


FEW_COLORED: Final = 0.125
"""Color in at most this share of all files does not make a color run, which would tint the rest."""


class Survey(NamedTuple):
    """The typical shape and the class counts of some images."""

    shape: tuple[int, int, int]
    """The median `(C, H, W)`, with the channels that a model needs for them."""
    labels: Counter[str]
    """Images by class; empty without classes."""
    images: int = 0
    aspect: str = SQUARE
    units: str | None = None
    """The values of `site.aspect` and `site.units` that suit them."""
    color_share: float = 0.0
    mask_marks: frozenset[str] = frozenset()
    """What their masks hold, as the marks of `mask_survey.py`."""

    def _in_form_of(self, other: Survey) -> Survey:
        return self._replace(shape=other.shape, aspect=other.aspect, units=other.units)


def why_no_classes(sites: Mapping[str, Counter[str]]) -> str:
    """Returns why a run does not use these sites' classes unasked, or "" if it does.

    It is enough that the best sites' classes are large, whatever the others add.
    """
    labels = sum(sites.values(), Counter[str]())
    if not labels:
        return "the images have no usable labels"
    if bare := [name for name, own in sites.items() if not own]:
        return f"the images of {names_text(bare, 3)} have no labels"
    if len(labels) == 1:
        return "there is only one"
    if len(labels) > CLASSES_MAX:
        return f"there are more than {CLASSES_MAX}"
    best = sorted(sites.values(), key=lambda own: own.total() / len(own), reverse=True)
    judged = [own for own in (*best, *accumulate(best)) if len(own) > 1]
    if all(own.total() < CLASS_IMAGES_MIN * len(own) for own in judged):
        return f"they have fewer than {CLASS_IMAGES_MIN} images on average"
    return ""


def is_color_run(sites: Sequence[tuple[int, float]]) -> bool:
    """Returns whether sites, each with its number of files and their share in color, need color."""
    colored, total = sum(count * share for count, share in sites), sum(n for n, _ in sites)
    return colored > FEW_COLORED * total or any(share > 0.5 for _, share in sites)
