"""The node panel, the details of a link, the exchange matrix and the class mix."""

from itertools import compress
from typing import Any, Final

import numpy as np

from p2pgan.dashboard.state.frames import TOTALS, counted, spokes
from p2pgan.dashboard.state.timeline import DROPPED, FOUND, RECEIVED, SENT, STEPS, Timeline, thinned
from p2pgan.dashboard.state.watched import WatchedRun
from p2pgan.record.verdict import are_uneven
from p2pgan.text.wording import bytes_text, count_text, duration_text
from p2pgan.views.vectors import exchanges
from p2pgan.views.vectors.exchanges import DENSE_NODES_MAX, What

STORY_MAX: Final = 500
"""The most lines in a node's history. The latest ones are kept."""

POINTS_MAX: Final = 300


def node_of(run: WatchedRun, node: str, at_s: float | None) -> dict[str, Any] | None:
    """Returns one node's events, curves and peers, for the dashboard's node panel.

    It covers the first `at_s` seconds of the run, or all of it if `at_s` is `None`. The result is
    `None` if there is no such node.
    """
    timeline = run.timeline
    index = timeline.index(node)
    if index is None:
        return None
    end = timeline.count if at_s is None else timeline.number_at(at_s)
    story = [news for news in timeline.chronicle.stories.get(node, ()) if news.id < end]
    return {
        "id": node,
        "story": story[-STORY_MAX:],
        "curves": _curves(timeline, index, end),
        "peers": _peers(timeline, index, end),
    }


def _curves(timeline: Timeline, index: int, end: int) -> dict[str, list[list[float]]]:
    """Returns the score and loss curves of the node at `index`, from the first `end` log records.

    Points are `[time, value]`. Scores repeat the value three times, to match the `[time, mean, min,
    max]` format of the whole run's curves.
    """
    curves = {}
    for table, names, times in (
        (timeline.scores, ("fid", "ms"), 3),
        (timeline.scores, ("scored",), 1),
        (timeline.rounds, ("loss_d", "loss_g", "iterations"), 1),
        (timeline.distances, ("distance",), 1),
    ):
        rows = table.between(0, end)
        rows = rows[rows["node"] == index]
        rows = rows[thinned(len(rows), POINTS_MAX)]
        at_s = [timeline.at_s(record) for record in rows["record"].tolist()]
        for name in names:
            values = rows[name].tolist()
            curves[name] = [[t, *[value] * times] for t, value in zip(at_s, values, strict=True)]
    curves["trained"] = curves.pop("iterations")
    return curves


def _peers(timeline: Timeline, index: int, end: int) -> list[dict[str, Any]]:
    """Counts the transfers between the node at `index` and each peer in the first `end` records."""
    vectors, nodes = timeline.vectors.between(0, end), timeline.nodes
    if nodes[index] not in timeline.state.tally.writers:  # an account has only its latest sums
        account = timeline.state.presence.accounts.get(nodes[index])
        links = account.links if account and end == timeline.count else {}
        return [{"id": peer, "sent": link[0], "received": link[2]} for peer, link in links.items()]
    outward, inward = (vectors[vectors[side] == index] for side in ("sender", "receiver"))
    columns = {}
    for name, step in TOTALS.items():
        rows, other = (outward, "receiver") if name == "sent" else (inward, "sender")
        columns[name] = counted(rows["step"], step, rows[other], len(nodes))
    others, senders, receivers = spokes(timeline, 0, end)
    for name, own, peers in (("sent", senders, receivers), ("received", receivers, senders)):
        np.add.at(columns[name], peers, others["count"].astype(np.int64) * (own == index))
    met = np.flatnonzero(sum(columns.values()))
    return [
        {
            "id": timeline.nodes[peer],
            **{name: int(column[peer]) for name, column in columns.items()},
        }
        for peer in met.tolist()
    ]


def link_of(run: WatchedRun, one: str, other: str, at_s: float | None) -> list[str] | None:
    """Says for each way of a link what has crossed it by `at_s`, and when; `None` without it."""
    timeline, lines = run.timeline, []
    if timeline.index(one) is None or timeline.index(other) is None:
        return None
    end = timeline.count if at_s is None else timeline.number_at(at_s)
    vectors = timeline.vectors.between(0, end)
    others, senders, receivers = spokes(timeline, 0, end)
    for way in ((one, other), (other, one)):
        sender, receiver = map(timeline.index, way)
        rows = vectors[(vectors["sender"] == sender) & (vectors["receiver"] == receiver)]
        steps = np.bincount(rows["step"], minlength=len(STEPS))
        parts = []
        if len(rows):
            sent_bytes = rows["bytes"][rows["step"] == (SENT if steps[SENT] else RECEIVED)].sum()
            first, last = (duration_text(timeline.at_s(int(n))) for n in rows["record"][[0, -1]])
            count = count_text(int(max(steps[SENT], steps[RECEIVED])), "vector")
            parts = [f"{count} ({bytes_text(sent_bytes)}) from {first} to {last}"]
            parts += [f"{lost:,} lost"] if (lost := steps[DROPPED] - steps[FOUND]) else []
        if len(batches := others[(senders == sender) & (receivers == receiver)]):
            count = count_text(int(batches["count"].sum()), "message")
            size = bytes_text(batches["bytes"].sum())
            parts.append(f"{count} of images, feedback or keys ({size})")
        if not timeline.state.presence.logged.intersection(way):
            told = (link for link in timeline.state.links() if (link.sender, link.receiver) == way)
            parts = [
                f"{count_text(link.sent, 'vector')} ({bytes_text(link.bytes_sent)}) in all"
                for link in told
            ] or ["unknown"]
        names = " → ".join(run.sites.get(node, node) for node in way)
        lines.append(f"{names}: {', '.join(parts) or 'nothing'}")
    return lines


def matrix_of(timeline: Timeline, what: What) -> dict[str, Any]:
    """Returns a sender-by-receiver matrix of the run's traffic, with its node ids, for the page.

    `what` selects the statistic, such as the number of transfers or their bytes.
    """
    ids = [*dict.fromkeys([*timeline.nodes, *(one.node for one in timeline.state.nodes())])]
    if len(ids) > DENSE_NODES_MAX:
        note = f"The matrix is shown for up to {DENSE_NODES_MAX:,} nodes."
        return {"what": what, "ids": [], "values": [], "note": note}
    values_NN = exchanges.matrix_of(timeline.state.links(), what, ids)
    if what in ("count", "sent", "bytes"):
        rows, senders, receivers = spokes(timeline, 0, timeline.count)
        np.add.at(values_NN, (senders, receivers), rows["bytes" if what == "bytes" else "count"])
    return {"what": what, "ids": ids, "values": values_NN.tolist()}


def mix_of(timeline: Timeline) -> dict[str, Any]:
    """Returns how many training images of each class each node holds, with the class names.

    Nodes with images of their own may have different classes, which are matched by name.
    """
    classes, held = timeline.history.shards()
    counts = (one.classes for one in held.values() if one.classes)
    is_held = [*map(any, zip(*counts, strict=True))]  # the card can be saved, so it names no others
    classes = [*compress(classes, is_held)]
    shards = [
        {
            "id": node,
            "images": one.images,
            "is_private": bool(one.is_private),
            "counts": one.classes and [*compress(one.classes, is_held)],
        }
        for node in timeline.nodes
        if (one := held.get(node)) is not None
    ]
    return {"classes": classes, "shards": shards, "is_uneven": are_uneven(held.values())}
