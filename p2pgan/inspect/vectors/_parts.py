"""Follows the parts of a `parts-` model through a log: who holds which, and since when.

A round of a site's work has reached a node once that node has the part which the round trained, at
least as far trained. Older logs do not name parts. There each site's work counts as one part, and a
node takes whatever is newer in a generator that it receives, as its mixer has done.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Sequence
from operator import itemgetter
from statistics import median
from typing import Any, Final, NamedTuple

import msgspec

from p2pgan.errors import RecordError
from p2pgan.inspect.clock import RecordClock
from p2pgan.inspect.terminal.tables import table
from p2pgan.record import schema
from p2pgan.record.history import figure_in
from p2pgan.record.rundir import Log, skimmed
from p2pgan.text.wording import count_text, duration_text, names_text, natural, printable
from p2pgan.types import Net

NO_MEANS: Final = "nothing is averaged: each node keeps the newest copy of each part"

Ages = dict[str, int]
"""The iterations that each part has trained."""


class Delay(msgspec.Struct, frozen=True, kw_only=True):
    """How long the rounds of one site's work took to reach each other node.

    Rounds are the site's own, and 1 means the exchange that follows the work.
    """

    median_rounds: float
    longest_rounds: int
    median_s: float
    longest_s: float


class PartsSpread(msgspec.Struct, frozen=True, kw_only=True):
    """How the sites' work has spread among the nodes of a run."""

    nets: tuple[Net, ...] = ("G",)
    first_round: int
    last_round: int
    nodes: list[str]
    """The nodes whose rounds are in the log."""
    delays: dict[str, Delay | None]
    """By site; `None` if none of its work has reached another node."""
    lacking: dict[str, list[str]]
    """By site, the nodes that lack some of its work when the log ends."""
    held: dict[str, Ages]
    """By node, its parts when the log ends."""
    notes: list[str]


class _Moment(NamedTuple):
    position: int
    """The number of the record."""
    time_s: float


class _Work(NamedTuple):
    """One round of training at a site."""

    round: int
    part: str
    age: int
    ended: _Moment


def spread_of(log: Log, window: range) -> PartsSpread:
    """Analyzes how the work of the rounds in `window` has spread.

    Raises:
        RecordError: if the log cannot be read, or has none of these rounds.
    """
    replay = _Replay()
    for position, record in enumerate(skimmed(log)):
        replay.add(record, position)
    rounds = [work.round for own in replay.works.values() for work in own if work.round in window]
    if not rounds:
        raise RecordError(message=f"no node has finished round {max(1, window.start)}", at=str(log))
    nodes = sorted(replay.works, key=natural)
    return PartsSpread(
        first_round=min(rounds),
        last_round=max(rounds),
        nodes=nodes,
        delays={site: _summed([*replay.delays(site, window)]) for site in nodes},
        lacking={site: [n for n in nodes if replay.lacks(n, site, window)] for site in nodes},
        held={node: replay.held[node] for node in nodes},
        notes=[*replay.notes()],
    )


def _summed(delays: Sequence[tuple[int, float]]) -> Delay | None:
    if not delays:
        return None
    rounds, seconds = zip(*delays, strict=True)
    return Delay(
        median_rounds=median(rounds),
        longest_rounds=max(rounds),
        median_s=median(seconds),
        longest_s=max(seconds),
    )


