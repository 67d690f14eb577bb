"""The verdict on a run: its trend and level in words, and what to try if it has failed."""

import math
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, Literal

import msgspec
import numpy as np

from p2pgan.config.model_kind import model_kind
from p2pgan.config.scorers import OF_SINGLE, has_risen, is_lower, scorer_of
from p2pgan.record.schema import RunOutcome, Shard
from p2pgan.record.scores import Spread

RunStatus = Literal["finished", "stopped", "running", "killed", "silent", "empty"]
"""`finished`: all surviving nodes completed; `stopped`: ended early; `killed`: all have died;
`silent`: the log breaks off, and may be an old copy of one that goes on; `empty`: no records."""

_STATUS_TITLES: Final[Mapping[RunStatus, str]] = {
    "finished": "Finished",
    "stopped": "Interrupted",
    "running": "Still running",
    "killed": "Ended unexpectedly",
    "silent": "No recent records",
    "empty": "No records",
}

Trend = Literal["unknown", "learning", "plateau", "far", "failed", "flat", "worse", "diverged"]
"""`plateau`: FID has fallen and falls no more; `far`: it stays far above that of real images;
`failed`: it has ended very far above; `flat`: it has not fallen."""


NOISE: Final = 0.1
"""The relative difference below which two FIDs count as equal."""


NEAR_REAL: Final = 3
"""A flat FID within this factor of the real images' FID converged before the first score."""


FAR_FROM_REAL: Final = 5
"""A flat FID above this factor of the real images' FID is a poor result. Good runs end near 2."""


STEPS: Final = 10
"""The number of segments of a run whose mean FIDs give its trend."""


VERDICTS: Final[Mapping[Trend, tuple[str, str]]] = {
    "unknown": ("Too early to say", "Too few scores to say"),
    "learning": ("It is learning", "It kept learning"),
    "plateau": ("Learned, now level", "Learned, then level"),
    "far": ("Stalled, far from real images", "Far from real images"),
    "failed": ("It has failed", "It has failed"),
    "flat": ("Not improving", "It did not improve"),
    "worse": ("Getting worse", "It got worse"),
    "diverged": ("It has diverged", "It has diverged"),
}
"""The wording of each trend during the run and after it."""

_FAILED: Final = 10
"""A run that ends beyond this factor of the FID of real images has failed, whatever its trend."""

LEEWAY: Final = {"efficientnet": 1.5, "dinov2": 3, "resnet18": 3}
"""Factors by which the thresholds grow for pretrained scorers, which punish small flaws more."""

_TONES: Final = {
    "learning": "good",
    "plateau": "good",
    "far": "warn",
    "flat": "warn",
    "unknown": "",
}

UNEVEN_SHARE: Final = 0.1
"""Shards are uneven if equalizing them would relabel this share of images, beyond chance."""

UNEVEN_SIZE: Final = 2
"""Shards are also uneven above this ratio of the largest to the smallest."""

SWAP_HINT: Final = "the shards are uneven: try `--set algorithm=gossip-swap`"
FOR_UNEVEN: Final = ("gossip-swap", "gossip-samples", "gossip-sites", "md-gan", "centralised")


class Ranked(msgspec.Struct, frozen=True):
    """A node with its score."""

    id: str
    fid: float


