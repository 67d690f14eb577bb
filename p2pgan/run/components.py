"""The features of a run: when each is on, what it needs and loses, and which settings it reads.

`p2pgan.run.compatibility` derives its refusals and notes from these declarations. A feature that
needs a property is refused beside every feature that loses it, so a new feature declares itself
once and is never compared with the others by hand. An algorithm declares the properties that it
keeps (`mixing.algorithms.Traits`), and loses every other property of an exchange.

Conditions are text, so that the reference page shows exactly what is checked:

    train.ema                     the key has another value than its default
    final=agree|average           it has one of these values; `*` stands for any text
    attack.kind!=none|noise       it has none of these
    nodes>3000                    it is larger
    fl.secure or fl.momentum      either holds
    fl.secure & codec.format      both hold; `or` binds closer

Beside the settings, `clock` is a `Clock`, and `task` is `gan`, `sites` or `single`.
The values of `model` are families of models, such as `joint`.
"""

from collections.abc import Set
from typing import Final, Literal, NamedTuple, get_args

from p2pgan.config.robust import AIMED, DATA_KINDS
from p2pgan.gan.losses import LOSSES
from p2pgan.mixing.algorithms import TRAITS, Family

Clock = Literal["lockstep", "torchrun", "virtual", "daemons"]
"""The engine that runs the nodes. `torchrun` is lockstep in several processes."""

AlgorithmKind = Family | Literal["apart", "own draw", "own mixer", "asynchronous"]
"""A family of algorithms, or a subset of a family that behaves differently."""

ALL: Final[set[AlgorithmKind]] = {*get_args(Family)}
COORDINATED: Final[set[AlgorithmKind]] = {"federated", "split"}
HEARING: Final = ALL - {"alone", "pooled"}
_PEERS: Final = ALL - COORDINATED

RULE_KEYS: Final = ("robust.generator", "robust.discriminator")

ALWAYS: Final = "algorithm=*"
RULE: Final = " or ".join(RULE_KEYS)
SPARSE: Final = "codec.sparse!=auto|none"
ROUNDED: Final = "codec.format or codec.factored"
TRAVEL: Final = "exchange.moments=travel"
_POISONED: Final = "|".join(sorted(DATA_KINDS))
_AIMED: Final = "|".join(sorted(AIMED))
_EXPLICIT: Final = "|".join(name for name, one in LOSSES.items() if not one.needs_autograd)
_PAIRED: Final = "|".join(name for name, one in LOSSES.items() if one.is_paired)
FORGED: Final = f"attack.kind!=none|{_POISONED}"
_PRIVATE: Final = "privacy.noise or privacy.epsilon"
_OWN_PACE: Final = "clock=virtual|daemons"
_LOCKSTEP: Final = "clock=lockstep|torchrun"

_OF_EXCHANGES: Final = {
    "individual_updates": "to see each update separately, before any are combined",
    "plain_mean": "exchanges that keep the mean of all nodes' networks",
    "sent_networks": "an algorithm that sends networks or feedback",
    "private_outputs": "the real images to affect nothing but the noisy gradients",
    "local_discriminator": "a generator that learns from its own node's discriminator alone",
    "gradient_feedback": "discriminators that answer with gradients, and not with logits",
    "coordinated_rounds": "a coordinator that averages the updates of each round",
    "averaged_arrivals": "peers that average the networks that they receive",
}

PROPERTIES: Final = _OF_EXCHANGES | {
    "weights_only": "messages that hold nothing but weights",
    "exact_values": "whole networks in float32",
    "member_table": "a table of all members, and stable neighbors",
    "one_process": "all nodes in one process",
    "common_clock": "nodes that step together",
    "discriminator": "a GAN",
    "explicit_gradients": "a model with explicit gradients",
    "real_networks": "networks that are trained on images",
}
"""The properties that a feature can need, worded to follow "needs" in an error."""

