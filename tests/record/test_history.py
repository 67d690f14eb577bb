"""One reading of a log: which nodes count, and the verdict that every view shows."""

from datetime import UTC, datetime

import numpy as np
import pytest

from p2pgan.record.history import RunHistory
from p2pgan.record.schema import (
    Averaged,
    FaultInjected,
    NodeStarted,
    NodeStopped,
    PeerLost,
    Record,
    RoundFinished,
    RunStarted,
    Scores,
    Shard,
    kind_of,
)
from p2pgan.record.writer import RecordWriter

UNEVEN = {"a": Shard(images=100, classes=[100, 0]), "b": Shard(images=100, classes=[0, 100])}


@pytest.fixture
def verdict_of(tmp_path, write):
    def judged(fids, *, before=(), is_over=True, config=None, **started):
        start = RunStarted(config=config or {}, versions={}, real_fid=10.0, **started)
        lines = [("", start), *((node, NodeStarted()) for node in fids), *before]
        for node, course in fids.items():
            for step, fid in enumerate(course, 1):
                lines.append((node, Scores(round=step, iterations=10 * step, fid=fid, samples=50)))
            stop = NodeStopped(reason="finished", iterations=10 * len(course), rounds=len(course))
            if is_over:
                lines.append((node, stop))
        write(tmp_path / "log", lines)
        return RunHistory.of(tmp_path / "log").verdict(is_live=not is_over)

    return judged


@pytest.mark.parametrize(
    ("last", "is_over", "scorer", "trend", "tone"),
    [
        (20, True, "digits", "learning", "good"),
        (70, True, "digits", "far", "warn"),
        (328, True, "digits", "failed", "bad"),
        (328, False, "digits", "learning", ""),
        (120, True, "dinov2", "learning", "good"),
        (328, True, "dinov2", "failed", "bad"),
    ],
)
def test_the_level_counts_as_well_as_the_trend(verdict_of, last, is_over, scorer, trend, tone):
    config = {"score": {"scorer": scorer}}
    said = verdict_of({"a": [900, 600, last]}, is_over=is_over, config=config)
    assert (said.trend, said.tone) == (trend, tone)
    assert bool(said.remedy) == (tone in ("warn", "bad"))


@pytest.mark.parametrize(("scores", "trend"), [(2, "unknown"), (29, "unknown"), (30, "plateau")])
def test_a_run_that_is_too_short_for_images_is_not_said_to_have_learned(verdict_of, scores, trend):
    assert verdict_of({"a": [15] * scores}).trend == trend


@pytest.mark.parametrize("times", [(1, 4), (4, 1), (2, 6), (3, 4)])
def test_the_curve_keeps_all_scores_of_nodes_that_score_unequally_often(tmp_path, write, times):
    configs = [{"minutes": 1, "score": {"times": count}} for count in times]
    lines = [("", RunStarted(config=config, versions={})) for config in configs]
    for node, count in zip("ab", times, strict=True):
        for step in range(1, count + 1):
            made = {"round": step, "iterations": step}
            lines.append((node, RoundFinished(**made, used_s=60 * step / count + 1)))
            lines.append((node, Scores(**made, fid=9.0, samples=50)))
    write(tmp_path / "log", lines)
    nodes = [point.nodes for point in RunHistory.of(tmp_path / "log").points()]
    assert (len(nodes), sum(nodes), nodes[-1]) == (max(times), sum(times), 2)


def test_a_run_that_failed_on_uneven_shards_is_told_what_to_try(verdict_of):
    said = verdict_of({"a": [900, 328], "b": [900, 328]}, shards=UNEVEN, class_names=["x", "y"])
    assert said.title == "It has failed"
    assert "gossip-swap" in said.remedy


@pytest.mark.parametrize("last", [30, 900])
@pytest.mark.parametrize(("scores", "is_noise"), [(2, True), (29, True), (30, False)])
def test_a_rise_of_the_fid_in_a_very_short_run_is_not_blamed_on_the_learning_rate(
    verdict_of, last, scores, is_noise
):
    said = str(verdict_of({"a": [20] * (scores - 1) + [last]}))
    assert ("train longer" in said, "learning_rate" in said) == (is_noise, not is_noise)
    assert not (is_noise and "worse" in said)


def test_an_attacker_counts_in_no_mean(verdict_of):
    attack = [("c", FaultInjected(fault="attack"))]
    said = verdict_of({"a": [90, 20], "b": [90, 30], "c": [900, 900]}, before=attack)
    assert (said.fid.mean, said.worst.id) == (25, "b")


def test_a_node_is_not_the_worst_because_its_score_is_older(verdict_of):
    said = verdict_of({"slow": [100, 50], "fast": [100, 60, 30, 20]}, is_over=False)
    assert (said.best.id, said.worst.id) == ("slow", "fast")


