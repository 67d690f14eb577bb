"""Plain-text tables of exchanges, traffic, quality and class recognition."""

import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any

from p2pgan.errors import RecordError
from p2pgan.files import natural
from p2pgan.record.history import figure_in
from p2pgan.record.scores import (
    FORGOTTEN,
    QUALITY_FIGURES,
    Classes,
    Recognitions,
    recognition_statistics,
)
from p2pgan.record.traffic import Direction, Prediction, TrafficRow
from p2pgan.text.escaping import printable
from p2pgan.text.wording import bytes_text, count_text, number_text
from p2pgan.views.vectors.exchanges import (
    DENSE_NODES_MAX,
    By,
    Edge,
    NodeTraffic,
    VectorTally,
    What,
    matrix_of,
)

MATRIX_NODES_MAX = 12
"""With more nodes a matrix has shades in place of numbers, to fit a terminal."""

SHADED_NODES_MAX = 64
"""With more nodes, exchanges are listed by node, unless a matrix is asked for."""

SHADES = "░▒▓█"
"""The shades for the four quarters of the range from 0 to the largest value."""


def table(header: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Formats a table, with the first column left-aligned and the others right-aligned."""
    cells = [[*map(printable, row)] for row in (header, *rows)]
    widths = [max(len(row[column]) for row in cells) for column in range(len(header))]
    return "\n".join(
        "  ".join(
            cell.rjust(width) if column else cell.ljust(width)
            for column, (cell, width) in enumerate(zip(row, widths, strict=True))
        ).rstrip()
        for row in cells
    )


def exchanges_text(counted: VectorTally, what: What, by: By | None = None) -> str:
    """Formats who sent network weights to whom, and the reasons why transfers were dropped.

    `what` is the quantity that a matrix shows. `by` selects a matrix, or a row per edge or node;
    the default is a matrix if it fits the terminal, and a row per node otherwise.
    """
    edges = counted.edges()
    if not edges:
        return "no vectors on record"
    nodes = len(counted.nodes())
    if by is None:
        by = "matrix" if nodes <= SHADED_NODES_MAX else "node"
    match by:
        case "edge":
            body = _edges_text(edges)
        case "node":
            body = _nodes_text(counted.node_traffic())
        case "matrix" if nodes <= MATRIX_NODES_MAX:
            body = _matrix_text(counted, what)
        case "matrix" if nodes > DENSE_NODES_MAX:
            raise RecordError(
                message=f"a matrix can show at most {DENSE_NODES_MAX:,} nodes, not {nodes:,}",
                at="--by",
                hint="use `--by edge` or `--by node`",
            )
        case "matrix":
            body = _shaded_text(counted, what)
    reasons = [
        f"{title} {times}: {printable(reason)}"
        for title, counts in (("dropped", counted.reasons), ("discarded", counted.discarded))
        for reason, times in (+counts).most_common()
    ]
    return "\n\n".join([body, *(["\n".join(reasons)] if reasons else [])])


def traffic_text(
    rows: Sequence[TrafficRow], communication: Mapping[str, Any], cut_off: Collection[str] = ()
) -> str:
    """Formats a table of measured and predicted traffic for each kind of message.

    Args:
        rows: one row for each kind of message.
        communication: the predicted bytes of a single exchange between coordinator and workers, as
            a dictionary of the fields of `p2pgan.request.traffic_formulas.Communication`.
        cut_off: the nodes whose counts are incomplete, because they were killed and restarted.
    """
    if not rows:
        return "no messages on record"
    header = "kind|way|messages|predicted|payload each|predicted|payload|ratio|overhead"
    parts = [table(header.split("|"), [_traffic_row(row) for row in rows])]
    if any(row.predicted is not None and row.predicted.is_most for row in rows):
        parts.append("≤: at most, since a draw may find nobody to send to")
    if cut_off:
        names = ", ".join(f"`{printable(node)}`" for node in sorted(cut_off, key=natural))
        parts.append(f"counts are incomplete for nodes that were killed and restarted: {names}")
    parts += list(_overhead_facts(rows))
    facts = list(_communication_facts(communication))
    return "\n\n".join([*parts, *(["\n".join(facts)] if facts else [])])


WAYS: dict[Direction, str] = {
    "coordinator to worker": "C→W",
    "worker to coordinator": "W→C",
    "worker to worker": "W→W",
    "node to node": "N→N",
    "any": "-",
}
"""Directions as the thesis abbreviates them."""


def _traffic_row(row: TrafficRow) -> list[str]:
    predicted = row.predicted or Prediction(messages=0, payload_bytes=0)
    sign = "≤ " if predicted.is_most else ""
    return [
        row.kind,
        WAYS[row.direction],
        str(row.messages),
        "-" if row.predicted is None else f"{sign}{predicted.messages}",
        _each_text(row.payload_bytes, row.messages),
        _each_text(predicted.payload_bytes, predicted.messages),
        bytes_text(row.payload_bytes) if row.payload_bytes else "-",
        "-" if row.ratio is None else f"{row.ratio:.4f}",
        "-" if row.overhead is None else f"{100 * row.overhead:.2f} %",
    ]


def _overhead_facts(rows: Sequence[TrafficRow]) -> Iterator[str]:
    """Yields a line with the bytes spent on headers and control messages, if they are known."""
    if any(row.bytes is None for row in rows):
        return
    payload_bytes = sum(row.payload_bytes for row in rows)
    extra = sum(row.bytes or 0 for row in rows) - payload_bytes
    share = f", {100 * extra / payload_bytes:.2f} % of the payload" if payload_bytes else ""
    yield f"headers and the protocol's own messages: {bytes_text(extra)}{share}"


def _each_text(payload_bytes: int, messages: int) -> str:
    return bytes_text(payload_bytes / messages) if payload_bytes and messages else "-"


COMMUNICATION_TITLES = {
    "coordinator_sends": "coordinator to workers, at the coordinator",
    "worker_receives": "coordinator to worker, at a worker that takes part",
    "worker_sends": "worker to coordinator, at a worker that takes part",
    "coordinator_receives": "workers to coordinator, at the coordinator",
    "between_workers": "worker to worker, at a worker that takes part",
}
"""The row titles of table 5.4 of the thesis, by field name."""


def _communication_facts(communication: Mapping[str, Any]) -> Iterator[str]:
    """Yields lines with the predicted size and number of exchanges among coordinator and workers.

    The rows follow table 5.4 of Hardy's thesis (2019). A run without such exchanges yields nothing.
    """
    shown = {name: communication.get(name) for name in COMMUNICATION_TITLES}
    if all(size is None for size in shown.values()):
        return
    yield "one communication, as configured (thesis, table 5.4):"
    for name, title in COMMUNICATION_TITLES.items():
        if (size := shown[name]) is not None:
            times = "among_workers" if name == "between_workers" else "with_coordinator"
            yield f"  {title}: {bytes_text(size)}, {communication[times]} times"


def quality_lines(quality: Mapping[str, Any]) -> Iterator[str]:
    """Formats the end-of-run quality metrics, as returned by `quality_statistics`, line by line."""
    yield f"{quality_head(quality)}:"
    for name in (name for name in QUALITY_FIGURES if name in quality):
        row = quality[name]
        yield (
            f"  {name} {number_text(row['mean'])} ± {number_text(row['std'])} over nodes, "
            f"{number_text(row['min'])} to {number_text(row['max'])}"
        )
    if copies := figure_in(quality, "copies", "mean"):
        yield f"  {copies:.1%} of the samples are copies of training images"
    shares = " ".join(number_text(share) for share in quality["histogram"])
    yield f"  shares of the classes: {shares}"
    yield f"  {least_share_text(quality)}"


def least_share_text(quality: Mapping[str, Any]) -> str:
    """Returns a sentence with the smallest fraction of any node's generated images in any class.

    This reveals a class that one generator has dropped, which the mean over nodes would hide.
    """
    share = quality["least_share"]
    if share is None or math.isnan(share):
        return "the class shares of at least one node are unknown"
    return f"every node makes at least {100 * share:.1f} % of each class"


def quality_head(quality: Mapping[str, Any]) -> str:
    """Returns a heading with the numbers of nodes and images behind the quality metrics."""
    return (
        f"quality of {count_text(len(quality['nodes']), 'node')} on {quality['samples']} samples "
        f"(precision and recall on {quality['compared']}, nearest training images of "
        f"{quality['nearest_samples']})"
    )


def _matrix_text(counted: VectorTally, what: What) -> str:
    nodes = counted.nodes()
    rows = [
        [node, *(_cell(value, what) for value in row)]
        for node, row in zip(nodes, matrix_of(counted.edges(), what, nodes).tolist(), strict=True)
    ]
    return table(["from \\ to", *nodes], rows)


def _cell(value: float, what: What) -> str:
    if value == 0 and what != "staleness":
        return "."
    return bytes_text(value) if what == "bytes" else number_text(value)


def _shaded_text(counted: VectorTally, what: What) -> str:
    """Formats the quantity `what` as a sender-by-receiver matrix with one character per cell.

    Cells are digits if all values are integers from 0 to 9, and shaded blocks otherwise.
    """
    nodes = counted.nodes()
    nothing = None if what == "staleness" else 0.0
    rows = [
        [None if value != value or value == nothing else value for value in row]
        for row in matrix_of(counted.edges(), what, nodes).tolist()
    ]
    known = [value for row in rows for value in row if value is not None]
    are_digits = all(value in range(10) for value in known)
    most = max(known, default=0.0)
    width = max(len(printable(node)) for node in nodes)
    head = f"{what} from each node (row) to each (column, in the same order)"
    lines = [
        f"{printable(node):<{width}}  "
        + "".join(
            "·" if value is None else str(int(value)) if are_digits else _shade(value, most)
            for value in row
        )
        for node, row in zip(nodes, rows, strict=True)
    ]
    if are_digits:
        return "\n".join([head, "", *lines])
    steps = [most * step / len(SHADES) for step in range(1, len(SHADES) + 1)]
    legend = [
        f"{shade} up to {_cell(step, what)}" for shade, step in zip(SHADES, steps, strict=True)
    ]
    return "\n".join([head, "", *lines, "", ", ".join(["· none", *legend])])


def _shade(value: float, most: float) -> str:
    """Returns the block character whose darkness shows `value` on a scale from 0 to `most`."""
    share = value / most if most > 0 else 0.0
    return SHADES[max(0, math.ceil(share * len(SHADES)) - 1)]


def _nodes_text(nodes: Sequence[NodeTraffic]) -> str:
    header = "node sent arrived dropped received mixed partners bytes_sent bytes_received"
    rows = [
        [
            node.node,
            *map(str, (node.sent, node.arrived, node.dropped_out, node.received, node.mixed)),
            str(node.partners),
            bytes_text(node.bytes_sent),
            bytes_text(node.bytes_received),
        ]
        for node in nodes
    ]
    return table(header.split(), rows)


def _edges_text(edges: Sequence[Edge]) -> str:
    header = "from to sent received dropped on_way mixed judged bytes_received staleness"
    rows = [
        [
            edge.sender,
            edge.receiver,
            *map(str, (edge.sent, edge.received, edge.dropped, edge.on_way)),
            *map(str, (edge.mixed, edge.judged)),
            bytes_text(edge.bytes_received),
            number_text(edge.staleness_rounds),
        ]
        for edge in edges
    ]
    return table(header.split(), rows)


MEANING = (
    "how often a node's discriminator rates a real test image of a class above a\n"
    f"generated one; below {FORGOTTEN:g} (*) the class is forgotten"
)


def recognition_text(recognitions: Recognitions) -> str:
    """Formats how well each discriminator recognizes each class, at the end and over time."""
    last, looks = recognitions.last, recognitions.looks
    if not last:
        return "nothing on record; `p2pgan simulate --set score.discriminators=true` measures it"
    classes = range(max(map(len, last.values())))
    rows = [
        [node, *map(_recognition_cell, known), _forgotten(known)] for node, known in last.items()
    ]
    parts = [
        f"{MEANING}\n\nat the end:",
        table(["node", *map(str, classes), "forgotten"], rows),
        "over time, of all nodes and classes:",
        table(["iterations", "mean", "least", "forgotten"], list(map(_look_row, looks.items()))),
    ]
    return "\n\n".join(parts)


def _recognition_cell(known: float | None) -> str:
    if known is None or math.isnan(known):
        return "-"
    return f"{known:.2f}{'*' if known < FORGOTTEN else ' '}"


def _forgotten(classes: Classes) -> str:
    count = sum(known is not None and known < FORGOTTEN for known in classes)
    return str(count)


def _look_row(look: tuple[int, Mapping[str, Classes]]) -> list[str]:
    iterations, rows = look
    statistics = recognition_statistics(rows)
    assert statistics is not None
    figures = [statistics["mean"], statistics["least"]]
    return [
        f"{iterations:,}",
        *("-" if math.isnan(figure) else f"{figure:.2f}" for figure in figures),
        "-" if math.isnan(statistics["forgotten"]) else f"{100 * statistics['forgotten']:.0f} %",
    ]
