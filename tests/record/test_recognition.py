"""What the log says of discriminators."""

import math
from datetime import UTC, datetime

import pytest

from p2pgan.record.recognition import Recognitions, recognition_statistics
from p2pgan.record.schema import Recognition, Record, RoundFinished
from p2pgan.views.pictures import png
from p2pgan.views.run_figures import recognition_figure
from p2pgan.views.terminal.tables import recognition_text

Looks = list[tuple[int, str, list[float | None]]]


def record(node, body):
    return Record(
        schema="1.0",
        kind="recognition",
        run="r",
        node=node,
        seq=0,
        wall=datetime(2031, 5, 6, tzinfo=UTC),
        time_s=0.0,
        clock=0,
        body=body,
    )


def recognitions(looks):
    """Of these looks: iterations, node, classes."""
    found = Recognitions()
    found.add(record("0", RoundFinished(round=1, iterations=1)))
    for iterations, node, classes in looks:
        found.add(record(node, Recognition(iterations=iterations, samples=9, classes=classes)))
    return found


def test_looks_are_in_order_and_the_last_of_each_node_counts():
    found = recognitions([(20, "10", [0.2]), (20, "2", [0.3]), (10, "2", [0.9]), (10, "10", [0.8])])
    assert list(found.looks) == [10, 20]
    assert found.last == {"2": [0.3], "10": [0.2]}
    assert list(found.last) == ["2", "10"]


def test_looks_of_nodes_that_keep_their_own_pace_go_together():
    """Those after nearly the same iterations; who came late has none of the first."""
    looks: Looks = [(10, "0", [0.1]), (20, "0", [0.2]), (30, "0", [0.3])]
    found = recognitions([*looks, (19, "1", [0.4]), (28, "1", [0.5])])
    assert found.looks == {
        10: {"0": [0.1]},
        20: {"0": [0.2], "1": [0.4]},
        30: {"0": [0.3], "1": [0.5]},
    }
    assert found.last == {"0": [0.3], "1": [0.5]}
    assert recognitions([]).looks == {}


def test_statistics_are_over_nodes_and_classes():
    found = recognition_statistics({"a": [0.1, 0.5, None], "b": [0.9, 0.7, None]})
    assert found is not None
    assert (found["least"], found["forgotten"]) == (0.1, 0.25)
    assert found["mean"] == pytest.approx(0.55)
    assert found["classes"][:2] == pytest.approx([0.5, 0.6])
    assert math.isnan(found["classes"][2])


def test_a_diverged_discriminator_spoils_them():
    found = recognition_statistics({"a": [0.1, 0.5], "b": [None, None]})
    assert found is not None
    assert all(math.isnan(found[name]) for name in ("mean", "least", "forgotten"))
    assert recognition_statistics({}) is None


def test_the_table_marks_what_is_forgotten():
    text = recognition_text(recognitions([(10, "a", [0.1, 0.6]), (20, "a", [0.9, 0.2])]))
    lines = [line.split() for line in text.splitlines()]
    assert ["node", "0", "1", "forgotten"] in lines
    assert ["a", "0.90", "0.20*", "1"] in lines
    assert ["10", "0.35", "0.10", "50", "%"] in lines


def test_a_diverged_discriminator_has_no_figures():
    text = recognition_text(recognitions([(10, "a", [None, None])]))
    assert ["10", "-", "-", "-"] in [line.split() for line in text.splitlines()]


def test_without_a_record_it_says_how_to_get_one():
    assert "score.discriminators=true" in recognition_text(Recognitions())


@pytest.mark.slow
def test_any_number_of_nodes_is_drawn_also_those_that_came_late(tmp_path):
    many = [(20, str(node), [0.1, None, 0.9]) for node in range(12)]
    for name, looks in (("one", many[:1]), ("many", [(10, "0", [0.5, 0.5, 0.5]), *many])):
        assert png(recognition_figure(recognitions(looks))).startswith(b"\x89PNG"), name
