"""The settings that a `Hello` lists, so that a refusal can name those that differ.

The run's name, its minutes and the digests decide a refusal. A node lists the values that
are not the plain defaults, which are the same at all nodes of one protocol.
"""

import json
import zlib
from collections.abc import Mapping
from functools import cache
from typing import Final

import msgspec

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import common_settings, flat
from p2pgan.protocol.messages import MAX_TEXT_CHARS
from p2pgan.text.escaping import printable

Listed = tuple[tuple[str, str], ...]
"""Keys with their values as text."""

Differences = dict[str, tuple[str, str]]
"""The values at two nodes, by key."""

OTHER_SETTINGS: Final = "the settings differ"
"""The prefix of a refusal that names them."""

_VALUE_CHARS: Final = 100

_CAUSES: Final = ("defaults", "algorithm", "dataset", "model", "seed", "robust.")
"""Settings that are named first, since the defaults of others follow from them."""


def listed(config: RunConfig, facts: Mapping[str, object]) -> Listed:
    """Returns the settings that nodes share, with `facts` in place of the values of some keys."""
    values = {"iterations": None, **flat(common_settings(config)), "defaults": config.defaults}
    texts = {key: _text(value) for key, value in (values | dict(facts)).items()}
    return tuple((key, text) for key, text in texts.items() if text != _plain().get(key))


def differences(ours: Listed, theirs: Listed) -> Differences:
    """Returns the settings in which two nodes differ."""
    if ours == theirs:
        return {}
    one, other = _plain() | dict(ours), _plain() | dict(theirs)
    keys = sorted(one | other, key=lambda key: not key.startswith(_CAUSES))
    values = {key: (one.get(key, "unset"), other.get(key, "unset")) for key in keys}
    return {key: pair for key, pair in values.items() if pair[0] != pair[1]}


def in_words(unlike: Differences, us: str, them: str) -> str:
    """Names as many settings with both values as fit into a refusal."""
    first, *others = (
        f"`{key}` is `{ours}` at node `{us}` and `{theirs}` at node `{them}`"
        for key, (ours, theirs) in unlike.items()
    )
    text = f"{OTHER_SETTINGS}: {first}"
    for place, clause in enumerate(others):
        rest = f"; and {len(others) - place} more"
        if len(f"{text}; {clause}{rest}") > MAX_TEXT_CHARS:
            text += rest
            break
        text += f"; {clause}"
    return text[:MAX_TEXT_CHARS]


@cache
def _plain() -> dict[str, str]:
    return {key: _text(value) for key, value in flat(msgspec.to_builtins(RunConfig())).items()}


def _text(value: object) -> str:
    """Spells a value as `--set` takes it. A long one ends in a checksum of the whole."""
    if isinstance(value, list | tuple):
        value = ",".join(map(str, value))
    if value is None or value == "":
        return "unset"
    text = printable(value if isinstance(value, str) else json.dumps(value))
    if len(text) > _VALUE_CHARS:
        return f"{text[:_VALUE_CHARS]}… #{zlib.crc32(text.encode()):08x}"
    return text
