"""Reads a log as people should see it, with each site called by its name.

The sites' folders become the nodes `0`, `1`, … A view that is given `named(log)` shows the folders'
names instead. Output for programs, such as JSON, keeps the ids.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar

from msgspec import Struct, ValidationError, convert
from msgspec.structs import replace

from p2pgan.config.sites import names_by_node, node_of, unlike_ids
from p2pgan.errors import P2PGanError
from p2pgan.record.rundir import Log, RunDirectory, skimmed
from p2pgan.record.schema import Record, RunStarted
from p2pgan.stored.summaries import unlisted_sites

if TYPE_CHECKING:
    from p2pgan.overlay.graph import Overlay

Names = Mapping[str, str]
"""The name of each site, by the id of its node."""

S = TypeVar("S", bound=Struct)

_HEAD_RECORDS: Final = 100
"""The number of records at the head of a log among which the run's settings are looked for."""

_OF_ONE_NODE: Final = frozenset({"node", "about", "peer", "origin", "relay", "by", "site"})
_BY_NODE: Final = frozenset({"shards", "distances"})
"""The fields of records that hold a node's id, and those whose keys are ids."""


class _About(Struct, frozen=True):
    sites: dict[str, str] = {}


class _Stored(Struct):
    """What `run.toml` says about the sites."""

    dataset: str = ""
    run: _About = _About()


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


def relabeled(overlay: "Overlay", log: Log) -> "Overlay":
    """Returns a run's overlay with its nodes called as in the records of `log`."""
    return with_site_names(overlay, log) if isinstance(log, _Retold) else overlay


def with_site_names(overlay: "Overlay", log: Log) -> "Overlay":
    """Returns a run's overlay with its sites' names in place of node ids."""
    if not (names := site_names(log)):
        return overlay
    from p2pgan.overlay.files import from_node_link, to_node_link

    tables = to_node_link(overlay)
    for row in (*tables["nodes"], *tables["edges"]):
        for key in row.keys() & {"id", "source", "target"}:
            row[key] = names.get(row[key], row[key])
    return from_node_link(tables, str(log))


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


def _with_names(struct: S, names: Names) -> S:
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