REMEDIES: Final = {
    "member_table": "set `membership.views=table`",
    "one_process": "start the run without `torchrun`",
    "common_clock": "`p2pgan simulate` runs it in lockstep",
    "explicit_gradients": "the `res-` models support it",
    "real_networks": "`--train networks` runs it",
}
"""Hints that tell the user how to restore a property."""


class Component(NamedTuple):
    """An optional feature of a run, declared so that conflicts with others can be derived.

    `needs` names the `PROPERTIES` that the feature requires, and `loses` those that it takes away
    from the run. These two and `reads` are lists separated by spaces.
    """

    title: str
    when: str
    """The conditions under which it is on."""
    kinds: Set[AlgorithmKind] | None = None
    """The algorithms that have it; `None`: those that read the first key of `when`."""
    needs: str = ""
    loses: str = ""
    reads: str = ""
    """Keys that have no effect unless a component that names them is on. A name that ends in a dot
    or an underscore stands for all keys that begin with it."""
    hint: str = ""


_NEAREST: Final = {
    "feedback": "`p2pgan simulate` runs it in lockstep; `md-gan` with `judges.rule=odds` is similar"
}


def _of_family(family: Family) -> Component:
    traits = TRAITS[family]
    lost = " ".join(name for name in _OF_EXCHANGES if name not in traits.keeps.split())
    hint = _NEAREST.get(family, "")
    return Component("this algorithm", ALWAYS, {family}, traits.needs, lost, hint=hint)


_C: Final = Component

