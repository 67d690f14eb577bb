"""What is configured against members that lie: the rules by which vectors become one.

    median                 a name
    trimmed-mean:2         with a number
    multi-krum:4,10        with several

What each rule does is written in `p2pgan.mixing.robust`.
"""

import math
from dataclasses import dataclass
from typing import Final, Literal

import msgspec

from p2pgan.config.distributions import number
from p2pgan.config.values import check, check_least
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
"""In the place of the discriminators' rule."""


@dataclass(frozen=True)
class RuleText:
    """A rule as it was written."""

    name: str
    numbers: tuple[float, ...] = ()

    def __str__(self) -> str:
        return self.name + (":" if self.numbers else "") + ",".join(f"{n:g}" for n in self.numbers)


def rule_text(text: str, key: str) -> RuleText:
    """The parts of a rule's text.

    Args:
        text: as above.
        key: whose value it is.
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


class RobustConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Against members that send poison: how vectors of several become one."""

    generator: str = "mean"
    """`mean`, `median`, `trimmed-mean:F`, `krum:F`, `multi-krum:F,M`, `geometric-median`,
    `centred-clipping`, `centred-clipping:TAU`, `clipped-gossip` or `clipped-gossip:K`, where F is
    the number of liars to bear with. With `fl-gan` of the generators that came, with `md-gan` of
    the feedback on the same images, with `gossip` and `gossip-ind` of a node's own generator and
    those of its neighbors. There `clipped-gossip` is the one to take: a neighbor whose weight is w
    moves a node no further than w K times what its own training has since it last mixed. K is 2, if
    it is not given. `FILE.py:NAME` is a rule of your own (`docs/guides/own-algorithm.md`)."""
    discriminator: str = "same"
    """The rule for discriminators; `same`: the generator's. Those of `md-gan` are never made
    one."""
    score_gate: float = 0.0
    """With `gossip` and `gossip-ind`: a network that comes is left out if it does more than so many
    times worse on 100 images of the own shard than the node's own; 0: none is looked at. 3 lets
    honest ones pass. It costs a few passes for each arrival (`docs/concepts/robust-mixing.md`)."""

    def __post_init__(self) -> None:
        is_factor = self.score_gate == 0 or 1 <= self.score_gate < math.inf
        check(is_factor, "robust.score_gate", "0, or a factor of at least 1", self.score_gate)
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
        """Whether both networks are plainly averaged, whoever sends."""
        return not self.score_gate and {self.rule(net)[1] for net in NETS} == {"mean"}


# --------------------------------------------------------------------------------------------------
# What is configured of members who do harm, so that it can be seen what withstands them.

USUAL_STRENGTH: Final[dict[str, float]] = {
    "sign-flip": 1.0,
    "scaled": 10.0,
    "noise": 1.0,
    "dissensus": 4.0,
    "little": 1.5,
    "free-rider": 0.0,
}
"""Of each kind that has one."""


DATA_KINDS: Final = frozenset({"wrong-labels", "one-class", "inverted-images", "noise-images"})
"""Attacks by what hostile members learn from (`p2pgan.data.partition`); they send what
comes of it."""


class AttackConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Hostile members, which send something else than their networks or learn from other images
    than theirs (`docs/results/attacks.md`, `docs/results/attacks-coordinator.md`).

    In all else they do as the others, and their scores do not count.
    """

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
    """What they send in the place of their vector `x`. `sign-flip`: `-S x`; `scaled`: `S x`;
    `noise`: normal numbers, S times as large as those of `x`; `dissensus`: the receiver's own
    vector, S times as far from the mean as it is; `little`: the mean of the others, S of their
    standard deviations off in every value. For the last two a daemon knows what it has received,
    and in lockstep everything. `free-rider`: trains nothing, and sends what it has got, with noise
    of S times its size. The others train on poison: `wrong-labels` takes each class for the next,
    `one-class` has images of a single one, `inverted-images` has black for white, `noise-images`
    has nothing but noise."""
    strength: float | None = None
    """S; `None`: the kind's usual one."""
    nodes: int = 1
    """How many members are hostile, drawn from the seed."""
    members: tuple[str, ...] = ()
    """Ids of the hostile members, such as `["3", "7"]`; empty: `nodes` of them are drawn."""
    nets: Literal["both", "G", "D"] = "both"
    """Which networks they send poison for; the other one is sent as it is."""

    def __post_init__(self) -> None:
        check_least("attack.nodes", self.nodes, 1)
        strength = self.strength
        is_number = strength is None or 0 <= strength < math.inf
        check(is_number, "attack.strength", "0 or more", strength)

    @property
    def poisoned(self) -> tuple[Net, ...]:
        """The networks that are not sent as they are; none without an attack."""
        if self.kind == "none" or self.kind in DATA_KINDS:
            return ()
        return NETS if self.nets == "both" else (self.nets,)
