"""Checks of configured values, with one way to say what was expected."""

import math

from p2pgan.errors import ConfigError


def check(ok: bool, field: str, expected: str, value: object) -> None:
    """Refuses the `value` of the key `field` unless `ok`.

    Raises:
        ConfigError: if it is not.
    """
    if not ok:
        if isinstance(value, float) and not math.isfinite(value):
            expected += ", and a finite number"
        raise ConfigError(expected=expected, got=f"`{value}`", at=field)


def check_least(field: str, value: int, least: int) -> None:
    """Refuses whole numbers below `least`; raises as `check`."""
    check(value >= least, field, f"a whole number of at least {least}", value)
