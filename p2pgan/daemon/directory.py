"""A daemon's run directory: naming, creating, locking and resuming it, and its local settings.

Nodes may share a run directory, whose `run.toml` has the settings of the first. Each node therefore
stores in its own folder where it differs from that file.
"""

import hashlib
import os
import secrets
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import asdict, replace

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import (
    LOCAL_KEYS,
    RUN_TABLE,
    all_settings,
    common_settings,
    config_from,
    flat,
    merge,
    nested,
    read_settings,
    read_tables,
    to_toml,
)
from p2pgan.errors import CheckpointError, ConfigError, RecordError
from p2pgan.files import entries_of, write_atomic
from p2pgan.gan.checkpoint import save
from p2pgan.gan.models import as_stored
from p2pgan.mixing.algorithms import algorithm
from p2pgan.node.roles import whole_overlay
from p2pgan.overlay import files as overlay_files
from p2pgan.overlay.graph import Overlay
from p2pgan.plan.extending import extend_daemons, extended, stored_config
from p2pgan.plan.findings import has_verdicts, inherit
from p2pgan.plan.inheritance import START_ITERATIONS, header_of_start
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.start import commit, keep_private, start_of, versions
from p2pgan.record.parts import is_there
from p2pgan.record.reader import skimmed
from p2pgan.record.rundir import EARLIER, RunDirectory, withdrawn, write_text_atomic
from p2pgan.record.schema import NodeStarted
from p2pgan.results.saved import Run
from p2pgan.stored.settings import FORMAT
from p2pgan.stored.verdicts import HAS_VERDICTS
from p2pgan.system.locks import alone_in
from p2pgan.text.notes import Say

_OWN: Final = {*LOCAL_KEYS, "dataset", "batch_size", "train.precision"}
_KEPT: Final = _OWN - {"overlay", "start_from", "data"}
"""The directory has copies of the overlay and the start, and the path of own images is private."""


class Local(msgspec.Struct, frozen=True):
    """What a node was last started with."""

    settings: dict[str, Any] = {}
    """The values that differ from those in `run.toml`, by dotted key."""
    address: str | None = None
    advertised: str | None = None
    old_keys: dict[str, int] = {}
    """When each key file that admits nobody to this run was written, by its node."""
    start_choice: str = ""
    """A digest of what `--from` has named, if it was given."""


def local_of(directory: RunDirectory, node: str | None) -> Local | None:
    """Returns what a node has stored, if anything. Raises `RecordError` if that is damaged."""
    if not node or not (path := _path(directory, node)).is_file():
        return None
    try:
        return msgspec.json.decode(path.read_bytes(), type=Local)
    except (OSError, ValueError) as error:
        raise RecordError(
            message=f"cannot read the node's own settings: {error}",
            at=str(path),
            hint="delete this file, and give the node's options again",
        ) from None


def node_settings(directory: RunDirectory, node: str | None) -> dict[str, Any]:
    """Returns the tables of `run.toml`, with the node's own values in their places."""
    local = local_of(directory, node) or Local()
    own = (nested(key, value) for key, value in local.settings.items())
    return merge(read_settings(directory.run_toml), *own)


def unshared(config: RunConfig, directory: RunDirectory) -> dict[str, Any]:
    """Returns the local settings in which `config` differs from the directory's `run.toml`."""
    shared = flat(all_settings(stored_config(directory)))
    return {
        key: value
        for key, value in flat(all_settings(config)).items()
        if _KEPT & {key, key.partition(".")[0]} and value != shared[key]
    }


def keep_local(directory: RunDirectory, node: str, local: Local, say: Say) -> None:
    """Stores what a node has started with. A failed write only causes a warning."""
    try:
        write_text_atomic(_path(directory, node), msgspec.json.encode(local).decode())
    except (OSError, RecordError) as error:
        say(f"warning: `--resume` will need this node's options again: {error}")


def _path(directory: RunDirectory, node: str) -> Path:
    return directory.node_events(node).with_name("local.json")


