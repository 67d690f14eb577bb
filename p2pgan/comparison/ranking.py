"""The sections that open a comparison: the ranking, contests and costs."""

import math
import statistics
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from p2pgan.comparison.cells import (
    aligned_table,
    has_costs,
    median_text,
    metric_text,
    share_text,
    value_text,
)
from p2pgan.comparison.contests import (
    COPIES,
    FALSE_ALARM,
    NEGLIGIBLE,
    Contest,
    Contestant,
    FidGap,
    flaw_of,
    lacks_tests,
    scored_alike,
)
from p2pgan.comparison.costs import FACTORS, Cost, rated_arms
from p2pgan.comparison.curves import Curves
from p2pgan.comparison.pools import ALONE, is_pool, with_pools
from p2pgan.comparison.read import SENT, VIRTUAL_S, Arm, GridResults, median_of
from p2pgan.comparison.tables import REAL, markdown_table, varied_texts
from p2pgan.text.escaping import markdown_code, markdown_text
from p2pgan.text.wording import bytes_text, count_text, figure_text, number_text

_CENTRAL: Final = "centralised"


class _Column(NamedTuple):
    title: str
    path: str
    """The metric of a run; `{}` stands for the kind of its final scores."""
    put: Callable[[float], str]
    real: str = ""
    """The metric of real images; `{}` stands for `quality.` or nothing."""


_FID: Final = _Column("FID", "{}.fid.mean", number_text, "{}real.fid")
_OF_TESTS: Final = (
    _FID,
    _Column("copies", COPIES, share_text, "{}real.copies"),
    _Column("recall", "quality.recall.mean", "{:.2f}".format, "{}real.recall"),
    _Column("usefulness", "usefulness.samples", share_text, "usefulness.real"),
)
"""The columns that need test images."""

_COSTS: Final = (
    _Column("iterations", "iterations", "{:,.0f}".format),
    _Column("processor seconds", "speed.processor_s", figure_text),
    _Column("virtual seconds", VIRTUAL_S, figure_text),
    _Column("sent per node", SENT, bytes_text),
)


def ranking_text(comparison: GridResults) -> str:
    """Returns the ranking of a comparison's GANs in Markdown; empty if it has no costs to show."""
    if not has_costs(comparison) or comparison.scorer:
        return ""
    table = _Ranking(with_pools(comparison))
    notes = "\n".join(f"- {note}" for note in table.notes())
    title = (
        "## Costs" if lacks_tests(comparison) else f"## The lowest {comparison.ranked_title} first"
    )
    return "\n\n".join([title, aligned_table(table.header(), table.rows()), notes])


