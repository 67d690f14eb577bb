"""Checks which settings can be combined: `check` rejects conflicts, `idle` finds unused keys.

Most conflicts follow from what the features in `p2pgan.plan.components` need and rule out. The
others are listed here. Checks that depend on sizes, networks or images are in
`p2pgan.plan.validation`.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.errors import ConfigError
from p2pgan.gan.losses import LOSSES
from p2pgan.mixing.algorithms import ALGORITHMS, Algorithm, algorithm
from p2pgan.overlay.resolve import is_family
from p2pgan.plan.components import (
    PLAIN,
    PROPERTIES,
    REMEDIES,
    RULE_KEYS,
    Choices,
    Clock,
    KeyReader,
    features,
    readers,
)

VOTERS_MAX: Final = 3000
"""Maximum number of simulated nodes with `final=agree`, where each node stores all votes."""

EITHER: Final = "remove one of the two settings"


class Conflict(NamedTuple):
    """A setting that a run cannot have."""

    key: str
    because: str
    use: str = ""
    """The values that are allowed; empty for the key's default."""
    hint: str = ""
    beside: tuple[str, ...] = ()
    """The keys of the settings that rule it out."""
    is_of_features: bool = False
    """Whether it follows from `components`, so that `because` says what one feature needs."""


Conflicts = Iterator[Conflict]


def refusals(run: Choices) -> Conflicts:
    """Yields the conflicts among a run's settings and with its clock."""
    for rules in (
        _of_length,
        _of_pairs,
        _of_last_steps,
        _of_md_gan,
        _of_training,
        _of_robust_rules,
        _of_weights,
        _of_codecs,
        _of_attacks,
        _of_mixtures,
        _of_models,
        _of_small_classes,
        _of_virtual_time,
    ):
        yield from rules(run)


def _of_length(run: Choices) -> Conflicts:
    if not run.config.minutes:
        return
    if run.privacy:
        why = "a private mixture is fitted once, and DP-SGD needs a fixed number of iterations"
        yield Conflict("minutes", f"{why} to compute its ε", "no time limit")
    if run.family == "images" and run.config.replay.alone > 0:
        why = "`replay.alone` is a share of the iterations"
        hint = "set `replay.alone=0` to send images from the first round"
        yield Conflict("minutes", why, "`--iterations`", hint)
    if run.is_lockstep:
        why = "this command does not read the setting"
        yield Conflict("minutes", why, "the option `--minutes`")


def _of_pairs(run: Choices) -> Conflicts:
    if run.config.exchange.draw != "pairs":
        return
    if run.family in ("swap", "feedback", "images", "sum-weights", "push-sum"):
        why = "only plain averaging has pairs"
        yield Conflict("exchange.draw", why, "`auto` or `push`", beside=("algorithm",))
    if run.family != "average":
        return
    pairs = ("exchange.draw",)
    of_pushes = ["exchange.fanout", "exchange.probability", "exchange.threshold"]
    of_pushes += ["exchange.staleness", "exchange.fixed_points", "train.tracking"]
    for key in run.changed(*of_pushes) + (["model"] if run.task == "mixture" else []):
        why = "a paired node averages with one partner after every round"
        yield Conflict(key, why, "`auto`", "set `exchange.draw=auto`", pairs)
    for key in run.rules:
        if not run.text(key).startswith("clipped-gossip"):
            why = "a paired node has one arrival, and cannot outvote it"
            yield Conflict(key, why, "`clipped-gossip`", "set `exchange.draw=push`", pairs)
    if run.algorithm.has_own_draw:
        why = "the algorithm has a rule of exchange of its own"
        yield Conflict("exchange.draw", why, beside=("algorithm",))


def _of_last_steps(run: Choices) -> Conflicts:
    config = run.config
    if run.family == "images" and config.final == "average":
        why = "the average of independently trained networks is useless"
        yield Conflict("final", why, "`none` or `agree`", beside=("algorithm",))
    if run.family == "split" and config.final != "none":
        yield Conflict("final", "there is only one generator", hint="leave it out with `md-gan`")
    is_simulated = run.clock not in (None, "daemons") and not run.has_coordinator
    if config.final == "agree" and is_simulated and (config.nodes or 0) > VOTERS_MAX:
        why = f"at most {VOTERS_MAX:,} simulated nodes can hold an election"
        yield Conflict("final", why, "`average`", "set `--final average`", ("nodes",))


