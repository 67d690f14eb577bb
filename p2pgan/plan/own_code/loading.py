"""The only place that loads a user's code, and replaces it in the settings by its own name.

Code comes from options, environment variables and arguments in Python, and never from settings
files, stored runs or peers.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

from p2pgan.config.robust import FORMS
from p2pgan.user_code import Brought, absolute, brought, is_source


def _model(code: Brought) -> str:
    from p2pgan.gan.modules.untried import register_or_defer
    from p2pgan.plan.own_code.digest import code_text

    return register_or_defer(code, code_text)


def _algorithm(code: Brought) -> str:
    from p2pgan.plan.own_code.registration import register_algorithm

    return register_algorithm(code)


def _rule(code: Brought) -> str:
    from p2pgan.plan.own_code.registration import register_rule

    return register_rule(code)


def _loss(code: Brought) -> str:
    from p2pgan.plan.own_code.registration import register_loss

    return register_loss(code)


REGISTRARS: Final[Mapping[str, Callable[[Brought], str]]] = {
    "model": _model,
    "algorithm": _algorithm,
    "robust.generator": _rule,
    "robust.discriminator": _rule,
    "train.loss": _loss,
}
"""For each key that takes code, the function that checks and registers it and returns its own name.
These functions import PyTorch only when they are called."""

_sources: dict[str, tuple[str, str]] = {}
"""The key and the source of each own name."""


def admit(key: str, value: Any) -> Any:
    """Loads and registers user code given as a setting, and returns the name that stands for it.

    The name has the form `own-LABEL-DIGEST`. A value that is not code is returned unchanged.

    Args:
        key: a configuration key, such as `model` or `train.loss`.
        value: a built-in name, a reference such as `FILE.py:NAME`, or a Python object.
    Raises:
        ConfigError: with file and line, if the code cannot be loaded or does not suit `key`.
    """
    if key == "overlay" and isinstance(value, str) and ".py:" in value:
        from p2pgan.overlay.resolve import keep, overlay_of_graph

        return keep(overlay_of_graph(brought(value, "--overlay").value))  # data from here on
    is_code = is_source(value) if isinstance(value, str) else value is not None
    if key not in REGISTRARS or not is_code:
        return value
    if REGISTRARS[key] is _rule and str(value).partition(":")[0] in FORMS:
        return value  # a malformed built-in rule such as `krum:F` must not be imported
    from p2pgan.gan.modules.state import seeded

    with seeded(0):  # tensors that a file makes on import are the same on all machines
        code = brought(value, key if "." in key else f"--{key}")
    name = REGISTRARS[key](code)
    if isinstance(value, str):
        _sources[name] = key, absolute(value)
    return name


def admitted(tables: Mapping[str, Any], above: str = "") -> dict[str, Any]:
    """Returns nested settings with all user code loaded and replaced by its registered name.

    `above` is the dotted prefix of the keys in `tables`, such as `train.`.
    """
    return {
        key: admitted(value, f"{above}{key}.")
        if isinstance(value, Mapping)
        else admit(f"{above}{key}", value)
        for key, value in tables.items()
    }


def sources_of(settings: Mapping[str, Any]) -> tuple[tuple[str, str], ...]:
    """Returns (key, `FILE.py:NAME`) for each setting that refers to loaded user code.

    A child process needs these to load the same code. `settings` has dotted keys.
    """
    return tuple(source for name, source in _sources.items() if _is_used(name, settings))


def _is_used(name: str, settings: Mapping[str, Any]) -> bool:
    if name in settings.values():
        return True
    from p2pgan.gan.models import as_stored, task_of

    return task_of(name) == "own" and as_stored(name, settings.get("model")) == settings.get(
        "model"
    )
