"""From settings and options to the plan of one daemon, with its images and run directory."""

import dataclasses
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import CODE_KEYS, LOCAL_KEYS, flat, keys_without_code, value_of
from p2pgan.daemon import directory as directories
from p2pgan.daemon import joining
from p2pgan.daemon.directory import find_run, join_directory, resumed_config
from p2pgan.daemon.joining import classes_of_neighbors, overlay_file
from p2pgan.daemon.network.keys import Keyring, folder_of
from p2pgan.daemon.startup import NodePlan, check_addresses
from p2pgan.data.benchmarks.read import MissingDataError
from p2pgan.data.datasets import DATASETS, FOLDER, kind_of
from p2pgan.data.images.cache import remember, remembered
from p2pgan.data.memory import is_held
from p2pgan.errors import ConfigError, DataError, unknown_name
from p2pgan.gan.models import model
from p2pgan.library.briefing import Forecast
from p2pgan.library.defaults import held_back, open_settings
from p2pgan.library.node_options import NodeOptions, Role
from p2pgan.library.paths import data_dir
from p2pgan.library.sources import Sources
from p2pgan.node import roles
from p2pgan.overlay.graph import composed
from p2pgan.record.rundir import RunDirectory
from p2pgan.run.defaults import with_settings
from p2pgan.run.experiment import Experiment
from p2pgan.run.images import Say, tell_of_shard
from p2pgan.run.prepare import prepare, with_model, with_worker
from p2pgan.text.escaping import shell_word
from p2pgan.types import COORDINATOR
from p2pgan.user_code import identity, is_own, one_line


def plan_node(
    sources: Sources, options: NodeOptions, member: str | None, say: Say
) -> tuple[NodePlan, Experiment]:
    """What a node is to run. Its run directory is there afterwards; nothing listens yet.

    Args:
        sources: of its settings.
        options: its id, addresses and directory.
        member: the address at which it joins a run; `None`: it is a node of the overlay.
        say: takes lines for the node's owner.
    Raises:
        P2PGanError: if it cannot run.
    """
    if options.run is not None and (options.run in ("", ".", "..") or {*"/\\"} & {*options.run}):
        hint = "`--out` takes the path of the run directory"
        raise ConfigError(expected="a name", got=f"`{options.run}`", at="--run", hint=hint)
    plan, experiment = (
        _plan(sources, options, say) if member is None else _joining(sources, member, options, say)
    )
    is_trained = plan.node in experiment.shards and not options.resume
    if is_trained and experiment.data_name not in DATASETS:
        for line in Forecast.of(experiment, is_one_node=True).lines():
            say(line)
    return plan, experiment


def _plan(sources: Sources, options: NodeOptions, say: Say) -> tuple[NodePlan, Experiment]:
    """Plans a node that the overlay lists."""
    config = options.local(sources.config())
    options = options.named(config)
    there = _run_there(sources, options) if options.resume else None
    if there is not None:
        options = options.resumed(there)
        config = options.local(directories.resumed_config(there, sources.given()))
        config = _with_known_data(config, there, options.id)
        options = options._replace(run=options.run or directories.name_of(there), out=there.path)
    data = config.data
    is_hub = COORDINATOR in (options.id, options.role)
    plain = with_model(config)
    best = open_settings(config, sources, "one node", say) if there is None else {}
    if "model" in best:
        say(f"`{best['model']}` fits these images; if other sites' differ, all name one `--model`")
    if there is None and (advice := held_back(config, sources, best)):
        say(advice)
    config = _with_agreed_classes(with_settings(config, best), options)
    if line := sources.unread(config, "daemons"):
        say(line)
    experiment = prepare(config, data_dir(), say, is_coordinator=is_hub, clock="daemons")
    roles.check_algorithm(experiment)
    if options.id is not None and options.id in experiment.shards:
        tell_of_shard(experiment.dataset, experiment.shards[options.id], say)
    overlay = roles.whole_overlay(experiment)
    if options.role is Role.coordinator and COORDINATOR not in experiment.system.hubs:
        raise ConfigError(
            expected="an algorithm with a coordinator, such as `fl-gan` or `md-gan`",
            got=f"`{experiment.algorithm.name}`",
            at="--algorithm, --role",
        )
    if options.resume and options.id not in overlay.nodes:
        _check_came_early(options)
    node = _node_id(options.id, options.role, overlay.nodes)
    _tell_left_out(experiment, node, say)
    check_addresses(experiment, overlay, node, options.address)
    name = options.run or _usual_name(experiment, plain, best)
    path = options.out or Path("runs") / name
    directory = directories.share_directory(experiment, path, name, node, resume=options.resume)
    if data is not None:
        _remember(directory.path, node, data, say)
    plan = NodePlan(
        config=experiment.config,
        node=node,
        run=name,
        directory=directory.path,
        data_dir=data_dir(),
        overlay_file=directory.overlay_json,
        address=options.address,
        advertised=options.advertised,
        is_insecure=options.insecure,
        environment=dict(sources.environment),
        resume=options.resume,
    )
    return plan, experiment