def _of_md_gan(run: Choices) -> Conflicts:
    config, model = run.config, ("model",)
    if run.family != "split":
        return
    if config.md.staleness != "none" and not config.md.asynchronous:
        why = "synchronous feedback is never late"
        yield Conflict("md.staleness", why, "`none`", "set `md.asynchronous=true`")
    if config.judges.reminding and not config.coordinator.lose_every:
        why = "it only applies when workers are lost"
        yield Conflict("judges.reminding", why, hint="set `coordinator.lose_every`")
    if "robust.discriminator" in run.rules:
        yield Conflict("robust.discriminator", "`md-gan` never combines its discriminators")
    if not run.has_joint_model:
        rule = run.text("robust.generator")
        if run.changed("md.share") and (rule == "median" or rule.startswith("trimmed-mean:")):
            why, use = "`md.share` leaves most values unsent", "a rule that is not coordinate-wise"
            yield Conflict("robust.generator", why, use, "use `geometric-median`, or `md.share=1`")
        return
    for key in run.changed("md.batches", "md.logarithm", "md.models", "judges.rule"):
        why = "every worker judges its own batch with this model's heads"
        yield Conflict(key, why, hint="use a `res-` model", beside=model)
    if config.judges.reminding:
        why = "this model replays what lost workers have taught"
        yield Conflict("judges.reminding", why, beside=model)
    if config.md.staleness == "parameter":
        why = "every step changes all weights of this model"
        yield Conflict("md.staleness", why, "`none` or `delay`", beside=model)


def _of_training(run: Choices) -> Conflicts:
    config, train = run.config, run.config.train
    logits = LOSSES[train.loss].logits if train.loss in LOSSES else None
    if train.projection and not train.conditional:
        hint = "set `train.conditional=true`"
        yield Conflict("train.projection", "the run is not conditional", hint=hint)
    if train.augment and logits == "unsigned":
        why = (
            "it detects overfitting by the sign of the logits, which has no meaning with this loss"
        )
        yield Conflict("train.augment", why, hint="use `hinge`, `nonsaturating` or `relativistic`")
    needs_odds = run.family in ("feedback", "split") and config.judges.rule in ("odds", "forgiving")
    if needs_odds and logits != "log odds":
        why = f"`judges.rule={config.judges.rule}` needs logits that are log odds"
        hint = "set `judges.rule=forgiver-first`, which works with any loss"
        yield Conflict("train.loss", why, "`nonsaturating` or `minimax`", hint)
    if train.optimizer == "sgd":
        why, sgd = "SGD has no moments", ("train.optimizer",)
        for key in run.changed("exchange.moments", "codec.factored", "train.beta1", "train.beta2"):
            yield Conflict(key, why, hint=EITHER, beside=sgd)
        if run.family == "swap" and config.swap.moments == "travel":
            yield Conflict("swap.moments", why, "`stay`", "set `swap.moments=stay`", sgd)
    if config.privacy.budget is not None and not run.privacy:
        why = "a budget alone does not turn privacy on"
        yield Conflict("privacy.budget", why, "`privacy.epsilon` as well")


def _of_robust_rules(run: Choices) -> Conflicts:
    for key in RULE_KEYS:
        rule = run.text(key)
        if rule.startswith("centred-clipping") and run.family in ("average", "feedback"):
            why = "in gossip each node clips around its own weights"
            yield Conflict(key, why, "another rule", "use `clipped-gossip`")
        if rule.startswith("clipped-gossip") and run.has_coordinator:
            yield Conflict(key, "this one is for peers, not for a coordinator", "another rule")
        has_distance = rule.startswith("centred-clipping:") and run.family == "federated"
        if has_distance and run.config.exchange.moments == "travel":
            why, use = "Adam's moments have another scale", "`centred-clipping` without a distance"
            yield Conflict(key, why, use, "leave out `TAU`, or `exchange.moments=travel`")


def _of_weights(run: Choices) -> Conflicts:
    config = run.config
    if config.exchange.weighting == "samples":
        if run.family != "average" or len(run.algorithm.bundles) > 1:
            why = f"this key applies to `gossip`, not to `{run.algorithm.name}`"
            hint = "with a coordinator, set `fl.weighting`" if run.family == "federated" else ""
            yield Conflict("exchange.weighting", why, hint=hint)
        elif run.rules or config.robust.score_gate:
            why = "`robust` settings give all nodes equal weight"
            yield Conflict("exchange.weighting", why, "`uniform`", EITHER)
    is_hidden = config.fl.secure and config.dataset == "own" and run.has_own_pace
    if run.family == "federated" and is_hidden and config.fl.weighting == "samples":
        why = (
            "`fl.secure=true` hides the workers' updates, so that they cannot be weighted by their "
            "private image counts"
        )
        yield Conflict("fl.weighting", why, "`uniform`")


