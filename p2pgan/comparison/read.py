"""Reads the results of a comparison from its run directories, and takes medians over seeds.

In this module, a "figure" is a metric of one run, such as its mean FID over nodes. Times differ
between two runs with the same seed, so only comparisons on a user's images or by time have them.
"""

import math
import re
import statistics
from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import suppress
from itertools import product
from pathlib import Path
from typing import Any, Final, Literal

import msgspec
from msgspec.structs import replace

from p2pgan.comparison.directory import Cell, ComparisonDirectory, Manifest
from p2pgan.config.scorers import LOSS, OF_SINGLE, titles_of
from p2pgan.config.toml import flat, merge, nested
from p2pgan.config.virtual import missed
from p2pgan.data.datasets import DATASETS
from p2pgan.errors import ConfigError, RecordError
from p2pgan.plan.extending import stored_config
from p2pgan.text.wording import count_text
from p2pgan.user_code import label_in

State = Literal["finished", "diverged", "interrupted", "missing"]

FinalRecord = Literal["quality", "scores"]
"""The thorough measurement at the end, or the periodic scores during training."""


def _spread(where: str, title: str) -> dict[str, str]:
    return {f"{where}.mean": title, f"{where}.std": f"sd of {title}"}


OWN_METRIC: Final = "metric"
"""The part of a summary that holds the user's metric."""

SENT, VIRTUAL_S = "traffic.bytes_per_node", "virtual.duration_s"

_SOURCES = {
    "metric.mean": "own metric",
    "metric.together": "own metric of all together",
    **_spread("scores.fid", "FID"),
    **_spread("scores.ms", "MS"),
    "scores.fid.samples": "samples",
    **_spread("quality.fid", "FID"),
    **_spread("quality.ms", "MS"),
    "quality.samples": "samples",
    "quality.precision.mean": "precision",
    "quality.recall.mean": "recall",
    "quality.classes.mean": "classes",
    "quality.class_kl.mean": "class KL",
    "quality.least_share": "least share of a class",
    "quality.nearest.mean": "nearest",
    "together.fid": "FID of all together",
    "together.ms": "MS of all together",
    "quality.together.fid": "FID of all together",
    "quality.together.ms": "MS of all together",
    "recognition.mean": "recognition",
    "recognition.least": "least recognition",
    "recognition.forgotten": "classes forgotten",
    "consensus.g": "consensus G",
    "consensus.d": "consensus D",
    "traffic.messages_per_node": "messages per node",
    "traffic.bytes_per_node": "bytes per node",
    "virtual.duration_s": "virtual seconds",
    "virtual.messages_lost": "messages lost",
    "virtual.survivors": "survivors",
    "final.rounds": "rounds",
    "final.agreed": "nodes that agree",
    **_spread("final.before.scores.fid", "FID"),
    **_spread("final.after.scores.fid", "FID"),
    **_spread("final.before.scores.ms", "MS"),
    **_spread("final.after.scores.ms", "MS"),
    **_spread("final.before.quality.fid", "FID"),
    **_spread("final.after.quality.fid", "FID"),
    **_spread("final.before.quality.ms", "MS"),
    **_spread("final.after.quality.ms", "MS"),
    "real.fid": "FID of real data",
    "real.ms": "MS of real data",
    "real.samples": "samples of real data",
    "quality.real.fid": "FID of real data",
    "quality.real.ms": "MS of real data",
    "quality.real.samples": "samples of real data",
    "quality.real.precision": "precision of real data",
    "quality.real.recall": "recall of real data",
    "quality.real.classes": "classes of real data",
    "quality.real.class_kl": "class KL of real data",
    "quality.real.nearest": "nearest of real data",
    "quality.copies.mean": "copies",
    "quality.together.copies": "copies of all together",
    "quality.real.copies": "copies of real data",
    "quality.copies_limit.mean": "limit of copies",
    "quality.margin.mean": "margin of FID",
    "uncertainty.margin": "margin of FID",
}
"""The title of each metric by its path in `summary.json`, in table order."""

_PRACTICAL = {
    "quality.together.recall": "recall of all together",
    "usefulness.samples": "usefulness",
    "usefulness.together": "usefulness of all together",
    "usefulness.real": "usefulness of real data",
    "iterations": "iterations",
    "speed.processor_s": "processor seconds",
}
"""The further metrics of a comparison on a user's images, or by processor time."""

