"""What goes with what: every refusal that follows from algorithm, settings and clock alone.

A row is a `Refusal`; `docs/reference/compatibility.md` is made of them. What
depends on sizes, networks or images stands in `p2pgan.run.validation`.
"""

from collections.abc import Iterable, Mapping, Sequence, Set
from fnmatch import fnmatchcase
from typing import Final, Literal, NamedTuple, get_args

from p2pgan.config.robust import DATA_KINDS, SAME, rule_text
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import value_of
from p2pgan.errors import ConfigError
from p2pgan.mixing.algorithms import NO_PERMUTATION, Algorithm, Family
from p2pgan.mixing.attacks import AIMED

# The notation of rows.
#
# A row's conditions are text, so that the reference page shows exactly what is checked:
#
#     train.ema                     the key has another value than its default
#     final=agree|average           it has one of these; `*` stands for any text
#     attack.kind!=none|noise       it has none of these
#     fl.secure or fl.momentum      either holds
#     fl.secure & codec.format      both hold; `or` binds closer

AlgorithmKind = Family | Literal["apart", "own draw", "own mixer", "asynchronous"]
"""A family, or those of one that have something special."""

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

    kinds: Set[AlgorithmKind]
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


ALL: Final[set[AlgorithmKind]] = {*get_args(Family)}
_COORDINATED: Final[set[AlgorithmKind]] = {"federated", "split"}
_SUMS: Final[set[AlgorithmKind]] = {"sum-weights", "push-sum", "pairwise"}
_HEARING: Final = ALL - {"alone", "pooled"}

_ALWAYS: Final = "algorithm=*"
_RULE: Final = " or ".join(RULE_KEYS)
_WARY: Final = f"{_RULE} or robust.score_gate"
_ROUNDED: Final = "codec.format or codec.factored"
_SPARSE: Final = "codec.sparse!=auto|none"
_CHANGES: Final = f"{_SPARSE} or fl.fairness"
_PRIVATE: Final = "privacy.noise or privacy.epsilon"
_TRAVEL: Final = "exchange.moments=travel"
_FORGED: Final = f"attack.kind!=none|{'|'.join(sorted(DATA_KINDS))}"
_EITHER: Final = "leave one of the two out"
_SIMULATE: Final = "`p2pgan simulate --algorithm {name}`"


def _rule(patterns: str) -> str:
    return " or ".join(f"{key}={patterns}" for key in RULE_KEYS)


# fmt: off
SECURE: Final = (
    Refusal(ALL - {"federated"}, f"{_ALWAYS} & fl.secure",
            "`fl-gan`, whose coordinator needs nothing but a sum", beside="fl.secure=true"),
    Refusal({"federated"}, f"{_RULE} & fl.secure",
            "`mean` with `fl.secure=true`: single updates are hidden", _EITHER),
    Refusal({"federated"}, f"{_TRAVEL} & fl.secure",
            "`stay` or `reset`: second moments are far smaller than a masked step",
            beside="fl.secure=true"),
)

IMAGES: Final = (
    Refusal({"images"}, f"{_ALWAYS} & {_PRIVATE}",
            "no generated images among the real ones, since all are counted as private",
            "take `gossip`", "privacy"),
    Refusal(ALL, f"replay.share & {_PRIVATE}",
            "no generated images among the real ones, since all are counted as private",
            _EITHER, "privacy"),
    Refusal({"images"}, "final=average",
            "`none` or `agree`: a mean of networks that never met is worth nothing",
            beside="{name}"),
)

PARTIES: Final = (
    Refusal({"split"}, "final", "`none`: there is one generator, so nothing to agree on",
            "leave it out with `md-gan`"),
    Refusal({"split"}, "md.staleness!=none & md.asynchronous=false",
            "`none`, where the coordinator waits for all feedback", "set `md.asynchronous=true`"),
    Refusal({"split"}, "judges.reminding & coordinator.lose_every=0",
            "0, where no worker is lost of which the generator could be reminded",
            "set `coordinator.lose_every`"),
)

