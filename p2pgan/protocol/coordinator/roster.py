"""What a coordinator knows of its workers: their addresses, their admission and their speed.

A newcomer reads the charter, calls the coordinator, and is admitted if its key is known and there
is room. The coordinator then dials it and keeps it in checkpoints. If discriminators move, it also
introduces the workers to each other. No worker is forgotten: it may return at another address.
"""

import math
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from statistics import median_low
from typing import Final, NamedTuple

from msgspec.structs import replace

from p2pgan.protocol.coordinator.settings import MOST_WORKERS, JoinSettings
from p2pgan.protocol.core import Core
from p2pgan.protocol.instructions import Dial, Send
from p2pgan.protocol.links.charter import answer, closed
from p2pgan.protocol.links.handshake import Link, Outward, check_hello, disagreement
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.messages import MAX_RUMORS, Hello, Inquire, Member, Message, Rumors
from p2pgan.protocol.timers import FORBEARANCE, SLACK
from p2pgan.protocol.vectors.exchanges import Exchanges
from p2pgan.record import schema

SINGLE: Final = "its workers are those that it began with"
"""The default reason for admitting no newcomers."""


class Roster:
    """Keeps the addresses of the run's workers, and connects to new or changed ones.

    Invariant: every listed worker has a `Link`, which holds its connection state.
    """

    __slots__ = ("_core", "_dialled", "_exchanges", "_neighborhood", "rows")

    def __init__(
        self,
        core: Core,
        neighborhood: Neighborhood,
        exchanges: Exchanges,
        known: Iterable[Member] = (),
    ) -> None:
        """`known` lists the workers that the I/O layer connects to at startup
        without being told."""
        self._core, self._neighborhood, self._exchanges = core, neighborhood, exchanges
        self.rows = {row.node: row for row in known}
        """The workers' member rows by id, in the run's order."""
        self._dialled = {row.node: row.address for row in known}
        """The address that the shell dials for each worker."""

    def take(self, row: Member) -> bool:
        """Stores a new worker, or a worker's new address, and connects. Returns whether
        it was new."""
        node, known = row.node, self.rows.get(row.node)
        if (
            node == self._core.us.node
            or not row.address
            or (known and known.address == row.address)
        ):
            return False
        if node not in self._neighborhood.links and not self._add(node):
            return False
        self.rows[node] = row if known is None else replace(known, address=row.address)
        self.call(node)
        return True

    def _add(self, node: str) -> bool:
        """Starts tracking the connection to a worker. Returns `False` if the worker limit is
        reached."""
        if len(self._neighborhood.links) >= MOST_WORKERS:
            return False
        self._neighborhood.add(node)
        self._exchanges.meet(node)
        return True

    def call(self, node: str) -> None:
        """Connects to a worker whose address has changed, unless the old connection still works."""
        row, link = self.rows.get(node), self._neighborhood.links[node]
        if row is None or row.address in ("", self._dialled.get(node)):
            return
        if link.outward is not Outward.READY:
            self._neighborhood.lose(node)
            self._dialled[node] = row.address
            self._core.emit(Dial(peer=node, address=row.address))

    def validate(self) -> None:
        assert self.rows.keys() <= self._neighborhood.links.keys(), "a worker without a link"


