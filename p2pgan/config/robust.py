"""The settings of robust mixing and of simulated attacks. A rule is written as:

    median                 a name
    trimmed-mean:2         with a number
    multi-krum:4,10        with several

`p2pgan.mixing.robust` describes each rule.
"""

import math
from dataclasses import dataclass
from typing import Annotated, Final, Literal

from p2pgan.config.distributions import number
from p2pgan.config.values import AMOUNT, IF_SET, SOME, Range, Table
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
"""The parameters that each rule accepts after its colon. F is the number of attackers to tolerate,
M the number of vectors to keep (1 or more), TAU a positive distance and K a positive factor."""


SAME: Final = "same"
"""The value of `robust.discriminator` that selects the generators' rule."""


@dataclass(frozen=True)
class RuleText:
    """A parsed aggregation rule such as `trimmed-mean:2`: its name and its numeric parameters."""

    name: str
    numbers: tuple[float, ...] = ()

    def __str__(self) -> str:
        return self.name + (":" if self.numbers else "") + ",".join(f"{n:g}" for n in self.numbers)


def rule_text(text: str, key: str) -> RuleText:
    """Parses an aggregation rule such as `median` or `krum:2`. `key` names the setting in errors.

    Raises:
        ConfigError: for an unknown rule, or for parameters that it does not accept.
    """
    name, _, rest = (part.strip() for part in text.partition(":"))
    if name not in FORMS and is_own(text):
        return RuleText(text)
    if name not in FORMS:
        raise unknown_name(ConfigError, "a rule", name, FORMS, key)
    values = [part.strip() for part in rest.split(",")] if rest else []
    for form in FORMS[name]:
        letters = form.split(",") if form else []
        if len(letters) == len(values) and all(map(_fits, letters, values, strict=True)):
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
    """Robust aggregation: ways to combine networks that withstand malicious nodes."""

    generator: str = "mean"
    """The rule that combines generators: `mean`, `median`, `trimmed-mean:F`, `krum:F`,
    `multi-krum:F,M`, `geometric-median`, `centred-clipping[:TAU]`, `clipped-gossip[:K]`, or your
    own `FILE.py:NAME`. F is the number of attackers to tolerate. The rule combines the workers'
    generators (`fl-gan`), their feedback on the same images (`md-gan`), or a node's generator with
    its neighbors' (`gossip`, `gossip-ind`). For gossip, use `clipped-gossip`: a neighbor of weight
    w then moves a node at most wK times as far as the node's own training did since it last mixed
    (K is 2 by default).
    """
    discriminator: str = "same"
    """The rule that combines discriminators; `same`: the generators' rule. `md-gan` does not
    combine them."""
    score_gate: Annotated[float, _FACTOR] = 0.0
    """In `gossip` and `gossip-ind`, drop a received network that performs this many times worse
    than the node's own on 100 local images; 0: off. Honest networks pass at 3. The test costs a few
    forward passes per network.
    """
    guard: Annotated[bool, IF_SET] = True
    """In `gossip`, nodes name and leave out a sender that is out of line again and again, and
    paired nodes also limit how far a partner can move their networks. Coordinators and published
    algorithms, such as `gosgd`, only name it."""

    def _check(self) -> None:
        rule_text(self.generator, "robust.generator")
        if self.discriminator != SAME:
            rule_text(self.discriminator, "robust.discriminator")

    def rule(self, net: Net) -> tuple[str, str]:
        """Returns the key and value of the setting that says how `net` is aggregated."""
        if net == "G" or self.discriminator == SAME:
            return "robust.generator", self.generator
        return "robust.discriminator", self.discriminator

    @property
    def is_trusting(self) -> bool:
        """Whether received networks are simply averaged, without any defense against attackers."""
        return not self.score_gate and {self.rule(net)[1] for net in NETS} == {"mean"}


USUAL_STRENGTH: Final[dict[str, float]] = {
    "sign-flip": 1.0,
    "scaled": 10.0,
    "noise": 1.0,
    "dissensus": 4.0,
    "little": 1.5,
    "free-rider": 0.0,
    "long-steps": 30.0,
}
"""The default of `attack.strength`, by kind."""


DATA_KINDS: Final = frozenset({"wrong-labels", "one-class", "inverted-images", "noise-images"})
"""Attacks that poison the training images and send the result unchanged."""

AIMED: Final = frozenset({"dissensus", "little"})
"""Attacks that use the vectors of other nodes."""


class AttackConfig(Table, frozen=True, kw_only=True):
    """Simulated attackers, which poison the weights that they send or their training images, but
    otherwise follow the protocol. Their scores are not counted."""

    kind: Literal[
        "none",
        "sign-flip",
        "scaled",
        "noise",
        "dissensus",
        "little",
        "free-rider",
        "long-steps",
        "wrong-labels",
        "one-class",
        "inverted-images",
        "noise-images",
    ] = "none"
    """The attack, with strength S. Instead of its vector x, an attacker sends -Sx (`sign-flip`); Sx
    (`scaled`); Gaussian noise S times the size of x (`noise`); the receiver's vector, moved S times
    as far from the mean (`dissensus`); the others' mean, shifted by S standard deviations
    (`little`); or the vectors it received, untrained, plus noise S times their size (`free-rider`).
    For `dissensus` and `little`, a daemon knows only the vectors that it received, while in
    lockstep an attacker knows all. With `long-steps`, each round changes its networks S times as
    much as training does. The other kinds poison the training images: `wrong-labels` (each class is
    labeled as the next), `one-class`, `inverted-images` and `noise-images`.
    """
    strength: Annotated[float | None, AMOUNT] = None
    """The strength S in `attack.kind`; `None`: the default of that kind."""
    nodes: Annotated[int, SOME] = 1
    """Number of attackers. The seed decides which nodes they are."""
    members: tuple[str, ...] = ()
    """Ids of the attackers, such as `["3","7"]`; empty: they are chosen at random."""
    nets: Literal["both", "G", "D"] = "both"
    """The networks to poison: the generator (`G`), the discriminator (`D`) or `both`."""

    @property
    def poisoned(self) -> tuple[Net, ...]:
        """The networks (`G`, `D`) whose weights an attacker falsifies before it sends them.

        It is empty without an attack, and for attacks that poison only training images.
        """
        if self.kind == "none" or self.kind in DATA_KINDS:
            return ()
        return NETS if self.nets == "both" else (self.nets,)