@contextmanager
def node_lock(directory: RunDirectory, node: str) -> Iterator[None]:
    """Locks a node's folder, so that two processes cannot write to the same log and checkpoints.

    The kernel releases the lock when the process dies, but not while it is frozen. A file system
    without locks is not protected.

    Raises:
        RecordError: if another process holds the lock.
    """
    folder = directory.node_events(node).parent

    def refusal() -> RecordError:
        pid = _latest_pid(directory, node)
        return RecordError(
            message=f"node `{node}` is already running"
            + ("" if pid is None else f" as process {pid}"),
            at=str(folder),
            hint="stop that process first; in a shared folder, it may be on another host; "
            "if it is frozen, end it with `kill -9 PID` or the Task Manager",
        )

    with suppress(OSError):  # the next write reports the problem
        folder.mkdir(parents=True, exist_ok=True)
    with alone_in(folder, refusal):
        yield


def _latest_pid(directory: RunDirectory, node: str) -> int | None:
    """Returns the id of the node's most recent process according to its log, or `None`."""
    pid = None
    with suppress(RecordError):
        for record in skimmed([directory.node_events(node)]):
            if isinstance(record.body, NodeStarted):
                pid = record.body.pid
    return pid


TOLD_KEYS: Final = 3
"""Maximum number of differing settings that an error message lists."""


def run_name(plan: LoadedPlan) -> str:
    """Returns the default name of a run; equal settings and overlays give equal names."""
    config, overlay = plan.config, plan.overlay
    edges = sorted(map(sorted, overlay.graph.edges))
    settings = common_settings(config)
    settings.pop("classes", None)  # a class mismatch gets its own error, not a new run name
    for key in config.daemon.may_differ:
        table, _, name = key.partition(".")
        within = settings.get(table) if name else settings
        if isinstance(within, dict):
            within.pop(name or table, None)
    common = repr((settings, overlay.nodes, edges))
    digest = hashlib.blake2b(common.encode(), digest_size=4).hexdigest()
    dataset = plan.data_name
    return f"{config.algorithm}-{dataset}-n{config.nodes}-s{config.seed}-{digest}"


def share_directory(
    plan: LoadedPlan, path: Path, run: str, node: str, *, resume: bool = False
) -> RunDirectory:
    """Creates or reuses the run directory for a node that the user starts by hand.

    Several nodes of the same run may share one directory; the first of them creates it.

    Args:
        run: the name of the run.
        resume: whether the node has run before and continues its existing log.

    Raises:
        RecordError: if the directory holds another run, if a resuming node has no log in it, or if
            a new node already has one.
        CheckpointError: if the stored run uses other user-defined networks.
    """
    directory = RunDirectory.open(path) if resume else RunDirectory(path)
    start = start_of(plan)
    if not directory.run_toml.is_file():
        _make_shared(plan, directory, run)
    if resume:
        _check_same_overlay(whole_overlay(plan), directory)
    if resume and name_of(directory) == run and is_there(directory.node_events(node)):
        extend_daemons(plan, directory, node)
    _check_same_keys(whole_overlay(plan), directory)
    _check_same_run(plan.config, directory, run)
    _check_log(directory, node, resume=resume and not has_only_begun(directory, node))
    is_first = not (directory.start.is_file() or directory.event_files())
    if start is not None and is_first and not plan.config.start_fingerprint:
        save(directory.start, start, plan.model)
    if not resume:
        inherit(plan.config, directory)
    _keep_start(plan.config, directory)
    _follow_addresses(whole_overlay(plan), directory)
    return directory


def _keep_start(config: RunConfig, directory: RunDirectory) -> None:
    """Stores an agreed start as it is, so that a resumed node can still hand it to a late one."""
    if config.start_fingerprint and config.start_from and not directory.start.is_file():
        write_atomic(directory.start, Path(config.start_from).read_bytes(), CheckpointError)


def _check_same_overlay(given: Overlay, directory: RunDirectory) -> None:
    """Raises `ConfigError` if an overlay differs from the run's in more than its addresses."""
    stored = overlay_files.read(directory.overlay_json)
    keys = {node: key for node, key in given.public_keys.items() if key}
    if given.adjacency != stored.adjacency or not keys.items() <= stored.public_keys.items():
        raise ConfigError(
            message="cannot change the nodes, edges or keys of the overlay when resuming",
            at=f"--resume {directory}",
            hint="leave `--overlay` out, or change only its addresses; a further node can `--join`",
        )


