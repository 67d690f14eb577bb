"""The table that says which way of training is best for a user's images, and what each costs."""

import math
from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple

from p2pgan.comparison._cells import aligned_table, has_costs, median_text, metric_text
from p2pgan.comparison.panels import samples_of
from p2pgan.comparison.read import GridResults, Group, median_of
from p2pgan.comparison.tables import REAL, varied_texts
from p2pgan.text.escaping import markdown_code, markdown_text
from p2pgan.text.wording import bytes_text, figure_text, number_text

_ALONE, _POOLED = "standalone", "centralised"


class _Column(NamedTuple):
    title: str
    path: str
    """The metric of a run; `{}` stands for the kind of its final scores."""
    put: Callable[[float], str]
    together: str = ""
    """The metric of the mixed samples of all nodes, if it is another."""
    real: str = ""
    """The metric of real images; `{}` stands for `quality.` or nothing."""


_FID: Final = _Column("FID", "{}.fid.mean", number_text, "{}together.fid", "{}real.fid")
_COLUMNS: Final = (
    _FID,
    _Column("recall", "quality.recall.mean", "{:.2f}".format, "{}together.recall", "{}real.recall"),
    _Column(
        "usefulness",
        "usefulness.samples",
        "{:.1%}".format,
        "usefulness.together",
        "usefulness.real",
    ),
    _Column("iterations", "iterations", "{:,.0f}".format),
    _Column("processor seconds", "speed.processor_s", figure_text),
    _Column("sent per node", "traffic.bytes_per_node", bytes_text),
)


class _Way(NamedTuple):
    """A row of the table: a group of runs, or the mixed samples of its nodes."""

    group: Group
    is_mixed: bool = False

    @property
    def name(self) -> str:
        mark = ", samples mixed" if self.is_mixed else " (default)" if self.group.is_default else ""
        return markdown_text(self.group.name) + mark


def ranking_text(comparison: GridResults) -> str:
    """Returns the ranking of a comparison's GANs in Markdown; empty if it has no costs to show."""
    if not has_costs(comparison) or comparison.scorer:
        return ""
    table = _Ranking(comparison)
    notes = "\n".join(f"- {note}" for note in table.notes())
    return "\n\n".join(["## The best first", aligned_table(table.header(), table.rows()), notes])


class _Ranking:
    def __init__(self, comparison: GridResults) -> None:
        self._comparison, self._groups = comparison, comparison.groups
        self._prefix = "quality." if comparison.judged == "quality" else ""
        self._keys = [key for key in comparison.manifest.vary if key != "model"]
        self._has_nodes = len({*comparison.axis("nodes")} - {1}) > 1
        ways = [_Way(group) for group in self._groups]
        self._columns = [one for one in _COLUMNS if self._path(ways[0], one) in comparison.figures]
        alone = [_Way(group, is_mixed=True) for group in self._groups if group.algorithm == _ALONE]
        self._ways = sorted([*ways, *(w for w in alone if self._fid(w) < math.inf)], key=self._fid)

    def header(self) -> list[str]:
        axes = [*["nodes"] * self._has_nodes, *(f"`{key}`" for key in self._keys)]
        return ["way", *axes, "model", *(column.title for column in self._columns)]

    def rows(self) -> list[list[str]]:
        rows = []
        for way in self._ways:
            group = way.group
            axes = [*[str(group.nodes)] * self._has_nodes, *varied_texts(group.vary, self._keys)]
            cells = [self._text(way, column) for column in self._columns]
            rows.append([way.name, *axes, _model_of(group), *cells])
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
        yield (
            f"FID (lower is better) compares {samples_of(comparison, at_end=True)} of a node's "
            f"generator with {tests}, by the features of "
            f"{' or '.join(map(markdown_code, sorted(scorers)))}. It is the mean over the nodes."
        )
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
        if _ALONE in algorithms:
            yield (
                f"In `{_ALONE}`, each node trains alone, so its scores count what it lacks of the "
                'other nodes\' images. For "samples mixed", the nodes then pool equally many '
                "samples each; training together pays off only if it beats that."
            )
        if _POOLED in algorithms:
            yield f"In `{_POOLED}`, one node has all images."
        if self._tested_alike()[1:]:
            yield (
                "The runs see the test images differently, as models of different image sizes do. "
                f'Judge each against its own row "{REAL}".'
            )
        if len(comparison.axis("seed")) == 1:
            yield "Small differences may be chance; `--seeds 3` shows the range over three seeds."
        for label, why in comparison.manifest.left_out.items():
            yield f"{label} is left out: {why}."
        for row in comparison.rows:
            if warnings := row.settings.get("warnings"):
                yield markdown_text(f"{row.cell.run}: {warnings[0]}.".replace("`", ""))

    def _path(self, way: _Way, column: _Column) -> str:
        if way.is_mixed and column.together:
            return column.together.format(self._prefix)
        return column.path.format(self._comparison.judged)

    def _fid(self, way: _Way) -> float:
        median = way.group.median(self._path(way, _FID))
        return math.inf if median is None else median.median

    def _text(self, way: _Way, column: _Column) -> str:
        is_pooled = way.is_mixed or way.group.algorithm == _POOLED
        if column.put is bytes_text and is_pooled:
            return "samples" if way.is_mixed else "all images"
        return metric_text(way.group, self._path(way, column), column.put)

    def _real_text(self, groups: Sequence[Group], column: _Column) -> str:
        path = column.real.format(self._prefix)
        median = median_of(row.figures.get(path) for group in groups for row in group.whole)
        return "" if median is None else median_text(median, column.put)

    def _tested_alike(self) -> list[list[Group]]:
        """Divides the groups by the FID of real images, which scorer and test set decide."""
        path, seed = _FID.real.format(self._prefix), self._comparison.axis("seed")[0]
        by_fid: dict[str, list[Group]] = {}
        for group in self._groups:
            for row in group.whole:
                if row.cell.seed == seed and row.figures.get(path) is not None:
                    by_fid.setdefault(figure_text(row.figures[path]), []).append(group)
        return [*by_fid.values()]


def _model_of(group: Group) -> str:
    cell = group.rows[0].cell
    names = (row.settings.get("model") for row in group.rows)
    planned = cell.vary.get("model") or cell.defaults.get("model", "")
    return markdown_text(next(filter(None, names), planned))
