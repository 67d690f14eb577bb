"""Writes scores, losses, consensus and samples as TensorBoard event files.

TensorBoard treats each folder as a run, and draws the same metric of all runs in one chart. So each
node is a run, `nodes/ID`, and three more runs aggregate all nodes: `mean`, `lowest` and `highest`.
Steps are iterations.
"""

import struct
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final

from p2pgan.record.rundir import Log, skimmed_gulps
from p2pgan.views.exports.series import MetricPoint, Series
from p2pgan.views.exports.tables import check_library

_CHANNELS: Final = {0: 1, 2: 3, 3: 3, 4: 2, 6: 4}
"""Channel count by PNG color type."""


def write_events(log: Log, folder: Path) -> int:
    """Exports a log to a new folder for `tensorboard --logdir`, and returns the number of values.

    Each node becomes one TensorBoard run, and metrics of all nodes together go into the runs
    `mean`, `lowest` and `highest`. Sample images are included only if `log` is a run directory.

    Raises:
        RecordError: if the log cannot be read.
        ConfigError: if tensorboardX is not installed.
    """
    check_library("tensorboardX", "tensorboardX, which writes event files")
    folder.mkdir()
    series, files = Series(log), EventFiles(folder)
    written = sum(files.write(series.points(records)) for records in skimmed_gulps(log))
    return written + files.write(series.over_nodes(is_last=True))


class EventFiles:
    """Writes one TensorBoard event file per node, and one per aggregate such as `mean`.

    Files are closed after each write, since there may be thousands.
    """

    PATTERN: Final = "events.out.tfevents.*.p2pgan"

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._name = self.PATTERN.replace("*", f"{time.time():.6f}")

    def write(self, points: Iterable[MetricPoint]) -> int:
        """Appends points and returns their count."""
        from tensorboardX.proto.event_pb2 import Event

        events = defaultdict(list)
        for point in points:
            summary = {"value": [{"tag": point.name, **_content(point.value)}]}
            events[point.of].append(Event(step=point.step, wall_time=point.wall_s, summary=summary))
        for run, new in events.items():
            (self._folder / run).mkdir(parents=True, exist_ok=True)
            with (self._folder / run / self._name).open("ab") as file:
                head = Event(wall_time=new[0].wall_time, file_version="brain.Event:2")
                file.writelines(_framed(new if file.tell() else [head, *new]))
        return sum(map(len, events.values()))


def _content(value: float | bytes | str) -> dict[str, Any]:
    if isinstance(value, str):
        text = {"dtype": "DT_STRING", "string_val": [value.encode()]}
        return {"tensor": text, "metadata": {"plugin_data": {"plugin_name": "text"}}}
    if not isinstance(value, bytes):
        return {"simple_value": value}
    width, height, _, color = struct.unpack_from(">IIBB", value, 16)
    size = {"width": width, "height": height, "colorspace": _CHANNELS.get(color, 3)}
    return {"image": {**size, "encoded_image_string": value}}


def _framed(events: Iterable[Any]) -> Iterator[bytes]:
    """Yields events in TFRecord framing: length and content, each with a checksum."""
    from tensorboardX.record_writer import masked_crc32c

    for event in events:
        data = event.SerializeToString()
        for part in (struct.pack("<Q", len(data)), data):
            yield part + struct.pack("<I", masked_crc32c(part))
