"""The outcome of a run: the facts that decide it, and the one function that assesses them.

A daemon assesses its own log, and a simulator or `up` the logs of all nodes. The same rules find
each node's problems in both, so all commands tell the same.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from p2pgan.files import natural
from p2pgan.record import schema
from p2pgan.record.absences import Absences, is_majority, missing_from
from p2pgan.record.history import figure_in
from p2pgan.record.problems import (
    FAILED,
    INCOMPLETE,
    INTERRUPTED,
    SUCCEEDED,
    kind_of,
    status_of,
    worded,
)
from p2pgan.record.schema import MissingReason, OutcomeState, Problem, Record, RunOutcome
from p2pgan.types import COORDINATOR

_STATES: Final[Mapping[int, OutcomeState]] = {
    SUCCEEDED: "finished",
    FAILED: "failed",
    INCOMPLETE: "incomplete",
}

_ERRORS: Final = {"refused": "refused", "diverged": "diverged"} | dict.fromkeys(
    ("failed", "alone", "coordinator gone"), "failed"
)
"""The problem behind each reason for a stop. Any other but `finished` is a signal or a request."""

_EXPLAINED_BY: Final = {
    "apart": ("alone", "diverged"),
    "died": ("absent",),
    "left_out": ("diverged",),
    "ruined": ("diverged", "collapsed"),
    "small_share": (
        "absent",
        "alone",
        "apart",
        "died",
        "left_early",
        "left_out",
        "fell_behind",
        "diverged",
    ),
}

_BEHIND: Final = 0.9
"""A peer is named if it finishes with less than this share of the run's iterations."""

MEETINGS: Final = (schema.PeerJoined, schema.VectorReceived)
"""Records that prove contact with a neighbor."""

_OF_PRESENCE: Final = (schema.NodeStarted, schema.PeerJoined, schema.PeerLost, schema.PeerRecovered)


class NodeFacts:
    """What a node's records say about its part in a run, over all its starts."""

    def __init__(self, absences: Absences, *, has_neighbors: bool) -> None:
        self.absences, self.is_alone = absences, has_neighbors
        self.has_start = True
        self.stop: schema.NodeStopped | None = None
        self.came_after: set[str] = set()
        """The neighbors that had finished before its first start, or before it woke up."""
        self.confirmed: schema.Confirmed | None = None
        self.shares: Mapping[str, float] = {}
        """The nodes' shares in its last mean, where those are known."""
        self.left_out: Sequence[str] = ()
        """The neighbors that it has kept out of that mean."""
        self.merged_anyway: set[str] = set()
        """The peers whose networks it has merged while they were out of line."""
        self.judged: dict[str, schema.PeerOutOfLine] = {}
        """Its latest judgment of each peer that was out of line."""
        self.heard: set[str] = set()
        """The peers from which it has received networks."""
        self.refusals: dict[str, str] = {}
        """Why it could not train with each of these peers."""
        self.stored: RunOutcome | None = None
        """The outcome that a daemon has logged at its last stop."""
        self.iterations, self.used_s = 0, 0.0
        self.earlier: list[Problem] = []
        """What it reported when it finished, unless it has trained since."""
        self._has_started = self._was_down = False
        self.is_extended = False
        """Whether it has trained again after it had finished."""
        self._late: list[object] | None = None
        """Its meetings since it finished. They count only if it trains again."""

    @property
    def has_ended_before(self) -> bool:
        """Whether it has finished in an earlier start, and has not trained since."""
        return self._late is not None

    def outlasted(self, finished: set[str]) -> set[str]:
        """Returns those of the `finished` nodes that it has missed only because it was down."""
        return finished if self._was_down else finished & self.absences.unreturned

    def add(self, body: object) -> None:
        match body:
            case schema.NodeStarted():
                self._was_down |= self._has_started and self.stop is None
                self._has_started = True
                if self.stop and self.stop.reason == "finished":
                    self.earlier += self.stop.problems or ()
                    self._late = self._late or []
                self.stop = self.stored = None
            case schema.NodeStopped():
                self.stop, self.iterations = body, body.iterations
            case schema.StateChanged():
                self._was_down |= bool(body.slept_s) or body.state == "paused"
            case schema.FaultInjected(fault="pause"):  # which a simulated node cannot log itself
                self._was_down = True
            case RunOutcome():
                self.stored = body
            case schema.RoundFinished():
                for meeting in self._late or ():
                    self._note(meeting)
                self.is_extended |= self.has_ended_before
                self.earlier, self._late, self.confirmed = [], None, None
                self.shares, self.left_out = {}, ()
                self.iterations, self.used_s = body.iterations, body.used_s or 0.0
            case schema.VectorReceived():
                self.heard.add(body.peer)
            case schema.PeerOutOfLine():
                self.judged[body.peer] = body
                if body.is_out and not body.is_left_out:
                    self.merged_anyway.add(body.peer)
            case schema.PeerRefused(detail=str(detail)):
                self.refusals[body.peer] = detail
            case schema.Averaged():
                self.shares, self.left_out = body.shares or {}, body.left_out or ()
            case schema.Confirmed():
                self.shares = {} if body.is_fetched else self.shares
                # A node that has once asked in vain is no surer because nobody answers now.
                has_asked = (
                    self.has_ended_before and self.confirmed and not self.confirmed.is_unasked
                )
                self.confirmed = replace(body, is_unasked=None) if has_asked else body
        if isinstance(body, schema.PeerJoined):  # the last step can now be repeated
            self.earlier = [one for one in self.earlier if one.code != "apart"]
        if self._late is None:
            self._note(body)
        elif isinstance(body, _OF_PRESENCE):
            self._late.append(body)

    def _note(self, body: object) -> None:
        self.absences.add(body)
        is_connected = isinstance(body, schema.NodeStarted) and body.is_connected
        self.is_alone &= not (is_connected or isinstance(body, MEETINGS))


