"""What a daemon writes to its log, and what it prints."""

import random
from datetime import UTC, datetime
from functools import partial
from unittest.mock import Mock

import pytest

from p2pgan.config.run import RunConfig
from p2pgan.daemon.log import Log, SlowLinks
from p2pgan.errors import RecordError
from p2pgan.protocol.instructions import Record
from p2pgan.record import schema
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.writer import RecordWriter
from p2pgan.sim.virtual.standin import stand_in

VECTOR = {"peer": "1", "round": 1, "nets": ["G", "D"], "exchange": "0.x.1"}


class Written:
    """A writer that keeps bodies, or fails."""

    def __init__(self, fails=False):
        self.bodies = []
        self.fails = fails

    def write(self, body, *, clock):
        if self.fails:
            raise RecordError(expected="room", got="none", at="disk")
        self.bodies.append((body, clock))


@pytest.fixture
def log(tmp_path):
    def make(writer):
        said = []
        return Log(writer, RunDirectory(tmp_path), said.append), said  # type: ignore[arg-type]

    return make


@pytest.mark.parametrize(
    ("kind", "fields", "line"),
    [
        ("vector_sent", {**VECTOR, "bytes": 4}, None),
        ("vector_dropped", {**VECTOR, "bytes": 4, "reason": "superseded"}, None),
        ("vector_mixed", {**VECTOR, "bytes": 4, "weight": 0.5, "staleness_rounds": -1}, None),
        ("peer_joined", {"peer": "1"}, "node 1 joined"),
        ("peer_lost", {"peer": "1", "reason": "left"}, "node 1 left"),
        ("peer_refused", {"peer": "1", "reason": "run", "by": "us"}, "refused node 1"),
        ("peer_refused", {"peer": "1", "reason": "new", "by": "them"}, "node 1 refuses us: new"),
        ("scores", {"round": 2, "iterations": 4, "fid": 7.0, "ms": 3.0, "samples": 9}, "FID 7.0"),
        ("checkpoint_failed", {"reason": "no room"}, "warning: checkpoint not saved: no room"),
        ("node_stopped", {"reason": "finished", "iterations": 4, "rounds": 2}, None),
    ],
)
def test_records_are_written_as_bodies_and_some_are_shown(log, kind, fields, line):
    writer = Written()
    write, said = log(writer)
    write(Record(kind=kind, fields=fields, clock=8))
    *_, (body, clock) = writer.bodies
    assert len(writer.bodies) == 1 + (kind == "node_stopped"), "its outcome comes before a stop"
    assert clock == 8
    assert {name: getattr(body, name) for name in fields} == fields
    assert bool(said) == (line is not None)
    assert line is None or line in said[0]


def test_what_is_saved_in_every_round_is_told_once(log):
    write, said = log(Written())
    for iterations in (2, 4):
        fields = {"path": f"nodes/a/{iterations}", "iterations": iterations}
        write(Record(kind="checkpoint_saved", fields=fields, clock=iterations))
    stopped = {"reason": "finished", "iterations": 4, "rounds": 2}
    write(Record(kind="node_stopped", fields=stopped, clock=5))
    assert [line.rpartition("/")[2] for line in said] == ["4"]


@pytest.mark.parametrize("seed", range(50))
def test_saved_is_said_only_of_the_node_s_last_state(log, seed):
    rng, (write, said) = random.Random(seed), log(Written())
    iterations, on_disk = 0, None
    for step in rng.choices(["train", "save", "fail"], k=rng.randrange(1, 6)):
        iterations += step == "train"
        if step == "save":
            fields = {"path": "nodes/a/checkpoint", "iterations": iterations}
            write(Record(kind="checkpoint_saved", fields=fields, clock=1))
            on_disk = iterations
        elif step == "fail":
            write(Record(kind="checkpoint_failed", fields={"reason": "full"}, clock=1))
    stopped = {"reason": "stopped", "iterations": iterations, "rounds": 2}
    write(Record(kind="node_stopped", fields=stopped, clock=2))
    assert any(line.startswith("saved ") for line in said) == (step == "save")
    if on_disk is not None and step != "save":
        assert said[-1].endswith(f"is from iteration {on_disk}")


@pytest.mark.parametrize(
    ("callers", "outward", "inward", "is_told"),
    [
        ([""], "direct", "reverse", False),
        (["b"], "reverse", "direct", False),
        (["", "b"], "relayed", "relayed", False),
        ([""], "direct", "none", True),
        (["b"], "direct", "reverse", True),
        ([], "reverse", "direct", True),
    ],
)
def test_the_detour_to_a_site_that_dials_out_is_no_news(
    tmp_path, callers, outward, inward, is_told
):
    said = []
    write = Log(Written(), RunDirectory(tmp_path), said.append, callers)
    fields = {"peer": "b", "outward": outward, "inward": inward}
    write(Record(kind="link_changed", fields=fields, clock=1))
    assert bool(said) == is_told