@pytest.fixture
def history_of(tmp_path, write):
    """The history of a log in which `a` and `b` have started."""

    def of(*lines, config=None, **started):
        start = RunStarted(config=config or {}, versions={}, **started)
        write(tmp_path / "log", [("", start), *((one, NodeStarted()) for one in "ab"), *lines])
        return RunHistory.of(tmp_path / "log")

    return of


def stop(node, reason="finished"):
    return node, NodeStopped(reason=reason, iterations=10, rounds=1)


def score(node, fid, iterations=10, samples=50, **more):
    return node, Scores(round=1, iterations=iterations, fid=fid, samples=samples, **more)


def losses(node, loss):
    return node, RoundFinished(round=1, iterations=10, loss_d=loss, loss_g=loss)


CRASH = ("b", FaultInjected(fault="crash"))
SILENT = ("a", PeerLost(peer="b", reason="silent"))


@pytest.mark.parametrize(
    ("lines", "is_live", "standing", "gone"),
    [
        ([], False, "silent", ""),
        ([stop("a")], True, "running", ""),
        ([SILENT, stop("a")], True, "finished", "b"),
        ([SILENT, losses("b", 1.0), stop("a")], True, "running", ""),
        ([("a", PeerLost(peer="b", reason="left")), stop("a")], True, "running", ""),
        ([CRASH, stop("a")], True, "finished", "b"),
        ([CRASH, ("b", NodeStarted()), stop("a")], True, "running", ""),
        ([stop("b", "crash"), stop("a")], True, "finished", ""),
        ([stop("b", "interrupted"), SILENT, stop("a")], True, "stopped", ""),
    ],
)
def test_a_run_is_over_when_every_node_has_stopped_or_died(
    history_of, lines, is_live, standing, gone
):
    history = history_of(*lines)
    assert (history.standing(is_live=is_live), history.gone) == (standing, {*gone})


@pytest.mark.parametrize(
    ("lines", "diverged"),
    [
        ([losses("a", None)], ""),  # it may not train at all
        ([losses("a", 1.0), losses("a", None)], "a"),
        ([losses("coordinator", 1.0), losses("coordinator", None)], ""),
        ([score("a", None)], "a"),
        ([score("a", None, samples=0)], ""),
        ([score("a", None), score("a", 9.0)], ""),
        ([score("a", None), ("a", NodeStarted())], ""),
    ],
)
def test_a_node_is_diverged_from_its_first_lost_figure_until_it_recovers(
    history_of, lines, diverged
):
    assert history_of(*lines).diverged == {*diverged}


