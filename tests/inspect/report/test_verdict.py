"""How a run stands."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from p2pgan.inspect.report.collected import ReportData
from p2pgan.inspect.report.verdict import diverged_of, state_of, verdict
from p2pgan.inspect.summary import SILENT_AFTER_S, summarise
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import (
    Body,
    FaultInjected,
    NodeStarted,
    NodeStopped,
    RoundFinished,
    Scores,
)
from p2pgan.record.verdict import RunStatus

Lines = list[tuple[str, Body]]

UP: Lines = [(node, NodeStarted()) for node in "ab"]
ROUND: Lines = [(node, RoundFinished(round=1, iterations=20)) for node in "ab"]


def _end(node: str, reason: str = "finished") -> tuple[str, Body]:
    return node, NodeStopped(reason=reason, iterations=20, rounds=1)


@pytest.mark.parametrize(
    ("lines", "later_s", "is_over", "standing", "told"),
    [
        ([], 0, False, "empty", "no record"),
        ([*UP, *ROUND], 1, False, "running", "So far 20 iterations in 1 round; the last record"),
        ([*UP, *ROUND], 2 * SILENT_AFTER_S, False, "silent", "breaks off at 2031-05-06 07:08:12"),
        ([*UP, *ROUND], 1, True, "silent", "breaks off"),
        (
            [*UP, *ROUND, _end("a"), _end("b")],
            1,
            False,
            "finished",
            "2 nodes completed 20 iterations",
        ),
        ([*UP, *ROUND, _end("a")], 1, True, "finished", "1 of 2 nodes did not finish"),
        ([*UP, *ROUND, _end("a"), _end("b", "interrupted")], 1, True, "finished", "1 of 2 nodes"),
        (
            [*UP, *ROUND, *(_end(one, "interrupted") for one in "ab")],
            1,
            False,
            "stopped",
            "interrupted",
        ),
        (
            [*UP, *ROUND, ("b", FaultInjected(fault="crash")), _end("a")],
            1,
            True,
            "finished",
            "1 of 2 nodes did not finish",
        ),
    ],
)
def test_how_a_run_stands(
    lines: Lines,
    later_s: float,
    is_over: bool,
    standing: RunStatus,
    told: str,
    tmp_path: Path,
    write: Callable[[Path, Lines], None],
) -> None:
    run = RunDirectory.create(tmp_path / "run", name="trial")
    run.run_toml.touch()
    write(run.events, lines)
    if is_over:
        run.write_summary({"interrupted": False})
    collected = ReportData()
    summary = summarise(run, collected)
    last = collected.last
    now = last + timedelta(seconds=later_s) if last else _some_time()
    found = verdict(summary, last, now, is_over=is_over)
    assert found.standing == standing
    assert told in found.told


def _some_time() -> datetime:
    return datetime(2031, 1, 1, tzinfo=UTC)


def test_how_nodes_do(tmp_path: Path, write: Callable[[Path, Lines], None]) -> None:
    lines = [*UP, ("c", NodeStarted()), *ROUND, _end("a"), _end("b", "interrupted")]
    write(tmp_path / "log", lines)
    nodes = summarise(tmp_path / "log").nodes
    states = [state_of(node, "running", has_log=node.node != "d") for node in nodes]
    assert states == ["ended", "stopped", "up"]
    assert state_of(nodes[2], "finished", has_log=True) == "gone"
    assert state_of(nodes[2], "finished", has_log=False) == "unheard"


def test_a_crashed_node_is_gone_but_a_coordinator_needs_no_stop(tmp_path, write):
    coordinator = ("coordinator", RoundFinished(round=1, iterations=20))
    write(tmp_path / "log", [*UP, coordinator, _end("a", "crash"), _end("b")])
    nodes = {node.node: node for node in summarise(tmp_path / "log").nodes}
    assert state_of(nodes["a"], "running", has_log=True) == "gone"
    assert state_of(nodes["coordinator"], "finished", has_log=True) == "ended"
    assert state_of(nodes["coordinator"], "silent", has_log=True) == "gone"


def test_diverged_nodes_are_counted_among_those_with_scores(tmp_path, write):
    fids = {"a": None, "b": 9.0, "c": 8.0}
    scores = [(one, Scores(round=1, iterations=20, fid=fids[one], samples=5)) for one in fids]
    write(tmp_path / "log", [*UP, ("d", NodeStarted()), *scores])
    assert diverged_of(summarise(tmp_path / "log")) == (1, 3)
