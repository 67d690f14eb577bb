"""`p2pgan node start`: one daemon in the foreground."""

import os
from collections.abc import Mapping, Sequence
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, NamedTuple

import typer

from p2pgan.cli.options import Sources, with_sources
from p2pgan.cli.terminal import ended_by_interrupt
from p2pgan.errors import ConfigError, DataError, unknown_name

if TYPE_CHECKING:
    from p2pgan.config.run import RunConfig
    from p2pgan.daemon.network.keys import Keyring
    from p2pgan.daemon.process import NodePlan
    from p2pgan.record.rundir import RunDirectory
    from p2pgan.run.experiment import Experiment


class Role(StrEnum):
    """What a node is in a run."""

    auto = "auto"
    coordinator = "coordinator"
    worker = "worker"


HttpOption = Annotated[
    str | None,
    typer.Option(
        metavar="[HOST:]PORT",
        help="Answer /healthz, /readyz and /metrics there.  [daemon.http: nowhere]",
    ),
]


AddressOption = Annotated[
    str | None,
    typer.Option(help="Where to listen, such as tcp://0.0.0.0:5550.  [the overlay's]"),
]


@with_sources()
def start(
    sources: Sources,
    *,
    id: Annotated[
        str | None,
        typer.Option("--id", help="Which node of the overlay this is.  [coordinator]"),
    ] = None,
    role: Annotated[
        Role,
        typer.Option(help="coordinator, worker (any other node), or auto: what the id says."),
    ] = Role.auto,
    data: Annotated[
        str | None,
        typer.Option(
            metavar="PATH",
            help="This node's own images: a folder, whose subfolders are classes, an .npz or .npy "
            "file, or the files of a known data set. They and their names stay here.",
        ),
    ] = None,
    http: HttpOption = None,
    address: AddressOption = None,
    advertise: Annotated[
        str | None,
        typer.Option(help="Where others reach it, if not there, such as tcp://10.0.0.3:5550."),
    ] = None,
    join: Annotated[
        str | None,
        typer.Option(
            help="Come to a run that is under way: the address of a member, or of its coordinator."
        ),
    ] = None,
    run: Annotated[
        str | None, typer.Option(help="Name of the run.  [made of settings and overlay]")
    ] = None,
    out: Annotated[
        Path | None, typer.Option(help="Run directory; nodes of one run can share it.  [runs/RUN]")
    ] = None,
    resume: Annotated[
        bool,
        typer.Option(
            "--resume",
            help="Go on after an earlier start: in its log, and from its checkpoint.",
        ),
    ] = False,
    insecure: Annotated[
        bool,
        typer.Option(
            "--insecure", help="Listen without --keys even where other machines can call it."
        ),
    ] = False,
) -> None:
    """Run one daemon in the foreground until it is done; Ctrl-C stops it in good order, a second
    one at once.

    With --join, settings come from the run, and weights from a neighbor. With --keys, a folder with
    one key pair says which node this is. With --resume, settings are those of the run.

    Example: p2pgan node start --overlay three.json --keys keys --data ./scans

    Example: p2pgan node start --join tcp://10.0.0.3:5550 --keys keys --data ./scans
    """
    wish = Wish(id, role, address, advertise, run, out, resume, http, insecure, data)
    with ended_by_interrupt():  # until the node's loop takes over
        _check_places(address, advertise, join)
        plan, experiment = _plan(sources, wish) if join is None else _joining(sources, join, wish)
        from p2pgan.daemon import process

        status = process.run_node(plan, lambda line: typer.echo(line, err=True), experiment)
    process.leave_process(status)


class Wish(NamedTuple):
    """What the command line says of a node that starts."""

    id: str | None
    role: Role
    address: str | None
    advertised: str | None
    run: str | None
    out: Path | None
    resume: bool
    http: str | None
    insecure: bool
    data: str | None = None

    def named(self, config: "RunConfig") -> "Wish":
        """The same, with the id that the key says, if nobody has said one."""
        from p2pgan.daemon.network.keys import only_owner

        if self.id is not None or self.role is Role.coordinator or config.keys in ("auto", "none"):
            return self
        return self._replace(id=only_owner(Path(config.keys)))

    def resumed(self, directory: "RunDirectory") -> "Wish":
        """The same, with the id of the only node that has a log there, if nobody has said one."""
        logs = [log for log in directory.event_files() if log != directory.events]
        if self.id is not None or len(logs) != 1:
            return self
        return self._replace(id=logs[0].parent.name)

    def local(self, config: "RunConfig") -> "RunConfig":
        """The configuration with what this node has for itself."""
        from msgspec.structs import replace

        if self.data is not None:
            config = replace(config, data=self.data)
        if self.http is None:
            return config
        return replace(config, daemon=replace(config.daemon, http=self.http))


