"""Workers that come while the run is on, and where workers are reached.

Theory of operation. The coordinator decides who is a worker. A newcomer has asked it what run this
is (`links.charter`), calls it, and is let in if its key is known and there is room. From then on
the coordinator calls it as it calls all others, and keeps it in its checkpoint. Where
discriminators move, workers send each other vectors: the coordinator tells the others of the
newcomer, and the newcomer of them. Nobody is forgotten: who has gone may come back, and be reached
elsewhere.
"""

from collections.abc import Callable, Iterable
from typing import Final

from msgspec.structs import replace

from p2pgan.protocol.coordinator.settings import MOST_WORKERS, Arrivals
from p2pgan.protocol.core import Core
from p2pgan.protocol.instructions import Dial, Send
from p2pgan.protocol.links.charter import answer, closed
from p2pgan.protocol.links.links import Link, Outward, check_hello, disagreement
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.messages import MAX_RUMORS, Hello, Inquire, Member, Message, Rumors
from p2pgan.protocol.vectors.exchanges import Exchanges
from p2pgan.record import schema

SINGLE: Final = "its workers are those that it began with"
"""Why nobody may come, if there is no other reason."""


class Roster:
    """Workers that we were told of, and where they are reached.

    Invariants: every worker has a link.
    """

    __slots__ = ("_core", "_dialled", "_exchanges", "_neighborhood", "rows")

    def __init__(
        self,
        core: Core,
        neighborhood: Neighborhood,
        exchanges: Exchanges,
        known: Iterable[Member] = (),
    ) -> None:
        """As the run begins.

        Args:
            core, neighborhood, exchanges: of the machine.
            known: workers that our shell calls without being told.
        """
        self._core, self._neighborhood, self._exchanges = core, neighborhood, exchanges
        self.rows = {row.node: row for row in known}
        """By id, in the run's order."""
        self._dialled = {row.node: row.address for row in known}
        """Where our shell calls them."""

    def take(self, row: Member) -> bool:
        """Takes note of a worker that is new, or is reached elsewhere now; whether that is news."""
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
        """We have to do with a worker for the first time; `False`: there are too many."""
        if len(self._neighborhood.links) >= MOST_WORKERS:
            return False
        self._neighborhood.add(node)
        self._exchanges.meet(node)
        return True

    def call(self, node: str) -> None:
        """Has our shell connect to a worker that is elsewhere now. Where our connection stands, it
        leads to the one that is meant."""
        row, link = self.rows.get(node), self._neighborhood.links[node]
        if row is None or row.address in ("", self._dialled.get(node)):
            return
        if link.outward is not Outward.READY:
            self._neighborhood.lose(node)
            self._dialled[node] = row.address
            self._core.emit(Dial(peer=node, address=row.address))

    def validate(self) -> None:
        """Asserts the invariants of the class."""
        assert self.rows.keys() <= self._neighborhood.links.keys(), "a worker without a link"


