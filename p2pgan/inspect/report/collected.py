"""The report's data beyond the summary, gathered in the same pass over the log."""

import base64
import math
import struct
from collections import Counter, defaultdict
from collections.abc import Sequence
from datetime import datetime
from pathlib import Path
from typing import Final, TypeVar

import msgspec
from markupsafe import Markup

from p2pgan.files import natural
from p2pgan.inspect.clock import RecordClock
from p2pgan.inspect.drawing.charts import sheet
from p2pgan.inspect.pictures import file_inside
from p2pgan.inspect.report.figures import Lanes
from p2pgan.inspect.report.pace import Pace
from p2pgan.record.schema import (
    Consensus,
    Record,
    RoundFinished,
    RunStarted,
    SamplesSaved,
    VectorMixed,
)
from p2pgan.record.traffic import MeasuredTraffic
from p2pgan.types import COORDINATOR


class NodeSamples(msgspec.Struct, frozen=True, kw_only=True):
    """A log record about saved sample images, with the id of the node that saved them."""

    node: str
    body: SamplesSaved


class ReportData:
    """Collects a log's traffic, incidents, losses and sample images for the HTML report."""

    def __init__(self) -> None:
        self.traffic = MeasuredTraffic()
        self.lanes = Lanes()
        self.pace = Pace()
        self.versions: dict[str, str] = {}
        self.commit: str | None = None
        self.clock = RecordClock()
        self.losses: defaultdict[int, dict[str, tuple[float | None, float | None]]]
        self.losses = defaultdict(dict)
        """(discriminator, generator) losses by iterations and node."""
        self.staleness: Counter[int] = Counter()
        """Counts of mixed vectors, by how many rounds they lagged behind their receiver."""
        self.samples: list[NodeSamples] = []
        self.distances: dict[str, float] = {}
        """Each generator's latest distance from the mean."""
        self.last: datetime | None = None

    def add(self, record: Record) -> None:
        """Consumes the next record. Records must come in order of wall time."""
        self.clock.see(record)
        self.last = max(self.last or record.wall, record.wall)
        self.traffic.add(record)
        body = record.body
        match body:
            case RunStarted():
                self.versions, self.commit = self.versions or body.versions, body.commit
            case RoundFinished() if record.node != COORDINATOR or body.loss_g is not None:
                self.losses[body.iterations][record.node] = body.loss_d, body.loss_g
            case VectorMixed() if body.staleness_rounds is not None:
                self.staleness[body.staleness_rounds] += 1
            case SamplesSaved():
                self.samples.append(NodeSamples(node=record.node, body=body))
            case Consensus() if body.distances:
                self.distances = body.distances
        at_s = max(0.0, self.clock.since_s(record))  # a wall clock may be set back
        self.lanes.add(record, at_s)
        self.pace.add(record, at_s)
        self.pace.is_virtual = self.clock.is_virtual


# --------------------------------------------------------------------------------------------------
# Saved samples as data URIs. Paths in a log are untrusted: only PNG files in the run are read.

Item = TypeVar("Item")

BYTES_MAX: Final = 3_000_000
"""Budget for all images of a page, before base64 adds a third."""

NODES_MAX: Final = 2
MOMENTS_MAX: Final = 10

_PNG: Final = b"\x89PNG\r\n\x1a\n"
_HEAD: Final = struct.Struct(">8s4x4sII")
"""The PNG header: signature, length and name of the first chunk, width and height."""


class Picture(msgspec.Struct, frozen=True, kw_only=True):
    """An image to embed in the HTML report: its data URI and its size."""

    uri: str
    width_px: int
    height_px: int


class SampleGrid(msgspec.Struct, frozen=True, kw_only=True):
    """Images over time: a row for each moment, a column for each node."""

    nodes: list[str]
    rows: list[tuple[int, list[Markup | None]]]
    """The iteration counts, ascending, each with every node's images at that point."""


def over_time(folder: Path, saved: Sequence[NodeSamples]) -> SampleGrid | None:
    """Returns a table of saved sample images for a few nodes at a few evenly spaced iterations.

    `folder` is the run directory, and `saved` lists the image files. The first and last iterations
    are always included. The result is `None` if no image can be read.
    """
    by_node: defaultdict[str, dict[int, NodeSamples]] = defaultdict(dict)
    for one in saved:
        by_node[one.node][one.body.iterations] = one
    nodes = _some(sorted(by_node, key=natural), NODES_MAX)
    all_moments = sorted({m for node in nodes for m in by_node[node]})
    is_aligned = any(all(m in by_node[node] for node in nodes) for m in all_moments)
    moments = _some(all_moments, MOMENTS_MAX)
    room = BYTES_MAX // max(1, len(nodes) * len(moments))

    def shown(node: str, moment: int) -> Markup | None:
        if not is_aligned:  # the nodes save by time, so each shows its latest images until then
            moment = max((m for m in by_node[node] if m <= moment), default=moment)
        one = by_node[node].get(moment)
        image = picture(folder, one.body.path, room) if one else None
        if one is None or image is None or not 0 < one.body.columns <= one.body.count:
            return None
        grid = one.body.columns, math.ceil(one.body.count / one.body.columns)
        alt_text = f"Images of node {node} after {moment} iterations"
        return sheet(image.uri, (image.width_px, image.height_px), grid, alt_text)

    rows = [(moment, [shown(node, moment) for node in nodes]) for moment in moments]
    return SampleGrid(nodes=nodes, rows=rows) if any(any(row) for _, row in rows) else None


def of_the_end(folder: Path) -> list[Picture]:
    """Returns the sample pictures that were drawn at the end of the run."""
    paths = sorted(folder.glob("pictures/samples*.png"))[:NODES_MAX]
    pictures = (
        picture(folder, str(path.relative_to(folder)), BYTES_MAX // NODES_MAX) for path in paths
    )
    return [shown for shown in pictures if shown]


def picture(folder: Path, inside: str, bytes_max: int) -> Picture | None:
    """Loads a PNG file for embedding; `inside` is its untrusted path relative to `folder`.

    Returns `None` if the file is no PNG, lies outside `folder`, or is larger than `bytes_max`.
    """
    try:
        path = file_inside(folder, folder / inside)
        if path is None or path.stat().st_size > bytes_max:
            return None
        data = path.read_bytes()
    except OSError:
        return None
    if len(data) < _HEAD.size:
        return None
    signature, chunk, width_px, height_px = _HEAD.unpack_from(data)
    if signature != _PNG or chunk != b"IHDR":
        return None
    return Picture(
        uri="data:image/png;base64," + base64.b64encode(data).decode(),
        width_px=width_px,
        height_px=height_px,
    )


def _some(items: Sequence[Item], most: int) -> list[Item]:
    """Returns at most `most` evenly spaced items, including the first and the last."""
    if len(items) <= most:
        return list(items)
    return [items[round(place * (len(items) - 1) / (most - 1))] for place in range(most)]
