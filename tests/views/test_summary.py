"""What a run came to, on the run of `conftest.py`."""

import math
import re
import subprocess
import sys

import msgspec
import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.record.rundir import to_json
from p2pgan.record.schema import (
    Agreed,
    FaultInjected,
    NodeStarted,
    NodeStopped,
    PeerLost,
    Quality,
    RoundFinished,
    Scores,
    Tally,
    VectorReceived,
    VectorSent,
)
from p2pgan.record.scores import (
    QUALITY_FIGURES,
    Spread,
    quality_statistics,
    score_statistics,
    spread,
)
from p2pgan.record.traffic import traffic
from p2pgan.views.summary import RunState, summarise


def warned(summary):
    return [(one.kind, one.nodes) for one in summary.advice if str(one) in summary.warnings]


def test_totals(run):
    summary = summarise(run)
    assert summary.run == "trial"
    assert (summary.rounds, summary.iterations) == (2, 40)
    assert (summary.sent, summary.received, summary.dropped, len(summary.on_way)) == (5, 3, 1, 1)
    assert (summary.mixed, summary.discarded, summary.held) == (2, 1, [])
    assert summary.bytes_sent == 440
    assert summary.dropped_reasons == {"link is down": 1}
    assert summary.discarded_reasons == {"too old": 1}
    assert summary.records == 34
    assert summary.wall_s == 33


def test_the_coordinator_says_how_far_the_run_came(tmp_path, write):
    """A worker has trained a round that was made without it."""
    write(
        tmp_path / "events.jsonl",
        [
            ("coordinator", RoundFinished(round=2, iterations=40)),
            ("0", RoundFinished(round=3, iterations=60)),
        ],
    )
    summary = summarise(tmp_path / "events.jsonl")
    assert (summary.rounds, summary.iterations) == (2, 40)


def test_without_rounds_of_its_own_a_coordinator_says_nothing(tmp_path, write):
    """As that of FL-GAN in lockstep, which only sends."""
    sent = VectorSent(peer="0", round=1, nets=["G"], bytes=4, exchange="x")
    write(
        tmp_path / "events.jsonl",
        [("coordinator", sent), ("0", RoundFinished(round=3, iterations=60))],
    )
    assert summarise(tmp_path / "events.jsonl").iterations == 60


def test_settings_come_from_the_log(run):
    assert summarise(run).settings == {
        "algorithm": "gossip",
        "dataset": "digits",
        "partition": "iid",
        "seed": 7,
    }


def test_settings_come_from_run_toml_where_the_log_has_none(run, lines, write):
    run.events.unlink()
    write(run.events, lines[1:])
    assert summarise(run).settings == {"algorithm": "fl-gan"}
    assert summarise(run.events).settings == {}


def test_each_node(run):
    a, b, c = summarise(run).nodes
    assert (a.node, a.rounds, a.iterations, a.stopped) == ("a", 2, 40, "finished")
    assert (b.loss_d, b.loss_g, b.fid, b.ms, b.stopped) == (0.5, 0.5, 10.0, 2.0, None)
    assert (c.fid, c.ms, c.traffic.bytes_sent) == (None, 2.0, 40)


def test_curves_have_a_point_for_each_time_of_scoring(run):
    curves = summarise(run).curves
    first, second = curves.scores
    assert (first.iterations, first.nodes, first.samples) == (20, 3, 50)
    assert first.fid == Spread(mean=20, std=math.sqrt(200 / 3), min=10, max=30)
    assert second.ms == Spread(mean=2, std=0, min=2, max=2)
    assert math.isnan(second.fid.mean)
    assert [(p.round, p.iterations, p.g, p.d) for p in curves.consensus] == [
        (1, 20, 1, 2),
        (2, 40, 2, 4),
    ]


def test_last_scores_of_nodes_that_are_not_scored_together(run, lines, write):
    """Daemons go at their own pace: each counts with its own last scores."""
    run.events.unlink()
    late = [line for line in lines if line[0] != "c" or getattr(line[1], "round", 1) == 1]
    write(run.events, [line for line in late if not isinstance(line[1], PeerLost)])
    scores = summarise(run).scores
    assert scores["fid"] == {**msgspec.structs.asdict(spread([10, 10, 30])), "samples": 50}


def test_peers_lost_and_refused(run):
    summary = summarise(run)
    assert [(one.node, one.lost_by) for one in summary.troubled] == [("c", ["b"])]
    assert "`a` refused `z`: another run" in summary.warnings


def test_who_has_died_is_not_blamed_for_hearing_nothing(tmp_path, write):
    vector = {"round": 1, "nets": ["D"], "exchange": "1", "bytes": 3}
    path = tmp_path / "events.jsonl"
    write(
        path,
        [
            ("0", NodeStarted()),
            ("0", FaultInjected(fault="crash")),
            ("1", VectorSent(peer="2", **vector)),
            ("2", VectorReceived(peer="1", **vector)),
        ],
    )
    summary = summarise(path)
    assert {node.node: node.stopped for node in summary.nodes}["0"] == "crash"
    assert warned(summary) == [("died", ["0"]), ("deaf", ["1"]), ("mute", ["2"])]


