"""Other spellings that a setting accepts for its values."""

from typing import Any, Final

_ALIASES: Final = {("algorithm", "centralized"): "centralised"}


def canonical(key: str, value: Any) -> Any:
    """Returns a value of the setting `key` in the one spelling that runs store and log."""
    return _ALIASES.get((key, value), value) if isinstance(value, str) else value
