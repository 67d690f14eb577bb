"""A user's rule replaces only what it gives, on both clocks."""

import json
import math
from pathlib import Path

import numpy as np
import pytest
import torch

import p2pgan

RULES = Path(__file__).parents[2] / "examples" / "rules"
SMALL = {"nodes": 4, "overlay": "ring", "progress": False, "device": "cpu"}
SCORES = {"scorer": "random", "times": 1, "samples": 32, "final_samples": 0}

pytestmark = pytest.mark.parametrize("clock", ["lockstep", "virtual"])


def plain(at, own, arrivals):
    return own + sum(one.weight * (one.vector - own) for one in arrivals)


def in_turn(at):
    return [at.neighbors[at.round % len(at.neighbors)]]


def simulated(out, clock, **settings):
    settings = {"iterations": 40, "score": SCORES, **SMALL} | settings
    return p2pgan.simulate(out=out, clock=clock, **settings).summary


@pytest.mark.parametrize("apart", [False, True])
@pytest.mark.sampled
def test_the_plain_mean_is_gossip(tmp_path, clock, apart):
    theirs = simulated(tmp_path / "a", clock, algorithm="gossip-ind" if apart else "gossip")
    ours = simulated(tmp_path / "b", clock, algorithm=p2pgan.Algorithm(mix=plain, apart=apart))
    assert ours["outcome"]["fingerprint"] == theirs["outcome"]["fingerprint"]
    assert ours["traffic"]["messages"] == theirs["traffic"]["messages"]


@pytest.mark.parametrize("hooks", [{"mix": plain}, {"draw": in_turn}], ids=["mix", "draw"])
@pytest.mark.sampled
def test_a_rule_keeps_the_guard_and_the_last_mean(tmp_path, clock, hooks):
    attack = {"kind": "sign-flip", "members": ["2"]}
    settings = {"attack": attack, "overlay": "complete", "iterations": 100, "exchange_every": 5}
    with pytest.warns(UserWarning, match="`2` were out of line"):
        summary = simulated(tmp_path, clock, algorithm=p2pgan.Algorithm(**hooks), **settings)
    outcome = summary["outcome"]
    assert (outcome["state"], outcome["missing"]) == ("finished", ["2"])
    assert outcome["confirmed"][:2] == ["0", "1"]


def test_a_draw_that_keeps_discriminators_local_sends_none_in_the_last_mean(tmp_path, clock):
    rule = p2pgan.Algorithm(lambda at: in_turn(at) * (at.nets == ("G",)), apart=True)
    summary = simulated(tmp_path, clock, algorithm=rule)
    assert summary["consensus"]["g"] == 0 < summary["consensus"]["d"]
    lines = (tmp_path / "events.jsonl").read_text().splitlines()
    sent = [line for line in lines if '"vector_sent"' in line]
    assert sent
    assert not any('"D"' in line for line in sent)


def test_both_hooks_share_a_memory_and_see_layers_losses_and_merits(tmp_path, clock):
    seen = {}

    def draw(at):
        at.memory["draws"] = at.memory.get("draws", 0) + np.int64(1)
        seen[at.node] = dict(at.memory), dict(at.losses), [*at.layers]
        return at.neighbors

    def mix(at, own, arrivals):
        assert sum(len(own[values]) for values in at.layers.values()) == len(own)
        at.memory.update({one.sender: np.float32(at.merit(one.vector)) for one in arrivals})
        return plain(at, own, arrivals)

    simulated(tmp_path, clock, algorithm=p2pgan.Algorithm(draw, mix, exchange_every=10))
    memory, losses, layers = seen["0"]
    assert memory.keys() == {"draws", "1", "3"}
    assert memory["draws"] == 4
    assert type(memory["1"]) is float
    assert memory["1"] >= 0
    assert all(math.isfinite(losses[net]) and losses[net] != 1 for net in "GD")
    assert {"G.0.weight", "D.0.bias"} <= {*layers}


@pytest.mark.parametrize("name", ["by_merit", "base_layers", "by_age", "top_k", "push_sum"])
@pytest.mark.sampled
def test_the_examples_end_with_one_generator(tmp_path, clock, name):
    file = RULES / f"{name}.py"
    outcome = simulated(tmp_path, clock, algorithm=f"{file}:{name}")["outcome"]
    assert (outcome["state"], outcome["confirmed"]) == ("finished", [*"0123"])
    assert len(file.read_text().splitlines()) <= (40 if name == "push_sum" else 30)


def whole(at, own):
    return {"vector": own, "round": at.round, "odd": torch.full((3,), -1, dtype=torch.int8)}


@pytest.mark.parametrize("more", [{}, {"defaults": "plain"}], ids=["pairs", "permutation"])
def test_sending_the_whole_vector_is_gossip_and_numbers_reach_the_mixer(tmp_path, clock, more):
    def mix(at, own, arrivals):
        assert [one.values for one in arrivals] == [{"round": one.round} for one in arrivals]
        return plain(at, own, arrivals)

    theirs = simulated(tmp_path / "a", clock, algorithm=p2pgan.Algorithm(mix=plain), **more)
    ours = simulated(tmp_path / "b", clock, algorithm=p2pgan.Algorithm(mix=mix, send=whole), **more)
    assert ours["outcome"]["fingerprint"] == theirs["outcome"]["fingerprint"]
    assert 1 < ours["traffic"]["bytes_total"] / theirs["traffic"]["bytes_total"] < 1.01


def test_the_bytes_of_a_compressor_are_counted(tmp_path, clock):
    simulated(tmp_path, clock, algorithm=f"{RULES / 'top_k.py'}:top_k")
    records = map(json.loads, (tmp_path / "events.jsonl").read_text().splitlines())
    sizes = {one["bytes"] for one in records if one["kind"] == "vector_sent"}
    assert min(sizes) / max(sizes) == pytest.approx(0.15, abs=0.01)  # the last mean is whole


@pytest.mark.parametrize(
    ("hooks", "said"),
    [
        ({"send": lambda at, own: own}, "a dictionary of tensors and numbers"),
        ({"send": lambda at, own: {"mine": own}}, "an entry named `vector`"),
        ({"send": lambda at, own: {"vector": own[1:]}}, "`read` function to return"),
        ({"send": lambda at, own: {"vector": own, "n": math.nan}}, "finite numbers"),
        ({"send": lambda at, own: {"vector": own, str(at.round): 1}}, "always to return"),
        ({"read": lambda own, message: own}, "`send` to be given with `read`"),
    ],
)
def test_a_wrong_message_is_named_at_its_sender(tmp_path, clock, hooks, said):
    with pytest.raises(p2pgan.ConfigError, match=said):
        simulated(
            tmp_path, clock, algorithm=p2pgan.Algorithm(**hooks), iterations=4, exchange_every=1
        )


def test_a_read_that_fails_only_at_the_receivers_is_warned_of(tmp_path, clock):
    def read(own, message):
        if not own.equal(message["vector"]):
            raise ValueError("it reads only its own messages")
        return own

    rule = p2pgan.Algorithm(send=lambda at, own: {"vector": own}, read=read)
    with pytest.warns(UserWarning, match="could not be read"):
        simulated(tmp_path, clock, algorithm=rule)
