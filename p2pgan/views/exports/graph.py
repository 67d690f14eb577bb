"""Exports a run's overlay, annotated with scores and traffic, for graph tools."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import msgspec

from p2pgan.config.scorers import LOSS, worded
from p2pgan.config.virtual import ITERATION_MAX_S, SPLIT_SHARE
from p2pgan.overlay.files import from_node_link
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.layout import positions
from p2pgan.overlay.properties import IDEAL_LINK
from p2pgan.record import schema
from p2pgan.record.order import RecordClock
from p2pgan.record.presence import Presence
from p2pgan.record.rundir import Log
from p2pgan.record.schema import Record
from p2pgan.types import COORDINATOR
from p2pgan.views.algorithms import overlay_with, traits_of
from p2pgan.views.diagnosis.evidence import Evidence, Pair, pair_of
from p2pgan.views.diagnosis.links import measured_links
from p2pgan.views.site_names import Disclosure
from p2pgan.views.summary import RunState
from p2pgan.views.vectors.exchanges import Edge

Spell = tuple[float, float]
"""Start and end in seconds of the run."""

SIGNATURE = "p2pgan logs graph"
"""What every exported node gives as its `measured_by`. Not all formats describe a whole graph."""

TICK_S = 1e-6
"""Gap between consecutive values, since Gephi's intervals are closed."""

_WIDTH_PX = 1000.0

_PX_PER_INCH = 72


def graph_of(log: Log, format: str) -> Overlay:
    """Returns the graph of a run's nodes, annotated with scores, traffic and layout positions.

    `format` names the graph file format whose attribute names are used. The edges are those of the
    run's initial graph, if `log` is a run directory, and all that carried network weights. GEXF
    graphs are animated: an edge exists only while a transfer is in flight on it, and unused edges
    are omitted. Speeds and links are given as measured, or else as the run's overlay states them,
    so that virtual time can use the graph as its overlay.

    Raises:
        RecordError: if the log cannot be read.
        OverlayError: if the run's `overlay.json` cannot be read.
    """
    state = RunState.read(log, story := _Story())
    nodes, edges, evidence = story.node_totals(state), _totals_by_edge(state), state.evidence()
    machines, links = machine_attributes(evidence), link_attributes(evidence)
    nodes = {node: totals | machines.get(node, {}) for node, totals in nodes.items()}
    plan = overlay_with(log, nodes, edges)
    sharing = Disclosure(log, is_named=False)
    labels = {node: {"label": name} for node, name in sharing.names.items()}
    rows = [
        {"source": one, "target": other}
        | edges.get(pair_of(one, other), _edge_totals([]))
        | {name: stated[name] for name in (*IDEAL_LINK, "latency_ms") if name in stated}
        | links.get(pair_of(one, other), {})
        for one, other, stated in plan.graph.edges(data=True)
    ]
    for row in rows:
        if "latency_s" in row:  # it wins, so an edit of the other would be ignored
            row.pop("latency_ms", None)
    if format == "gexf":
        ways = story.ways()
        nodes = {
            node: totals | story.node_times(node, state.presence) for node, totals in nodes.items()
        }
        rows = [row | {"spells": ways[pair]} for row in rows if (pair := _ends(row)) in ways]
    if format == "dot":
        most = max((row["weight"] for row in rows), default=0) or 1
        rows = [row | {"penwidth": round(0.2 + 4 * row["weight"] / most, 2)} for row in rows]
    tables = {
        "graph": {"name": state.run or plan.name, "family": plan.family},
        "nodes": [
            {"id": node, "measured_by": SIGNATURE}
            | labels.get(node, {})
            | nodes.get(node, {})
            | place
            for node, place in zip(plan.nodes, _places(plan, format), strict=True)
            if node in nodes or format != "gexf"  # without times it would always exist
        ],
        "edges": rows,
    }
    return from_node_link(tables, str(log))


def _places(overlay: Overlay, format: str) -> Iterator[dict[str, Any]]:
    """Yields each node's position as the attributes that readers of `format` expect."""
    place_N2 = positions(overlay)
    place_N2 = place_N2 - (place_N2.min(0) + place_N2.max(0)) / 2
    place_N2 *= _WIDTH_PX / 2 / max(1e-9, abs(place_N2).max())
    for x, y in place_N2.round(1).tolist():
        match format:
            case "gexf":
                yield {"viz": {"position": {"x": x, "y": y, "z": 0.0}}}
            case "cytoscape":
                yield {"position": {"x": x, "y": -y}}
            case "dot":  # in inches; `!` makes `neato` keep the position
                yield {"pos": f"{x / _PX_PER_INCH:.2f},{y / _PX_PER_INCH:.2f}!"}
            case _:
                yield {"x": x, "y": y}


