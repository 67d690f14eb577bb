"""The diagnosis names what was planted, in every view, and whatever the clocks say."""

import json
from datetime import UTC, datetime, timedelta

import networkx as nx
import numpy as np
import pytest

from p2pgan.dashboard.state.watched import WatchedRun
from p2pgan.record.rundir import RunDirectory
from p2pgan.sim.virtual.faults import Outage
from p2pgan.views.diagnosis.findings import Diagnosis, Finding
from p2pgan.views.diagnosis.links import MeasuredLink
from p2pgan.views.exports.graph import graph_of
from p2pgan.views.report.page import report
from p2pgan.views.summary import RunState, summarise
from p2pgan.views.terminal.overview import summary_text
from p2pgan.views.vectors.mixing import mixing_of
from tests.docs.terminal import done
from tests.views.moves import figures_of
from tools.reliability.diagnoses import CAUSES, MEGABITS, Scene, mistake, play

pytestmark = pytest.mark.slow

START = datetime(2031, 1, 1, tzinfo=UTC)
PUSHES = {"exchange": {"draw": "auto"}, "final": "none"}


def scene(edges="ab bc cd da", **settings):
    graph = nx.Graph()
    graph.add_edges_from(map(tuple, edges.split()), bandwidth_mbps=20.0, latency_s=0.02)
    usual = {"iterations": 160, "membership": {"preset": "off"}}
    return Scene(graph, dict.fromkeys(graph, 0.25), usual | settings)


@pytest.fixture(scope="module")
def troubled(tmp_path_factory):
    """A ring on which `a` is five times slower, and a vector from `c` to `d` takes 3 s."""
    ring = scene()
    ring.iteration_s["a"] *= 5
    ring.graph["c"]["d"]["bandwidth_mbps"] = MEGABITS / 3
    return play(ring, tmp_path_factory.mktemp("troubled"))


def rows_of(run):
    return [*map(json.loads, run.events.read_text().splitlines())]


def as_daemons(rows, folder, ahead_s):
    """Writes the logs that some nodes would have written as daemons with these clocks."""
    run = RunDirectory.create(folder / "daemons", name="daemons")
    for node, shift_s in ahead_s.items():
        own = [rows[0] | {"time": None}, *(row for row in rows[1:] if row["node"] == node)]
        run.node_events(node).parent.mkdir(parents=True)
        with run.node_events(node).open("w") as file:
            for seq, row in enumerate(own):
                wall = (START + timedelta(seconds=row["time_s"] + shift_s)).isoformat()
                envelope = {"schema": "1.0", "run": "r", "node": node, "seq": seq, "wall": wall}
                print(json.dumps({"clock": 0} | row | envelope), file=file)
    return run


def found(log):
    return [(one.kind, one.nodes or one.links) for one in summarise(log).diagnosis.findings]


@pytest.mark.parametrize(("seed", "cause"), [*enumerate([*CAUSES, "healthy", "healthy"], 27)])
def test_a_planted_cause_is_named_first(seed, cause, tmp_path):
    assert mistake(seed, cause, tmp_path) == ""


def test_all_views_open_with_the_same_diagnosis(troubled):
    summary, watched = summarise(troubled), WatchedRun("run", troubled)
    list(watched.look())
    assert watched.whole.diagnosis() == summary.diagnosis
    assert watched.advice() == summary.advice
    assert summary_text(summary).split("\n\n")[1].startswith("held back node `a` is 5.0 times")
    page = report(troubled, START, {})
    assert page.index("<code>a</code> is 5.0 times") < page.index("Main figures")
    assert "poor" in figures_of(troubled).overlay().drawing.looks
    assert "longer" not in summary.diagnosis.advice("train longer, with more `--iterations`")
    slow, fast, *_ = summary.diagnosis.sites
    assert (slow.training_s, fast.training_s) == pytest.approx((200, 40))
    assert fast.waiting_s == pytest.approx(160, rel=0.1)


@pytest.mark.parametrize("seed", range(3))
def test_clocks_need_not_agree(troubled, tmp_path, seed):
    rng = np.random.default_rng(seed)
    run = as_daemons(rows_of(troubled), tmp_path, {one: rng.uniform(-500, 500) for one in "abcd"})
    assert found(run) == found(troubled) == [("slow_node", ["a"]), ("slow_link", [("c", "d")])]
    link = graph_of(run, "json").graph["c"]["d"]
    assert link["bandwidth_mbps"] == pytest.approx(MEGABITS / 3, rel=0.05)


