"""The features of a run: what each needs and rules out, and which settings only some runs read.

A feature that needs a property conflicts with every feature that loses it. So a new feature
declares itself once, and is never compared with the others by hand. An algorithm declares the
properties that it keeps (`mixing.algorithms.Traits`), and loses every other one of an exchange.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, Literal, NamedTuple

from p2pgan.config.daemon import TABLE_NODES_MAX
from p2pgan.config.model_kind import model_kind
from p2pgan.config.robust import AIMED, DATA_KINDS, SAME, rule_text
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import value_of
from p2pgan.gan.losses import LOSSES
from p2pgan.gan.models import task_of
from p2pgan.mixing.algorithms import OPTIONAL, Algorithm

Clock = Literal["lockstep", "torchrun", "virtual", "daemons"]
"""The engine that runs the nodes. `torchrun` is lockstep in several processes."""

RULE_KEYS: Final = ("robust.generator", "robust.discriminator")

PLAIN: Final = RunConfig()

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
    "usual_messages": "messages in p2pgan's own format",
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


@dataclass(frozen=True)
class Choices:
    """What the rules of compatibility are about: a run's settings, its algorithm and its clock."""

    config: RunConfig
    algorithm: Algorithm
    clock: Clock | None = None
    """`None` leaves out the rules that depend on it."""

    def changed(self, *keys: str) -> list[str]:
        """Returns those of `keys` that have another value than their default."""
        return [key for key in keys if value_of(self.config, key) != value_of(PLAIN, key)]

    def reads(self, key: str) -> bool:
        """Whether the algorithm's family reads `key`."""
        return key.startswith(self.algorithm.traits.reads) or not key.startswith(OPTIONAL)

    def text(self, key: str) -> str:
        """Returns a setting's value as a user would type it. `clock` and `task` count as keys."""
        if key in ("clock", "task"):
            return str(self.clock) if key == "clock" else self.task
        value = value_of(self.config, key)
        if key in RULE_KEYS:  # a rule that both networks share is reported once
            return "mean" if value == SAME else str(rule_text(value, key))
        if isinstance(value, bool):
            return str(value).lower()
        return f"{value:g}" if isinstance(value, float) else str(value)

    @property
    def family(self) -> str:
        return self.algorithm.family

    @property
    def task(self) -> str:
        """The kind of training step: `gan`, `sites`, `mixture`, `single`, `own` or `autograd`."""
        return task_of(self.config.model)

    @property
    def has_joint_model(self) -> bool:
        return model_kind(self.config.model).is_joint

    @property
    def has_coordinator(self) -> bool:
        return self.algorithm.has_coordinator

    @property
    def exchanges(self) -> bool:
        """Whether the nodes hear of each other at all."""
        return self.family not in ("alone", "pooled")

    @property
    def has_own_pace(self) -> bool:
        return self.clock in ("virtual", "daemons")

    @property
    def is_lockstep(self) -> bool:
        return self.clock in ("lockstep", "torchrun")

    @property
    def rules(self) -> list[str]:
        """The keys that name a robust rule."""
        return [key for key in RULE_KEYS if self.text(key) != "mean"]

    @property
    def privacy(self) -> list[str]:
        """The keys that turn differential privacy on."""
        return self.changed("privacy.noise", "privacy.epsilon")

    @property
    def rounding(self) -> list[str]:
        """The keys by which values are rounded on their way."""
        return self.changed("codec.format", "codec.factored")

    @property
    def sparse(self) -> list[str]:
        """The key of a sparse codec, if the run names one."""
        return [] if self.config.codec.sparse in ("auto", "none") else ["codec.sparse"]

    @property
    def poisons_images(self) -> bool:
        return self.config.attack.kind in DATA_KINDS

    @property
    def forges_vectors(self) -> bool:
        return self.config.attack.kind != "none" and not self.poisons_images


class Feature(NamedTuple):
    """Something that a run does. `needs` and `loses` list `PROPERTIES`, separated by spaces."""

    title: str
    keys: tuple[str, ...]
    """The settings that turn it on. An error asks to change the first."""
    needs: str = ""
    loses: str = ""
    hint: str = ""


