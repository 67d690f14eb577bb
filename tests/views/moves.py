"""Records of vectors on their way, as short as they can be written."""

from datetime import UTC, datetime

from p2pgan.record.schema import SCHEMA, Record, RoundFinished, VectorMixed, VectorSent, kind_of
from p2pgan.types import NETS
from p2pgan.views.report.figures import Figures, ReportData
from p2pgan.views.summary import RunState

WALL = datetime(2031, 5, 6, tzinfo=UTC)


def record(node, body):
    """A line of the log, all times apart."""
    return Record(
        schema=SCHEMA,
        kind=kind_of(type(body)),
        run="trial",
        node=node,
        seq=0,
        wall=WALL,
        time_s=0.0,
        clock=0,
        body=body,
    )


def sent(way, round_, nets=NETS, **more):
    """A vector leaves on its `way`, such as `a>b`, in a round of its sender."""
    sender, receiver = way.split(">")
    exchange = f"{way} {round_}"
    body = VectorSent(
        peer=receiver, round=round_, nets=list(nets), exchange=exchange, bytes=1, **more
    )
    return record(sender, body)


def mixed(way, round_, weight, *, late=0, nets=NETS, **more):
    """It is mixed, so many rounds late."""
    sender, receiver = way.split(">")
    body = VectorMixed(
        peer=sender,
        round=round_,
        nets=list(nets),
        exchange=f"{way} {round_}",
        weight=weight,
        staleness_rounds=late,
        **more,
    )
    return record(receiver, body)


def finished(node, round_):
    """A round of a node is over."""
    return record(node, RoundFinished(round=round_, iterations=10 * round_))


def figures_of(log):
    state = RunState.read(log, data := ReportData())
    return Figures(state, state.summary(), data)
