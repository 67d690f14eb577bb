"""Aggregates scores over nodes: their curve, the last ones, and whether they can be ranked."""

import math
import statistics
from collections.abc import Collection, Container, Iterable, Mapping, Sequence
from operator import attrgetter
from typing import Any, Final, NamedTuple, Self

import msgspec

from p2pgan.config.scorers import Uncertainty, has_risen, is_lower
from p2pgan.files import natural
from p2pgan.record import schema
from p2pgan.record.schema import (
    CheckpointRestored,
    NodeStarted,
    Recognition,
    Record,
    Scores,
    kind_of,
)

# The scores of generators that still exist.
#
# A node that dies loses the training since its checkpoint, and the scores of that training.

_BODIES: Final = (
    schema.CheckpointRestored,
    schema.CheckpointSaved,
    schema.FaultInjected,
    schema.NodeStarted,
    schema.NodeStopped,
)
KINDS: Final = frozenset(kind_of(body) for body in (*_BODIES, schema.Scores, schema.Evaluated))
"""The record kinds that `LatestScores` needs."""


class LatestScores:
    """Tracks each node's latest scores, forgetting those of training that a crash has undone."""

    def __init__(self) -> None:
        self.current: dict[str, schema.Scores] = {}
        """The latest scores of each node, except scores of training that a crash has lost."""
        self._last: dict[str, schema.Scores] = {}
        """The same as `current`, but including crashed nodes."""
        self._saved: dict[str, list[schema.Scores]] = {}
        """The latest scores at each of the two checkpoints that a node keeps, the newest first."""
        self._saved_iterations: dict[str, int] = {}
        self._restored: dict[str, int] = {}
        """Iterations that nodes are about to start from."""
        self._stopped: set[str] = set()

    def add(self, record: Record) -> None:
        if record.kind not in KINDS:
            return
        node, body = record.node, record.body
        match body:
            case schema.Scores():
                self.current[node] = self._last[node] = body
            case schema.CheckpointSaved():
                self._saved_iterations[node] = body.iterations
                if node in self.current:
                    self._saved[node] = [self.current[node], *self._saved.get(node, [])[:1]]
            case schema.CheckpointRestored():
                self._restored[node] = self._saved_iterations[node] = body.iterations
            case schema.NodeStarted():
                self._start(node)
            case schema.NodeStopped():
                self._stopped.add(node)
            case schema.FaultInjected(fault="crash") if node not in self._stopped:
                self.current.pop(node, None)

    def without(self, dead: Collection[str]) -> dict[str, schema.Scores]:
        """Returns each node's latest scores, or its checkpoint's scores if it is in `dead`.

        A dead node without such scores is left out. One that had diverged keeps its non-finite
        scores, since the mean would otherwise look better than the run was.
        """
        valid = {
            node: self._up_to(node, self._saved_iterations.get(node, -1))
            if node in dead and last.fid is not None
            else last
            for node, last in self.current.items()
        }
        return {node: scores for node, scores in valid.items() if scores is not None}

    def of_checkpoint(self, node: str) -> schema.Scores | None:
        """Returns a node's latest scores that are no newer than its checkpoint."""
        return self._up_to(node, self._saved_iterations.get(node, math.inf))

    def _up_to(self, node: str, iterations: float) -> schema.Scores | None:
        known = [self._last.get(node), *self._saved.get(node, [])]
        return next((one for one in known if one and one.iterations <= iterations), None)

    def _start(self, node: str) -> None:
        self._stopped.discard(node)
        kept = self._up_to(node, self._restored.pop(node, -1))
        for known in (self.current, self._last, self._saved):
            known.pop(node, None)
        if kept is not None:
            self.current[node] = self._last[node] = kept
            self._saved[node] = [kept]


HELD_MAX: Final = 100_000
"""The most scores kept individually, so that a restarted node can replace them."""


class Spread(msgspec.Struct, frozen=True, kw_only=True):
    """Statistics of a value over nodes; all NaN if any value is not finite."""

    mean: float
    std: float
    """The population standard deviation."""
    min: float
    max: float


class ScorePoint(msgspec.Struct, frozen=True, kw_only=True):
    """One point of a run's score curve: FID and Inception score (`ms`), aggregated over nodes.

    It covers the nodes that were scored at the same iteration or, in a simulation with a virtual
    clock, at the same moment.
    """

    iterations: int
    """The nodes' iterations; in virtual time, the maximum over nodes."""
    time_s: float | None = None
    """Virtual seconds, if nodes go at their own pace."""
    nodes: int
    samples: int
    fid: Spread
    ms: Spread