def features(run: Choices) -> list[Feature]:
    """Returns the features that a run has."""
    bundles = _of_algorithm, _of_engine, _of_training, _of_exchange, _of_defense, _of_coordinator
    return [feature for group in bundles for feature in group(run)]


def _of_algorithm(run: Choices) -> Iterator[Feature]:
    chosen, keys = run.algorithm, ("algorithm",)
    lost = " ".join(name for name in _OF_EXCHANGES if name not in chosen.traits.keeps.split())
    hint = ""
    if run.family == "feedback":
        hint = "`p2pgan simulate` runs it in lockstep; `md-gan` with `judges.rule=odds` is similar"
    yield Feature("this algorithm", keys, chosen.traits.needs, lost, hint)
    if run.family == "swap":
        yield Feature("this algorithm", keys, "explicit_gradients")
    if run.family == "split" and not run.has_joint_model:
        yield Feature("this algorithm", ("algorithm", "model"), "explicit_gradients")
    if chosen.has_own_draw:
        yield Feature("a schedule or an own draw", keys, "member_table", "plain_mean")
    if chosen.has_own_mixer:
        lost = "plain_mean individual_updates averaged_arrivals"
        yield Feature("an own mixer", keys, "member_table one_process", lost)
    if chosen.has_own_messages:
        needs, lost = "member_table one_process exact_values", "plain_mean usual_messages"
        yield Feature("an own `send`", keys, needs, lost)
    if chosen.staleness:
        lost = "plain_mean individual_updates coordinated_rounds"
        yield Feature("an asynchronous coordinator", keys, "weights_only one_process", lost)


_LOST_BY_TASK: Final = {
    "single": "discriminator",
    "own": "discriminator explicit_gradients",
    "autograd": "explicit_gradients",
    "sites": "explicit_gradients",
    "mixture": "explicit_gradients individual_updates",
}


def _of_engine(run: Choices) -> Iterator[Feature]:
    config = run.config
    if run.has_own_pace:
        yield Feature("virtual time and daemons", ("clock",), loses="common_clock")
    if run.clock == "torchrun":
        yield Feature("`torchrun`", ("clock",), loses="one_process")
    if run.clock == "virtual" and config.virtual.train != "networks":
        yield Feature("a stand-in", ("virtual.train", "clock"), loses="real_networks")
    yield Feature("this kind of model", ("task",), loses=_LOST_BY_TASK.get(run.task, ""))
    if config.membership.views == "partial" and run.has_own_pace:
        yield Feature("partial views", ("membership.views", "clock"), loses="member_table")
    if config.membership.preset == "off":
        yield Feature("this setting", ("membership.preset",), "member_table")
    for key in run.changed("membership.mend", "membership.helpers", "membership.rumor_s"):
        yield Feature("this setting", (key,), "member_table")
    if config.score.shared is True and _has_sites(config):
        keys, hint = ("score.shared", "dataset"), "set `score.shared=false`"
        yield Feature("a shared score", keys, "member_table", hint=hint)


def _has_sites(config: RunConfig) -> bool:
    return config.dataset == "own" or config.dataset.startswith("sites:")