class RunVerdict(msgspec.Struct, frozen=True, kw_only=True):
    """The assessment of a run: its status, its FID trend, and advice if it went badly.

    `RunHistory.verdict` computes it, so that the terminal, report and dashboard all agree.
    """

    standing: RunStatus = "empty"
    trend: Trend = "unknown"
    title: str = ""
    tone: str = ""
    """`good`, `warn`, `bad`, or empty while it is too early to say."""
    detail: str = ""
    """The scores behind the title."""
    remedy: str = ""
    fid: Spread | None = None
    """The latest scores of the nodes that count, as in `summary.json`."""
    ms: Spread | None = None
    margin: float | None = None
    """Half the width of the 95 % interval around the mean FID, if the scores have one."""
    lacks_tests: bool = False
    """Whether the nodes have too few test images for their own scores to mean anything."""
    first_fid: float | None = None
    """The FID from which the trend starts: that before any training, if the log has it."""
    lowest_fid: float | None = None
    real_fid: float | None = None
    best: Ranked | None = None
    worst: Ranked | None = None
    """The worst node. Nodes are ranked by their scores after about equally many iterations. A node
    is the best or the worst only if its score stands apart from all others."""
    unranked: str = ""
    """Why the nodes' scores cannot be ranked, in which case there is no best or worst node."""

    def __str__(self) -> str:
        detail = f" ({self.detail})" if self.detail else ""
        return f"{self.title}{detail}{f'; {self.remedy}' if self.remedy else ''}"


def status_and_title(verdict: RunVerdict, outcome: RunOutcome | None) -> tuple[RunStatus, str]:
    """Returns how a run stands. Its outcome may say that it finished without its stopped nodes."""
    logged = verdict.standing
    if outcome is None:
        return logged, _STATUS_TITLES[logged]
    has_finished = logged == "stopped" and outcome.state == "finished"
    is_useless = outcome.state == "finished" and verdict.trend == "failed"
    title = outcome.state.capitalize() + ", but its generator has failed" * is_useless
    return "finished" if has_finished else logged, title


