"""The news feed of a run, and the story of each node."""

from typing import Final

import msgspec

from p2pgan.record.schema import Record
from p2pgan.text.escaping import printable
from p2pgan.types import COORDINATOR
from p2pgan.views.site_names import Names, renamed
from p2pgan.views.terminal.live import Narrator
from p2pgan.views.terminal.sentences import DETAILS, StatusChange, Weight, text_of, weigh

UNTOLD: Final = (DETAILS - {"run_started"}) | {"round_finished"}
"""Frequent record kinds that are counted and drawn but make no line."""

OWN: Final = frozenset(
    {
        "scores",
        "evaluated",
        "checkpoint_saved",
        "samples_saved",
        "agreed",
        "averaged",
        "overlay_changed",
    }
)
"""Routine record kinds, shown in a node's story but not in the run's news."""


class NewsLine(msgspec.Struct, frozen=True, kw_only=True):
    """One event, described in words, in the dashboard's feed of events."""

    id: int
    """Number of its record."""
    at_s: float
    node: str
    kind: str
    weight: Weight
    text: str
    about: str = ""
    """The node that the line is about, if `text` begins with its name."""
    predicate: str = ""
    """The text after that name, used to group equal news of several nodes."""


class Chronicle:
    """Collects the dashboard's feed of events, both for the whole run and for each node."""

    def __init__(self) -> None:
        self.run: list[NewsLine] = []
        """The lines of general interest."""
        self.stories: dict[str, list[NewsLine]] = {}
        """The lines of each node."""
        self.names: Names = {}
        """What the lines call each node, if not by its id."""
        self._narrator = Narrator()

    def tell(self, record: Record, number: int, at_s: float) -> None:
        """Adds a log record to the event feeds, unless it is routine or repeats an earlier report.

        `number` is the record's position in the log, and `at_s` its time in seconds since the run
        began.
        """
        restated = self._narrator.retell(record)
        if record.kind in UNTOLD or weigh(record) == "detail":
            return
        if record.node:
            self.stories.setdefault(record.node, []).append(_news(record, number, at_s, self.names))
        if restated is not None and record.kind not in OWN:
            self.run.append(news := _news(restated, number, at_s, self.names))
            if news.about not in ("", record.node):
                self.stories.setdefault(news.about, []).append(news)

    def misses(self, node: str) -> bool:
        """Returns whether any record of a node is news, since its peers cannot reach it."""
        return self._narrator.is_doubted(node)

    def tell_divergence(self, node: str, number: int, at_s: float) -> None:
        """Adds an event saying that `node` diverged, as of log record number `number`."""
        name = printable(self.names.get(node, node))
        news = NewsLine(
            id=number,
            at_s=at_s,
            node=node,
            kind="diverged",
            weight="warning",
            text=f"{'the' if node == COORDINATOR else 'node'} {name} diverged",
            about=node,
            predicate="diverged",
        )
        self.run.append(news)
        self.stories.setdefault(node, []).append(news)


def _news(record: Record, number: int, at_s: float, names: Names) -> NewsLine:
    return NewsLine(
        id=number,
        at_s=at_s,
        node=record.node,
        kind=record.kind,
        weight=weigh(record),
        text=text_of(renamed(record, names)),
        about=record.about if isinstance(record, StatusChange) else "",
        predicate=getattr(record, "predicate", "").partition(", process")[0],
    )
