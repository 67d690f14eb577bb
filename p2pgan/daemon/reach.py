"""Finds links that lack a direction."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from p2pgan.inspect.words import way_in_words
from p2pgan.record.schema import LinkChanged

ONE_WAY_S: Final = 5.0
"""Delay before a one-way link is reported; a reverse circuit takes less."""

NO_WAY_S: Final = 30.0
"""Delay before a missing link is reported; nodes are started by hand, one by one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Gap:
    """A link that has lacked a direction for longer than routing takes."""

    is_one_way: bool
    """Whether the other direction works, so that one node gives and gets nothing."""
    text: str


class Reach:
    """Tracks the routes of all links and finds changes worth logging.

    Two direct routes are the default, and the machine itself logs a link that has just ended.
    """

    def __init__(self) -> None:
        self._since_s: dict[str, tuple[int, float]] = {}
        """Each link's number of working directions, and since when."""
        self._told: dict[str, LinkChanged] = {}
        self.gaps: list[Gap] = []

    def look(self, links: Mapping[str, LinkChanged], now: float) -> list[LinkChanged]:
        """Updates `gaps` from the links to expected neighbors, and returns the changes to log."""
        for peer in self._since_s.keys() - links.keys():
            del self._since_s[peer]
        self.gaps, news = [], []
        for link, ways in self._lasting(links, now):
            if ways < 2:
                self.gaps.append(Gap(is_one_way=ways == 1, text=way_in_words(link)))
            usual = LinkChanged(peer=link.peer, outward="direct", inward="direct")
            if _ways(link) != _ways(self._told.get(link.peer, usual)):
                self._told[link.peer] = link
                news.append(link)
        return news

    def _lasting(
        self, links: Mapping[str, LinkChanged], now: float
    ) -> Iterator[tuple[LinkChanged, int]]:
        for peer, link in links.items():
            ways = (link.outward != "none") + (link.inward != "none")
            if peer not in self._since_s or self._since_s[peer][0] != ways:
                self._since_s[peer] = ways, now
            if now >= self._since_s[peer][1] + (NO_WAY_S, ONE_WAY_S, 0.0)[ways]:
                yield link, ways


def _ways(link: LinkChanged) -> tuple[str, str, str | None]:
    return link.outward, link.inward, link.relay