def _check_same_keys(given: Overlay, directory: RunDirectory) -> None:
    """Raises `RecordError` if the directory's overlay, which a node trusts, has a replaced key."""
    stored = overlay_files.read(directory.overlay_json).public_keys
    for node, key in given.public_keys.items():
        if key and stored.get(node) and stored[node] != key:
            raise RecordError(
                message=f"the directory holds a run in which `{node}` has another key",
                at=str(directory.overlay_json),
                hint="choose another directory with `--out`",
            )


def _follow_addresses(given: Overlay, directory: RunDirectory) -> None:
    """Updates the node addresses in the run directory's overlay file to those in `given`."""
    stored = overlay_files.read(directory.overlay_json)
    listed = {node: given.address(node) for node in {*given.nodes} & {*stored.nodes}}
    moved = {node: at for node, at in listed.items() if at and at != stored.address(node)}
    if moved:
        overlay_files.write(stored.with_addresses(moved), directory.overlay_json)


def join_directory(
    plan: LoadedPlan, directory: RunDirectory, run: str, node: str, *, resume: bool
) -> RunDirectory:
    """Creates or reuses the run directory for a node that joins a run in progress.

    Raises:
        RecordError: if the directory holds another run, if a resuming node has no log in it, or if
            a new node already has one.
    """
    if resume:
        RunDirectory.open(directory.path)
    elif not directory.run_toml.is_file():
        _write_run_toml(plan.config, directory, run)
    if (name := name_of(directory)) != run:
        raise RecordError(
            message=f"the directory belongs to run `{name}`, not to run `{run}`",
            at=str(directory.run_toml),
            hint="choose another directory with `--out`",
        )
    _check_log(directory, node, resume=resume)
    keep_private(plan.config, directory)
    if resume:
        extend_daemons(plan, directory, node)
    return directory


def _check_log(directory: RunDirectory, node: str, *, resume: bool) -> None:
    """Raises `RecordError` if a resuming node has no log, or a new node already has one."""
    log = directory.node_events(node)
    if resume and not is_there(log):
        raise RecordError(
            message=f"cannot resume node `{node}`: the run directory holds no log of it",
            at=str(log),
            hint="start it without `--resume`, or name its run directory with `--out`",
        )
    if is_there(log) and not resume:
        raise RecordError(
            message=f"the run directory already holds a log of node `{node}` from an earlier run",
            at=str(log),
            hint="continue that run with `--resume`, or choose another directory with `--out`",
        )


def has_only_begun(directory: RunDirectory, node: str) -> bool:
    """Returns whether a node was killed before its first record, so that resuming starts it."""
    log = directory.node_events(node)
    has_come = log.parent.is_dir() or (directory.run_toml.is_file() and not directory.event_files())
    return has_come and not is_there(log) and not any(log.parent.glob("*.safetensors"))


def claim(directory: RunDirectory) -> None:
    """Makes an empty folder, unless a node has made a run directory there or is making one.

    Raises:
        RecordError: if the folder holds anything else, or cannot be made.
    """
    try:
        RunDirectory.create(directory.path, name=directory.path.name)
    except RecordError:
        # The looks follow the order of the making, which another node may finish between them.
        if _holds_only_beginnings(directory) or directory.run_toml.is_file():
            return
        if not (directory.path / EARLIER).is_dir():
            raise


def _is_half_made(directory: RunDirectory) -> bool:
    """Returns whether a node was killed while it made the directory, or is making it right now."""
    return _holds_only_beginnings(directory) and bool(entries_of(directory.path))


def _holds_only_beginnings(directory: RunDirectory) -> bool:
    first = directory.overlay_json.name
    try:
        names = {path.name for path in entries_of(directory.path)}
    except OSError:
        return False
    return all(name == first or name.endswith(".part") for name in names)


def _make_shared(plan: LoadedPlan, directory: RunDirectory, run: str) -> None:
    """Creates the run directory, tolerating another node that creates it at the same time."""
    claim(directory)
    keep_private(plan.config, directory)
    overlay_files.write(whole_overlay(plan), directory.overlay_json)
    if not directory.run_toml.is_file():
        _write_run_toml(plan.config, directory, run)