TRAINING: Final = (
    Refusal({"feedback", "split"}, "train.loss=relativistic",
            "another loss with `{name}`, whose feedback is of generated images alone"),
    Refusal({"feedback", "split"}, "train.augment",
            "`false` with `{name}`, whose feedback is of plain images"),
    Refusal(ALL, "train.projection & train.conditional=false",
            "`false` without classes", "set `train.conditional=true`"),
    Refusal(ALL, "train.augment & train.loss=lsgan|wgan-gp",
            "`false` with a loss whose logits do not show overfitting by their sign",
            "take `hinge`, `nonsaturating` or `relativistic`"),
)

_JUDGED: Final = "`judges.rule={config.judges.rule}`"
TOGETHER: Final = (
    Refusal({"feedback"}, "train.conditional",
            "`false` with `{name}`: logits say nothing of classes", _EITHER),
    Refusal({"split"}, "train.conditional & judges.rule!=mean",
            f"`false` with {_JUDGED}: logits say nothing of classes", _EITHER),
    Refusal({"feedback", "split"}, "train.loss!=nonsaturating|minimax & judges.rule=odds|forgiving",
            f"`nonsaturating` or `minimax` with {_JUDGED}: others have no odds",
            "`forgiver-first` goes with any loss"),
    Refusal({"feedback"}, _FORGED,
            "`none` with `{name}`, where attacks on logits are not modelled", _EITHER),
    Refusal({"split"}, f"{_FORGED} & judges.rule!=mean",
            f"`none` with {_JUDGED}, where attacks on logits are not modelled", _EITHER),
    Refusal({"split"}, "judges.rule!=mean & md.asynchronous",
            "`mean`, where each feedback is applied on its own", "leave out `md.asynchronous`"),
    Refusal({"split"}, f"{_RULE} & judges.rule!=mean", f"`mean` with {_JUDGED}", _EITHER),
)

RULES: Final = (
    Refusal({"own mixer"}, _WARY, "`{default}` with `{name}`, whose mixer decides alone",
            "do it in the mixer, or leave out `mix`"),
    Refusal({"images"}, _RULE, "`mean` with `{name}`, whose nodes mix no networks"),
    Refusal({"swap"}, _RULE, "`mean` with `{name}`, whose discriminators are taken as they come",
            "`gossip` and `gossip-ind` have rules"),
    Refusal(_SUMS, _RULE, "`mean` with `{name}`, whose nodes count on sums that stay as they are",
            "`gossip` and `gossip-ind` have rules"),
    Refusal({"average", "feedback"}, f"{_RULE} & {_TRAVEL}",
            "`mean` where Adam's moments travel, of which small lies do great harm",
            f"leave out `{_TRAVEL}`"),
    Refusal({"average", "feedback"}, _rule("centred-clipping*"),
            "another rule, as a node is its own centre", "take `clipped-gossip`"),
    Refusal(_COORDINATED, _rule("clipped-gossip*"), "a rule that makes one vector of many"),
    Refusal({"federated"}, f"{_RULE} & final=average",
            "`mean` with `final=average`, which averages", "leave out `--final`"),
    Refusal({"federated"}, f"{_rule('centred-clipping:*')} & {_TRAVEL}",
            "`centred-clipping` without a distance, since Adam's moments have others",
            f"leave out `TAU`, or `{_TRAVEL}`"),
    Refusal({"split"}, "robust.discriminator",
            "`mean` with `md-gan`, whose discriminators are never made one"),
    Refusal({"split"}, "robust.generator & md.asynchronous",
            "`mean`, where each feedback is applied on its own", "leave out `md.asynchronous`"),
    Refusal({"split"}, "robust.generator=median|trimmed-mean:* & md.share",
            "a rule that looks at whole vectors, where most values are not sent",
            "take `geometric-median`, or `md.share=1`"),
)

WEIGHTING: Final = (
    Refusal({"federated"}, "exchange.weighting=samples",
            "`auto` with `{name}`: `gossip` counts by images",
            "`fl.weighting` does it for a coordinator"),
    Refusal({"apart", *ALL - {"average", "federated"}}, "exchange.weighting=samples",
            "`auto` with `{name}`: `gossip` counts by images"),
    Refusal({"average"}, f"exchange.weighting=samples & {_WARY}",
            "`uniform` with `robust`, where no node counts for more than others", _EITHER),
)