AGREED = "final.agreed"

TITLES = _SOURCES | _PRACTICAL

OF_GANS = ("real.", "consensus.d")
"""Prefixes of the metrics that only GANs have, and single networks lack."""


class RunResults(msgspec.Struct, frozen=True, kw_only=True):
    """The results of one run."""

    cell: Cell
    state: State
    figures: Mapping[str, float | None] = {}
    """The metrics by their path in the summary; `None` if a value is not finite."""
    settings: Mapping[str, Any] = {}
    """The settings that the summary repeats."""
    measured: int = 0
    """The number of nodes whose quality was measured at the end."""
    made_by: Mapping[str, str] = {}
    """Commit and versions of the code."""
    missed: tuple[str, ...] = ()
    """The entries of its scenario that were due after its end."""
    processor_s: float | None = None

    @property
    def is_whole(self) -> bool:
        """Whether the run completed, even if it diverged."""
        return self.state in ("finished", "diverged")


class OverSeeds(msgspec.Struct, frozen=True, kw_only=True):
    """The median and range of a metric over the seeds in which it is finite."""

    median: float
    min: float
    max: float
    runs: int


def median_of(figures: Iterable[float | None]) -> OverSeeds | None:
    """Returns the median and range of the finite values, or `None` if there is none."""
    values = [value for value in figures if value is not None]
    if not values:
        return None
    return OverSeeds(
        median=statistics.median(values), min=min(values), max=max(values), runs=len(values)
    )


class Arm(msgspec.Struct, frozen=True, kw_only=True):
    """One arm of the experiment: runs that differ in their seed only."""

    algorithm: str
    variant: str = ""
    nodes: int
    vary: Mapping[str, Any]
    rows: tuple[RunResults, ...]

    @property
    def name(self) -> str:
        """The method: the variant, or else the algorithm."""
        return self.variant or self.algorithm

    @property
    def key(self) -> str:
        """A string that identifies the arm."""
        return repr((self.name, self.nodes, sorted(self.vary.items())))

    @property
    def is_default(self) -> bool:
        """Whether the algorithm is the one that a run gets if none is named."""
        return any(row.cell.is_default for row in self.rows)

    @property
    def whole(self) -> list[RunResults]:
        """The runs that completed, including diverged ones."""
        return [row for row in self.rows if row.is_whole]

    @property
    def diverged(self) -> int:
        """The number of runs whose FID or MS is not finite."""
        return sum(row.state == "diverged" for row in self.rows)

    def has(self, state: State) -> bool:
        """Returns whether any run of the arm has this state."""
        return any(row.state == state for row in self.rows)

    def median(self, figure: str) -> OverSeeds | None:
        """Returns a metric's median and range over seeds, or `None` if no run has it."""
        return median_of(row.figures.get(figure) for row in self.whole)