@pytest.mark.parametrize("write_s", [0.0005, 0.1, 0.49, 60.0])
def test_a_slow_disk_gets_a_bounded_share_of_the_loop_s_time(log, monkeypatch, write_s):
    now, waits = [0.0], []

    def flush(patience_s):
        waits.append(min(patience_s, write_s))
        now[0] += waits[-1]

    monkeypatch.setattr("p2pgan.daemon.log.time", Mock(monotonic=lambda: now[0]))
    write, _ = log(Mock(flush=flush))
    while now[0] < 100:
        write.settle()
        now[0] += 0.01
    assert sum(waits) < 27
    assert all(waits) == (write_s < 0.001), "a healthy disk has each record before the send"


def test_scores_that_are_not_finite_can_be_shown(log):
    write, said = log(Written())
    nan = float("nan")
    fields = {"round": 1, "iterations": 2, "fid": nan, "ms": nan, "samples": 9}
    write(Record(kind="scores", fields=fields, clock=1))
    assert "diverged" in said[0]


def test_a_full_disk_is_a_warning_not_the_end(log):
    write, said = log(Written(fails=True))
    write(Record(kind="peer_joined", fields={"peer": "1"}, clock=1))
    assert said[0].startswith("warning: expected room")


JOINED, SUSPECTED = schema.PeerJoined(peer="b"), schema.PeerSuspected(peer="b")
DEAD, BROKEN = (schema.PeerLost(peer="b", reason=reason) for reason in ("silent", "disconnected"))
REFUTED, RISEN = (schema.PeerRecovered(peer="b", state=state) for state in ("suspect", "dead"))


@pytest.mark.parametrize(
    ("story", "times"),
    [
        ([SUSPECTED, DEAD, RISEN] * 3, 1),
        ([SUSPECTED, REFUTED] * 3, 1),
        ([SUSPECTED, REFUTED] * 2, 0),
        ([BROKEN, SUSPECTED, DEAD, JOINED, RISEN], 0),
        ([SUSPECTED, DEAD, BROKEN, JOINED, RISEN], 0),
    ],
)
def test_only_a_peer_that_was_connected_all_the_time_counts(story, times):
    slow = SlowLinks()
    said = [slow.advice(body) for body in [JOINED, *story]]
    assert "".join(said).count("membership.preset=wan") == times


@pytest.mark.parametrize(
    ("node", "reason", "earlier", "codes"),
    [
        ("0", "finished", [], ["alone", "absent"]),
        ("0", "finished", [schema.NodeStarted(), schema.PeerJoined(peer="1")], []),
        ("0", "interrupted", [], []),
    ],
)
def test_a_stop_is_logged_with_the_outcome_of_all_starts(
    log, tmp_path, monkeypatch, node, reason, earlier, codes
):
    records = [Mock(body=body) for body in earlier]
    monkeypatch.setattr("p2pgan.daemon.log.earlier_records", lambda _: records)
    write, _ = log(writer := Written())
    write.expect(["1"], Mock(node=node), stand_in(RunConfig(nodes=2)))
    write(Record.of(schema.NodeStopped(reason=reason, iterations=1, rounds=1), 1))
    (outcome, _), (stop, _) = writer.bodies
    assert outcome == write.outcome
    assert [problem.code for problem in outcome.problems] == codes
    assert len(stop.warnings or ()) == len(codes)


def test_a_flush_that_fails_is_a_warning(log):
    write, said = log(Mock(**{"flush.side_effect": RecordError(message="no room", at="disk")}))
    write.settle()
    assert said[0].startswith("warning: no room")


def vote(*nodes, **fields):
    return schema.Confirmed(
        fingerprint="f", holders=len(nodes), members=2, nodes=[*nodes], **fields
    )


@pytest.mark.parametrize(
    ("second", "state", "codes"),
    [
        ([schema.PeerJoined(peer="1"), vote("0", "1")], "finished", []),
        ([vote("0", is_unasked=True)], "failed", ["apart", "died"]),
    ],
)
def test_a_failed_vote_is_mended_only_by_a_neighbor_and_then_leaves_no_warning(
    tmp_path, second, state, codes
):
    directory, plan = RunDirectory(tmp_path), stand_in(RunConfig(nodes=2))
    first = [
        schema.PeerJoined(peer="1"),
        schema.VectorReceived(**VECTOR, bytes=4),
        schema.Averaged(origin="0", nodes=2, shares={"0": 0.5, "1": 0.5}),
        schema.PeerLost(peer="1", reason="silent"),
        vote("0"),
    ]
    stop = schema.NodeStopped(reason="finished", iterations=plan.config.iterations, rounds=1)
    for bodies in (first, second):
        path, now = directory.node_events("0"), partial(datetime.now, UTC)
        with RecordWriter(path, "run", "0", wall=now, time_s=lambda: 0.0) as writer:
            write = Log(writer, directory, lambda line: None)
            write.expect(["1"], Mock(node="0", directory=tmp_path, resume=True), plan)
            for body in (schema.NodeStarted(pid=1, address="a", control="c"), *bodies, stop):
                write(Record.of(body, 1))
    assert (write.outcome.state, [one.code for one in write.outcome.problems]) == (state, codes)
