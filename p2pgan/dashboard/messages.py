"""Images, feedback and keys: messages that a log counts but does not record one by one.

N nodes.
"""

from typing import Any

import numpy as np
import numpy.typing as npt

from p2pgan.dashboard.moment import FLIGHTS_MAX
from p2pgan.dashboard.rows import thinned
from p2pgan.dashboard.timeline import Timeline
from p2pgan.inspect.traffic import COUNTED
from p2pgan.types import COORDINATOR


def message_totals(timeline: Timeline, end: int) -> dict[str, list[int]]:
    """Number and bytes of the messages sent in the first `end` records, by kind."""
    rows = timeline.messages.between(0, end)
    sent = rows[rows["is_sent"]]
    counts, sizes = (np.bincount(sent["kind"], sent[column]) for column in ("count", "bytes"))
    return {COUNTED[kind]: [int(counts[kind]), int(sizes[kind])] for kind in np.flatnonzero(counts)}


def message_flights(timeline: Timeline, first: int, end: int) -> list[list[Any]]:
    """As `flights`; one flight stands for all messages of a kind over an edge."""
    rows, senders, receivers = _spokes(timeline, first, end)
    ways = np.unique(np.column_stack([senders, receivers, rows["kind"]]), axis=0)
    shown = ways[thinned(len(ways), FLIGHTS_MAX)].tolist()
    return [[sender, receiver, COUNTED[kind], "sent"] for sender, receiver, kind in shown]


def messages_by_pair(timeline: Timeline, what: str) -> npt.NDArray[Any]:
    """What the messages add to the matrix of `what`: shape (N * N,), a row for each sender."""
    rows, senders, receivers = _spokes(timeline, 0, timeline.count)
    count = len(timeline.nodes)
    if what not in ("count", "sent", "bytes"):
        return np.zeros(count * count)
    weights = rows["bytes" if what == "bytes" else "count"]
    return np.bincount(senders * count + receivers, weights, minlength=count * count)


def messages_by_peer(timeline: Timeline, index: int, end: int) -> dict[str, npt.NDArray[np.int64]]:
    """Messages that a node has `sent` to each peer and `received` from it: shape (N,)."""
    rows, senders, receivers = _spokes(timeline, 0, end)
    count = len(timeline.nodes)
    return {
        name: np.bincount(peers, rows["count"] * (own == index), minlength=count).astype(np.int64)
        for name, own, peers in (("sent", senders, receivers), ("received", receivers, senders))
    }


def _spokes(timeline: Timeline, first: int, end: int) -> tuple[npt.NDArray[Any], ...]:
    """The workers' rows with their senders and receivers; none without a coordinator."""
    rows, hub = timeline.messages.between(first, end), timeline.index(COORDINATOR)
    if hub is None or hub >= timeline.known(end):
        rows, hub = rows[:0], 0
    rows = rows[rows["node"] != hub]
    workers, is_sent = rows["node"].astype(np.int64), rows["is_sent"]
    return rows, np.where(is_sent, workers, hub), np.where(is_sent, hub, workers)
