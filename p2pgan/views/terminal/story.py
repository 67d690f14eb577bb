"""`p2pgan logs node` and `logs path`: the history of one node, and that of one vector."""

from collections import Counter
from collections.abc import Iterator, Mapping
from itertools import takewhile
from typing import Any, Final, Literal

import msgspec

from p2pgan.config.scorers import main_metric, metrics_of
from p2pgan.errors import RecordError
from p2pgan.files import natural
from p2pgan.record import schema
from p2pgan.record.order import RecordClock
from p2pgan.record.rundir import Log, records_of, skimmed
from p2pgan.record.schema import Record
from p2pgan.text.escaping import printable, shell_word
from p2pgan.text.wording import bytes_text, count_text, figure_text, names_text
from p2pgan.views.algorithms import is_of_built_in_gan
from p2pgan.views.site_names import ids_in
from p2pgan.views.summary import NodeSummary, RunState
from p2pgan.views.terminal.sentences import REFUSALS, Weight, text_of, weight_of, words
from p2pgan.views.terminal.tables import table
from p2pgan.views.terminal.tail import check_nodes, fields_of
from p2pgan.views.vectors.accounts import REPEATED, Drop
from p2pgan.views.vectors.exchanges import Edge, VectorTally

TOGETHER_S: Final = 1.0
"""Equal reports within this time are merged into one event."""

PARTNERS_MAX: Final = 8
"""The most partners to list, busiest first."""

LEFT_OUT: Final = frozenset({"traffic", "overlay_changed", "run_started", "vector_mixed",
                             "vector_judged", "checkpoint_saved", "consensus", "quality",
                             "recognition", "samples_saved"})  # fmt: skip
"""Record kinds that make no event of their own."""

LOST: Final = {
    "left": "{} left",
    "silent": "declared {} dead",
    "disconnected": "lost the connection to {}",
    "detached": "no longer a neighbor of {}",
}
"""The wording for each reason of `peer_lost`."""


class Chapter(msgspec.Struct, kw_only=True):
    """One entry in a node's history: an event, or the training rounds between two events."""

    at: str
    """The start as text: time of day (UTC), or virtual seconds."""
    since_s: float
    """The start in seconds since the run began."""
    until_s: float
    key: str
    """Events with equal keys may be merged."""
    weight: Weight = "news"
    told: str = ""
    """The sentence, with `{}` for the names in `others`."""
    others: list[str] = []
    """The other nodes involved."""

    def text(self) -> str:
        return self.told.replace("{}", names_text(self.others)) if self.others else self.told


class Rounds(Chapter, kw_only=True):
    """An entry in a node's printed history that sums up consecutive uneventful training rounds."""

    first: int = 0
    last: int = 0
    iterations: int = 0
    sent: int = 0
    received: int = 0
    discarded: int = 0
    """Vectors received but not used."""
    dropped: int = 0
    """Vectors from or to the node that were never received."""
    fids: list[float | None] = []
    title: str = "FID"

    def text(self) -> str:
        span = (
            f"round {self.last}"
            if self.first == self.last
            else f"rounds {self.first} to {self.last}"
        )
        parts = [span] if self.last else []
        counts = {
            "sent": self.sent,
            "received": self.received,
            "discarded": self.discarded,
            "dropped": self.dropped,
        }
        parts += [f"{count} {what}" for what, count in counts.items() if count]
        if self.fids:
            ends = dict.fromkeys([self.fids[0], self.fids[-1]])
            parts.append(f"{self.title} " + " → ".join(map(figure_text, ends)))
        return ", ".join(parts)


class NodeStory(msgspec.Struct, frozen=True, kw_only=True):
    """One node's history: its events in order, and its weight transfers with each peer."""

    run: str
    scorer: str = ""
    """The scorer's name; empty if the log has none."""
    metric: str = ""
    """The name of the main score, if a task has given it one."""
    node: NodeSummary
    chapters: list[Chapter]
    partners: list[Edge]
    """Vectors to and from each other node, in natural order."""
    unknown: list[str] = []
    """The partners with neither a log nor an account, so that nobody tells what arrived there."""
    reasons: dict[str, int]
    """Counts of vectors from or to the node that were never received, by reason."""
    discarded_reasons: dict[str, int]
    """Counts of vectors that the node received but did not use, by reason."""


