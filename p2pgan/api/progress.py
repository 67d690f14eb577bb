"""Shows a run's progress on stderr: a bar in a terminal or notebook, else a line per score."""

import html
import importlib
import math
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import asdict
from functools import partial
from typing import TYPE_CHECKING, Any

from rich.console import Console, RenderableType
from rich.progress import BarColumn, Progress, TextColumn
from rich.text import Text

from p2pgan.api.tracking import Trackers
from p2pgan.config.scorers import OF_SINGLE, WITHOUT_CLASSES, main_metric
from p2pgan.files import waiting_for_room
from p2pgan.gan.scoring.scores import Scores
from p2pgan.record import schema
from p2pgan.record.scores import mean_fid
from p2pgan.sim.lockstep.simulation import Simulation
from p2pgan.text.escaping import printable
from p2pgan.text.notes import reading_progress
from p2pgan.text.wording import left_text, time_left_s
from p2pgan.views.terminal.overview import COSTS, costs_text

if TYPE_CHECKING:
    from p2pgan.daemon.up.processes import UpProgress
    from p2pgan.sim.virtual import run as virtual

NOTEBOOK_EVERY_S = 0.2
"""Seconds between two updates of a notebook, whose server drops output that comes too fast."""


on_first_interrupt: ContextVar[Callable[[], None]] = ContextVar("interrupt", default=lambda: None)
"""Lets the command line decide what a second Ctrl-C does."""


class _Console(Console):
    def on_broken_pipe(self) -> None:
        """Stops printing when the pipe is closed, so that training continues."""
        self.quiet = True


class Bar(Progress):
    """A progress bar with a description on its left and metrics on its right.

    It works in terminals, and in notebooks without ipywidgets.
    """

    def __init__(self, console: Console, description: str) -> None:
        super().__init__(
            TextColumn("{task.description}", markup=False),
            BarColumn(bar_width=None),  # as wide as the rest leaves
            TextColumn("{task.fields[figures]}", markup=False),
            console=console,
            expand=True,
            disable=console.quiet or console.is_jupyter or not console.is_interactive,
        )
        self._task = self.add_task(description, total=None, figures="")
        self._output: Any = None
        """IPython's handle of the bar in a notebook."""
        self._shown_s = -math.inf

    def start(self) -> None:
        super().start()
        if self.console.is_jupyter and not self.console.quiet:
            display = importlib.import_module("IPython.display").display
            self._output = display(self._bundle(), raw=True, display_id=True)

    def move(self, description: str, completed: float, total: float, figures: str) -> None:
        """Updates the bar's description, position and metrics."""
        self.update(
            self._task, description=description, completed=completed, total=total, figures=figures
        )
        if time.monotonic() >= self._shown_s + NOTEBOOK_EVERY_S:
            self._update_notebook()

    def report(self, head: str, *figures: str) -> None:
        """Prints a progress line if no bar is shown. A closed pipe does not stop training."""
        if self.disable and not (self.console.quiet or self.console.is_jupyter):
            with suppress(OSError):
                self.console.file.write(printable(f"{head}: {_joined(*figures)}") + "\n")
                self.console.file.flush()

    def stop(self) -> None:
        super().stop()
        self._update_notebook()

    def _update_notebook(self) -> None:
        if self._output is not None:
            self._output.update(self._bundle(), raw=True)
            self._shown_s = time.monotonic()

    def _bundle(self) -> dict[str, str]:
        (task,) = self.tasks
        head, figures = task.description, task.fields["figures"]
        bar = f'<progress value="{task.percentage:.1f}" max="100"></progress>'
        return {
            "text/plain": f"{head}  {figures}",
            "text/html": f"<pre>{html.escape(head)} {bar} {html.escape(figures)}</pre>",
        }


class RoundBar(Bar):
    """A progress bar over rounds, with a breakdown of the time spent below it."""

    def __init__(self, console: Console, head: str = "") -> None:
        self._costs = ""  # the base class reads it during construction
        self._head = head
        self._reported = 0
        super().__init__(console, f"{head}preparing, first round")

    def get_renderables(self) -> Iterator[RenderableType]:
        yield from super().get_renderables()
        if self._costs:
            yield Text(self._costs, no_wrap=True, overflow="ellipsis")

    def show(self, simulation: Simulation) -> None:
        """Shows the simulation's progress, speed, scores and remaining time."""
        done, plan, length = simulation.round, simulation.plan, simulation.length
        speed = simulation.iterations * plan.round_nodes / max(simulation.busy_s, 1e-9)
        costs = asdict(simulation.costs)
        spent_s = sum(costs[part] for part in COSTS)
        left = _left(time_left_s(done, length.rounds, spent_s))
        scores, has_ms = simulation.scores, plan.scorer_name not in WITHOUT_CLASSES
        is_single = plan.scorer_name in OF_SINGLE
        self._costs = costs_text(costs)
        figures = _joined(
            scores_text(scores, is_single=is_single, has_ms=has_ms),
            f"{speed:,.{0 if speed >= 10 else 2}f} node-iterations/s",
            left,
        )
        self.move(f"{self._head}round {done}/{length.rounds}", done, length.rounds, figures)
        if scores and simulation.scored_round == done > self._reported:
            self._reported = done
            head = f"{self._head}iteration {simulation.iterations}/{length.iterations}"
            self.report(
                head, scores_text(scores, is_single=is_single, has_ms=has_ms, has_range=True), left
            )