class GridResults(msgspec.Struct, frozen=True, kw_only=True):
    """The results of all runs of a comparison."""

    manifest: Manifest
    rows: tuple[RunResults, ...]

    @property
    def judged(self) -> FinalRecord:
        """Which final scores to report: `quality` if any run has them, otherwise `scores`."""
        measured = any("quality.fid.mean" in row.figures for row in self.rows)
        return "quality" if measured else "scores"

    @property
    def ranked(self) -> str:
        """The path of the metric that ranks the runs, of which the lowest is best."""
        return "metric.mean" if self.manifest.metric else f"{self.judged}.fid.mean"

    @property
    def ranked_title(self) -> str:
        return label_in(self.manifest.metric) or "FID"

    @property
    def judged_by_node(self) -> FinalRecord:
        """Which final scores the logs have for each node. Virtual time logs no `quality`."""
        return "scores" if self.manifest.clock == "virtual" else self.judged

    def samples(self, record: FinalRecord) -> str:
        """Returns what such scores were computed on, as in `1,000 samples`; empty if unknown."""
        return self.counts_of("quality.samples" if record == "quality" else "scores.fid.samples")

    def counts_of(self, path: str) -> str:
        """Returns the runs' numbers of samples at `path` in words; empty if they have none."""
        counts = sorted({row.figures[path] or 0 for row in self.rows if path in row.figures})
        return f"{' or '.join(f'{count:,.0f}' for count in counts)} samples" if counts else ""

    @property
    def real_prefix(self) -> str:
        """The beginning of the paths of the final scores that real images get."""
        return "quality.real." if self.judged == "quality" else "real."

    @property
    def scorer(self) -> str:
        """The name of the scoring method if all runs train a non-GAN network; otherwise empty."""
        scorers = {row.settings.get("scorer") for row in self.rows if row.settings}
        return max(map(str, scorers), default="") if scorers <= {*OF_SINGLE} else ""

    def titled(self, text: str) -> str:
        """Adapts a heading for non-GAN runs, replacing the scores FID and MS with loss and
        accuracy.

        The text is unchanged if all runs train GANs.
        """
        if not any(row.settings.get("scorer") in OF_SINGLE for row in self.rows):
            return text
        titles, also = titles_of(LOSS), "" if self.scorer else "{} or "
        text = re.sub(r"\b(FID|MS)\b", lambda at: also.format(at[0]) + titles[at[0].lower()], text)
        text = text.replace("centralized GAN", "centralized run")
        text = text.replace("consensus G", "consensus") if self.scorer else text
        return re.sub(r"^(## )?(loss|accuracy) ", lambda at: at[0].title(), text, flags=re.M)

    def column(self, path: str) -> str:
        """Returns a metric's dotted name for output; for non-GAN runs, `fid` becomes `loss` and so
        on."""
        titles = {OWN_METRIC: self.ranked_title, **(titles_of(self.scorer) if self.scorer else {})}
        return ".".join(titles.get(name, name) for name in path.split("."))

    @property
    def figures(self) -> list[str]:
        """The dotted names, such as `scores.fid.mean`, of the metrics that at least one run has."""
        return [path for path in TITLES if any(path in row.figures for row in self.rows)]

    @property
    def arms(self) -> list[Arm]:
        """The runs, gathered into arms."""
        arms: dict[tuple[str, int, str], list[RunResults]] = {}
        for row in self.rows:
            key = row.cell.name, row.cell.nodes, repr(sorted(row.cell.vary.items()))
            arms.setdefault(key, []).append(row)
        return [
            Arm(
                algorithm=rows[0].cell.algorithm,
                variant=rows[0].cell.variant,
                nodes=rows[0].cell.nodes,
                vary=rows[0].cell.vary,
                rows=tuple(rows),
            )
            for rows in arms.values()
        ]

    @property
    def mixed(self) -> list[str]:
        """The versions that differ between runs, such as `torch 2.4 (3 runs), 2.5 (1 run)`."""
        whole = [row for row in self.rows if row.is_whole]
        differences = []
        for name in dict.fromkeys(name for row in whole for name in row.made_by):
            counts = Counter(row.made_by.get(name) or "unknown" for row in whole)
            if len(counts) > 1:
                parts = (f"{value} ({count_text(n, 'run')})" for value, n in counts.items())
                differences.append(f"{name} {', '.join(parts)}")
        return differences

    def of(self, combination: Mapping[str, Any]) -> list[Arm]:
        """Returns the arms of runs whose varied settings match the values in `combination`."""
        return [arm for arm in self.arms if fits(arm.vary, combination)]

    def axis(self, name: Literal["name", "algorithm", "nodes", "seed"]) -> list[Any]:
        """Returns the distinct method names, algorithms, node counts or seeds of the runs.

        Numbers are sorted, and names keep their order of first appearance.
        """
        values = list(dict.fromkeys(getattr(cell, name) for cell in self.manifest.cells))
        return values if name in ("name", "algorithm") else sorted(values)

    def values(self, key: str) -> list[Any]:
        """Returns the distinct values of the setting `key` across runs; numbers are sorted."""
        values = [cell.vary[key] for cell in self.manifest.cells if key in cell.vary]
        distinct = list({repr(value): value for value in values}.values())
        numbers = all(isinstance(value, int | float) for value in distinct)
        return sorted(distinct) if numbers else distinct

    def combinations(self, *left_out: str) -> list[dict[str, Any]]:
        """Returns every combination of values of the varied settings, except those in `left_out`.

        The result is `[{}]` if no setting is varied.
        """
        keys = [key for key in self.manifest.vary if key not in left_out and self.values(key)]
        return [
            dict(zip(keys, values, strict=True))
            for values in product(*(self.values(key) for key in keys))
        ]