class _Ranking:
    def __init__(self, comparison: GridResults) -> None:
        self._comparison, self._arms = comparison, comparison.arms
        self._prefix = "quality." if comparison.judged == "quality" else ""
        self._keys = [key for key in comparison.manifest.vary if key != "model"]
        self._has_nodes = len({*comparison.axis("nodes")} - {1}) > 1
        self._is_judged = not lacks_tests(comparison)
        own = _Column(comparison.ranked_title, "metric.mean", number_text)
        columns = (own, *_OF_TESTS, *_COSTS) if self._is_judged else _COSTS
        self._columns = [one for one in columns if self._path(one) in comparison.figures]
        self._ways = sorted(self._arms, key=self._place) if self._is_judged else self._arms

    def header(self) -> list[str]:
        axes = [*["nodes"] * self._has_nodes, *(f"`{key}`" for key in self._keys)]
        return ["way", *axes, "model", *(column.title for column in self._columns)]

    def rows(self) -> list[list[str]]:
        rows = []
        for arm in self._ways:
            axes = [*[str(arm.nodes)] * self._has_nodes, *varied_texts(arm.vary, self._keys)]
            cells = [self._text(arm, column) for column in self._columns]
            name = markdown_text(arm.name) + " (default)" * arm.is_default
            if arm.diverged and not self._is_judged:  # no column of scores says so
                name += f", {arm.diverged} diverged"
            rows.append([name, *axes, _model_of(arm), *cells])
        blank, tested = [""] * (self._has_nodes + len(self._keys)), self._tested_alike()
        for arms in tested:
            models = ", ".join(dict.fromkeys(map(_model_of, arms)))
            cells = [self._real_text(arms, column) for column in self._columns]
            rows.append([REAL, *blank, f"as for {models}" if tested[1:] else "", *cells])
        return rows

    def notes(self) -> Iterator[str]:
        """Yields what a reader needs to know about the columns and rows."""
        comparison, titles = self._comparison, [column.title for column in self._columns]
        scorers = {row.settings["scorer"] for row in comparison.rows if "scorer" in row.settings}
        tests = "the test images of all nodes" if self._prefix else "test images"
        if self._is_judged:
            yield (
                f"FID (lower is better) compares {comparison.samples(comparison.judged)} of a "
                f"node's generator with {tests}, by the features of "
                f"{' or '.join(map(markdown_code, sorted(scorers)))}. "
                "It is the mean over the nodes."
            )
        if self._is_judged and any(flaw_of(arm) == "copies" for arm in self._arms):
            yield "A way that copies its training images comes last, whatever its FID."
        if "recall" in titles:
            yield "Recall is the share of the test images that look like some of the samples."
        if "usefulness" in titles:
            yield (
                "Usefulness is the balanced accuracy, on the test images, of a classifier that "
                "learns from samples alone. A generator that takes no labels has none."
            )
        if "processor seconds" in titles:
            yield "Processor seconds count all nodes' training and exchanges, and no scoring."
        algorithms = comparison.axis("algorithm")
        if ALONE in algorithms:
            yield (
                f"In `{ALONE}`, each node trains alone, so its scores count what it lacks of the "
                'other nodes\' images. For "samples mixed", the nodes then pool equally many '
                "samples each; training together pays off only if it beats that."
            )
        if _CENTRAL in algorithms:
            yield f"In `{_CENTRAL}`, one node has all images."
        if self._tested_alike()[1:]:
            yield (
                "The runs see the test images differently, as models of different image sizes do. "
                f'Judge each against its own row "{REAL}".'
            )
        if self._is_judged and len(comparison.axis("seed")) == 1:
            yield "With one seed, this order may be chance."
        for row in comparison.rows:
            if warnings := row.settings.get("warnings"):
                yield markdown_text(f"{row.cell.run}: {warnings[0]}.".replace("`", ""))

    def _path(self, column: _Column) -> str:
        return column.path.format(self._comparison.judged)

    def _place(self, arm: Arm) -> tuple[bool, bool, float]:
        median = arm.median(self._comparison.ranked)
        return median is None, flaw_of(arm) == "copies", median.median if median else math.inf

    def _text(self, arm: Arm, column: _Column) -> str:
        if column.put is bytes_text and (is_pool(arm) or arm.algorithm == _CENTRAL):
            return "samples" if is_pool(arm) else "all images"
        return metric_text(arm, self._path(column), column.put)

    def _real_text(self, arms: Sequence[Arm], column: _Column) -> str:
        path = column.real.format(self._prefix)
        median = median_of(row.figures.get(path) for arm in arms for row in arm.whole)
        return "" if median is None else median_text(median, column.put)

    def _tested_alike(self) -> list[list[Arm]]:
        """Divides the arms by the FID of real images, which scorer and test set decide."""
        path = _FID.real.format(self._prefix)
        scored = (arm for arm in self._arms if self._is_judged and arm.median(path))
        return scored_alike(scored, self._comparison)


def _model_of(arm: Arm) -> str:
    cell = arm.rows[0].cell
    names = (row.settings.get("model") for row in arm.rows)
    planned = cell.vary.get("model") or cell.defaults.get("model", "")
    return markdown_text(next(filter(None, names), planned))


_FLAWS = {"copies": "cannot win: it copies", "diverged": "cannot win: it diverged"}


def contests_text(comparison: GridResults, contests: Sequence[Contest]) -> str:
    """Returns a sentence and a table for each contest; empty if there is none."""
    if not contests:
        return ""
    parts = ["## Which differences are beyond chance"]
    if not any(_has_spread(one) or any(e.flaw for e in one.entries) for one in contests):
        contests = contests[:1]  # with one seed, all would say the same
    for contest in contests:
        if contests[1:] and contest.among:
            parts.append(_heading(contest))
        parts.append(_sentence(contest))
        if _has_spread(contest):
            parts.append(_table(comparison, contest))
    return "\n\n".join(filter(None, [*parts, " ".join(_notes(comparison, contests))]))


def _has_spread(contest: Contest) -> bool:
    return any(one.gap and one.gap.seeds > 1 for one in contest.entries)


def _heading(contest: Contest) -> str:
    return "### " + ", ".join(f"{key} {value_text(value)}" for key, value in contest.among.items())


def _sentence(contest: Contest) -> str:
    leader, *others = contest.entries
    name = markdown_code(leader.name)
    undecided = [one for one in others if not (one.flaw or (one.gap and one.gap.low > 0))]
    if leader.flaw:
        return "There is no winner, because each one copies its training images or has diverged."
    if all(one.flaw for one in others):
        words = f"Only {name} neither copies its training images nor has diverged."
    elif contest.winner:
        words = f"**{name} wins.**"
    elif all(one.gap and one.gap.seeds == 1 for one in undecided):
        words = (
            "There is no winner: one seed cannot tell a difference from chance. Try `--seeds 3`."
        )
    else:
        words = f"There is no winner: the seeds cannot tell {name} from {_names(undecided, 'or')}."
    copying = [one for one in others if one.flaw == "copies"]
    return words + (f" Training images are copied by {_names(copying, 'and')}." if copying else "")