def _of_training(run: Choices) -> Iterator[Feature]:
    config, loss = run.config, LOSSES.get(run.config.train.loss)
    for key in run.privacy:
        yield Feature("differential privacy", (key,), "private_outputs discriminator")
        if run.task != "mixture":
            hint = "without a `model`, a private run chooses one that supports it"
            yield Feature("DP-SGD", (key, "task"), "explicit_gradients", hint=hint)
        if run.algorithm.staleness:
            yield Feature("the budget of a fast worker", (key,), "common_clock")
        if run.family == "split" and config.md.asynchronous:
            yield Feature("the budget of a fast worker", (key, "md.asynchronous"), "common_clock")
    if loss and loss.is_paired:
        yield Feature("the relativistic loss", ("train.loss",), "local_discriminator")
    if _has_penalty(config):
        yield Feature(_PENALTY, ("train.loss",), "explicit_gradients")
    if config.train.augment:
        needs = "local_discriminator discriminator"
        yield Feature("augmentation", ("train.augment",), needs, "private_outputs")
    if config.train.conditional:
        needs = "gradient_feedback discriminator"
        yield Feature("training with classes", ("train.conditional",), needs)
    if run.changed("replay.share"):
        needs = "discriminator explicit_gradients real_networks"
        yield Feature("replay", ("replay.share",), needs, "private_outputs")
    for key in run.changed("train.discriminator_steps", "train.projection", "score.discriminators"):
        yield Feature("this setting", (key,), "discriminator explicit_gradients")
    if run.changed("train.init"):
        yield Feature("this setting", ("train.init",), "explicit_gradients")
    for key in run.changed("train.gradient_penalty", "score.final_samples"):
        yield Feature("this setting", (key,), "discriminator")
    if run.poisons_images:
        yield Feature("this setting", ("attack.kind",), "discriminator")
    if run.changed("train.loss"):
        hint = "a single network brings its own: `p2pgan.Learner(module, loss=...)`"
        yield Feature("a named GAN loss", ("train.loss",), "discriminator", hint=hint)
    for key in run.changed("train.learning_rate_g", "train.learning_rate_d"):
        title = "a generator or discriminator learning rate"
        yield Feature(title, (key,), "discriminator", hint="set `train.learning_rate`")
    of_networks = ["exchange_epochs", "exchange.moments", "train.ema", "train.tracking"]
    of_networks += ["train.proximal", "codec.format", "score.final_samples"]
    for key in run.changed(*of_networks) + run.sparse:
        yield Feature("this setting", (key,), "real_networks")


_PENALTY: Final = "a gradient penalty (`wgan-gp`, `relativistic`)"


def _has_penalty(config: RunConfig) -> bool:
    """Whether the loss needs autograd, as a user's own does too."""
    return config.train.loss not in LOSSES or LOSSES[config.train.loss].needs_autograd


def _of_exchange(run: Choices) -> Iterator[Feature]:
    config, exchange, is_gossip = run.config, run.config.exchange, run.family == "average"
    if config.train.tracking and run.exchanges and run.family not in ("images", "split"):
        yield Feature("gradient tracking", ("train.tracking",), "plain_mean", "weights_only")
    if config.train.tracking and is_gossip:
        hint = "`ad-psgd` and `fl-gan` track at their own pace"
        yield Feature("gradient tracking by pushes", ("train.tracking",), "common_clock", hint=hint)
    if exchange.moments == "travel" and run.exchanges:
        yield Feature("traveling moments", ("exchange.moments",), loses="weights_only")
    for key in filter(run.reads, run.rounding):
        yield Feature("rounding", (key,), "sent_networks", "exact_values")
    if run.sparse and run.exchanges and run.family != "split":
        needs = "sent_networks weights_only member_table one_process"
        yield Feature("a sparse codec", ("codec.sparse",), needs, "exact_values")
    if is_gossip:
        pushing = ["exchange.draw"] if exchange.draw == "push" else []
        for key in pushing + run.changed("exchange.probability", "exchange.threshold"):
            yield Feature("irregular pushes", (key,), loses="plain_mean")
    if exchange.draw == "permutation" and not run.has_coordinator:
        needs = "member_table" if is_gossip else "common_clock"
        yield Feature("a permutation", ("exchange.draw",), needs)
    if exchange.draw == "pairs" and is_gossip:
        yield Feature("the draw of pairs", ("exchange.draw",), "member_table")
    if config.final == "agree":
        yield Feature("an election", ("final",), loses="private_outputs")
    if config.final == "none":
        return
    is_plain_mean = config.final == "average" and config.algorithm in ("gossip", "gossip-ind")
    if run.reads("final") and not is_plain_mean:
        keys = ("final",) if config.final == "agree" else ("final", "algorithm")
        yield Feature("a last step", keys, "member_table")
    if config.score.patience and (config.final == "agree" or exchange.draw != "pairs"):
        title = "early stopping before a last step"
        yield Feature(title, ("score.patience", "final"), "common_clock")