def _write_run_toml(config: RunConfig, directory: RunDirectory, run: str) -> None:
    """Creates `run.toml`. Of nodes that do so at once the first wins, since each relies on it."""
    about: dict[str, object] = {
        "name": run,
        "format": FORMAT,
        "versions": versions(),
        "commit": commit() or "",
    }
    if has_verdicts(config):
        about[HAS_VERDICTS] = True
    if config.start_fingerprint and (start := header_of_start(config)):
        about[START_ITERATIONS] = start.iterations  # the next edition deletes the file
        config = replace(config, start_from=str(directory.start))
    text = to_toml(config, **{RUN_TABLE: about})
    draft = directory.path / f"run.toml.{secrets.token_hex(4)}.part"
    write_text_atomic(draft, text)
    try:
        os.link(draft, directory.run_toml)
    except OSError:
        if not directory.run_toml.is_file():  # a file system without hard links
            write_text_atomic(directory.run_toml, text)
    finally:
        draft.unlink(missing_ok=True)


def _check_same_run(config: RunConfig, directory: RunDirectory, run: str) -> None:
    at = str(directory.run_toml)
    there = config_from(read_settings(directory.run_toml), at=at)
    name = name_of(directory)
    ours, theirs = flat(common_settings(config)), flat(common_settings(there))
    compared = {*ours, *theirs}
    if name == run and not algorithm(config.algorithm).has_coordinator:
        compared.discard("batch_size")  # a peer with a GPU has another one by default
    unlike = sorted(key for key in compared if ours.get(key) != theirs.get(key))
    if name == run and not unlike:
        if config.model != there.model:
            # Raises if the user-defined networks differ from the run's.
            Run.open(directory.path, config.model)
        return
    raise RecordError(
        message=f"the directory holds run `{name}`{_listed(unlike, theirs)}, but this is run "
        f"`{run}`{_listed(unlike, ours)}",
        at=at,
        hint="choose another directory with `--out`, or use the same settings, overlay and `--run`",
    )


def _listed(keys: Sequence[str], settings: Mapping[str, object]) -> str:
    """Returns the first few settings as " with `key = value`, ...", for an error message."""
    shown = [f"`{key} = {settings.get(key)}`" for key in keys[:TOLD_KEYS]]
    more = len(keys) - len(shown)
    return f" with {', '.join(shown)}{f' and {more} more' if more else ''}" if shown else ""


def find_run(runs: Path, node: str | None, given: Mapping[str, Any]) -> RunDirectory | None:
    """Returns the run directory under `runs` that a node can resume, or `None` if there is none.

    A directory matches if it holds a log of the node and its settings agree with `given`.

    Args:
        node: the node's id; `None` matches any run with exactly one log.
        given: the settings that the user specified.
    """
    paths = sorted(runs.iterdir()) if runs.is_dir() else []
    matches = [
        RunDirectory(path)
        for path in paths
        if _was_started(RunDirectory(path), node) and _agrees_with(RunDirectory(path), given)
    ]
    same_length = [
        one for one in matches if _length(stored_config(one)) == _length(resumed_config(one, given))
    ]
    # Extend a shorter run only if no run has the requested length.
    matches = same_length or matches
    if len(matches) > 1:
        raise RecordError(
            message="several runs could be resumed: "
            + ", ".join(f"`{directory.path}`" for directory in matches),
            at=str(runs),
            hint="choose one with `--out`",
        )
    return matches[0] if matches else None


def is_unstored(runs: Path, out: Path | None) -> bool:
    """Returns whether a node was killed before it had written `run.toml`, in `out` or in `runs`."""
    paths = [out] if out else runs.glob("*/")
    return any(_is_half_made(RunDirectory(path)) for path in paths)


def _length(config: RunConfig) -> float:
    return config.minutes or config.iterations


def _was_started(directory: RunDirectory, node: str | None) -> bool:
    if not directory.run_toml.is_file():
        return False
    if not node:
        return len(directory.event_files()) == 1
    return is_there(directory.node_events(node)) or has_only_begun(directory, node)


def _agrees_with(directory: RunDirectory, given: Mapping[str, Any]) -> bool:
    with suppress(ConfigError, CheckpointError):
        resumed_config(directory, given)
        return True
    return False


