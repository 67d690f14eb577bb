"""The report's figures: the run's charts, overlay, exchanges, mixing and incidents."""

import base64
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from itertools import zip_longest
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from p2pgan.config.scorers import networks_of
from p2pgan.config.toml import config_from
from p2pgan.errors import OverlayError, P2PGanError
from p2pgan.files import natural
from p2pgan.overlay.analysis import overlay_gap
from p2pgan.overlay.layout import star_around
from p2pgan.paper import rendered
from p2pgan.record import schema
from p2pgan.record.release import shown_until
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.scores import spread
from p2pgan.stored.logs import never_averaged
from p2pgan.text.wording import bytes_text, count_text, figure_text, number_text
from p2pgan.types import COORDINATOR
from p2pgan.views.algorithms import overlay_with
from p2pgan.views.diagnosis.timings import united
from p2pgan.views.drawing.charts import Chart, Drawing, Line, Matrix, NodeLanes, Number, figure_of
from p2pgan.views.drawing.overlay_map import CROWD, nodes_map
from p2pgan.views.pictures import png_inside, saved_sheet
from p2pgan.views.run_figures import run_charts
from p2pgan.views.summary import RunState, RunSummary
from p2pgan.views.vectors.exchanges import DENSE_NODES_MAX
from p2pgan.views.vectors.mixing import Mixing, mixing_facts, mixing_of

# --------------------------------------------------------------------------------------------------
# The report's data beyond the summary, gathered in the same pass over the log.

BYTES_MAX: Final = 3_000_000
"""The budget for all saved images of a page, before base64 adds a third."""

NODES_MAX: Final = 2
MOMENTS_MAX: Final = 10


class ReportData:
    """Collects a log's losses and samples. Add all records before asking."""

    def __init__(self) -> None:
        self.rounds: list[tuple[str, schema.RoundFinished]] = []
        self.distances: dict[str, float] = {}
        """Each generator's latest distance from the mean."""
        self._samples: defaultdict[str, dict[int, schema.SamplesSaved]] = defaultdict(dict)

    def add(self, record: schema.Record) -> None:
        node, body = record.node, record.body
        match body:
            case schema.RoundFinished() if node != COORDINATOR or body.loss_g is not None:
                self.rounds.append((node, body))
            case schema.SamplesSaved():
                self._samples[node][body.iterations] = body
            case schema.Consensus() if body.distances:
                self.distances = body.distances

    def samples(self, folder: Path) -> dict[int, dict[str, str]]:
        """Returns the saved samples of a few nodes as data URIs, by a few evenly spaced iterations.

        The result is empty if no image can be read from the run's `folder`.
        """
        most = max(map(len, self._samples.values()), default=0)
        lasting = [node for node, own in self._samples.items() if 2 * len(own) >= most]
        saved = {one: self._samples[one] for one in _some(sorted(lasting, key=natural), NODES_MAX)}
        every = sorted(set[int]().union(*saved.values()))
        is_aligned = any(all(moment in own for own in saved.values()) for moment in every)
        moments = _some(every, MOMENTS_MAX)
        room = BYTES_MAX // max(1, len(saved) * len(moments))

        def uri(own: dict[int, schema.SamplesSaved], moment: int) -> str:
            if not is_aligned:  # the nodes save by time, so each shows its latest images until then
                moment = max((one for one in own if one <= moment), default=moment)
            return data_uri(saved_sheet(folder, own[moment], room)) if moment in own else ""

        rows = {one: {node: uri(own, one) for node, own in saved.items()} for one in moments}
        return rows if any(any(row.values()) for row in rows.values()) else {}


