"""The step after training: peers agree on the best pair of networks, or keep averaging.

A node that finishes training floods `Trained`. The first node that knows all have finished, or
whose wait ends, floods the start. From then on a timer paces the rounds.

The wait times out only for dead nodes, not for slow ones. A waiting node that sees a connected
neighbor still training floods `Waits` now and then, which restarts the wait everywhere. A neighbor
that has sent no networks for `limit_s`, or for as long as this node has trained, counts as dead.

If the nodes agree on a pair (a generator with its discriminator), each received pair is either
scored in its turn, or kept if the `Voter` finds it better. If they average, each round is an
ordinary exchange.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

from p2pgan.protocol.core import Core
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.instructions import Judge, Send, SetTimer
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.messages import MAX_LISTED, Member, News, Trained, Votes, Waits
from p2pgan.protocol.settings import PeerSettings
from p2pgan.protocol.vectors.exchanges import Exchanges, Parcel
from p2pgan.record import schema

SETTLE_TIMER: Final = "settle"

PARTS_OF_WAIT: Final = 4
"""How often per wait a node checks for neighbors that still train."""

PART_BYTES = 6_000
"""The bytes of names or votes in one message: the header limit minus the other fields."""

ENTRY_BYTES = 16
"""The overhead of one name or vote."""

_ROUNDS_REPEATED: Final = 8
"""In so many rounds, a node sends one neighbor its `Trained` again, as a flood may have gaps."""


class LastStep:
    """Runs the step after training in which the nodes vote for one model, or average theirs.

    A candidate model (a "pair") is one node's generator and discriminator. Invariants: only nodes
    of the run count as finished; at most one candidate per peer waits to be scored; candidates are
    held only if the nodes vote.
    """

    __slots__ = ("_alive_s", "_asked", "_core", "_draw", "_exchanges", "_is_early", "_limit_s",
                 "_neighborhood", "_queue", "_since_s", "_trained", "_waits", "begun", "held",
                 "is_over", "judging", "members", "round", "rows", "settings")  # fmt: skip

    def __init__(
        self, core: Core, settings: PeerSettings, neighborhood: Neighborhood, exchanges: Exchanges
    ) -> None:
        assert settings.last_step is not None
        self._core, self._neighborhood, self._exchanges = core, neighborhood, exchanges
        self._draw = settings.targets
        self.settings = settings.last_step
        self.members = {*self.settings.around}
        """All nodes of the run, with those that are known to have joined it."""
        self.rows: Callable[[], Sequence[Member]] = tuple
        """Returns the table of members, in which nodes that join the run appear."""
        self._trained: set[str] = set()
        self._alive_s = 0.0
        """When a node, this one included, was last seen training."""
        self._since_s, self._limit_s = 0.0, self.settings.limit_s
        """When the node began its current wait, and for how long a hung neighbor may prolong it."""
        self._is_early = False
        """Whether a neighbor had finished the step before this node was halfway through it."""
        self._waits: dict[str, int] = {}
        """The highest `Waits.count` of each node."""
        self.begun = False
        """Whether any node has begun the last step."""
        self.round = 0
        """Rounds of the last step so far."""
        self.is_over = False
        self._asked: Sequence[str] = ()
        self._queue: dict[str, Arrival] = {}
        self.judging: Arrival | None = None
        """The pair that is being judged."""
        self.held: Arrival | None = None
        """The best pair received so far."""

    # -- before the last step ----------------------------------------------------------------------

    def may_begin(self) -> bool:
        if not self.begun and len(self._trained) == len(self.members):
            self._admit(row.node for row in self.rows() if row.state == "alive")
        return self.begun or len(self._trained) == len(self.members)

    def waits_for(self) -> list[str]:
        """Returns the members that have yet to finish training before the step begins."""
        return [] if self.begun else [*self.members - self._trained]

    def _admit(self, nodes: Iterable[str]) -> bool:
        """Counts those of `nodes` that have joined the run as members; returns if all now are."""
        if unknown := {*nodes} - self.members:
            self.members |= unknown & {row.node for row in self.rows()}
        return unknown <= self.members

    def trained(self, nodes: Iterable[str], *, begun: bool = False) -> None:
        """Records that `nodes` have finished training, and passes any news on to the neighbors.

        `begun` says that some node has already started the merge of models that follows training.
        """
        new = {*nodes} - self._trained
        is_known = self._admit(new)
        assert is_known, "a non-member is reported as trained"
        has_begun = begun and not self.begun
        self._trained |= new
        self.begun = self.begun or begun
        for peer in self._neighborhood.ready():
            untold = [node for node in new if self._is_untold(node, peer)]
            if untold or has_begun:
                self._say_trained(peer, sorted(untold))

    def settle(self, trained_s: float) -> None:
        """Announces that this node has finished training, and starts waiting for
        the other nodes."""
        self._alive_s = self._since_s = self._core.now
        self._limit_s = max(self._limit_s, trained_s)
        self._set_wait()
        self.trained((self._core.us.node,))

    def is_wait_over(self) -> bool:
        """Returns whether to stop waiting for other nodes to finish training.

        That is so once no node has been seen training for `wait_s` seconds. Otherwise it sets the
        timer for the next check, and reports if a neighbor is still training.
        """
        silent_s, wait_s = self._core.now - self._alive_s, self.settings.wait_s
        if silent_s >= wait_s:
            return True
        us, links = self._core.us.node, self._neighborhood.links
        training = (link for link in links.values() if link.peer not in self._trained)
        sees = any(link.is_ready and not self._hangs(link) for link in training)
        if sees and silent_s > wait_s / PARTS_OF_WAIT / 2:  # otherwise it was just reported
            self._waited(us, self._waits.get(us, 0) + 1)
        self._set_wait()
        return False

    def _hangs(self, link: Link) -> bool:
        heard_s = max(self._since_s, self._exchanges.moved_s(link.peer))
        return link.stage == "done" or self._core.now > heard_s + self._limit_s

    def _set_wait(self) -> None:
        at_s = self._core.now + self.settings.wait_s / PARTS_OF_WAIT
        self._core.emit(SetTimer(name=SETTLE_TIMER, at_s=at_s))

    def _waited(self, node: str, count: int) -> None:
        """Handles report number `count` by `node` that one of its neighbors is still training.

        A new report restarts this node's wait for the others to finish, and is forwarded.
        """
        if count <= self._waits.get(node, 0):
            return
        self._waits[node], self._alive_s = count, self._core.now
        for peer in self._neighborhood.ready():
            if self._is_untold(node, peer):
                message = Waits(clock=self._core.tick(), node=node, count=count)
                self._core.emit(Send(peer=peer, message=message))

    def _put_right(self, link: Link, waits: str) -> None:
        """Tells a neighbor again that this node has finished training, in case it missed the
        message.

        This happens only if that neighbor is `waits`, the node that reported it is still waiting.
        """
        us = self._core.us.node
        if waits == link.peer and link.is_ready and us in self._trained:
            self._say_trained(link.peer, (us,))

    def _is_untold(self, node: str, peer: str) -> bool:
        """Returns whether to forward news about `node` to `peer`.

        That is unnecessary if `peer` is `node` or one of its neighbors, which `node` tells
        directly.
        """
        is_theirs = peer == node or peer in self.settings.around.get(node, ())
        return node == self._core.us.node or not is_theirs

    def hear(self, link: Link, message: News) -> bool:
        """Handles a peer's votes, or its report on which nodes have finished training.

        Returns `False` if the message is invalid, for example if it names nodes outside the run.
        """
        match message:
            case Trained():
                is_known = self._admit(message.nodes)
                if is_known:
                    self.trained(message.nodes, begun=message.begun)
            case Waits():
                is_known = self._admit((message.node,))
                if is_known:
                    self._waited(message.node, message.count)
                    self._put_right(link, message.node)
            case Votes():
                is_known = self._hear_votes(message)
        return is_known

    def greeted(self, link: Link) -> None:
        """Tells a newly connected peer which nodes have finished training."""
        if link.is_ready and (self._trained or self.begun):
            self._say_trained(link.peer, sorted(self._trained))

    def _say_trained(self, peer: str, nodes: Sequence[str]) -> None:
        for part in list(_parts([(node,) for node in nodes])) or [[]]:
            names = tuple(node for (node,) in part)
            message = Trained(clock=self._core.tick(), nodes=names, begun=self.begun)
            self._core.emit(Send(peer=peer, message=message))

    # -- rounds ------------------------------------------------------------------------------------

    def begin(self) -> None:
        """Announces that the final merge of models starts.

        If the nodes vote, it also chooses the neighbors that will score this node's model.
        """
        self.trained((), begun=True)
        self._since_s = self._core.now
        if self.settings.voter is not None:
            self._asked = tuple(self.settings.judges(self._neighborhood.ready()))

    def may_wait(self) -> bool:
        """Returns whether a round may still be put off for a transfer that is under way."""
        return self._core.now < self._since_s + self._limit_s

    def overtaken(self) -> None:
        """Notes that a neighbor has finished the step."""
        self._is_early |= not self.is_over and 2 * self.round < self.settings.rounds

    @property
    def participants(self) -> int:
        """The number of nodes with which this one has taken the step."""
        return 0 if self._is_early else len(self._trained)

    def has_ended(self) -> bool:
        """Returns whether the final merge of models has run all its rounds, or all neighbors have
        left."""
        is_deserted = all(link.left for link in self._neighborhood.links.values())
        return is_deserted or self.round >= self.settings.rounds

    def is_next_due(self) -> bool:
        """Returns whether the next round of the final merge of models may start.

        The rounds that count votes wait until this node has scored all models that it received.
        """
        if self.settings.voter is None or not (self.judging or self._queue):
            return True
        return self.settings.stage(self.round + 1) == "judging"

    def play(self, round: int) -> None:
        """Runs one round of the final merge of models, by sending weights or votes to neighbors.

        `round` is the round's number in the log, which continues the count of training rounds.
        """
        self.round += 1
        ready = self._neighborhood.ready()
        if ready and self.round <= _ROUNDS_REPEATED:
            self._say_trained(ready[self.round % len(ready)], sorted(self._trained))
        if self.settings.voter is None:
            peers: Sequence[str] = ()
            for nets in self.settings.bundles:
                peers = self._draw(ready, peers) if ready else ()
                for peer in peers:
                    candidate = Parcel(purpose="average")
                    self._exchanges.send(peer, nets, round=round, parcel=candidate)
        elif self.settings.stage(self.round) == "judging":
            self._ask(ready, round)
        else:
            if ready:
                for peer in self._draw(ready):
                    self._tell(peer, round)

    def _ask(self, ready: Sequence[str], round: int) -> None:
        if self.round <= len(self._asked) and self._asked[self.round - 1] in ready:
            us = self._core.us.node
            self._send(self._asked[self.round - 1], Parcel(purpose="judge", origin=us), round)

    def _tell(self, peer: str, round: int) -> None:
        """Sends `peer` all known votes and, in the vote's last stage, the best model
        this node has."""
        voter = self.settings.voter
        assert voter is not None
        for part in _parts(voter.votes()):
            message = Votes(clock=self._core.tick(), votes=tuple(part))
            self._core.emit(Send(peer=peer, message=message))
        if self.settings.stage(self.round) == "spreading":
            choice = self.choice()
            data, origin = (choice.data, choice.origin) if choice else (b"", self._core.us.node)
            self._send(peer, Parcel(purpose="adopt", origin=origin, data=data), round)

    def _send(self, peer: str, candidate: Parcel, round: int) -> None:
        (nets,) = self.settings.bundles
        self._exchanges.send(peer, nets, round=round, parcel=candidate)

    def choice(self) -> Arrival | None:
        """Returns the best model received from another node, or `None` if this node's
        own is best."""
        voter = self.settings.voter
        is_own = voter is None or voter.choice == self._core.us.node
        return None if is_own else self.held

    def _hear_votes(self, message: Votes) -> bool:
        voter, members = self.settings.voter, self.members
        if voter is None or not all({o, j} <= members and o != j for o, j, _ in message.votes):
            return False
        if not self.is_over:  # late votes must not change the choice that is logged
            voter.hear(message.votes)
        return True

    # -- pairs -------------------------------------------------------------------------------------

    def keep(self, arrival: Arrival) -> None:
        """Handles a candidate model that another node sent for the vote after training.

        It is queued if this node is asked to score it, kept if it is the best so far, and otherwise
        dropped. It may arrive while this node is still training.
        """
        voter = self.settings.voter
        assert voter is not None
        if self.is_over:
            self._drop(arrival, "finished")
        elif arrival.purpose == "judge":
            self._enqueue(arrival)
        elif voter.is_better(arrival.origin):
            voter.keep(arrival.origin)
            self._drop(self.held, "superseded")
            self.held = arrival
        else:
            self._drop(arrival, "not better")

    def _enqueue(self, arrival: Arrival) -> None:
        self._drop(self._queue.pop(arrival.peer, None), "superseded")
        voter = self.settings.voter
        is_judged = self.judging is not None and self.judging.origin == arrival.origin
        if voter is not None and voter.may_judge(arrival.origin) and not is_judged:
            self._queue[arrival.peer] = arrival
        else:
            self._drop(arrival, "judged before")

    def judge_next(self) -> None:
        """Starts scoring the next queued candidate model, unless one is being scored already."""
        if self.judging is None and self._queue and not self.is_over:
            self.judging = self._queue.pop(next(iter(self._queue)))
            self._core.emit(Judge(arrival=self.judging))

    def judged(self, score: float) -> None:
        """Records `score` as this node's vote on the candidate model that it has just scored."""
        arrival, self.judging = self.judging, None
        assert arrival is not None
        assert self.settings.voter is not None
        counted = self.settings.voter.judged(arrival.origin, score)
        self._exchanges.judged(arrival, score=counted)

    def end(self) -> None:
        """Ends the final merge of models, and drops the received candidates except
        for the winner."""
        self.is_over = True
        for arrival in self._queue.values():
            self._drop(arrival, "finished")
        self._queue.clear()
        if self.choice() is None:
            self._drop(self.held, "not better")
            self.held = None

    def adopted(self, round: int) -> None:
        """Logs that the winning model of another node has replaced this node's networks."""
        assert self.held is not None
        self._exchanges.mixed(self.held, weight=1.0, round=round)
        self.held = None

    def record(self) -> None:
        """Logs which node's model won the vote, with its score and its number of votes."""
        voter = self.settings.voter
        if voter is not None:
            score, origin, votes = voter.merit(voter.choice)
            self._core.log(schema.Agreed(origin=origin, merit=score, votes=votes))

    def discard(self, reason: str) -> None:
        """Ends the final merge of models, and drops all received candidates, even the best one."""
        self.end()
        for arrival in (self.judging, self.held):
            self._drop(arrival, reason)
        self.judging = self.held = None

    def _drop(self, arrival: Arrival | None, reason: str) -> None:
        if arrival is not None:
            self._exchanges.discard((arrival,), reason)

    # -- inspection --------------------------------------------------------------------------------

    def held_bytes(self) -> int:
        pairs = (*self._queue.values(), self.judging, self.held)
        return sum(len(arrival.data) for arrival in pairs if arrival is not None)

    def validate(self) -> None:
        assert len(self._trained) <= len(self.members), "non-members are reported as trained"
        assert all(peer == pair.peer == pair.origin for peer, pair in self._queue.items())
        pairs = (*self._queue.values(), self.judging, self.held)
        assert self.settings.voter is not None or not any(pairs), "pairs without an election"
        assert self.round <= self.settings.rounds, "too many rounds of the last step"
        assert not self._queue or not self.is_over, "pairs are still queued after the last step"


def _parts[Entry: tuple[object, ...]](entries: Sequence[Entry]) -> Iterator[list[Entry]]:
    """Splits a list of node names or votes into batches that each fit into one message."""
    part: list[Entry] = []
    size = 0
    for entry in entries:
        entry_bytes = ENTRY_BYTES + sum(len(str(value).encode()) for value in entry)
        if part and (size + entry_bytes > PART_BYTES or len(part) == MAX_LISTED):
            yield part
            part, size = [], 0
        part.append(entry)
        size += entry_bytes
    if part:
        yield part