def _of_codecs(run: Choices) -> Conflicts:
    config, moments_travel = run.config, run.config.exchange.moments == "travel"
    is_exact = not (run.rounding or run.sparse or config.algorithm == "adacomp")
    if config.codec.feedback and is_exact:
        why = "`codec.format=float32` has no error to feed back"
        yield Conflict("codec.feedback", why, hint="add `codec.format=int8`, or `bfloat16`")
    if config.codec.factored and not moments_travel:
        why = "Adam's moments are not sent"
        if run.family in ("average", "feedback", "federated"):
            yield Conflict("codec.factored", why, hint="add `exchange.moments=travel`")
        if run.family == "swap" and config.swap.moments != "travel":
            yield Conflict("codec.factored", why, hint="add `swap.moments=travel`")
    if run.family != "federated":
        return
    if config.fl.send == "deltas" and moments_travel:
        for key in run.rounding:
            why = "it cannot encode negative changes of Adam's moments"
            yield Conflict(key, why, hint="use `fl.send=weights`")
    if run.sparse or config.fl.fairness:
        for key in run.changed("fl.secure", "fl.send"):
            why = "`codec.sparse` and `fl.fairness` have their own update format"
            yield Conflict(key, why, hint=EITHER)


def _of_attacks(run: Choices) -> Conflicts:
    config, kind, key = run.config, run.config.attack.kind, "attack.kind"
    if run.forges_vectors and run.sparse and run.exchanges and not run.has_coordinator:
        yield Conflict(key, "attacks on `codec.sparse` changes are not simulated", hint=EITHER)
    if kind == "wrong-labels" and not config.train.conditional:
        hint = "set `train.conditional=true`, or use `one-class`"
        yield Conflict(key, "the run does not train on labels", "another attack", hint)
    if kind == "dissensus" and run.has_coordinator:
        why = f"all workers of `{run.algorithm.name}` share one model"
        yield Conflict(key, why, "another attack")
    if kind in ("little", "free-rider", "long-steps") and run.family == "split":
        why = "workers of `md-gan` see only their own feedback"
        yield Conflict(key, why, "another attack", "use `sign-flip`, `scaled` or `noise`")
    if kind != "none" and config.final == "agree" and run.exchanges:
        yield Conflict(key, "attacks on an election are not simulated", hint="leave out `--final`")


def _of_mixtures(run: Choices) -> Conflicts:
    config, model = run.config, ("model",)
    if run.task != "mixture":
        return
    if not run.privacy:
        why = "a mixture model is built from private statistics"
        yield Conflict("privacy.epsilon", why, "a target ε", beside=model)
    if config.algorithm not in ("gossip-sites", "gossip", "centralised", "standalone"):
        use = "`gossip-sites`, `gossip`, `centralised` or `standalone`"
        yield Conflict("algorithm", "no other algorithm supports mixture models", use, beside=model)
    keys = run.changed("train.ema", "train.tracking", "train.proximal", "start_from") + run.sparse
    keys += run.changed("robust.score_gate", "attack.kind")
    for key in keys + (["final"] if config.final == "agree" else []):
        yield Conflict(key, "a mixture model is not trained by gradient steps", beside=model)


def _of_models(run: Choices) -> Conflicts:
    config, model = run.config, ("model",)
    if run.task == "own":
        keys = run.changed("train.learning_rate", "train.optimizer", "train.beta1", "train.beta2")
        keys += run.changed("train.ema", "train.tracking", "train.proximal", "exchange.moments")
        for key in keys + (["attack.kind"] if run.poisons_images else []):
            why = "a `Task` has its own optimizers and batches"
            yield Conflict(key, why, hint="set it in the task")
    if run.task == "autograd":
        for key in run.changed("train.augment", "robust.score_gate", "score.discriminators"):
            yield Conflict(key, "the discriminator takes labels or rates image patches")
    needs_float32 = (
        model_kind(config.model).family in ("own", "mixture")
        or run.privacy
        or config.algorithm == "gossip-feedback"
        or (run.family == "split" and not run.has_joint_model)
    )
    if needs_float32 and run.changed("train.precision"):
        hint = "your own networks can use `torch.autocast` themselves"
        yield Conflict("train.precision", "this run does not support it", hint=hint)
    if run.has_joint_model:
        for key in run.changed("train.augment", "train.optimizer", "exchange.moments"):
            why = "this model has its own augmentation and optimizer"
            yield Conflict(key, why, hint="use a `res-` model", beside=model)
    if run.task == "sites" and config.robust.score_gate and config.algorithm != "gossip-sites":
        why = "this algorithm sends the site model's discriminators"
        yield Conflict("robust.score_gate", why, hint="use `gossip-sites`", beside=model)