def test_one_log_tells_of_its_neighbors(troubled, tmp_path):
    log = as_daemons(rows_of(troubled), tmp_path, {"d": 0}).node_events("d")
    assert found(log) == found(troubled)
    assert "no log of `a` and `c`" in summarise(log).diagnosis.note


@pytest.mark.parametrize("edges", ["ab", "ab bc cd da", "ab bc ca"])
@pytest.mark.parametrize("factor", [1.4, 2])
def test_one_log_calls_slow_what_all_logs_do(tmp_path, edges, factor):
    mild = scene(edges)
    mild.iteration_s["a"] *= factor
    run = play(mild, tmp_path)
    for node in mild.graph.nodes - {"a"}:
        log = as_daemons(rows_of(run), tmp_path / node, {node: 0})
        assert [kind for kind, _ in found(log)] == [kind for kind, _ in found(run)]


def test_the_slow_nodes_own_log_claims_no_more_than_it_knows(troubled, tmp_path):
    summary = summarise(as_daemons(rows_of(troubled), tmp_path, {"a": 0}))
    assert summary.diagnosis.note == "there is no log of `b` and `d` here, which could tell more"
    assert "(2 without a log)" in summary_text(summary)
    assert summary_text(summary).splitlines()[-1].startswith("a ")


def test_a_run_without_records_has_no_diagnosis(troubled, tmp_path):
    run = as_daemons(rows_of(troubled)[:1], tmp_path, {"a": 0})
    run.overlay_json.write_bytes(troubled.overlay_json.read_bytes())
    assert not summarise(run).diagnosis.note


@pytest.mark.parametrize(("factor", "mbps", "first"), [(3, 0.5, "slow_link"), (6, 2, "slow_node")])
def test_what_a_coordinator_awaits_longest_comes_first(tmp_path, factor, mbps, first):
    star, overlay = nx.star_graph(["coordinator", *"abc"]), tmp_path / "star.json"
    star["coordinator"]["c"]["bandwidth_mbps"] = mbps
    nx.set_node_attributes(star, {"a": factor, "b": 1, "c": 1}, "iteration_s")
    overlay.write_text(json.dumps(nx.node_link_data(star, edges="edges")))
    done(
        f"simulate --clock virtual --algorithm fl-gan --overlay {overlay} -i 6 --exchange-every 1 "
        f"--no-pictures --set virtual.score_every_s=0 --set score.times=1 --out {tmp_path / 'run'}"
    )
    (kind, _), _ = found(RunDirectory.open(tmp_path / "run"))
    assert kind == first


def test_only_a_listed_node_can_be_waited_for(tmp_path):
    trio = scene("ab bc ca")
    trio.outages = [Outage(kind="late", nodes=frozenset("c"), from_s=0, to_s=50)]
    run = play(trio, tmp_path)
    assert "started late" in summarise(run).diagnosis.findings[0].what
    run.overlay_json.write_text(json.dumps(nx.node_link_data(scene("ab").graph, edges="edges")))
    assert "joined late" in summarise(run).diagnosis.findings[0].what


def test_a_healthy_run_raises_no_alarm_while_it_runs(tmp_path):
    rows = rows_of(play(scene(), tmp_path))
    for end in range(1, len(rows), 23):
        assert found(as_daemons(rows[:end], tmp_path / str(end), dict.fromkeys("abcd", 0))) == []


def test_the_export_simulates_the_same_run(troubled, tmp_path):
    graph = graph_of(troubled, "json").graph
    assert graph["a"]["b"]["latency_s"] == pytest.approx(0.02, rel=0.1)
    again = play(Scene(graph, dict(graph.nodes(data="iteration_s")), scene().settings), tmp_path)
    assert summarise(again).virtual_s == pytest.approx(summarise(troubled).virtual_s, rel=0.05)


def test_a_dead_bridge_splits_the_overlay(tmp_path):
    line = scene("ab bc cd", **PUSHES)
    line.blocked = {("b", "c"), ("c", "b")}
    run = play(line, tmp_path)
    assert found(run) == [("dead_link", [("b", "c")]), ("split", ["a", "b"])]
    assert graph_of(run, "json").graph["b"]["c"]["loss"] == 1
    assert figures_of(run).overlay().drawing.looks[1] == "dead"


