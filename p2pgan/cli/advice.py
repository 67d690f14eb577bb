"""Rewrites the run options that a message advises into the form that a command accepts."""

import re
from typing import Any, Final

from p2pgan.cli.options import RUN_OPTIONS

_KEYS: Final = {f"--{key.replace('_', '-')}": key for key in RUN_OPTIONS} | {
    "--from": "start_from",
    "--labels": "site.labels",
    "-i": "iterations",
}
"""The setting that each run option stands for."""

_OF_RUNS: Final = ("sample", "score", "audit", "export", "personalise", "personalize")
"""The commands that use the stored settings of a run."""

_ADVICE: Final = re.compile(r"`(?:--set ([a-z_.]+)=([^`]*)|(--?[a-z-]+)(?: ([^` ]+))?)`")
_PLACE: Final = re.compile(r"(?<= - at )--[a-z-]+(?:, --[a-z-]+)*")
_OTHER_PATH: Final = ", or choose another path with `--out`"
_OTHER_COMMAND: Final = re.compile(r"new run|`p2pgan ")


def for_command(command: Any, text: str) -> str:
    """Returns `text` with each run option or setting in it as `command` can take it.

    An option that the command lacks becomes `--set KEY=VALUE`, or its key as the place of an error.
    A setting that the command cannot change is said to need a new run.
    """
    offered = {flag for parameter in command.params for flag in parameter.opts}

    def place(match: re.Match[str]) -> str:
        flags = match[0].split(", ")
        return ", ".join(flag if flag in offered else _KEYS.get(flag, flag) for flag in flags)

    def rewritten(match: re.Match[str]) -> str:
        key, value = match[1] or _KEYS.get(match[3]), match[2] or match[4]
        if key is None or match[3] in offered:
            return match[0]
        value = value or ("true" if key == "allow_disconnected" else "…")
        if command.name in _OF_RUNS:
            return f"`{key}={value}` in a new run"
        return f"`--set {key}={value}`" if "--set" in offered else match[0]

    if "--out" not in offered:
        text = text.replace(_OTHER_PATH, "")
    text = _PLACE.sub(place, text)
    return text if _OTHER_COMMAND.search(text) else _ADVICE.sub(rewritten, text)