def _of_small_classes(run: Choices) -> Conflicts:
    key, name = "site.small_groups", run.algorithm.name
    if run.config.site.small_groups != "pool":
        return
    if not run.has_joint_model:
        why = "only a `joint-` model keeps a small class from being sampled by site"
        hint = "use a `joint-` model, which needs the pretrained weights"
        yield Conflict(key, why, "`omit`", hint, ("model",))
    if run.family == "split":
        why = f"the workers of `{name}` send statistics of each of their classes"
        yield Conflict(key, why, "`omit`")
    if run.family == "alone":
        yield Conflict(key, f"the sites of `{name}` learn nothing together", "`omit`")
    if run.rules or run.config.robust.score_gate:
        why = "a robust run does not believe the other sites' numbers of patients"
        yield Conflict(key, why, "`omit`")


def _of_virtual_time(run: Choices) -> Conflicts:
    if run.clock != "virtual":
        return
    if not run.has_coordinator:
        if run.config.score.patience:
            yield Conflict("score.patience", "peers do not see their scores in virtual time")
        return
    faults = ("loss", "duplication", "reordering", "corruption", "delay_rounds", "preset")
    for key in run.changed(*(f"virtual.{fault}" for fault in faults)):
        hint = "crashes, freezes, partitions, latencies and bandwidths are fine"
        yield Conflict(key, "a coordinator needs reliable, ordered connections", hint=hint)


def of_schedule(run: Choices, *, has_shares: bool) -> Conflicts:
    """Yields the conflicts with an overlay that has a schedule, which may set the weights too."""
    why = "the overlay has a schedule"
    hint = "`exchange.draw=push` uses the overlay's edges without its schedule"
    is_own = run.algorithm.own is not None
    if is_own or (run.exchanges and not run.has_coordinator and run.family != "average"):
        yield Conflict("algorithm", why, "`gossip` or `gossip-ind`", hint)
    if run.family != "average":
        return
    of_draws = ("exchange.fanout", "exchange.probability", "exchange.fixed_points")
    for key in run.changed(*of_draws, "train.tracking"):
        yield Conflict(key, why, hint=hint)
    if has_shares:
        keys = run.rules + run.changed("robust.score_gate", "exchange.staleness")
        keys += ["exchange.weighting"] if run.config.exchange.weighting == "samples" else []
        for key in keys:
            why = "the schedule sets the mixing weights"
            yield Conflict(key, why, hint="use `one-peer-exponential`")


def of_coordinator_without_images(run: Choices) -> Conflicts:
    """Yields the conflicts at a coordinator that lacks its workers' images."""
    config = run.config
    if run.has_coordinator and config.exchange_epochs is not None:
        why = "a coordinator without images cannot count epochs"
        yield Conflict("exchange_epochs", why, "`--exchange-every`")
    if run.family == "split" and config.judges.rule != "mean" and not config.md.moves:
        why = "other rules weight fixed discriminators by their shard sizes"
        hint = "leave out `md.moves=false`, or give the coordinator the data set"
        yield Conflict("judges.rule", why, hint=hint)


OPTIONS: Final = {
    key: f"--{key}".replace("_", "-")
    for key in ("algorithm", "final", "exchange_epochs", "minutes")
}
"""The command-line options by which errors name these keys."""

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


def check(config: RunConfig, clock: Clock | None, chosen: Algorithm | None = None) -> None:
    """Raises an error if `config` has settings that cannot be combined.

    Args:
        clock: how the nodes are run (`lockstep`, `virtual`, `daemons`, ...); `None` checks only the
            conflicts that do not depend on that.
        chosen: the algorithm to check with; `None`: the one that `config` names.
    Raises:
        ConfigError: for the first conflict, with both settings and the reason.
    """
    if model_kind(config.model).is_read_only:  # it never trains, so no setting takes effect
        return
    run = Choices(config, chosen or algorithm(config.algorithm), clock)
    refuse(conflicts(config, clock, run.algorithm), run)


