"""Records as sentences, and the logs of many nodes as one stream of lines."""

from datetime import UTC, datetime
from typing import get_args

import pytest

from p2pgan.protocol.messages import RefusalCode
from p2pgan.record.order import RecordClock
from p2pgan.record.schema import (
    Consensus,
    FaultInjected,
    NodeStarted,
    NodeStopped,
    PeerJoined,
    PeerLost,
    PeerRecovered,
    PeerRefused,
    PeerSuspected,
    Record,
    RoundFinished,
    Unknown,
    VectorSent,
    kind_of,
)
from p2pgan.views.terminal.live import (
    LINES_AT_ONCE,
    LINES_PER_S,
    PROGRESS_S,
    MergedView,
    Narrator,
    Teller,
)
from p2pgan.views.terminal.sentences import REFUSALS, line_in_words, text_of, weight_of, words

VECTOR = {"peer": "1", "round": 2, "nets": ["G"], "exchange": "x", "bytes": 4}


class Clock:
    """Monotonic seconds that a test sets."""

    def __init__(self):
        self.now_s = 0.0

    def __call__(self):
        return self.now_s


def record(body, node="n3", kind=""):
    return Record(
        schema="1.0",
        kind=kind or kind_of(type(body)),
        run="r",
        node=node,
        seq=0,
        wall=datetime(2031, 5, 6, 7, 8, 9, 12345, tzinfo=UTC),
        time_s=1.0,
        clock=0,
        body=body,
    )


@pytest.mark.parametrize(
    ("kind", "fields", "told"),
    [
        (
            "run_started",
            {"is_anew": True},
            "warning: no checkpoint to resume from",
        ),
        ("fault_injected", {"fault": "freeze", "detail": "begins"}, "warning: froze (simulated)"),
        ("peer_joined", {"peer": "1"}, "node 1 joined"),
        ("peer_joined", {"peer": "\x1b[2Jz"}, "node `\\x1b[2Jz` joined"),
        ("peer_suspected", {"peer": "1"}, "node 1 stopped answering"),
        ("peer_suspected", {"peer": "1", "by": "2"}, "stopped answering, says node 2"),
        ("peer_recovered", {"peer": "1", "state": "dead"}, "node 1 answered again"),
        ("peer_degraded", {"peer": "1", "is_degraded": True}, "node 1 got stuck"),
        ("peer_degraded", {"peer": "1", "is_degraded": False}, "node 1 made progress again"),
        ("node_started", {"pid": 7}, "started, process 7"),
        ("node_stopped", {"reason": "finished", "iterations": 1}, "finished after 1 iteration"),
        ("node_degraded", {"is_degraded": True}, "warning: got stuck"),
        ("node_degraded", {"is_degraded": False}, "made progress again"),
        ("peer_lost", {"peer": "1", "reason": "left"}, "node 1 left"),
        ("peer_lost", {"peer": "1", "reason": "silent"}, "warning: node 1 died or is cut off"),
        ("peer_refused", {"peer": "1", "reason": "run", "by": "us"}, "warning: refused node 1:"),
        ("peer_refused", {"peer": "1", "reason": "new", "by": "them"}, "node 1 refuses us: new"),
        ("scores", {"round": 2, "iterations": 4, "ms": 3.0}, "4 iterations: diverged, no FID"),
        (
            "records_dropped",
            {"kinds": {"a": 2, "b": 5}},
            "warning: slow disk: 7 records",
        ),
        ("sum_failed", {"round": 3, "reason": "x"}, "warning: the secure sum of round 3 failed: x"),
        ("update_clipped", {"round": 3, "values": 2}, "round 3: 2 values of the update clipped"),
        ("agreed", {"origin": "4", "votes": 3}, "adopted the networks of node 4"),
        ("overlay_changed", {"nodes": 5, "edges": 1}, "5 nodes and 1 edge now"),
        ("checkpoint_failed", {"reason": "no room"}, "warning: checkpoint not saved: no room"),
        ("checkpoint_restored", {"path": "a", "iterations": 2}, "resumes from a, after 2 iter"),
        ("comet_sighted", {"tail_m": 2.5}, "comet_sighted    tail_m=2.5"),
        ("node_bewitched", {"by": "a witch"}, 'node_bewitched   by="a witch"'),
        ("peer_waved", {"peer": "1"}, "peer_waved       peer=1"),
    ],
)
def test_what_matters_is_a_sentence_and_what_nobody_knows_is_shown_plainly(kind, fields, told):
    line = Teller().tell("a", kind, fields)
    assert line is not None
    assert told in line


