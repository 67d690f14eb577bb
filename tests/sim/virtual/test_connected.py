"""Nodes that start connected compute what nodes that shake hands compute."""

import json

import numpy as np
import pytest
from safetensors.torch import load_file

from p2pgan.config.exchange import ExchangeConfig
from p2pgan.protocol.gossip import contacts, ending
from p2pgan.sim.virtual import run as virtual_run

PAIRS = {"exchange": ExchangeConfig(draw="pairs"), "final": "average"}
UNEQUAL = {"speeds": "lognormal:0.5"}
RUNS = {
    "pushes": ({}, {}),
    "unequal speeds": ({}, UNEQUAL),
    "pairs and their mean": (PAIRS, {}),
    "push-sum": ({"algorithm": "push-sum"}, UNEQUAL),
    "an election": ({"final": "agree"}, {}),
    "crashes": ({}, {"scenario": ["0.15 stop 1", "0.15 stop 4", "0.25 return 1"]}),
    "a sleep and a cut": (PAIRS, {"scenario": ["0.15 sleep 2", "0.2 cut 0 1", "30 return 2"]}),
    "a partition": (PAIRS, {"scenario": ["0.15 split 0 1", "40 heal"]}),
}


def result(finished):
    checkpoints = sorted(finished.directory.path.glob("nodes/*/checkpoint.safetensors"))
    outcome = finished.summary["outcome"]
    codes = sorted(problem["code"] for problem in outcome.get("problems", ()))
    return outcome["state"], codes, [load_file(path)["G"].tolist() for path in checkpoints]


@pytest.mark.parametrize(("settings", "made_up"), RUNS.values(), ids=RUNS)
@pytest.mark.sampled
def test_the_networks_are_those_of_nodes_that_shake_hands(virtual, monkeypatch, settings, made_up):
    made_up = {"train": "gradient-free", **made_up}
    monkeypatch.setattr(contacts, "FEW_NEIGHBORS", 0)
    usual = virtual("usual", nodes=7, made_up=made_up, **settings)
    monkeypatch.setattr(virtual_run, "FEW_NODES", 0)
    monkeypatch.setattr(ending, "FEW_NEIGHBORS", 0)
    connected = virtual("connected", nodes=7, made_up=made_up, **settings)
    assert result(connected) == result(usual)
    assert "is_connected" in connected.directory.events.read_text()


HUBS = sorted(map(str, range(7)), key=contacts.precedence)[-3:]
OTHER = min(map(str, range(7)), key=contacts.precedence)
DOUBTS = {
    "a slow node that no hub reaches": [f"0 speed 0.01 {OTHER}"]
    + [f"0.1 cut {OTHER} {hub}" for hub in HUBS],
    "hubs that die while they wait": [f"0 speed 0.01 {OTHER}", *(f"9 stop {hub}" for hub in HUBS)],
    "a hub that sleeps": [f"0 speed 0.01 {OTHER}", f"9 sleep {HUBS[-1]}"],
}


@pytest.mark.parametrize("scenario", DOUBTS.values(), ids=DOUBTS)
def test_hubs_lose_no_node_that_the_overlay_connects(virtual, monkeypatch, scenario):
    made_up = {"train": "gradient-free", "scenario": scenario}
    flooded = virtual("flooded", nodes=7, made_up=made_up, **PAIRS)
    monkeypatch.setattr(contacts, "FEW_NEIGHBORS", 0)
    sparse = virtual("sparse", nodes=7, made_up=made_up, **PAIRS)
    assert result(sparse)[:2] == result(flooded)[:2]
    assert np.allclose(result(sparse)[2], result(flooded)[2], atol=1e-6)  # the trees may differ
    assert nodes_in_means(sparse) == nodes_in_means(flooded)


def nodes_in_means(finished):
    records = map(json.loads, finished.directory.events.read_text().splitlines())
    return {one["node"]: one["nodes"] for one in records if one["kind"] == "averaged"}


@pytest.mark.slow
@pytest.mark.parametrize("settings", [{}, PAIRS], ids=["pushes", "pairs and their mean"])
def test_the_events_of_a_complete_overlay_grow_with_its_nodes(virtual, settings):
    runs = [virtual(str(n), nodes=n, made_up={"train": "none"}, **settings) for n in (40, 120)]
    few, many = (run.summary["virtual"]["events"] for run in runs)
    assert many < 3.5 * few
    assert runs[1].summary["outcome"]["state"] == "finished"