def _check_places(address: str | None, advertised: str | None, member: str | None) -> None:
    """Nothing has been made or bound yet if one of the addresses is none.

    Raises:
        OverlayError: naming its option.
    """
    from p2pgan.overlay.addresses import check_address, check_place

    if address is not None:
        check_place(address, "--address")
    for other, option in ((advertised, "--advertise"), (member, "--join")):
        if other is not None:
            check_address(other, option)


def _say(line: str) -> None:
    """For whoever has started the node; to systemd, each line is a sign of life."""
    from p2pgan.daemon.watchers import Notifier

    typer.echo(line, err=True)
    Notifier(os.environ).starting()


def _plan(sources: Sources, wish: Wish) -> "tuple[NodePlan, Experiment]":
    """A node of the overlay."""
    from p2pgan.cli.options import data_dir
    from p2pgan.daemon import directory as directories
    from p2pgan.daemon import process
    from p2pgan.node import roles
    from p2pgan.run.prepare import prepare
    from p2pgan.types import COORDINATOR

    config = wish.local(sources.config())
    wish = wish.named(config)
    there = _run_there(sources, wish) if wish.resume else None
    if there is not None:
        wish = wish.resumed(there)
        config = wish.local(directories.resumed_config(there, sources.given()))
        config = _with_known_data(config, there, wish.id)
        wish = wish._replace(run=wish.run or directories.name_of(there), out=there.path)
    data = config.data
    is_hub = COORDINATOR in (wish.id, wish.role)
    config = _with_agreed_classes(config, wish)
    experiment = prepare(config, data_dir(), _say, is_coordinator=is_hub)
    roles.check_algorithm(experiment)
    overlay = roles.whole_overlay(experiment)
    if wish.role is Role.coordinator and not experiment.algorithm.has_coordinator:
        raise ConfigError(
            expected="an algorithm with a coordinator, `fl-gan` or `md-gan`",
            got=f"`{experiment.algorithm.name}`",
            at="--algorithm, --role",
        )
    if wish.resume and wish.id not in overlay.nodes:
        _check_came_early(wish)
    node = _node_id(wish.id, wish.role, overlay.nodes)
    _tell_left_out(experiment, node)
    process.check_addresses(experiment, overlay, node, wish.address)
    name = wish.run or directories.run_name(experiment)
    path = wish.out or Path("runs") / name
    directory = directories.share_directory(experiment, path, name, node, resume=wish.resume)
    if data is not None:
        _remember(directory.path, node, data)
    plan = process.NodePlan(
        config=experiment.config,
        node=node,
        run=name,
        directory=directory.path,
        data_dir=data_dir(),
        overlay_file=directory.overlay_json,
        address=wish.address,
        advertised=wish.advertised,
        is_insecure=wish.insecure,
        environment=dict(os.environ),
        resume=wish.resume,
    )
    return plan, experiment


def _run_there(sources: Sources, wish: Wish) -> "RunDirectory | None":
    """The run that a node goes on with; `None`: only a name made of its settings can tell.

    Raises:
        RecordError: if several runs could be meant.
    """
    from p2pgan.daemon.directory import find_run
    from p2pgan.record.rundir import RunDirectory

    if wish.out is not None or wish.run is not None:
        directory = RunDirectory(wish.out or Path("runs") / str(wish.run))
        return directory if directory.run_toml.is_file() else None
    return find_run(Path("runs"), wish.id, sources.given())


def _remember(run: Path, node: str, data: str) -> None:
    """Takes note of where the images lie; a disk that refuses is no reason to stop."""
    from p2pgan.data.private_store import remember

    try:
        remember(run, node, data)
    except DataError as error:
        _say(f"`--resume`, `score` and `export` will need `--data`: {error}")


def _with_known_data(
    config: "RunConfig", directory: "RunDirectory", node: str | None
) -> "RunConfig":
    """The configuration with the place of the node's own images, if this machine knows it."""
    from msgspec.structs import replace

    from p2pgan.data.private_store import remembered

    if config.data is None and config.dataset == "own" and node is not None:
        return replace(config, data=remembered(directory.path, node))
    return config


def _with_agreed_classes(config: "RunConfig", wish: Wish) -> "RunConfig":
    """The configuration with the classes of the run, if a neighbor that is up knows them and nobody
    else has said."""
    from msgspec.structs import replace

    if config.data is None or config.classes or not config.train.conditional or wish.id is None:
        return config
    from p2pgan.daemon.joining import classes_of_neighbors

    keys = _keys_to_join(config, wish)
    return replace(config, classes=classes_of_neighbors(config.overlay, wish.id, keys))


def _tell_left_out(experiment: "Experiment", node: str) -> None:
    """A folder of one's own is not meant to be cut into shards for others."""
    shard, images = len(experiment.shards.get(node, ())), len(experiment.dataset.images)
    if experiment.dataset.name == "folder" and 0 < shard < images:
        _say(
            f"warning: trains on {shard:,} of the folder's {images:,} images, the shard of node "
            f"`{node}`: the folder is taken to be the same on all machines. For images that only "
            "this one has, name it with `--data`"
        )


