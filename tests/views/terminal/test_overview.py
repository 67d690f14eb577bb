"""A run on a page, on the run of `conftest.py` and on logs of a few lines."""

import pytest
from msgspec.structs import replace

from p2pgan.record.schema import (
    FaultInjected,
    NodeStopped,
    PeerRecovered,
    PeerSuspected,
    Quality,
    RoundFinished,
    RunStarted,
    Scores,
    Tally,
    Traffic,
    VectorReceived,
)
from p2pgan.record.scores import QUALITY_FIGURES
from p2pgan.views.diagnosis.findings import Diagnosis, Finding
from p2pgan.views.summary import summarise
from p2pgan.views.terminal.overview import NODES_MAX, summary_text


def lines_of(path, **options):
    return summary_text(summarise(path), **options).splitlines()


def test_the_summary_on_a_page(run):
    """What it was, what to look into, what it came to, and a row for each node."""
    head, warnings, facts, traffic, nodes = summary_text(
        summarise(run), reasons={"too old": "it took too long"}
    ).split("\n\n")
    assert head.splitlines() == [
        "run trial: gossip on digits (iid), seed 7",
        "3 nodes, 2 rounds, 40 iterations in 33.0 s: 1 finished, 1 running, 1 out of reach",
    ]
    assert warnings.splitlines()[0] == "warning: out of reach, and without a record since: `c`"
    assert facts.splitlines()[0] == "verdict   Partly diverged"
    assert facts.splitlines()[3:] == [
        "FID       not finite (lower is better, 50 samples)",
        "MS        2.00 of each node (higher is better, 50 samples)",
        "scorer    digits",
        "consensus distance of G 2.00, of D 4.00",
    ]
    assert traffic.splitlines() == [
        "traffic   440 B sent, 147 B per node",
        "vectors   5 sent (440 B) = 3 received + 1 dropped + 1 in flight",
        "received  2 mixed, 1 discarded",
        "              1 too old: it took too long",
        "dropped   1",
        "              1 link is down",
        "in flight 1 when a log ends: `b→a`",
        "missed    `c`: connections broke",
    ]
    assert [line.split() for line in nodes.splitlines()] == [
        ["node", "round", "FID", "MS", "loss_D", "loss_G", "sent", "received", "mixed", "end"],
        ["a", "2", "10.0", "2.00", "0.500", "0.500", "2", "0", "0", "finished"],
        ["b", "2", "10.0", "2.00", "0.500", "0.500", "2", "2", "2", "running"],
        ["c", "2", "–", "2.00", "0.500", "0.500", "1", "1", "0", "out", "of", "reach"],
    ]


@pytest.mark.parametrize("every_node", [False, True])
def test_of_many_nodes_the_extremes_are_shown(tmp_path, write, every_node):
    path = tmp_path / "events.jsonl"
    of_each = [
        [
            (f"n{i}", RoundFinished(round=2, iterations=40)),
            (f"n{i}", Scores(round=2, iterations=40, fid=100.0 - i, ms=5.0, samples=50)),
        ]
        for i in range(NODES_MAX + 1)
    ]
    write(path, [line for lines in of_each for line in lines])
    lines = lines_of(path, every_node=every_node)
    assert max(map(len, lines)) <= 80
    if every_node:
        assert lines[-1].split()[:3] == [f"n{NODES_MAX}", "2", "80.0"]
        return
    rows = [line.split() for line in lines[lines.index("") + 1 :]]
    assert ["FID", "80.0", "`n20`", "90.0", "100", "`n0`"] in rows
    assert ["round", "2", "2", "2"] in rows
    assert len(lines) < 15


def test_a_name_cannot_write_lines_of_its_own(tmp_path, write):
    path = tmp_path / "events.jsonl"
    stopped = NodeStopped(reason="x\x1b[2J\nwarning: all is well", iterations=1, rounds=1)
    write(path, [("a\nwarning: b", stopped)])
    text = summary_text(summarise(path))
    assert "\x1b" not in text
    assert not any(line.startswith("warning: ") for line in text.splitlines())