class _Teller:
    """Builds the entries of one node's history from log records."""

    def __init__(self, node: str, tally: VectorTally) -> None:
        self._node = node
        self._clock = RecordClock()
        self.chapters: list[Chapter] = []
        self._is_up = False
        self.tally = tally
        """Counts the vectors from and to this node."""

    def add(self, record: Record) -> None:
        self._clock.see(record)
        is_own = record.node == self._node
        if not is_own and getattr(record.body, "peer", None) != self._node:
            return
        drop = self.tally.add_all([record]).get(0)
        if isinstance(record.body, schema.VectorDropped):
            if drop in (Drop.GIVEN_UP, Drop.REFUSED):
                self._rounds(record).dropped += 1
            elif drop is Drop.DISCARDED and is_own:
                self._rounds(record).discarded += 1
        elif is_own:
            self._own(record)
        else:
            self._of_others(record)

    def _own(self, record: Record) -> None:
        body = record.body
        match body:
            case schema.RoundFinished():
                rounds = self._rounds(record)
                rounds.first, rounds.last = rounds.first or body.round, body.round
                rounds.iterations = body.iterations
            case schema.Scores():
                rounds, is_own = self._rounds(record), isinstance(body, schema.Evaluated)
                rounds.fids.append(body.fid)
                rounds.title = printable(main_metric(body.metrics)) if is_own else "FID"
            case schema.VectorSent():
                self._rounds(record).sent += 1
            case schema.VectorReceived():
                self._rounds(record).received += 1
            case schema.PeerJoined():
                self._event(record, "met {}", body.peer)
            case schema.PeerLost():
                self._event(record, LOST.get(body.reason, "lost {}"), body.peer)
            case schema.PeerSuspected():
                self._event(record, "{} stopped answering", body.peer)
            case schema.PeerRecovered():
                self._event(record, "{} answered again", body.peer)
            case schema.NodeStarted():
                died = ": it had died" if self._is_up else ""
                self._event(record, f"{words(record.kind, fields_of(record))}{died}")
                self._is_up = True
            case schema.NodeStopped():
                self._event(record, words(record.kind, fields_of(record)))
                self._is_up = False
            case schema.RunStarted() if body.is_anew:
                self._event(record, words(record.kind, fields_of(record)))
            case _ if record.kind not in LEFT_OUT:
                self._event(record, words(record.kind, fields_of(record)).replace("{}", "{ }"))

    def _of_others(self, record: Record) -> None:
        match record.body:
            case schema.PeerSuspected():
                self._event(record, "stopped answering {}", record.node)
            case schema.PeerRecovered():
                self._event(record, "answered {} again", record.node)
            case schema.PeerLost(reason="silent"):
                self._event(record, "declared dead by {}", record.node)
            case schema.PeerLost() if record.body.reason != "left":
                self._event(record, LOST.get(record.body.reason, "lost by {}"), record.node)
            case schema.PeerDegraded() if record.body.is_degraded:
                self._event(record, "seen to be stuck by {}", record.node)
            case schema.PeerRefused() if record.body.by == "us" and record.body.reason != "leaving":
                why = REFUSALS.get(record.body.reason) or printable(record.body.reason)
                self._event(record, f"refused by {{}}: {why}", record.node)

    def _event(self, record: Record, told: str, other: str | None = None) -> None:
        """Adds an event to the node's history, or merges it with the same event about another peer.

        `told` is the event's sentence, in which `{}` stands for the peer `other`. Only events
        within `TOGETHER_S` seconds of each other are merged.
        """
        now_s = self._clock.since_s(record)
        if other is not None:
            for chapter in reversed(self.chapters):
                if now_s - chapter.until_s > TOGETHER_S:
                    break
                if chapter.key == told:
                    chapter.until_s = now_s
                    if other not in chapter.others:
                        chapter.others.append(other)
                    return
        self.chapters.append(
            Chapter(
                at=self._clock.text(record),
                since_s=now_s,
                until_s=now_s,
                key=told,
                weight=weight_of(record.kind, fields_of(record)),
                told=told,
                others=[] if other is None else [other],
            )
        )

    def _rounds(self, record: Record) -> Rounds:
        """Returns the history entry that sums up the current stretch of training rounds.

        If the latest entry is an event instead, a new stretch is begun at the time of `record`.
        """
        now_s = self._clock.since_s(record)
        last = self.chapters[-1] if self.chapters else None
        if not isinstance(last, Rounds):
            last = Rounds(at=self._clock.text(record), since_s=now_s, until_s=now_s, key="rounds",
                          weight="progress", others=[], fids=[])  # fmt: skip
            self.chapters.append(last)
        last.until_s = now_s
        return last