class Register(Roster):
    """The coordinator's list of workers, which also admits workers that join during the run."""

    __slots__ = ("_added", "_arrivals")

    def __init__(
        self,
        core: Core,
        neighborhood: Neighborhood,
        exchanges: Exchanges,
        arrivals: JoinSettings | str,
        added: Callable[[str], None],
    ) -> None:
        """`added` is called with the id of each worker that is admitted during the run.

        `arrivals` holds the settings for joining, or a string that says why no worker may join.
        """
        known = arrivals.workers if isinstance(arrivals, JoinSettings) else ()
        super().__init__(core, neighborhood, exchanges, known)
        self._arrivals, self._added = arrivals, added
        neighborhood.invitation, neighborhood.knocks = self._invitation, self._knocks

    @property
    def joined(self) -> tuple[Member, ...]:
        """The workers that joined after the run began, in the order of joining."""
        return tuple(row for row in self.rows.values() if row.since)

    def recall(self, joined: Iterable[Member]) -> None:
        """Restores from a checkpoint the workers that joined after the run began."""
        for row in joined:
            if row.node not in self._neighborhood.links and self._add(row.node):
                self.rows[row.node] = row

    def begin(self) -> None:
        """Connects to the workers that were restored from a checkpoint rather than configured."""
        for node in self.rows:
            self.call(node)

    def tell(self, link: Link) -> None:
        """Sends a newly connected worker the addresses of the other workers that it does not know.

        If it joined during the run, its own address is also announced to the others. Nothing is
        sent in runs whose workers never connect to each other.
        """
        row = self.rows.get(link.peer)
        if row is None or not row.since:
            self._say(link, self.joined)
            return
        self._say(link, self.rows.values())
        self._announce(row)

    def lost(self, node: str) -> None:
        """Handles a disconnected worker: tries its new address, if any, and tells the other
        workers.

        Workers that joined during the run would otherwise keep waiting for a connection to it.
        """
        self.call(node)
        if self.joined and node in self.rows:
            self._announce(self.rows[node])

    def _announce(self, row: Member) -> None:
        """Sends a worker's address and state to all other connected workers."""
        for link in self._neighborhood.links.values():
            if link.is_ready:
                self._say(link, [row])

    def _say(self, link: Link, rows: Iterable[Member]) -> None:
        if not isinstance(self._arrivals, JoinSettings) or not self._arrivals.are_told:
            return
        others = [row for row in rows if row.node != link.peer and row.address]
        for begin in range(0, len(others), MAX_RUMORS):
            some = tuple(map(self._told, others[begin : begin + MAX_RUMORS]))
            message = Rumors(clock=self._core.tick(), rows=some)
            self._core.emit(Send(peer=link.peer, message=message))

    # -- admission ---------------------------------------------------------------------------------

    def _invitation(self, inquire: Inquire) -> Message:
        arrivals = self._arrivals
        if not isinstance(arrivals, JoinSettings):
            return closed(self._core, arrivals or SINGLE)
        if len(self._neighborhood.links) >= MOST_WORKERS:
            return closed(self._core, f"it has had {MOST_WORKERS} workers, which is the most")
        rows = [Member(node=self._core.us.node, boot=self._core.us.boot)]
        rows += map(self._seen, self.rows.values())
        return answer(inquire, arrivals.charter(rows), self._core.tick())

    def _seen(self, row: Member) -> Member:
        """Returns a worker's entry for the run description that is sent to joining nodes.

        The entry of a connected worker has its process id (`boot`), to show that its name is taken.
        """
        boot = self._neighborhood.links[row.node].boot or ""
        current = self._told(row)
        return replace(current, boot=boot) if current.state == "alive" else current

    def _told(self, row: Member) -> Member:
        """Returns a worker's entry with the state "alive" if it is connected,
        and "left" otherwise."""
        is_there = self._neighborhood.links[row.node].is_ready
        return replace(row, state="alive" if is_there else "left")

    def _knocks(self, hello: Hello) -> bool:
        """Admits the sender of a handshake as a new worker if it is eligible, and notes its
        address.

        Always returns `True`, which lets the handshake be answered.
        """
        self._meet(hello)
        return True

    def _meet(self, hello: Hello) -> None:
        us, link = self._core.us, self._neighborhood.links.get(hello.node)
        if link is None and not self._admits(hello):
            return
        # A caller that claims the id of a connected worker changes nothing.
        if link is not None and (link.is_gone(hello.boot) or check_hello(hello, us, link)):
            return
        latest = max((row.since for row in self.rows.values()), default=0)
        since = 0 if link is not None else latest + 1  # the caller's own value is not trusted
        row = Member(node=hello.node, address=hello.address, since=since)
        if not isinstance(self._arrivals, JoinSettings) or not self.take(row):
            return
        if link is not None:
            self._announce(self.rows[hello.node])
            return
        self._added(hello.node)  # the others are told once it welcomes us
        workers = len(self._neighborhood.links)
        self._core.log(schema.OverlayChanged(nodes=workers + 1, edges=workers))

    def _admits(self, hello: Hello) -> bool:
        us, arrivals = self._core.us, self._arrivals
        if hello.node == us.node or disagreement(hello, us) is not None or not hello.since:
            return False
        return isinstance(arrivals, JoinSettings) and arrivals.knows(hello.node)