@pytest.mark.parametrize(
    ("detail", "weight"),
    [("begins", "warning"), ("ends", "news"), ("ends: 2 of 4 nodes on one side", "news")],
)
def test_the_end_of_a_fault_is_no_warning(detail, weight):
    assert weight_of("fault_injected", {"fault": "partition", "detail": detail}) == weight


@pytest.mark.parametrize(
    ("kind", "fields"),
    [
        ("vector_sent", VECTOR),
        ("traffic", {"round": 1, "sent": {}, "received": {}}),
        ("samples_saved", {"path": "a.png", "iterations": 1, "count": 8, "columns": 8}),
        ("peer_refused", {"peer": "1", "reason": "leaving", "by": "them"}),
    ],
)
def test_details_are_left_to_the_log(kind, fields):
    assert Teller().tell("a", kind, fields) is None
    assert words(kind, fields)


@pytest.mark.parametrize(
    ("kind", "fields", "told"),
    [
        ("vector_sent", {}, "sent G to `1`, 4 B: x"),
        ("vector_sent", {"purpose": "pair"}, "sent G (pair) to `1`, 4 B: x"),
        ("vector_received", {}, "received G from `1`: x"),
        ("vector_mixed", {"weight": 0.25}, "mixed G of `1`, weight 0.25: x"),
        ("vector_mixed", {"staleness_rounds": 1}, "mixed G of `1`, 1 round old: x"),
        ("vector_mixed", {"staleness_rounds": -2}, "mixed G of `1`, 2 rounds ahead: x"),
        ("vector_returned", {}, "took back G, which `1` refused: x"),
        ("vector_judged", {"score": 3.0}, "judged G of `1`, score 3.0: x"),
        ("vector_dropped", {"reason": "a\n"}, "dropped G, `1` at the other end, a\\n: x"),
        ("vector_dropped", {"reason": "late", "nets": []}, "dropped a message, `1` at"),
    ],
)
def test_a_vector_is_a_sentence_that_ends_with_its_id(kind, fields, told):
    assert words(kind, VECTOR | fields).startswith(told)


@pytest.mark.parametrize(
    ("kind", "fields", "told"),
    [
        (
            "fault_injected",
            {"fault": "full_disk", "detail": "ends"},
            "got disk space back (simulated)",
        ),
        ("fault_injected", {"fault": "delay", "peer": "1"}, "simulated delay towards node 1"),
        ("consensus", {"g": 0.5}, "consensus distance of G 0.5, of D -"),
        (
            "recognition",
            {"classes": [0.1, 0.9, None]},
            "its discriminator has forgotten 1 of 2 classes",
        ),
        (
            "traffic",
            {"sent": {"mix": {"messages": 2}}, "received": {}},
            "2 messages sent and 0 received since the last count",
        ),
        ("run_started", {"config": {"algorithm": "gossip"}}, "the run begins: gossip"),
        (
            "scores",
            {"round": 2, "iterations": 40, "fid": 9.0, "ms": 3.0, "fid_all": 7.0, "nodes_all": 3},
            "round 2, 40 iterations: FID 9.0 (7.0 against the test images of 3 nodes), MS 3.00",
        ),
        (
            "scores",
            {"round": 2, "iterations": 40, "fid": 9.0, "ms": 1.0},
            "round 2, 40 iterations: FID 9.0",
        ),
        (
            "statistics_shared",
            {"nodes": 3},
            "FID is now also measured against the test images of 3 nodes",
        ),
        ("vector_teleported", {"peer": "1"}, "vector_teleported peer=1"),
    ],
)
def test_details_have_words_for_who_reads_them_all(kind, fields, told):
    assert words(kind, fields) == told


def test_a_lone_node_adopts_no_mean():
    assert "without a mean" in words("averaged", {"origin": "a", "nodes": 1})
    assert words("averaged", {"origin": "a", "nodes": 2}) == "adopted the mean of 2 nodes"


