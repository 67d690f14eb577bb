"""The report's section on mixing."""

import math
from collections.abc import Iterator, Mapping
from typing import Any

import msgspec
from markupsafe import Markup

from p2pgan.config.scorers import networks_of, scorer_of
from p2pgan.config.toml import config_from
from p2pgan.errors import P2PGanError
from p2pgan.inspect.algorithms import traits_of
from p2pgan.inspect.drawing.charts import Line, Point, heat_map, line_chart
from p2pgan.inspect.drawing.svg import Levels
from p2pgan.inspect.report.figures import ReportFigure, on_both_axes
from p2pgan.inspect.report.pace import Pace
from p2pgan.inspect.vectors.exchanges import DENSE_NODES_MAX
from p2pgan.inspect.vectors.mixing import Mixing, mixing_of
from p2pgan.record.rundir import Log, RunDirectory
from p2pgan.text.wording import figure_text, names_text, number_text
from p2pgan.types import Net

NETWORKS: dict[Net, str] = {"G": "generators", "D": "discriminators"}

NODES_MAX = 200
"""With more nodes the influence matrix is omitted: it is dense, and would bloat the file."""


class MixingSection(msgspec.Struct, frozen=True, kw_only=True):
    """The part of the HTML report on how averaging spread the nodes' weights among them.

    Generators and discriminators share one section if they are sent together.
    """

    title: str
    facts: list[tuple[str, str]]
    influence: ReportFigure | None
    distances: list[tuple[str, Markup]]
    """Charts with their titles."""
    notes: list[str]


def mixed(log: Log, config: Mapping[str, Any], pace: Pace | None = None) -> list[MixingSection]:
    """Returns the report's sections on how averaging spread the nodes' weights among them.

    There are none if `log` is a single file, or if the algorithm does not take weighted means.
    `config` comes from the log and may be invalid. `pace` converts rounds to iterations and time;
    without it, charts are drawn against rounds.
    """
    if not isinstance(log, RunDirectory):
        return []
    try:
        known = config_from(config, at=str(log))
        if (known.nodes or 0) > DENSE_NODES_MAX and not traits_of(known.algorithm).unmixed:
            notes = [f"Mixing is analyzed for up to {DENSE_NODES_MAX:,} nodes."]
            return [
                MixingSection(title="networks", facts=[], influence=None, distances=[], notes=notes)
            ]
        logged = config.get("algorithm"), config.get("nodes")
        groups = mixing_of(log) if known.nodes and logged == (known.algorithm, known.nodes) else []
    except P2PGanError:
        return []
    names = {"G": "networks"}
    if "d" in networks_of(scorer_of(config)):
        names = {str(net): name for net, name in NETWORKS.items()}
    return [
        MixingSection(
            title=" and ".join(names[net] for net in group.nets if net in names),
            facts=list(_facts(group)),
            influence=_influence(group) if len(group.nodes) <= NODES_MAX else None,
            distances=list(_distances(group, names, pace)),
            notes=group.notes,
        )
        for group in groups
        if len(group.nodes) > 1
    ]


def _facts(group: Mixing) -> Iterator[tuple[str, str]]:
    """Yields (label, value) rows on how well weights spread, such as the spectral gap."""
    yield "spectral gap of a round", number_text(group.gap)
    if group.overlay_gap is not None:
        yield (
            "the same gap if all nodes averaged with all their neighbors",
            number_text(group.overlay_gap),
        )
    if group.median_reach is not None:
        yield "rounds until a node's training is with everybody", f"{group.median_reach:g} (median)"
    if missed := [node for node, rounds in group.reach.items() if rounds is None]:
        yield "nodes whose training did not reach everybody", names_text(missed)
    ranked = sorted(group.heard, key=group.heard.__getitem__)
    for name, node in (("most", ranked[-1]), ("least", ranked[0])):
        share = figure_text(group.heard[node])
        text = f"node {names_text([node])}, with {share} times an even share"
        yield f"{name} influence on the others", text


def _influence(group: Mixing) -> ReportFigure:
    """Draws how much each node's training (column) shaped each node's weights (row)."""
    values = {
        (row, column): round(100 * share, 1)
        for row, shares in enumerate(group.influence_NN.tolist())
        for column, share in enumerate(shares)
        if share >= 0.0005
    }
    levels = Levels.of(values.values())
    caption = "Share of each node's training (column) in each node's networks (row), in %"
    return ReportFigure(
        svg=heat_map(group.nodes, values, levels, told=caption, text=lambda share: f"{share:.0f}"),
        told=caption,
        levels=levels.texts(lambda share: f"{share:g} %"),
    )


def _distances(
    group: Mixing, names: Mapping[str, str], pace: Pace | None
) -> Iterator[tuple[str, Markup]]:
    """Yields (title, chart) of the measured and the predicted distance between the nodes' weights.

    The prediction assumes that training moves every node equally far, in a random direction.
    `names` has the networks that the run trains.
    """
    for net, spread in group.spread.items():
        if net not in names:
            continue
        iterations = (
            pace.rounds if pace and all(x.round in pace.rounds for x in spread.looks) else {}
        )
        xs = [iterations.get(look.round, look.round) for look in spread.looks]
        curves = {
            "logged": [look.logged for look in spread.looks],
            "by the mixing alone": [look.predicted for look in spread.looks],
        }
        lines = [
            Line(name=name, series=n, points=[Point(x=x, y=y) for x, y in zip(xs, ys, strict=True)])
            for n, (name, ys) in enumerate(curves.items(), 1)
            if ys and all(map(math.isfinite, ys))
        ]
        name = f"Distance of {names[net]}"
        if lines and iterations:
            yield name, on_both_axes(f"{name} from their mean", lines, pace)
        elif lines:
            yield name, line_chart(lines, told=f"{name} from their mean by rounds", x="rounds")