def story_of(log: Log, node: str) -> NodeStory:
    """Returns the history of one node: its events, training progress and transfers.

    What peers reported about the node is included only if `log` contains their records too.

    Raises:
        RecordError: if the log cannot be read, or has no record of the node.
    """
    teller = _Teller(node, VectorTally(ids=ids_in(log)))
    state = RunState.read(log, teller)
    check_nodes([node], state.tally.writers, "ID")
    summary, discarded = state.summary(), Counter[str]()
    for (_, receiver, reason), times in state.tally.unused.items():
        discarded[reason] += times * (receiver == node)
    (own,) = (one for one in summary.nodes if one.node == node)
    return NodeStory(
        run=summary.run,
        scorer=summary.scorer,
        metric=summary.curves.metric,
        node=own,
        chapters=teller.chapters,
        partners=[link for link in state.links() if node in (link.sender, link.receiver)],
        unknown=[one.node for one in summary.nodes if one.source == "peers"],
        reasons={why: times for why, times in teller.tally.reasons.most_common() if times},
        discarded_reasons=dict((+discarded).most_common()),
    )


def story_lines(story: NodeStory) -> list[tuple[str, Weight]]:
    """Formats a node's history as pairs of a line and its importance, such as `warning`."""
    node = story.node
    progress = f"{count_text(node.rounds, 'round')}, {count_text(node.iterations, 'iteration')}"
    head = f"node {node.node} of run {story.run}: {progress}, {node.ending}"
    lines: list[tuple[str, Weight]] = [(printable(head), "news")]
    if node.is_scored:
        titles = {key: one.title for key, one in metrics_of(story.scorer).items()}
        titles["fid"] = story.metric or titles["fid"]
        scores = ", ".join(f"{titles[key]} {figure_text(getattr(node, key))}" for key in titles)
        by = f", scored by `{printable(story.scorer)}`" if story.scorer else ""
        lines.append((scores + by, "progress"))
    lines.append(("", "progress"))
    lines += [(f"{one.at}  {one.text()}", one.weight) for one in story.chapters]
    rest = [
        f"{what} {times}: {printable(why)}"
        for what, reasons in (("dropped", story.reasons), ("discarded", story.discarded_reasons))
        for why, times in reasons.items()
    ]
    for line in ("", *_partners(story), "", *rest):
        lines.append((line, "progress"))
    return lines if rest else lines[:-1]


def _partners(story: NodeStory) -> list[str]:
    """Returns the lines of a table of transfers to and from the node's busiest peers."""
    node = story.node.node
    to = {edge.receiver: edge for edge in story.partners if edge.sender == node}
    back = {edge.sender: edge for edge in story.partners if edge.sender != node}
    none = Edge(sender="", receiver="")
    both = {
        peer: (to.get(peer, none), back.get(peer, none)) for peer in sorted(to | back, key=natural)
    }
    most = sorted(both.items(), key=lambda item: -item[1][0].sent - item[1][1].received)
    rows = []
    for peer, (out, into) in most[:PARTNERS_MAX]:
        arrived = "–" if peer in story.unknown else out.received
        counts = (out.sent, arrived, into.received, into.mixed + into.judged)
        rows.append([peer, *map(str, counts), bytes_text(out.bytes_sent + into.bytes_received)])
    if not rows:
        return ["exchanged with nobody"]
    lines = table(["exchanged with", "sent", "arrived", "received", "used", "bytes"], rows)
    more = [f"and with {len(most) - len(rows)} more"] if len(most) > len(rows) else []
    return [*lines.splitlines(), *more]


# --------------------------------------------------------------------------------------------------
# `p2pgan logs path`: the history of one vector, from its sender to its outcome.

Fate = Literal["mixed", "judged", "discarded", "dropped", "held", "on_way", "refused"]
"""The outcome as `Edge` counts it; `refused` is for kinds without individual records."""


class PathStep(msgspec.Struct, frozen=True, kw_only=True):
    """One log record about a weight transfer, written by its sender or its receiver."""

    node: str
    at: str
    """Time of day (UTC), or virtual seconds."""
    after_s: float
    """Time since the first step, subject to clock skew between machines."""
    told: str
    """The record as a sentence."""
    record: dict[str, object]


class VectorPath(msgspec.Struct, frozen=True, kw_only=True):
    """What happened to one transfer of network weights, from sending to its outcome."""

    exchange: str
    sender: str
    receiver: str
    fate: Fate
    reason: str | None
    """The receiver's drop reason, or else the sender's."""
    disagreed: bool
    """Whether the sender abandoned a vector that arrived, because the answer was lost."""
    steps: list[PathStep]


