"""`gossip-feedback` in lockstep: who is asked, what is counted, and what comes of it."""

from collections import Counter
from pathlib import Path

import pytest

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import config_from, read_settings
from p2pgan.config.training import JudgesConfig
from p2pgan.errors import ConfigError
from p2pgan.node.roles import check_algorithm
from p2pgan.plan.prepare import prepare
from p2pgan.record import schema
from p2pgan.record.reader import read
from p2pgan.request.traffic_formulas import RunExtent, predict
from p2pgan.sim.lockstep.exchange import FeedbackRequests
from p2pgan.views.summary import RunState

NODES, ITERATIONS, EVERY = 4, 6, 3
IMAGES, LOGITS = 4 * 16 * 64, 4 * 16
"""Bytes of a batch of `mlp-digits`, and of its logits."""


@pytest.fixture
def asking(simulated):
    def run(name="run", **settings):
        defaults = {
            "algorithm": "gossip-feedback",
            "nodes": NODES,
            "iterations": ITERATIONS,
            "exchange_every": EVERY,
            "judges": JudgesConfig(rule="odds"),
        }
        return simulated(name, **defaults | settings)

    return run


@pytest.mark.slow
def test_images_and_answers_are_counted(asking):
    """Two neighbors are asked in every iteration; generators go on their way as well."""
    finished = asking()
    sent = Counter()
    for record in read(finished.directory.events):
        if isinstance(record.body, schema.Traffic):
            sent.update({kind: tally.payload_bytes for kind, tally in record.body.sent.items()})
    asked = NODES * ITERATIONS * 2
    assert sent == {"batches": asked * IMAGES, "feedback": asked * (IMAGES + LOGITS)}
    kinds = RunState.read(finished.directory).kinds()
    assert kinds.keys() == {"mix", *sent}
    total = sum(tally.payload_bytes for tally in kinds.values())
    assert finished.summary["traffic"]["bytes_total"] == total
    config = config_from(read_settings(finished.directory.path / "run.toml"), at="run.toml")
    rounds = dict.fromkeys(map(str, range(NODES)), ITERATIONS // EVERY)
    predicted = predict(config, RunExtent(iterations=ITERATIONS, rounds=rounds, is_networked=False))
    for kind in sent:
        assert predicted[kind].payload_bytes == kinds[kind].payload_bytes
        assert predicted[kind].messages == kinds[kind].messages


def test_a_node_that_has_one_neighbor_asks_it_for_all():
    """In a star the leaves have no node but the centre, which answers one of them at a time."""
    config = RunConfig(algorithm="gossip-feedback", nodes=4, overlay="star", device="cpu")
    experiment = prepare(config, Path())
    turns = FeedbackRequests(experiment).asking.turns()
    own, *others = turns.judges_TN.tolist()
    assert own == [0, 1, 2, 3]
    sizes = [len(experiment.shards[node]) for node in experiment.nodes]
    neighbors = experiment.overlay.neighbor_indices()
    for node, around in enumerate(neighbors):
        asked = [turn[node] for turn in others if turn[node] != node]
        weights = turns.weights_TN[1:, node]
        wanted = sum(sizes[judge] for judge in asked) * len(around) / max(1, len(asked))
        assert float(weights.sum()) == pytest.approx(wanted)
        assert set(asked) <= set(around)
    assert turns.weights_TN[0].tolist() == sizes


def test_daemons_refuse_it_with_a_hint():
    experiment = prepare(RunConfig(algorithm="gossip-feedback", device="cpu"), Path())
    with pytest.raises(ConfigError, match="nodes that step together") as caught:
        check_algorithm(experiment)
    assert "judges.rule=odds" in caught.value.hint


@pytest.mark.parametrize(
    ("limit", "settings"),
    [
        ("sim.lockstep.gossip.ASKING_NODES_MAX", {"algorithm": "gossip-feedback"}),
    ],
)
def test_too_many_nodes_for_a_quadratic_step_are_refused(simulated, monkeypatch, limit, settings):
    monkeypatch.setattr(f"p2pgan.{limit}", 3)
    with pytest.raises(ConfigError, match="at most 3 nodes"):
        simulated("run", nodes=4, **settings)