# What a coordinator knows of each worker's speed, and how it plans a round by that.
#
# A slow worker is told from a hung one by its own earlier response times. Under a time limit, the
# fastest workers set the length of a round. A slower machine gets fewer iterations, and a
# *laggard*, which cannot answer in that time or would spend most of it on its link, is not waited
# for.

_REMEMBERED: Final = 3
"""The answers by which a worker is judged. Their median ignores a single hiccup."""

_ALIKE: Final = 1.15
"""Workers within this factor of the fastest count as equally fast."""

_FIRST_ROUNDS: Final = 6
"""The rounds for which a worker of unknown speed may train. It is then measured by one iteration,
since a whole round of a very slow machine could outlast the run."""


class WorkerPace:
    """The times of one worker's latest answers."""

    __slots__ = ("_answers", "_missed", "iterations", "train_s")

    def __init__(self) -> None:
        self.iterations = 1
        """How many iterations the latest request has asked for."""
        self.train_s = math.inf
        """How long the worker says that it has trained for its next answer."""
        self._answers = deque[tuple[float, float]](maxlen=_REMEMBERED)
        """For each answer, the seconds on the link and those of an iteration."""
        self._missed = 0
        """The rounds that have ended while the worker trained for its first answer."""

    def miss_round(self) -> bool:
        """Notes that a round has ended without the worker. Returns whether to ask it for less."""
        if self._answers or self.train_s < math.inf or self.iterations == 1:
            return False
        self._missed += 1
        return self._missed >= _FIRST_ROUNDS

    def observe(self, time_s: float) -> None:
        """Records how long the answer to the latest request has taken."""
        link_s, self.train_s = max(0.0, time_s - self.train_s), math.inf
        self._answers.append((link_s, (time_s - link_s) / self.iterations))

    def expected_s(self, iterations: int) -> float:
        """Returns the usual time for so many iterations; infinite before the first answer."""
        return median_low(self._times_s(iterations))

    @property
    def limit_s(self) -> float:
        """The time after which the latest request has taken unusually long for this worker."""
        return FORBEARANCE * max(self._times_s(self.iterations))

    def fitting(self, time_s: float, most: int) -> int:
        """Returns how many iterations, from 1 to `most`, allow an answer within `time_s`."""
        if not self._answers:
            return most if self._missed < _FIRST_ROUNDS else 1
        if self.expected_s(most) <= time_s:
            return most
        link_s = self.expected_s(0)
        if time_s <= link_s:
            return 1
        return max(1, int(most * (time_s - link_s) / (self.expected_s(most) - link_s)))

    def _times_s(self, iterations: int) -> list[float]:
        return [link_s + iterations * each_s for link_s, each_s in self._answers] or [math.inf]


class RoundPlan(NamedTuple):
    """The iterations that each worker is asked for, and who is not waited for."""

    iterations: dict[str, int]
    laggards: frozenset[str]


def round_plan(
    paces: Mapping[str, WorkerPace], iterations: int, quorum: int, *, uses_late: bool
) -> RoundPlan:
    """Plans a round in which the fastest `quorum` workers make all `iterations`."""
    times_s = sorted(pace.expected_s(iterations) for pace in paces.values())
    round_s = max(times_s[:quorum], default=math.inf)
    laggards = {
        worker for worker, pace in paces.items() if SLACK * round_s < pace.expected_s(1) < math.inf
    }
    if uses_late and round_s < math.inf:
        links_s = {worker: pace.expected_s(0) for worker, pace in paces.items()}
        timely_s = [
            links_s[w] for w, pace in paces.items() if pace.expected_s(iterations) <= round_s
        ]
        # A longer transfer leaves less than half the time for which the fastest workers train.
        longest_s = _ALIKE * round_s - (round_s - max(timely_s, default=0.0)) / 2
        laggards |= {worker for worker in paces if longest_s < links_s[worker] < math.inf}
    shares = {}
    for worker, pace in paces.items():
        # A laggard has two rounds, or trains for as long as its transfers take.
        time_s = 2 * max(round_s, pace.expected_s(0)) if worker in laggards else _ALIKE * round_s
        shares[worker] = pace.fitting(time_s, iterations)
    return RoundPlan(shares, frozenset(laggards))