class OfAll(NamedTuple):
    """A node's FID against the pooled test images of all nodes that share statistics."""

    fid: float | None
    nodes: int
    """The number of nodes that contributed test images."""
    images: int


class LoggedScore(msgspec.Struct, frozen=True, gc=False):
    """The values of one `scores` log record that are needed to plot scores over time."""

    fid: float | None
    ms: float | None
    samples: int
    iterations: int
    of_all: OfAll | None = None

    @classmethod
    def of(cls, body: schema.Scores) -> Self:
        of_all = None
        if body.nodes_all:
            of_all = OfAll(body.fid_all, body.nodes_all, body.images_all or 0)
        return cls(body.fid, body.ms, body.samples, body.iterations, of_all)


def spread(values: Sequence[float | None]) -> Spread:
    """Returns the mean, standard deviation and extremes of one or more numbers."""
    assert values
    numbers = [value for value in values if value is not None and math.isfinite(value)]
    if len(numbers) < len(values):
        return Spread(mean=math.nan, std=math.nan, min=math.nan, max=math.nan)
    mean = math.fsum(numbers) / len(numbers)
    variance = math.fsum((number - mean) ** 2 for number in numbers) / len(numbers)
    return Spread(mean=mean, std=math.sqrt(variance), min=min(numbers), max=max(numbers))


class ScoreCurve:
    """Groups the nodes' scores by iteration or time, to give their mean and spread over time."""

    def __init__(self) -> None:
        self._held: dict[float, dict[str, LoggedScore]] = {}
        """Individual scores by iterations or virtual time."""
        self._count = 0
        self._points: dict[float, ScorePoint] = {}
        """Aggregated points, whose individual scores are no longer kept."""
        self._last: dict[str, tuple[float, LoggedScore]] = {}

    def add(self, when: float, node: str, body: schema.Scores) -> None:
        """Adds a node's scores at `when`, which is an iteration or a simulated time."""
        score = LoggedScore.of(body)
        if node not in self._last or when >= self._last[node][0]:
            self._last[node] = when, score
        if when in self._points:
            return
        together = self._held.setdefault(when, {})
        self._count += node not in together
        together[node] = score
        if self._count > HELD_MAX and len(self._held) > 1:
            first = min(self._held)
            together = self._held.pop(first)
            self._count -= len(together)
            self._points[first] = point_of(together.values())

    def last(self) -> dict[str, LoggedScore]:
        """Returns the latest score of each node."""
        return {node: score for node, (_, score) in self._last.items()}

    def points(self) -> dict[float, ScorePoint]:
        held = {when: point_of(together.values()) for when, together in self._held.items()}
        return dict(sorted((self._points | held).items()))

    def points_at(
        self, looks: Container[float] | None, last: Collection[LoggedScore]
    ) -> list[ScorePoint]:
        """Returns the score curve as points in order, each with its moment as `time_s`.

        Args:
            looks: the moments whose points are included; `None` for all.
            last: each node's final score. Nodes finish at different times, so these scores are
                combined into one final point.
        """
        points = self.points()
        if not points:
            return []
        end = max(points)
        if last:
            points[end] = point_of(last)
        return [
            msgspec.structs.replace(point, time_s=when)
            for when, point in points.items()
            if looks is None or when in looks or when == end
        ]


def point_of(scores: Collection[LoggedScore]) -> ScorePoint:
    """Returns the mean and range of some nodes' scores."""
    return ScorePoint(
        iterations=max(score.iterations for score in scores),
        nodes=len(scores),
        samples=min(score.samples for score in scores),
        fid=spread([score.fid for score in scores]),
        ms=spread([score.ms for score in scores]),
    )


QUALITY_FIGURES = ("fid", "ms", "precision", "recall", "classes", "class_kl", "nearest", "sure")
"""The fields of a `quality` record that are aggregated over nodes."""

_OPTIONAL_FIGURES: Final = ("copies", "copies_limit", "margin")
"""Further such fields, which not every scorer gives."""


