"""Logs of nodes whose wall clocks differ, in one order that causes and effects agree with."""

from collections import Counter, defaultdict
from datetime import UTC, datetime, timedelta
from itertools import chain
from pathlib import Path
from typing import NamedTuple

import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.record.order import LogMerger, in_time
from p2pgan.record.schema import PeerJoined, Record, VectorDropped, VectorReceived, VectorSent

START = datetime(2031, 1, 1, tzinfo=UTC)
NODES = "abcd"

Logs = dict[Path, list[Record]]


class Step(NamedTuple):
    """Something happens at a node, some time after the step before."""

    node: str
    peer: str
    after_s: int
    is_lost: bool
    """Whether the line is missing in the log."""
    is_anew: bool = False
    """Whether the node was started anew before."""


steps = st.builds(
    Step,
    node=st.sampled_from(NODES),
    peer=st.sampled_from(NODES),
    after_s=st.integers(0, 3),
    is_lost=st.integers(0, 9).map(lambda number: number == 0),
    is_anew=st.integers(0, 9).map(lambda number: number == 0),
)
skews = st.fixed_dictionaries({node: st.integers(-20, 20) for node in NODES})


def played(history, skew_s):
    """Nodes that send to each other; a vector arrives when its receiver has its next turn."""
    logs = defaultdict(list)
    seq = Counter()
    processes = Counter()
    clocks = Counter()
    coming = defaultdict(list)
    now_s = 0

    def write(step, body):
        clocks[step.node] += 1
        record = Record(
            schema="1.0",
            kind=body.__struct_config__.tag,
            run="r",
            node=step.node,
            seq=seq[step.node],
            wall=START + timedelta(seconds=now_s + skew_s[step.node]),
            time_s=now_s,
            clock=clocks[step.node],
            body=body,
        )
        seq[step.node] += 1
        if not step.is_lost:
            logs[Path(step.node)].append(record)

    for number, step in enumerate(history):
        now_s += step.after_s
        if step.is_anew:
            processes[step.node] += 1
            clocks[step.node] = 0
        for exchange, sender, clock in coming.pop(step.node, []):
            clocks[step.node] = max(clocks[step.node], clock)
            common = {"peer": sender, "round": 1, "nets": ["G"]}
            if number % 3:
                write(step, VectorReceived(exchange=exchange, bytes=1, **common))
            else:
                write(step, VectorDropped(exchange=exchange, reason="late", **common))
        if step.peer == step.node:
            write(step, PeerJoined(peer="x"))
        else:
            exchange = f"{step.node}.{processes[step.node]:x}.{number}"
            write(step, VectorSent(peer=step.peer, round=1, nets=["G"], exchange=exchange, bytes=1))
            coming[step.peer].append((exchange, step.node, clocks[step.node]))
    return logs


def merged(order, logs):
    """All that comes of some more of each log."""
    gulps = {
        path: iter([log[start : start + 3] for start in range(0, len(log), 3)])
        for path, log in logs.items()
    }
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr("p2pgan.record.order.AHEAD", 3)
        return list(chain.from_iterable(order.merge(gulps)))


def check(records, logs):
    """All are there, in the order of their log, and no receipt is before its sending."""
    told = defaultdict(list)
    place = {}
    for number, record in enumerate(records):
        told[Path(record.node)].append(record)
        body = record.body
        if isinstance(body, VectorSent):
            place[body.exchange] = number
    assert told == logs
    for number, record in enumerate(records):
        body = record.body
        if isinstance(body, VectorReceived | VectorDropped):
            assert place.get(body.exchange, -1) < number


@pytest.mark.always
@given(history=st.lists(steps, max_size=30), skew_s=skews)
def test_no_receipt_is_before_its_sending(history, skew_s):
    logs = played(history, skew_s)
    check(merged(LogMerger(), logs), logs)


@pytest.mark.slow
@given(history=st.lists(steps, max_size=30))
def test_where_clocks_agree_the_order_is_that_of_time(history):
    """But for records of the same second, of which a sending goes ahead."""
    logs = played([step._replace(is_lost=False) for step in history], dict.fromkeys(NODES, 0))
    records = merged(LogMerger(), logs)
    assert [record.wall for record in records] == sorted(record.wall for record in records)
    if not any(isinstance(record.body, VectorReceived | VectorDropped) for record in records):
        assert records == sorted(records, key=in_time)


@pytest.mark.slow
@given(
    history=st.lists(steps, max_size=30),
    skew_s=skews,
    cuts=st.lists(st.fixed_dictionaries({node: st.integers(0, 20) for node in NODES}), max_size=5),
)
def test_logs_that_grow_are_put_in_order_look_by_look(history, skew_s, cuts):
    """Each look sees more of every log, of some perhaps nothing, and none is cut at one moment."""
    logs = played(history, skew_s)
    growing = LogMerger(is_growing=True)
    seen = dict.fromkeys(logs, 0)
    records = []
    for cut in (*cuts, *[dict.fromkeys(NODES, len(history) * 2)] * (len(history) + 1)):
        new = {}
        for path, log in logs.items():
            until = max(seen[path], cut[path.name])
            new[path] = log[seen[path] : until]
            seen[path] = until
        records += merged(growing, new)
    told = defaultdict(list)
    for record in records:
        told[Path(record.node)].append(record)
    assert told == logs


def test_a_sending_that_is_seen_one_look_late_still_comes_first():
    logs = played([Step("a", "b", 1, False), Step("b", "b", 1, False)], dict.fromkeys(NODES, 0))
    growing = LogMerger(is_growing=True)
    first = played([Step("a", "a", 0, False)], dict.fromkeys(NODES, 0))[Path("a")]
    assert merged(growing, {Path("a"): first, Path("b"): []}) == first
    assert merged(growing, {Path("b"): logs[Path("b")]}) == []
    late = merged(growing, {Path("a"): logs[Path("a")], Path("b"): []})
    assert late == logs[Path("a")] + logs[Path("b")]


@pytest.mark.parametrize("skew_s", [0, 20])
@pytest.mark.parametrize("lines", range(1, 8))
def test_all_survivors_may_wait_for_a_node_that_was_killed(lines, skew_s):
    """Its last sendings are in no log; the logs of their receivers are still read to the end."""
    history = [Step("a", "a", 1, False)] * lines
    history += [Step("a", peer, 0, True) for peer in "bc"]
    history += [Step(node, node, 1, False) for node in "bc" * 40]
    logs = played(history, {"a": skew_s, "b": 0, "c": 0})
    check(merged(LogMerger(), logs), logs)