def resumed_config(
    directory: RunDirectory,
    given: Mapping[str, Any],
    *,
    has_its_overlay: bool = False,
    node: str | None = None,
) -> RunConfig:
    """Returns the configuration for resuming a run: the stored one, with the user's changes.

    Args:
        given: the settings that the user specified. Timeouts, compute and scoring settings but the
            scorer may differ from the stored ones, and `iterations` or `minutes` may grow.
        has_its_overlay: whether the whole run is resumed, as by `p2pgan up`, rather than one node.
            Then `overlay`, `start_from` and `site` must not change either.
        node: the node that resumes, if it should keep its own local settings.

    Raises:
        ConfigError: if `run.toml` is invalid, or `given` changes a setting that must stay the same.
        CheckpointError: if the user-defined networks differ from those of the stored run.
    """
    at = str(directory.run_toml)
    if withdrawn(directory):
        hint = "train a new run on the remaining sites, with `--from` and a checkpoint of this one"
        message = "cannot resume: a site has withdrawn from this run"
        raise ConfigError(message=message, at=str(directory), hint=hint)
    tables = node_settings(directory, node)
    if not has_its_overlay and "overlay" not in given and directory.overlay_json.is_file():
        tables["overlay"] = str(directory.overlay_json)
    was, asked = config_from(tables, at=at), dict(given.get("privacy", {}))
    if was.privacy.noise and "epsilon" in asked:  # `run.toml` stores the noise derived from epsilon
        given = {**given, "privacy": {"budget": asked.pop("epsilon")} | asked}
    if isinstance(given.get("model"), str):
        given = {**given, "model": as_stored(given["model"], was.model)}
    wanted = config_from(merge(tables, given), at="options")
    if was.start_from and {*wanted.classes} <= {*was.classes}:  # the start has decided their order
        wanted = replace(wanted, classes=was.classes)
    _check_length(was, wanted, given, f"--resume {directory}")
    was = replace(was, minutes=wanted.minutes)
    if (total := wanted.iterations) > was.iterations:
        wanted = extended(replace(wanted, iterations=was.iterations), total)
        was = extended(was, total)
    before, after = common_settings(was), common_settings(wanted)
    unlike = [key for key in before if before[key] != after.get(key)]
    if has_its_overlay and was.start_from != wanted.start_from:
        unlike.append("start_from")
    if was.md.logarithm != wanted.md.logarithm:
        unlike.append("md.logarithm")
    # A different split would put training images into the test set. Nodes that share a directory
    # may each have their own split, which is known only if they have stored it.
    is_known = has_its_overlay or len(directory.event_files()) == 1 or local_of(directory, node)
    if is_known:
        site, asked_site = asdict(was.site), asdict(wanted.site)
        unlike += [f"site.{key}" for key in site if site[key] != asked_site[key]]
        if was.scorer != wanted.scorer:  # the scores in a log make one curve
            unlike.append("score.scorer")
        # It chose the other settings at the first start, so a new value would do nothing.
        if was.defaults != wanted.defaults:
            unlike.append("defaults")
    if has_its_overlay and was.overlay != wanted.overlay:
        unlike.insert(0, "overlay")
    if unlike:
        raise ConfigError(
            message=f"cannot change {', '.join(f'`{key}`' for key in unlike)} when resuming",
            at=f"--resume {directory}",
            hint="leave these settings out to use the values in the run's `run.toml`"
            + (
                f"; `-i` sets the total iterations, which must be at least {was.iterations}"
                if "iterations" in unlike
                else ""
            ),
        )
    if wanted.model != was.model:
        # Raises if the user-defined networks differ from the run's.
        Run.open(directory.path, wanted.model)
    if directory.start.is_file() and (was.start_fingerprint or wanted.start_from == was.start_from):
        return replace(wanted, start_from=str(directory.start))
    return wanted


def _check_length(was: RunConfig, wanted: RunConfig, given: Mapping[str, Any], at: str) -> None:
    """Raises `ConfigError` if a resume would shorten a time limit, or change the kind of limit."""
    if wanted.minutes and not was.minutes:
        message = f"the run is limited to {was.iterations:,} iterations, and not by time"
        raise ConfigError(message=message, at=at, hint="extend it with `-i TOTAL`")
    if was.minutes and ("iterations" in given or _length(wanted) < was.minutes):
        raise ConfigError(
            message=f"the run is limited by time, with `minutes={was.minutes:g}` in all",
            at=at,
            hint="leave the length out, or extend the run with a larger total of `--minutes`",
        )


def name_of(directory: RunDirectory) -> str:
    """Returns the name that the run uses in its logs, even if its directory was renamed."""
    name = read_tables(directory.run_toml).get(RUN_TABLE, {}).get("name")
    return name if isinstance(name, str) else directory.path.name