def _names(entries: Sequence[Contestant], word: str) -> str:
    *first, last = (markdown_code(one.name) for one in entries)
    return f"{', '.join(first)} {word} {last}" if first else last


def _table(comparison: GridResults, contest: Contest) -> str:
    has_copies = COPIES in comparison.figures
    rows = [
        [
            markdown_text(one.name),
            metric_text(one.arm, comparison.ranked),
            *[metric_text(one.arm, COPIES)] * has_copies,
            _gap_text(one.gap) if one.gap else "",
            _verdict(one) if place else _FLAWS.get(one.flaw, ""),
        ]
        for place, one in enumerate(contest.entries)
    ]
    return aligned_table(
        [
            "",
            comparison.ranked_title,
            *["copies"] * has_copies,
            "above the first, by seed",
            "verdict",
        ],
        rows,
    )


def _gap_text(gap: FidGap) -> str:
    decimals = 1 if abs(gap.mean) < 0.01 else 0
    mean, low, high = (
        f"{one:+,.{decimals}%}" if gap.is_relative else number_text(one)
        for one in (gap.mean, gap.low, gap.high)
    )
    return f"{mean} ({low} to {high})" if gap.seeds > 1 else mean


def _verdict(entry: Contestant) -> str:
    gap = entry.gap
    if entry.flaw or gap is None:
        return _FLAWS.get(entry.flaw, "no seed in common")
    if gap.is_real:
        return "worse" if gap.mean > 0 else "better on the common seeds"
    if gap.more_seeds is None:
        return f"equal within {NEGLIGIBLE:.0%}"
    return f"undecided; try {count_text(gap.more_seeds, 'more seed')}"


def _notes(comparison: GridResults, contests: Sequence[Contest]) -> Iterator[str]:
    if any(map(_has_spread, contests)):
        yield (
            f"Runs are paired by seed. The intervals of a table hold together with "
            f"{1 - FALSE_ALARM:.0%} confidence, for these test images."
        )
    if COPIES in comparison.figures:
        yield "A copy is a sample nearer to a training image than 99% of the test images are."
    elif not comparison.scorer:
        yield "Copies of training images were not measured; `score.final_samples` does that."


NEVER = "not reached"


def costs_text(comparison: GridResults, curves: Curves) -> str:
    """Returns a Markdown table of the bytes and iterations each method needs to reach a target FID.

    The targets are relative to the centralized baseline, so the text is empty without such a run.
    """
    rated = list(rated_arms(comparison, curves))
    if not rated:
        return ""
    keys = comparison.manifest.vary
    header = ["", "nodes", *(f"`{key}`" for key in keys)]
    for factor in FACTORS:
        header += [f"bytes per node until {factor:g} times", "iterations"]
    rows = [
        [
            markdown_text(arm.name),
            str(arm.nodes),
            *varied_texts(arm.vary, keys),
            *_cells(costs),
        ]
        for arm, _, costs in rated
    ]
    goals = " or ".join(dict.fromkeys(number_text(goal) for _, goal, _ in rated))
    explanation = (
        f"The cost until the nodes' mean FID first reaches the given multiple of {goals}, the"
        " last FID of the centralized GAN. These are the scores during training, which may use"
        " fewer samples than the ranking."
    )
    title = "## Bytes until as good as a centralized GAN"
    return "\n\n".join((title, explanation, markdown_table(header, rows)))


def _cells(costs: Iterable[Cost]) -> Iterator[str]:
    for cost in costs:
        yield _over_runs(cost.bytes_per_node, cost.runs, bytes_text)
        yield _over_runs(cost.iterations, cost.runs, lambda value: f"{value:,.0f}")


def _over_runs(values: Sequence[float], runs: int, put: Callable[[float], str]) -> str:
    """Formats the median and range over runs. A run that missed the target counts as infinite."""
    never = runs - len(values)
    median = statistics.median_high([*values, *[math.inf] * never])
    reached = f"{len(values)} of {runs} seeds"
    if math.isinf(median):
        return f"{NEVER} ({reached} did)" if values else NEVER
    low, high = put(min(values)), put(max(values))
    spread = "" if low == high else f" ({low} to {high})"
    return f"{put(median)}{spread}{f', {reached}' if never else ''}"