def test_rare_exchanges_leave_parts_unmixed(tmp_path):
    rare = {"draw": "auto", "probability": 0.03}
    line = scene("ab bc cd de ef", exchange=rare, final="none", iterations=240)
    assert [kind for kind, _ in found(play(line, tmp_path))] == ["split"]


def test_a_restart_without_a_checkpoint_discards_work(tmp_path):
    ring = scene(**PUSHES)
    ring.outages = [Outage(kind="crash", nodes=frozenset("b"), from_s=15, to_s=30)]
    assert found(play(ring, tmp_path)) == [("absent_node", ["b"]), ("discarded", ["b"])]


@pytest.mark.parametrize("seed", range(3))
def test_a_site_whose_networks_come_far_too_late_has_almost_no_share(tmp_path, seed):
    remote = scene("ab ac bc da db dc", seed=seed, iterations=320)
    for edge in remote.graph["d"].values():
        edge["bandwidth_mbps"] = MEGABITS / 30
    *near, far = (site.share for site in summarise(play(remote, tmp_path)).diagnosis.sites)
    assert far < 0.05
    assert near == pytest.approx([1 / 3] * 3, abs=0.05)


def test_the_shares_are_near_those_of_the_replayed_mixing(tmp_path):
    run = play(scene("ab ac ad de", **PUSHES), tmp_path)
    shares = [site.share for site in summarise(run).diagnosis.sites]
    assert shares == pytest.approx(
        mixing_of(RunState.read(run))[0].influence_NN.mean(0).tolist(), abs=0.06
    )


@pytest.mark.parametrize(
    ("config", "is_averaged", "why"),
    [
        ({"dataset": "digits"}, False, ""),
        ({"dataset": "digits"}, True, "same generator"),
        ({"dataset": "own", "score": {"all_sites": True}}, False, "own test images"),
        ({"dataset": "sites:x"}, False, "own test images"),
        ({"dataset": "sites:x", "score": {"all_sites": True}}, False, ""),
    ],
)
def test_only_comparable_scores_are_ranked(tmp_path, config, is_averaged, why):
    rows = [{"kind": "run_started", "config": config, "versions": {}}]
    for node, fid in (("a", 170), ("b", 375)):
        scores = {"kind": "scores", "node": node, "round": 1, "iterations": 8, "samples": 64}
        rows.append({"kind": "averaged", "node": node, "origin": "a", "nodes": 2})
        rows.append(scores | {"fid": fid, "after": "average" if is_averaged else None})
    run = as_daemons([row | {"time_s": 0} for row in rows], tmp_path, {"a": 0, "b": 0})
    summary = summarise(run)
    assert why in summary_text(summary)
    assert ("375 (`b`)" in summary_text(summary)) == bool(summary.verdict.worst) == (not why)
    assert bool(figures_of(run).overlay().drawing.span) == (not why)


def test_a_sender_that_drops_its_vector_does_not_halt_a_watched_log(tmp_path):
    rows = [{"kind": "run_started", "config": {}, "versions": {}, "time_s": 0}]
    for number in range(1, 4):
        vector = {"round": number, "nets": ["G"], "exchange": f"a.0.{number}", "bytes": 9}
        for node, peer, kind in (("a", "b", "sent"), ("b", "a", "dropped"), ("a", "b", "dropped")):
            event = {"kind": f"vector_{kind}", "time_s": len(rows), "reason": "late"}
            rows.append(vector | event | {"node": node, "peer": peer})
    watched = WatchedRun("run", as_daemons(rows, tmp_path, {"a": 0, "b": 0}))
    list(watched.look())
    assert watched.timeline.count == len(rows) + 1


@pytest.mark.parametrize("seed", range(20))
def test_gaps_and_absurd_numbers_break_nothing(troubled, tmp_path, seed):
    rng, (first, *rest) = np.random.default_rng(seed), rows_of(troubled)
    kept, spoiled = rng.choice([0.02, 0.3, 0.9]), rng.choice([0.05, 1])
    rows = [row for row in rest if rng.random() < kept]
    for row in rows:
        for key in ("time_s", "train_s", "exchange_s", "bytes", "iterations", "round", "weight"):
            if key in row and rng.random() < spoiled:
                row[key] = int(rng.choice([0, 0, -1, 1, 10**9]))
    run = as_daemons([first, *rows], tmp_path, dict.fromkeys("abcd"[: 1 + seed % 4], 0))
    assert summary_text(summarise(run))
    assert graph_of(run, "json")


