"""Reads a log as people should see it: sites have names, and what is passed on has no paths.

The sites' folders become the nodes `0`, `1`, … A view that is given `named(log)` shows the folders'
names instead. Output for programs, such as JSON, keeps the ids.
"""

import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from itertools import islice
from pathlib import Path, PureWindowsPath
from typing import TYPE_CHECKING, Any, Final

from msgspec import Struct, ValidationError, convert
from msgspec.structs import replace

from p2pgan.config.sites import listed_names, names_by_node, node_of, unlike_ids
from p2pgan.errors import P2PGanError
from p2pgan.record.problems import warnings_of
from p2pgan.record.rundir import Log, RunDirectory, skimmed
from p2pgan.record.schema import VECTORS, NodeStopped, Problem, Record, RunStarted
from p2pgan.stored.summaries import unlisted_sites
from p2pgan.types import SITE_SEPARATOR

if TYPE_CHECKING:
    from p2pgan.overlay.graph import Overlay

Names = Mapping[str, str]
"""The name of each site, by the id of its node."""


_HEAD_RECORDS: Final = 100
"""The number of records at the head of a log among which the run's settings are looked for."""

_OF_ONE_NODE: Final = frozenset({"node", "about", "peer", "origin", "relay", "by", "site"})
_BY_NODE: Final = frozenset({"shards", "distances"})
"""The fields of records that hold a node's id, and those whose keys are ids."""


class _AboutRun(Struct, frozen=True):
    sites: dict[str, str] = {}


class _Stored(Struct):
    """What `run.toml` says about the sites."""

    dataset: str = ""
    run: _AboutRun = _AboutRun()


class _Retold:
    """A log whose records are passed through `retell` as they are read (`rundir.retold`)."""

    names: Names
    retell: Callable[[Record], Record]


class _RetoldRun(_Retold, RunDirectory):
    pass


class _RetoldFile(_Retold, type(Path())):  # type: ignore[misc]
    pass


def named(log: Log) -> Log:
    """Returns `log` with site names in place of node ids."""
    if isinstance(log, _Retold):
        return log
    if not (names := site_names(log)):
        return log
    return retelling(log, partial(renamed, names=names), names)


def retelling(log: Log, retell: Callable[[Record], Record], names: Names) -> Log:
    """Returns a log whose records pass through `retell`, which calls the nodes by `names`."""
    retold = _RetoldRun(log.path) if isinstance(log, RunDirectory) else _RetoldFile(log)
    retold.names, retold.retell = names, retell
    return retold


def beginning_of(log: Log) -> RunStarted:
    """Returns a log's `run_started` record, or an empty one if the log does not begin with it."""
    with suppress(P2PGanError):  # the log may not exist yet
        for record in islice(skimmed(log), _HEAD_RECORDS):
            if isinstance(record.body, RunStarted):
                return record.body
    return RunStarted(config={}, versions={})


def site_names(log: Log) -> Names:
    """Returns the names of a run's sites; nothing if its nodes' ids are their names already."""
    if isinstance(log, _Retold):
        return log.names
    with suppress(P2PGanError, ValidationError):
        if isinstance(log, RunDirectory):
            stored = convert(log.read_run_toml(), _Stored)
            if stored.run.sites:
                return unlike_ids(stored.run.sites)
            if names := unlisted_sites(log, stored.dataset):
                return names
    begun = beginning_of(log)
    return names_by_node(begun.config.get("dataset"), begun.shards or ())


def ids_in(log: Log) -> Mapping[str, str]:
    """Returns the id of each node that the records of `log` call by its site's name."""
    return {name: node for node, name in log.names.items()} if isinstance(log, _Retold) else {}


def relabeled(overlay: Overlay, log: Log) -> Overlay:
    """Returns a run's overlay with its nodes called as in the records of `log`."""
    return with_site_names(overlay, log.names) if isinstance(log, _Retold) else overlay


def with_site_names(overlay: Overlay, names: Names) -> Overlay:
    """Returns a run's overlay with its sites' names in place of node ids."""
    if not names:
        return overlay
    from p2pgan.overlay.files import from_node_link, to_node_link

    tables = to_node_link(overlay)
    for row in (*tables["nodes"], *tables["edges"]):
        for key in row.keys() & {"id", "source", "target"}:
            row[key] = names.get(row[key], row[key])
    return from_node_link(tables, "the run's overlay")


def as_in(log: Log, node: str) -> str:
    """Returns what the records of `log` call a node, given either its id or its site's name."""
    names = site_names(log)
    return names.get(node, node) if isinstance(log, _Retold) else node_of(names, node)


def renamed(record: Record, names: Names) -> Record:
    """Returns a record with `names` in place of the ids that it holds."""
    if not names:
        return record
    if record.body is not record:  # type: ignore[comparison-overlap]
        record = replace(record, body=_with_names(record.body, names))
    return _with_names(record, names)


def _with_names[S: Struct](struct: S, names: Names) -> S:
    changes: dict[str, Any] = {}
    for field in struct.__struct_fields__:
        if not (value := getattr(struct, field)):
            continue
        if field in _OF_ONE_NODE:
            changes[field] = names.get(value, value)
        elif field in _BY_NODE:
            changes[field] = {names.get(node, node): each for node, each in value.items()}
        elif field in ("others", "nodes") and isinstance(value, list):
            changes[field] = [names.get(node, node) for node in value]
        elif field == "disagreements":
            changes[field] = [_with_names(one, names) for one in value]
    return replace(struct, **changes)