def fits(vary: Mapping[str, Any], combination: Mapping[str, Any]) -> bool:
    """Returns whether a run's varied settings, `vary`, agree with the values in `combination`.

    A setting that is missing from `vary` does not affect the run, and matches any value.
    """
    return all(vary[key] == value for key, value in combination.items() if key in vary)


def read(directory: ComparisonDirectory) -> GridResults:
    """Reads the results of all runs of a comparison; a run without results is marked `missing`.

    Raises:
        RecordError: if the directory holds no comparison.
    """
    manifest = directory.read()
    paths = TITLES if _is_practical(manifest) else _SOURCES
    rows = tuple(_row(cell, directory, paths, manifest.metric) for cell in manifest.cells)
    variants = {name: _public(tables) for name, tables in manifest.variants.items()}
    public = replace(manifest, base=_public(manifest.base), variants=variants)
    return GridResults(manifest=public, rows=rows)


def _public(tables: Mapping[str, Any]) -> dict[str, Any]:
    return merge(*(nested(key, placeless(key, value)) for key, value in flat(tables).items()))


def placeless(key: str, value: Any) -> Any:
    """Returns a setting without the folders that it names, since tables are passed on."""
    if key in ("dataset", "data", "site.skip"):
        return value.partition(":")[0] if key == "dataset" else "private" if value else value
    if key in ("virtual.speeds", "virtual.sessions") and value.startswith("file:"):
        return f"file:{Path(value.removeprefix('file:')).name}"
    is_path = key in ("overlay", "start_from", "site.labels", "keys") and isinstance(value, str)
    return Path(value).name if is_path else value


def _is_practical(manifest: Manifest) -> bool:
    """Returns whether a comparison is on a user's data, or by processor time."""
    return bool(manifest.minutes) or manifest.base.get("dataset", DATASETS[0]) not in DATASETS


def _row(
    cell: Cell, directory: ComparisonDirectory, paths: Iterable[str], metric: str
) -> RunResults:
    made_by: dict[str, str] = {}
    scenario: Iterable[str] = ()
    try:
        summary = directory.run(cell).read_summary()
    except RecordError:
        return RunResults(cell=cell, state="missing")
    with suppress(ConfigError):  # drawing works without `run.toml`
        made_by = directory.run(cell).made_by()
        if cell.clock == "virtual":
            scenario = stored_config(directory.run(cell)).virtual.scenario
    traffic = summary.get("traffic") or {}
    if "messages" in traffic:
        traffic["messages_per_node"] = traffic["messages"] / max(cell.nodes, 1)
    if summary.get(OWN_METRIC, {}).get("name") != metric:
        summary.pop(OWN_METRIC, None)
    values = flat(summary)
    figures = {path: _finite(values[path]) for path in paths if path in values}
    if summary.get("scorer") in OF_SINGLE:
        absent = (*OF_GANS, *(["scores.ms"] if summary["scorer"] == LOSS else []))
        figures = {path: value for path, value in figures.items() if not path.startswith(absent)}
    if figures.get(AGREED, 0.0) is None:
        del figures[AGREED]  # after averaging, no two nodes are exactly equal
    return RunResults(
        cell=cell,
        state=_state(summary, figures),
        figures=figures,
        measured=len((summary.get("quality") or {}).get("nodes") or ()),
        made_by=made_by,
        processor_s=_finite(values.get("speed.processor_s")),
        missed=missed(scenario, figures.get("virtual.duration_s") or math.inf),
        settings={key: placeless(key, one) for key, one in summary.items() if key in values},
    )


def _state(summary: Mapping[str, Any], figures: Mapping[str, float | None]) -> State:
    if summary.get("interrupted"):
        return "interrupted"
    merits = [f"{kind}.{score}.mean" for kind in ("scores", "quality") for score in ("fid", "ms")]
    return "diverged" if any(figures.get(m, 0.0) is None for m in merits) else "finished"


def _finite(value: object) -> float | None:
    return float(value) if isinstance(value, int | float) and math.isfinite(value) else None
