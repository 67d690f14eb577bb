"""`p2pgan.simulate`: an overlay of nodes on this machine, in lockstep or in virtual time."""

from pathlib import Path
from typing import Literal, Unpack

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import flat
from p2pgan.config.values import check
from p2pgan.library._resolving import only_warnings
from p2pgan.library._run_warnings import with_warnings
from p2pgan.library._timed_lockstep import brief_in_time, keeping_time, without_minutes
from p2pgan.library.argument_types import AlgorithmLike, Data, ModelLike, OverlayLike
from p2pgan.library.arguments import read_arguments, with_settings
from p2pgan.library.briefing import brief
from p2pgan.library.grids import recipe_layers
from p2pgan.library.paths import PathLike, absolute, data_dir, temporary
from p2pgan.library.progress import stderr_lines
from p2pgan.library.remarks import warn
from p2pgan.library.resuming import resumed
from p2pgan.library.run import Run
from p2pgan.library.settings import Settings
from p2pgan.library.starting import new_config, run_lockstep, run_virtual
from p2pgan.library.tracking import Track, Tracking
from p2pgan.record.rundir import RunDirectory
from p2pgan.run._reading import has_own
from p2pgan.run.experiment import Experiment
from p2pgan.run.prepare import prepare_all, with_model
from p2pgan.run.results import saved
from p2pgan.sim.interrupt import deferred_sigterm


@with_settings
def simulate(
    recipe: PathLike | None = None,
    *,
    nodes: int | None = None,
    algorithm: AlgorithmLike | None = None,
    overlay: OverlayLike | None = None,
    data: Data | None = None,
    model: ModelLike | None = None,
    minutes: float | None = None,
    clock: Literal["lockstep", "virtual"] = "lockstep",
    out: PathLike | None = None,
    resume: PathLike | None = None,
    config: PathLike | None = None,
    progress: bool = True,
    track: Track = None,
    **settings: Unpack[Settings],
) -> Run:
    """Trains an overlay of nodes on this machine, as `p2pgan simulate` does.

    Ctrl-C, or a notebook's stop button, ends training after the current round. The run so far is
    saved and returned with a warning, and `run.interrupted` is true.

    >>> import p2pgan
    >>> run = p2pgan.simulate(nodes=3, overlay="ring", iterations=20, train={"ema": 0.9})
    >>> run.sample(4).shape
    torch.Size([4, 1, 8, 8])

    Args:
        recipe: the name or file of a recipe, whose settings the other arguments override.
        nodes: the number of nodes. By default that of `overlay` or `data`, or else 10.
        algorithm: a name such as `gossip`, the default, or `fl-gan`; or your own.
        overlay: a family such as `watts-strogatz:4,0.2`, a file, a networkx graph, or one for
            each round of a schedule.
        data: an array, a tensor, `(images, labels)`, a torch `Dataset`, a path, or a name such as
            `mnist`, which is cut into shards; or a list with the images of each node.
        model: a name, `(generator, discriminator)`, a `Model`, or a function that returns either.
            Left out: a built-in one that fits the images.
        minutes: the time to train for, instead of `iterations`; virtual time under that clock.
        clock: `lockstep`: all nodes step together. `virtual`: each at its own pace, with the
            machines, links and faults of `virtual={...}`.
        out: the run directory, new or empty. Left out: one that is removed when Python ends.
        resume: the directory of a simulation to resume with its stored settings. `iterations` is
            the new total; pass `data` in memory and your own code again.
        config: a TOML file of settings; arguments win over it.
        progress: whether to show progress on stderr or in a notebook.
        track: where to log while it runs: `tensorboard[:FOLDER]`, `wandb[:PROJECT]`,
            `mlflow[:EXPERIMENT]`, or a list of them.
        settings: any other key of the configuration, tables as dictionaries.
    Raises:
        P2PGanError: for settings that cannot be run, and files that cannot be read or written.
    """
    named = {"nodes": nodes, "algorithm": algorithm, "overlay": overlay, "model": model}
    given = read_arguments({**settings, **named, "data": data, "minutes": minutes}, config)
    target: Path | RunDirectory | None
    wanted: RunConfig | Experiment
    if resume is None:
        tracking = Tracking(track)
        wanted = given.sources.config(*recipe_layers(None if recipe is None else str(recipe)))
        wanted, minutes = without_minutes(wanted) if clock == "lockstep" else (wanted, None)
        wanted = new_config(wanted, given.sources, clock, warn)
        if given.images is not None:
            given.warn_of_fitting(with_model(wanted))
        path = target = temporary(wanted.algorithm) if out is None else absolute(out)
        if minutes:
            say = stderr_lines() if progress else only_warnings
            wanted = brief_in_time(wanted, minutes, flat(given.sources.given()), say)
        elif progress:
            wanted = brief(wanted, stderr_lines(), is_virtual=clock == "virtual")
        elif has_own(wanted) and wanted.virtual.train == "networks":
            wanted = prepare_all(wanted, data_dir(), only_warnings)
    else:
        check(not isinstance(resume, bool), "resume", "the directory of the run to resume", resume)
        path = absolute(resume)
        old = resumed(path, given.sources.given(), out=out, recipe=recipe, wanted_clock=clock)
        warn("; ".join(old.notes))
        tracking, wanted, clock = Tracking(track, resumed=path), old.config, old.clock
        target, minutes = None if old.is_over else old.directory, old.minutes
    with tracking, deferred_sigterm():
        if target is not None and clock == "virtual":
            run_virtual(wanted, target, tracking, progress)
        elif target is not None:
            run_lockstep(wanted, target, tracking, progress, watch=keeping_time(wanted, minutes))
    return with_warnings(Run(saved.Run.open(path), given.images))