CODEC: Final = (
    Refusal(ALL, "codec.feedback & codec.format=float32 & codec.factored=false & "
            "codec.sparse=auto|none & algorithm!=adacomp",
            "`false` with `codec.format=float32`, which leaves nothing out",
            "add `codec.format=int8`, or `bfloat16`"),
    Refusal({"images"}, _ROUNDED, "`{default}` with `{name}`, which sends images and no networks",
            "an image is a byte a pixel already"),
    Refusal(_SUMS, _ROUNDED, "`{default}` with `{name}`, whose sums have to stay as they are",
            "`gossip` and `fl-gan` send rounded networks"),
    Refusal({"federated"}, f"{_ROUNDED} & fl.secure",
            "`{default}` with `fl.secure=true`: masks are as large as float32 numbers", _EITHER),
    Refusal({"federated"}, f"{_ROUNDED} & fl.send=deltas & {_TRAVEL}",
            "`{default}` where changes of Adam's moments are sent, which may be negative",
            "take `fl.send=weights`"),
    Refusal({"average", "feedback", "federated"}, "codec.factored & exchange.moments!=travel",
            "`false` where Adam's moments are not sent", f"add `{_TRAVEL}`"),
    Refusal({"swap"}, "codec.factored & exchange.moments!=travel & swap.moments!=travel",
            "`false` where Adam's moments are not sent", "add `swap.moments=travel`"),
)

_BEHIND: Final = f"{_TRAVEL} or train.tracking"
CHANGES: Final = (
    Refusal({"images", "split", *_SUMS}, _SPARSE, "`none` with `{name}`",
            "`gossip`, `gossip-swap`, `fl-gan` and `adacomp` send changes"),
    Refusal(_HEARING, f"{_BEHIND} & {_SPARSE}",
            "`{default}` with `codec.sparse`, which sends networks alone", _EITHER),
    Refusal(_HEARING - _COORDINATED, f"{_FORGED} & {_SPARSE}",
            "`none` with `codec.sparse`, where forged differences are not modelled", _EITHER),
    Refusal({"federated"}, f"fl.secure or fl.send & {_CHANGES}",
            "`{default}` with `codec.sparse` or `fl.fairness`, which have updates of their own",
            _EITHER),
    Refusal({"federated"}, f"fl.fairness & {_BEHIND} or {_RULE} or {_PRIVATE}",
            "0 with travelling moments, tracking, robust rules or `privacy`: it rests on the loss "
            "that each worker tells", _EITHER),
    Refusal({"federated"}, "train.tracking & fl.elastic",
            "false unless workers take the coordinator's networks whole", _EITHER),
    Refusal({"asynchronous"},
            f"fl.fraction or fl.momentum or fl.elastic or fl.fairness or fl.secure or fl.send or "
            f"{_BEHIND} or {_RULE} or final",
            "`{default}` with `{name}`, which applies each update on its own", "take `fl-gan`"),
)

ATTACKS: Final = (
    Refusal({"images"}, _FORGED, "another attack, where no networks are sent",
            "`one-class` and `wrong-labels` spoil what images are made of"),
    Refusal(ALL, "attack.kind=wrong-labels & train.conditional=false",
            "another attack, where labels are not used",
            "set `train.conditional=true`, or take `one-class`"),
    Refusal(_COORDINATED, "attack.kind=dissensus", "another attack: with `{name}` all agree"),
    Refusal({"split"}, "attack.kind=little|free-rider",
            "another attack: workers of `md-gan` know of no feedback but their own",
            "`sign-flip`, `scaled` and `noise` need to know nothing"),
)

VOTES: Final = (
    Refusal(_HEARING, "attack.kind & final=agree",
            "`none` with `final=agree`, where attacks on votes are not modelled",
            "leave out `--final`"),
)

GATE: Final = (
    Refusal(_HEARING - {"average", "feedback"}, "robust.score_gate", "0 with `{name}`",
            "`gossip` and `gossip-ind` have it"),
    Refusal(ALL, f"robust.score_gate & {_TRAVEL}", "0 where Adam's moments travel",
            f"leave out `{_TRAVEL}`"),
)