def _of_defense(run: Choices) -> Iterator[Feature]:
    config = run.config
    if not run.reads("robust."):
        return
    for key in run.rules:
        yield Feature("a robust rule", (key,), "individual_updates member_table", "plain_mean")
        if run.family in ("average", "feedback"):
            yield Feature("a robust rule among peers", (key,), "weights_only one_process")
    if run.changed("robust.score_gate"):
        needs, lost = "averaged_arrivals weights_only one_process", "plain_mean private_outputs"
        yield Feature("the score gate", ("robust.score_gate",), needs, lost)
    if config.attack.kind != "none":
        yield Feature("an attack", ("attack.kind",), "one_process")
    if run.forges_vectors:
        needs = "sent_networks gradient_feedback usual_messages"
        yield Feature("an attack that forges vectors", ("attack.kind",), needs)
    if config.attack.kind in AIMED and run.has_coordinator:
        yield Feature("an attack on the others' updates", ("attack.kind",), "common_clock")


def _of_coordinator(run: Choices) -> Iterator[Feature]:
    config = run.config
    if config.fl.secure:
        needs = "coordinated_rounds weights_only exact_values"
        yield Feature("secure aggregation", ("fl.secure",), needs, "individual_updates plain_mean")
    if run.has_coordinator:
        for key in run.changed("final", "score.discriminators"):
            yield Feature("this setting, with a coordinator,", (key,), "common_clock")
    if run.family == "federated":
        of_rounds = ("fl.fraction", "fl.momentum", "fl.elastic", "fl.fairness", "fl.send", "final")
        for key in run.changed(*of_rounds):
            yield Feature("this setting", (key,), "coordinated_rounds")
        for key in run.changed("fl.fraction", "fl.momentum", "fl.step_size", "fl.elastic"):
            yield Feature("another step than the plain mean", (key,), loses="plain_mean")
        if run.changed("fl.fairness"):
            lost = "individual_updates private_outputs"
            yield Feature("fairness", ("fl.fairness",), "weights_only one_process", lost)
        if config.final == "average":
            yield Feature("a last average", ("final",), loses="individual_updates")
        if config.minutes and run.has_own_pace:
            yield Feature("a coordinator's time limit", ("minutes", "clock"), loses="plain_mean")
    if run.family == "split":
        if run.changed("judges.reminding"):
            yield Feature("reminding", ("judges.reminding",), "common_clock")
        if run.changed("judges.rule"):
            lost = "gradient_feedback individual_updates"
            yield Feature("a rule over logits", ("judges.rule",), loses=lost)
        if config.md.asynchronous:
            keys = ("md.asynchronous",)
            yield Feature("asynchronous feedback", keys, "gradient_feedback", "individual_updates")


class KeyReader(NamedTuple):
    """A part of a run, with keys that have no effect unless a part that names them is on."""

    title: str
    is_on: bool
    keys: str
    """Separated by spaces. A name that ends in a dot or an underscore stands for all keys that
    begin with it."""