def conflicts(config: RunConfig, clock: Clock | None, chosen: Algorithm) -> list[Conflict]:
    """Returns all conflicts between the settings in `config`."""
    run = Choices(config, chosen, clock)
    return [*_between_features(run), *refusals(run)]


def _between_features(run: Choices) -> Conflicts:
    """Yields a conflict wherever one feature needs a property that another takes away."""
    present = features(run)
    for name, wanted in PROPERTIES.items():
        losers = [one for one in present if name in one.loses.split()]
        for needy in (one for one in present if name in one.needs.split()):
            for loser in (one for one in losers if one.title != needy.title):
                key, *others = dict.fromkeys(needy.keys + loser.keys)
                because, hint = (
                    f"{needy.title} needs {wanted}",
                    needy.hint or REMEDIES.get(name, ""),
                )
                use = "another algorithm" if key == "algorithm" else ""
                yield Conflict(key, because, use, hint, tuple(others), is_of_features=True)


def refuse(found: Iterable[Conflict], run: Choices) -> None:
    """Raises a `ConfigError` for the first of a run's conflicts, if there is one."""
    for conflict in found:
        key, first = conflict.key, _setting(run, conflict.key)
        use = conflict.use or f"`{replace(run, config=PLAIN).text(key)}`"
        beside, at = [_setting(run, one) for one in conflict.beside], OPTIONS.get(key, key)
        if conflict.is_of_features:
            message = f"{first} cannot be combined with {' and '.join(beside)}: {conflict.because}"
            named = [one for one in (key, *conflict.beside) if one not in ("clock", "task")]
            at = ", ".join(OPTIONS.get(one, one) for one in named)
            hint = conflict.hint or _other_algorithms(run, conflict) or EITHER
        else:
            message = f"cannot use {first} because {conflict.because}; use {use}"
            at, hint = ", with ".join([at, *beside]), conflict.hint
        got = run.algorithm.name if key == "algorithm" else run.text(key)
        raise ConfigError(expected=use, got=f"`{got}`", at=at, hint=hint, message=message)


def _setting(run: Choices, key: str) -> str:
    text = f"{key}={run.text(key)}"
    return _IN_WORDS.get(text, f"`{text.removeprefix('algorithm=')}`")


def _other_algorithms(run: Choices, conflict: Conflict) -> str:
    """Returns a hint that lists the algorithms with which the run has no conflicts.

    The hint is empty unless the algorithm is a part of this conflict.
    """
    if "algorithm" not in (conflict.key, *conflict.beside):
        return ""
    names = [
        f"`{name}`"
        for name, one in ALGORITHMS.items()
        if replace(run, algorithm=one).exchanges
        and (conflict.key == "fl.secure" or one.reads(conflict.key))
        and not conflicts(run.config, run.clock, one)
    ]
    return f"these settings work with {', '.join(names)}" if names else ""


def idle(config: RunConfig, clock: Clock | None, given: Collection[str]) -> dict[str, list[str]]:
    """Finds the keys that the user set (`given`) but that have no effect on the run.

    The result maps each reason to its keys. Keys at their default value are not reported, nor is an
    overlay file, which always lists the nodes. `clock` says how the nodes are run; if it is `None`,
    only keys that the algorithm never reads are reported.
    """
    chosen, by_reason = algorithm(config.algorithm), defaultdict(list)
    run = Choices(config, chosen, clock)
    unread = chosen.unread(config) - {"fl.secure"}
    unread -= set() if is_family(config.overlay) else {"overlay", "allow_disconnected"}
    parts = readers(run) if clock else []
    for key in run.changed(*sorted(given)):
        if key in unread and not chosen.daemons_read(key):
            by_reason[f"`{chosen.name}` does not use it"].append(key)
        elif titles := _absent_readers(key, parts):
            by_reason[f"it is only for {' and '.join(titles)}"].append(key)
    return by_reason


def _absent_readers(key: str, parts: Sequence[KeyReader]) -> list[str]:
    """Returns the titles of the parts of a run that use the setting `key`, if all of them are off.

    The list is empty if one of them is on, or if the setting belongs to no particular part.
    """
    for name in [key[: end.end()] for end in re.finditer("[._]|$", key)]:
        own = [one for one in parts if name in one.keys.split()]
        if own and not any(one.is_on for one in own):
            return [one.title for one in own]
    return []
