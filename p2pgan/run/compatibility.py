"""Checks which settings can be combined: `check` rejects conflicts, `idle` finds unused keys.

Most refusals are derived from `p2pgan.run.components`, which also explains the notation. The rows
below are the conflicts that no shared property explains. `docs/reference/compatibility.md` is
generated from both. Checks that depend on sizes, networks or images are in `p2pgan.run.validation`.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Set
from fnmatch import fnmatchcase
from functools import cache
from typing import Final, NamedTuple

from p2pgan.config._model_kind import model_kind
from p2pgan.config.robust import DATA_KINDS, SAME, rule_text
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import value_of
from p2pgan.errors import ConfigError
from p2pgan.gan.losses import LOSSES
from p2pgan.gan.models import task_of
from p2pgan.mixing.algorithms import ALGORITHMS, OPTIONAL, TRAITS, Algorithm, algorithm
from p2pgan.overlay.resolve import is_family
from p2pgan.run import components
from p2pgan.run.components import (
    ALL,
    ALWAYS,
    COORDINATED,
    FORGED,
    HEARING,
    ROUNDED,
    RULE,
    RULE_KEYS,
    SPARSE,
    TRAVEL,
    AlgorithmKind,
    Clock,
    Component,
)

OPTIONS: Final = {
    key: f"--{key}".replace("_", "-")
    for key in ("algorithm", "final", "exchange_epochs", "minutes")
}
"""The command-line options by which errors name these keys."""

VOTERS_MAX: Final = 3000
"""Maximum number of simulated nodes with `final=agree`, where each node stores all votes."""

_DEFAULT: Final = RunConfig()
_UNSIGNED: Final = "|".join(name for name, one in LOSSES.items() if one.logits == "unsigned")
_LOG_ODDS: Final = "|".join(name for name, one in LOSSES.items() if one.logits == "log odds")
_PSEUDO_KEYS: Final = ("clock", "task")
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
_PARENTS: Final = dict.fromkeys(("apart", "own draw", "own mixer"), "average")
_PARENTS["asynchronous"] = "federated"


class Refusal(NamedTuple):
    """A rule that rejects one combination of settings for some kinds of algorithms.

    `when` is the condition, in the notation of `p2pgan.run.components`. `expected` names the
    allowed values, and may give the reason after "because". The texts are format strings: `{name}`
    is the algorithm, `{default}` the rejected key's default, and `{config.KEY}` any setting.
    """

    kinds: Set[AlgorithmKind]
    when: str
    """Conditions; the first is about the key that the error names."""
    expected: str
    hint: str = ""
    beside: str = ""
    """Another setting to name in the error's location."""
    reason: str = ""
    """The reason for a derived row; empty for the rows that are written out."""

    def concerns(self, chosen: Algorithm) -> bool:
        return not chosen.kinds.isdisjoint(self.kinds)

    def refused(self, config: RunConfig, clock: Clock | None = None) -> list[str]:
        """Returns the configuration keys that this rule rejects in `config`, or an empty list.

        The rule applies if all conditions in `when` hold. The keys are those that meet its first
        condition.
        """
        return next(iter(_met(self.when, config, clock)), [])


def check(config: RunConfig, clock: Clock | None, chosen: Algorithm | None = None) -> None:
    """Raises an error if `config` has settings that cannot be combined.

    Args:
        clock: how the nodes are run (`lockstep`, `virtual`, `daemons`, ...); `None` checks only the
            conflicts that do not depend on that.
        chosen: the algorithm to check with; `None`: the one that `config` names.
    Raises:
        ConfigError: for the first conflict, with both settings and the reason.
    """
    refuse(ROWS, config, chosen or algorithm(config.algorithm), clock)


def conflicts(config: RunConfig, clock: Clock | None, chosen: Algorithm) -> set[tuple[int, str]]:
    """Returns all conflicts between the settings in `config`, without raising an error.

    Each is a pair: the index in `ROWS` of the rule that is violated, and the key that it rejects.
    """
    holds = cache(lambda term: _holds(term, config, clock))  # many rows share their terms
    return {
        (place, key)
        for place, row in enumerate(ROWS)
        if row.concerns(chosen) and any(map(holds, _conditions(row.when)[-1]))
        for key in row.refused(config, clock)
    }


