"""Curves of runs, and medians of several."""

from datetime import UTC, datetime
from functools import partial
from itertools import count

import msgspec
import pytest

from p2pgan.comparison.costs import costs_document, costs_of, goal_of
from p2pgan.comparison.curves import (
    Point,
    RunCurve,
    SeedRange,
    after_last_step,
    iterations,
    over_seeds,
    read_curve,
)
from p2pgan.comparison.ranking import costs_text
from p2pgan.comparison.read import read
from p2pgan.record.rundir import open_log
from p2pgan.record.schema import (
    Consensus,
    Quality,
    Recognition,
    RunStarted,
    Scores,
    Tally,
    Traffic,
    VectorSent,
)
from p2pgan.record.writer import RecordWriter


def test_a_curve_has_scores_distances_and_bytes_so_far(comparison, add):
    add("gossip", 2, summary={})
    [row] = read(comparison).rows
    curve = read_curve(comparison.run(row.cell), 2)
    first, second = curve.points
    assert (first.round, first.iterations, first.fid, first.ms) == (2, 20, 50.5, 5.0)
    assert (first.bytes_per_node, second.bytes_per_node) == (2 * 2**20, 4 * 2**20)
    assert second.g == pytest.approx(0.4)
    assert second.d == 0.0
    assert curve.at_end == {"fid": {"0": 25.0, "1": 26.0}, "ms": {"0": 5.0, "1": 5.0}}


def test_a_curve_has_what_was_forgotten(tmp_path, write):
    recognition = Recognition(iterations=10, samples=5, classes=[0.1, 0.9, 0.8, None])
    when = [Consensus(round=number, iterations=10 * number) for number in (1, 2)]
    write(tmp_path / "log.jsonl", [("0", recognition), *(("", body) for body in when)])
    points = read_curve(open_log(tmp_path / "log.jsonl"), 1).points
    assert [point.forgotten for point in points] == [pytest.approx(100 / 3), None]


def test_a_diverged_node_has_no_end_and_its_run_no_mean(run):
    curve = read_curve(run, 3)
    assert [point.fid for point in curve.points] == [20.0, None]
    assert curve.at_end["fid"] == {"a": 10.0, "b": 10.0}


def test_batches_and_feedback_are_bytes_as_well(tmp_path, write):
    """Their moves have records of their own, and are not counted twice."""
    size = Tally(messages=2, payload_bytes=100)
    move = {
        "round": 1,
        "nets": ["D"],
        "exchange": "1",
        "bytes": 30,
        "purpose": "move",
    }
    lines = [
        ("coordinator", Traffic(round=1, sent={"batches": size}, received={"feedback": size})),
        ("0", VectorSent(peer="1", **move)),
        ("0", Traffic(round=1, sent={"feedback": size, "move": size}, received={"batches": size})),
        ("", Consensus(round=1, iterations=20)),
    ]
    write(tmp_path / "events.jsonl", lines)
    [point] = read_curve(tmp_path / "events.jsonl", 2).points
    assert point.bytes_per_node == (100 + 100 + 30) / 2


def test_scores_after_a_last_step_are_the_end(tmp_path, write):
    """It makes no iterations, but rounds."""
    lines = [
        (node, body)
        for round_, fid, after in ((1, 30.0, None), (5, 10.0, "average"))
        for node, body in (
            ("0", Scores(round=round_, iterations=20, fid=fid, ms=1.0, samples=5, after=after)),
            ("", Consensus(round=round_, iterations=20, g=1.0, d=1.0)),
        )
    ]
    write(tmp_path / "events.jsonl", lines)
    curve = read_curve(tmp_path / "events.jsonl", 1)
    assert curve.at_end["fid"] == {"0": 10.0}
    [seen] = over_seeds([curve], iterations, lambda point: point.fid)
    assert seen.middle == 30.0
    sent = over_seeds([curve], lambda point: point.bytes_per_node, lambda point: point.fid)
    assert [seen.middle for seen in sent] == [30.0, 10.0]


def test_the_end_is_judged_by_the_quality_where_there_is_one(tmp_path, write):
    """Only measured nodes have one; the last counts."""
    when = {"round": 1, "iterations": 20}
    sizes = {"samples": 50, "compared": 5, "nearest_samples": 5, "histogram": [50]}
    lines = [
        *((node, Scores(fid=30.0, ms=1.0, samples=5, **when)) for node in "01"),
        ("", Consensus(g=1.0, d=1.0, **when)),
        *(("1", Quality(fid=fid, ms=2.0, **sizes, **when)) for fid in (9.0, 8.0)),
    ]
    write(tmp_path / "events.jsonl", lines)
    log = tmp_path / "events.jsonl"
    assert read_curve(log, 2, "quality").at_end == {"fid": {"1": 8.0}, "ms": {"1": 2.0}}
    assert read_curve(log, 2).at_end["fid"] == {"0": 30.0, "1": 30.0}


def test_what_a_last_step_left_is_where_the_training_ended():
    """Its rounds differ from run to run."""
    runs = [
        msgspec.structs.replace(
            curve(9.0, 4.0),
            points=(
                *curve(9.0, 4.0).points,
                Point(round=end, iterations=20, is_trained=False, bytes_per_node=end, fid=fid),
            ),
        )
        for end, fid in ((5, 1.0), (7, 3.0))
    ]
    for axis, place in ((iterations, 20.0), (lambda p: p.bytes_per_node, 6.0)):
        seen = after_last_step([*runs, curve(8.0)], axis, lambda point: point.fid)
        assert seen == SeedRange(x=place, low=1.0, middle=2.0, high=3.0)
    assert after_last_step([curve(8.0)], iterations, lambda point: point.fid) is None