class Facts:
    """All that is known about the end of a run.

    Args:
        settings: the run's configuration, as in `run.toml`.
        members: the nodes of the run, without a coordinator.
        neighbors: the nodes that each node should meet.
    """

    def __init__(
        self,
        settings: Mapping[str, Any],
        members: Iterable[str] = (),
        neighbors: Mapping[str, Sequence[str]] | None = None,
    ) -> None:
        self.settings, self.members, self._neighbors = settings, {*members}, neighbors or {}
        self.nodes: dict[str, NodeFacts] = {}
        """The nodes whose records are known."""
        self.problems: list[Problem] = []
        """What was found in other ways, as in the saved generators."""
        self.fingerprints: dict[str, str] = {}
        self.told: dict[str, int] = {}
        """The iterations of other sites, by their latest accounts. They are only shown."""
        self.hostile: set[str] = set()
        membership = settings.get("membership")
        views = membership.get("views") if isinstance(membership, Mapping) else None
        self.has_partial_views = views == "partial"
        """Whether nodes choose their own neighbors, and so await no particular one."""
        self.is_interrupted = False
        """Whether the user has stopped the command that runs all nodes."""
        self.is_daemon = False
        """Whether the outcome is that of `node start`, for which a signal is a normal end."""
        self.is_cut = False
        """Whether a simulation has stopped its nodes at `virtual.duration_s`, as planned."""

    def add(self, record: Record) -> None:
        """Takes the next record of the run."""
        match body := record.body:
            case schema.FaultInjected():
                self.hostile.update([record.node] * (body.fault == "attack"))
            case schema.NodeStopped(reason="stopped"):
                duration_s = figure_in(self.settings, "virtual", "duration_s")
                self.is_cut |= 0 < duration_s <= record.time_s
        self.tell(record.node, body)

    def tell(self, node: str, body: object) -> None:
        """Takes the body of a node's next record."""
        if node not in self.nodes and isinstance(body, schema.NodeStarted | schema.NodeStopped):
            neighbors = self._neighbors.get(node, ())
            awaited = () if self.has_partial_views else neighbors
            absences = Absences(awaited, are_workers=node == COORDINATOR)
            self.nodes[node] = NodeFacts(absences, has_neighbors=bool(neighbors))
            self._note_finished(node)
        elif node in self.nodes and isinstance(body, schema.StateChanged) and body.slept_s:
            self._note_finished(node)
        if isinstance(body, schema.PeerJoined):  # it may have joined the run
            self.members.add(body.peer)
        elif isinstance(body, schema.Account):
            self.told[body.site] = body.iterations
        if isinstance(body, schema.NodeStopped) and self._interrupts_nothing(node, body):
            body = replace(body, reason="finished")
        if node in self.nodes:
            self.nodes[node].add(body)

    def lack_start(self, node: str) -> None:
        """Notes that a node's log lacks its first records, and so cannot tell whom it never met."""
        self.nodes.setdefault(node, NodeFacts(Absences(()), has_neighbors=False)).has_start = False

    def _note_finished(self, node: str) -> None:
        for peer in self.nodes.keys() & self._neighbors.get(node, ()):
            if (stop := self.nodes[peer].stop) and stop.reason == "finished":
                self.nodes[node].came_after.add(peer)

    def _interrupts_nothing(self, node: str, stop: schema.NodeStopped) -> bool:
        """Returns whether a signal has stopped a node that had no training left since its start."""
        one = self.nodes[node]
        if not one.has_ended_before or stop.reason in ("aborted", *_ERRORS):
            return False
        if one.stored:
            return one.stored.state != "interrupted"
        if minutes := figure_in(self.settings, "minutes"):
            return one.used_s >= 60 * minutes
        return stop.iterations >= figure_in(self.settings, "iterations")

    def ended(self, *reasons: str) -> list[str]:
        """Returns the honest nodes that have stopped for one of these reasons."""
        stops = ((node, one.stop) for node, one in self.nodes.items() if node not in self.hostile)
        return [node for node, stop in stops if stop and stop.reason in reasons]

    @property
    def has_own_images(self) -> bool:
        return str(self.settings.get("dataset")).split(":")[0] in ("own", "sites")

    @property
    def finished(self) -> list[str]:
        """The nodes that have finished the run, and not just a shorter one before a resume."""
        lengths = {node: _length(one.stored) for node, one in self.nodes.items() if one.stored}
        due = max((lengths[node] for node in lengths if self.nodes[node].is_extended), default=0)
        ended = self.ended("finished", *["stopped"] * self.is_cut)
        return [node for node in ended if lengths.get(node, due) >= due]


