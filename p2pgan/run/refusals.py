"""The notation of rows.

A row's conditions are text, so that the reference page shows exactly what is checked:

    train.ema                     the key has another value than its default
    final=agree|average           it has one of these; `*` stands for any text
    attack.kind!=none|noise       it has none of these
    fl.secure or fl.momentum      either holds
    fl.secure & codec.format      both hold; `or` binds closer
"""

from collections.abc import Iterable, Set
from fnmatch import fnmatchcase
from typing import Final, Literal, NamedTuple

from p2pgan.config.robust import SAME, rule_text
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import value_of
from p2pgan.errors import ConfigError
from p2pgan.mixing.algorithms import Algorithm
from p2pgan.mixing.families import Family

Kind = Family | Literal["apart", "own draw", "own mixer"]
"""A family, or those of `average` that have something special."""

OPTIONS: Final = {
    key: f"--{key}".replace("_", "-") for key in ("algorithm", "final", "exchange_epochs")
}
"""Keys that an error calls by their options."""

RULE_KEYS: Final = ("robust.generator", "robust.discriminator")

_DEFAULT: Final = RunConfig()


class Refusal(NamedTuple):
    """Settings that some algorithms do not go with.

    In its texts `{name}` is the algorithm, `{default}` that of the refused key, and `{config...}`
    any setting.
    """

    kinds: Set[Kind]
    when: str
    """Conditions; the first is about the key that the error names."""
    expected: str
    hint: str = ""
    beside: str = ""
    """Another setting that the error's place names."""

    def concerns(self, chosen: Algorithm) -> bool:
        return not chosen.kinds.isdisjoint(self.kinds)

    def refused(self, config: RunConfig) -> list[str]:
        """The keys that meet the first condition, if all conditions hold; else none."""
        found = [
            [key_of(term) for term in condition.split(" or ") if _holds(term, config)]
            for condition in self.when.split(" & ")
        ]
        return found[0] if all(found) else []


def refuse(rows: Iterable[Refusal], config: RunConfig, chosen: Algorithm) -> None:
    """Raises the `ConfigError` of the first row that holds."""
    for row in rows:
        for key in row.refused(config) if row.concerns(chosen) else ():
            words = {"name": chosen.name, "default": _text(_DEFAULT, key), "config": config}
            beside = f", with `{row.beside.format(**words)}`" if row.beside else ""
            raise ConfigError(
                expected=row.expected.format(**words),
                got=f"`{chosen.name if key == 'algorithm' else _text(config, key)}`",
                at=OPTIONS.get(key, key) + beside,
                hint=row.hint.format(**words),
            )


def key_of(term: str) -> str:
    """The key that one term of a condition is about."""
    return term.partition("=")[0].removesuffix("!")


def _holds(term: str, config: RunConfig) -> bool:
    key = key_of(term)
    if key == term and key not in RULE_KEYS:
        return bool(value_of(config, key) != value_of(_DEFAULT, key))
    left, _, patterns = (f"{key}!=mean" if key == term else term).partition("=")
    is_among = any(fnmatchcase(_text(config, key), pattern) for pattern in patterns.split("|"))
    return is_among != left.endswith("!")


def _text(config: RunConfig, key: str) -> str:
    """A value as a user writes it. The generator's key answers for a rule of both networks."""
    value = value_of(config, key)
    if key in RULE_KEYS:
        return "mean" if value == SAME else str(rule_text(value, key))
    if isinstance(value, bool):
        return str(value).lower()
    return f"{value:g}" if isinstance(value, float) else str(value)