@pytest.mark.parametrize("run_s", [40, 58, 100])
@pytest.mark.parametrize("edges", ["ab", "ab bc cd da"])
def test_a_healed_partition_is_named_among_pushes(tmp_path, edges, run_s):
    cut = scene(edges, iterations=4 * run_s, **PUSHES)
    span = {"from_s": 0.3 * run_s, "to_s": 0.6 * run_s}
    cut.outages = [Outage(kind="partition", nodes=frozenset("a"), **span)]
    kind, links = found(play(cut, tmp_path))[0]
    # A cut of 12 s breaks no connection, and so shows only as a time without deliveries.
    assert kind == ("dead_link" if run_s == 40 else "healed_cut")
    assert all("a" in link for link in links)


@pytest.mark.parametrize(("factor", "slow"), [(1.4, ["a"]), (2, ["a", "b"]), (4, ["a", "b"])])
def test_a_very_slow_node_hides_no_other(tmp_path, factor, slow):
    trio = scene("ab bc ca")
    trio.iteration_s["a"] *= 6
    trio.iteration_s["b"] *= factor
    assert found(play(trio, tmp_path)) == [("slow_node", slow)]


@pytest.mark.parametrize("is_timed", [False, True])
def test_a_slow_node_comes_before_longer_training_only_if_it_costs_training(tmp_path, is_timed):
    ring, longer = scene(), "train longer, with more `--iterations`"
    ring.iteration_s["a"] *= 5
    if is_timed:
        del ring.settings["iterations"]
        ring.settings["minutes"] = 1
    run = play(ring, tmp_path)
    own = as_daemons(rows_of(run), tmp_path, {"b": 0})
    for log in [run] if is_timed else [run, own]:
        assert found(log) == [("slow_node", ["a"])]
        assert (summarise(log).diagnosis.advice(longer) == longer) != is_timed


# -- single rules, on short synthetic logs ----------------------------------------


def life(node, train_s=2, rounds=10, from_s=0, reason="finished"):
    """Returns the records of a node that makes one iteration in a round, and never waits."""
    rows = [{"kind": "node_started", "time_s": from_s}]
    for number in range(1, rounds + 1):
        made = {"round": number, "iterations": number, "train_s": train_s}
        rows.append({"kind": "round_finished", "time_s": from_s + number * train_s, **made})
    end = {"kind": "node_stopped", "reason": reason, "iterations": rounds, "rounds": rounds}
    rows += [end | {"time_s": rows[-1]["time_s"]}] if reason else []
    return [row | {"node": node} for row in rows]


def vectors(sender, receiver, count, fate="vector_received", **more):
    """Returns the records of a vector in each second. A lost one is dropped by its sender."""
    rows = []
    for number in range(1, count + 1):
        name = f"{sender}.{receiver}.{fate}.{number}"
        vector = {"time_s": number, "round": number, "nets": ["G"], "exchange": name, "bytes": 9}
        sent = vector | {"kind": "vector_sent", "node": sender, "peer": receiver}
        ends = {} if more.get("reason") == "unacknowledged" else {"node": receiver, "peer": sender}
        rows += [sent, sent | ends | {"kind": fate} | more]
    return rows


def lost(sender, receiver, count):
    return vectors(sender, receiver, count, "vector_dropped", reason="unacknowledged")


def diagnosed(folder, *parts, **config):
    rows = sorted((row for part in parts for row in part), key=lambda row: row["time_s"])
    config["algorithm"] = "gossip"
    start = {"kind": "run_started", "config": config, "versions": {}, "time_s": 0}
    nodes = dict.fromkeys(sorted({row["node"] for row in rows}), 0.0)
    return summarise(as_daemons([start, *rows], folder, nodes)).diagnosis


@pytest.mark.always
@pytest.mark.parametrize(
    ("times_s", "slow"),
    [((2, 2, 3), ""), ((2, 2, 4), "c"), ((2, 4, 12), "cb"), ((2, 8, 8), "bc")],
)
def test_a_machine_is_slow_against_those_that_keep_up(tmp_path, times_s, slow):
    findings = diagnosed(tmp_path, *map(life, "abc", times_s, strict=True)).findings
    assert [(one.kind, one.nodes) for one in findings] == [("slow_node", [*slow])] * bool(slow)


