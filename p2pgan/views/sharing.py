"""Keeps local paths and the names of left-out classes out of what is made to be passed on.

A class is left out because it is too small to be safe, and its folder may bear a patient's name.
"""

import re
from collections.abc import Mapping
from pathlib import PureWindowsPath
from typing import Any, Final, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from p2pgan.config.sites import listed_names
from p2pgan.record.problems import warnings_of
from p2pgan.record.rundir import Log
from p2pgan.record.schema import VECTORS, NodeStopped, Problem, Record, RunStarted
from p2pgan.types import SITE_SEPARATOR
from p2pgan.views.site_names import beginning_of, renamed, retelling, site_names

S = TypeVar("S", bound=Struct)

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


class Sharing:
    """The rules for one run. `log` reads as the given one does, but holds nothing local.

    Args:
        is_named: whether the records call each site by its name, in place of its node's id.
    """

    def __init__(self, log: Log, *, is_named: bool) -> None:
        begun, names = beginning_of(log), site_names(log)
        self._left_out = {*(begun.class_names or ())} - _held(begun) if _has_counts(begun) else ()
        self.names = dict(zip(names, _shortened([*names.values()]), strict=True))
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

    def fields(self, struct: S) -> S:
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
