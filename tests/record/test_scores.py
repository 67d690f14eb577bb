"""Curves of scores, whether scores are held one by one or not."""

import math
from datetime import UTC, datetime

import pytest

from p2pgan.record import schema, scores
from p2pgan.record.reader import read
from p2pgan.record.schema import Recognition, Record, RoundFinished, Scores
from p2pgan.record.scores import (
    LatestScores,
    OfAll,
    Recognitions,
    ScoreCurve,
    recognition_statistics,
    score_statistics,
)
from p2pgan.views.pictures import png
from p2pgan.views.run_figures import recognition_figure
from p2pgan.views.terminal.tables import recognition_text


def filled():
    curve = ScoreCurve()
    for iterations in range(20, 220, 20):
        for node in range(4):
            body = Scores(
                round=1, iterations=iterations, fid=1000 / iterations + node, ms=2.0, samples=50
            )
            curve.add(iterations, str(node), body)
    return curve


def test_a_curve_is_the_same_when_its_beginning_is_not_held(monkeypatch):
    held = filled()
    monkeypatch.setattr(scores, "HELD_MAX", 8)
    assert filled().points() == held.points()
    assert filled().last() == held.last()
    assert len(held.points()) == 10


def test_a_node_that_scores_again_counts_once():
    curve = filled()
    curve.add(200, "0", Scores(round=1, iterations=200, fid=None, ms=1.0, samples=50))
    assert curve.points()[200].nodes == 4
    assert curve.last()["0"].fid is None


def test_in_virtual_time_ends_make_one_point():
    curve = filled()
    points = curve.points_at({20, 40}, curve.last().values())
    assert [(point.time_s, point.nodes) for point in points] == [(20, 4), (40, 4), (200, 4)]
    assert ScoreCurve().points_at(set(), []) == []


UP = schema.NodeStarted()
END = schema.NodeStopped(reason="finished", iterations=60, rounds=3)
CRASH = schema.FaultInjected(fault="crash", detail="begins")


def scored(iterations):
    return schema.Scores(round=1, iterations=iterations, fid=1.0, ms=1.0, samples=9)


def saved(iterations):
    return schema.CheckpointSaved(path="p", iterations=iterations)


def restored(iterations):
    return schema.CheckpointRestored(path="p", iterations=iterations)


LIFE = [UP, scored(20), saved(20), scored(40), saved(40), scored(60)]


@pytest.fixture
def after(tmp_path, write):
    def of(*bodies):
        write(tmp_path / "log", [("a", body) for body in bodies])
        latest = LatestScores()
        for record in read(tmp_path / "log"):
            latest.add(record)
        return latest

    return of


@pytest.mark.parametrize(
    ("then", "left"),
    [
        ([], 60),
        ([CRASH], None),
        ([UP], None),
        ([UP, scored(10)], 10),
        ([CRASH, restored(40), UP], 40),
        ([restored(20), UP], 20),
        ([restored(40), UP, scored(50), restored(40), UP], 40),
        ([restored(40), UP, UP], None),
        ([saved(60), END, CRASH], 60),
    ],
)
def test_scores_are_lost_with_the_training_that_they_are_of(after, then, left):
    assert after(*LIFE, *then).current.get("a") == (left and scored(left))


def test_a_killed_daemon_leaves_the_scores_of_its_checkpoint(after):
    latest = after(*LIFE)
    assert latest.without({"a"})["a"] == latest.of_checkpoint("a") == scored(40)


def test_a_killed_daemon_without_a_checkpoint_leaves_none(after):
    assert after(UP, scored(20)).without({"a"}) == {}


def test_a_killed_daemon_that_had_diverged_does_not_flatter_the_mean(after):
    diverged = Scores(round=1, iterations=80, fid=None, samples=9)
    assert after(*LIFE, diverged).without({"a"}) == {"a": diverged}


def test_a_point_has_the_most_iterations_and_the_fewest_samples_of_its_nodes():
    curve = ScoreCurve()
    curve.add(5, "a", Scores(round=1, iterations=10, fid=1.0, samples=90))
    curve.add(5, "b", Scores(round=1, iterations=30, fid=5.0, samples=50))
    point = curve.points()[5]
    assert (point.iterations, point.samples, point.fid.mean, point.fid.std) == (30, 50, 3, 2)


def test_a_late_record_of_an_earlier_moment_is_not_a_nodes_last_score():
    curve = filled()
    curve.add(100, "0", scored(100))
    assert curve.last()["0"].iterations == 200


def test_pooled_scores_claim_only_the_smallest_pool():
    pooled = [OfAll(4.0, nodes=3, images=90), OfAll(6.0, nodes=2, images=100)]
    found = score_statistics([(1.0, 2.0), (3.0, 2.0)], 50, pooled)["fid_all"]
    assert (found["mean"], found["nodes"], found["images"]) == (5, 2, 100)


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
    looks = [(10, "0", [0.1]), (20, "0", [0.2]), (30, "0", [0.3])]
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
