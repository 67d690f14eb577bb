"""The settings of robust mixing and of simulated attacks. A rule is written as:

    median                 a name
    trimmed-mean:2         with a number
    multi-krum:4,10        with several

What each rule does is written in `p2pgan.mixing.robust`.
"""

import math
from dataclasses import dataclass
from typing import Annotated, Final, Literal

from p2pgan.config.distributions import number
from p2pgan.config.values import (
    AMOUNT,
    SOME,
    Range,
    Table,
)
from p2pgan.errors import ConfigError, unknown_name
from p2pgan.types import NETS, Net
from p2pgan.user_code import is_own

FORMS: Final[dict[str, tuple[str, ...]]] = {
    "mean": ("",),
    "median": ("",),
    "trimmed-mean": ("F",),
    "krum": ("F",),
    "multi-krum": ("F,M",),
    "geometric-median": ("",),
    "centred-clipping": ("", "TAU"),
    "clipped-gossip": ("", "K"),
}
"""Every rule, with what may stand behind its colon. F: liars that it has to bear with; M: vectors
that it keeps, 1 or more; TAU: a distance above 0; K: a factor above 0."""


SAME: Final = "same"
"""The discriminators follow the generators' rule."""


@dataclass(frozen=True)
class RuleText:
    """A rule as it was written."""

    name: str
    numbers: tuple[float, ...] = ()

    def __str__(self) -> str:
        return self.name + (":" if self.numbers else "") + ",".join(f"{n:g}" for n in self.numbers)


def rule_text(text: str, key: str) -> RuleText:
    """Parses the rule that is the value of `key`.

    Raises:
        ConfigError: for another name, and for numbers that the rule does not take.
    """
    name, _, rest = (part.strip() for part in text.partition(":"))
    if name not in FORMS and is_own(text):
        return RuleText(text)
    if name not in FORMS:
        raise unknown_name(ConfigError, "a rule", name, FORMS, key)
    values = [part.strip() for part in rest.split(",")] if rest else []
    for form in FORMS[name]:
        letters = form.split(",") if form else []
        if len(letters) == len(values) and all(map(_fits, letters, values)):
            return RuleText(name, tuple(float(value) for value in values))
    forms = " or ".join(f"`{name}:{form}`" if form else f"`{name}`" for form in FORMS[name])
    whole = ", with whole numbers" if "F" in FORMS[name][0] else ""
    raise ConfigError(expected=f"{forms}{whole}", got=f"`{text}`", at=key)


def _fits(letter: str, text: str) -> bool:
    value = number(text)
    if value is None or value < 0 or (letter != "F" and value == 0):
        return False
    return letter in ("TAU", "K") or value.is_integer()


_FACTOR = Range("0, or a factor of at least 1", lambda value: value == 0 or 1 <= value < math.inf)


class RobustConfig(Table, frozen=True, kw_only=True):
    """Mixing rules that withstand hostile members."""

    generator: str = "mean"
    """`mean`, `median`, `trimmed-mean:F`, `krum:F`, `multi-krum:F,M`, `geometric-median`,
    `centred-clipping[:TAU]`, `clipped-gossip[:K]`, or your own `FILE.py:NAME`; F counts tolerated
    attackers. It combines workers' generators (`fl-gan`), feedback on the same images (`md-gan`),
    or a node's and its neighbors' generators (`gossip`, `gossip-ind`). There take `clipped-gossip`:
    a neighbor of weight w moves a node at most wK (K=2) times as far as its training since it last
    mixed."""
    discriminator: str = "same"
    """The rule for discriminators; `same`: the generators'. `md-gan` mixes none."""
    score_gate: Annotated[float, _FACTOR] = 0.0
    """`gossip`, `gossip-ind`: drop a network that does this many times worse than the node's own on
    100 local images; 0: off. At 3, honest ones pass. Costs a few passes per arrival."""

    def _check(self) -> None:
        rule_text(self.generator, "robust.generator")
        if self.discriminator != SAME:
            rule_text(self.discriminator, "robust.discriminator")

    def rule(self, net: Net) -> tuple[str, str]:
        """The key that decides about one of the two networks, and its rule."""
        if net == "G" or self.discriminator == SAME:
            return "robust.generator", self.generator
        return "robust.discriminator", self.discriminator

    @property
    def is_trusting(self) -> bool:
        """Whether both networks are averaged without any defence."""
        return not self.score_gate and {self.rule(net)[1] for net in NETS} == {"mean"}


USUAL_STRENGTH: Final[dict[str, float]] = {
    "sign-flip": 1.0,
    "scaled": 10.0,
    "noise": 1.0,
    "dissensus": 4.0,
    "little": 1.5,
    "free-rider": 0.0,
}
"""The default of `attack.strength`, by kind."""


DATA_KINDS: Final = frozenset({"wrong-labels", "one-class", "inverted-images", "noise-images"})
"""Attacks that poison the training images and send the result unchanged."""

AIMED: Final = frozenset({"dissensus", "little"})
"""Attacks that look at what others have."""


class AttackConfig(Table, frozen=True, kw_only=True):
    """Hostile members that poison vectors or training images, and otherwise behave. Their scores do
    not count."""

    kind: Literal[
        "none",
        "sign-flip",
        "scaled",
        "noise",
        "dissensus",
        "little",
        "free-rider",
        "wrong-labels",
        "one-class",
        "inverted-images",
        "noise-images",
    ] = "none"
    """Sent instead of vector x: `sign-flip` -Sx; `scaled` Sx; `noise` normal values S times x's
    size; `dissensus` the receiver's vector, S times as far from the mean; `little` the others'
    mean, S standard deviations off (for these two a daemon knows its arrivals, lockstep
    everything); `free-rider` its arrivals, untrained, with noise S times their size. Poisoned
    training: `wrong-labels` (each class as the next), `one-class`, `inverted-images`,
    `noise-images`."""
    strength: Annotated[float | None, AMOUNT] = None
    """S; `None`: by the kind."""
    nodes: Annotated[int, SOME] = 1
    """Number of hostile members, drawn from the seed."""
    members: tuple[str, ...] = ()
    """Ids of hostile members, such as `["3","7"]`, instead of drawn ones."""
    nets: Literal["both", "G", "D"] = "both"
    """The poisoned networks."""

    @property
    def poisoned(self) -> tuple[Net, ...]:
        """The networks that are not sent as they are; none without an attack."""
        if self.kind == "none" or self.kind in DATA_KINDS:
            return ()
        return NETS if self.nets == "both" else (self.nets,)