def _usual_name(experiment: Experiment, plain: RunConfig, best: Collection[str]) -> str:
    """A run name from the user's settings alone, so that nodes with different defaults agree."""
    values = {key: value_of(plain, key) for key in best}
    if "model" in best:
        values["batch_size"] = plain.batch_size or model(plain.model or "").batch_size
    config = with_settings(experiment.config, values)
    return directories.run_name(dataclasses.replace(experiment, config=config))


def _run_there(sources: Sources, options: NodeOptions) -> RunDirectory | None:
    """The run that a node goes on with; `None`: only a name made of its settings can tell.

    Raises:
        RecordError: if several runs could be meant.
    """
    if options.out is not None or options.run is not None:
        directory = RunDirectory(options.out or Path("runs") / str(options.run))
        return directory if directory.run_toml.is_file() else None
    return find_run(Path("runs"), options.id, sources.given())


def _remember(run: Path, node: str, data: str, say: Say) -> None:
    """Takes note of where the images lie; a disk that refuses is no reason to stop."""
    if is_held(data):
        return
    try:
        remember(run, node, data)
    except DataError as error:
        say(f"`--resume`, `score` and `export` will need `--data`: {error}")


def _with_known_data(config: RunConfig, directory: RunDirectory, node: str | None) -> RunConfig:
    """The configuration with the place of the node's own images, if this machine knows it."""
    if config.data is None and config.dataset == "own" and node is not None:
        return replace(config, data=remembered(directory.path, node))
    return config


def _with_agreed_classes(config: RunConfig, options: NodeOptions) -> RunConfig:
    """The configuration with a running neighbor's classes, if it names none."""
    if config.data is None or config.classes or options.id is None:
        return config
    if not with_model(config).uses_labels:
        return config
    keys = _keys_to_join(config, options)
    return replace(config, classes=classes_of_neighbors(config.overlay, options.id, keys))


def _tell_left_out(experiment: Experiment, node: str, say: Say) -> None:
    """Warns if a node trains on a shard of what may be its own folder."""
    shard, images = len(experiment.shards.get(node, ())), len(experiment.dataset.images)
    if experiment.dataset.name == "folder" and 0 < shard < images:
        say(
            f"warning: trains on {shard:,} of the folder's {images:,} images, the shard of node "
            f"`{node}`: the folder is taken to be the same on all machines. For images that only "
            "this one has, name it with `--data`"
        )


def _check_came_early(options: NodeOptions) -> None:
    """Refuses to resume a late joiner without `--join`.

    Raises:
        ConfigError: if the node has come so.
    """
    if options.id is None or options.out is None:
        return
    if overlay_file(RunDirectory(options.out), options.id).is_file():
        raise ConfigError(
            expected="a node of the run's first overlay",
            got=f"`{options.id}`, which came later",
            at="--id",
            hint="add `--join ADDRESS` of any member",
        )


