"""A notebook gets one bar, which is updated in place."""

import sys
from unittest.mock import Mock

from rich.console import Console

from p2pgan.library.progress import Bar


def test_a_notebook_shows_the_last_state(monkeypatch):
    monkeypatch.setitem(sys.modules, "IPython.display", ipython := Mock())
    for quiet in (False, True):
        with Bar(Console(force_jupyter=True, quiet=quiet), "preparing") as bar:
            for done in range(5):
                bar.move(f"<{done}>", done, 4, "FID 3")
    assert ipython.display.call_count == 1
    (last,) = ipython.display.return_value.update.call_args.args
    assert '&lt;4&gt; <progress value="100.0"' in last["text/html"]
