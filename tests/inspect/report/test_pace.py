"""Iterations and time in terms of each other."""

import pytest
from msgspec.structs import replace

from p2pgan.inspect.drawing.charts import Line, Point
from p2pgan.inspect.report.figures import on_both_axes
from p2pgan.inspect.report.pace import Pace
from p2pgan.record.rundir import records_of
from p2pgan.record.schema import RoundFinished


@pytest.fixture
def pace(run):
    """A fast node and a slow one; the fast one repeats a round after a restart."""
    found, record = Pace(), next(records_of(run))
    for node, round_, at_s in [("a", 1, 1), ("a", 2, 2), ("b", 1, 3), ("a", 2, 4), ("b", 2, 6)]:
        body = RoundFinished(round=round_, iterations=100 * round_)
        found.add(replace(record, node=node, body=body), at_s)
    return found


def test_both_are_means_over_the_nodes(pace):
    assert pace.times_s([0, 100, 150, 200]) == [0, 2, 3, 4]
    assert [pace.iterations_at(at_s) for at_s in (0, 2, 3, 6, 9)] == [0, 100, 150, 200, 200]


@pytest.mark.parametrize(("x", "is_timed", "time_s"), [(200, False, 4), (6, True, 6)])
def test_a_chart_has_iterations_first_in_every_clock(pace, x, is_timed, time_s):
    lines = [Line(name="mean", points=[Point(x=x, y=7)])]
    first, second = on_both_axes("FID", lines, pace, is_timed=is_timed).split("by-time")
    assert "7 at 200<" in first
    assert f"7 at {time_s}<" in second


def test_dead_nodes_do_not_hold_the_run_back(pace):
    pace.dead = {"b"}
    assert pace.iterations_at(2) == 200
