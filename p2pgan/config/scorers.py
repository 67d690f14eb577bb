"""Which scorer measures a run's generators.

Nodes compare and add up features, so the choice follows from the shared configuration alone, never
from what a machine has installed. The default for unknown images is `random`, which every machine
has.
"""

from collections.abc import Mapping
from typing import Any, Final, Literal, NamedTuple

TRAINED: Final = ("digits", "mnist", "cifar10")
"""Data sets with a scorer of their own, which has their name."""

INCEPTION: Final = "inception"

RANDOM: Final = "random"
"""An untrained network: for images that no scorer was trained on."""

RESNET: Final = "resnet18"
"""A small network trained on photographs, for the same images."""

DINO: Final = "dinov2"
"""A pretrained network that no discriminator uses: what a new run scores own images with."""

LOSS: Final = "loss"
ACCURACY: Final = "loss and accuracy"

OF_SINGLE: Final = (LOSS, ACCURACY)
"""What a single network is scored by. In memory its loss is `fid`, and its accuracy `ms`."""

WITHOUT_CLASSES: Final = (RANDOM, RESNET, DINO, LOSS)
"""Scorers that sort images into no classes: MS is always 1, and says nothing."""

SCORERS: Final = (*TRAINED, INCEPTION, RANDOM, RESNET, DINO)


def usual_scorer(dataset: str) -> str:
    """The scorer of a data set when none is named: its own, or else `random`.

    Args:
        dataset: as in the configuration; a path in it does not matter.
    """
    name = dataset.partition(":")[0]
    return name if name in TRAINED else RANDOM


def scorer_of(settings: Mapping[str, Any]) -> str:
    """The scorer in the untrusted settings of a log; empty if they do not say."""
    score, dataset = settings.get("score"), settings.get("dataset")
    named = score.get("scorer") if isinstance(score, Mapping) else None
    if isinstance(named, str):
        return named
    return usual_scorer(dataset) if isinstance(dataset, str) else ""


class Metric(NamedTuple):
    """A score as every view shows it."""

    key: str
    """Its field in records and summaries."""
    title: str
    direction: Literal["lower", "higher", ""] = ""
    """Which values are better."""
    format: str = ".2f"

    @property
    def better(self) -> str:
        """Such as `lower is better`."""
        return self.direction and f"{self.direction} is better"

    @property
    def label(self) -> str:
        """The title with the direction."""
        return f"{self.title} ({self.better})" if self.direction else self.title


DISTANCE: Final = "distance"
"""The scorer of stand-ins: a node's distance from the common optimum, in place of FID."""

_OF_GANS: Final = (Metric("fid", "FID", "lower"), Metric("ms", "MS", "higher"))
_OF_SINGLE: Final = (
    Metric("fid", "loss", "lower", "#.3g"),
    Metric("ms", "accuracy", "higher", ".3f"),
)


def metrics_of(scorer: str) -> dict[str, Metric]:
    """Returns the scores that mean something with this scorer, by key."""
    both = _OF_SINGLE if scorer in OF_SINGLE else _OF_GANS
    return {one.key: one for one in both[: 1 if scorer in (*WITHOUT_CLASSES, DISTANCE) else 2]}


def networks_of(scorer: str) -> dict[str, str]:
    """Returns the names of the networks that a run trains, by their letter in records."""
    return {"g": "network"} if scorer in OF_SINGLE else {"g": "generators", "d": "discriminators"}


def samples_of(scorer: str) -> str:
    """Returns what a score is taken on."""
    return "test examples" if scorer in OF_SINGLE else "samples"


def titles_of(scorer: str) -> dict[str, str]:
    """What people read for `fid` and `ms`."""
    return {one.key: one.title for one in (_OF_SINGLE if scorer in OF_SINGLE else _OF_GANS)}


def worded(document: Any, scorer: str | None = None, *, back: bool = False) -> Any:
    """A document with a single network's `fid` and `ms` under their real names, or `back`.

    By default the document names its `scorer`; one of a GAN stays as it is.
    """
    if scorer is None:
        scorer = document.get("scorer", "") if isinstance(document, dict) else ""
    if scorer not in OF_SINGLE or not isinstance(document, dict | list):
        return document
    if isinstance(document, list):
        return [worded(part, scorer, back=back) for part in document]
    names = {title: key for key, title in titles_of(LOSS).items()} if back else titles_of(LOSS)
    return {names.get(key, key): worded(part, scorer, back=back) for key, part in document.items()}