class Register(Roster):
    """The coordinator's, which lets newcomers in.

    Invariants, beside those of `Roster`: nobody comes where nobody may.
    """

    __slots__ = ("_added", "_arrivals")

    def __init__(
        self,
        core: Core,
        neighborhood: Neighborhood,
        exchanges: Exchanges,
        arrivals: Arrivals | str,
        added: Callable[[str], None],
    ) -> None:
        """As the run begins.

        Args:
            core, neighborhood, exchanges: of the machine.
            arrivals: who may come; a text: why nobody may.
            added: told of each that is let in.
        """
        known = arrivals.workers if isinstance(arrivals, Arrivals) else ()
        super().__init__(core, neighborhood, exchanges, known)
        self._arrivals, self._added = arrivals, added
        neighborhood.invitation, neighborhood.knocks = self._invitation, self._knocks

    @property
    def joined(self) -> tuple[Member, ...]:
        """Who has come since the run began, in that order."""
        return tuple(row for row in self.rows.values() if row.since)

    def recall(self, joined: Iterable[Member]) -> None:
        """Goes on with those whom an earlier start has let in."""
        for row in joined:
            if row.node not in self._neighborhood.links and self._add(row.node):
                self.rows[row.node] = row

    def begin(self) -> None:
        """We are up, and call those that our shell does not know of."""
        for node in self.rows:
            self.call(node)

    def tell(self, link: Link) -> None:
        """Tells a worker that takes our orders of those that it may not know: of newcomers, or if
        it is one, of all."""
        row = self.rows.get(link.peer)
        if row is None or not row.since:
            self._say(link, self.joined)
            return
        self._say(link, self.rows.values())
        self._announce(row)

    def lost(self, node: str) -> None:
        """Our connection to a worker broke: it may be elsewhere, and newcomers need not wait for
        it."""
        self.call(node)
        if self.joined and node in self.rows:
            self._announce(self.rows[node])

    def _announce(self, row: Member) -> None:
        """Tells the others where a worker is reached, and whether it is there."""
        for link in self._neighborhood.links.values():
            if link.is_ready:
                self._say(link, [row])

    def _say(self, link: Link, rows: Iterable[Member]) -> None:
        if not isinstance(self._arrivals, Arrivals) or not self._arrivals.are_told:
            return
        others = [row for row in rows if row.node != link.peer and row.address]
        for begin in range(0, len(others), MAX_RUMORS):
            some = tuple(map(self._told, others[begin : begin + MAX_RUMORS]))
            message = Rumors(clock=self._core.tick(), rows=some)
            self._core.emit(Send(peer=link.peer, message=message))

    # -- who comes ---------------------------------------------------------------------------------

    def _invitation(self, inquire: Inquire) -> Message:
        """What somebody is told who wants to know what run this is, perhaps to come."""
        arrivals = self._arrivals
        if not isinstance(arrivals, Arrivals):
            return closed(self._core, arrivals or SINGLE)
        if len(self._neighborhood.links) >= MOST_WORKERS:
            return closed(self._core, f"it has had {MOST_WORKERS} workers, which is the most")
        rows = [Member(node=self._core.us.node, boot=self._core.us.boot)]
        rows += map(self._seen, self.rows.values())
        return answer(inquire, arrivals.charter(rows), self._core.tick())

    def _seen(self, row: Member) -> Member:
        """A worker as a newcomer is told of it, who may have had its id."""
        boot = self._neighborhood.links[row.node].boot or ""
        told = self._told(row)
        return replace(told, boot=boot) if told.state == "alive" else told

    def _told(self, row: Member) -> Member:
        """A worker, and whether it is there."""
        is_there = self._neighborhood.links[row.node].is_ready
        return replace(row, state="alive" if is_there else "left")

    def _knocks(self, hello: Hello) -> bool:
        """Somebody calls: lets it in, if it is a newcomer that may come, and takes note of where it
        is reached."""
        self._meet(hello)
        return True

    def _meet(self, hello: Hello) -> None:
        us, link = self._core.us, self._neighborhood.links.get(hello.node)
        if link is None and not self._admits(hello):
            return
        # Somebody else's id, as long as we are connected with that one, changes nothing.
        if link is not None and (link.is_gone(hello.boot) or check_hello(hello, us, link)):
            return
        latest = max((row.since for row in self.rows.values()), default=0)
        since = 0 if link is not None else latest + 1  # whoever comes could say anything
        row = Member(node=hello.node, address=hello.address, since=since)
        if not isinstance(self._arrivals, Arrivals) or not self.take(row):
            return
        if link is not None:
            self._announce(self.rows[hello.node])
            return
        self._added(hello.node)  # the others are told once it takes our word
        workers = len(self._neighborhood.links)
        self._core.log(schema.OverlayChanged(nodes=workers + 1, edges=workers))

    def _admits(self, hello: Hello) -> bool:
        us, arrivals = self._core.us, self._arrivals
        if hello.node == us.node or disagreement(hello, us) is not None or not hello.since:
            return False
        return isinstance(arrivals, Arrivals) and arrivals.knows(hello.node)