def score_statistics(
    scores: Iterable[tuple[float | None, float | None]], samples: int, of_all: Sequence[OfAll] = ()
) -> dict[str, dict[str, float]]:
    """Returns the mean, deviation and range over nodes of FID and of the Inception score (MS).

    This is the `scores` entry of `summary.json`. It is empty if there are no scores.

    Args:
        scores: FID and MS of each node; `None` counts as not finite.
        samples: the number of generated images behind each score.
        of_all: scores against the pooled test images. If given, the result has `fid_all`.
    """
    pairs = list(scores)
    if not pairs:
        return {}
    columns = {"fid": [fid for fid, _ in pairs], "ms": [ms for _, ms in pairs]}
    if of_all:
        columns["fid_all"] = [score.fid for score in of_all]
    spreads = {
        name: {**msgspec.structs.asdict(spread(values)), "samples": samples}
        for name, values in columns.items()
    }
    if of_all:
        whose = min(of_all, key=attrgetter("nodes"))
        spreads["fid_all"] |= {"nodes": whose.nodes, "images": whose.images}
    return spreads


def quality_statistics(rows: Mapping[str, Mapping[str, Any]]) -> dict[str, Any]:
    """Aggregates the nodes' end-of-run quality metrics for the `quality` entry of `summary.json`.

    `rows` maps each node id to the fields of its `quality` record. All nodes must have been
    measured on the same number of images. The baseline of real images is not included.
    """
    first = next(iter(rows.values()))
    shares = [list(row["histogram"]) for row in rows.values()]
    return {
        "samples": first["samples"],
        "nodes": list(rows),
        "compared": first["compared"],
        "nearest_samples": first["nearest_samples"],
        **{
            name: msgspec.structs.asdict(spread([row.get(name) for row in rows.values()]))
            for name in (*QUALITY_FIGURES, *(name for name in _OPTIONAL_FIGURES if name in first))
        },
        "histogram": [spread(of_class).mean for of_class in zip(*shares, strict=True)],
        "least_share": spread([share for of_node in shares for share in of_node]).min,
    }


def mean_fid(fids: Iterable[float | None]) -> float | None:
    """Returns the mean of the nodes' FIDs, or `None` if `fids` is empty.

    The mean is NaN if any FID is missing or not finite, so that a diverged node is not hidden.
    """
    values = list(fids)
    return spread(values).mean if values else None


# --------------------------------------------------------------------------------------------------
# Measures how well discriminators recognize each class, and which they have forgotten.

FORGOTTEN: Final = 0.25
"""The recognition below which a class counts as forgotten: in three of four comparisons, the
discriminator prefers a generated image to a real one. A good generator gives about 0.5."""

Classes = Sequence[float | None]
"""Recognition per class in [0, 1]; missing without images, or after divergence."""


class Recognitions:
    """Collects, from a log, how well each node's discriminator recognizes each image class.

    Recognition is how often it rates a real image of the class above a generated image.
    """

    def __init__(self) -> None:
        self._seen: dict[str, dict[int, Classes]] = {}
        self._restored: dict[str, int] = {}

    def add(self, record: Record) -> None:
        node, body = record.node, record.body
        match body:
            case Recognition():
                self._seen.setdefault(node, {})[body.iterations] = body.classes
            case CheckpointRestored():
                self._restored[node] = body.iterations
            case NodeStarted():  # training beyond its checkpoint is lost
                seen, saved = self._seen.pop(node, {}), self._restored.pop(node, -1)
                if kept := {made: known for made, known in seen.items() if made <= saved}:
                    self._seen[node] = kept

    @property
    def looks(self) -> dict[int, dict[str, Classes]]:
        """The per-class recognition rates as `{iteration: {node id: rates}}`.

        Nodes may be measured at different iterations. The keys are the iterations of the node with
        the most measurements, and every other measurement is filed under the nearest key.
        """
        nodes = sorted(self._seen, key=natural)
        often = max((self._seen[node] for node in nodes), key=len, default={})
        looks: dict[int, dict[str, Classes]] = {iterations: {} for iterations in sorted(often)}
        for node in nodes:
            for iterations, known in sorted(self._seen[node].items()):
                nearest = min(looks, key=lambda told: abs(told - iterations))
                looks[nearest][node] = known
        return looks

    @property
    def last(self) -> dict[str, Classes]:
        """The most recent per-class recognition rates of each node's discriminator, by node id."""
        return {
            node: self._seen[node][max(self._seen[node])]
            for node in sorted(self._seen, key=natural)
        }