def _joining(
    sources: Sources, member: str, options: NodeOptions, say: Say
) -> tuple[NodePlan, Experiment]:
    """Plans a node that joins a run under way."""
    if options.role is not Role.auto or options.run is not None:
        raise ConfigError(
            expected="a member's address alone",
            got="`--run` or `--role` beside it",
            at="--join",
            hint="the member says what run it is",
        )
    if options.address is None:
        options = options._replace(address=joining.place_beside(member))
    _warn_of_own_settings(sources.given(), say)
    options = options.named(sources.config())
    charter = joining.ask(member, keys=_keys_to_join(sources.config(), options))
    directory = joining.own_folder(options.out, charter)
    common = joining.settings_of(charter)
    _check_same_code(flat(sources.given()), flat(common))
    layers = [(common, f"the run at {member}")]
    if options.resume:
        options = options.resumed(directory)
        if own := joining.own_settings(directory):
            resumed_config(directory, {"site": sources.given().get("site", {})})  # or refused
            layers.append((own, str(directory.run_toml)))
    new = joining.newcomer(charter, options.id)
    config = options.local(sources.config(*layers))
    config = _with_known_data(config, directory, new.node)
    if line := sources.unread(config, "daemons"):
        say(line)
    try:
        experiment = prepare(joining.settle(config, directory, new, member), data_dir(), say)
    except MissingDataError as error:
        if kind_of(config.dataset) != FOLDER or "dataset" in sources.given():
            raise
        hint = "that is the member's folder: name yours with `--dataset folder:PATH`"
        raise error.changed(hint=hint) from None
    if new.is_worker:
        experiment = with_worker(experiment, new.node, new.since)
    join_directory(experiment, directory, charter.run, new.node, resume=options.resume)
    if config.data is not None:
        _remember(directory.path, new.node, config.data, say)
    plan = NodePlan(
        config=experiment.config,
        node=new.node,
        run=charter.run,
        directory=directory.path,
        data_dir=data_dir(),
        overlay_file=Path(experiment.config.overlay),
        address=options.address,
        advertised=options.advertised,
        newcomer=new,
        contact=member,
        is_insecure=options.insecure,
        environment=dict(sources.environment),
        resume=options.resume,
    )
    return plan, experiment


def _keys_to_join(config: RunConfig, options: NodeOptions) -> Keyring | None:
    """What a newcomer shows to a member, if it has keys; its run directory may not be there yet.

    Raises:
        ConfigError: if there are keys, and none is its own.
    """
    if options.out is None and config.keys == "auto":
        return None
    folder = folder_of(config.keys, RunDirectory(options.out or Path()).keys)
    if folder is None:
        return None
    if options.id is None:
        raise ConfigError(
            expected="the id of the newcomer, or a folder with its key pair alone",
            got="neither",
            at=f"--id, --keys {folder}",
            hint=f"`p2pgan keys new --out {shell_word(folder)}` makes one",
        )
    return Keyring(folder, options.id)


def _warn_of_own_settings(given: Mapping[str, Any], say: Say) -> None:
    """Warns if a newcomer overrides settings of the run."""
    local = {*LOCAL_KEYS, "dataset"}
    if own := keys_without_code({key: value for key, value in given.items() if key not in local}):
        names = ", ".join(f"`{key}`" for key in sorted(own))
        say(f"warning: --join takes settings from the run, but not {names}: yours")


def _check_same_code(given: Mapping[str, Any], common: Mapping[str, Any]) -> None:
    """Refuses code that members would refuse; both settings are flat."""
    for key in sorted(given.keys() & CODE_KEYS):
        ours, theirs = str(given[key]), str(common.get(key))
        if (is_own(ours) or is_own(theirs)) and identity(ours) != identity(theirs):
            raise ConfigError(
                expected=f"the run's `{one_line(theirs)}`",
                got=f"`{ours}`, which is other code",
                at=f"--join, {key}",
                hint="members would refuse it; ask one of them for the file",
            )


def _node_id(id: str | None, role: Role, nodes: Sequence[str]) -> str:
    """The node that is meant.

    Raises:
        ConfigError: if there is no such node, or it has another role.
    """
    named = id or (COORDINATOR if role is Role.coordinator else "")
    if not named:
        raise ConfigError(
            expected="the id of a node",
            got="none",
            at="--id",
            hint="`--role coordinator` needs none, nor does `--keys` with a single key pair in it",
        )
    named = named if named in nodes else composed(named)
    if named not in nodes:
        raise unknown_name(ConfigError, "a node of the overlay", named, nodes, "--id")
    is_hub = named == COORDINATOR
    if role is not Role.auto and is_hub != (role is Role.coordinator):
        raise ConfigError(
            expected=f"a node that is a {role.value}", got=f"`{named}`", at="--id, --role"
        )
    return named