TRACKING: Final = (
    Refusal({"swap", "feedback", "sum-weights", "push-sum"}, "train.tracking",
            "false with `{name}`, whose exchanges do not keep sums of both networks",
            "`gossip`, `gossip-ind`, `ad-psgd` and `fl-gan` have it"),
    Refusal({"own draw", "own mixer"}, "train.tracking",
            "false with `{name}`, whose exchanges are not known to keep sums"),
    Refusal({"average"},
            "train.tracking & exchange.draw=push or exchange.probability or exchange.threshold",
            "false where not everybody sends and hears: corrections would wander off",
            "leave out `exchange.draw`, `probability` and `threshold`, or take `ad-psgd`"),
    Refusal({"average", "pairwise", "federated"}, f"train.tracking & {_WARY}",
            "false with robust rules, which judge networks alone"),
    Refusal({"federated"}, "train.tracking & fl.fraction or fl.momentum or fl.secure",
            "false unless the coordinator makes a plain mean of all workers",
            "leave out `fl.fraction`, `fl.momentum` and `fl.secure`"),
    Refusal({"federated"}, "train.tracking & fl.step_size",
            "false unless the coordinator takes the whole step to the mean",
            "leave out `fl.step_size`"),
)

PRIVACY: Final = (
    Refusal(ALL, f"train.augment & {_PRIVATE}",
            "`false` with `privacy`: its probability follows the images without noise", _EITHER),
    Refusal(ALL, f"final=agree & {_PRIVATE}",
            "`none` or `average`: a vote tells others of the images that it rests on",
            beside="privacy"),
    Refusal(ALL, f"robust.score_gate & {_PRIVATE}",
            "0 with `privacy`: whom a node lets in would tell others of its images",
            "`clipped-gossip` looks at none"),
)

_FIXED: Final = "`exchange.draw=push` uses the overlay's edges without its schedule"
SCHEDULE: Final = (
    Refusal({"own draw", "own mixer", *_HEARING - _COORDINATED - {"average"}}, _ALWAYS,
            "`gossip` or `gossip-ind` on an overlay with a schedule", _FIXED),
    Refusal({"average"},
            "exchange.fanout or exchange.probability or exchange.fixed_points or train.tracking",
            "`{default}` on an overlay with a schedule", _FIXED),
)

SHARES: Final = (
    Refusal({"average"}, f"{_WARY} or exchange.staleness or exchange.weighting=samples",
            "`{default}` where a schedule gives the shares", "take `one-peer-exponential`"),
)

ASKING: Final = (
    Refusal({"feedback"}, _ALWAYS,
            "another algorithm: daemons cannot ask each other in every iteration yet",
            f"{_SIMULATE} runs it; `md-gan` with `judges.rule=odds` is what it does with a "
            "coordinator"),
)

PERMUTATION: Final = (
    Refusal(ALL - _COORDINATED, "exchange.draw=permutation", "`push` or `auto`", NO_PERMUTATION),
)

_PARTIAL: Final = "membership.views=partial"
_TABLE: Final = "`membership.views=table` has it"
VIEWS: Final = (
    Refusal({"own draw", "own mixer"}, _PARTIAL,
            "`table` with a schedule or an own algorithm, which may look at the whole overlay"),
    Refusal(ALL - {"average", "images"}, f"{_ALWAYS} & {_PARTIAL}",
            "`gossip`, `gossip-ind` or `gossip-samples`, whose exchanges do not count on lasting "
            "neighbors", beside=_PARTIAL),
    Refusal(ALL, f"final & {_PARTIAL}", "`none`: a last step needs all members", _TABLE, _PARTIAL),
    Refusal(ALL, f"score.shared=true & dataset=own|sites:* & {_PARTIAL}",
            "`false`: a sum of statistics needs all members", "set `score.shared=false`", _PARTIAL),
    Refusal(ALL, f"{_RULE} & {_PARTIAL}",
            "`mean`: robust rules count on few attackers among the neighbors, and here any member "
            "can become one", _TABLE, _PARTIAL),
    Refusal(ALL, f"{_SPARSE} & {_PARTIAL}", "`none`: copies are kept for lasting neighbors", _TABLE,
            _PARTIAL),
    Refusal(ALL, f"membership.preset=off or membership.mend & {_PARTIAL}",
            "`{default}`: partial views replace the neighbors that fail", _TABLE, _PARTIAL),
    Refusal(ALL, f"membership.helpers or membership.rumor_s & {_PARTIAL}",
            "no value: partial views have no indirect probes and no rumors", _TABLE, _PARTIAL),
)

