"""The only place that loads a user's code, and replaces it in the settings by its own name.

Code comes from options, environment variables and arguments in Python, and never from settings
files, stored runs or peers.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

from p2pgan.config.robust import FORMS
from p2pgan.user_code import Brought, absolute, brought, is_source


def _model(code: Brought) -> str:
    from p2pgan.gan.modules.pair import register
    from p2pgan.run.own_code.digest import code_text

    return register(code, code_text)


def _algorithm(code: Brought) -> str:
    from p2pgan.run.own_code.registration import register_algorithm

    return register_algorithm(code)


def _rule(code: Brought) -> str:
    from p2pgan.run.own_code.registration import register_rule

    return register_rule(code)


def _loss(code: Brought) -> str:
    from p2pgan.run.own_code.registration import register_loss

    return register_loss(code)


REGISTRARS: Final[Mapping[str, Callable[[Brought], str]]] = {
    "model": _model,
    "algorithm": _algorithm,
    "robust.generator": _rule,
    "robust.discriminator": _rule,
    "train.loss": _loss,
}
"""The keys that take code, each with what checks and registers it, and gives its own name. They
import PyTorch only when they are called."""

_sources: dict[str, tuple[str, str]] = {}
"""Key and source of each own name."""


def admit(key: str, value: Any) -> Any:
    """The own name of the code that a value is or names; any other value as it is.

    Args:
        key: of the configuration, such as `model` or `train.loss`.
        value: a built-in name, a source or an object.
    Raises:
        ConfigError: with file and line, if the code cannot be loaded or is of another kind.
    """
    if key == "overlay" and isinstance(value, str) and ".py:" in value:
        from p2pgan.overlay.resolve import keep, overlay_of_graph

        return keep(overlay_of_graph(brought(value, "--overlay").value))  # data from here on
    is_code = is_source(value) if isinstance(value, str) else value is not None
    if key not in REGISTRARS or not is_code:
        return value
    if REGISTRARS[key] is _rule and str(value).partition(":")[0] in FORMS:
        return value  # `krum:F` is a built-in rule with a wrong number, and no module
    from p2pgan.gan.modules.state import seeded

    with seeded(0):  # tensors that a file makes on import are the same on all machines
        code = brought(value, key if "." in key else f"--{key}")
    name = REGISTRARS[key](code)
    if isinstance(value, str):
        _sources[name] = key, absolute(value)
    return name


def admitted(tables: Mapping[str, Any], above: str = "") -> dict[str, Any]:
    """Nested settings with `admit` applied to each; `above` is the key of their table and a dot."""
    return {
        key: admitted(value, f"{above}{key}.")
        if isinstance(value, Mapping)
        else admit(f"{above}{key}", value)
        for key, value in tables.items()
    }


def sources_of(settings: Mapping[str, Any]) -> tuple[tuple[str, str], ...]:
    """Key and source of the code that flat settings name, for a child process to `admit`."""
    return tuple(source for name, source in _sources.items() if name in settings.values())