def _length(outcome: RunOutcome) -> float:
    return outcome.asked_s or outcome.iterations_asked or 0


def assess(facts: Facts) -> RunOutcome:
    """Returns the outcome of a run that is over."""
    nodes = {node: one for node, one in facts.nodes.items() if node not in facts.hostile}
    finished = facts.finished
    has_result = COORDINATOR in finished if COORDINATOR in nodes else bool(finished)
    problems = worded(_problems(facts, nodes, has_result=has_result))
    status = status_of(problems, has_own_images=facts.has_own_images)
    state = _STATES[status]
    if facts.is_interrupted or (_was_stopped(facts) and not has_result):
        is_normal = facts.is_daemon and not facts.ended("aborted")
        state, status = "interrupted", SUCCEEDED if is_normal else INTERRUPTED

    stored = {node: one.stored.fingerprint for node, one in nodes.items() if one.stored}
    held = {node: one for node, one in (stored | facts.fingerprints).items() if one}
    candidates = [held[node] for node in finished if node in held] or [*held.values()]
    fingerprint = max(counts := Counter(candidates), key=counts.__getitem__, default=None)
    holders = {node for node in finished if fingerprint and held.get(node) == fingerprint}
    for one in [nodes[node].confirmed for node in holders]:
        holders.update(one.nodes if one and one.fingerprint == fingerprint else ())

    missing = {node for one in problems if kind_of(one.code).is_missing for node in one.nodes}
    everybody = {*facts.members, *nodes, *holders} - facts.hostile - {COORDINATOR}
    iterations_asked, asked_s = _asked(facts)
    return RunOutcome(
        state=state,
        status=status,
        fingerprint=fingerprint,
        confirmed=sorted(holders, key=natural),
        sites=sorted(everybody - missing, key=natural),
        missing=sorted(missing - {COORDINATOR}, key=natural),
        iterations=_iterations(facts),
        iterations_asked=iterations_asked,
        trained_s=max((one.used_s for one in nodes.values()), default=0.0) if asked_s else None,
        asked_s=asked_s,
        problems=problems,
    )


