"""A scenario's faults come at their times, and the log names whom they affect."""

import json
import math

import networkx as nx
import pytest

import p2pgan
from p2pgan.config.run import RunConfig
from p2pgan.config.virtual import VirtualConfig
from p2pgan.errors import ConfigError
from p2pgan.node.roles import whole_overlay
from p2pgan.overlay.graph import Overlay
from p2pgan.sim.virtual.faults import planned_outages
from p2pgan.sim.virtual.run import physics_of, prepared

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")

LINE = Overlay("line", nx.path_graph(["a", "b", "New York"]))


def records(out, *scenario, **virtual):
    virtual = {"train": "gradient-free", "iteration_s": 0.1, "scenario": scenario, **virtual}
    settings = {"overlay": "ring", "nodes": 4, "iterations": 600, "exchange_every": 10}
    p2pgan.simulate(clock="virtual", virtual=virtual, out=out, progress=False, **settings)
    return [*map(json.loads, (out / "events.jsonl").read_text().splitlines())]


def links_used(log, from_s, to_s):
    received = (one for one in log if one["kind"] == "vector_received")
    during = (one for one in received if from_s < one["time_s"] < to_s)
    return {"".join(sorted(one["node"] + one["peer"])) for one in during}


def test_entries_pair_up_in_the_order_of_their_times():
    entries = ["9 heal", "1 cut b 'New York'", "2 split a", "3 heal a", "4 stop a b", "6 return a"]
    outages = planned_outages(entries, LINE)
    assert [(one.kind, sorted(one.nodes), one.from_s, one.to_s) for one in outages] == [
        ("cut", ["New York", "b"], 1, 9),
        ("partition", ["a"], 2, 3),
        ("crash", ["a"], 4, 6),
        ("crash", ["b"], 4, math.inf),
    ]


@pytest.mark.parametrize(
    ("entries", "said"),
    [
        (["soon stop a"], "seconds, then"),
        (["-1 stop a"], "`stop A …`"),
        (["1 cut a"], "`cut A B`"),
        (["1 speed 0 a"], "speed FACTOR"),
        (["1 stop 'a"], "seconds, then"),
        (["1 stop York"], "no node `York`"),
        (["1 cut a 'New York'"], "no such link"),
        (["1 split a b 'New York'"], "other side"),
        (["1 heal"], "ends no earlier"),
        (["2 stop a", "1 return a"], "ends no earlier"),
        (["1 sleep a", "2 stop a"], "has not returned"),
    ],
)
def test_a_wrong_entry_is_quoted(entries, said):
    with pytest.raises(ConfigError, match=said) as error:
        planned_outages(entries, LINE)
    assert entries[-1] in str(error.value)


def test_a_label_is_answered_with_the_id_of_its_node():
    graph = nx.path_graph(2)
    graph.nodes[1]["label"] = "Seattle"
    with pytest.raises(ConfigError, match="name the id `1`"):
        planned_outages(["1 stop Seattle"], Overlay("map", graph))


@pytest.mark.parametrize(
    ("has_delays", "named", "side"),
    [
        (True, "0 1", "0 1 coordinator"),
        (True, "2", "2"),
        (True, "0 1 2", "0 1 2"),
        (False, "0 1", "0 1"),
    ],
)
def test_a_coordinator_on_a_map_stays_with_its_node_in_a_split(tmp_path, has_delays, named, side):
    graph = nx.path_graph(3)
    if has_delays:
        nx.set_edge_attributes(graph, 0.01, "latency_s")
    nx.write_graphml(graph, file := tmp_path / "map.graphml")
    virtual = VirtualConfig(scenario=(f"1 split {named}", f"2 heal {named}"))
    plan = prepared(RunConfig(algorithm="fl-gan", overlay=str(file), virtual=virtual), tmp_path)
    (split,) = physics_of(plan, whole_overlay(plan)).outages
    assert (sorted(split.nodes), split.to_s) == (side.split(), 2)


def test_a_cut_between_workers_is_refused_for_its_true_cause():
    star = LINE.with_hub("coordinator")
    with pytest.raises(ConfigError, match="only to their coordinator"):
        planned_outages(["1 cut a b"], star)
    assert [one.kind for one in planned_outages(["1 cut coordinator a"], star)] == ["cut"]


@pytest.mark.parametrize(
    ("scenario", "said"),
    [
        (["0.1 split 0", "0.2 heal"], []),
        (["0.1 speed 2 0", "900 speed 1 0"], ["without `900 speed 1 0` (hint"]),
        (["990 heal", "930 split 0"], ["without `930 split 0` and all later entries"]),
    ],
)
def test_a_run_that_ends_before_its_scenario_says_so(virtual, caplog, scenario, said):
    virtual(made_up={"train": "none", "scenario": scenario})
    notes = [text for text in caplog.messages if "virtual.scenario" in text]
    assert all(part in text for part, text in zip(said, notes, strict=True))


def test_nothing_crosses_a_cut_or_a_split_until_it_heals(tmp_path):
    log = records(tmp_path, "5 cut 0 1", "20 heal 1 0", "30 split 1 2", "45 heal")
    assert links_used(log, 5, 20) == {"12", "23", "03"}
    assert links_used(log, 30, 45) == {"12", "03"}
    assert links_used(log, 45, math.inf) == {"01", "12", "23", "03"}
    faults = [one for one in log if one["kind"] == "fault_injected"]
    named = [(one["time_s"], one.get("nodes") or [one["node"], one["peer"]]) for one in faults]
    assert named == [(5, ["0", "1"]), (20, ["0", "1"]), (30, ["1", "2"]), (45, ["1", "2"])]


def test_a_stopped_node_stays_down_through_random_restarts(tmp_path):
    log = records(tmp_path, "10 stop 2", "40 return 2", crash=0.01, restart_s=1.0)
    starts = [one["time_s"] for one in log if (one["kind"], one["node"]) == ("node_started", "2")]
    assert not any(10 < at_s < 40 for at_s in starts)
    assert any(at_s >= 40 for at_s in starts)


def test_a_machine_changes_its_speed_from_its_next_round(tmp_path):
    log = records(tmp_path, "10.5 speed 0.25 1", "30 speed 1 1")
    rounds = [one for one in log if (one["kind"], one["node"]) == ("round_finished", "1")]
    lengths = [round(one["train_s"], 6) for one in rounds]
    assert lengths == [1] * 11 + [4] * 5 + [1] * 44