def idle(config: RunConfig, clock: Clock | None, given: Collection[str]) -> dict[str, list[str]]:
    """Finds the keys that the user set (`given`) but that have no effect on the run.

    The result maps each reason to its keys. Keys at their default value are not reported, nor is an
    overlay file, which always lists the nodes. `clock` says how the nodes are run; if it is `None`,
    only keys that the algorithm never reads are reported.
    """
    chosen, by_reason = algorithm(config.algorithm), defaultdict(list)
    unread = chosen.unread(config) - {"fl.secure"}
    unread -= set() if is_family(config.overlay) else {"overlay", "allow_disconnected"}
    for key in sorted(given):
        if value_of(config, key) == value_of(_DEFAULT, key):
            continue
        if key in unread and not chosen.daemons_read(key):
            by_reason[f"`{chosen.name}` does not use it"].append(key)
        elif clock and (titles := _absent_readers(key, config, clock, chosen)):
            by_reason[f"it is only for {' and '.join(titles)}"].append(key)
    return by_reason


def _absent_readers(key: str, config: RunConfig, clock: Clock, chosen: Algorithm) -> list[str]:
    """Returns the names of the features that use the setting `key`, if all of them are off.

    The list is empty if one of them is on, or if the setting belongs to no particular feature.
    """
    for name in [key[: end.end()] for end in re.finditer("[._]|$", key)]:
        readers = [one for one in components.COMPONENTS if name in one.reads.split()]
        if readers and not any(
            chosen.kinds & kinds_of(one) and _met(one.when, config, clock) for one in readers
        ):
            return list(dict.fromkeys(one.title for one in readers))
    return []


def refuse(
    rows: Iterable[Refusal], config: RunConfig, chosen: Algorithm, clock: Clock | None = None
) -> None:
    """Raises a `ConfigError` for the first rule in `rows` that `config` violates, if any."""
    for row in rows:
        if not row.concerns(chosen) or not (met := _met(row.when, config, clock)):
            continue
        key, *others = dict.fromkeys(keys[0] for keys in met)
        words = {"name": chosen.name, "default": _text(_DEFAULT, key), "config": config}
        error = ConfigError(
            expected=row.expected.format(**words),
            got=f"`{chosen.name if key == 'algorithm' else _text(config, key)}`",
            at=OPTIONS.get(key, key) + (row.beside and f", with `{row.beside.format(**words)}`"),
            hint=row.hint.format(**words),
        )
        first, *beside = (_setting(config, one, clock) for one in (key, *others))
        if not row.reason:
            allowed, _, why = error.expected.partition(" because ")
            raise error.changed(message=why and f"cannot use {first} because {why}; use {allowed}")
        raise error.changed(
            at=", ".join(
                OPTIONS.get(one, one) for one in (key, *others) if one not in _PSEUDO_KEYS
            ),
            message=f"{first} cannot be combined with {' and '.join(beside)}: {row.reason}",
            hint=error.hint or _other_algorithms(config, clock, key, others) or _EITHER,
        )


def _other_algorithms(config: RunConfig, clock: Clock | None, key: str, others: list[str]) -> str:
    """Returns a hint that lists the algorithms under which `config` has no conflicts.

    `key` and `others` are the conflicting keys. The hint is empty unless `algorithm` is among them.
    """
    names = [
        f"`{name}`"
        for name, one in ALGORITHMS.items()
        if "algorithm" in (key, *others) and one.kinds & HEARING
        if (key == "fl.secure" or one.reads(key)) and not conflicts(config, clock, one)
    ]
    return f"these settings work with {', '.join(names)}" if names else ""


@cache
def key_of(term: str) -> str:
    """Returns the configuration key that a test refers to: `final` for `final=agree`."""
    return re.split("[!=>]", term)[0]