def test_every_reason_of_a_refusal_has_words():
    assert set(REFUSALS) == set(get_args(RefusalCode)) - {"leaving"} | {"no_connection"}


def test_progress_is_told_now_and_then_for_each_node():
    clock = Clock()
    teller = Teller(clock)
    told = []
    for clock.now_s in (0.0, 1.0, PROGRESS_S, PROGRESS_S + 1, 2 * PROGRESS_S):
        for node in "ab":
            fields = {"round": 1, "iterations": clock.now_s}
            told.append(teller.tell(node, "round_finished", fields) is not None)
    assert told == [*[False] * 4, *[True] * 2, *[False] * 2, *[True] * 2]


def test_a_merged_view_names_time_and_node():
    said = []
    sent = VectorSent(peer="1", round=2, nets=["G"], exchange="x", bytes=4)
    MergedView(said.append).show([record(sent), record(PeerJoined(peer="1"))])
    assert said == ["07:08:09.012 n3       node 1 joined"]


def test_a_merged_view_can_hold_itself_to_warnings():
    said = []
    view = MergedView(said.append, warnings_only=True)
    odd = record(Unknown(raw={"kind": "odd"}), kind="odd")
    refused = record(PeerRefused(peer="1", reason="run", by="us"))
    view.show([record(PeerJoined(peer="1")), refused, odd])
    assert [line.split(maxsplit=2)[2][:12] for line in said] == ["warning: ref"]


def test_a_flood_is_cut_off_and_counted():
    """A node whose peers come and go all the time must not slow the supervisor down."""
    clock = Clock()
    said = []
    view = MergedView(said.append, clock=clock)
    view.show([record(PeerJoined(peer=f"a{i}")) for i in range(LINES_AT_ONCE + 7)])
    assert len(said) == LINES_AT_ONCE
    clock.now_s = 1.0
    view.show([record(PeerJoined(peer=f"b{i}")) for i in range(100)])
    assert said[LINES_AT_ONCE].startswith("(7 lines more")
    assert len(said) == LINES_AT_ONCE + LINES_PER_S
    clock.now_s = 1000.0
    view.show([])
    assert said[-1].startswith("(81 lines more")


def test_what_is_left_out_of_progress_takes_no_room():
    said = []
    clock = Clock()
    view = MergedView(said.append, clock=clock)
    view.show([record(RoundFinished(round=1, iterations=1))] * 1000)
    view.show([record(PeerJoined(peer="1"))])
    assert len(said) == 1


START, ROUND = NodeStarted(), RoundFinished(round=1, iterations=1)
BROKEN, SILENT, LEFT = (
    PeerLost(peer="2", reason=why) for why in ("disconnected", "silent", "left")
)
DOUBT, BACK = PeerSuspected(peer="2"), PeerRecovered(peer="2", state="dead")
CRASH, END = FaultInjected(fault="crash"), NodeStopped(reason="finished", iterations=9, rounds=1)
UNHEARD = "fell silent: dead, frozen or very slow"


@pytest.mark.parametrize(
    ("bodies", "told"),
    [
        (
            [START, BROKEN, DOUBT, SILENT, START, BACK],
            f"started|lost a connection|{UNHEARD}|died and restarted",
        ),
        (
            [START, BROKEN, ROUND, SILENT, BACK],
            "started|lost a connection|got cut off, but kept running|answered again",
        ),
        (
            [START, DOUBT, SILENT],
            "started|stopped answering|fell silent: dead, frozen or very slow",
        ),
        ([START, DOUBT, ROUND, BROKEN, SILENT], f"started|stopped answering|{UNHEARD}"),
        (
            [START, BROKEN, SILENT, BACK],
            f"started|lost a connection|{UNHEARD}|answered again",
        ),
        ([BROKEN, SILENT], "lost a connection|died or got cut off"),
        ([START, START], "started|died and restarted"),
        ([START, CRASH, BROKEN, SILENT], "started|died (simulated)"),
        ([START, LEFT, END, CRASH, SILENT], "started|finished after 9 iterations"),
        ([PeerJoined(peer="2"), LEFT], "joined|left"),
    ],
)
def test_what_three_neighbors_notice_is_told_once_and_no_more_than_is_known(bodies, told):
    records = [
        record(body, node)
        for body in bodies
        for node in ("abc" if getattr(body, "peer", None) else "2")
    ]
    turns = [one for one in map(Narrator().retell, records) if one and one.body != ROUND]
    assert [text_of(one) for one in turns] == [f"node 2 {one}" for one in told.split("|")]


