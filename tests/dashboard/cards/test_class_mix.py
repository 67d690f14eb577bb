"""What each node holds."""

import numpy as np
import pytest

from p2pgan.dashboard.cards.class_mix import mix_of
from p2pgan.dashboard.state.timeline import Timeline
from p2pgan.record.schema import NodeStarted, RunStarted, Shard


def mix(say, *held):
    timeline = Timeline()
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
