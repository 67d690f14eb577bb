"""Means of a growing log."""

from math import nan

import pytest

from p2pgan.record.reader import Follower
from p2pgan.record.schema import Evaluated, FaultInjected, NodeStarted, RoundFinished, Scores
from p2pgan.views.exports.series import Series


def rounds(node, loss):
    return [(node, RoundFinished(round=i, iterations=10 * i, loss_g=loss)) for i in (1, 2)]


@pytest.mark.parametrize(
    ("later", "mean"), [(rounds("b", 3.0), 2.0), ([("b", FaultInjected(fault="crash"))], 1.0)]
)
def test_a_mean_waits_for_a_slow_node_and_not_for_a_dead_one(tmp_path, write, later, mean):
    log = tmp_path / "events.jsonl"
    series, follower = Series(log), Follower(log)

    def means(lines, is_last=False):
        write(log, lines)
        points = [*series.points(follower.poll()), *series.over_nodes(is_last=is_last)]
        return [(one.step, one.value) for one in points if one.of == "mean"]

    assert means([("a", NodeStarted()), ("b", NodeStarted()), *rounds("a", 1.0)]) == []
    assert means(later) == [(10, mean)]
    assert means([], is_last=True) == [(20, mean)]


@pytest.mark.parametrize(
    ("nodes", "fids", "expected"),
    [("ab", [2.0, None], [nan] * 3), ("abb", [2.0, 90.0, 4.0], [3, 2, 4])],
)
def test_a_diverged_node_counts_and_none_counts_twice(tmp_path, write, nodes, fids, expected):
    series = Series(log := tmp_path / "events.jsonl")
    scores = [Scores(round=1, iterations=10, fid=fid, samples=5) for fid in fids]
    write(log, list(zip(nodes, scores, strict=True)))
    list(series.points(Follower(log).poll()))
    found = [one.value for one in series.over_nodes(is_last=True) if one.name == "score/fid"]
    assert found == pytest.approx(expected, nan_ok=True)


@pytest.mark.parametrize(
    ("body", "fields", "values"),
    [
        (
            RoundFinished,
            {"loss_d": 1.0, "loss_g": 2.0},
            {"loss/discriminator": 1, "loss/generator": 2},
        ),
        (RoundFinished, {"loss_g": 2.0, "metrics": {"top 1": 3.0}}, {"step/top_1": 3}),
        (
            Evaluated,
            {"fid": 1.0, "ms": 0.5, "samples": 5},
            {"score/loss": 1, "score/accuracy": 0.5},
        ),
        (
            Scores,
            {"fid": 4.0, "ms": 2.0, "samples": 5, "fid_all": 3.0, "after": "average"},
            {
                "score_after_average/fid": 4,
                "score_after_average/ms": 2,
                "score_after_average/fid_all": 3,
            },
        ),
    ],
)
def test_each_figure_is_sent_under_its_own_name(tmp_path, write, body, fields, values):
    write(log := tmp_path / "events.jsonl", [("a", body(round=1, iterations=10, **fields))])
    points = list(Series(log).points(Follower(log).poll()))
    assert {one.name: one.value for one in points} == values
    assert {(one.of, one.step) for one in points} == {("nodes/a", 10)}