def _check_came_early(wish: Wish) -> None:
    """Who came to a run that was under way goes on in the same way.

    Raises:
        ConfigError: if the node has come so.
    """
    from p2pgan.daemon.joining import overlay_file
    from p2pgan.record.rundir import RunDirectory

    if wish.id is None or wish.out is None:
        return
    if overlay_file(RunDirectory(wish.out), wish.id).is_file():
        raise ConfigError(
            expected="a node of the run's first overlay",
            got=f"`{wish.id}`, which came later",
            at="--id",
            hint="add `--join ADDRESS` of any member",
        )


def _joining(sources: Sources, member: str, wish: Wish) -> "tuple[NodePlan, Experiment]":
    """A node that comes to a run that is under way."""
    from p2pgan.cli.options import data_dir
    from p2pgan.daemon import joining, process
    from p2pgan.daemon.directory import join_directory, resumed_config
    from p2pgan.run.prepare import prepare, with_worker

    if wish.role is not Role.auto or wish.run is not None:
        raise ConfigError(
            expected="a member's address alone",
            got="`--run` or `--role` beside it",
            at="--join",
            hint="the member says what run it is",
        )
    if wish.address is None:
        wish = wish._replace(address=joining.place_beside(member))
    _warn_of_own_settings(sources.given())
    wish = wish.named(sources.config())
    charter = joining.ask(member, keys=_keys_to_join(sources.config(), wish))
    directory = joining.own_folder(wish.out, charter)
    layers = [(joining.settings_of(charter), f"the run at {member}")]
    if wish.resume:
        wish = wish.resumed(directory)
        if own := joining.own_settings(directory):
            resumed_config(directory, {"site": sources.given().get("site", {})})  # or refused
            layers.append((own, str(directory.run_toml)))
    new = joining.newcomer(charter, wish.id)
    config = wish.local(sources.config(*layers))
    config = _with_known_data(config, directory, new.node)
    experiment = prepare(joining.settle(config, directory, new, member), data_dir(), _say)
    if new.is_worker:
        experiment = with_worker(experiment, new.node, new.since)
    join_directory(experiment, directory, charter.run, new.node, resume=wish.resume)
    if config.data is not None:
        _remember(directory.path, new.node, config.data)
    plan = process.NodePlan(
        config=experiment.config,
        node=new.node,
        run=charter.run,
        directory=directory.path,
        data_dir=data_dir(),
        overlay_file=Path(experiment.config.overlay),
        address=wish.address,
        advertised=wish.advertised,
        newcomer=new,
        is_insecure=wish.insecure,
        environment=dict(os.environ),
        resume=wish.resume,
    )
    return plan, experiment


def _keys_to_join(config: "RunConfig", wish: Wish) -> "Keyring | None":
    """What a newcomer shows to a member, if it has keys; its run directory may not be there yet.

    Raises:
        ConfigError: if there are keys, and none is its own.
    """
    from p2pgan.daemon.network.keys import Keyring, folder_of
    from p2pgan.record.rundir import RunDirectory

    if wish.out is None and config.keys == "auto":
        return None
    folder = folder_of(config.keys, RunDirectory(wish.out or Path()).keys)
    if folder is None:
        return None
    if wish.id is None:
        raise ConfigError(
            expected="the id of the newcomer, or a folder with its key pair alone",
            got="neither",
            at=f"--id, --keys {folder}",
            hint=f"`p2pgan keys new --out {folder}` makes one",
        )
    return Keyring(folder, wish.id)


def _warn_of_own_settings(given: Mapping[str, Any]) -> None:
    """A newcomer may have settings of the run otherwise, and hardly ever should."""
    from p2pgan.config.toml import LOCAL_KEYS, flat

    local = {*LOCAL_KEYS, "dataset"}
    own = sorted(flat({key: value for key, value in given.items() if key not in local}))
    if own:
        names = ", ".join(f"`{key}`" for key in own)
        typer.echo(f"warning: --join takes settings from the run, but not {names}: yours", err=True)


def _node_id(id: str | None, role: Role, nodes: Sequence[str]) -> str:
    """The node that is meant.

    Raises:
        ConfigError: if there is no such node, or it has another role.
    """
    from p2pgan.types import COORDINATOR

    named = id or (COORDINATOR if role is Role.coordinator else "")
    if not named:
        raise ConfigError(
            expected="the id of a node",
            got="none",
            at="--id",
            hint="`--role coordinator` needs none, nor does `--keys` with a single key pair in it",
        )
    if named not in nodes:
        raise unknown_name(ConfigError, "a node of the overlay", named, nodes, "--id")
    is_hub = named == COORDINATOR
    if role is not Role.auto and is_hub != (role is Role.coordinator):
        raise ConfigError(
            expected=f"a node that is a {role.value}", got=f"`{named}`", at="--id, --role"
        )
    return named
