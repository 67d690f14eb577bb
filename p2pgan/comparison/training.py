"""Prepares and trains one run of a comparison on its clock, in this process or in a job."""

from collections.abc import Callable
from pathlib import Path

from p2pgan.comparison.directory import Cell
from p2pgan.comparison.grid import PlannedRun
from p2pgan.config.run import RunConfig
from p2pgan.run.experiment import Experiment
from p2pgan.sim.lockstep import run as lockstep
from p2pgan.sim.lockstep._time_limit import ProcessorLimit
from p2pgan.sim.lockstep.simulation import Simulation
from p2pgan.sim.output import Finished
from p2pgan.sim.virtual import run as virtual

Step = Simulation | virtual.Progress
"""How far a run has come: after a round in lockstep, or at a report of virtual time."""


def prepared(planned: PlannedRun, data_dir: Path) -> Experiment:
    """Returns the run with its automatic settings filled in.

    Raises:
        P2PGanError: if it cannot be run.
    """
    if planned.cell.clock == "lockstep":
        return lockstep.prepared(planned.config, data_dir)
    plan = virtual.prepared(planned.config, data_dir)
    virtual.physics_of(plan, plan.system.with_hubs(plan.overlay))  # reads speeds and sessions
    assert isinstance(plan, Experiment), "a comparison trains networks"
    return plan


def train(
    cell: Cell,
    run: RunConfig | Experiment,
    data_dir: Path,
    out: Path,
    on_step: Callable[[Step], None],
    on_interrupt: Callable[[], None] = lambda: None,
) -> Finished:
    """Trains the run into the new folder `out`, as `simulate` does."""
    limit = ProcessorLimit(cell.minutes)

    def on_round(simulation: Simulation) -> None:
        limit.after_round(simulation)
        on_step(simulation)

    if cell.clock == "virtual":
        done = virtual.simulate(run, data_dir, out, on_step, on_interrupt)
    else:
        done = lockstep.simulate(run, data_dir, out, on_round, on_interrupt)
    done.directory.state.unlink(missing_ok=True)  # comparisons restart stopped runs
    return done