def _iterations(facts: Facts) -> int:
    """Returns the coordinator's iterations, or else the most of any node, with or without a log."""
    logged = {node: one.iterations for node, one in facts.nodes.items()}
    made = {node: n for node, n in (facts.told | logged).items() if node not in facts.hostile}
    return made.get(COORDINATOR, max(made.values(), default=0))


def _asked(facts: Facts) -> tuple[int | None, float | None]:
    """Returns the run's iterations or its seconds. Daemons may have been extended since."""
    stored = [one.stored for one in facts.nodes.values() if one.stored]
    if minutes := figure_in(facts.settings, "minutes"):
        return None, max([60.0 * minutes, *(one.asked_s or 0.0 for one in stored)])
    iterations = int(figure_in(facts.settings, "iterations"))
    return max([iterations, *(one.iterations_asked or 0 for one in stored)]) or None, None


def _was_stopped(facts: Facts) -> bool:
    """Returns whether a signal or a request has stopped a node that would hold the result."""
    stops = [one.stop for one in _deciding(facts) if one.stop]
    return any(stop.reason not in ("finished", *_ERRORS) for stop in stops)


def _deciding(facts: Facts) -> list[NodeFacts]:
    nodes = [COORDINATOR] if COORDINATOR in facts.nodes else facts.nodes.keys() - facts.hostile
    return [facts.nodes[node] for node in nodes]


def _problems(
    facts: Facts, nodes: Mapping[str, NodeFacts], *, has_result: bool
) -> Iterator[Problem]:
    finished = {*facts.finished}
    reported = [*facts.problems]
    for node, one in nodes.items():
        found = one.stored.problems if one.stored else [*_problems_of_node(node, one, facts)]
        found = [p for p in found if p.code != "absent" or not _took_part(p.nodes, node, nodes)]
        if node in finished or not has_result:
            # Its neighbors may have finished while it was down.
            ahead = one.outlasted(finished)
            found = [p for p in found if p.code != "left_early" or not ahead >= {*p.nodes}]
            found = [p for p in found if p.code != "absent" or not one.came_after >= {*p.nodes}]
            # Another node may seem dead only because its link has failed.
            reported += (p for p in found if p.code != "died" or not finished >= {*p.nodes})
            reported += () if one.stop else [Problem(code="died", nodes=[node])]
        else:  # the group has done without this node, whatever its error was
            reported += [Problem(code="died", nodes=[node])]
            reported += (problem for problem in found if problem.code == "diverged")
    if COORDINATOR in nodes:  # its own log says how it has ended
        reported = [problem for problem in reported if problem.code != "unconfirmed"]
    reported += _told_by_others(nodes, finished, reported)
    if any(problem.code == "left_early" for problem in reported):
        stayed = finished & _accompanied(nodes[node] for node in finished)
        reported = [p for p in reported if p.code != "left_early" or not stayed >= {*p.nodes}]
    yield from _without_consequences(_with_cut(reported, nodes, finished))
    if facts.is_interrupted:
        return
    # If a node has stopped in the absence of a result, its own reason says why there is none.
    if not any(one.stop for one in _deciding(facts)):
        yield Problem(code="unfinished")
    is_timed = figure_in(facts.settings, "minutes")
    if is_timed and not (_was_stopped(facts) or any(map(_holds_training, nodes.values()))):
        yield Problem(code="untrained")