def test_the_quality_comes_with_its_numbers_of_images(tmp_path, write):
    path = tmp_path / "events.jsonl"
    figures = dict.fromkeys(QUALITY_FIGURES, 0.5)
    sizes = {"samples": 100, "compared": 90, "nearest_samples": 80}
    quality = Quality(round=1, iterations=20, histogram=[0.25, 0.75], **sizes, **figures)
    write(path, [("a", quality)])
    lines = lines_of(path)
    start = lines.index(
        "quality of 1 node on 100 samples "
        "(precision and recall on 90, nearest training images of 80):"
    )
    assert lines[start + 1] == "  fid 0.5 ± 0 over nodes, 0.5 to 0.5"
    assert lines[start + 9] == "  shares of the classes: 0.25 0.75"


def test_the_summary_of_an_empty_log(tmp_path):
    path = tmp_path / "events.jsonl"
    path.touch()
    assert lines_of(path) == [
        "nothing on record",
        "0 nodes, 0 rounds, 0 iterations in 0.0 s: nothing on record",
    ]


def test_a_coordinator_is_not_taken_for_a_node_that_trains(tmp_path, write):
    path = tmp_path / "events.jsonl"
    write(
        path,
        [
            ("a", RoundFinished(round=1, iterations=20)),
            ("coordinator", VectorReceived(peer="a", round=1, nets=["G"], bytes=3, exchange="1")),
        ],
    )
    assert lines_of(path)[1].startswith("1 node and a coordinator, 1 round,")


def test_what_has_no_records_one_by_one_is_told_too(tmp_path, write):
    path = tmp_path / "events.jsonl"
    sent = {
        "batches": Tally(messages=3, payload_bytes=1500),
        "hello": Tally(messages=1, payload_bytes=0),
    }
    write(path, [("coordinator", Traffic(round=1, sent=sent, received={}))])
    lines = lines_of(path)
    assert "batches   3 sent (1.5 kB)" in lines
    assert not any(line.startswith("hello") for line in lines)


def test_virtual_time_is_told_in_its_own_seconds(tmp_path, write):
    path = tmp_path / "events.jsonl"
    begun = RunStarted(config={}, versions={}, time="virtual")
    write(path, [("", begun), ("a", NodeStopped(reason="finished", iterations=4, rounds=2))])
    path.write_text(path.read_text().replace('"time_s":0.0', '"time_s":200.0'))
    assert (
        lines_of(path)[1]
        == "1 node, 2 rounds, 4 iterations in 1.0 s (3 min 20 s of virtual time): finished"
    )


def test_faults_are_counted(tmp_path, write):
    path = tmp_path / "events.jsonl"
    write(path, [("a", FaultInjected(fault="freeze"))] * 2)
    assert "simulated node `a` frozen from 0.0 s to 1.0 s" in lines_of(path)


def test_a_finding_is_told_with_its_cost_and_its_remedy(run):
    finding = Finding(kind="slow", what="`a` is slow", cost="an hour", remedy="wait", severity=1)
    summary = replace(summarise(run), diagnosis=Diagnosis(findings=[finding]))
    assert "held back `a` is slow\n  cost    an hour\n  remedy  wait" in summary_text(summary)


def test_duplicates_and_hostile_nodes_are_told(run):
    text = summary_text(replace(summarise(run), copies=6, hostile=["b"]))
    assert "repeated  6 arrived twice" in text
    assert "hostile   `b`, left out of the means" in text


def test_suspected_nodes_are_named_and_those_that_answered_counted(tmp_path, write):
    doubts = [("a", PeerSuspected(peer=peer)) for peer in "bc"]
    write(
        path := tmp_path / "events.jsonl",
        [*doubts, ("a", PeerRecovered(peer="b", state="suspect"))],
    )
    assert "suspected `b` and `c`; 1 of them answered again" in lines_of(path)


def test_each_column_of_a_node_has_its_own_figure(tmp_path, write):
    at = {"round": 2, "iterations": 40}
    scores = Scores(fid=30.0, ms=4.0, samples=5, fid_all=20.0, nodes_all=3, images_all=900, **at)
    trained = RoundFinished(loss_d=0.25, loss_g=0.75, **at)
    write(path := tmp_path / "events.jsonl", [("a", trained), ("a", scores)])
    lines = lines_of(path)
    assert lines[-1].split()[:7] == ["a", "2", "30.0", "20.0", "4.00", "0.250", "0.750"]
    assert "FID (all) 20.0 of each node (against 900 test images of 3 nodes)" in lines


def test_an_untrained_scorer_has_its_caveat(run):
    assert "an untrained network" in summary_text(replace(summarise(run), scorer="random"))