# fmt: off
COMPONENTS: Final = (
    *map(_of_family, get_args(Family)),
    _C("this algorithm", ALWAYS, {"swap"}, "explicit_gradients"),
    _C("this algorithm", f"{ALWAYS} & model!=joint", {"split"}, "explicit_gradients"),
    _C("a schedule or an own draw", ALWAYS, {"own draw"}, "member_table", "plain_mean"),
    _C("an own mixer", ALWAYS, {"own mixer"}, "member_table one_process",
       "plain_mean individual_updates averaged_arrivals"),
    _C("an asynchronous coordinator", ALWAYS, {"asynchronous"}, "weights_only one_process",
       "plain_mean individual_updates coordinated_rounds"),
    # Clocks and tasks.
    _C("virtual time and daemons", _OWN_PACE, loses="common_clock",
       reads="membership. gate. exchange.staleness swap.wait_s fl.send coordinator.deadline_ "
       "coordinator.lost_after_s coordinator.wait_s coordinator.checkpoint_every daemon.wait_s "
       "daemon.drain_s daemon.chunk_bytes daemon.checkpoint_every"),
    _C("daemons", "clock=daemons",
       reads="keys daemon.threads daemon.checkpoint_s daemon.stalled_s daemon.http daemon.tape_mb "
       "daemon.readers daemon.relays daemon.start_wait_s edition start_fingerprint"),
    _C("simulations", "clock=lockstep|torchrun|virtual", reads="engine.threads engine.block_nodes"),
    _C("lockstep", _LOCKSTEP, reads="engine.checkpoint_every engine.resumable"),
    _C("`torchrun`", "clock=torchrun", loses="one_process", reads="engine.rank_timeout_s"),
    _C("virtual time", "clock=virtual", reads="virtual."),
    _C("a stand-in", "virtual.train & clock=virtual", loses="real_networks"),
    _C("trained networks", "virtual.train=networks or clock!=virtual",
       reads="train. privacy. site. model dataset data classes images partition size start_from "
       "withdrawn_slots batch_size score.scorer score.samples samples."),
    _C("a single network", "task=single", loses="discriminator"),
    _C("a user's `Task`", "task=own", loses="discriminator explicit_gradients"),
    _C("a discriminator with labels or patches", "task=autograd", loses="explicit_gradients"),
    _C("a site model", "task=sites", loses="explicit_gradients"),
    # Training.
    _C("a mixture model", "task=mixture", loses="explicit_gradients individual_updates"),
    _C("differential privacy", _PRIVATE, needs="private_outputs discriminator",
       reads="privacy.delta privacy.budget"),
    _C("DP-SGD", f"{_PRIVATE} & task!=mixture", needs="explicit_gradients", reads="privacy.clip",
       hint="without a `model`, a private run chooses one that supports it"),
    _C("the budget of a fast worker", _PRIVATE, {"asynchronous"}, "common_clock"),
    _C("the budget of a fast worker", f"{_PRIVATE} & md.asynchronous", {"split"}, "common_clock"),
    _C("the relativistic loss", f"train.loss={_PAIRED}", needs="local_discriminator"),
    _C("a gradient penalty (`wgan-gp`, `relativistic`)",
       f"train.loss!={_EXPLICIT}", needs="explicit_gradients",
       reads="train.gradient_penalty"),
    _C("augmentation", "train.augment", None, "local_discriminator discriminator",
       "private_outputs"),
    _C("training with classes", "train.conditional", needs="gradient_feedback discriminator"),
    _C("replay", "replay.share", ALL, "discriminator explicit_gradients real_networks",
       "private_outputs"),
    _C("this setting", "train.discriminator_steps or train.projection or score.discriminators",
       needs="discriminator explicit_gradients"),
    _C("this setting", "train.init", needs="explicit_gradients"),
    _C("this setting", f"train.gradient_penalty or score.final_samples or attack.kind={_POISONED}",
       needs="discriminator"),
    _C("a named GAN loss", "train.loss", needs="discriminator",
       hint="a single network brings its own: `p2pgan.Learner(module, loss=...)`"),
    _C("a generator or discriminator learning rate",
       "train.learning_rate_g or train.learning_rate_d",
       needs="discriminator", hint="set `train.learning_rate`"),
    _C("this setting", "exchange_epochs or exchange.moments or train.ema or train.tracking or "
       f"train.proximal or codec.format or {SPARSE} or score.final_samples", ALL, "real_networks"),
    _C("gradient tracking", "train.tracking", HEARING - {"images", "split"}, "plain_mean",
       "weights_only"),
    _C("gradient tracking by pushes", "train.tracking", {"average"}, "common_clock",
       hint="`ad-psgd` and `fl-gan` track at their own pace"),
    # Exchanges.
    _C("traveling moments", TRAVEL, HEARING, loses="weights_only"),
    _C("rounding", ROUNDED, None, "sent_networks", "exact_values"),
    _C("a sparse codec", SPARSE, HEARING - {"split"},
       "sent_networks weights_only member_table one_process", "exact_values"),
    _C("irregular pushes", "exchange.draw=push or exchange.probability or exchange.threshold",
       {"average"}, loses="plain_mean"),
    _C("pushes (`exchange.draw=push`)",
       f"exchange.draw=push or exchange.probability or {_OWN_PACE}", ALL, reads="exchange.fanout"),
    _C("pushes (`exchange.draw=push`)", "exchange.draw!=permutation",
       {"sum-weights", "push-sum", "federated"}, reads="exchange.fanout"),
    _C("permutations in lockstep", f"exchange.draw!=push & exchange.probability=1 & {_LOCKSTEP}",
       ALL, reads="exchange.fixed_points"),
    _C("a permutation", "exchange.draw=permutation", _PEERS, "common_clock"),
    _C("the draw of pairs", "exchange.draw=pairs", {"average"}, "member_table"),
    _C("a last step", "final & final=agree or algorithm!=gossip|gossip-ind",
       needs="member_table"),
    _C("an election", "final=agree", ALL, loses="private_outputs"),
    _C("a last step at the nodes' own pace", f"final & {_OWN_PACE}", reads="daemon.final_"),
    _C("early stopping before a last step",
       "score.patience & final & final=agree or exchange.draw!=pairs", needs="common_clock"),
    # Attacks and defenses.
    _C("a robust rule", RULE, None, "individual_updates member_table", "plain_mean"),
    _C("a robust rule among peers", RULE, {"average", "feedback"}, "weights_only one_process"),
    _C("discriminators that are averaged", "algorithm!=gossip-sites|gossip-feedback",
       reads="robust.discriminator"),
    _C("the score gate", "robust.score_gate", None, "averaged_arrivals weights_only one_process",
       "plain_mean private_outputs"),
    _C("an attack", "attack.kind", needs="one_process"),
    _C("an attack that forges vectors", FORGED, needs="sent_networks gradient_feedback",
       reads="attack.strength attack.nets"),
    _C("an attack on the others' updates", f"attack.kind={_AIMED}", COORDINATED,
       "common_clock"),
    _C("randomly chosen attackers", "attack.members=()", reads="attack.nodes"),
    # Coordinators.
    _C("secure aggregation", "fl.secure", ALL, "coordinated_rounds weights_only exact_values",
       "individual_updates plain_mean", "fl.secure_limit"),
    _C("this setting",
       "fl.fraction or fl.momentum or fl.elastic or fl.fairness or fl.send or final",
       {"federated"}, "coordinated_rounds"),
    _C("a coordinator step other than the plain mean",
       "fl.fraction or fl.momentum or fl.step_size or fl.elastic",
       {"federated"}, loses="plain_mean"),
    _C("`fl.fraction` in virtual time or with daemons", f"fl.fraction & {_OWN_PACE}",
       reads="fl.over_selection"),
    _C("fairness", "fl.fairness", {"federated"}, "weights_only one_process",
       "individual_updates private_outputs"),
    _C("a last average", "final=average", {"federated"}, loses="individual_updates"),
    _C("this setting, with a coordinator,", "final or score.discriminators", COORDINATED,
       "common_clock"),
    _C("a coordinator's time limit", f"minutes & {_OWN_PACE}", {"federated"}, loses="plain_mean"),
    _C("losing workers on purpose", "coordinator.lose_every", needs="common_clock"),
    _C("a rule over logits", "judges.rule", {"split"},
       loses="gradient_feedback individual_updates"),
    _C("`judges.rule=mean`", "judges.rule=mean", ALL, reads="md.batches"),
    _C("`md.batches=log`", "judges.rule=mean & md.batches=log", ALL, reads="md.logarithm"),
    _C("discriminators that move", "md.moves=true", reads="md.moments"),
    _C("asynchronous feedback", "md.asynchronous", None, "gradient_feedback", "individual_updates"),
    # Membership and scores.
    _C("partial views", f"membership.views=partial & {_OWN_PACE}", loses="member_table"),
    _C("this setting", "membership.preset=off or membership.mend or membership.helpers or "
       "membership.rumor_s", needs="member_table"),
    _C("a shared score", "score.shared=true & dataset=own|sites:*", needs="member_table",
       hint="set `score.shared=false`"),
    _C("failure detection (`membership.preset`)", "membership.preset!=off & membership.preset or "
       "membership.views=partial or nodes>1000 or clock=daemons", _PEERS,
       reads="membership.probe_s membership.timeout_s membership.helpers membership.suspicion "
       "membership.rumor_s membership.mend"),
    _C("runs without `score.every`", "score.every=None", reads="score.times"),
    _C("`score.final_samples`", "score.final_samples", reads="score.final_nodes"),
    _C("a data set that is split into shards", "dataset!=own|sites:* & data=None",
       reads="partition"),
    *(_C(f"`virtual.{fault}`", f"virtual.{fault} or virtual.preset", reads=f"virtual.{length}")
      for fault, length in (("pauses", "pause_s"), ("partitions", "partition_s"),
                            ("freezes", "freeze_s"), ("full_disks", "full_disk_s"))),
)
# fmt: on