@pytest.mark.always
def test_a_slow_machine_costs_training_only_under_a_time_limit(tmp_path):
    fixed = diagnosed(tmp_path / "fixed", life("a"), life("b", 8))
    timed = diagnosed(tmp_path / "timed", life("a", 2, 16), life("b", 8, 4), minutes=1)
    assert [one.costs_only_time for one in fixed.findings + timed.findings] == [True, False]
    assert "4.0 times slower" in fixed.findings[0].what
    assert timed.findings[0].severity == pytest.approx(3 / 4 / 2)
    assert [site.share for site in timed.sites] == pytest.approx([0.8, 0.2])
    assert [site.training_s for site in fixed.sites] == [20, 80]


@pytest.mark.always
@pytest.mark.parametrize(
    ("rows", "how", "away_s"),
    [
        (life("b", rounds=5, from_s=10), "started late", 10),
        (life("b", rounds=3, reason="interrupted"), "stopped early", 14),
        (life("b", rounds=2, reason="") + life("b", rounds=3, from_s=14), "was down until", 10),
        (life("b", rounds=8, from_s=4), "", None),  # for fewer than three rounds
        (life("b", rounds=3), "", None),  # it has finished
        (life("b", rounds=3, reason=""), "", None),  # it may be in a long scoring
    ],
)
def test_an_absence_is_named_by_its_kind_and_measured(tmp_path, rows, how, away_s):
    diagnosis = diagnosed(tmp_path, life("a"), rows)
    absent = [one for one in diagnosis.findings if one.kind == "absent_node"]
    assert [(one.nodes, how in one.what) for one in absent] == [(["b"], True)] * bool(how)
    assert all(one.severity == pytest.approx(away_s / 20) for one in absent)
    assert [site.absent_s for site in diagnosis.sites] == [None, away_s]


@pytest.mark.always
@pytest.mark.parametrize(
    ("saved", "costs"), [(0, ["6 iterations"]), (4, ["2 iterations"]), (6, [])]
)
def test_a_restart_discards_the_iterations_since_the_checkpoint(tmp_path, saved, costs):
    restored = {"kind": "checkpoint_restored", "path": "p", "iterations": saved}
    again = [restored | {"node": "a", "time_s": 13}, *life("a", rounds=0, from_s=13, reason="")]
    findings = diagnosed(tmp_path, life("a", rounds=6, reason=""), again).findings
    assert [one.cost for one in findings] == costs


@pytest.mark.always
@pytest.mark.parametrize(
    ("rows", "wanted"),
    [
        (lost("a", "b", 2), [("dead_link", [("a", "b")])]),
        (lost("b", "a", 3) + vectors("a", "b", 1), [("one_way_link", [("b", "a")])]),
        (lost("a", "b", 3) + vectors("a", "b", 9), [("lossy_link", [("a", "b")])]),
        (lost("a", "b", 3) + vectors("a", "b", 18), []),
        (vectors("a", "b", 5, "vector_dropped", reason="norm"), [("discarded", ["a"])]),
        (vectors("a", "b", 4, "vector_dropped", reason="norm"), []),
        (vectors("a", "b", 5, "vector_dropped", reason="not better"), []),
    ],
)
def test_the_fate_of_its_vectors_decides_a_links_finding(tmp_path, rows, wanted):
    findings = diagnosed(tmp_path, life("a"), life("b"), rows).findings
    assert [(one.kind, one.nodes or one.links) for one in findings] == wanted


@pytest.mark.always
@pytest.mark.parametrize(("score_s", "kinds"), [(50, []), (70, ["scoring"])])
def test_scoring_is_no_waiting_and_is_named_beyond_a_minute(tmp_path, score_s, kinds):
    scores = {"kind": "scores", "node": "a", "round": 10, "iterations": 10, "samples": 9, "fid": 9}
    diagnosis = diagnosed(tmp_path, life("a", reason=""), [scores | {"time_s": 20 + score_s}])
    assert [one.kind for one in diagnosis.findings] == kinds
    assert [(site.scoring_s, site.waiting_s) for site in diagnosis.sites] == [(score_s, 0)]


def link_with(arrived, lost, down_s=0.0):
    times = {"together_s": 100, "down_s": down_s, "transfer_s": 2.5, "latency_s": 0.5}
    return MeasuredLink(ends=("a", "b"), arrived=arrived, lost=lost, size_bytes=10**6, **times)


