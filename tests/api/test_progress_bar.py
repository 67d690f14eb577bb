"""The progress of a simulation, in a terminal and in a file."""

import io
import re
from typing import ClassVar

import pytest
from rich.console import Console

from p2pgan.api import progress
from p2pgan.config.run import RunConfig
from p2pgan.results.summary import Costs

COSTS = {"train_s": 8.04, "exchange_s": 0.5, "score_s": 2.0, "log_s": 0.1}


class Standing:
    """A simulation as far as the bar looks at it."""

    class plan:  # noqa: N801
        config = RunConfig(dataset="sites:three", batch_size=8)
        shards: ClassVar = {"a": range(300), "b": range(300), "c": range(300)}
        nodes = ("a", "b", "c")
        round_nodes = 3
        scorer_name = "digits"

    class length:  # noqa: N801
        rounds, iterations = 4, RunConfig().iterations

    class score:  # noqa: N801
        fid, ms = 20.0, 3.0

    costs = Costs(**COSTS, processor_s=9.0)  # which the parts include already
    busy_s = 0.01
    iterations = 20

    def __init__(self, round_, scored):
        self.round = self.scored_round = round_
        self.scores = [self.score] * scored


def bar(monkeypatch, *, is_terminal, width=80):
    """All that is written on the way to the second of four rounds, line by line."""
    file = io.StringIO()
    console = Console(file=file, force_terminal=is_terminal, width=width, _environ={})
    monkeypatch.setattr(progress, "_Console", lambda **_: console)
    with progress.round_progress() as (on_round, _):
        for round_ in (1, 2):
            standing = Standing(round_, scored=round_ - 1)
            on_round(standing)
    return re.split(r"[\r\n]+", re.sub(r"\x1b\[[0-9;?]*[a-zA-Z]", "", file.getvalue()))


def test_a_terminal_gets_a_bar_and_a_pipe_a_line_per_score(monkeypatch):
    assert bar(monkeypatch, is_terminal=False) == [
        "iteration 20/3000: FID 20.0  MS 3.00  11 s left",
        "",
    ]
    assert "preparing" in "".join(bar(monkeypatch, is_terminal=True))


@pytest.mark.parametrize("width", [80, 120])
def test_the_bar_says_how_far_how_fast_how_good_and_how_long(monkeypatch, width):
    """On a line of 80 columns too; below it, where the time goes."""
    lines = bar(monkeypatch, is_terminal=True, width=width)
    (line,) = {line.strip() for line in lines if line.startswith("round 2/4")}
    assert "━━" in line
    assert line.endswith("FID 20.0  MS 3.00  6,000 node-iterations/s  11 s left")
    assert "training 8.0 s, exchanges 0.5 s, scores 2.0 s, log and checkpoints 0.1 s" in map(
        str.strip, lines
    )


def test_a_narrow_terminal_shortens_the_bars_lines(monkeypatch):
    assert all(len(line) <= 40 for line in bar(monkeypatch, is_terminal=True, width=40))


def test_an_interrupt_is_answered(monkeypatch):
    file = io.StringIO()
    monkeypatch.setattr(progress, "_Console", lambda **_: Console(file=file, _environ={}))
    with progress.round_progress() as (_, on_interrupt):
        on_interrupt()
    assert file.getvalue().splitlines() == [progress.STOPPING, progress.KEPT]