def last_pictures(folder: Path) -> list[str]:
    """Returns the pictures of samples that were drawn at the end of the run, as data URIs."""
    if shown_until(RunDirectory(folder)) < 0:
        return []
    paths = sorted(folder.glob("pictures/samples*.png"))[:NODES_MAX]
    files = (png_inside(folder, path, BYTES_MAX // NODES_MAX) for path in paths)
    return [data_uri(file) for file in files if file]


def data_uri(file: bytes, kind: str = "png") -> str:
    """Returns an image file as a URI, or nothing for an empty one."""
    return f"data:image/{kind};base64,{base64.b64encode(file).decode()}" if file else ""


def _some[Item](items: Sequence[Item], most: int) -> list[Item]:
    """Returns at most `most` evenly spaced items, including the first and the last."""
    if len(items) <= most:
        return list(items)
    return [items[round(place * (len(items) - 1) / (most - 1))] for place in range(most)]


# --------------------------------------------------------------------------------------------------
# The figures.

LANES_MAX: Final = 40
"""The most lanes of the timeline. The nodes with the most incidents are shown."""

VALUES_MAX, LINKS_MAX = 25, 1000
"""The most rows for a line of a chart, and in the table of links."""

INFLUENCE_NODES_MAX: Final = 200
"""With more nodes the influence matrix is left out, since it is dense."""


class Shown(NamedTuple):
    """A drawing with its caption, which is also its text alternative."""

    caption: str
    drawing: Drawing
    by_time: Drawing | None = None
    """The same against time, if `drawing` is against iterations and the run has both."""

    @property
    def values(self) -> list[list[str]]:
        """Some points of each line of a chart, which an image cannot tell a pointer."""
        lines = self.drawing.series if isinstance(self.drawing, Chart) else ()
        return [
            [line.name or "mean", f"{x or 0:,.0f}", figure_text(mean), _range_text(low, high)]
            for line in lines
            for x, mean, low, high in _some(line.points, VALUES_MAX)
        ]


def _range_text(low: Number, high: Number) -> str:
    return f"{figure_text(low)} to {figure_text(high)}" if (low or 0) < (high or 0) else ""


class MixingSection(NamedTuple):
    """How the networks that are sent together have spread among the nodes."""

    title: str
    facts: list[str]
    figures: list[Shown]


def svg_uri(drawing: Drawing) -> str:
    """Returns a drawing as the source of an image, in which no text can be active."""
    return data_uri(rendered(figure_of([drawing]), "svg"), "svg+xml")


class Figures:
    """Describes the figures of one report."""

    def __init__(self, state: RunState, summary: RunSummary, data: ReportData) -> None:
        self._state, self._summary, self._data = state, summary, data
        self._time = "virtual time, s" if state.clock.is_virtual else "time, s"
        self.states = {node.node: node.state for node in summary.nodes}
        self._spokes = state.messages.spokes if COORDINATOR in self.states else Counter()

    def charts(self) -> list[Shown]:
        """Returns the charts of scores, consensus distance and losses."""
        by_iterations = defaultdict[int, dict[str, schema.RoundFinished]](dict)
        for node, body in self._data.rounds:
            by_iterations[self._state.course.iterations_of(body)][node] = body
        summary, rounds, losses = self._summary, sorted(by_iterations.items()), []
        for net, name in networks_of(summary.scorer).items():
            known = ([getattr(one, f"loss_{net}") for one in of.values()] for _, of in rounds)
            means = [spread([x for x in each if x is not None] or [None]).mean for each in known]
            losses.append(Line.plain(name, zip((made for made, _ in rounds), means, strict=True)))
        timed = run_charts(summary, by_time=True) if self._state.clock.is_virtual else []
        charts = [*run_charts(summary), Chart("iterations", "loss", losses)]
        return [
            self._on_both_axes(*both)
            for both in zip_longest(charts, timed)
            if any(line.points for line in both[0].series)
        ]

    def _on_both_axes(self, chart: Chart, timed: Chart | None = None) -> Shown:
        ends = [
            f"{one.name} {figure_text(one.points[-1][1])}".strip()
            for one in chart.series
            if one.points
        ]
        caption, course = f"{chart.y}, in the end {' and '.join(ends)}", self._state.course
        if not course.is_known or chart.x == "rounds":
            return Shown(caption, timed or chart)
        faults, timed = self._summary.shaded, timed or chart.against(self._time, course.time_at)
        spans = [(course.iterations_at(begin), course.iterations_at(end)) for begin, end in faults]
        return Shown(caption, replace(chart, faults=spans), replace(timed, faults=faults))

    @cached_property
    def _arrived(self) -> Counter[tuple[str, str]]:
        """What has crossed each link. Where only its sender tells, that is what it has not lost."""
        known, arrived = self._state.presence.known, self._spokes.copy()
        for link in self._state.links():
            count = link.received if link.receiver in known else link.sent - link.dropped
            arrived[link.sender, link.receiver] += count
        return arrived

    def overlay(self) -> Shown | None:
        """Returns the map, with each node's state and score and each edge's traffic."""
        log, carried = self._state.log, self._arrived
        try:
            if COORDINATOR in self.states:
                overlay = star_around(node for node in self.states if node != COORDINATOR)
            else:
                overlay = overlay_with(log, self.states, carried)
        except OverlayError:
            return None
        if len(overlay.nodes) < 2:
            return None
        edges, gap = overlay.graph.number_of_edges(), overlay_gap(overlay)
        caption = (
            f"{overlay.name}: {count_text(len(overlay.nodes), 'node')}, {count_text(edges, 'edge')}"
        )
        if COORDINATOR not in self.states and not never_averaged(self._state.history.settings):
            caption += (
                f", spectral gap {'' if gap.is_exact else 'at most '}{number_text(gap.value)}"
            )
        caption += "; only the busiest edges are drawn" if edges > CROWD else ""
        return Shown(caption, nodes_map(overlay, self._summary, self.states, carried))

    def exchanges(self) -> Shown | None:
        """Returns how many transfers each node has received from each other one, if any."""
        arrived, nodes = +self._arrived, [*self.states]
        if not arrived or len(nodes) > DENSE_NODES_MAX:
            return None
        pairs = len(nodes) * (len(nodes) - 1)
        caption = f"{arrived.total():,} vectors arrived, over {len(arrived):,} of {pairs:,} pairs"
        if self._spokes:
            caption += f"; {self._spokes.total():,} of them are images, feedback or keys"
        values: list[list[Number]] = [[arrived[one, other] for other in nodes] for one in nodes]
        return Shown(caption, Matrix("vectors", nodes, values))

    def links(self) -> list[list[str]]:
        """Returns a row for each of the busiest ways between two nodes, with what has crossed."""
        edges, presence = self._state.links(), self._state.presence
        least = min(sorted(edge.sent for edge in edges)[-LINKS_MAX:], default=0)
        known, logged = presence.known, presence.logged
        return [
            [
                f"{edge.sender} → {edge.receiver}",
                f"{edge.sent:,}" if edge.sender in known else "–",
                f"{edge.received:,}" if edge.receiver in known else "–",
                f"{edge.dropped:,}" if logged & {edge.sender, edge.receiver} else "–",
                bytes_text(max(edge.bytes_sent, edge.bytes_received)),
            ]
            for edge in edges
            if edge.sent >= least
        ][:LINKS_MAX]

    def mixing(self) -> list[MixingSection]:
        """Returns nothing for a single log, or if the algorithm does not take weighted means."""
        log, logged, groups = self._state.log, self._state.history.settings, []
        with suppress(P2PGanError):
            known = config_from(logged, at=str(log))  # a log may hold any settings
            is_whole = "algorithm" in logged and logged.get("nodes") == known.nodes
            if isinstance(log, RunDirectory) and known.nodes and is_whole:
                groups = mixing_of(self._state)
        names = networks_of(self._summary.scorer)
        return [
            MixingSection(
                " and ".join(names[net.lower()] for net in group.nets if net.lower() in names),
                [*mixing_facts(group), *group.notes],
                [*self._of_mixing(group, names)],
            )
            for group in groups
            if len(group.nodes) > 1
        ]

    def _of_mixing(self, group: Mixing, names: Mapping[str, str]) -> Iterator[Shown]:
        if len(group.nodes) <= INFLUENCE_NODES_MAX:
            shares = (100 * group.influence_NN).round(1).tolist()
            matrix = Matrix(
                "share, %", group.nodes, shares, rows="networks of", columns="trained by"
            )
            yield Shown("Share of each node's training in each node's networks", matrix)
        made = {0: 0} | self._state.course.by_round
        for net, fit in group.spread.items():
            if net.lower() in names:
                logged = [(one.round, one.logged) for one in fit.looks]
                predicted = [(one.round, one.predicted) for one in fit.looks]
                lines = [Line.plain("logged", logged), Line.plain("by the mixing alone", predicted)]
                chart = Chart("rounds", f"distance of {names[net.lower()]}", lines, from_zero=True)
                is_known = all(one.round in made for one in fit.looks)
                yield self._on_both_axes(
                    chart.against("iterations", made.__getitem__) if is_known else chart
                )

    def incidents(self) -> Shown | None:
        """Returns the timeline of simulated faults and incidents, if there were any."""
        troubles = self._state.troubles
        counts = Counter(one.node for one in troubles.incidents)
        counts.update(node for one in troubles.outages for node in one.nodes)
        if not counts:
            return None
        nodes = sorted((node for node, _ in counts.most_common(LANES_MAX)), key=natural)
        totals = {"simulated fault": len(troubles.outages), "incident": len(troubles.incidents)}
        caption = " and ".join(count_text(count, noun) for noun, count in totals.items() if count)
        caption += f" at {count_text(len(counts), 'node')}"
        caption += (
            f", of which the {LANES_MAX} most affected are shown" if len(counts) > LANES_MAX else ""
        )
        timed = self._lanes(nodes, self._time, float)
        if not self._state.course.is_known:
            return Shown(caption, timed)
        return Shown(
            caption, self._lanes(nodes, "iterations", self._state.course.iterations_at), timed
        )

    def _lanes(self, nodes: list[str], x: str, at: Callable[[float], float]) -> NodeLanes:
        state, end_s = self._state, self._summary.end_s
        lives = {node: united(state.presence.lives(node)) for node in nodes}
        return NodeLanes(
            x=x,
            end=at(end_s),
            lives={
                node: [(at(from_s), at(to_s)) for from_s, to_s in spans]
                for node, spans in lives.items()
            },
            faults=[
                (node, one.fault, (at(one.from_s), at(end_s if one.to_s is None else one.to_s)))
                for one in state.troubles.outages
                for node in one.nodes
                if node in nodes
            ],
            incidents=[
                (kind, n, at(at_s)) for kind, n, at_s in state.troubles.incidents if n in nodes
            ],
        )
