"""Checks of a configuration against sizes, networks and images, before anything is written.

Each raises a `ConfigError` or a `DataError` that names the key. Conflicts that follow from the
settings alone are in `p2pgan.plan.compatibility`.
"""

import math
from collections.abc import Sequence
from typing import Final, NoReturn

import msgspec
import numpy as np

from p2pgan.config.model_kind import model_kind
from p2pgan.config.robust import rule_text
from p2pgan.config.run import RunConfig
from p2pgan.config.scorers import SCORERS
from p2pgan.data.datasets import OWN, SITES, Dataset
from p2pgan.errors import ConfigError, DataError, unknown_name
from p2pgan.gan.losses import loss
from p2pgan.gan.model import Model
from p2pgan.gan.models import MODELS, USUAL_MODEL, is_single, model
from p2pgan.gan.privacy import check_library
from p2pgan.gan.scoring.scorer import ARCHITECTURES
from p2pgan.mixing.algorithms import ALGORITHMS, Algorithm
from p2pgan.mixing.coordinator import batch_count
from p2pgan.mixing.robust import aggregator, check_rows, rows_min
from p2pgan.overlay.graph import Overlay
from p2pgan.plan.compatibility import conflicts
from p2pgan.plan.components import Clock
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.own_step import check_examples
from p2pgan.plan.plan import Plan, for_classes
from p2pgan.plan.systems import system_of
from p2pgan.record.verdict import class_skew, minds_skew
from p2pgan.types import NETS, Net

JUDGED_IMAGES_MIN = 2
"""Minimum number of images for a vote, since FID needs a covariance."""

MASKED_MIN = 3
"""Minimum number of workers in a masked sum."""

TRIED_ROUNDS = 8
"""The number of rounds for which a user's draw is tested before the run."""

POSITIONS_MAX = 2**24
"""Maximum number of positions in sparse feedback: float32 holds integers exactly up to it."""


def check_settings(
    config: RunConfig,
    chosen: Algorithm,
    pair: Model,
    overlay: Overlay,
    shards: Sequence[np.ndarray],
) -> None:
    """Rejects settings that do not fit the model, the overlay or the shards."""
    if chosen.reads("final"):
        check_judges(config, overlay, shards)
    if chosen.reads("md.discriminators"):
        check_parties(config, pair, len(overlay.nodes), config.batch_size or 1)
    check_together(config, chosen, pair)
    check_secure(config, chosen, len(overlay.nodes))
    check_exchange(config, chosen, overlay)
    _check_withdrawn(config, pair)


def _check_withdrawn(config: RunConfig, pair: Model) -> None:
    count = pair.sites[1] if pair.sites else 0
    if wrong := [slot for slot in config.withdrawn_slots if not 0 <= slot < count]:
        raise ConfigError(
            message=f"the model `{pair.name}` has no slot {wrong[0]}",
            at="withdrawn_slots",
            hint="leave it out; `--from` sets it",
        )


def check_exchange(config: RunConfig, chosen: Algorithm, overlay: Overlay) -> None:
    """Checks that robust aggregation and simulated attacks are possible on this overlay."""
    check_rules(config, chosen, len(overlay.nodes))
    check_members(config, chosen, overlay.nodes)
    check_arrivals(config, chosen, overlay)