# --------------------------------------------------------------------------------------------------
# Keeps local paths and the names of left-out classes out of what is made to be passed on.
#
# A class is left out because it is too small to be safe, and its folder may bear a patient's name.


UNSHARED: Final = frozenset(
    {"data", "keys", "classes", "site.skip", "daemon.http", "daemon.readers"}
)
"""The settings that reveal a site's images, secrets or access."""

LEFT_OUT: Final = "(left out)"

_FOLDERS: Final = re.compile(r"(?:(?<![\w.:/])~?/(?=\S)|(?<=ipc://)|\b[A-Z]:\\)[^`;\n]*[/\\]")
"""The folders of an absolute path in a sentence. They may hold spaces."""

_TEXTS: Final = frozenset({"path", "address", "control", "reason", "detail", "text", "remedy"})
_PLAIN: Final = VECTORS | {"round_finished", "traffic"}
"""The frequent kinds of record, which hold no free text."""


def shared_settings(tables: Mapping[str, Any], prefix: str = "") -> dict[str, Any]:
    """Returns settings without those in `UNSHARED`, and with each path cut to its last part."""
    return {
        key: _shared_value(value, f"{prefix}{key}.")
        for key, value in tables.items()
        if f"{prefix}{key}" not in UNSHARED
    }


def _shared_value(value: Any, prefix: str) -> Any:
    match value:
        case dict():
            return shared_settings(value, prefix)
        case list():
            return [_shared_value(one, prefix) for one in value]
        case str() if names := listed_names(value):
            return "sites:" + "".join(name + SITE_SEPARATOR for name in _shortened(names))
        case str():
            return re.sub(r"(?s)^([a-z-]+:)?.*[/\\]", r"\1", value.rstrip("/\\"))
    return value


def _shortened(names: list[str]) -> list[str]:
    """Cuts the names of sites, which may be whole paths, to the part that tells them apart."""
    paths = [PureWindowsPath(name).parts for name in names]  # it knows both separators
    for depth in range(1, 1 + max(map(len, paths), default=0)):
        short = [parts[-depth] if depth <= len(parts) else "" for parts in paths]
        if len({*short} - {""}) == len(names):
            return short
    return [f"site-{number}" for number in range(len(names))]


def shared_names(log: Log) -> Names:
    """Returns the names of a run's sites for a page or a figure that is passed on."""
    names = site_names(log)
    return dict(zip(names, _shortened([*names.values()]), strict=True))


class Disclosure:
    """The rules for one run. `log` reads as the given one does, but holds nothing local.

    Args:
        is_named: whether the records call each site by its name, in place of its node's id.
    """

    def __init__(self, log: Log, *, is_named: bool) -> None:
        begun, names = beginning_of(log), site_names(log)
        self._left_out = {*(begun.class_names or ())} - _held(begun) if _has_counts(begun) else ()
        self.names = shared_names(log)
        """The sites' names by the ids of their nodes."""
        self._paths = {names[node]: short for node, short in self.names.items()}
        names = self.names if is_named else {}
        self.log = retelling(log, lambda record: renamed(self._record(record), names), names)

    def text(self, text: str) -> str:
        """Returns a sentence without folders and left-out classes."""
        for name in self._left_out:
            text = text.replace(f"`{name}`", LEFT_OUT)
        for path, short in self._paths.items():
            text = text.replace(f"`{path}`", f"`{short}`")
        return _FOLDERS.sub("", text)

    def fields[S: Struct](self, struct: S) -> S:
        """Returns the body of a record, or a problem, with nothing local in its fields."""
        if isinstance(struct, Problem) and struct.code == "unknown_classes":
            return replace(struct, text="the generator has not learned some classes")
        changes: dict[str, Any] = {}
        for name in struct.__struct_fields__:
            if (value := getattr(struct, name)) and name in _TEXTS:
                changes[name] = self.text(value)
            elif value and name == "problems":
                changes[name] = [*map(self.fields, value)]
        if isinstance(struct, NodeStopped) and struct.warnings:
            changes["warnings"] = warnings_of(changes.get("problems", ()))
        if isinstance(struct, RunStarted):
            names = [one if one in _held(struct) else LEFT_OUT for one in struct.class_names or ()]
            changes |= {"config": shared_settings(struct.config), "class_names": names or None}
        return replace(struct, **changes)

    def _record(self, record: Record) -> Record:
        if record.kind in _PLAIN:
            return record
        body: Any = record.body
        return self.fields(body) if body is record else replace(record, body=self.fields(body))


def _has_counts(begun: RunStarted) -> bool:
    return any(shard.classes for shard in (begun.shards or {}).values())


def _held(begun: RunStarted) -> set[str]:
    """Returns the classes on which some node is known to train."""
    return {
        name
        for shard in (begun.shards or {}).values()
        for name, count in zip(begun.class_names or (), shard.classes or (), strict=False)
        if count
    }
