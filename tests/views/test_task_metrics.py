"""A task's main metric has its own name in the views of its log."""

from p2pgan.record.schema import Evaluated, NodeStarted, RunStarted
from p2pgan.views.run_figures import run_charts
from p2pgan.views.summary import summarise
from p2pgan.views.terminal.story import story_lines, story_of


def test_charts_and_a_node_s_history_name_the_metric(tmp_path, write):
    log, lines = tmp_path / "events.jsonl", [(node, NodeStarted()) for node in "01"]
    for round_, error in (1, 0.5), (2, 0.25):
        when = {"round": round_, "iterations": 10 * round_, "samples": 40}
        lines += [(node, Evaluated(fid=error, metrics={"mae": error}, **when)) for node in "01"]
    write(log, [("", RunStarted(config={"score": {"scorer": "loss"}}, versions={})), *lines])
    assert run_charts(summarise(log))[0].y == "mae"
    assert story_lines(story_of(log, "0"))[1][0].startswith("mae 0.25")