@cache
def _conditions(when: str) -> list[list[str]]:
    return [condition.split(" or ") for condition in when.split(" & ")]


def _met(when: str, config: RunConfig, clock: Clock | None) -> list[list[str]]:
    """Evaluates `when`, a condition such as `a or b & c=1`, against the settings.

    If it holds, returns one list for each part between `&`, with the keys whose tests passed.
    Otherwise returns an empty list.
    """
    met = []
    for terms in _conditions(when):
        keys = [key_of(term) for term in terms if _holds(term, config, clock)]
        if not keys:
            return []
        met.append(keys)
    return met


def _holds(term: str, config: RunConfig, clock: Clock | None) -> bool:
    key = key_of(term)
    if key == term and key not in RULE_KEYS:
        return bool(value_of(config, key) != value_of(_DEFAULT, key))
    if ">" in term:
        return (value_of(config, key) or 0) > int(term.partition(">")[2])
    left, _, patterns = (f"{key}!=mean" if key == term else term).partition("=")
    text = model_kind(config.model).family if key == "model" else _text(config, key, clock)
    return any(fnmatchcase(text, one) for one in patterns.split("|")) != left.endswith("!")


def _text(config: RunConfig, key: str, clock: Clock | None = None) -> str:
    """Returns the value of the setting `key` as text, spelled as a user would type it.

    `robust.discriminator=same` gives `mean`, so that a rule that both networks share is reported
    only once, under `robust.generator`.
    """
    if key in _PSEUDO_KEYS:
        return str(clock) if key == "clock" else task_of(config.model)
    value = value_of(config, key)
    if key in RULE_KEYS:
        return "mean" if value == SAME else str(rule_text(value, key))
    if isinstance(value, bool):
        return str(value).lower()
    return f"{value:g}" if isinstance(value, float) else str(value)


def _setting(config: RunConfig, key: str, clock: Clock | None) -> str:
    text = f"{key}={_text(config, key, clock)}"
    return _IN_WORDS.get(text, f"`{text.removeprefix('algorithm=')}`")


def kinds_of(component: Component) -> Set[AlgorithmKind]:
    """Returns the kinds of algorithms to which a feature (`component`) applies."""
    key = key_of(component.when.split()[0])
    return component.kinds or {
        family
        for family, traits in TRAITS.items()
        if key.startswith(traits.reads) or not key.startswith(OPTIONAL)
    }


def _derived() -> Iterator[Refusal]:
    """Yields a rejection rule for each pair of features that cannot be combined.

    Two features conflict if one needs a property, such as seeing each update separately, that the
    other takes away.
    """
    for name, wanted in components.PROPERTIES.items():
        losers = [
            (one, kinds_of(one)) for one in components.COMPONENTS if name in one.loses.split()
        ]
        for needy in (one for one in components.COMPONENTS if name in one.needs.split()):
            hint, ours = needy.hint or components.REMEDIES.get(name, ""), kinds_of(needy)
            for loser, theirs in losers:
                both = {
                    kind
                    for one, other in ((ours, theirs), (theirs, ours))
                    for kind in one
                    if kind in other or _PARENTS.get(kind) in other
                }
                if both and loser is not needy:
                    is_algorithm = needy.when.startswith(ALWAYS)
                    expected = "another algorithm" if is_algorithm else "`{default}`"
                    when, reason = f"{needy.when} & {loser.when}", f"{needy.title} needs {wanted}"
                    yield Refusal(both, when, expected, hint, reason=reason)


_EITHER: Final = "remove one of the two settings"
_JUDGED: Final = "`judges.rule={config.judges.rule}`"
_VOTING: Final = " or ".join(f"{key}!=mean|clipped-gossip*" for key in RULE_KEYS)
_FIXED: Final = "`exchange.draw=push` uses the overlay's edges without its schedule"


def _rule(patterns: str) -> str:
    return " or ".join(f"{key}={patterns}" for key in RULE_KEYS)


