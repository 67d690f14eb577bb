"""One node by itself, and all by pairs."""

from pathlib import Path

import numpy as np
import pytest

from p2pgan.dashboard.cards.nodes import matrix_of, mix_of, node_of
from p2pgan.dashboard.state.timeline import Timeline
from p2pgan.dashboard.state.watched import WatchedRun
from p2pgan.record.schema import (
    NodeStarted,
    RoundFinished,
    RunStarted,
    SamplesSaved,
    Scores,
    Shard,
    VectorDropped,
    VectorMixed,
    VectorReceived,
)
from p2pgan.record.schema import VectorSent as Sent

GD = ["G", "D"]


@pytest.fixture
def watched(run):
    for at_s, number in enumerate(("1", "2"), 1):
        fields = {"round": at_s, "nets": GD, "exchange": number}
        run.write("a", Sent(peer="b", bytes=10 * at_s, **fields), at_s)
        run.write("b", VectorReceived(peer="a", bytes=10 * at_s, **fields), at_s)
        run.write("b", VectorMixed(peer="a", staleness_rounds=at_s, **fields), at_s)
        run.write("a", Scores(round=at_s, iterations=at_s, fid=9.0 / at_s, ms=1, samples=5), at_s)
    run.write("c", VectorDropped(peer="b", round=2, nets=GD, exchange="3", reason="late"), 3)
    run.write("a", SamplesSaved(path="a.png", iterations=20, count=4, columns=2), 4)
    found = WatchedRun("my run", run.directory)
    for _ in found.look():
        pass
    return found


def test_a_node_has_curves_and_peers(watched):
    node = node_of(watched, "a", None)
    assert node is not None
    assert [point[1] for point in node["curves"]["fid"]] == [9, 4.5]
    assert node["peers"] == [
        {"id": "b", "sent": 2, "received": 0, "mixed": 0, "discarded": 0, "dropped": 0}
    ]


def test_a_node_of_the_past_has_what_it_had_then(watched):
    node = node_of(watched, "b", 1.5)
    assert node is not None
    assert node["peers"] == [
        {"id": "a", "sent": 0, "received": 1, "mixed": 1, "discarded": 0, "dropped": 0}
    ]


def test_nobody_has_heard_of_some_nodes(watched):
    assert node_of(watched, "z", None) is None


def test_each_curve_of_a_node_has_its_own_values(run):
    run.write("a", RoundFinished(round=1, iterations=10, loss_d=0.25, loss_g=4.0), 2)
    run.write("b", RoundFinished(round=1, iterations=11, loss_d=0.5, loss_g=5.0), 2)
    run.write("a", Scores(round=1, iterations=8, fid=30.0, ms=6.0, samples=5), 3)
    list((found := WatchedRun("r", run.directory)).look())
    assert node_of(found, "a", None)["curves"] == {
        "fid": [[3, 30, 30, 30]],
        "ms": [[3, 6, 6, 6]],
        "scored": [[3, 8]],
        "loss_d": [[2, 0.25]],
        "loss_g": [[2, 4]],
        "trained": [[2, 10]],
        "distance": [],
    }


def test_the_matrix_tells_mean_staleness_and_drops_by_sender_and_receiver(watched):
    assert matrix_of(watched.timeline, "staleness")["values"][0][1] == 1.5
    assert np.isnan(matrix_of(watched.timeline, "staleness")["values"][1][0])
    assert matrix_of(watched.timeline, "dropped")["values"][0] == [0, 0, 0]


def mix(say, *held):
    timeline = Timeline(Path())
    for index, (names, shard) in enumerate(held):
        node = str(index)
        start = RunStarted(config={}, versions={}, shards={node: shard}, class_names=names)
        timeline.add(say(node, start))
        timeline.add(say(node, NodeStarted()))
    return mix_of(timeline)


def test_classes_of_daemons_are_matched_by_name(say):
    told = mix(
        say,
        (["cat", "dog"], Shard(images=3, classes=[1, 2])),
        (["dog", "owl"], Shard(images=7, classes=[3, 4])),
        (None, Shard(is_private=True)),
    )
    assert told["classes"] == ["cat", "dog", "owl"]
    assert [shard["counts"] for shard in told["shards"]] == [[1, 2, 0], [0, 3, 4], None]


@pytest.mark.parametrize(
    ("rows", "is_uneven"),
    [
        (np.random.default_rng(0).multinomial(14, [0.1] * 10, 100).tolist(), False),
        ([[90, 10], [10, 90]], True),
        ([[90, 90], [10, 10]], True),
        ([], False),
    ],
)
def test_chance_alone_is_not_uneven(say, rows, is_uneven):
    held = [(list("0123456789"), Shard(images=sum(row), classes=row)) for row in rows]
    assert mix(say, *held)["is_uneven"] is is_uneven