def _with_cut(
    problems: list[Problem], nodes: Mapping[str, NodeFacts], finished: set[str]
) -> list[Problem]:
    """Tells a cut where parts of a run miss each other, and none of them is the group."""
    absent, left = (
        {node for one in problems if one.code == code for node in one.nodes} & finished
        for code in ("absent", "left_early")
    )
    most = max(_reach(node, nodes) for node in nodes) if absent else 0
    largest = sorted(node for node in absent if _reach(node, nodes) == most > 0)
    is_even = largest and not _sources(largest[0], nodes).issuperset(largest[1:])
    if not (is_even or (len(left) > 1 and left == finished)):
        return problems
    rest = [
        one
        for one in problems
        if one.code not in ("absent", "left_early") or not finished >= {*one.nodes}
    ]
    return [*rest, Problem(code="split", nodes=[*finished])]


def _accompanied(witnesses: Iterable[NodeFacts]) -> set[str]:
    """Returns the nodes that some neighbor has trained with to the end. Others were only behind."""
    found = set[str]()
    for one in witnesses:
        found |= one.heard - {node for problem in one.absences.problems() for node in problem.nodes}
    return found


def _told_by_others(
    nodes: Mapping[str, NodeFacts], finished: set[str], known: Iterable[Problem]
) -> list[Problem]:
    """Returns the missing nodes that came with the votes, unless they are `known` to be missing."""
    named = {node for one in known if kind_of(one.code).is_missing for node in one.nodes}
    votes = (nodes[node].confirmed for node in sorted(finished))
    told = {case for vote in votes if vote and vote.missing for case in vote.missing.items()}
    # The logs at hand may show that only a link has failed.
    told -= {(node, "died") for node in finished}
    for node, one in nodes.items():
        told -= {(peer, "left_early") for peer in one.outlasted(finished - {node})}
    told -= {(peer, "absent") for one in nodes.values() for peer in one.heard}
    return [Problem(code=code, nodes=[node]) for node, code in sorted(told) if node not in named]


def _took_part(peers: Iterable[str], node: str, nodes: Mapping[str, NodeFacts]) -> bool:
    """Returns whether the logs show that the `peers` which `node` never met were in the run.

    Their networks have reached it all the same, or it is the one that was apart from the others.
    """
    unheard = {*peers} - _sources(node, nodes)
    return all(_reach(peer, nodes) > _reach(node, nodes) for peer in unheard)


def _reach(node: str, nodes: Mapping[str, NodeFacts]) -> int:
    return len(nodes[node].heard | _sources(node, nodes)) if node in nodes else 0


def _sources(node: str, nodes: Mapping[str, NodeFacts]) -> set[str]:
    """Returns the nodes whose networks have reached `node` by way of other nodes of this log."""
    found, waiting = set[str](), [peer for peer in nodes[node].heard if peer in nodes]
    while waiting:
        new = nodes[waiting.pop()].heard - found - {node}
        found |= new
        waiting += new & nodes.keys()
    return found


def _without_consequences(problems: list[Problem]) -> Iterator[Problem]:
    """Leaves out each problem of a node that a graver one of the same node explains."""
    named = {(problem.code, node) for problem in problems for node in problem.nodes}
    for problem in problems:
        causes = _EXPLAINED_BY.get(problem.code, ())
        nodes = [node for node in problem.nodes if not any((one, node) in named for one in causes)]
        if nodes or not problem.nodes:
            yield problem


def _holds_training(facts: NodeFacts) -> bool:
    """A node that came too late to train may hold the others' result."""
    return bool(facts.iterations or (facts.confirmed and facts.confirmed.is_fetched))