def way_of(log: Log, exchange: str) -> VectorPath:
    """Returns what happened to the transfer of network weights whose id is `exchange`.

    If `log` is one node's log file, only that node's side is known.

    Raises:
        RecordError: if the log cannot be read, or has no transfer with this id.
    """
    tally, clock = VectorTally(ids=ids_in(log)), RecordClock()
    records: list[tuple[Record, float, str]] = []
    reasons: dict[str, str] = {}
    for record in records_of(log):
        clock.see(record)
        body: Any = record.body
        if getattr(body, "exchange", None) == exchange:
            records.append((record, clock.since_s(record), clock.text(record)))
            tally.add(record)
            if isinstance(body, schema.VectorDropped) and body.reason != REPEATED:
                reasons[record.node] = body.reason
        elif isinstance(body, schema.NodeStarted | schema.NodeStopped):
            tally.add(record)
    if not records:
        raise _unknown(log, exchange)
    first, begun_s, _ = records[0]
    edges, other = tally.edges(), getattr(first.body, "peer", "")
    sender, receiver = (edges[0].sender, edges[0].receiver) if edges else (other, first.node)
    fate = _fate(edges[0]) if edges else "refused"
    is_of_use, is_gan = fate in ("mixed", "judged"), is_of_built_in_gan(log)
    return VectorPath(
        exchange=exchange,
        sender=sender,
        receiver=receiver,
        fate=fate,
        reason=None if is_of_use else reasons.get(receiver, reasons.get(sender)),
        disagreed=sender in reasons and fate not in ("dropped", "refused"),
        steps=[
            PathStep(
                node=record.node,
                at=at,
                after_s=since_s - begun_s,
                told=text_of(record, is_gan=is_gan).removesuffix(f": {printable(exchange)}"),
                record=record.to_dict(),
            )
            for record, since_s, at in records
        ],
    )


def way_text(way: VectorPath, reasons: Mapping[str, str]) -> str:
    """Formats a weight transfer's outcome, followed by its sender's and receiver's log records.

    `reasons` maps each logged reason for dropping a transfer to its explanation.
    """
    width = max(4, *(len(printable(step.node)) for step in way.steps))
    steps = [
        f"{step.at} {step.after_s:>+9.3f} s  {printable(step.node):<{width}}  {step.told}"
        for step in way.steps
    ]
    return "\n".join([*_verdict(way, reasons), "", *steps])


def _verdict(way: VectorPath, reasons: Mapping[str, str]) -> Iterator[str]:
    sender, receiver = printable(way.sender), printable(way.receiver)
    ends = {
        "mixed": f"mixed by `{receiver}`",
        "judged": f"judged by `{receiver}`",
        "discarded": f"received by `{receiver}`, but discarded",
        "dropped": f"never accepted by `{receiver}`",
        "held": f"received by `{receiver}`, whose log breaks off before it was mixed",
        "on_way": "no outcome: still in flight when the log ends, or the receiver's log is missing",
        "refused": f"refused by `{receiver}`",
    }
    yield f"{printable(way.exchange)}, from `{sender}` to `{receiver}`"
    yield ends[way.fate]
    if way.reason is not None:
        meaning = f": {reasons[way.reason]}" if way.reason in reasons else ""
        yield f"reason: {printable(way.reason)}{meaning}"
    if way.disagreed:
        yield f"`{sender}` logged it as dropped, because it got no acknowledgment"


def _fate(edge: Edge) -> Fate:
    fates: tuple[Fate, ...] = ("mixed", "judged", "discarded", "dropped", "held", "on_way")
    return next(fate for fate in fates if getattr(edge, fate))


def _unknown(log: Log, exchange: str) -> RecordError:
    """Returns the error for a transfer id that is not in the log, suggesting a similar one."""
    near, length = "", 0
    for record in skimmed(log):
        if isinstance(record.body, schema.VectorSent):
            known = record.body.exchange
            same = sum(takewhile(bool, map(str.__eq__, known, exchange, strict=False)))
            if same > length:
                near, length = known, same
    like = f"did you mean `{printable(shell_word(near))}`? " if near else ""
    return RecordError(
        expected="the id of a weight transfer in this log",
        got=f"`{printable(exchange)}`",
        at="EXCHANGE",
        hint=f"{like}list ids with `p2pgan logs tail {shell_word(str(log))} --kind vector_sent`",
    )