class _Story:
    """Collects from a log each node's and edge's totals, and the periods in which it was active."""

    def __init__(self) -> None:
        self._scorer = ""
        self._clock = RecordClock()
        self._scores: defaultdict[str, list[tuple[float, dict[str, float | None]]]]
        self._scores = defaultdict(list)
        self._half_ways: dict[str, tuple[Pair, float]] = {}
        """Pair and time of the vectors seen at one end only, by exchange."""
        self._ways: defaultdict[Pair, list[Spell]] = defaultdict(list)

    def add(self, record: Record) -> None:
        self._clock.see(record)
        now_s = self._clock.since_s(record)
        node, body = record.node, record.body
        match body:
            case schema.VectorSent() | schema.VectorReceived():
                self._end_of_way(body.exchange, pair_of(node, body.peer), now_s)
            case schema.VectorDropped() if body.exchange in self._half_ways:
                self._end_of_way(body.exchange, pair_of(node, body.peer), now_s)
            case schema.Scores():
                self._scorer = LOSS if isinstance(body, schema.Evaluated) else ""
                self._scores[node].append((now_s, {"fid": body.fid, "ms": body.ms}))

    def _end_of_way(self, exchange: str, pair: Pair, now_s: float) -> None:
        half = self._half_ways.pop(exchange, None)
        if half is None:
            self._half_ways[exchange] = pair, now_s
        else:  # with clock skew, a vector can seem to arrive before it was sent
            self._ways[pair].append((min(half[1], now_s), max(half[1], now_s)))

    def node_totals(self, state: RunState) -> dict[str, dict[str, Any]]:
        """Returns the final counts and scores of each node."""
        totals, trained = {}, state.history.curve.last()
        for node in state.nodes():
            fields: dict[str, Any] = msgspec.structs.asdict(row := node.traffic)
            del fields["node"]
            fields |= {"rounds": node.rounds, "iterations": node.iterations} if node.rounds else {}
            if scores := state.history.latest.current.get(row.node):
                own = trained.get(row.node, scores) if scores.after else scores  # before that step
                fields |= {"fid": own.fid, "ms": own.ms}
            totals[row.node] = {
                k: v for k, v in worded(fields, self._scorer).items() if v is not None
            }
        return totals

    def node_times(self, node: str, presence: Presence) -> dict[str, Any]:
        """Returns a node's time-dependent attributes for an animated GEXF graph.

        These are the periods in which it was running, and each score with the period in which it
        was the latest.
        """
        spells = _united(presence.lives(node))
        if not spells:
            return {}
        times: dict[str, Any] = {"spells": spells}
        scores = self._scores.get(node, [])
        ends = [at_s - TICK_S for at_s, _ in scores[1:]] + [spells[-1][1]]
        for name in ("fid", "ms"):
            values = [
                [value, at_s, max(at_s, end_s)]
                for (at_s, metrics), end_s in zip(scores, ends, strict=False)
                if (value := metrics[name]) is not None
            ]
            if values:
                times[name] = values
        return dict(worded(times, self._scorer))

    def ways(self) -> dict[Pair, list[Spell]]:
        """Returns, for each pair of nodes, the time intervals in which a transfer was in flight."""
        whole = {pair: list(spells) for pair, spells in self._ways.items()}
        for pair, at_s in self._half_ways.values():
            whole.setdefault(pair, []).append((at_s, at_s))
        return {pair: _united(spells) for pair, spells in whole.items()}


def _totals_by_edge(state: RunState) -> dict[Pair, dict[str, Any]]:
    both: defaultdict[Pair, list[Edge]] = defaultdict(list)
    for edge in state.links():
        both[pair_of(edge.sender, edge.receiver)].append(edge)
    return {pair: _edge_totals(edges) for pair, edges in both.items()}


def _edge_totals(edges: list[Edge]) -> dict[str, Any]:
    """Sums the transfer counts and bytes of `edges`, the directions of one undirected edge.

    It adds `weight`, the number of received transfers, which graph tools draw as thickness.
    """
    names = ("sent", "received", "mixed", "dropped", "bytes_sent")
    totals = {name: sum(getattr(edge, name) for edge in edges) for name in names}
    return {"weight": float(totals["received"])} | totals


def _united(spells: Iterable[Spell]) -> list[Spell]:
    """Merges overlapping (start, end) time intervals, and lengthens empty ones to `TICK_S`."""
    united: list[Spell] = []
    for start_s, end_s in sorted(spells):
        if united and start_s <= united[-1][1] + TICK_S:
            united[-1] = (united[-1][0], max(united[-1][1], end_s))
        else:
            united.append((start_s, max(end_s, start_s + TICK_S)))
    return united


def _ends(row: Mapping[str, Any]) -> Pair:
    return pair_of(row["source"], row["target"])


def machine_attributes(run: Evidence) -> dict[str, dict[str, float]]:
    """Returns each measured node's `iteration_s`.

    It includes the node's scoring, for which a simulation allows no time of its own.
    """
    share = SPLIT_SHARE if _is_split(run) else 1.0
    times_s = {
        name: node.iteration_s / share + node.score_s / node.trained
        for name, node in run.trainers.items()
        if node.iteration_s > 0
    }
    return {
        name: {"iteration_s": _rounded(min(time_s, ITERATION_MAX_S))}
        for name, time_s in times_s.items()
    }


def _is_split(run: Evidence) -> bool:
    return not traits_of(run.history.settings.get("algorithm")).workers_generate


def link_attributes(run: Evidence) -> dict[Pair, dict[str, float]]:
    """Returns those of each link's `latency_s`, `bandwidth_mbps` and `loss` that the log tells."""
    attributes = {}
    for link in measured_links(run):
        values = {"loss": link.loss} if link.is_dead or any(link.arrived) else {}
        if link.transfer_s and link.size_bytes > 0:
            values |= {"latency_s": link.latency_s, "bandwidth_mbps": link.mbps}
        attributes[link.ends] = {name: _rounded(value) for name, value in values.items()}
    if _is_split(run):  # batches are not timed, so a worker's best link stands for its spoke
        for worker in run.trainers:
            own = [values for ends, values in attributes.items() if worker in ends]
            best = max(own, key=lambda values: values.get("bandwidth_mbps", 0), default={})
            attributes[pair_of(worker, COORDINATOR)] = best
    return attributes


def _rounded(value: float) -> float:
    return float(f"{value:.4g}")