def test_an_overlay_that_dissolves_at_the_end_is_no_news():
    teller = Teller()
    assert not teller.tell("a", "overlay_changed", {"nodes": 1, "edges": 0})
    assert teller.tell("a", "overlay_changed", {"nodes": 3, "edges": 2})
    teller.tell("a", "averaged", {"origin": "a", "nodes": 3})
    assert not teller.tell("a", "overlay_changed", {"nodes": 2, "edges": 1})


@pytest.mark.parametrize(
    ("link", "told", "weight"),
    [
        ({"outward": "none", "inward": "direct"}, "we cannot reach it", "warning"),
        ({"outward": "direct", "inward": "none"}, "cannot reach us", "warning"),
        ({"outward": "reverse", "inward": "direct"}, "accepts no connections", "news"),
        ({"outward": "direct", "inward": "reverse"}, "cannot connect to us", "news"),
        ({"outward": "relay", "inward": "relay", "relay": "2"}, "through node 2", "news"),
        ({"outward": "direct", "inward": "direct", "reason": "x"}, "both ways (x)", "news"),
    ],
)
def test_a_link_is_told_by_the_direction_that_fails(link, told, weight):
    assert told in words("link_changed", {"peer": "1", **link})
    assert weight_of("link_changed", link) == weight


def test_a_mixed_vector_is_told_with_the_weight_of_each_network():
    each = VECTOR | {"weight": 0.1, "weights": {"G": 0.5, "D": 0.25}, "staleness_rounds": -2}
    assert "weight 0.5 for G, weight 0.25 for D, 2 rounds ahead" in words("vector_mixed", each)


@pytest.mark.parametrize(
    ("kind", "fields", "told"),
    [
        ("evaluated", {"fid": 0.5, "ms": 0.75}, "test loss 0.5, accuracy 0.750"),
        ("evaluated", {"fid": 0.5, "ms": None}, "test loss 0.5"),
        ("scores", {"fid": 8.0, "ms": 1, "uncertainty": {"draws": 1, "margin": 2.0}}, "FID 8.0"),
        ("scores", {"fid": 8.0, "uncertainty": {"draws": 1}}, "too few test images for an FID"),
        (
            "scores",
            {"fid": 8.0, "ms": 1, "fid_all": 6.0, "nodes_all": 4, "uncertainty": {"draws": 1}},
            "FID 6.0 against the test images of 4 nodes",
        ),
        ("evaluated", {"fid": 0.5, "metrics": {"dice": 0.9}}, "test dice 0.9"),
        (
            "scores",
            {"fid": 8.0, "ms": 3.0, "fid_all": 6.0, "nodes_all": 4},
            "FID 8.0 (6.0 against the test images of 4 nodes), MS 3.00",
        ),
    ],
)
def test_each_figure_of_a_round_has_its_own_name(kind, fields, told):
    at = {"round": 2, "iterations": 40}
    assert words(kind, at | fields) == f"round 2, 40 iterations: {told}"


def test_traffic_and_distances_keep_their_sides():
    traffic = {"sent": {"x": {"messages": 3}}, "received": {"x": {"messages": 5}}}
    assert words("traffic", traffic).startswith("3 messages sent and 5 received")
    assert words("consensus", {"g": 1.5, "d": 2.5}).endswith("of G 1.5, of D 2.5")


def test_only_a_failed_stop_is_a_warning():
    weights = [weight_of("node_stopped", {"reason": why}) for why in ("failed", "finished")]
    assert weights == ["warning", "news"]


def test_another_model_is_not_called_generator_and_discriminator():
    def line(body):
        (clock := RecordClock()).see(one := record(body))
        return line_in_words(one, clock, is_gan=False)

    assert "sent the model to `1`" in line(VectorSent(**VECTOR | {"nets": ["G", "D"]}))
    assert "sent G to `1`" in line(VectorSent(**VECTOR))
    assert line(Consensus(round=1, g=1.5, d=0.0)).endswith("consensus distance 1.5")
    assert line(Consensus(round=1, g=1.5, d=2.5)).endswith("of D 2.5")
