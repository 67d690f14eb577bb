"""Keeps the local settings of a daemon that was started by hand, for its next `--resume`.

Nodes may share a run directory, whose `run.toml` has the settings of the first. Each node therefore
stores in its own folder where it differs from that file.
"""

from pathlib import Path
from typing import Any, Final

import msgspec

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import LOCAL_KEYS, all_settings, flat, merge, nested, read_settings
from p2pgan.data.types import Say
from p2pgan.errors import RecordError
from p2pgan.plan.start import stored_config
from p2pgan.record.rundir import RunDirectory, write_text_atomic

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