# fmt: off
_WRITTEN: Final = (
    Refusal(ALL, "minutes & privacy.noise or privacy.epsilon",
            "no time limit because a private mixture is fitted once, and DP-SGD needs a fixed "
            "number of iterations to compute its ε"),
    Refusal({"images"}, "minutes & replay.alone>0",
            "`--iterations` because `replay.alone` is a share of the iterations",
            "set `replay.alone=0` to send images from the first round"),
    Refusal(ALL, "minutes & clock=lockstep|torchrun",
            "the option `--minutes` because this command does not read the setting"),
    Refusal({"swap", "feedback", "images", "sum-weights", "push-sum"}, "exchange.draw=pairs",
            "`auto` or `push` because only plain averaging has pairs", beside="{name}"),
    Refusal({"average"}, "exchange.fanout or exchange.probability or exchange.threshold or "
            "exchange.staleness or exchange.fixed_points or train.tracking or "
            "model=mixture & exchange.draw=pairs",
            "`auto` because a paired node averages with one partner after every round",
            "set `exchange.draw=auto`", "exchange.draw=pairs"),
    Refusal({"average"}, f"{_VOTING} & exchange.draw=pairs",
            "`clipped-gossip` because a paired node has one arrival, and cannot outvote it",
            "set `exchange.draw=push`", "exchange.draw=pairs"),
    Refusal({"own draw", "own mixer"}, "exchange.draw=pairs",
            "`auto` because the algorithm has a rule of exchange of its own", beside="{name}"),
    Refusal({"images"}, "final=average",
            "`none` or `agree` because the average of independently trained networks is useless",
            beside="{name}"),
    Refusal({"split"}, "final", "`none` because there is only one generator",
            "leave it out with `md-gan`"),
    Refusal({"split"}, "md.staleness!=none & md.asynchronous=false",
            "`none` because synchronous feedback is never late", "set `md.asynchronous=true`"),
    Refusal({"split"}, "judges.reminding & coordinator.lose_every=0",
            "0 because it only applies when workers are lost",
            "set `coordinator.lose_every`"),
    Refusal(ALL, "train.projection & train.conditional=false",
            "`false` because the run is not conditional", "set `train.conditional=true`"),
    Refusal(ALL, f"train.augment & train.loss={_UNSIGNED}",
            "`false` because it detects overfitting by the sign of the logits, which has no "
            "meaning with this loss",
            "use `hinge`, `nonsaturating` or `relativistic`"),
    Refusal({"feedback", "split"}, f"train.loss!={_LOG_ODDS} & judges.rule=odds|forgiving",
            f"`nonsaturating` or `minimax` because {_JUDGED} needs logits that are log odds",
            "set `judges.rule=forgiver-first`, which works with any loss"),
    Refusal({"average", "feedback"}, _rule("centred-clipping*"),
            "another rule because in gossip each node clips around its own weights",
            "use `clipped-gossip`"),
    Refusal(COORDINATED, _rule("clipped-gossip*"),
            "another rule because this one is for peers, not for a coordinator"),
    Refusal({"federated"}, f"{_rule('centred-clipping:*')} & {TRAVEL}",
            "`centred-clipping` without a distance because Adam's moments have another scale",
            f"leave out `TAU`, or `{TRAVEL}`"),
    Refusal({"split"}, "robust.discriminator",
            "`mean` because `md-gan` never combines its discriminators"),
    Refusal({"split"}, "robust.generator=median|trimmed-mean:* & md.share & model!=joint",
            "a rule that is not coordinate-wise because `md.share` leaves most values unsent",
            "use `geometric-median`, or `md.share=1`"),
    Refusal({"split"}, "md.batches or md.logarithm or md.models or judges.rule & model=joint",
            "`{default}` because every worker judges its own batch with this model's heads",
            "use a `res-` model", "model={config.model}"),
    Refusal({"split"}, "judges.reminding & model=joint",
            "0 because this model replays what lost workers have taught",
            beside="model={config.model}"),
    Refusal({"split"}, "md.staleness=parameter & model=joint",
            "`none` or `delay` because every step changes all weights of this model",
            beside="model={config.model}"),
    Refusal({"federated"}, "exchange.weighting=samples",
            "`auto` because this key applies to `gossip`, not to `{name}`",
            "with a coordinator, set `fl.weighting`"),
    Refusal({"apart", *ALL - {"average", "federated"}}, "exchange.weighting=samples",
            "`auto` because this key applies to `gossip`, not to `{name}`"),
    Refusal({"average"}, f"exchange.weighting=samples & {RULE} or robust.score_gate",
            "`uniform` because `robust` settings give all nodes equal weight", _EITHER),
    Refusal(ALL, "codec.feedback & codec.format=float32 & codec.factored=false & "
            "codec.sparse=auto|none & algorithm!=adacomp",
            "`false` because `codec.format=float32` has no error to feed back",
            "add `codec.format=int8`, or `bfloat16`"),
    Refusal({"federated"}, f"{ROUNDED} & fl.send=deltas & {TRAVEL}",
            "`{default}` because it cannot encode negative changes of Adam's moments",
            "use `fl.send=weights`"),
    Refusal({"average", "feedback", "federated"}, "codec.factored & exchange.moments!=travel",
            "`false` because Adam's moments are not sent", f"add `{TRAVEL}`"),
    Refusal({"swap"}, "codec.factored & exchange.moments!=travel & swap.moments!=travel",
            "`false` because Adam's moments are not sent", "add `swap.moments=travel`"),
    Refusal(HEARING - COORDINATED, f"{FORGED} & {SPARSE}",
            "`none` because attacks on `codec.sparse` changes are not simulated", _EITHER),
    Refusal({"federated"}, f"fl.secure or fl.send & {SPARSE} or fl.fairness",
            "`{default}` because `codec.sparse` and `fl.fairness` have their own update format",
            _EITHER),
    Refusal(ALL, "attack.kind=wrong-labels & train.conditional=false",
            "another attack because the run does not train on labels",
            "set `train.conditional=true`, or use `one-class`"),
    Refusal(COORDINATED, "attack.kind=dissensus",
            "another attack because all workers of `{name}` share one model"),
    Refusal({"split"}, "attack.kind=little|free-rider|long-steps",
            "another attack because workers of `md-gan` see only their own feedback",
            "use `sign-flip`, `scaled` or `noise`"),
    Refusal(HEARING, "attack.kind & final=agree",
            "`none` because attacks on an election are not simulated",
            "leave out `--final`"),
    Refusal(ALL, "exchange.moments or codec.factored or train.beta1 or train.beta2 "
            "& train.optimizer=sgd", "`{default}` because SGD has no moments", _EITHER,
            "train.optimizer=sgd"),
    Refusal({"swap"}, "swap.moments=travel & train.optimizer=sgd",
            "`stay` because SGD has no moments",
            "set `swap.moments=stay`", "train.optimizer=sgd"),
    Refusal(ALL, "privacy.budget & privacy.noise=0 & privacy.epsilon=None",
            "`privacy.epsilon` as well because a budget alone does not turn privacy on"),
    Refusal(ALL, "privacy.epsilon=None & privacy.noise=0 & task=mixture",
            "a target ε because a mixture model is built from private statistics",
            beside="model={config.model}"),
    Refusal(ALL, "algorithm!=gossip-sites|gossip|centralised|standalone & model=mixture",
            "`gossip-sites`, `gossip`, `centralised` or `standalone` because no other algorithm "
            "supports mixture models", beside="model={config.model}"),
    Refusal(ALL, f"train.ema or train.tracking or train.proximal or start_from or {SPARSE} or "
            "robust.score_gate or attack.kind or final=agree & task=mixture",
            "`{default}` because a mixture model is not trained by gradient steps",
            beside="model={config.model}"),
    Refusal(ALL, "train.learning_rate or train.optimizer or train.beta1 or train.beta2 or "
            "train.ema or train.tracking or train.proximal or exchange.moments or "
            f"attack.kind={'|'.join(sorted(DATA_KINDS))} & task=own",
            "`{default}` because a `Task` has its own optimizers and batches",
            "set it in the task"),
    Refusal(ALL, "train.augment or robust.score_gate or score.discriminators & task=autograd",
            "`{default}` because the discriminator takes labels or rates image patches"),
    Refusal(ALL, "train.precision & model=own|mixture or privacy.noise or privacy.epsilon or "
            "algorithm=gossip-feedback", "`float32` because this run does not support it",
            "your own networks can use `torch.autocast` themselves"),
    Refusal({"split"}, "train.precision & model!=joint",
            "`float32` because this run does not support it",
            "your own networks can use `torch.autocast` themselves"),
    Refusal(ALL, "train.augment or train.optimizer or exchange.moments & model=joint",
            "`{default}` because this model has its own augmentation and optimizer",
            "use a `res-` model", "model={config.model}"),
    Refusal(ALL, "site.small_groups=pool & model!=joint",
            "`omit` because only a `joint-` model keeps a small class from being sampled by site",
            "use a `joint-` model, which needs the pretrained weights", "model={config.model}"),
    Refusal({"split"}, "site.small_groups=pool",
            "`omit` because the workers of `{name}` send statistics of each of their classes"),
    Refusal({"alone"}, "site.small_groups=pool",
            "`omit` because the sites of `{name}` learn nothing together"),
    Refusal(ALL, f"site.small_groups=pool & {RULE} or robust.score_gate",
            "`omit` because a robust run does not believe the other sites' numbers of patients"),
    Refusal(ALL, "robust.score_gate & algorithm!=gossip-sites & task=sites",
            "0 because this algorithm sends the site model's discriminators", "use `gossip-sites`",
            "model={config.model}"),
    Refusal({"federated"}, "fl.weighting=samples & fl.secure & dataset=own & clock=virtual|daemons",
            "`uniform` because `fl.secure=true` hides the workers' updates, so that they cannot be "
            "weighted by their private image counts"),
    Refusal(ALL - COORDINATED,
            f"final=agree & nodes>{VOTERS_MAX} & clock=lockstep|torchrun|virtual",
            f"`average` because at most {VOTERS_MAX:,} simulated nodes can hold an election",
            "set `--final average`",
            "nodes={config.nodes}"),
    Refusal(ALL - COORDINATED, "score.patience & clock=virtual",
            "0 because peers do not see their scores in virtual time"),
    Refusal(COORDINATED,
            "virtual.loss or virtual.duplication or virtual.reordering or virtual.corruption or "
            "virtual.delay_rounds or virtual.preset & clock=virtual",
            "`{default}` because a coordinator needs reliable, ordered connections",
            "crashes, freezes, partitions, latencies and bandwidths are fine"),
)

