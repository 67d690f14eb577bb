"""The report's figures: incident timeline, charts, overlay map and exchange matrix."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

import msgspec
from markupsafe import Markup
from msgspec.structs import replace

from p2pgan.config._metrics import shown_metrics
from p2pgan.config.scorers import networks_of
from p2pgan.errors import OverlayError
from p2pgan.files import natural
from p2pgan.inspect._named import beginning_of, relabeled
from p2pgan.inspect.drawing.charts import Line, bars, heat_map, line_chart
from p2pgan.inspect.drawing.overlay_map import CROWD, Mark, State, overlay_map, shape
from p2pgan.inspect.drawing.svg import LEVELS, Levels, element, swatch
from p2pgan.inspect.drawing.timeline import (
    EventKind,
    Incident,
    Lane,
    Span,
    SpanKind,
    bar,
    sign,
    timeline,
)
from p2pgan.inspect.report.pace import Pace, either
from p2pgan.inspect.run_charts import CurveChart, curve_charts, line_of
from p2pgan.inspect.summary import (
    Curves,
    NodeSummary,
    RunSummary,
)
from p2pgan.inspect.terminal.sentences import Narrator, sentence
from p2pgan.inspect.troubles import FAILURES
from p2pgan.inspect.vectors.exchanges import VectorTally
from p2pgan.overlay import files
from p2pgan.overlay.analysis import overlay_gap
from p2pgan.overlay.graph import Overlay
from p2pgan.record.rundir import Log, RunDirectory
from p2pgan.record.schema import (
    CheckpointFailed,
    FaultInjected,
    NodeDegraded,
    NodeStarted,
    NodeStopped,
    PeerLost,
    PeerRecovered,
    PeerRefused,
    PeerSuspected,
    Record,
    SumFailed,
)
from p2pgan.record.scores import spread
from p2pgan.stored.logs import never_averaged
from p2pgan.text.wording import count_text, figure_text, number_text
from p2pgan.types import COORDINATOR

# --------------------------------------------------------------------------------------------------
# Incidents, in one timeline lane for each affected node

OUTAGES: Final[dict[str, SpanKind]] = {
    "absence": "away",
    "crash": "away",
    "late": "away",
    "partition": "away",
    "freeze": "still",
    "no sign of life": "still",
    "pause": "still",
}
"""The span kind of each fault; all others are `hindered`."""

IN_ORDER: Final = frozenset({"left", "finished", "detached"})
"""Reasons for an orderly departure."""

EVERYONE: Final = "overlay"
"""The lane of incidents that concern no single node."""


class Lanes:
    """Collects each node's outages and other incidents for the report's timeline.

    Records must be added in time order.
    """

    def __init__(self) -> None:
        self.end_s = 0.0
        """Time of the last record."""
        self._events: defaultdict[str, list[Incident]] = defaultdict(list)
        self._spans: defaultdict[str, list[Span]] = defaultdict(list)
        self._open: dict[tuple[str, str], float] = {}
        """Start times of ongoing outages, by node and fault."""
        self._lives: defaultdict[str, list[tuple[float, float]]] = defaultdict(list)
        self._left: set[str] = set()
        """Nodes that stopped cleanly; losing them is no incident."""
        self._narrator = Narrator()
        self._news: Record | None = None
        """The latest record, as the `Narrator` restates it."""

    def add(self, record: Record, at_s: float) -> None:
        """Processes the next log record, which was written `at_s` seconds after the run began."""
        self._news = self._narrator.retell(record)
        self.end_s = max(self.end_s, at_s)
        node, body = record.node, record.body
        if node and not isinstance(body, FaultInjected):  # the simulator writes faults in its name
            lives = self._lives[node]
            is_anew = isinstance(body, NodeStarted) or not lives
            lives.append((at_s, at_s) if is_anew else (lives.pop()[0], at_s))
        match body:
            case NodeStarted():
                self._left.discard(node)
            case NodeStopped() if body.reason not in FAILURES:
                self._left.add(node)
            case PeerSuspected() | PeerRecovered() | PeerLost() if body.peer in self._left:
                pass
            case FaultInjected():
                self._fault(node or EVERYONE, body, at_s)
            case NodeDegraded():
                self._turn(node, "no sign of life", at_s, begins=body.is_degraded)
            case PeerSuspected():
                self._event("suspected", body.peer, record, at_s)
            case PeerRecovered():
                self._event("recovered", body.peer, record, at_s)
            case PeerLost() if body.reason not in IN_ORDER:
                self._event("lost", body.peer, record, at_s)
            case PeerRefused() if body.reason != "leaving":
                self._event("refused", body.peer if body.by == "us" else node, record, at_s)
            case NodeStopped():
                self._event("failed", node, record, at_s)
            case CheckpointFailed() | SumFailed():
                self._event("failed", node, record, at_s)

    def all(self) -> list[Lane]:
        """Returns a timeline row for each node that had an incident, sorted by node id."""
        spans = {node: list(of_node) for node, of_node in self._spans.items()}
        for (node, what), from_s in self._open.items():
            spans.setdefault(node, []).append(_span(what, from_s, self.end_s))
        return [
            Lane(
                name=node,
                lives=self._lives.get(node, []),
                spans=spans.get(node, []),
                events=self._events.get(node, []),
            )
            for node in sorted(spans.keys() | self._events.keys(), key=natural)
        ]

    def _fault(self, node: str, body: FaultInjected, at_s: float) -> None:
        self._turn(node, body.fault, at_s, begins=not (body.detail or "").startswith("ends"))

    def _turn(self, node: str, what: str, at_s: float, *, begins: bool) -> None:
        """Records that an outage of type `what` begins or ends on `node` at `at_s` seconds.

        If that outage has already begun, its earlier start time is kept.
        """
        if begins:
            self._open.setdefault((node, what), at_s)
        elif (from_s := self._open.pop((node, what), None)) is not None:
            self._spans[node].append(_span(what, from_s, at_s))

    def _event(self, kind: EventKind, node: str, record: Record, at_s: float) -> None:
        tooltip = f"{at_s:.1f} s: {sentence(self._news or record)}"
        self._events[node].append(Incident(kind=kind, at_s=at_s, told=tooltip))


def _span(what: str, from_s: float, to_s: float) -> Span:
    return Span(
        kind=OUTAGES.get(what, "hindered"),
        from_s=from_s,
        to_s=to_s,
        told=f"{what}, from {from_s:.1f} to {to_s:.1f} s",
    )


# --------------------------------------------------------------------------------------------------
# The overlay to draw, even if its file is missing or lacks nodes

EXCHANGES: Final = "exchanges"
"""The name of an overlay reconstructed from traffic."""


def overlay_of(
    log: Log, nodes: Sequence[str], vectors: Mapping[tuple[str, str], int]
) -> Overlay | None:
    """Returns the graph of nodes to draw in the report.

    This is the run's initial graph if that contains all `nodes` and there is no coordinator.
    Otherwise a graph is built that has an edge for each (sender, receiver) key of `vectors`. The
    result is `None` if there are no nodes or their ids are invalid.
    """
    start = _at_the_start(log)
    if start is not None and COORDINATOR not in nodes and set(nodes) <= set(start.nodes):
        return start
    joined = {frozenset(pair) for pair in vectors if pair[0] != pair[1]}
    if start is not None and COORDINATOR not in nodes:
        joined |= {frozenset(edge) for edge in start.graph.edges}
    if COORDINATOR in nodes:  # even if its messages have no individual records
        joined |= {frozenset((COORDINATOR, node)) for node in nodes if node != COORDINATOR}
    # The center of a star comes first.
    ids = sorted(
        {*nodes, *(start.nodes if start else ())},
        key=lambda node: (node != COORDINATOR, natural(node)),
    )
    family = "star" if COORDINATOR in nodes else ""
    tables = {
        "graph": {"name": EXCHANGES, "family": family},
        "nodes": [{"id": node} for node in ids],
        "edges": [{"source": a, "target": b} for a, b in sorted(map(sorted, joined))],
    }
    try:
        return files.from_node_link(tables, str(log))
    except OverlayError:
        return None


def _at_the_start(log: Log) -> Overlay | None:
    if not isinstance(log, RunDirectory):
        return None
    try:
        return relabeled(files.read(log.overlay_json), log)
    except OverlayError:
        return None


# --------------------------------------------------------------------------------------------------
# Charts of a run: scores, consensus distance and losses.

NETWORKS = ("generators", "discriminators")


class Chart(msgspec.Struct, frozen=True, kw_only=True):
    """A chart with its heading."""

    title: str
    hint: str
    """A caption that says how to read the chart."""
    svg: Markup
    lines: list[str]
    """Names of its lines, if there are several."""


Losses = Mapping[int, Mapping[str, tuple[float | None, float | None]]]
"""(discriminator, generator) losses by iterations and node."""


def charts(curves: Curves, losses: Losses, nodes: int, pace: Pace | None = None) -> list[Chart]:
    """Returns the report's charts of scores, consensus distance and losses.

    `nodes` is the number of nodes; with only one, there is no consensus chart. `pace` converts
    between iterations and time. If it is given, each chart is drawn against both.
    """
    is_timed = any(point.time_s is not None for point in curves.scores or curves.consensus)
    trained = [
        line_of(name, [(made, _mean(losses[made], net)) for made in sorted(losses)], series)
        for series, (net, name) in enumerate(networks_of(curves.scorer).items(), 1)
    ]
    of_run = curve_charts(curves, by_time=is_timed)[: None if nodes > 1 else -1]
    return [
        Chart(
            title=title,
            hint=f"{hint}; logarithmic" if log else hint,
            svg=on_both_axes(
                title, shown, pace, is_timed=is_timed and lines is not trained, log=log
            ),
            lines=[line.name for line in shown] if len(lines) > 1 else [],
        )
        for title, hint, lines, log in (
            *of_run,
            CurveChart("Losses", "mean of each round", trained),
        )
        if (shown := [line for line in lines if line.points])
    ]


def on_both_axes(
    title: str,
    lines: Sequence[Line],
    pace: Pace | None,
    *,
    is_timed: bool = False,
    log: bool = False,
) -> Markup:
    """Draws a line chart twice, against iterations and against time, for the reader to switch.

    The x values of `lines` are iterations, or simulated seconds if `is_timed`. `pace` converts
    between the two; without it, only one chart is drawn. `log` makes the y-axis logarithmic.
    """

    def chart(x: str, turned: Callable[[list[float]], Iterable[float]] = list) -> Markup:
        moved = []
        for line in lines:
            pairs = zip(line.points, turned([point.x for point in line.points]), strict=True)
            moved.append(replace(line, points=[replace(point, x=to) for point, to in pairs]))
        return line_chart(moved, told=f"{title} against {x}", x=x, log=log)

    if pace is None or not pace.is_known:
        return chart("virtual time, s" if is_timed else "iterations")
    if is_timed:
        by_iterations = chart("iterations", lambda times_s: map(pace.iterations_at, times_s))
        return either(by_iterations, chart(pace.time_name))
    return either(chart("iterations"), chart(pace.time_name, pace.times_s))


def _mean(of_nodes: Mapping[str, tuple[float | None, float | None]], net: str) -> float:
    return spread([pair["dg".index(net)] for pair in of_nodes.values()]).mean


STATES: Mapping[State, str] = {
    "ended": "finished",
    "up": "running",
    "stopped": "interrupted",
    "gone": "dead",
    "unheard": "no records",
}

SPANS: Mapping[SpanKind, str] = {
    "away": "absent",
    "still": "frozen or paused",
    "hindered": "running with a fault",
}

EVENTS: Mapping[EventKind, str] = {
    "suspected": "suspected by a peer",
    "recovered": "answered again",
    "lost": "lost by a peer",
    "refused": "refused by a peer",
    "failed": "reported a failure",
}

_LINKS: Final = {"dead": "dead or one-way link", "poor": "slow, lossy or indirect link"}

LANES_MAX = 40
"""The most lanes in the timeline. The nodes with the most incidents are shown."""

STALE_ROWS_MAX = 10


class ReportFigure(msgspec.Struct, frozen=True, kw_only=True):
    """A drawing with its caption and legend."""

    svg: Markup
    told: str
    """The caption."""
    levels: list[tuple[int, str]] = []
    """The color levels of the legend, each with its label."""
    shapes: list[tuple[Markup, str]] = []
    """The symbols of the legend, each with its label."""


Spokes = Mapping[tuple[str, str], int]
"""Counts of image, feedback and key messages to and from a coordinator, by (sender, receiver)."""


def nodes_map(
    log: Log,
    summary: RunSummary,
    states: Mapping[str, State],
    vectors: VectorTally,
    spokes: Spokes | None = None,
) -> ReportFigure | None:
    """Draws the graph of nodes, with each node's state and last FID and each edge's traffic.

    `vectors` counts the transfers of network weights. `spokes` counts the other messages between
    coordinator and workers, by (sender, receiver). Returns `None` for fewer than two nodes.
    """
    carried = Counter(
        {
            # A vector for a node without a log has arrived unless its sender says otherwise.
            (edge.sender, edge.receiver): edge.received
            if edge.receiver in vectors.writers
            else edge.sent - edge.dropped
            for edge in vectors.edges()
        }
    )
    carried.update(spokes)
    overlay = overlay_of(log, [node.node for node in summary.nodes], carried)
    if overlay is None or len(overlay.nodes) < 2:
        return None
    by_name = {node.node: node for node in summary.nodes}
    scored = {node.node: node.fid for node in summary.nodes if node.fid is not None}
    scored = {} if summary.verdict.unranked else scored
    levels = Levels.of(scored.values())
    extremes = (
        {min(scored, key=scored.__getitem__), max(scored, key=scored.__getitem__)}
        if scored
        else set()
    )
    diverged = {node.node: LEVELS for node in summary.nodes if node.is_scored and node.fid is None}
    # A single score gets the best color, since there is nothing to compare it with.
    levels = Levels((replace(levels.levels[0], number=1),)) if len(levels.levels) == 1 else levels
    marks, title = {}, shown_metrics(summary.scorer, summary.metrics)["fid"].title
    for name in overlay.nodes:
        state = states.get(name, "unheard")
        marks[name] = Mark(
            state=state,
            level=levels(scored[name]) if name in scored else diverged.get(name),
            told=_told(name, by_name.get(name), state, title),
            is_notable=name in (*extremes, COORDINATOR) or name in diverged or state == "gone",
        )
    edges = overlay.graph.number_of_edges()
    caption = f"{overlay.name}: {count_text(len(overlay.nodes), 'node')}, {edges:,} "
    caption += "edge" if edges == 1 else "edges"
    if overlay.name != EXCHANGES and not never_averaged(beginning_of(log).config):
        gap = overlay_gap(overlay)
        caption += f", spectral gap {'' if gap.is_exact else 'at most '}{number_text(gap.value)}"
    if edges > CROWD:
        caption += "; only the busiest edges are drawn"
    seen = {mark.state for mark in marks.values()}
    shapes = [(swatch(shape(s, None, 7)), text) for s, text in STATES.items() if s in seen]
    if COORDINATOR in marks and edges >= len(marks):
        shapes.append(
            (swatch(element("path", d="M-11 0H11", class_="edge aside")), "between workers")
        )
    troubled = summary.diagnosis.troubled_links()
    for look in sorted({*troubled.values()}):
        line = element("line", x1=-11, x2=11, class_=f"edge {look}")
        shapes.append((swatch(line), _LINKS[look]))
    return ReportFigure(
        svg=overlay_map(overlay, marks, carried, caption, troubled),
        told=caption,
        levels=levels.texts(figure_text) + ([(LEVELS, "diverged")] if diverged else []),
        shapes=shapes,
    )


def exchanges_map(vectors: VectorTally, spokes: Spokes | None = None) -> ReportFigure | None:
    """Draws a heat map of how many transfers each node received from each other node.

    `vectors` counts the transfers of network weights. `spokes` counts the other messages between
    coordinator and workers, by (sender, receiver). Returns `None` if nothing was received.
    """
    nodes = vectors.nodes()
    place = {node: number for number, node in enumerate(nodes)}
    arrived = Counter({(edge.sender, edge.receiver): edge.received for edge in vectors.edges()})
    arrived.update(spokes)
    values = {(place[one], place[other]): count for (one, other), count in (+arrived).items()}
    if not values:
        return None
    levels = Levels.of(values.values())
    pairs = len(nodes) * (len(nodes) - 1)
    caption = f"{sum(values.values()):,} vectors arrived, over {len(values):,} of {pairs:,} pairs"
    if spokes:
        caption += f"; {sum(spokes.values()):,} of them are images, feedback or keys"
    return ReportFigure(
        svg=heat_map(nodes, values, levels, told=caption, text=str),
        told=caption,
        levels=levels.texts(str),
    )


def staleness_bars(staleness: Counter[int]) -> ReportFigure | None:
    """Draws a histogram of how many rounds old the received weights were when they were averaged.

    `staleness` maps each age in rounds to its count. Returns `None` if every age was 0.
    """
    if not staleness.keys() - {0}:
        return None
    ages = sorted(staleness)
    rows = [(str(age), staleness[age]) for age in ages[:STALE_ROWS_MAX]]
    if rest := sum(staleness[age] for age in ages[STALE_ROWS_MAX:]):
        rows.append((f"{ages[STALE_ROWS_MAX]}+", rest))
    caption = "Mixed vectors, by how many rounds the sender lagged behind the receiver"
    return ReportFigure(svg=bars(rows, told=caption), told=caption)


def time_line(found: Lanes, *, is_virtual: bool, pace: Pace | None = None) -> ReportFigure | None:
    """Draws the timeline of the outages and incidents in `found`; `None` if there were none.

    If `pace` is given, the reader can switch the axis between time and iterations.
    """
    lanes = found.all()
    if not lanes:
        return None
    worst = sorted(lanes, key=lambda lane: -len(lane.events) - len(lane.spans))[:LANES_MAX]
    shown = sorted(worst, key=lambda lane: natural(lane.name))
    events = sum(len(lane.events) for lane in lanes)
    spans = sum(len(lane.spans) for lane in lanes)
    counts = [count_text(n, what) for n, what in ((spans, "outage"), (events, "event")) if n]
    caption = f"{' and '.join(counts)} at {count_text(len(lanes), 'node')}"
    if len(shown) < len(lanes):
        caption += f"; the {len(shown)} most affected nodes are shown"
    x = "virtual time" if is_virtual else "time since the first record"
    svg = timeline(shown, end_s=found.end_s, told=caption, x=x)
    if pace is not None and pace.is_known:
        x, count = "iterations", pace.iterations_at
        svg = either(timeline(shown, end_s=found.end_s, told=caption, x=x, count=count), svg)
    return ReportFigure(svg=svg, told=caption, shapes=_signs(shown))


def _told(name: str, node: NodeSummary | None, state: State, title: str) -> str:
    """Returns a node's tooltip, in which `title` names the score."""
    if node is None:
        return f"{name}: {STATES[state]}"
    ending = "training came to the end" if state == "ended" else STATES[state]
    known = [ending, count_text(node.iterations, "iteration")]
    if node.is_scored:
        known.append(f"{title} {figure_text(node.fid)}")
    known.append(f"{node.traffic.sent} sent, {node.traffic.received} received")
    return f"{name}: {', '.join(known)}"


def _signs(lanes: Sequence[Lane]) -> list[tuple[Markup, str]]:
    """Returns a legend entry (symbol, label) for each kind of outage and event in `lanes`."""
    spans = {span.kind for lane in lanes for span in lane.spans}
    events = {event.kind for lane in lanes for event in lane.events}
    return [
        *((swatch(bar(kind)), text) for kind, text in SPANS.items() if kind in spans),
        *((swatch(sign(kind)), text) for kind, text in EVENTS.items() if kind in events),
    ]