def check_buffer(config: RunConfig, chosen: Algorithm) -> None:
    """Rejects an `fl.buffer` so large that the whole run's updates would never fill it."""
    updates = (config.nodes or 1) * -(-config.iterations // (config.exchange_every or 1))
    if chosen.staleness and 0 < updates < config.fl.buffer:
        raise ConfigError(
            message=f"the coordinator would never train: it waits for {config.fl.buffer} updates "
            f"per step, but the whole run has only {updates}",
            at="fl.buffer",
            hint=f"set `fl.buffer` to at most {updates}",
        )


def check_fits(pair: Model, dataset: Dataset, config: RunConfig, batch_size: int) -> None:
    if pair.objective is not None:
        check_examples(pair, dataset)
    elif pair.image_shape != dataset.image_shape:
        raise ConfigError(
            expected=f"a model for images of shape {dataset.image_shape}",
            got=f"`{pair.name}`, which is for shape {pair.image_shape}",
            at=pair.place,
            hint=f"try `{USUAL_MODEL[dataset.name]}`, the default model for `{dataset.name}`",
        )
    if config.train.conditional and not pair.classes:
        raise ConfigError(
            message=f"conditional training needs class outputs, but `{pair.name}` has none",
            at="train.conditional",
            hint="give your model's number of classes, as in `p2pgan.Model(G, D, classes=10)`"
            if pair.outline
            else "use a model that has them, such as `mlp-mnist`, `cnn-mnist` or `cnn-cifar10`",
        )
    if config.train.conditional and dataset.classes > pair.classes:
        raise ConfigError(
            message=f"the data has {dataset.classes} classes, but the model only {pair.classes}",
            hint="list the names of all classes in the setting `classes`",
            at="classes, with `train.conditional`",
        )
    if config.train.projection and (pair.outline or loss(config.train.loss).penalty):
        raise ConfigError(
            message="a projection discriminator needs a built-in model and a loss without a "
            f"gradient penalty, but this run uses `{pair.name}` with `{config.train.loss}`",
            at="train.projection",
            hint="set `train.projection=false` to use a classifying discriminator (ACGAN)",
        )
    batch_min = max(network.batch_min for network in pair.networks.values())
    if batch_size < batch_min:
        raise ConfigError(
            expected=f"a batch size of at least {batch_min}, since the model uses batch norm",
            got=f"`{batch_size}`",
            at="--batch-size",
        )


def check_scorer(name: str, dataset: Dataset) -> None:
    """Raises a `ConfigError` for an unknown scorer, or one for other images. It loads nothing."""
    if name not in SCORERS:
        raise unknown_name(ConfigError, "a known scorer", name, SCORERS, "score.scorer")
    if name in ARCHITECTURES and (shape := ARCHITECTURES[name].image_shape) != dataset.image_shape:
        raise ConfigError(
            message=f"the network that computes FID, `{name}`, takes images of shape {shape}, "
            f"but the data has shape {dataset.image_shape}",
            at="score.scorer",
            hint="leave `score.scorer` unset to use one that fits the data",
        )


def check_enough(config: RunConfig, dataset: Dataset, batch_size: int) -> None:
    """Raises a `DataError` if the data set is too small to give every node one batch."""
    most = len(dataset.images) // batch_size
    if most == 0:
        raise DataError(
            expected=f"a batch size of at most {len(dataset.images)}, the size of the data set",
            got=f"`{batch_size}`",
            at="--batch-size",
        )
    if (system_of(config).shards or 0) > most:
        raise DataError(
            expected=f"at most {most} nodes, so that each gets a batch of {batch_size} from the "
            f"{len(dataset.images)} images",
            got=f"`{config.nodes}`",
            at="--nodes",
            hint="use fewer nodes or a smaller `--batch-size`",
        )


def check_judges(config: RunConfig, overlay: Overlay, shards: Sequence[np.ndarray]) -> None:
    """Raises a `DataError` if a node has too few images to rate generators for `final=agree`."""
    sizes = [len(shard) for shard in shards]
    if config.final == "agree" and len(sizes) > 1 and min(sizes) < JUDGED_IMAGES_MIN:
        raise DataError(
            expected=f"at least {JUDGED_IMAGES_MIN} images per node, to rate the generators on",
            got=f"`{min(sizes)}`",
            at=f"node {overlay.nodes[sizes.index(min(sizes))]}, with `final=agree`",
            hint="use fewer nodes, a more even `--partition` or another `--final`",
        )


def check_secure(config: RunConfig, chosen: Algorithm, workers: int) -> None:
    """Rejects secure aggregation (`fl.secure`) with too few workers per round to hide updates."""
    made_of = system_of(config, chosen).round_nodes(workers)
    if config.fl.secure and made_of < MASKED_MIN:
        raise ConfigError(
            message=f"secure aggregation needs at least {MASKED_MIN} workers in a round to hide "
            f"their updates, but this run has {made_of}",
            at="fl.secure",
            hint="use more `--nodes`, or a larger `fl.fraction`",
        )


def check_parties(config: RunConfig, pair: Model, workers: int, batch_size: int) -> None:
    """Refuses MD-GAN settings that do not fit the number of workers, the model or the batch."""
    discriminators = config.md.discriminators or workers
    if discriminators > workers:
        raise ConfigError(
            expected=f"at most {workers} discriminators, one per worker",
            got=f"`{discriminators}`",
            at="md.discriminators",
            hint="use fewer discriminators, or more `--nodes`",
        )
    batches = batch_count(config.md.batches, discriminators, config.md.logarithm)
    if batches > discriminators:
        raise ConfigError(
            expected=f"at most {discriminators} batches, one per discriminator",
            got=f"`{batches}`",
            at="md.batches",
            hint="set `md.batches=log` to choose a number that fits",
        )
    for other in _other_models(config):
        if (other.image_shape, other.classes) != (pair.image_shape, pair.classes):
            raise ConfigError(
                expected=f"a model for images of shape {pair.image_shape} with {pair.classes} "
                "classes",
                got=f"`{other.name}`, for shape {other.image_shape} with {other.classes} classes",
                at="md.models",
            )
    values = batch_size * math.prod(pair.image_shape)
    if config.md.share < 1 and values > POSITIONS_MAX:
        raise ConfigError(
            message=f"a batch has {values:,} pixel values, but sparse feedback can index at most "
            f"{POSITIONS_MAX:,}, because its indices are sent as float32",
            at="md.share",
            hint="use a smaller `--batch-size`, or `md.share=1`",
        )
    lose_every = config.coordinator.lose_every
    if lose_every and lose_every * workers < config.iterations:
        raise ConfigError(
            expected=f"at least {-(-config.iterations // workers)} iterations between simulated "
            "worker failures, so that one worker lasts to the end",
            got=f"`{lose_every}`",
            at="coordinator.lose_every",
            hint="use fewer `--iterations`, or more `--nodes`",
        )


def _other_models(config: RunConfig) -> list[Model]:
    """Returns the models that `md.models` names for MD-GAN's discriminators.

    Raises:
        ConfigError: if a name is not that of a built-in model.
    """
    for name in config.md.models:
        if name not in MODELS:
            raise unknown_name(ConfigError, "a model", name, MODELS, "md.models")
    return [for_classes(model(name), config) for name in config.md.models]


def check_together(config: RunConfig, chosen: Algorithm, pair: Model) -> None:
    """Rejects discriminators whose logit for an image depends on the rest of the batch.

    The check applies only to runs that combine several discriminators' logits image by image.
    """
    if chosen.reads("judges.asked"):
        where, others = f"`{chosen.name}`", []
    elif chosen.reads("judges.rule") and config.judges.rule != "mean":
        where, others = f"`judges.rule={config.judges.rule}`", _other_models(config)
    else:
        return
    for own in (pair, *others):
        if own.discriminator.couples_samples:
            expected = f"a discriminator that rates each image independently, as {where} requires"
            hint = "use a model such as `mlp-digits`, `mlp-mnist` or `cnn-mnist-ch4`"
            _refuse("--model", own.name, expected, hint)


def check_rules(config: RunConfig, chosen: Algorithm, nodes: int) -> None:
    """Rejects a robust aggregation rule if the coordinator gets too few updates for it to work."""
    quorum = system_of(config, chosen).quorum(nodes)
    shares_batches = chosen.is_split and not model_kind(config.model).traits.has_batch_per_worker
    if quorum:
        for key, text in _robust_rules(config).items():
            check_rows(text, key, *quorum)
            rule = aggregator(text, key)
            # Clipping limits even a single vector.
            is_vote = not text.startswith("centred-clipping")
            if rule is not None and is_vote and quorum.size < rows_min(rule):
                raise ConfigError(
                    message=f"`{text}` needs at least {rows_min(rule)} {quorum.source} to outvote "
                    f"an attacker, and this run has {quorum.size}",
                    at=key,
                    hint="use more `--nodes`" + ", or `md.batches=1`" * shares_batches,
                )


def _robust_rules(config: RunConfig) -> dict[str, str]:
    """Returns the configured robust aggregation rules by setting key, leaving out plain `mean`."""
    texts = dict(config.robust.rule(net) for net in NETS)
    return {key: text for key, text in texts.items() if rule_text(text, key).name != "mean"}


def check_members(config: RunConfig, chosen: Algorithm, nodes: Sequence[str]) -> None:
    """Checks that the simulated attackers are nodes of the run, and that one node stays honest."""
    attack = config.attack
    if attack.kind == "none" or not chosen.reads("attack.kind"):
        return
    count = len(attack.members) or attack.nodes
    if count >= len(nodes):
        key = "attack.members" if attack.members else "attack.nodes"
        _refuse(
            key, str(count), f"fewer than {len(nodes)} attackers, so that one node is honest", ""
        )
    if strangers := ", ".join(sorted(set(attack.members) - set(nodes))):
        _refuse("attack.members", strangers, "ids of the run's nodes", "")


def check_arrivals(config: RunConfig, chosen: Algorithm, overlay: Overlay) -> None:
    """Rejects a robust aggregation rule that needs more networks than a peer gets per round."""
    if not chosen.reads("exchange.fanout"):
        return
    exchange, degree = config.exchange, max(map(len, overlay.neighbor_indices()))
    hint = (
        "set `exchange.draw=push` and `exchange.fanout={}` on an overlay with that many "
        "neighbors, or use the rule `clipped-gossip`, which needs only one"
    )
    for net in NETS:
        _check_arrivals(
            config, net, min(exchange.fanout, degree) if exchange.draw == "push" else 1, hint
        )


def check_own_draw(plan: Plan) -> None:
    """Tests a user's function for choosing gossip partners on the first rounds of all nodes.

    Raises:
        ConfigError: if the function fails, or gives nodes too few networks for the robust rule.
    """
    rounds = range(1, min(plan.length.rounds, TRIED_ROUNDS) + 1)
    for nets in plan.algorithm.own_drawn:
        most = max(len(heard) for i in rounds for heard in plan.own_exchange.arrivals(i, nets))
        if most:
            for net in nets:
                _check_arrivals(plan.config, net, most, "send to {} peers, or use `clipped-gossip`")


def _check_arrivals(config: RunConfig, net: Net, arrivals: int, hint: str) -> None:
    """Raises a `ConfigError` if `arrivals` networks per round are too few for a robust rule.

    The rule is the one configured for `net`. `{}` in `hint` is replaced by the number needed.
    """
    key, text = config.robust.rule(net)
    rule = (
        None if rule_text(text, key).name in ("mean", "clipped-gossip") else aggregator(text, key)
    )
    needed = 0 if rule is None else rows_min(rule) - 1
    if arrivals < needed:
        raise ConfigError(
            message=f"this aggregation rule needs weights from at least {needed} neighbors per "
            f"round to outvote an attacker, but a node receives about {arrivals}",
            at=f"{key}, with `{text}`",
            hint=hint.format(needed),
        )


def _refuse(key: str, text: str, expected: str, hint: str) -> NoReturn:
    raise ConfigError(expected=expected, got=f"`{text}`", at=key, hint=hint)


def check_privacy(config: RunConfig, pair: Model) -> None:
    """Rejects models and losses for which DP-SGD cannot clip each image's gradient.

    It also checks that Opacus is installed.
    """
    if pair.kind.traits.is_private:
        return
    check_library()
    for own in (pair, *_other_models(config)):
        if own.discriminator.couples_samples:
            raise ConfigError(
                message="differential privacy clips each image's gradient, but the discriminator "
                f"of `{own.name}` mixes images by batch norm or mini-batch discrimination",
                at=f"{own.place}, with `privacy`",
                hint="use `mlp-mnist`, `cnn-mnist-ch4` or a `-small` model",
            )
        if own.discriminator.is_random:
            raise ConfigError(
                message="differential privacy needs a deterministic discriminator to clip each "
                f"image's gradient, but that of `{own.name}` has dropout or noise",
                at=f"{own.place}, with `privacy`",
            )
    if loss(config.train.loss).penalty is not None:
        raise ConfigError(
            expected="a loss without a gradient penalty (DP-SGD cannot clip the penalty)",
            got=f"`{config.train.loss}`",
            at="train.loss, with `privacy`",
        )


SKEW_MAX: Final = 0.3
"""The `class_skew` above which averaging fails (`docs/methods/algorithms.md`)."""


_AVERAGING: Final = ("average", "sum-weights", "push-sum", "pairwise", "federated")
"""The families of algorithms in which a discriminator learns from one node's images at a time."""


_REMEDIES: Final = ("gossip-swap", "gossip-samples")


def is_at_risk(config: RunConfig) -> bool:
    """Returns whether a run with these settings would fail if its nodes held different classes.

    It reads no images. `config` must name its model.
    """
    chosen, source = ALGORITHMS.get(config.algorithm), config.dataset.partition(":")[0]
    is_plain = minds_skew(config.model) and not is_single(config.model)
    is_averaged = chosen is not None and chosen.family in _AVERAGING
    is_mended = config.train.tracking or config.replay.share
    may_differ = source == SITES or (source != OWN and config.partition != "iid")
    return is_plain and is_averaged and may_differ and not is_mended


def failure_warning(plan: LoadedPlan, asked: RunConfig, clock: Clock, title: str) -> str:
    """Returns a warning if the run averages plain GANs over very unlike nodes; else nothing.

    `asked` has the settings before the defaults, since a remedy gets its own. `title` is what the
    warning calls the run.
    """
    config, data = plan.config, plan.dataset
    if not (is_at_risk(config) and plan.shards):
        return ""
    counts = [np.bincount(data.labels[own], minlength=data.classes) for own in plan.shards.values()]
    if class_skew(np.array(counts)) <= SKEW_MAX:
        return ""
    asked = msgspec.structs.replace(asked, model=config.model)
    names = [
        f"`{name}`"
        for name in _REMEDIES
        if not conflicts(msgspec.structs.replace(asked, algorithm=name), clock, ALGORITHMS[name])
    ]
    remedy = (
        f"use the algorithm {' or '.join(names)}" if names else "see `docs/methods/algorithms.md`"
    )
    return (
        f"warning: {title} will probably fail: its nodes hold very different classes, and "
        f"`{config.algorithm}` cannot average `{config.model}` over such nodes; {remedy}"
    )