OWN_PACE: Final = (
    Refusal({"pooled"}, _ALWAYS, "an algorithm whose nodes keep their data, such as `gossip`",
            f"{_SIMULATE} runs it"),
    *ASKING,
    Refusal(_COORDINATED, "final", "`none`: the coordinator has one model for all"),
    Refusal({"federated"}, "train.ema",
            "0: the coordinator trains nothing that it could keep a running mean of",
            f"{_SIMULATE} keeps one at every node"),
    Refusal(_COORDINATED, "score.discriminators",
            "`false`: the coordinator scores, and no worker has both networks to itself",
            f"{_SIMULATE} tries discriminators"),
    Refusal({"split"}, "coordinator.lose_every", "0: no process ends itself",
            f"{_SIMULATE} loses workers"),
    Refusal({"federated"}, "fl.weighting=samples & fl.secure & dataset=own",
            "`uniform` with `fl.secure=true` where workers bring their own images: masked updates "
            "are weighed before they are added up"),
    Refusal(_COORDINATED, f"attack.kind={'|'.join(sorted(AIMED))}",
            "another attack: workers do not know what others send",
            "`p2pgan simulate` tells hostile workers everything"),
    Refusal({"average"}, "train.tracking",
            "false: nodes that push at their own pace do not keep sums",
            "`ad-psgd` and `fl-gan` have it here, and `p2pgan simulate` has it for gossip"),
    Refusal({"asynchronous"}, _PRIVATE,
            "no privacy with `{name}`: a fast worker would spend more than was planned",
            "take `fl-gan`"),
    *PERMUTATION,
)

LINKS: Final = (
    Refusal(_COORDINATED,
            "virtual.loss or virtual.duplication or virtual.reordering or virtual.corruption or "
            "virtual.delay_rounds or virtual.preset",
            "{default}: a coordinator counts on connections that lose nothing and keep the order",
            "crashes, freezes, partitions, latencies and bandwidths are fine"),
)

PATIENCE: Final = (
    Refusal(ALL - _COORDINATED, "score.patience",
            "0 in virtual time, where peers do not see their scores"),
)

STAND_IN: Final = (
    Refusal({"pooled", *_COORDINATED}, _ALWAYS,
            "an algorithm without a coordinator, such as `gossip`",
            "`--train networks` runs the others"),
    *ASKING,
    Refusal(ALL, "exchange_epochs", "`exchange_every`, since `exchange_epochs` needs data",
            beside="--train"),
    Refusal(ALL, "exchange.moments or train.ema or train.tracking or train.proximal",
            "`{default}`: nothing is optimised"),
    Refusal(ALL, "codec.format", "`float32`: what is mixed is checked to the last digits",
            "`--train networks` rounds them"),
    Refusal(ALL, _SPARSE, "`none`: there are no layers", "`--train networks` has them"),
    Refusal(ALL, "replay.share", "0: there are no images to learn from"),
    Refusal(ALL, "score.final_samples", "0: there are no images whose quality could be measured"),
    *PERMUTATION,
    *VIEWS,
)

RANKS: Final = (
    Refusal({"split", "feedback"}, _ALWAYS,
            "one process, where generators learn from others' discriminators",
            "start `{name}` without `torchrun`; its discriminators are computed together"),
    Refusal(_HEARING, "attack.kind",
            "one process, where members attack or neighbors beware of each other",
            "start it without `torchrun`, or leave out `attack` and `robust`"),
    Refusal({"average"}, _WARY,
            "one process, where members attack or neighbors beware of each other",
            "start it without `torchrun`, or leave out `attack` and `robust`"),
    Refusal({"images"}, _ALWAYS, "one process, where nodes send each other images",
            "start `{name}` without `torchrun`"),
    Refusal(_HEARING, f"{_CHANGES} or algorithm=asgd|adacomp",
            "one process, where changes are sent one by one", "start it without `torchrun`"),
    Refusal({"own mixer"}, _ALWAYS, "one process, where a mixer needs whole vectors",
            "start `{name}` without `torchrun`"),
)