def _problems_of_node(node: str, facts: NodeFacts, run: Facts) -> Iterator[Problem]:
    if (stop := facts.stop) is None:
        return
    yield from stop.problems or ()
    code = _ERRORS.get(stop.reason)
    if code and not any(one.code == code for one in stop.problems or ()):
        yield Problem(code=code, nodes=[node])
    if stop.reason != "finished":
        return
    yield from _shortfall(node, facts, run)
    yield from _problems_of_shares(node, facts, run)
    if facts.confirmed and facts.confirmed.is_fetched:  # it was cut off, and not its neighbors
        yield from [Problem(code="absent", nodes=[node])] * facts.is_alone
    elif facts.has_start:
        yield from _problems_with_neighbors(node, facts, run)
    if (vote := facts.confirmed) and vote.is_unasked:
        text = f"`{node}` holds the result of all nodes, but was stopped before they confirmed it"
        remedy = "compare its fingerprint with that of another node"
        yield Problem(code="unconfirmed", nodes=[node], text=text, remedy=remedy)
    elif vote and not is_majority(vote.holders, vote.members):
        yield Problem(code="apart", nodes=[node])


def _shortfall(node: str, facts: NodeFacts, run: Facts) -> Iterator[Problem]:
    """Yields a peer that has ended with the others, long before its own iterations were made."""
    asked = 0 if figure_in(run.settings, "minutes") else int(figure_in(run.settings, "iterations"))
    is_peer = COORDINATOR not in (*run.nodes, *facts.heard)
    is_excused = figure_in(run.settings, "score", "patience") or not facts.heard
    if is_peer and 0 < facts.iterations < _BEHIND * asked and not is_excused:
        text = f"`{node}` has made only {facts.iterations:,} of {asked:,} iterations"
        remedy = "give it a faster machine"
        yield Problem(code="fell_behind", nodes=[node], text=text, remedy=remedy)


def _problems_with_neighbors(node: str, facts: NodeFacts, run: Facts) -> Iterator[Problem]:
    yield from facts.earlier
    # These have lost nothing by a crash: they are in the mean, and have confirmed it since.
    complete = facts.shares.keys() & (facts.confirmed.nodes if facts.confirmed else ())
    for problem in facts.absences.problems():
        (peer,) = problem.nodes
        if problem.code == "died" and peer in complete:
            continue
        if problem.code == "absent" and peer in facts.refusals:
            text = f"`{peer}` never took part, because {facts.refusals[peer]}"
            yield replace(problem, text=text, remedy="start the wrong node anew")
        # Where all hold the same kind of data, it does no harm that a fast neighbor has left.
        elif run.has_own_images or problem.code != "counts_little":
            yield problem
    if facts.is_alone:
        yield Problem(code="alone", nodes=[node])


def _problems_of_shares(node: str, facts: NodeFacts, run: Facts) -> Iterator[Problem]:
    """Yields the nodes that were out of line, or that count little in the last mean."""
    shares, members = facts.shares, run.members or {*facts.shares}
    accused = {peer for peer, one in facts.judged.items() if one.is_left_out}
    small = {one for one in members | accused if 2 * len(members) * shares.get(one, 0.0) < 1}
    # A node that is out of line sees all others as far away, but the group has kept them.
    if shares and not accused <= small:
        accused = (accused | {node}) & small
    if shares:
        reports: dict[str, MissingReason] = dict.fromkeys(facts.left_out, "left_out")
        accused.update(missing_from(shares, reports))
    if (vote := facts.confirmed) and node in (vote.missing or ()):  # its view is not the group's
        accused &= {node}
    elif vote and vote.is_fetched and (accused & {*facts.left_out}) - {*(vote.missing or ())}:
        accused = {node}  # it has kept away from the very nodes whose mean it has then fetched
    yield from (Problem(code="left_out", nodes=[one]) for one in sorted(accused))
    yield from (Problem(code="out_of_line", nodes=[one]) for one in sorted(facts.merged_anyway))
    if is_majority(len(shares), len(members)):
        yield from (Problem(code="small_share", nodes=[one]) for one in sorted(small))
