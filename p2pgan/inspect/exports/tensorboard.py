"""Scores, losses and consensus as event files, with the pictures that were saved on the way.

TensorBoard takes each folder for a run, and draws the same value of all runs into one chart. So
each node is a run, `nodes/ID`, beside three of all nodes: `mean`, `lowest` and `highest`. Steps are
iterations.
"""

from array import array
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from statistics import fmean
from typing import TYPE_CHECKING, Final

from p2pgan.inspect.exports.tables import check_library
from p2pgan.inspect.pictures import smoothed_sheet
from p2pgan.record.rundir import Log, RunDirectory, check_node_id, skimmed
from p2pgan.record.schema import Consensus, Record, RoundFinished, SamplesSaved, Scores

if TYPE_CHECKING:
    from tensorboardX.proto.summary_pb2 import Summary

OVER_NODES: Final[Mapping[str, Callable[[Iterable[float]], float]]] = {
    "mean": fmean,
    "lowest": min,
    "highest": max,
}
"""Runs of all nodes, and what makes their values."""

_PNG: Final = b"\x89PNG\r\n\x1a\n"
_CHANNELS: Final = {0: 1, 2: 3, 3: 3, 4: 2, 6: 4}
"""Of a PNG, by its color type."""


def write_events(log: Log, folder: Path) -> int:
    """Writes a folder for `tensorboard --logdir`.

    The consensus distance stands in the run `mean`, how far a node is from the mean in the node's.

    Args:
        log: a run directory, or a single log, whose pictures are not found.
        folder: is made.
    Returns:
        Number of values and pictures.
    Raises:
        RecordError: if the log cannot be read.
        ConfigError: without tensorboardX.
    """
    check_library("tensorboardX", "tensorboardX, which writes event files")
    from tensorboardX.event_file_writer import EventsWriter
    from tensorboardX.proto.event_pb2 import Event

    values = _Values()
    for record in skimmed(log):
        values.add(record)
    values.sum_up()
    folder.mkdir()
    written = 0
    for run in values.runs():
        (folder / run).mkdir(parents=True)
        writer = EventsWriter(str(folder / run / "events"))
        for step, wall_s, summary in values.summaries(run, log):
            writer.write_event(Event(step=step, wall_time=wall_s, summary=summary))
            written += 1
        writer.close()
    return written


class _Values:
    """What is to be drawn, at three numbers a point."""

    def __init__(self) -> None:
        self._points: defaultdict[str, dict[str, array[float]]] = defaultdict(dict)
        """Steps, wall times and values in turn, by run and name."""
        self._pictures: defaultdict[str, list[tuple[int, float, SamplesSaved]]] = defaultdict(list)
        self._iterations = 0

    def add(self, record: Record) -> None:
        """Takes up one record; most kinds have nothing to draw."""
        body, wall_s = record.body, record.wall.timestamp()
        match body:
            case RoundFinished():
                self._iterations = max(self._iterations, body.iterations)
                found = {"loss/discriminator": body.loss_d, "loss/generator": body.loss_g}
            case Scores():
                group = "score" if body.after is None else f"score_after_{body.after}"
                found = {f"{group}/fid": body.fid, f"{group}/ms": body.ms}
            case Consensus():
                step = body.iterations or self._iterations
                of_all = {"consensus/generator": body.g, "consensus/discriminator": body.d}
                self._put("mean", step, wall_s, of_all)
                for node, distance in (body.distances or {}).items():
                    self._put(_run_of(node), step, wall_s, {"consensus/generator": distance})
                return
            case SamplesSaved():
                picture = body.iterations, wall_s, body
                self._pictures[_run_of(record.node)].append(picture)
                return
            case _:
                return
        self._put(_run_of(record.node), body.iterations, wall_s, found)

    def _put(self, run: str, step: int, wall_s: float, found: dict[str, float | None]) -> None:
        for name, value in found.items():
            if value is not None:
                self._points[run].setdefault(name, array("d")).extend((step, wall_s, value))

    def sum_up(self) -> None:
        """Makes the runs of all nodes."""
        together: defaultdict[str, defaultdict[int, list[tuple[float, float]]]]
        together = defaultdict(lambda: defaultdict(list))
        for run, points in self._points.items():
            for name in points if run not in OVER_NODES else ():
                for step, wall_s, value in self._triples(run, name):
                    together[name][step].append((value, wall_s))
        for name in together.keys() - self._points["mean"].keys():
            for step, found in sorted(together[name].items()):
                numbers, walls_s = zip(*found, strict=True)
                for run, over in OVER_NODES.items():
                    self._put(run, step, max(walls_s), {name: over(numbers)})

    def runs(self) -> list[str]:
        """Folders to write."""
        return sorted(self._points.keys() | self._pictures.keys())

    def summaries(self, run: str, log: Log) -> Iterator[tuple[int, float, "Summary"]]:
        """Step, wall time and content of each event of a run."""
        from tensorboardX.proto.summary_pb2 import Summary

        for name in sorted(self._points[run]):
            for step, wall_s, value in self._triples(run, name):
                of = Summary.Value(tag=name, simple_value=value)
                yield step, wall_s, Summary(value=[of])
        for step, wall_s, saved in self._pictures[run]:
            if file := _picture(log, saved.path):
                data = smoothed_sheet(file, saved.count, saved.columns)
                image = Summary.Image(
                    width=int.from_bytes(data[16:20]),
                    height=int.from_bytes(data[20:24]),
                    colorspace=_CHANNELS.get(data[25], 3),
                    encoded_image_string=data,
                )
                yield step, wall_s, Summary(value=[Summary.Value(tag="samples", image=image)])

    def _triples(self, run: str, name: str) -> Iterable[tuple[int, float, float]]:
        numbers = self._points[run][name]
        steps = map(int, numbers[::3])
        return zip(steps, numbers[1::3], numbers[2::3], strict=True)


def _run_of(node: str) -> str:
    check_node_id(node, at="node of a record")
    return f"nodes/{node}"


def _picture(log: Log, path: str) -> bytes:
    """A picture of the run, as it lies there; nothing if it is gone, or lies elsewhere."""
    if not isinstance(log, RunDirectory):
        return b""
    place = (log.path / path).resolve()
    if not place.is_relative_to(log.path.resolve()) or not place.is_file():
        return b""
    data = place.read_bytes()
    return data if data.startswith(_PNG) and len(data) > 25 else b""