def readers(run: Choices) -> list[KeyReader]:
    """Returns all parts that read keys of their own, whether or not this run has them."""
    config, clock, exchange = run.config, run.clock, run.config.exchange
    membership, virtual = config.membership, config.virtual
    is_pushing = exchange.draw == "push" or exchange.probability != 1
    may_permute = not run.has_own_pace or run.algorithm.permutes(config)
    pushes_unasked = run.family in ("sum-weights", "push-sum", "federated")
    detects_failures = membership.preset != "off" and (
        bool(run.changed("membership.preset"))
        or membership.views == "partial"
        or (config.nodes or 0) > TABLE_NODES_MAX
        or clock == "daemons"
    )
    is_attacked = run.reads("attack.")
    faults = {"pauses": "pause_s", "partitions": "partition_s"}
    faults |= {"freezes": "freeze_s", "full_disks": "full_disk_s", "crash": "restart_s"}
    return [
        KeyReader(
            "virtual time and daemons",
            run.has_own_pace,
            "membership. gate. exchange.staleness swap.wait_s fl.send coordinator.deadline_ "
            "coordinator.lost_after_s coordinator.wait_s coordinator.checkpoint_every "
            "daemon.wait_s daemon.drain_s daemon.chunk_bytes daemon.checkpoint_every",
        ),
        KeyReader(
            "daemons",
            clock == "daemons",
            "keys daemon.threads daemon.checkpoint_s daemon.stalled_s daemon.http daemon.tape_mb "
            "daemon.readers daemon.relays daemon.start_wait_s edition start_fingerprint",
        ),
        KeyReader("simulations", clock != "daemons", "engine.threads engine.block_nodes"),
        KeyReader("lockstep", run.is_lockstep, "engine.checkpoint_every engine.resumable"),
        KeyReader("`torchrun`", clock == "torchrun", "engine.rank_timeout_s"),
        KeyReader("virtual time", clock == "virtual", "virtual."),
        KeyReader(
            "trained networks",
            virtual.train == "networks" or clock != "virtual",
            "train. privacy. site. model dataset data classes images partition size start_from "
            "withdrawn_slots batch_size score.scorer score.samples samples.",
        ),
        KeyReader("differential privacy", bool(run.privacy), "privacy.delta privacy.budget"),
        KeyReader("DP-SGD", bool(run.privacy) and run.task != "mixture", "privacy.clip"),
        KeyReader(_PENALTY, _has_penalty(config), "train.gradient_penalty"),
        KeyReader(
            "pushes (`exchange.draw=push`)",
            is_pushing or not may_permute or (pushes_unasked and exchange.draw != "permutation"),
            "exchange.fanout",
        ),
        KeyReader("permutations", may_permute and not is_pushing, "exchange.fixed_points"),
        KeyReader(
            "pairs in virtual time or with daemons",
            exchange.draw == "pairs" and run.has_own_pace,
            "exchange.round_max",
        ),
        KeyReader(
            "a last step at the nodes' own pace",
            config.final != "none" and run.reads("final") and run.has_own_pace,
            "daemon.final_",
        ),
        KeyReader(
            "discriminators that are averaged",
            config.algorithm not in ("gossip-sites", "gossip-feedback"),
            "robust.discriminator",
        ),
        KeyReader(
            "an attack that forges vectors",
            is_attacked and run.forges_vectors,
            "attack.strength attack.nets",
        ),
        KeyReader(
            "randomly chosen attackers", is_attacked and not config.attack.members, "attack.nodes"
        ),
        KeyReader("secure aggregation", config.fl.secure, "fl.secure_limit"),
        KeyReader(
            "`fl.fraction` in virtual time or with daemons",
            config.fl.fraction != 1 and run.has_own_pace,
            "fl.over_selection",
        ),
        KeyReader("`judges.rule=mean`", config.judges.rule == "mean", "md.batches"),
        KeyReader(
            "`md.batches=log`",
            config.judges.rule == "mean" and config.md.batches == "log",
            "md.logarithm",
        ),
        KeyReader("discriminators that move", config.md.moves, "md.moments"),
        KeyReader(
            "failure detection (`membership.preset`)",
            detects_failures and not run.has_coordinator,
            "membership.probe_s membership.timeout_s membership.helpers membership.suspicion "
            "membership.rumor_s membership.mend",
        ),
        KeyReader("runs without `score.every`", config.score.every is None, "score.times"),
        KeyReader("`score.final_samples`", bool(config.score.final_samples), "score.final_nodes"),
        KeyReader(
            "a data set that is split into shards",
            not _has_sites(config) and config.data is None,
            "partition",
        ),
        *(
            KeyReader(
                f"`virtual.{fault}`",
                bool(run.changed(f"virtual.{fault}", "virtual.preset")),
                f"virtual.{length}",
            )
            for fault, length in faults.items()
        ),
    ]