WITHOUT_IMAGES: Final = (
    Refusal(_COORDINATED, "exchange_epochs",
            "`--exchange-every`: without images a coordinator cannot count passes over them"),
    Refusal({"split"}, "judges.rule!=mean & md.moves=false",
            "`mean` where discriminators stay: others count by the images of their workers",
            "leave out `md.moves=false`, or give the coordinator the data set"),
)

SGD: Final = (
    Refusal(ALL, "exchange.moments or codec.factored or train.beta1 or train.beta2 "
            "& train.optimizer=sgd", "`{default}`: SGD has no moments", _EITHER,
            "train.optimizer=sgd"),
    Refusal({"swap"}, "swap.moments=travel & train.optimizer=sgd", "`stay`: SGD has no moments",
            "set `swap.moments=stay`", "train.optimizer=sgd"),
)

SINGLE: Final = (
    Refusal({"swap", "feedback", "images", "split"}, _ALWAYS,
            "an algorithm that needs no GAN, for a single network", "take `gossip` or `fl-gan`"),
    Refusal(ALL, "train.learning_rate_g or train.learning_rate_d", "nothing, for a single network",
            "set `train.learning_rate`"),
    Refusal(ALL, "train.loss", "nothing, for a single network",
            "give it its loss: `p2pgan.Learner(module, loss=...)`"),
    Refusal(ALL, "train.conditional or train.projection or train.augment or train.gradient_penalty "
            "or train.discriminator_steps or replay.share or score.final_samples or "
            f"score.discriminators or attack.kind={'|'.join(sorted(DATA_KINDS))} or {_PRIVATE}",
            "`{default}`, for a single network: this setting needs a GAN"),
)

_SITE_MODEL: Final = "model=projected-*|pixel-*"
_ENGINE: Final = "the `res-` models have it"
SITE_MODELS: Final = (
    Refusal({"swap", "feedback", "images", "split"}, f"{_ALWAYS} & {_SITE_MODEL}",
            "an algorithm that averages generators, such as `gossip-sites`",
            "the `res-` models go with all algorithms", "model={config.model}"),
    Refusal(ALL, "train.loss!=hinge|nonsaturating|minimax|lsgan or train.discriminator_steps or "
            f"train.projection or train.init or replay.share or score.discriminators or {_PRIVATE} "
            f"& {_SITE_MODEL}",
            "`{default}`, since this model does not support the setting", _ENGINE,
            "model={config.model}"),
    Refusal(ALL, f"batch_size=1 & {_SITE_MODEL}", "2 or more, since images of a batch are compared",
            beside="model={config.model}"),
    Refusal({"federated"}, f"{_RULE} & {_SITE_MODEL}",
            "`mean`: a coordinator's rule would drop the sizes of the sites", "take `gossip-sites`",
            "model={config.model}"),
    Refusal(ALL, f"robust.score_gate & algorithm!=gossip-sites & {_SITE_MODEL}",
            "0 where the discriminators of this model travel", "take `gossip-sites`",
            "model={config.model}"),
)

TABLE: Final[Mapping[str, Sequence[Refusal]]] = {
    "in every clock": (*SECURE, *PARTIES, *TRAINING, *TOGETHER, *RULES, *WEIGHTING, *ATTACKS,
                       *CODEC, *CHANGES, *IMAGES,
                       *VOTES, *GATE, *TRACKING, *PRIVACY, *SGD, *SITE_MODELS),
    "with a single network": SINGLE,
    "on an overlay with a schedule": SCHEDULE,
    "where the schedule gives shares (`base`)": SHARES,
    "in daemons and in virtual time": OWN_PACE,
    "with partial views": VIEWS,
    "in virtual time": (*LINKS, *PATIENCE),
    "in virtual time without networks (`--train`)": STAND_IN,
    "in several processes (`torchrun`)": RANKS,
    "at a coordinator without its workers' images": WITHOUT_IMAGES,
}
"""All rows, by where they hold."""
# fmt: on