def curve(*fids):
    points = [
        Point(round=number, iterations=10 * number, bytes_per_node=1.0, fid=fid)
        for number, fid in enumerate(fids, 1)
    ]
    return RunCurve(points=tuple(points), at_end={})


def test_the_median_of_seeds_leaves_out_what_is_not_finite():
    curves = [curve(9.0, 4.0), curve(1.0, None), curve(5.0, 8.0), curve(None, None)]
    seen = over_seeds(curves, iterations, lambda point: point.fid)
    assert [(s.x, s.low, s.middle, s.high) for s in seen] == [(10, 1, 5, 9), (20, 4, 6, 8)]


def test_runs_of_different_lengths_in_virtual_time_end_in_one_point(tmp_path):
    curves, begun = [], RunStarted(config={}, versions={}, time="virtual")
    for scorings in (2, 3, 5):
        path = tmp_path / f"{scorings}.jsonl"
        scores = (
            Scores(round=n, iterations=10 * n, fid=100.0 - n, ms=1.0, samples=5)
            for n in range(1, scorings + 1)
        )
        with RecordWriter(
            path, "r", "", wall=partial(datetime.now, UTC), time_s=count().__next__
        ) as writer:
            writer.write(begun)
            for body in scores:
                writer.write(body, node="coordinator")
        curves.append(read_curve(path, 1))
    seen = over_seeds(curves, iterations, lambda point: point.fid)
    assert [point.x for point in seen] == [10, 20, 30, 30]
    assert seen[-1] == SeedRange(x=30, low=95, middle=97, high=98)


def sending(*fids):
    """Scored every 10 iterations, with 1 kB a time."""
    points = tuple(
        Point(round=n, iterations=10 * n, bytes_per_node=1000.0 * n, fid=fid)
        for n, fid in enumerate(fids, 1)
    )
    return RunCurve(points=points, at_end={"fid": {}, "ms": {}})


def test_costs_are_those_of_the_first_scores_that_are_low_enough():
    double, near = costs_of([sending(900, None, 200, 300, 120), sending(900, 150)], 100.0)
    assert (double.factor, double.fid, double.runs) == (2, 200, 2)
    assert (double.bytes_per_node, double.iterations) == ((3000, 2000), (30, 20))
    assert (near.bytes_per_node, near.iterations) == ((5000,), (50,))


@pytest.fixture
def several(comparison, add):
    """`gossip` with three seeds, beside a GAN with all the data."""
    add("centralised", 1, summary={})
    for seed in range(3):
        add("gossip", 2, seed, summary={})
    return read(comparison)


def curves_of(comparison, gossip):
    keys = {arm.name: arm.key for arm in comparison.arms}
    return {keys["centralised"]: [sending(500, 100)], keys["gossip"]: gossip}


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("gossip", "row"),
    [
        (
            [sending(100), sending(300, 100), sending(300, 300, 100)],
            "| gossip | 2 | 2.0 kB (1.0 kB to 3.0 kB) | 20 (10 to 30) | 2.0 kB",
        ),
        ([sending(100), sending(100), sending(900)], "| 1.0 kB, 2 of 3 seeds | 10, 2 of 3 seeds |"),
        ([sending(100), sending(900), sending(900)], "| not reached (1 of 3 seeds did) |"),
        ([sending(900)] * 3, "| gossip | 2 | not reached | not reached | not reached |"),
    ],
)
def test_who_never_comes_so_far_is_infinitely_dear(several, gossip, row):
    text = costs_text(several, curves_of(several, gossip))
    assert row in text
    assert "multiple of 100," in text
    assert "| centralised" not in text


def test_json_says_what_each_seed_has_cost(several):
    [row] = costs_document(several, curves_of(several, [sending(900, 100)]))
    assert (row["method"], row["nodes"], row["centralised_fid"]) == ("gossip", 2, 100)
    assert list(row["costs"][0]["bytes_per_node"]) == [2000]


def test_without_a_gan_with_all_the_data_there_is_nothing_to_hold_others_against(several):
    curves = curves_of(several, [sending(100)])
    curves = {key: [] if "centralised" in key else found for key, found in curves.items()}
    assert goal_of(several.arms, curves) is None
    assert costs_text(several, curves) == ""
    assert costs_document(several, curves) == []


def test_the_goal_is_the_median_of_the_last_finite_centralized_scores(several):
    curves = curves_of(several, [sending(1)])
    curves[several.arms[0].key] = [sending(5, 100, None), sending(5, 110), sending(5, 900)]
    assert goal_of(several.arms, curves) == 110


def test_a_method_is_held_against_the_centralized_run_of_its_own_setting(comparison, add):
    for size in (8, 16):
        add("centralised", 1, size=size)
        add("gossip", 2, size=size)
    found = read(comparison)
    curves = {arm.key: [sending(10 * arm.vary["size"])] for arm in found.arms}
    assert [row["centralised_fid"] for row in costs_document(found, curves)] == [80, 160]