ROWS: Final = (*_derived(), *_WRITTEN)
"""All refusals that follow from the settings and the clock."""

SCHEDULE: Final = (
    Refusal({"own draw", "own mixer", *HEARING - COORDINATED - {"average"}}, ALWAYS,
            "`gossip` or `gossip-ind` because the overlay has a schedule", _FIXED),
    Refusal({"average"},
            "exchange.fanout or exchange.probability or exchange.fixed_points or train.tracking",
            "`{default}` because the overlay has a schedule", _FIXED),
)
"""Settings that are rejected on an overlay with a schedule."""

SHARES: Final = (
    Refusal({"average"},
            f"{RULE} or robust.score_gate or exchange.staleness or exchange.weighting=samples",
            "`{default}` because the schedule sets the mixing weights",
            "use `one-peer-exponential`"),
)
"""Settings that are also rejected if the schedule sets the mixing weights."""

WITHOUT_IMAGES: Final = (
    Refusal(COORDINATED, "exchange_epochs",
            "`--exchange-every` because a coordinator without images cannot count epochs"),
    Refusal({"split"}, "judges.rule!=mean & md.moves=false",
            "`mean` because other rules weight fixed discriminators by their shard sizes",
            "leave out `md.moves=false`, or give the coordinator the data set"),
)
"""Settings that are rejected at a coordinator that lacks its workers' images."""
# fmt: on
