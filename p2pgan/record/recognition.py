"""Measures how well discriminators recognize each class, and which they have forgotten."""

import math
import statistics
from collections.abc import Mapping, Sequence
from typing import Any, Final

from p2pgan.files import natural
from p2pgan.record.schema import CheckpointRestored, NodeStarted, Recognition, Record

FORGOTTEN: Final = 0.25
"""The recognition below which a class counts as forgotten: in three of four comparisons, the
discriminator prefers a generated image to a real one. A good generator gives about 0.5."""

Classes = Sequence[float | None]
"""Recognition per class in [0, 1]; missing without images, or after divergence."""


class Recognitions:
    """Collects, from a log, how well each node's discriminator recognizes each image class.

    Recognition is how often it rates a real image of the class above a generated image.
    """

    def __init__(self) -> None:
        self._seen: dict[str, dict[int, Classes]] = {}
        self._restored: dict[str, int] = {}

    def add(self, record: Record) -> None:
        node, body = record.node, record.body
        match body:
            case Recognition():
                self._seen.setdefault(node, {})[body.iterations] = body.classes
            case CheckpointRestored():
                self._restored[node] = body.iterations
            case NodeStarted():  # training beyond its checkpoint is lost
                seen, saved = self._seen.pop(node, {}), self._restored.pop(node, -1)
                if kept := {made: known for made, known in seen.items() if made <= saved}:
                    self._seen[node] = kept

    @property
    def looks(self) -> dict[int, dict[str, Classes]]:
        """The per-class recognition rates as `{iteration: {node id: rates}}`.

        Nodes may be measured at different iterations. The keys are the iterations of the node with
        the most measurements, and every other measurement is filed under the nearest key.
        """
        nodes = sorted(self._seen, key=natural)
        often = max((self._seen[node] for node in nodes), key=len, default={})
        looks: dict[int, dict[str, Classes]] = {iterations: {} for iterations in sorted(often)}
        for node in nodes:
            for iterations, known in sorted(self._seen[node].items()):
                nearest = min(looks, key=lambda told: abs(told - iterations))
                looks[nearest][node] = known
        return looks

    @property
    def last(self) -> dict[str, Classes]:
        """The most recent per-class recognition rates of each node's discriminator, by node id."""
        return {
            node: self._seen[node][max(self._seen[node])]
            for node in sorted(self._seen, key=natural)
        }


def recognition_statistics(rows: Mapping[str, Classes]) -> dict[str, Any] | None:
    """Summarizes how well the discriminators recognize each image class, for `summary.json`.

    `rows` maps each node id to its recognition rate per class. The result has the mean and the
    minimum of all rates, the fraction of rates below `FORGOTTEN`, and the mean of each class. It is
    `None` if `rows` is empty, and all NaN if a node has diverged.
    """
    if not rows:
        return None
    known = {node: [_number(value) for value in classes] for node, classes in rows.items()}
    if any(all(map(math.isnan, classes)) for classes in known.values()):
        nothing = [math.nan] * max(map(len, known.values()))
        return {"mean": math.nan, "least": math.nan, "forgotten": math.nan, "classes": nothing}
    values = [value for classes in known.values() for value in classes if not math.isnan(value)]
    return {
        "mean": statistics.fmean(values),
        "least": min(values),
        "forgotten": sum(value < FORGOTTEN for value in values) / len(values),
        "classes": [statistics.fmean(of_class) for of_class in zip(*known.values(), strict=True)],
    }


def _number(value: float | None) -> float:
    return math.nan if value is None else value
