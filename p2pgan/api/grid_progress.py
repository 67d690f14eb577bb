"""The progress of a comparison, on stderr."""

import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path
from typing import Any

from rich.console import Console

from p2pgan.api.progress import STOPPING, STOPPING_ALL, RoundBar, VirtualBar, print_line
from p2pgan.api.tracking import Trackers
from p2pgan.comparison.cluster.spread import Failure
from p2pgan.comparison.directory import Cell
from p2pgan.comparison.grid import PlannedRun
from p2pgan.comparison.training import Step
from p2pgan.config.scorers import titles_of
from p2pgan.paths import data_dir
from p2pgan.plan.implied import with_model
from p2pgan.plan.placement import is_tried_for_room, placement_of
from p2pgan.plan.prepare import prepare
from p2pgan.sim.lockstep.simulation import Simulation
from p2pgan.sim.virtual.run import Progress
from p2pgan.text.notes import only_warnings, reading_progress
from p2pgan.text.wording import count_text, number_text

GOES_ON = "run the same command to resume"


class GridProgress:
    """Shows a comparison's progress: a line for each finished run, and a bar for the current one.

    The time left is estimated from each run's number of nodes times its iterations, unless all
    runs get the same processor time.
    """

    def __init__(self, console: Console, tracking: Trackers | None = None) -> None:
        self.failures: list[Failure] = []
        self._tracking = tracking
        self._notes: set[str] = set()
        self._console = console
        self._bar: RoundBar | VirtualBar | None = None
        self._works: dict[str, int] = {}
        self._done = self._left = 0
        self._number = self._count = 0
        self._start_s = 0.0

    def planned(self, todo: Sequence[PlannedRun], finished: int) -> None:
        there = f"; {count_text(finished, 'run')} already there" if finished else ""
        self._say(f"{count_text(len(todo), 'run')} to train{there}")
        self._works = {planned.cell.run: _work(planned) for planned in todo}
        self._count, self._left = len(todo), sum(self._works.values())
        self._start_s = time.monotonic()

    def stale(self, runs: Sequence[str]) -> None:
        sys.stderr.write(  # also where no progress is shown
            f"warning: kept {count_text(len(runs), 'run')} whose modules had other initial weights "
            f"or training steps, such as {runs[0]}; use another `--out` to train them again\n"
        )

    def replaced(self, cell: Cell) -> None:
        self._say(f"{cell.run} is not finished and restarts from the beginning")

    def started(self, planned: PlannedRun) -> None:
        say = only_warnings if self._console.quiet else self._say
        for line in _device_lines(planned):
            if line not in self._notes:
                self._notes.add(line)
                say(line)
        self._number += 1
        head = f"[{self._number}/{self._count}] {planned.cell.run}: "
        if self._console.is_interactive or self._console.is_jupyter:  # a file gets a line per run
            is_virtual = planned.cell.clock == "virtual"
            self._bar = VirtualBar(self._console) if is_virtual else RoundBar(self._console, head)
            self._bar.start()

    def on_round(self, step: Step) -> None:
        if self._tracking and step.directory:
            self._tracking.follow(step.directory.path)
        match self._bar, step:
            case RoundBar() as rounds, Simulation() as simulation:
                rounds.show(simulation)
            case VirtualBar() as seconds, Progress() as progress:
                seconds.show(progress)

    def on_interrupt(self) -> None:
        self._console.print(STOPPING_ALL if isinstance(self._bar, VirtualBar) else STOPPING)

    def ended(self, planned: PlannedRun, summary: Mapping[str, Any]) -> None:
        self.close()
        self._done += _work(planned)
        self._left -= _work(planned)
        if (note := summary.get("data_note")) and note not in self._notes:
            self._notes.add(note)
            self._say(f"data: {note}")
        head = f"[{self._number}/{self._count}] {planned.cell.run}:"
        if summary["interrupted"]:
            self._say(f"{head} interrupted; {GOES_ON}")
            return
        left_s = (time.monotonic() - self._start_s) / self._done * self._left
        quality, scored = summary.get("quality"), (summary["scores"] or {}).get("fid", {})
        fid = quality["fid"] if quality else scored
        samples = (quality or scored).get("samples")
        on = f" on {samples:,} samples" if samples else ""
        took = f"{summary['speed']['wall_s']:.0f} s, about {timedelta(seconds=round(left_s))} left"
        title = titles_of(summary.get("scorer", ""))["fid"]
        score = f"{title} {number_text(fid.get('mean'))}{on}"
        if (unsure := summary.get("uncertainty")) and unsure["margin"] is None:
            score = "no scores"  # as in the table, which does not pool the sites' test images
        self._say(f"{head} {score}; {took}")

    def noted(self, line: str) -> None:
        self._say(line)

    def job_ended(self, planned: PlannedRun, summary: Mapping[str, Any], run: Path) -> None:
        self._number += 1
        if self._tracking:
            self._tracking.follow(run)
        self.ended(planned, summary)

    def job_failed(self, failure: Failure) -> None:
        self._number += 1
        self._left -= self._works.get(failure.run, 0)
        self.failures.append(failure)
        for line in f"[{self._number}/{self._count}] {failure}".splitlines():
            self._say(line)

    def close(self) -> None:
        """Ends the bar, if one is shown."""
        if self._bar is not None:
            self._bar.stop()
            self._bar = None

    def _say(self, line: str) -> None:
        print_line(self._console, line)


def _work(planned: PlannedRun) -> int:
    return 1 if planned.cell.minutes else planned.cell.nodes * planned.config.iterations


@contextmanager
def grid_progress(
    *, is_shown: bool = True, tracking: Trackers | None = None
) -> Iterator[GridProgress]:
    """Yields a `GridProgress` that shows a comparison's progress on stderr."""
    progress = GridProgress(Console(stderr=True, quiet=not is_shown), tracking)
    try:
        with reading_progress(progress._say):
            yield progress
    finally:
        progress.close()


def _device_lines(run: PlannedRun) -> list[str]:
    """Returns the lines on a run's device. Its images are read only if a GPU may lack room."""
    config = with_model(run.config)
    placement = placement_of(config)
    if is_tried_for_room(config, placement.device):
        placement = prepare(config, data_dir(), clock=run.cell.clock).placement
    return placement.lines()