class VirtualBar(Bar):
    """A progress bar for a run in virtual time. The remaining time is wall-clock time."""

    def __init__(self, console: Console) -> None:
        super().__init__(console, "preparing")
        self._scores = ""
        self._first: tuple[float, float] | None = None
        """The time and the completed fraction at the first report."""

    def show(self, now: virtual.Progress) -> None:
        """Shows the run's progress, scores and remaining time."""
        first_s, first = self._first = self._first or (time.monotonic(), now.share)
        left = _left(time_left_s(now.share - first, 1 - first, time.monotonic() - first_s))
        head = f"virtual time {now.virtual_s:,.1f} s"
        up = f"{now.living} of {now.nodes} nodes up" if now.share < 1 else ""
        if now.scores:
            self._scores = scores_text(now.scores)
            scores = scores_text(now.scores, has_range=True)
            self.report(f"{head} ({now.share:.0%})", scores, up, left)
        self.move(head, now.share, 1, _joined(self._scores, up, left))


class DaemonBar(Bar):
    """A progress bar over the iterations of the node processes that `p2pgan up` runs."""

    def __init__(self, console: Console) -> None:
        super().__init__(console, "starting")

    def show(self, now: UpProgress) -> None:
        """Shows the daemons' progress and scores, and the slowest one's remaining time."""
        rest = f"{now.ready} of {now.nodes} nodes up", _left(now.left_s)
        done, total = (
            (now.iterations, now.iterations_total) if now.share is None else (now.share, 1)
        )
        self.move(
            f"{done / max(total, 1):.0%}", done, total, _joined(scores_text(now.latest), *rest)
        )
        for scores in now.scorings:
            head = f"iteration {scores[0].iterations}/{now.iterations_each}"
            if now.share is not None:
                head = f"iteration {max(one.iterations for one in scores)} ({now.share:.0%})"
            self.report(head, scores_text(scores, has_range=True), *rest)


def scores_text(
    scores: Sequence[Scores | schema.Scores],
    *,
    has_ms: bool = True,
    has_range: bool = False,
    is_single: bool = False,
) -> str:
    """Formats the mean of several nodes' scores, or the number that diverged if any did.

    `has_ms` includes the Inception score, and `has_range` the lowest and highest FID. `is_single`
    shows loss and accuracy instead, for a non-GAN network.
    """
    fid = mean_fid(one.fid for one in scores)
    if fid is None:
        return ""
    fids = [one.fid for one in scores if one.fid is not None and math.isfinite(one.fid)]
    if len(fids) < len(scores):
        return f"{len(scores) - len(fids)} of {len(scores)} diverged"
    is_spread = has_range and min(fids) < max(fids)
    is_single = is_single or isinstance(scores[0], schema.Evaluated)
    form = "#.3g" if is_single else ".1f"
    spread = f" ({min(fids):{form}} to {max(fids):{form}})" if is_spread else ""
    ms = sum(one.ms or math.nan for one in scores) / len(scores)
    if is_single:
        name = printable(main_metric(scores[0].metrics))
        return _joined(f"{name} {fid:{form}}{spread}", f"accuracy {ms:.3f}" if ms > 0 else "")
    if isinstance(scores[0], schema.Scores) and not scores[0].samples:  # stand-ins for networks
        return f"distance {fid:.1f}{spread}"
    has_ms = has_ms and math.isfinite(ms) and ms != 1  # 1: the scorer knows no classes
    return _joined(f"FID {fid:.1f}{spread}", f"MS {ms:.2f}" if has_ms else "")


def _left(left_s: float | None) -> str:
    return f"{left_text(left_s)} left" if left_s else ""


def _joined(*figures: str) -> str:
    return "  ".join(filter(None, figures))


STOPPING = "Stopping after this round; Ctrl-C again stops at once."
KEPT = "The run will be saved and can be resumed."
STOPPING_ALL = "Stopping all nodes; Ctrl-C again stops at once."


@contextmanager
def round_progress(
    *, is_shown: bool = True, tracking: Trackers | None = None
) -> Iterator[tuple[Callable[[Simulation], None], Callable[[], None]]]:
    """Shows a progress bar for a lockstep simulation, and yields two callbacks for it.

    Call the first after each round, and the second when the user presses Ctrl-C.
    """
    console = _Console(stderr=True, quiet=not is_shown)

    def on_interrupt() -> None:
        on_first_interrupt.get()()
        console.print(f"{STOPPING}\n{KEPT}")

    def on_round(simulation: Simulation) -> None:
        if tracking:
            tracking.follow(simulation.directory.path)
        bar.show(simulation)

    say = partial(print_line, console)
    with RoundBar(console) as bar, reading_progress(say), waiting_for_room(stderr_lines()):
        yield on_round, on_interrupt


@contextmanager
def virtual_progress(
    *, is_shown: bool = True, tracking: Trackers | None = None
) -> Iterator[tuple[Callable[[virtual.Progress], None], Callable[[], None]]]:
    """Shows a progress bar for a simulation in virtual time, and yields two callbacks for it.

    Call the first with each progress report, and the second when the user presses Ctrl-C.
    """
    console = _Console(stderr=True, quiet=not is_shown)
    bar = VirtualBar(console)

    def show(now: virtual.Progress) -> None:
        if tracking and now.directory:
            tracking.follow(now.directory.path)
        bar.show(now)

    with bar, reading_progress(partial(print_line, console)), waiting_for_room(stderr_lines()):
        yield show, lambda: console.print(STOPPING_ALL)


def stderr_lines() -> Callable[[str], None]:
    """Returns a function that prints a line on stderr."""
    return partial(print_line, _Console(stderr=True))


def print_line(console: Console, line: str) -> None:
    """Prints without markup or wrapping."""
    line = printable(line)
    console.print(line, soft_wrap=True, highlight=False, markup=False, emoji=False)
