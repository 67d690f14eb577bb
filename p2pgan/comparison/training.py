"""Prepares, trains and measures one run of a comparison, in this process or in a job."""

import shutil
import statistics
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import numpy as np

from p2pgan.comparison.directory import Cell
from p2pgan.comparison.grid import PlannedRun
from p2pgan.comparison.inputs import inputs_of, keep_inputs
from p2pgan.config.run import RunConfig
from p2pgan.errors import CheckpointError, ConfigError, RecordError
from p2pgan.gan.scoring.utility import Accuracy, Labels, guesses, trained_classifier
from p2pgan.pixels import ImagesU8
from p2pgan.plan.extending import stored_config
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.prepare import prepare_all
from p2pgan.plan.reading import has_secrets
from p2pgan.plan.settling import after_trial
from p2pgan.plan.situation import has_own_images
from p2pgan.record.rundir import RunDirectory
from p2pgan.results.evaluation import known_classes, synthetic_set
from p2pgan.results.saved import Run
from p2pgan.seeds import EVERYONE, stream
from p2pgan.sim.lockstep import run as lockstep
from p2pgan.sim.lockstep.simulation import Simulation
from p2pgan.sim.lockstep.time_limit import ProcessorLimit
from p2pgan.sim.output import Finished
from p2pgan.sim.virtual import run as virtual

Step = Simulation | virtual.Progress
"""How far a run has come: after a round in lockstep, or at a report of virtual time."""


def prepared(planned: PlannedRun, data_dir: Path) -> LoadedPlan:
    """Returns the run with its automatic settings filled in.

    Raises:
        P2PGanError: if it cannot be run.
    """
    if planned.cell.clock == "lockstep":
        plan = lockstep.prepared(planned.config, data_dir)
    else:
        found = virtual.prepared(planned.config, data_dir, given=planned.cell.defaults)
        assert isinstance(found, LoadedPlan), "a comparison trains networks"
        plan = found
        virtual.physics_of(plan, plan.system.with_hubs(plan.overlay))  # reads speeds and sessions
    plan.load_scorer()
    return plan


def train(
    cell: Cell,
    run: RunConfig | LoadedPlan,
    data_dir: Path,
    out: Path,
    on_step: Callable[[Step], None],
    on_interrupt: Callable[[], None] = lambda: None,
) -> Finished:
    """Trains the run as `simulate` does, into a folder that is new or that `can_go_on`."""
    limit, directory = ProcessorLimit(cell.minutes), RunDirectory(out)

    def on_round(simulation: Simulation) -> None:
        limit.after_round(simulation)
        on_step(simulation)

    plan = run if isinstance(run, LoadedPlan) else prepared(PlannedRun(cell, run), data_dir)
    inputs = inputs_of(plan)
    if cell.clock == "virtual":
        done = virtual.simulate(plan, data_dir, out, on_step, on_interrupt)
    elif directory.state.is_file():
        plan = after_trial(plan, {"iterations": stored_config(directory).iterations})
        done = lockstep.simulate(plan, data_dir, directory, on_round, on_interrupt)
    else:
        done = lockstep.simulate(plan, data_dir, out, on_round, on_interrupt)
    if not done.summary["interrupted"]:
        keep_inputs(inputs, done.directory)
        done.directory.state.unlink(missing_ok=True)  # a comparison never extends a run
    return done


def is_whole(directory: RunDirectory) -> bool:
    """Returns whether a run has finished, which only its summary shows."""
    with suppress(RecordError):  # missing or incomplete
        return directory.read_summary().get("interrupted") is False
    return False


def can_go_on(directory: RunDirectory, run: RunConfig | LoadedPlan, data_dir: Path) -> bool:
    """Returns whether an unfinished run has saved a state that fits today's images."""
    if not directory.state.is_file():
        return False
    plan = lockstep.prepared(run, data_dir)
    # A private run that was killed has no budget for the steps that it would repeat.
    if has_secrets(plan.config) and not directory.summary.is_file():
        return False
    with suppress(CheckpointError, ConfigError), lockstep.opened(directory, plan, 0, ranks=1):
        stored_config(directory)  # it raises if the settings are damaged
        return True
    return False


def aside_of(path: Path) -> Path:
    """Returns the temporary name of a run that is being removed."""
    return path.with_name(f".removed-{path.name}")


def remove_run(path: Path, aside: Path | None = None) -> None:
    """Deletes a run directory, after renaming it to `aside`, or else to its `aside_of`.

    If the deletion is interrupted, the leftovers are then not mistaken for the user's own files.
    """
    try:
        shutil.rmtree(path.rename(aside or aside_of(path)))
    except OSError as error:
        raise RecordError(
            message=f"cannot remove the unfinished run: {error.strerror or error}", at=str(path)
        ) from None


_TAUGHT_MAX: Final = 2000
"""The most images that a classifier learns from, which keeps it to a few seconds."""


def add_usefulness(config: RunConfig, directory: RunDirectory, data_dir: Path) -> None:
    """Adds `usefulness` to the summary of a finished run on labeled images that lacks it.

    Each entry is the balanced accuracy, on the test images of all sites, of a classifier that has
    learned from nothing but: the best node's samples, or on average those of a node that trained
    alone (`samples`); those of all such nodes (`together`); or the training images (`real`).
    """
    is_wanted = config.score.final_samples and config.train.conditional and has_own_images(config)
    with suppress(CheckpointError, RecordError):  # the tables report diverged and damaged runs
        summary = directory.read_summary()
        if not is_wanted or "usefulness" in summary or not summary.get("quality"):
            return
        plan, run = prepare_all(config, data_dir), Run(directory, config)
        if len(np.unique(plan.dataset.test_labels)) < 2:
            return
        is_alone = plan.algorithm.family == "alone" and config.final == "none"
        best = (summary.get("best") or {}).get("node") or plan.generators[0]
        nodes = plan.scoring.measured_nodes if is_alone else [best]
        data, count = plan.dataset, min(len(plan.dataset.images), _TAUGHT_MAX)
        sets = [
            _samples(run, node, data.labels[plan.shards[node]] if is_alone else data.labels, count)
            for node in nodes
        ]
        found = {
            "samples": statistics.mean(_accuracy(plan, [one], count) for one in sets),
            **({"together": _accuracy(plan, sets, count)} if is_alone else {}),
            "real": _accuracy(plan, [(data.images, data.labels)], count),
        }
        directory.write_summary({**summary, "usefulness": found})


def _samples(run: Run, node: str, like: Labels, count: int) -> tuple[ImagesU8, Labels]:
    """Returns labeled samples of a node, in the proportions that its classes have in `like`."""
    sampler = run.sampler([node], run.config.seed)
    known = like[np.isin(like, known_classes(sampler))]
    return synthetic_set(sampler, known if len(known) else like, count)


def _accuracy(plan: LoadedPlan, sets: Sequence[tuple[ImagesU8, Labels]], count: int) -> float:
    """Trains a classifier on `count` images, equally many from each set, and tests it."""
    data, rng = plan.dataset, stream(plan.config.seed, EVERYONE, "utility")
    chosen = [rng.permutation(len(labels))[: -(-count // len(sets))] for _, labels in sets]
    images = np.concatenate([one[0][places] for one, places in zip(sets, chosen, strict=True)])
    labels = np.concatenate([one[1][places] for one, places in zip(sets, chosen, strict=True)])
    network = trained_classifier(images, labels, data.classes, rng, plan.device)
    guessed = guesses(network, data.test_images, plan.device)
    return Accuracy.of(guessed, data.test_labels, data.classes).balanced
