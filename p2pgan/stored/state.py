"""Converts the saved state of one object (`p2pgan.gan.serialisation`) to today's names.

Up to 0.7.0, state had no version, and its keys were the names of attributes, such as `_left_NT`.
"""

import re
from typing import Any, Final

from p2pgan.errors import CheckpointError

FORMAT: Final = 3
"""The version of today's saved state, which each object's entry holds as `format`.

Up to version 2, a batch that waits for an MD-GAN worker may ask for a second critic."""

_RENAMED: Final = {"liars": "attackers", "telling": "lossy"}


def current(saved: dict[str, Any] | None, owner: Any) -> dict[str, Any]:
    """Returns the saved state of the object `owner` by the names in its `STATE`.

    A name that the version which saved it did not have is left out, so that it starts afresh.

    Raises:
        CheckpointError: if a newer version saved it.
    """
    if saved is None:  # the run had no such object, as pushing nodes had no guard
        return {}
    version = saved.get("format", 0)
    if version > FORMAT:
        raise CheckpointError(
            message="cannot resume: a newer version of p2pgan saved this run's state",
            at="",
            hint="upgrade p2pgan",
        )
    if version == FORMAT:
        return {name: saved[name] for name in owner.STATE}
    entries = {name_of(attribute): value for attribute, value in saved.items()}
    if "round" in owner.STATE and "tracked" in entries:  # it has moved into an object of its own
        nets = getattr(owner, owner.STATE["round"]).tracked
        entries["round"] = {"tracked": dict(zip(nets, entries["tracked"], strict=True))}
    if "coordinator" in owner.STATE:  # it makes the waiting batches again
        entries.pop("batches", None)
    if "wishes" in owner.STATE:  # the workers' class means had no noise
        entries.pop("images", None)
    return {name: entries[name] for name in owner.STATE if name in entries}


def name_of(attribute: str) -> str:
    """Returns an attribute's name without its leading underscore and the suffix of its shape."""
    name = re.sub(r"^_|_[A-Z0-9]+$", "", attribute)
    return _RENAMED.get(name, name)
