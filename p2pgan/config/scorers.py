"""The scorers that measure a run's generators, the names of their metrics, and their margins."""

import math
from collections.abc import Mapping, Sequence
from typing import Any, Final, Literal, NamedTuple

import msgspec

from p2pgan.text.escaping import printable

TRAINED: Final = ("digits", "mnist", "cifar10")
"""Data sets that have a trained scorer of the same name."""

INCEPTION: Final = "inception"

RANDOM: Final = "random"
"""An untrained network: for images that no scorer was trained on."""

RESNET: Final = "resnet18"
"""A small network pretrained on photographs: also for images without a trained scorer."""

DINO: Final = "dinov2"
"""The first blocks of the pretrained network in which the second critic judges samples."""

EFFICIENTNET: Final = "efficientnet"
"""A pretrained network that training never sees. New runs score a user's images with it."""

LOSS: Final = "loss"
ACCURACY: Final = "loss and accuracy"

OF_SINGLE: Final = (LOSS, ACCURACY)
"""The scorers of a single (non-GAN) network. Its loss is held in `fid`, its accuracy in `ms`."""

WITHOUT_CLASSES: Final = (RANDOM, RESNET, DINO, EFFICIENTNET, LOSS)
"""Scorers that do not classify images, so that MS is always 1 and meaningless."""

SCORERS: Final = (*TRAINED, INCEPTION, RANDOM, RESNET, DINO, EFFICIENTNET)


def usual_scorer(dataset: str) -> str:
    """Returns the name of the default feature network for computing FID on a data set.

    A built-in data set has a trained classifier of the same name. Others get `random`, an untrained
    network.

    Args:
        dataset: the value of the setting `dataset`, such as `mnist` or `folder:PATH`.
    """
    name = dataset.partition(":")[0]
    return name if name in TRAINED else RANDOM


def scorer_of(settings: Mapping[str, Any]) -> str:
    """Returns the name of the feature network that a run was scored with, or "" if unknown.

    `settings` come from the run's log and may be malformed.
    """
    score, dataset = settings.get("score"), settings.get("dataset")
    named = score.get("scorer") if isinstance(score, Mapping) else None
    if isinstance(named, str):
        return named
    return usual_scorer(dataset) if isinstance(dataset, str) else ""


class Metric(NamedTuple):
    """How a score is displayed: its title, whether lower or higher is better, and its format."""

    key: str
    """The name of the metric's field in records and summaries."""
    title: str
    direction: Literal["lower", "higher", ""] = ""
    """Which values are better."""
    format: str = ".2f"

    @property
    def better(self) -> str:
        """The direction in words, such as `lower is better`."""
        return self.direction and f"{self.direction} is better"

    @property
    def label(self) -> str:
        """The title and which values are better, such as `FID (lower is better)`."""
        return f"{self.title} ({self.better})" if self.direction else self.title


DISTANCE: Final = "distance"
"""The scorer of stand-in models, which reports the distance to the optimum instead of FID."""

_OF_GANS: Final = (Metric("fid", "FID", "lower"), Metric("ms", "MS", "higher"))
_OF_SINGLE: Final = (
    Metric("fid", "loss", "lower", "#.3g"),
    Metric("ms", "accuracy", "higher", ".3f"),
)


def metrics_of(scorer: str) -> dict[str, Metric]:
    """Returns how to display each score that `scorer` yields, by field name (`fid`, `ms`).

    `ms`, the Inception score or accuracy, is left out if the scorer does not classify.
    """
    both = _OF_SINGLE if scorer in OF_SINGLE else _OF_GANS
    return {one.key: one for one in both[: 1 if scorer in (*WITHOUT_CLASSES, DISTANCE) else 2]}


def networks_of(scorer: str) -> dict[str, str]:
    """Returns display names for a run's networks, by their key in log records (`g`, `d`).

    `scorer` tells whether the run trains a GAN or a single network.
    """
    return {"g": "network"} if scorer in OF_SINGLE else {"g": "generators", "d": "discriminators"}


def samples_of(scorer: str) -> str:
    """Returns what scores are computed on: "samples" for a GAN, else "test examples"."""
    return "test examples" if scorer in OF_SINGLE else "samples"


