"""`p2pgan logs path`: the history of one vector, from its sender to its outcome."""

from collections.abc import Iterator, Mapping
from itertools import takewhile
from typing import Any, Literal

import msgspec

from p2pgan.errors import RecordError
from p2pgan.record import schema
from p2pgan.record.rundir import Log, records_of, skimmed
from p2pgan.record.schema import Record
from p2pgan.text.escaping import printable, shell_word
from p2pgan.views.algorithms import is_of_built_in_gan
from p2pgan.views.clock import RecordClock
from p2pgan.views.site_names import ids_in
from p2pgan.views.terminal.sentences import text_of
from p2pgan.views.vectors.accounts import REPEATED
from p2pgan.views.vectors.exchanges import Edge, VectorTally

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
            same = sum(takewhile(bool, map(str.__eq__, known, exchange)))
            if same > length:
                near, length = known, same
    like = f"did you mean `{printable(near)}`? " if near else ""
    return RecordError(
        expected="the id of a weight transfer in this log",
        got=f"`{printable(exchange)}`",
        at="EXCHANGE",
        hint=f"{like}list ids with `p2pgan logs tail {shell_word(str(log))} --kind vector_sent`",
    )
