"""How far a simulation is: a bar on a terminal's stderr or in a notebook, and none elsewhere."""

import html
import importlib
import math
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any

from rich.console import Console, RenderableType
from rich.progress import BarColumn, Progress, TextColumn
from rich.text import Text

from p2pgan.config.scorers import WITHOUT_CLASSES
from p2pgan.data.fitting import reading_progress
from p2pgan.inspect.text import printable
from p2pgan.run.images import check_small, has_own
from p2pgan.sim.lockstep.simulation import Simulation

if TYPE_CHECKING:
    from p2pgan.sim.virtual import run as virtual

NOTEBOOK_EVERY_S = 0.2
"""Seconds between two updates of a notebook, whose server drops output that comes too fast."""


class Bar(Progress):
    """One bar between a description and figures. In a notebook it needs no widgets."""

    def __init__(self, console: Console, description: str) -> None:
        super().__init__(
            TextColumn("{task.description}", markup=False),
            BarColumn(bar_width=None),  # as wide as the rest leaves
            TextColumn("{task.fields[figures]}", markup=False),
            console=console,
            expand=True,
            disable=console.quiet or console.is_jupyter or not console.is_terminal,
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
        """Shows another state."""
        self.update(
            self._task, description=description, completed=completed, total=total, figures=figures
        )
        if time.monotonic() >= self._shown_s + NOTEBOOK_EVERY_S:
            self._update_notebook()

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
    """A bar over the rounds, and below it where the time went."""

    def __init__(self, console: Console, head: str = "") -> None:
        self._costs = ""  # looked at while the bar is made
        self._head = head
        super().__init__(console, f"{head}preparing, first round")

    def get_renderables(self) -> Iterator[RenderableType]:
        yield from super().get_renderables()
        if self._costs:
            yield Text(self._costs, no_wrap=True, overflow="ellipsis")

    def show(self, simulation: Simulation) -> None:
        """How far the simulation is, how fast, how good, and when it will end."""
        done, experiment = simulation.round, simulation.experiment
        speed = simulation.iterations * experiment.round_nodes / max(simulation.busy_s, 1e-9)
        costs = asdict(simulation.costs)
        left_s = sum(costs.values()) / done * (experiment.rounds - done)
        figures = [f"{speed:,.0f} node-iterations/s", f"{timedelta(seconds=round(left_s))} left"]
        if scores := simulation.scores:
            fid = sum(score.fid for score in scores) / len(scores)
            ms = sum(score.ms for score in scores) / len(scores)
            has_ms = experiment.scorer_name not in WITHOUT_CLASSES
            figures.insert(0, f"FID {fid:.1f}{f'  MS {ms:.2f}' if has_ms else ''}")
        self._costs = split_line(costs)
        head = f"{self._head}round {done}/{experiment.rounds}"
        self.move(head, done, experiment.rounds, "  ".join(figures))


STOPPING = "Stopping after this round; Ctrl-C again stops at once."
KEPT = "What it has so far is saved, and it can be resumed from the end of the round."
STOPPING_ALL = "Stopping all nodes; Ctrl-C again stops at once."


@contextmanager
def round_progress(
    *, is_shown: bool = True
) -> Iterator[tuple[Callable[[Simulation], None], Callable[[], None]]]:
    """A bar over the rounds of a simulation; first, what is wrong with
    shards that are images of a node's own.

    Yields what is to be told after every round, and at an interrupt that waits for one.
    """
    console = Console(stderr=True, quiet=not is_shown)

    def on_interrupt() -> None:
        console.print(f"{STOPPING}\n{KEPT}")

    def on_round(simulation: Simulation) -> None:
        experiment = simulation.experiment
        if simulation.round == 1 and has_own(experiment.config):
            check_small(
                experiment.config, experiment.shards, lambda line: print_line(console, line)
            )
        bar.show(simulation)

    with RoundBar(console) as bar, reading_progress(partial(print_line, console)):
        yield on_round, on_interrupt


@contextmanager
def virtual_progress(
    *, is_shown: bool = True
) -> Iterator[tuple[Callable[["virtual.Progress"], None], Callable[[], None]]]:
    """A bar over virtual time.

    Yields what is to be told how far the run is, and what at an interrupt.
    """
    console = Console(stderr=True, quiet=not is_shown)
    bar = Bar(console, "preparing")

    def show(now: "virtual.Progress") -> None:
        figures = [f"{now.living} of {now.nodes} nodes up", f"{now.events:,} events"]
        if now.fid is not None:
            figures.insert(0, f"FID {now.fid:.1f}")
        head = f"virtual time {now.virtual_s:,.0f} s"
        bar.move(head, min(now.virtual_s, now.horizon_s), now.horizon_s, "  ".join(figures))

    with bar, reading_progress(partial(print_line, console)):
        yield show, lambda: console.print(f"{STOPPING_ALL}\n{KEPT}")


def print_line(console: Console, line: str) -> None:
    """Plainly: names and paths are neither taken for markup nor wrapped."""
    console.print(printable(line), soft_wrap=True, highlight=False, markup=False, emoji=False)


def split_line(costs: Mapping[str, float]) -> str:
    """Where the time went, of `p2pgan.run.summary.Costs` as in `summary.json`."""
    names = {
        "train_s": "training",
        "exchange_s": "exchanges",
        "score_s": "scores",
        "log_s": "log and checkpoints",
    }
    return ", ".join(f"{name} {costs[key]:.1f} s" for key, name in names.items())