def titles_of(scorer: str) -> dict[str, str]:
    """Returns the titles of the fields `fid` and `ms`: FID and MS, or loss and accuracy.

    The latter apply if `scorer` is that of a non-GAN network.
    """
    return {one.key: one.title for one in (_OF_SINGLE if scorer in OF_SINGLE else _OF_GANS)}


def worded(document: Any, scorer: str | None = None, *, back: bool = False) -> Any:
    """Returns JSON-like data with the keys `fid` and `ms` renamed to `loss` and `accuracy`.

    This applies only if `scorer`, by default the entry `scorer` of `document`, is that of a non-GAN
    network. `back` renames in the other direction. A task's own `metrics` keep their names.
    """
    if scorer is None:
        scorer = document.get("scorer", "") if isinstance(document, dict) else ""
    if scorer not in OF_SINGLE or not isinstance(document, dict | list):
        return document
    if isinstance(document, list):
        return [worded(part, scorer, back=back) for part in document]
    names = {title: key for key, title in titles_of(LOSS).items()} if back else titles_of(LOSS)
    return {
        names.get(key, key): part if key == "metrics" else worded(part, scorer, back=back)
        for key, part in document.items()
    }


def main_metric(metrics: Mapping[str, object] | None) -> str:
    """Returns which metric ranks a task without images: `loss`, or else its first."""
    return next(iter(metrics)) if metrics and LOSS not in metrics else LOSS


def shown_metrics(scorer: str, metrics: Mapping[str, object] | None) -> dict[str, Metric]:
    """Like `metrics_of`, but the main score has its name among a task's own `metrics`."""
    shown = metrics_of(scorer)
    if scorer in OF_SINGLE:
        shown["fid"] = shown["fid"]._replace(title=printable(main_metric(metrics)))
    return shown


def own_title(scorer: str, metrics: Mapping[str, object] | None) -> str:
    """Returns a task's own name for the main score, or an empty string if it has none."""
    return shown_metrics(scorer, metrics)["fid"].title if metrics else ""


TESTS_MIN: Final = 20
"""The fewest test images with which an FID gets a margin. Fewer cannot judge a generator."""

PATIENTS_MIN: Final = 3
"""The fewest patients that those images must come from, where patients are known."""

FEW_TESTS: Final = (
    f"too few test images to judge a generator, which takes {TESTS_MIN} "
    f"(of {PATIENTS_MIN} or more patients, where those are known)"
)


class Uncertainty(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """How far chance may have moved an FID. A margin is half the width of a 95 % interval."""

    draws: int
    """The number of sets of samples whose scores were averaged."""
    margin: float | None = None
    """The margin from both sources; `None` if there are too few test images."""
    of_samples: float | None = None
    """The margin for other samples, with the same test images."""
    of_tests: float | None = None
    """The margin for other test images of the same kind, with the same samples."""
    margin_all: float | None = None
    """The margin of the FID against the pooled statistics of all nodes."""


NUMBERS: Final = len(Uncertainty.__struct_fields__)
"""The length of the result of `as_numbers`."""


def as_numbers(uncertainty: Uncertainty | None) -> list[float]:
    """Flattens an uncertainty to send it between processes. NaN stands for `None`."""
    values = msgspec.structs.astuple(uncertainty) if uncertainty else [None] * NUMBERS
    return [math.nan if value is None else value for value in values]


def of_numbers(numbers: Sequence[float]) -> Uncertainty | None:
    """Rebuilds an uncertainty from the result of `as_numbers`."""
    draws, *margins = (None if math.isnan(number) else number for number in numbers)
    if draws is None:
        return None
    names = Uncertainty.__struct_fields__[1:]
    return Uncertainty(draws=int(draws), **dict(zip(names, margins, strict=True)))


def is_lower(fid: float, margin: float, other: float, other_margin: float) -> bool:
    """Returns whether an FID is lower than another beyond chance: their intervals do not meet."""
    return fid + margin < other - other_margin


def has_risen(earlier: float, last: float, margin: float) -> bool:
    """Applies `is_lower` where only the `last` FID's margin is known. Margins grow with the FID."""
    return is_lower(earlier, margin * earlier / last if last > 0 else margin, last, margin)