def recognition_statistics(rows: Mapping[str, Classes]) -> dict[str, Any] | None:
    """Summarizes how well the discriminators recognize each image class, for `summary.json`.

    `rows` maps each node id to its recognition rate per class. The result has the mean and the
    minimum of all rates, the fraction of rates below `FORGOTTEN`, and the mean of each class. It is
    `None` if `rows` is empty, and all NaN if a node has diverged.
    """
    if not rows:
        return None
    known = {node: [_number(value) for value in classes] for node, classes in rows.items()}
    if any(all(map(math.isnan, classes)) for classes in known.values()):
        nothing = [math.nan] * max(map(len, known.values()))
        return {"mean": math.nan, "least": math.nan, "forgotten": math.nan, "classes": nothing}
    values = [value for classes in known.values() for value in classes if not math.isnan(value)]
    return {
        "mean": statistics.fmean(values),
        "least": min(values),
        "forgotten": sum(value < FORGOTTEN for value in values) / len(values),
        "classes": [statistics.fmean(of_class) for of_class in zip(*known.values(), strict=True)],
    }


def _number(value: float | None) -> float:
    return math.nan if value is None else value


def stand_apart(scores: Mapping[str, Scores], *, of_all: bool = False) -> tuple[bool, bool]:
    """Returns whether the lowest FID, and the highest, differ from all others beyond chance.

    Scores without an uncertainty, such as losses, are taken as they are.
    """
    rated = []
    for one in scores.values():
        fid, unsure = one.fid_all if of_all else one.fid, one.uncertainty
        if fid is not None and unsure is not None:
            margin = unsure.margin_all if of_all else unsure.margin
            rated.append((fid, math.inf if margin is None else margin))
    if len(rated) < 2:
        return True, True
    rated.sort()
    return (
        all(is_lower(*rated[0], *other) for other in rated[1:]),
        all(is_lower(*other, *rated[-1]) for other in rated[:-1]),
    )


def lack_tests(scores: Collection[Scores]) -> bool:
    """Returns whether none of these scores rests on enough test images to judge a generator."""
    unsure = mean_uncertainty(scores)
    return unsure is not None and unsure.margin is None


def summary_lacks_tests(summary: Mapping[str, Any]) -> bool:
    """Returns whether a `summary.json` rests on too few test images, even if they are pooled."""
    unsure = summary.get("uncertainty")
    return unsure is not None and unsure["margin"] is None and unsure["margin_all"] is None


def mean_uncertainty(scores: Collection[Scores]) -> Uncertainty | None:
    """Returns the uncertainty of the nodes' mean FID, or `None` if a node's scores have none."""
    each = [(one.fid, one.uncertainty) for one in scores if one.uncertainty is not None]
    if not each or len(each) < len(scores):
        return None
    return Uncertainty(
        draws=min(one.draws for _, one in each),
        margin=mean_margin([(fid, one.margin) for fid, one in each]),
        of_tests=mean_margin([(fid, one.of_tests) for fid, one in each]),
        of_samples=_mean(one.of_samples for _, one in each),
        margin_all=_mean(one.margin_all for _, one in each),
    )


def mean_margin(scores: Collection[tuple[float | None, float | None]]) -> float | None:
    """Returns the margin of a mean, given each FID and its margin; `None` if none has one.

    Nodes share their latents and often their test images, so their errors do not average out. An
    FID from too few test images is uncertain by its whole size.
    """
    if all(margin is None for _, margin in scores):
        return None
    return _mean(fid if margin is None else margin for fid, margin in scores)


def plus_minus(margin: float | None, name: str, deviation: float) -> float:
    """Returns what follows `±` after the score `name`, given the `margin` of the run's FID.

    In a run with margins, that sign means nothing else. Others show the `deviation` over the nodes.
    """
    if margin is None:
        return deviation
    return margin if name == "fid" else 0.0


def with_standing(
    best: dict[str, Any] | None, last: Mapping[str, Scores], *, all_sites: bool
) -> dict[str, Any] | None:
    """Adds `is_better` to the summary of the best checkpoint, if the `last` scores have margins.

    It says whether that checkpoint beats the last one of the same node beyond chance.
    """
    if best is None or (own := last.get(best["node"])) is None or own.uncertainty is None:
        return best
    unsure = own.uncertainty
    of_all = all_sites and unsure.margin_all is not None  # as the checkpoints were chosen
    fid, margin = (own.fid_all, unsure.margin_all) if of_all else (own.fid, unsure.margin)
    if fid is None or margin is None:
        return best | {"is_better": False}
    return best | {"is_better": has_risen(best["fid"], fid, margin)}


def initial_fid(scores: Collection[Scores]) -> float | None:
    """Returns the nodes' mean FID before any training, or `None` if the scores do not say."""
    return _mean(one.initial_fid for one in scores)


def _mean(values: Iterable[float | None]) -> float | None:
    known = [value for value in values if value is not None]
    return sum(known) / len(known) if known else None
