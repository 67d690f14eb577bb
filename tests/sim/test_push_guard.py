"""A broken node among pushing ones is left out, or fails the run. Honest ones are not accused."""

import json
from contextlib import suppress

import pytest

import p2pgan

SCORES = {"scorer": "random", "times": 1, "samples": 32, "final_samples": 0}
BRIEF = {"nodes": 4, "iterations": 120, "exchange_every": 4, "score": SCORES, "device": "cpu"}
NOISY = {"kind": "noise", "members": ["2"]}

pytestmark = [
    pytest.mark.parametrize("clock", ["lockstep", "virtual"]),
    pytest.mark.filterwarnings("ignore::UserWarning"),
]


def outcome_of(out, **settings):
    with suppress(p2pgan.P2PGanError):  # a failed run raises, and still has its summary
        p2pgan.simulate(out=out, progress=False, **BRIEF | settings)
    outcome = json.loads((out / "summary.json").read_text())["outcome"]
    return outcome, {one["code"]: one.get("nodes") for one in outcome.get("problems", ())}


@pytest.mark.parametrize("algorithm", ["gosgd", "push-sum", "ad-psgd"])
@pytest.mark.thinned
@pytest.mark.sampled
def test_a_published_algorithm_merges_as_ever_and_fails(tmp_path, clock, algorithm):
    settings = {"algorithm": algorithm, "clock": clock, "attack": NOISY}
    outcome, problems = outcome_of(tmp_path / "watched", **settings)
    plain, _ = outcome_of(tmp_path / "plain", **settings, robust={"guard": False})
    assert outcome["state"] == "failed"
    assert "2" in problems["out_of_line"]  # and perhaps a node that it has spoiled
    assert outcome["fingerprint"] == plain["fingerprint"]


@pytest.mark.parametrize("kind", ["noise", "sign-flip"])
@pytest.mark.sampled
def test_gossip_that_pushes_leaves_a_broken_node_out_until_the_end(tmp_path, clock, kind):
    settings = {"clock": clock, "exchange": {"draw": "push"}, "attack": NOISY | {"kind": kind}}
    outcome, problems = outcome_of(tmp_path, **settings)
    assert (outcome["state"], problems["left_out"]) == ("finished", ["2"])
    records = map(json.loads, (tmp_path / "events.jsonl").read_text().splitlines())
    merged = [one for one in records if one["kind"] == "vector_mixed" and one["peer"] == "2"]
    assert not any(one.get("weight") for one in merged)


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.thinned
@pytest.mark.sampled
def test_honest_nodes_with_unlike_images_are_not_named(tmp_path, clock, seed):
    algorithm = ["gosgd", "gossipgrad", "ad-psgd"][seed]
    settings = {"partition": "by-class:3", "overlay": "ring", "seed": seed}
    outcome, problems = outcome_of(tmp_path, algorithm=algorithm, clock=clock, **settings)
    assert outcome["state"] == "finished"
    assert "out_of_line" not in problems