@pytest.mark.always
@pytest.mark.parametrize(
    ("link", "loss"),
    [
        (link_with((0, 0), (1, 0)), 0),
        (link_with((0, 0), (0, 0), down_s=51), 1),
        (link_with((0, 0), (0, 0), down_s=49), 0),
        (link_with((1, 0), (1, 1), down_s=90), 0),
        (link_with((5, 4), (1, 2)), 0.25),
    ],
)
def test_a_links_loss_leaves_out_accidents_and_its_bandwidth_the_latency(link, loss):
    assert (link.loss, link.mbps) == (loss, pytest.approx(4))


@pytest.mark.always
@pytest.mark.parametrize(
    ("severity", "costs_only_time", "remedy", "is_kept"),
    [
        (0.5, False, "more `--minutes`", False),
        (0.5, False, "more `--iterations`", False),
        (0.5, False, "another `--model`", True),
        (0.5, True, "more `--iterations`", True),
        (0.0, False, "more `--iterations`", True),
    ],
)
def test_more_training_is_not_advised_while_training_is_lost(
    severity, costs_only_time, remedy, is_kept
):
    words = dict.fromkeys(("what", "cost", "remedy"), "")
    finding = Finding(kind="slow_node", severity=severity, costs_only_time=costs_only_time, **words)
    assert (Diagnosis(findings=[finding]).advice(remedy) == remedy) == is_kept


def stretch(from_s, wait_s, done, comes_at):
    """Returns 40 rounds of a second, in which each node trains from the round that it comes at."""
    rows, zero_s = [], from_s + wait_s
    starts_s = {node: zero_s + first if first else from_s for node, first in comes_at.items()}
    for node, first in comes_at.items():
        peers, start = sorted(comes_at.keys() - {node}), {"time_s": starts_s[node]}
        own = [start | {"kind": "checkpoint_restored", "path": "", "iterations": done}] * bool(done)
        own.append(start | {"kind": "node_started"})
        for peer in peers:
            met_s = max(starts_s[node], starts_s[peer])
            own.append({"kind": "peer_joined", "peer": peer, "time_s": met_s})
        for number in range(first + 1, 41):
            at = {"time_s": zero_s + number, "round": done + number}
            for peer in (peer for peer in peers if comes_at[peer] < number):
                vector = at | {"peer": peer, "nets": ["G"], "bytes": 9}
                for kind, way in (("vector_sent", node + peer), ("vector_received", peer + node)):
                    own.append(vector | {"kind": kind, "exchange": f"{way}{done + number}"})
            made = {"iterations": done + number - first, "train_s": 1}
            own.append(at | {"kind": "round_finished"} | made)
        end = {"reason": "finished", "iterations": done + 40, "rounds": done + 40}
        own.append(end | {"kind": "node_stopped", "time_s": zero_s + 45})
        rows += [row | {"node": node} for row in own]
    return rows


@pytest.mark.always
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("logged", ["abc", "a"])
@pytest.mark.parametrize(
    ("third", "how", "away_s"),
    [({"c": 0}, "", None), ({"c": 20}, "came late", 20), ({}, "did not come back", 40)],
)
def test_a_resume_blames_no_link_and_names_who_missed_it(
    tmp_path, seed, logged, third, how, away_s
):
    rng = np.random.default_rng(seed)
    rows = stretch(0, 1, 0, dict.fromkeys("abc", 0))
    rows += stretch(rng.uniform(60, 1e5), rng.uniform(20, 300), 40, {"a": 0, "b": 0} | third)
    config = {"algorithm": "gossip", "iterations": 40, "exchange": {"draw": "pairs"}}
    start = {"kind": "run_started", "config": config, "versions": {}, "time_s": 0}
    rows.sort(key=lambda row: row["time_s"])
    run = as_daemons([start, *rows], tmp_path, {node: rng.uniform(0, 500) for node in logged})
    graph = nx.node_link_data(nx.complete_graph("abc"), edges="edges")
    run.overlay_json.write_text(json.dumps(graph))
    diagnosis = summarise(run).diagnosis
    named = [(one.kind, one.nodes, how in one.what) for one in diagnosis.findings]
    assert named == [("absent_node", ["c"], True)] * bool(how)
    absences = {site.node: site.absent_s for site in diagnosis.sites if site.absent_s}
    assert absences == pytest.approx({"c": away_s} if how else {}, abs=0.01)
