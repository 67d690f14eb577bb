"""Checks which settings can be combined: `check` rejects conflicts, `idle` finds unused keys.

Most conflicts follow from what the features in `p2pgan.plan.components` need and rule out. The
others are in `p2pgan.plan.refusals`. Checks that depend on sizes, networks or images are in
`p2pgan.plan.validation`.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from typing import Final

from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.errors import ConfigError
from p2pgan.mixing.algorithms import ALGORITHMS, Algorithm, algorithm
from p2pgan.overlay.resolve import is_family
from p2pgan.plan.components import (
    PLAIN,
    PROPERTIES,
    REMEDIES,
    Choices,
    Clock,
    Reader,
    features,
    readers,
)
from p2pgan.plan.refusals import EITHER, Conflict, Conflicts, refusals

OPTIONS: Final = {
    key: f"--{key}".replace("_", "-")
    for key in ("algorithm", "final", "exchange_epochs", "minutes")
}
"""The command-line options by which errors name these keys."""

_IN_WORDS: Final = {
    "clock=torchrun": "`torchrun`",
    "clock=virtual": "virtual time",
    "clock=daemons": "daemons",
    "task=single": "a single network",
    "task=sites": "a site model",
    "task=mixture": "a mixture model",
    "task=own": "a `Task`",
    "task=autograd": "a discriminator with labels or patches",
}


def check(config: RunConfig, clock: Clock | None, chosen: Algorithm | None = None) -> None:
    """Raises an error if `config` has settings that cannot be combined.

    Args:
        clock: how the nodes are run (`lockstep`, `virtual`, `daemons`, ...); `None` checks only the
            conflicts that do not depend on that.
        chosen: the algorithm to check with; `None`: the one that `config` names.
    Raises:
        ConfigError: for the first conflict, with both settings and the reason.
    """
    if model_kind(config.model).is_read_only:  # it never trains, so no setting takes effect
        return
    run = Choices(config, chosen or algorithm(config.algorithm), clock)
    refuse(conflicts(config, clock, run.algorithm), run)


def conflicts(config: RunConfig, clock: Clock | None, chosen: Algorithm) -> list[Conflict]:
    """Returns all conflicts between the settings in `config`."""
    run = Choices(config, chosen, clock)
    return [*_between_features(run), *refusals(run)]


def _between_features(run: Choices) -> Conflicts:
    """Yields a conflict wherever one feature needs a property that another takes away."""
    present = features(run)
    for name, wanted in PROPERTIES.items():
        losers = [one for one in present if name in one.loses.split()]
        for needy in (one for one in present if name in one.needs.split()):
            for loser in (one for one in losers if one.title != needy.title):
                key, *others = dict.fromkeys(needy.keys + loser.keys)
                because, hint = (
                    f"{needy.title} needs {wanted}",
                    needy.hint or REMEDIES.get(name, ""),
                )
                use = "another algorithm" if key == "algorithm" else ""
                yield Conflict(key, because, use, hint, tuple(others), is_of_features=True)


def refuse(found: Iterable[Conflict], run: Choices) -> None:
    """Raises a `ConfigError` for the first of a run's conflicts, if there is one."""
    for conflict in found:
        key, first = conflict.key, _setting(run, conflict.key)
        use = conflict.use or f"`{replace(run, config=PLAIN).text(key)}`"
        beside, at = [_setting(run, one) for one in conflict.beside], OPTIONS.get(key, key)
        if conflict.is_of_features:
            message = f"{first} cannot be combined with {' and '.join(beside)}: {conflict.because}"
            named = [one for one in (key, *conflict.beside) if one not in ("clock", "task")]
            at = ", ".join(OPTIONS.get(one, one) for one in named)
            hint = conflict.hint or _other_algorithms(run, conflict) or EITHER
        else:
            message = f"cannot use {first} because {conflict.because}; use {use}"
            at, hint = ", with ".join([at, *beside]), conflict.hint
        got = run.algorithm.name if key == "algorithm" else run.text(key)
        raise ConfigError(expected=use, got=f"`{got}`", at=at, hint=hint, message=message)


def _setting(run: Choices, key: str) -> str:
    text = f"{key}={run.text(key)}"
    return _IN_WORDS.get(text, f"`{text.removeprefix('algorithm=')}`")


def _other_algorithms(run: Choices, conflict: Conflict) -> str:
    """Returns a hint that lists the algorithms with which the run has no conflicts.

    The hint is empty unless the algorithm is a part of this conflict.
    """
    if "algorithm" not in (conflict.key, *conflict.beside):
        return ""
    names = [
        f"`{name}`"
        for name, one in ALGORITHMS.items()
        if replace(run, algorithm=one).exchanges
        and (conflict.key == "fl.secure" or one.reads(conflict.key))
        and not conflicts(run.config, run.clock, one)
    ]
    return f"these settings work with {', '.join(names)}" if names else ""


def idle(config: RunConfig, clock: Clock | None, given: Collection[str]) -> dict[str, list[str]]:
    """Finds the keys that the user set (`given`) but that have no effect on the run.

    The result maps each reason to its keys. Keys at their default value are not reported, nor is an
    overlay file, which always lists the nodes. `clock` says how the nodes are run; if it is `None`,
    only keys that the algorithm never reads are reported.
    """
    chosen, by_reason = algorithm(config.algorithm), defaultdict(list)
    run = Choices(config, chosen, clock)
    unread = chosen.unread(config) - {"fl.secure"}
    unread -= set() if is_family(config.overlay) else {"overlay", "allow_disconnected"}
    parts = readers(run) if clock else []
    for key in run.changed(*sorted(given)):
        if key in unread and not chosen.daemons_read(key):
            by_reason[f"`{chosen.name}` does not use it"].append(key)
        elif titles := _absent_readers(key, parts):
            by_reason[f"it is only for {' and '.join(titles)}"].append(key)
    return by_reason


def _absent_readers(key: str, parts: Sequence[Reader]) -> list[str]:
    """Returns the titles of the parts of a run that use the setting `key`, if all of them are off.

    The list is empty if one of them is on, or if the setting belongs to no particular part.
    """
    for name in [key[: end.end()] for end in re.finditer("[._]|$", key)]:
        own = [one for one in parts if name in one.keys.split()]
        if own and not any(one.is_on for one in own):
            return [one.title for one in own]
    return []