def test_who_was_started_again_has_not_stopped(tmp_path, write):
    """As far as it came since then counts, not where it once stopped."""
    path = tmp_path / "events.jsonl"
    write(
        path,
        [
            ("a", NodeStopped(reason="interrupted", iterations=20, rounds=1)),
            ("a", NodeStarted()),
            ("a", RoundFinished(round=2, iterations=40)),
        ],
    )
    (node,) = summarise(path).nodes
    assert (node.stopped, node.rounds, node.iterations) == (None, 2, 40)


def test_warnings_are_advice_too_and_name_what_to_look_into(run):
    summary = summarise(run)
    assert warned(summary) == [
        ("silent", ["c"]),
        ("refusal", []),
        ("diverged", ["c"]),
        ("deaf", ["a"]),
    ]
    assert summary.warnings[0] == "out of reach, and without a record since: `c`"
    assert summary.advice[-1].kind == "verdict"


def test_a_vector_without_an_end_is_warned_of(run, lines, write):
    """Both ends have stopped in good order, so neither can have taken it along."""
    stopped = NodeStopped(reason="finished", iterations=40, rounds=2)
    run.events.unlink()
    write(run.events, [*lines, ("b", stopped)])
    assert warned(summarise(run))[0] == ("unaccounted", [])
    assert [sent.exchange for sent in summarise(run).unaccounted] == ["b2"]


def test_daemons_logs_are_one_run(run, lines, write):
    together = summarise(run)
    run.events.unlink()
    for node in ("a", "b", "c"):
        write(run.node_events(node), [line for line in lines if line[0] == node])
    apart = summarise(run)
    assert apart.nodes == together.nodes
    assert apart.on_way == together.on_way
    assert apart.scores["ms"] == together.scores["ms"]


def test_the_log_of_one_node_does_not_blame_the_others(tmp_path, lines, write):
    path = tmp_path / "events.jsonl"
    write(path, [line for line in lines if line[0] == "b"])
    summary = summarise(path)
    assert (summary.warnings, len(summary.elsewhere)) == ([], 2)


def test_a_log_that_is_missing_among_gathered_ones_is_named(tmp_path, lines, write):
    path = tmp_path / "events.jsonl"
    write(path, [line for line in lines if line[0] in ("a", "b")])
    (warning,) = [line for line in summarise(path).warnings if "logs are missing" in line]
    assert warning.endswith("to `c`")


def test_a_clean_run_has_no_warnings(tmp_path, write):
    common = {"round": 1, "nets": ["G"], "bytes": 1}
    path = tmp_path / "events.jsonl"
    write(
        path,
        [
            ("a", VectorSent(peer="b", exchange="1", **common)),
            ("b", VectorReceived(peer="a", exchange="1", **common)),
            ("b", VectorSent(peer="a", exchange="2", **common)),
            ("a", VectorReceived(peer="b", exchange="2", **common)),
        ],
    )
    assert summarise(path).warnings == []


def test_nodes_on_their_own_need_not_be_reached(tmp_path, write):
    path = tmp_path / "events.jsonl"
    write(path, [("a", NodeStarted()), ("b", NodeStarted())])
    summary = summarise(path)
    assert summary.warnings == []
    assert summary.scores == {}
    assert [node.rounds for node in summary.nodes] == [0, 0]


def test_an_empty_log_is_an_empty_run(tmp_path):
    path = tmp_path / "events.jsonl"
    path.touch()
    summary = summarise(path)
    assert (summary.run, summary.nodes, summary.wall_s) == ("", [], 0)


def test_the_summary_is_plain(run):
    values = summarise(run).to_dict()
    again = msgspec.json.decode(to_json(values))
    assert again["nodes"][1]["traffic"]["sent"] == 2
    assert again["scores"]["fid"]["mean"] is None
    assert again["on_way"] == [
        {"exchange": "b2", "sender": "b", "receiver": "a", "round": 2, "is_received": False}
    ]


def test_traffic_counts_what_was_sent():
    kinds = {"mix": Tally(messages=4, payload_bytes=600)}
    assert traffic(messages=4, bytes_total=600, nodes=3, kinds=kinds) == {
        "messages": 4,
        "bytes_total": 600,
        "bytes_per_node": 200,
        "kinds": {
            "mix": {
                "direction": "node to node",
                "messages": 4,
                "payload_bytes": 600,
                "bytes": None,
            }
        },
    }
    assert traffic(messages=0, bytes_total=0, nodes=0, kinds={})["bytes_per_node"] == 0


def test_score_statistics_have_the_contracted_names():
    assert score_statistics([(10, 2), (20, 4)], samples=500) == {
        "fid": {"mean": 15, "std": 5, "min": 10, "max": 20, "samples": 500},
        "ms": {"mean": 3, "std": 1, "min": 2, "max": 4, "samples": 500},
    }
    assert score_statistics([], samples=500) == {}


def measured(value, round_=2):
    """A quality whose every figure is `value`."""
    return Quality(
        round=round_,
        iterations=20 * round_,
        samples=100,
        compared=90,
        nearest_samples=80,
        histogram=[value, None if value is None else 1 - value],
        **dict.fromkeys(QUALITY_FIGURES, value),
    )


