"""The table that says which way of training is best for a user's images, and what each costs."""

import math
from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple

from p2pgan.comparison.cells import aligned_table, has_costs, median_text, metric_text, share_text
from p2pgan.comparison.contests import COPIES, flaw_of, lacks_tests, scored_alike
from p2pgan.comparison.pooling import ALONE, is_pool, with_pools
from p2pgan.comparison.read import GridResults, Group, median_of
from p2pgan.comparison.tables import REAL, varied_texts
from p2pgan.text.escaping import markdown_code, markdown_text
from p2pgan.text.wording import bytes_text, figure_text, number_text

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
    _Column("sent per node", "traffic.bytes_per_node", bytes_text),
)


def ranking_text(comparison: GridResults) -> str:
    """Returns the ranking of a comparison's GANs in Markdown; empty if it has no costs to show."""
    if not has_costs(comparison) or comparison.scorer:
        return ""
    table = _Ranking(with_pools(comparison))
    notes = "\n".join(f"- {note}" for note in table.notes())
    title = "## Costs" if lacks_tests(comparison) else "## The lowest FID first"
    return "\n\n".join([title, aligned_table(table.header(), table.rows()), notes])


class _Ranking:
    def __init__(self, comparison: GridResults) -> None:
        self._comparison, self._groups = comparison, comparison.groups
        self._prefix = "quality." if comparison.judged == "quality" else ""
        self._keys = [key for key in comparison.manifest.vary if key != "model"]
        self._has_nodes = len({*comparison.axis("nodes")} - {1}) > 1
        self._is_judged = not lacks_tests(comparison)
        columns = (*_OF_TESTS, *_COSTS) if self._is_judged else _COSTS
        self._columns = [one for one in columns if self._path(one) in comparison.figures]
        self._ways = sorted(self._groups, key=self._place) if self._is_judged else self._groups

    def header(self) -> list[str]:
        axes = [*["nodes"] * self._has_nodes, *(f"`{key}`" for key in self._keys)]
        return ["way", *axes, "model", *(column.title for column in self._columns)]

    def rows(self) -> list[list[str]]:
        rows = []
        for group in self._ways:
            axes = [*[str(group.nodes)] * self._has_nodes, *varied_texts(group.vary, self._keys)]
            cells = [self._text(group, column) for column in self._columns]
            name = markdown_text(group.name) + " (default)" * group.is_default
            if group.diverged and not self._is_judged:  # no column of scores says so
                name += f", {group.diverged} diverged"
            rows.append([name, *axes, _model_of(group), *cells])
        blank, tested = [""] * (self._has_nodes + len(self._keys)), self._tested_alike()
        for groups in tested:
            models = ", ".join(dict.fromkeys(map(_model_of, groups)))
            cells = [self._real_text(groups, column) for column in self._columns]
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
        if self._is_judged and any(flaw_of(group) == "copies" for group in self._groups):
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

    def _place(self, group: Group) -> tuple[bool, bool, float]:
        median = group.median(self._path(_FID))
        return median is None, flaw_of(group) == "copies", median.median if median else math.inf

    def _text(self, group: Group, column: _Column) -> str:
        if column.put is bytes_text and (is_pool(group) or group.algorithm == _CENTRAL):
            return "samples" if is_pool(group) else "all images"
        return metric_text(group, self._path(column), column.put)

    def _real_text(self, groups: Sequence[Group], column: _Column) -> str:
        path = column.real.format(self._prefix)
        median = median_of(row.figures.get(path) for group in groups for row in group.whole)
        return "" if median is None else median_text(median, column.put)

    def _tested_alike(self) -> list[list[Group]]:
        """Divides the groups by the FID of real images, which scorer and test set decide."""
        path = _FID.real.format(self._prefix)
        scored = (group for group in self._groups if self._is_judged and group.median(path))
        return scored_alike(scored, self._comparison)


def _model_of(group: Group) -> str:
    cell = group.rows[0].cell
    names = (row.settings.get("model") for row in group.rows)
    planned = cell.vary.get("model") or cell.defaults.get("model", "")
    return markdown_text(next(filter(None, names), planned))
