"""Nodes that start connected compute what nodes that shake hands compute."""

import pytest
from safetensors.torch import load_file

from p2pgan.config.exchange import ExchangeConfig
from p2pgan.protocol.gossip import ending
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
    usual = virtual("usual", nodes=7, made_up=made_up, **settings)
    monkeypatch.setattr(virtual_run, "FEW_NODES", 0)
    monkeypatch.setattr(ending, "FEW_NEIGHBORS", 0)
    connected = virtual("connected", nodes=7, made_up=made_up, **settings)
    assert result(connected) == result(usual)
    assert "is_connected" in connected.directory.events.read_text()


@pytest.mark.slow
def test_the_events_of_a_complete_overlay_grow_with_its_nodes(virtual):
    runs = [virtual(str(n), nodes=n, made_up={"train": "none"}) for n in (40, 120)]
    few, many = (run.summary["virtual"]["events"] for run in runs)
    assert many < 3.5 * few
    assert runs[1].summary["outcome"]["state"] == "finished"