@pytest.mark.parametrize("seed", range(20))
def test_the_latest_stretch_is_one_of_iterations_however_a_run_was_resumed(
    history_of, tmp_path, seed
):
    rng = np.random.default_rng(seed)
    ends = 400 * np.cumprod([1, *rng.integers(3, 6, rng.integers(0, 3))])
    times = int(rng.integers(4, 11))
    scored = [
        iterations
        for start, end in zip([0, *ends], ends, strict=False)
        for iterations in (end * np.arange(1, times + 1) // times).tolist()
        if iterations > start
    ]
    stall = min(one for one in scored if one >= ends[-1] / 4)

    def verdict(until, real_fid):
        (tmp_path / "log").unlink(missing_ok=True)
        scores = [
            score("a", float(100 * (ends[-1] / min(one, until)) ** 0.5), one) for one in scored
        ]
        return history_of(*scores, stop("a"), stop("b"), real_fid=real_fid).verdict()

    assert (verdict(ends[-1], 100.0).trend, verdict(stall, 100.0).trend) == ("learning", "plateau")
    assert "train longer" in verdict(ends[-1], 1.0).remedy
    assert "train longer" not in verdict(stall, 1.0).remedy


@pytest.mark.parametrize("seed", range(20))
def test_a_run_whose_last_third_is_level_is_not_said_to_keep_learning(history_of, seed):
    rng = np.random.default_rng(seed)
    times = int(rng.integers(3, 30))
    stall = rng.uniform(0.4, 0.6)
    shares = np.arange(1, times + 1) / times
    fids = 300 + 900 * np.maximum(0, stall - shares)
    scores = [score("a", float(fid), int(6000 * at)) for fid, at in zip(fids, shares, strict=True)]
    assert history_of(*scores, stop("a"), stop("b"), real_fid=100.0).verdict().trend == "plateau"


def test_three_scores_show_the_gain_of_the_last_third(history_of):
    scores = [score("a", fid, 400 * n) for n, fid in enumerate([400.0, 330.0, 300.0], 1)]
    said = history_of(*scores, stop("a"), stop("b"), real_fid=1.0).verdict()
    assert "train longer" in said.remedy


@pytest.mark.parametrize("seed", range(20))
def test_level_nodes_show_no_trend_whenever_they_score(history_of, seed):
    rng = np.random.default_rng(seed)
    scores = [
        score(node, fid, 1000 * n // times)
        for node, fid, times in zip(
            "ab", (400.0, 200.0), rng.integers(2, 25, 2).tolist(), strict=True
        )
        for n in range(1, times + 1)
    ]
    said = history_of(*scores, stop("a"), stop("b"), real_fid=50.0).verdict()
    assert (said.trend, said.first_fid, said.lowest_fid) == ("flat", 300, 300)
    assert "train longer" not in said.remedy


def test_an_interrupted_run_is_not_said_to_have_failed(history_of):
    ends = stop("a", "interrupted"), stop("b")
    said = history_of(score("a", 900), score("a", 328, 20), *ends, real_fid=10.0).verdict()
    assert (said.standing, said.trend, said.tone) == ("stopped", "far", "warn")
    assert (said.first_fid, said.lowest_fid) == (900, 328)


def test_a_last_step_replaces_the_last_score_also_on_the_curve(history_of):
    history = history_of(score("a", 90), score("a", 20, 20), score("a", 30, 20, after="average"))
    assert [point.fid.mean for point in history.points()] == [90, 30]
    assert (history.verdict().fid.mean, history.verdict().lowest_fid) == (30, 30)


def averaged(origins):
    lines = [(node, Averaged(origin=one, nodes=2)) for node, one in zip("ab", origins, strict=True)]
    return [*lines, score("a", 20, after="average"), score("b", 30, after="average")]


@pytest.mark.parametrize(
    ("config", "lines", "why"),
    [
        ({"dataset": "own"}, [], "own test images"),
        ({"dataset": "sites:x"}, [], "own test images"),
        ({"dataset": "sites:x", "score": {"all_sites": True}}, [], ""),
        ({}, [score("b", 30, samples=60)], "numbers of samples"),
        ({}, averaged("aa"), "same generator"),
        ({}, averaged("ab"), ""),
    ],
)
def test_nodes_are_ranked_only_if_a_lower_score_means_a_better_generator(
    history_of, config, lines, why
):
    said = history_of(score("a", 20), score("b", 30), *lines, config=config).verdict()
    assert why in said.unranked
    assert (said.best and said.best.id) == (None if why else "a")


def test_class_counts_of_sites_are_put_in_one_order(history_of):
    shards = {"b": Shard(classes=[3, 4])}
    other = RunStarted(config={}, versions={}, shards=shards, class_names=["z", "x"])
    history = history_of(("b", other), shards={"a": Shard(classes=[1, 2])}, class_names=["x", "y"])
    names, held = history.shards()
    assert (names, held["a"].classes, held["b"].classes) == ([*"xyz"], [1, 2, 0], [4, 0, 3])


def test_the_pause_before_a_resume_is_no_cost_although_a_node_has_died(tmp_path, write):
    starts = [(node, NodeStarted()) for node in "ab"]
    stop = NodeStopped(reason="finished", iterations=10, rounds=1)
    first = [*starts, ("a", PeerLost(peer="b", reason="closed")), ("a", stop)]
    write(tmp_path / "first", first)
    write(tmp_path / "resumed", [*first, starts[0]])
    assert [RunHistory.of(tmp_path / name).spent_s for name in ("first", "resumed")] == [3, 3]


def test_in_virtual_time_the_curve_ends_when_the_last_step_does(tmp_path):
    trained = Scores(round=1, iterations=10, fid=9.0, samples=50)
    averaged = Scores(round=2, iterations=10, fid=8.0, samples=50, after="average")
    lines = {0.0: RunStarted(config={}, versions={}, time="virtual"), 5.0: trained, 90.0: averaged}
    now_s = [0.0]
    with RecordWriter(
        tmp_path / "log", "run", "a", wall=lambda: datetime.now(UTC), time_s=lambda: now_s[0]
    ) as writer:
        for time_s, body in lines.items():
            now_s[0] = time_s
            writer.write(body)
    end = RunHistory.of(tmp_path / "log").points()[-1]
    assert (end.time_s, end.fid.mean) == (90.0, 8.0)


@pytest.mark.parametrize(
    ("used_s", "every", "moment"), [(36.0, 2, 7), (36.0, None, 0.5), (-1.0, None, 0)]
)
def test_timed_scores_are_grouped_by_round_or_else_by_the_share_of_time(used_s, every, moment):
    history, body = RunHistory(), RoundFinished(round=7, iterations=70, used_s=used_s)
    config = {"minutes": 1, "score": {"every": every, "times": 4}}
    for one in (RunStarted(config=config, versions={}), body):
        stamps = {"seq": 0, "wall": datetime.now(UTC), "time_s": 0.0, "clock": 0}
        history.add(
            Record(schema="1.0", kind=kind_of(type(one)), run="r", node="a", body=one, **stamps)
        )
    assert history.moment("a", body) == moment