class _Replay:
    """Applies the logged training and merges to the age of every node's parts."""

    def __init__(self) -> None:
        self.held = defaultdict[str, Ages](dict)
        self.works = defaultdict[str, list[_Work]](list)
        self._firsts = defaultdict[tuple[str, str], list[tuple[int, _Moment]]](list)
        """By node and part, when the node first had each higher age."""
        self._taken = defaultdict[str, set[str]](set)
        """The parts that each node has taken since its last round."""
        self._swapped: dict[str, _Moment] = {}
        self._handed: dict[str, _Moment] = {}
        """Each node's last swap before its current round, with which its part has come."""
        self._saved: dict[tuple[str, int], Ages] = {}
        self._restored: set[str] = set()
        self._clock, self._older = RecordClock(), _OlderLog()
        self._is_older = False

    def add(self, record: schema.Record, position: int) -> None:
        self._clock.see(record)
        node, now = record.node, _Moment(position, self._clock.since_s(record))
        match body := record.body:
            case schema.RunStarted():
                self._older.begin(body, is_lockstep=not node and body.time is None)
            case schema.RoundFinished():
                self._is_older |= body.parts is None
                self._train(node, body, now)
            case schema.VectorSent() if "G" in body.nets:
                self._older.send(node, body, self.held[node])
            case schema.VectorMixed(purpose="swap"):
                self._swapped[node] = now
            case schema.VectorMixed(purpose="result") if body.peer in self.works:
                self.held[node] = dict(self.held[body.peer])
                for part, age in self.held[node].items():
                    self._note(node, part, age, now)
            case schema.VectorMixed() if "G" in body.nets:
                newer = self._older.take(node, body, self.held[node])
                for part, age in (newer if body.parts is None else body.parts).items():
                    self._taken[node].add(part)
                    self.held[node][part] = age
                    self._note(node, part, age, now)
            case schema.CheckpointSaved():
                self._saved[node, body.iterations] = dict(self.held[node])
            case schema.CheckpointRestored():
                self.held[node] = dict(self._saved.get((node, body.iterations), self.held[node]))
                self._restored.add(node)
            case schema.NodeStarted():
                if node not in self._restored:
                    self.held.pop(node, None)
                self._restored.discard(node)

    def _train(self, node: str, body: schema.RoundFinished, now: _Moment) -> None:
        """Applies a round's training, which came before the merges that were logged for it."""
        taken, works = self._taken.pop(node, ()), self.works[node]
        while works and works[-1].round >= body.round:  # a restart has undone these
            works.pop()
        for part, age in (body.parts or {node: body.iterations}).items():
            works.append(_Work(body.round, part, age, now))
            if part not in taken:
                self.held[node][part] = age
            self._note(node, part, age, self._handed.get(node, now))
        if node in self._swapped:
            self._handed[node] = self._swapped[node]

    def _note(self, node: str, part: str, age: int, moment: _Moment) -> None:
        firsts = self._firsts[node, part]
        if not firsts or age > firsts[-1][0]:
            firsts.append((age, moment))

    def delays(self, site: str, window: range) -> Iterator[tuple[int, float]]:
        """Yields the rounds and seconds after which each round of a site reached each node."""
        works = self.works[site]
        ends = [work.ended for work in works]
        for index, work in enumerate(works):
            for node in self.works.keys() - {site} if work.round in window else ():
                firsts = self._firsts[node, work.part]
                if (place := bisect_left(firsts, work.age, key=itemgetter(0))) < len(firsts):
                    came = firsts[place][1]
                    rounds = max(0, bisect_left(ends, came) - index) + 1
                    yield rounds, max(0.0, came.time_s - work.ended.time_s)

    def lacks(self, node: str, site: str, window: range) -> bool:
        """Returns whether `node` lacks some of a site's work in `window`."""
        held, works = self.held[node], self.works[site] if node != site else []
        return any(held.get(one.part, 0) < one.age for one in works if one.round in window)

    def notes(self) -> Iterator[str]:
        if self._older.nodes > len(self.works):
            yield (
                f"this log has the rounds of {len(self.works)} of the {self._older.nodes} sites, "
                "and a delay needs both ends; `p2pgan logs fetch` collects the logs of all"
            )
        if self._is_older and self._swapped:
            yield (
                "this older log does not say which parts were swapped, so each site's work counts "
                "as one part, which travels only with the generator"
            )


class _OlderLog:
    """Works out which parts a node has taken, for a log that does not say."""

    def __init__(self) -> None:
        self.nodes = 0
        self._config: dict[str, Any] = {}
        self._is_lockstep = False
        self._sent: dict[str, Ages] = {}
        self._unmerged: dict[str, tuple[int, Ages]] = {}
        """The round of each node's last merge, and its parts before that round's merges."""

    def begin(self, body: schema.RunStarted, *, is_lockstep: bool) -> None:
        self._config, self._is_lockstep = body.config, is_lockstep
        self.nodes = int(figure_in(body.config, "nodes"))

    def send(self, node: str, body: schema.VectorSent, held: Ages) -> None:
        round_, before = self._unmerged.get(node, (0, held))
        if self._is_lockstep and round_ == body.round:  # all nodes send before any merges
            held = before
        every, most = (figure_in(self._config, key) for key in ("exchange_every", "iterations"))
        self._sent[body.exchange] = held | {node: int(min(body.round * every, most))}

    def take(self, node: str, body: schema.VectorMixed, held: Ages) -> Ages:
        if self._unmerged.get(node, (0,))[0] != body.round:
            self._unmerged[node] = body.round, dict(held)
        sent = self._sent.pop(body.exchange, {})
        return {part: age for part, age in sent.items() if age > held.get(part, 0)}


def delay_texts(delay: Delay | None) -> tuple[str, str]:
    """Returns the median and the longest delay, such as `2 rounds (0.4 s)`."""
    if delay is None:
        return "-", "-"
    pairs = (delay.median_rounds, delay.median_s), (delay.longest_rounds, delay.longest_s)
    usual, longest = (f"{n:g} round{'s' * (n != 1)} ({duration_text(s)})" for n, s in pairs)
    return usual, longest


def spread_text(spread: PartsSpread) -> str:
    """Formats how the sites' work has spread, for the terminal."""
    sites = count_text(len(spread.nodes), "site")
    sections = [f"G: rounds {spread.first_round} to {spread.last_round} of {sites}\n{NO_MEANS}"]
    if len(spread.nodes) > 1:
        rows = [
            [site, *delay_texts(delay), names_text(spread.lacking[site]) or "none"]
            for site, delay in spread.delays.items()
        ]
        head = "How long a site's work took to reach another site; 1 round is the next exchange:"
        sections.append(head)
        sections.append(table(["site", "median", "longest", "sites that lack some of it"], rows))
    parts = sorted({part for held in spread.held.values() for part in held}, key=natural)
    rows = [
        [node, *(f"{held[part]:,}" if part in held else "-" for part in parts)]
        for node, held in spread.held.items()
    ]
    sections.append("Iterations of the parts (columns) that each site (row) holds in the end:")
    sections.append(table(["", *map(printable, parts)], rows))
    return "\n\n".join([*sections, *(f"note: {note}" for note in spread.notes)])
