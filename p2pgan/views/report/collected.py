"""The report's data beyond the summary, gathered in the same pass over the log."""

import base64
from collections import Counter, defaultdict
from collections.abc import Sequence
from functools import cached_property
from pathlib import Path
from typing import Final, TypeVar

import numpy as np
import numpy.typing as npt

from p2pgan.files import natural
from p2pgan.record import schema
from p2pgan.record.traffic import MeasuredTraffic
from p2pgan.types import COORDINATOR
from p2pgan.views.clock import RecordClock
from p2pgan.views.pictures import png_inside, saved_sheet

Item = TypeVar("Item")
Course = tuple[npt.NDArray[np.float64], npt.NDArray[np.float64]]

BYTES_MAX: Final = 3_000_000
"""The budget for all saved images of a page, before base64 adds a third."""

NODES_MAX: Final = 2
MOMENTS_MAX: Final = 10


class ReportData:
    """Collects a log's traffic, losses, samples and pace. Add all records before asking."""

    def __init__(self) -> None:
        self.traffic, self._clock = MeasuredTraffic(), RecordClock()
        self.losses: defaultdict[int, dict[str, schema.RoundFinished]] = defaultdict(dict)
        """The rounds by their iterations and node."""
        self.staleness: Counter[int] = Counter()
        """Counts of mixed vectors, by how many rounds they lagged behind their receiver."""
        self.distances: dict[str, float] = {}
        """Each generator's latest distance from the mean."""
        self.dead: set[str] = set()
        """The nodes that do not count in the pace, which would otherwise never reach the end."""
        self._samples: defaultdict[str, dict[int, schema.SamplesSaved]] = defaultdict(dict)
        self._made: dict[str, int] = {}
        self._steps: list[tuple[str, float, int]] = []
        """The node, time and further iterations of each advance."""

    def add(self, record: schema.Record) -> None:
        self._clock.see(record)
        self.traffic.add(record)
        node, body = record.node, record.body
        match body:
            case schema.RoundFinished() if node != COORDINATOR or body.loss_g is not None:
                self.losses[body.iterations][node] = body
            case schema.VectorMixed() if body.staleness_rounds is not None:
                self.staleness[body.staleness_rounds] += 1
            case schema.SamplesSaved():
                self._samples[node][body.iterations] = body
            case schema.Consensus() if body.distances:
                self.distances = body.distances
        if isinstance(body, schema.RoundFinished | schema.Scores):
            self._advance(node, body.iterations, self._clock.since_s(record))

    def _advance(self, node: str, iterations: int, at_s: float) -> None:
        if (more := iterations - self._made.get(node, 0)) > 0:
            self._made[node] = iterations
            self._steps.append((node, at_s, more))

    @property
    def has_pace(self) -> bool:
        """Whether any node has trained, so that iterations can be converted to time and back."""
        return bool(self._made)

    def iterations_at(self, at_s: float) -> float:
        """Returns the coordinator's iterations at a time, or else the mean of the living nodes."""
        return float(np.interp(at_s, *self._course))

    def time_at(self, iterations: float) -> float:
        """Returns the seconds after which the run had made so many iterations."""
        return float(np.interp(iterations, *self._course[::-1]))

    @cached_property
    def _course(self) -> Course:
        nodes = set(self._made)
        nodes = nodes & {COORDINATOR} or nodes - self.dead or nodes
        steps = [(at_s, more) for node, at_s, more in self._steps if node in nodes]
        times_s, more = np.array([(0.0, 0), *steps], dtype=float).T
        return np.maximum.accumulate(times_s), np.cumsum(more) / max(1, len(nodes))

    def samples(self, folder: Path) -> dict[int, dict[str, str]]:
        """Returns the saved samples of a few nodes as data URIs, by a few evenly spaced iterations.

        The result is empty if no image can be read from the run's `folder`.
        """
        saved = {
            node: self._samples[node]
            for node in _some(sorted(self._samples, key=natural), NODES_MAX)
        }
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
    paths = sorted(folder.glob("pictures/samples*.png"))[:NODES_MAX]
    files = (png_inside(folder, path, BYTES_MAX // NODES_MAX) for path in paths)
    return [data_uri(file) for file in files if file]


def data_uri(file: bytes, kind: str = "png") -> str:
    """Returns an image file as a URI, or nothing for an empty one."""
    return f"data:image/{kind};base64,{base64.b64encode(file).decode()}" if file else ""


def _some(items: Sequence[Item], most: int) -> list[Item]:
    """Returns at most `most` evenly spaced items, including the first and the last."""
    if len(items) <= most:
        return list(items)
    return [items[round(place * (len(items) - 1) / (most - 1))] for place in range(most)]
