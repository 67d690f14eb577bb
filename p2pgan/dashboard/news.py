"""Lines about what happened, for the page: those of the run, and the story of each node."""

from typing import Final

import msgspec

from p2pgan.inspect.words import ABOUT_PEERS as ABOUT_PEERS
from p2pgan.inspect.words import DETAILS, Narrator, Turn, Weight, text_of, weigh
from p2pgan.record.schema import Record

UNTOLD: Final = (DETAILS - {"run_started"}) | {"round_finished"}
"""Kinds that are counted and drawn, and make no line; there are thousands."""

OWN: Final = frozenset({"scores", "checkpoint_saved", "samples_saved", "agreed", "overlay_changed"})
"""What every node does all the time: a line of its story, none of the run's news."""


class News(msgspec.Struct, frozen=True, kw_only=True):
    """One line."""

    id: int
    """Number of its record."""
    at_s: float
    node: str
    kind: str
    weight: Weight
    text: str
    about: str = ""
    """The node that it has happened to, if `text` begins with its name."""
    predicate: str = ""
    """What follows that name, as far as it is the same for several nodes."""


class Chronicle:
    """Keeps the lines of a run."""

    def __init__(self) -> None:
        self.run: list[News] = []
        """What everybody wants to know."""
        self.stories: dict[str, list[News]] = {}
        """What each node did and met."""
        self._narrator = Narrator()

    def tell(self, record: Record, number: int, at_s: float, *, is_turn: bool = False) -> None:
        """Takes a record of a kind that is told, or any of a node that is doubted.

        Args:
            record: what happened.
            number: of the record in its run.
            at_s: when.
            is_turn: not looked at; the records say it.
        """
        told = self._narrator.retell(record)
        if record.kind in UNTOLD or weigh(record) == "detail":
            return
        if record.node:
            self.stories.setdefault(record.node, []).append(_news(record, number, at_s))
        if told is not None and record.kind not in OWN:
            self.run.append(news := _news(told, number, at_s))
            if news.about not in ("", record.node):
                self.stories.setdefault(news.about, []).append(news)


def _news(record: Record, number: int, at_s: float) -> News:
    about, predicate = (record.about, record.predicate) if isinstance(record, Turn) else ("", "")
    return News(
        id=number,
        at_s=at_s,
        node=record.node,
        kind=record.kind,
        weight=weigh(record),
        text=text_of(record),
        about=about,
        predicate=predicate.partition(", process")[0],
    )
