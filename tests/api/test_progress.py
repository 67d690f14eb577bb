"""A notebook gets one bar, which is updated in place, and a pipe gets lines."""

import sys
from unittest.mock import Mock

from rich.console import Console

from p2pgan.api.progress import Bar, scores_text


def test_a_notebook_shows_the_last_state(monkeypatch):
    monkeypatch.setitem(sys.modules, "IPython.display", ipython := Mock())
    for quiet in (False, True):
        with Bar(Console(force_jupyter=True, quiet=quiet), "preparing") as bar:
            for done in range(5):
                bar.move(f"<{done}>", done, 4, "FID 3")
    assert ipython.display.call_count == 1
    (last,) = ipython.display.return_value.update.call_args.args
    assert '&lt;4&gt; <progress value="100.0"' in last["text/html"]


def test_a_mean_does_not_hide_a_node_that_diverged():
    scores = [Mock(fid=10.0, ms=2.0), Mock(fid=30.0, ms=4.0)]
    assert scores_text(scores, has_range=True) == "FID 20.0 (10.0 to 30.0)  MS 3.00"
    assert scores_text([*scores, Mock(fid=None, ms=None)]) == "1 of 3 diverged"


def test_a_pipe_whose_reader_has_gone_stops_nothing():
    file = Mock(["write"], write=Mock(side_effect=BrokenPipeError))
    Bar(Console(file=file, force_terminal=False), "").report("iteration 1/2", "FID 3", "")
    file.write.assert_called_once_with("iteration 1/2: FID 3\n")