def trend(
    fids: Sequence[float],
    real_fid: float | None = None,
    *,
    initial: float | None = None,
    margin: float = 0.0,
    is_young: bool = False,
) -> Trend:
    """Classifies a series of FIDs as `learning`, `plateau`, `worse`, `diverged` and so on.

    Args:
        fids: in training order, and about evenly spaced.
        real_fid: the FID of real images, which serves as a baseline.
        initial: the FID before any training. Without it, the first of `fids` stands in.
        margin: the uncertainty of the last FID, which stands for that of the others too.
    """
    if fids and not math.isfinite(fids[-1]):
        return "diverged"
    fids = [fid for fid in fids if math.isfinite(fid)]
    if len(fids) < (2 if initial is None else 1):
        return "unknown"
    first, last = fids[0] if initial is None else initial, fids[-1]
    best = min(first, *fids)
    has_lost_half = last > (min(first, fids[0]) + best) / 2  # of the gain since the first score
    if last > best * (1 + 2 * NOISE) and has_risen(best, last, margin) and has_lost_half:
        return "worse"
    if last > first * (1 - NOISE) or not is_lower(last, margin, first, margin):
        return "plateau" if real_fid and last < NEAR_REAL * real_fid else "flat"
    later = fids[len(fids) // 3 :]
    half = len(later) // 2
    is_level = half > 1 and sum(later[-half:]) > sum(later[:half]) * (1 - NOISE / 2)
    was_level = len(fids) > 1 and last > fids[0] * (1 - NOISE)
    has_stalled = len(fids) > 2 and not is_young and not _has_lately_gained(fids)
    if not (is_level or was_level or has_stalled):
        return "learning"
    return "far" if real_fid and last - margin > FAR_FROM_REAL * real_fid else "plateau"


def trend_text(tendency: Trend, *, is_over: bool, has_sound: bool) -> str:
    """Returns the headline for a run's FID trend, such as "It is learning".

    `is_over` selects the wording for a run that has ended. `has_sound` says that some generator
    still has a finite score, which turns "diverged" into "Partly diverged".
    """
    is_partly = tendency == "diverged" and has_sound
    return "Partly diverged" if is_partly else VERDICTS[tendency][is_over]


def in_steps(curve: Sequence[tuple[int, float]]) -> list[float]:
    """Smooths a curve of (iteration, FID) points into a short list of FIDs.

    The list has the first FID, the mean within each of `STEPS` equal ranges of iterations, and the
    last FID.
    """
    if len(curve) < 2:
        return [fid for _, fid in curve]
    (_, first), *between, (total, last) = curve
    steps: dict[int, list[float]] = {}
    for iterations, fid in between:
        steps.setdefault(iterations * STEPS // max(total, 1), []).append(fid)
    return [first, *(sum(fids) / len(fids) for fids in steps.values()), last]


def judged(
    fids: Sequence[float],
    real_fid: float | None,
    *,
    is_over: bool,
    initial: float | None = None,
    margin: float = 0.0,
    is_young: bool = False,
) -> tuple[Trend, str]:
    """Returns the trend of a series of FIDs, and its rating: `good`, `warn`, `bad` or empty.

    Unlike `trend`, it marks a run that has ended (`is_over`) as `far` or `failed` if its last FID
    is many times `real_fid`, the FID of real images, even if the FID was still falling.
    """
    tendency = trend(fids, real_fid, initial=initial, margin=margin, is_young=is_young)
    ratio = (fids[-1] - margin) / real_fid if fids and real_fid else 0
    if is_over and ratio > _FAILED and tendency not in ("diverged", "unknown"):
        tendency = "failed"
    elif ratio > FAR_FROM_REAL and tendency == "learning":
        return ("far", "warn") if is_over else ("learning", "")
    return tendency, _TONES.get(tendency, "bad")


def remedy(
    fids: Sequence[float],
    settings: Mapping[str, Any],
    shards: Iterable[Shard],
    has_attackers: bool,
    *,
    is_young: bool = False,
) -> str:
    """Returns one line of advice for a run that trained badly, based on the most likely cause."""
    tendency, robust = trend(fids, is_young=is_young), settings.get("robust")
    if has_attackers and isinstance(robust, Mapping) and robust.get("generator") == "mean":
        return "attackers take part: try `gossip` with `--set robust.generator=clipped-gossip`"
    if tendency in ("diverged", "worse"):
        return (
            "try a lower `train.learning_rate`; `p2pgan sample --checkpoint best` uses any earlier "
            "good networks"
        )
    can_swap = minds_skew(str(settings.get("model"))) and scorer_of(settings) not in OF_SINGLE
    if can_swap and settings.get("algorithm") not in FOR_UNEVEN and are_uneven(shards):
        return SWAP_HINT
    length = "--minutes" if settings.get("minutes") else "--iterations"
    if tendency == "unknown" or (tendency == "learning" if is_young else _has_lately_gained(fids)):
        return f"train longer, with more `{length}`"
    if settings.get("defaults") == "plain":
        return "the default settings do better than `defaults=plain`"
    if is_young:  # its scores cannot show yet what more training would gain
        return f"try more `{length}`, another `--model` or another `train.learning_rate`"
    return (
        "the last third of the training has gained little, so try more images, another `--model` "
        "or another `train.learning_rate`"
    )


def asks_for_more(remedy: str) -> bool:
    """Returns whether a `remedy` is a longer training."""
    return "`--iterations`" in remedy or "`--minutes`" in remedy


def _has_lately_gained(fids: Sequence[float]) -> bool:
    """Returns whether a line through the last third of at least two FIDs falls beyond noise.

    It must also end below the FIDs before it, or the run has only recovered from a rise.
    """
    fids = [fid for fid in fids if math.isfinite(fid)]
    count = 1 + round(len(fids) / 3)
    earlier, latest = fids[:-count], fids[-count:]
    change, start = np.polyfit(np.linspace(0, 1, len(latest)), latest, 1)
    return bool(start + change < min([start, *earlier]) * (1 - NOISE / 2))


def are_uneven(shards: Iterable[Shard]) -> bool:
    """Returns whether the nodes' training sets differ much in size or in class proportions.

    All `shards` must list their class counts in the same order.
    """
    shards = list(shards)
    sizes = [shard.images for shard in shards if shard.images and not shard.is_private]
    counts_NC = np.array([shard.classes for shard in shards if shard.classes], dtype=float).clip(0)
    is_sized = max(sizes, default=0) > UNEVEN_SIZE * min(sizes, default=0)
    return is_sized or class_skew(counts_NC) > UNEVEN_SHARE


def mean_course(curves: Iterable[Sequence[tuple[int, float]]]) -> list[float]:
    """Returns the mean of these curves of (iteration, FID) at up to `STEPS` equal intervals.

    The series runs from the first score to the last. A resumed run has scored its beginning more
    often than its end, and a slow node scores less often than a fast one. Each curve is therefore
    interpolated first, so that a third of the series is a third of every node's training.
    """
    finite = [[point for point in curve if math.isfinite(point[1])] for curve in curves]
    if not (finite := [curve for curve in finite if curve]):
        return []
    shares = [_shares_of_training([iterations for iterations, _ in curve]) for curve in finite]
    begin = min(one[0] for one in shares)
    count = min(STEPS, max(*map(len, finite), round(1 / max(begin, 1 / STEPS))))
    grid = np.linspace(begin, 1, count)
    series = [np.interp(grid, at, in_steps(one)) for at, one in zip(shares, finite, strict=True)]
    return [float(fid) for fid in np.mean(series, axis=0)]


def _shares_of_training(iterations: Sequence[int]) -> list[float]:
    """Returns how far a node had trained at each FID that `in_steps` makes of its scores."""
    total = iterations[-1]
    return in_steps([(made, made / total if total else 1.0) for made in iterations])


def minds_skew(model: str | None) -> bool:
    """Returns whether a model is a plain network, which does not keep unlike sites apart."""
    return model_kind(model).family in ("dense", "convolutional")


def class_skew(counts_NC: np.ndarray) -> float:
    """Returns the share of all images that must change their class to make the nodes alike.

    `counts_NC` has each node's images by class. The result is the total variation between each
    node's class mix and the overall mix. As in Cohen's kappa, it is scaled so that a random split
    gives 0, however small the shards. One class at each of ten nodes gives 0.9.
    """
    if not (total := counts_NC.sum()):
        return 0.0
    even_NC = np.outer(counts_NC.sum(1), counts_NC.sum(0)) / total
    chance_NC = np.sqrt(2 / np.pi * even_NC)  # about the mean deviation of a Poisson count
    seen, chance = (one.sum() / (2 * total) for one in (abs(counts_NC - even_NC), chance_NC))
    return float((seen - chance) / max(1 - chance, 0.5))  # tiny shards leave no room to measure


# --------------------------------------------------------------------------------------------------
# Tells whether a GAN has trained long enough for its images and scores to mean anything.

ITERATIONS_MIN: Final = 300
"""The iterations that a GAN needs until its images are recognizable."""


def is_young(settings: Mapping[str, Any], iterations: int) -> bool:
    """Returns whether a run trains a GAN, and so briefly that a level or rising FID is noise."""
    is_fitted = model_kind(str(settings.get("model"))).is_fitted
    return iterations < ITERATIONS_MIN and not is_fitted and scorer_of(settings) not in OF_SINGLE


def too_short(
    minutes: float,
    iterations: float,
    done: int = 0,
    *,
    other_s: float = 0.0,
    is_virtual: bool = False,
) -> list[str]:
    """Returns a warning if the `iterations` that fit into `minutes` are too few for images.

    Args:
        other_s: what the run's start and end take of its time limit, beside these `minutes`.
        is_virtual: whether the time is virtual, so that images of any size take equally long.
    """
    if done + iterations >= ITERATIONS_MIN:
        return []
    enough = math.ceil(minutes * (ITERATIONS_MIN - done) / iterations + other_s / 60)
    warning = (
        f"warning: the time is too short for the {ITERATIONS_MIN} iterations that images need to "
        f"become recognizable; give at least `--minutes {enough}`"
    )
    return [warning if done or is_virtual else f"{warning}, or a smaller `--set size=N`"]