def test_quality_statistics_are_over_nodes():
    rows = {node: msgspec.structs.asdict(measured(value)) for node, value in (("a", 0), ("b", 1))}
    statistics = quality_statistics(rows)
    assert all(
        math.isnan(statistics.pop(name)["mean"]) for name in ("copies", "copies_limit", "margin")
    )
    assert statistics.pop("histogram") == [0.5, 0.5]
    assert statistics.pop("nodes") == ["a", "b"]
    assert statistics.pop("least_share") == 0
    counts = [statistics.pop(name) for name in ("samples", "compared", "nearest_samples")]
    assert counts == [100, 90, 80]
    half = {"mean": 0.5, "std": 0.5, "min": 0, "max": 1}
    assert statistics == dict.fromkeys(QUALITY_FIGURES, half)


def test_the_last_quality_of_each_node_counts(run, write):
    assert summarise(run).quality is None
    late = [("a", measured(0.5, 1)), ("n10", measured(1)), ("n2", measured(0)), ("a", measured(0))]
    write(run.node_events("a"), late)
    quality = summarise(run.node_events("a")).quality
    assert quality is not None
    assert quality["nodes"] == ["a", "n2", "n10"]
    assert quality["fid"]["mean"] == pytest.approx(1 / 3)


def test_a_diverged_node_spoils_the_quality_of_all(run, write):
    write(run.node_events("a"), [("a", measured(0.5)), ("b", measured(None))])
    quality = summarise(run.node_events("a")).quality
    assert quality is not None
    assert math.isnan(quality["recall"]["mean"])
    assert all(math.isnan(share) for share in quality["histogram"])
    assert math.isnan(quality["least_share"])


@pytest.mark.slow
@given(values=st.lists(st.floats(-1e6, 1e6), min_size=1))
def test_spread_equals_numpys(values):
    got = spread(values)
    assert (got.min, got.max) == (min(values), max(values))
    np.testing.assert_allclose(
        [got.mean, got.std], [np.mean(values), np.std(values)], rtol=1e-9, atol=1e-6
    )


@pytest.mark.parametrize("bad", [None, math.nan, math.inf])
def test_one_number_that_is_none_spoils_the_spread(bad):
    """A mean over the nodes that did not diverge would look like a good run."""
    assert all(math.isnan(value) for value in msgspec.structs.astuple(spread([1.0, bad])))


def _after_a_last_step(*nodes):
    """Nodes of two rounds, what each has adopted, and in which round it was scored at last."""
    lines = []
    for node, origin, round_ in nodes:
        lines.append((node, Scores(round=2, iterations=40, fid=3.0, ms=2.0, samples=20)))
        if origin is not None:
            lines += [
                (node, Agreed(origin=origin, votes=2)),
                (node, Scores(round=round_, iterations=40, fid=2.0, ms=2.0, samples=20,
                              after="agree")),
            ]  # fmt: skip
        lines.append((node, NodeStopped(reason="finished", iterations=40, rounds=2)))
    return lines


def test_who_was_not_there_at_the_last_step_is_named(tmp_path, write):
    path = tmp_path / "events.jsonl"
    write(path, _after_a_last_step(("a", "b", 9), ("b", "b", 9), ("c", "c", 2), ("d", None, 0)))
    kinds = [("missed_last_step", ["d"]), ("alone_in_last_step", ["c"]), ("unlike_pairs", [])]
    assert warned(summarise(path)) == kinds


def test_a_last_step_of_all_is_nothing_to_warn_of(tmp_path, write):
    path = tmp_path / "events.jsonl"
    write(path, _after_a_last_step(("a", "b", 9), ("b", "b", 8)))
    assert summarise(path).warnings == []


def test_a_log_without_configuration_takes_that_of_its_directory(run):
    log = run.events.read_text(encoding="utf-8").splitlines(keepends=True)
    run.events.write_text("".join(line for line in log if '"run_started"' not in line))
    assert RunState.read(run).history.settings == {"algorithm": "fl-gan"}


def test_a_run_of_gossip_is_what_its_vectors_are(run):
    assert RunState.read(run).kinds() == {"mix": Tally(messages=5, payload_bytes=440)}


@pytest.mark.slow
def test_the_command_does_not_wait_for_pytorch(run):
    command = [sys.executable, "-X", "importtime", "-m", "p2pgan", "logs", "summary", str(run)]
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    assert not re.search(r"\| +(torch|matplotlib)$", done.stderr, re.MULTILINE)


@pytest.mark.parametrize(("together", "is_apart"), [(50.0, True), (90.0, False)])
def test_nodes_that_have_learned_little_from_each_other_get_advice(run, together, is_apart):
    scores = {"scores": {"fid": {"mean": 100.0}}, "together": {"fid": together}}
    run.write_summary(scores | {"consensus": {"g": 1.0}, "traffic": {"messages": 5}})
    assert ("learned_apart" in [one.kind for one in summarise(run).advice]) == is_apart
