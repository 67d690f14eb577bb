"""Checks of a configuration against sizes, networks and images, before anything is written.

Each raises a `ConfigError` or a `DataError` that names the key. Conflicts that follow from the
settings alone are in `p2pgan.run.compatibility`.
"""

import math
from collections.abc import Sequence
from typing import NoReturn

import numpy as np

from p2pgan import optional
from p2pgan.config.robust import rule_text
from p2pgan.config.run import RunConfig
from p2pgan.data.datasets import Dataset
from p2pgan.errors import ConfigError, DataError, unknown_name
from p2pgan.gan.losses import loss
from p2pgan.gan.models import MODELS, USUAL_MODEL, Model, is_mixture, model
from p2pgan.gan.scoring.scorer import Scorer
from p2pgan.mixing.algorithms import ALGORITHMS, Algorithm
from p2pgan.mixing.mixers import rows_min
from p2pgan.overlay.graph import Overlay
from p2pgan.run.compatibility import check
from p2pgan.run.plan import RunPlan, for_classes
from p2pgan.run.systems import system_of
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


def check_exchange(config: RunConfig, chosen: Algorithm, overlay: Overlay) -> None:
    """Refuses robust rules and attackers that do not fit the overlay."""
    check_rules(config, chosen, len(overlay.nodes))
    check_members(config, chosen, overlay.nodes)
    check_arrivals(config, chosen, overlay)


def check_buffer(config: RunConfig, chosen: Algorithm) -> None:
    """Refuses a resolved configuration in which the coordinator would never make a step."""
    updates = (config.nodes or 1) * -(-config.iterations // (config.exchange_every or 1))
    if chosen.staleness and 0 < updates < config.fl.buffer:
        raise ConfigError(
            expected=f"at most {updates}, the number of updates in the whole run",
            got=f"`{config.fl.buffer}`",
            at="fl.buffer",
            hint="the coordinator makes a step only when the buffer is full",
        )


def check_fits(pair: Model, dataset: Dataset, config: RunConfig, batch_size: int) -> None:
    if pair.objective is not None:
        optional.single.check_examples(pair, dataset)
    elif pair.image_shape != dataset.image_shape:
        raise ConfigError(
            expected=f"a model for images of {dataset.image_shape}",
            got=f"`{pair.name}`, for {pair.image_shape}",
            at=pair.place,
            hint=f"`{USUAL_MODEL[dataset.name]}` is the usual model of `{dataset.name}`",
        )
    if config.train.conditional and not pair.classes:
        raise ConfigError(
            expected="a model with class outputs",
            got=f"`{pair.name}`, which has none",
            at="train.conditional",
            hint="see `p2pgan.Model(G, D, classes=10)`"
            if pair.outline
            else "`mlp-mnist`, `cnn-mnist` and `cnn-cifar10` have them",
        )
    if config.train.conditional and dataset.classes > pair.classes:
        raise ConfigError(
            expected=f"names for all {dataset.classes} classes of `{dataset.name}`",
            got=f"{pair.classes}",
            at="classes, with `train.conditional`",
        )
    if config.train.projection and (pair.outline or loss(config.train.loss).penalty):
        raise ConfigError(
            expected="a built-in model, and a loss without a gradient penalty",
            got=f"`{pair.name}` with `{config.train.loss}`",
            at="train.projection",
            hint="set `train.projection=false` to use a classifying discriminator (ACGAN)",
        )
    batch_min = max(network.batch_min for network in pair.networks.values())
    if batch_size < batch_min:
        raise ConfigError(
            expected=f"batches of at least {batch_min} images, for batch norm",
            got=f"`{batch_size}`",
            at="--batch-size",
        )


def check_scorer(scorer: Scorer, dataset: Dataset) -> None:
    """Rejects a scorer for another image shape, before any training time is spent."""
    if scorer.image_shape not in (None, dataset.image_shape):
        raise ConfigError(
            expected=f"a scorer of images of {dataset.image_shape}",
            got=f"`{scorer.name}`, of {scorer.image_shape}",
            at="score.scorer",
            hint=f"`{dataset.name}` is the scorer of that data set",
        )


def check_enough(config: RunConfig, dataset: Dataset, batch_size: int) -> None:
    """Refuses far too many nodes before an overlay of all of them is made."""
    most = len(dataset.images) // batch_size
    if most == 0:
        raise DataError(
            expected=f"at most {len(dataset.images)}, the number of images in `{dataset.name}`",
            got=f"`{batch_size}`",
            at="--batch-size",
        )
    if (system_of(config).shards or 0) > most:
        raise DataError(
            expected=f"at most {most} nodes, for {len(dataset.images)} images and batches of "
            f"{batch_size}",
            got=f"`{config.nodes}`",
            at="--nodes",
            hint="use fewer nodes or a smaller `--batch-size`",
        )


def check_judges(config: RunConfig, overlay: Overlay, shards: Sequence[np.ndarray]) -> None:
    """Refuses shards too small for the votes of `final=agree`."""
    sizes = [len(shard) for shard in shards]
    if config.final == "agree" and len(sizes) > 1 and min(sizes) < JUDGED_IMAGES_MIN:
        raise DataError(
            expected=f"at least {JUDGED_IMAGES_MIN} images in every shard, to vote with",
            got=f"`{min(sizes)}`",
            at=f"node {overlay.nodes[sizes.index(min(sizes))]}, with `final=agree`",
            hint="use fewer nodes, a more even `--partition` or another `--final`",
        )


def check_secure(config: RunConfig, chosen: Algorithm, workers: int) -> None:
    """Refuses settings under which secure aggregation is impossible or hides nothing."""
    check(config, None, chosen)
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
    check(config, None, ALGORITHMS["md-gan"])
    discriminators = config.md.discriminators or workers
    if discriminators > workers:
        raise ConfigError(
            expected=f"at most {workers} discriminators, one per worker",
            got=f"`{discriminators}`",
            at="md.discriminators",
            hint="use fewer discriminators, or more `--nodes`",
        )
    batches = optional.md_rules.batch_count(config.md.batches, discriminators, config.md.logarithm)
    if batches > discriminators:
        raise ConfigError(
            expected=f"at most {discriminators} batches, one per discriminator",
            got=f"`{batches}`",
            at="md.batches",
            hint="`md.batches=log` chooses a number that fits",
        )
    for other in _other_models(config):
        if (other.image_shape, other.classes) != (pair.image_shape, pair.classes):
            raise ConfigError(
                expected=f"discriminators for images of {pair.image_shape} and {pair.classes} "
                "classes",
                got=f"`{other.name}`, for {other.image_shape} and {other.classes}",
                at="md.models",
            )
    values = batch_size * math.prod(pair.image_shape)
    if config.md.share < 1 and values > POSITIONS_MAX:
        raise ConfigError(
            expected=f"batches of at most {POSITIONS_MAX} values (positions are sent as float32)",
            got=f"`{values}`",
            at="md.share",
            hint="use a smaller `--batch-size`, or `md.share=1`",
        )
    lose_every = config.coordinator.lose_every
    if lose_every and lose_every * workers < config.iterations:
        raise ConfigError(
            expected=f"at least {-(-config.iterations // workers)}, so that a worker is left",
            got=f"`{lose_every}`",
            at="coordinator.lose_every",
            hint="use fewer `--iterations`, or more `--nodes`",
        )


def _other_models(config: RunConfig) -> list[Model]:
    """Returns the models of `md.models`, which accepts only built-in names."""
    for name in config.md.models:
        if name not in MODELS:
            raise unknown_name(ConfigError, "a model", name, MODELS, "md.models")
    return [for_classes(model(name), config) for name in config.md.models]


def check_together(config: RunConfig, chosen: Algorithm, pair: Model) -> None:
    """Refuses settings under which the logits of several discriminators cannot be combined."""
    check(config, None, chosen)
    if chosen.reads("judges.asked"):
        where, others = f"`{chosen.name}`", []
    elif chosen.reads("judges.rule") and config.judges.rule != "mean":
        where, others = f"`judges.rule={config.judges.rule}`", _other_models(config)
    else:
        return
    for own in (pair, *others):
        if own.discriminator.couples_samples:
            expected = f"a model whose discriminator looks at each image alone, with {where}"
            hint = "`mlp-digits`, `mlp-mnist` and `cnn-mnist-ch4` have one"
            _refuse("--model", own.name, expected, hint)


def check_rules(config: RunConfig, chosen: Algorithm, nodes: int) -> None:
    """Refuses a robust rule of a coordinator that would get too few vectors to resist anything."""
    check(config, None, chosen)
    quorum = system_of(config, chosen).quorum(nodes)
    for key, text in _robust_rules(config).items() if quorum else ():
        assert quorum is not None
        optional.robust.check_rows(text, key, *quorum)
        rule = optional.robust.aggregator(text, key)
        # Clipping limits even a single vector. Stored runs of earlier revisions still open.
        is_vote = config.revision > 2 and not text.startswith("centred-clipping")
        if rule is not None and is_vote and quorum.size < rows_min(rule):
            raise ConfigError(
                message=f"`{text}` needs at least {rows_min(rule)} {quorum.source} to outvote an "
                f"attacker, and this run has {quorum.size}",
                at=key,
                hint="use more `--nodes`" + ", or `md.batches=1`" * chosen.is_split,
            )


def _robust_rules(config: RunConfig) -> dict[str, str]:
    """Returns the mixing rules other than `mean`, by key."""
    texts = dict(config.robust.rule(net) for net in NETS)
    return {key: text for key, text in texts.items() if rule_text(text, key).name != "mean"}


def check_members(config: RunConfig, chosen: Algorithm, nodes: Sequence[str]) -> None:
    """Refuses unknown attackers, and so many that no honest node is left."""
    check(config, None, chosen)
    attack = config.attack
    if attack.kind == "none" or not chosen.reads("attack.kind"):
        return
    count = len(attack.members) or attack.nodes
    if count >= len(nodes):
        key = "attack.members" if attack.members else "attack.nodes"
        _refuse(
            key, str(count), f"fewer than {len(nodes)}, so that at least one node is honest", ""
        )
    if strangers := ", ".join(sorted(set(attack.members) - set(nodes))):
        _refuse("attack.members", strangers, "ids of the run's nodes", "")


def check_arrivals(config: RunConfig, chosen: Algorithm, overlay: Overlay) -> None:
    """Rejects robust rules that need more vectors than a node receives in a round."""
    check(config, None, chosen)
    if not chosen.reads("exchange.fanout"):
        return
    exchange, degree = config.exchange, max(map(len, overlay.neighbor_indices()))
    hint = (
        "set `exchange.draw=push` and `exchange.fanout={}` on an overlay with that many "
        "neighbors, or use `clipped-gossip`, which needs only one vector"
    )
    for net in NETS:
        _check_arrivals(
            config, net, min(exchange.fanout, degree) if exchange.draw == "push" else 1, hint
        )


def check_own_draw(plan: RunPlan) -> None:
    """Tries a user's draw on the first rounds of all nodes; an error names file and line."""
    rounds = range(1, min(plan.rounds, TRIED_ROUNDS) + 1)
    for nets in plan.algorithm.own_drawn:
        most = max(len(heard) for i in rounds for heard in plan.own_exchange.arrivals(i, nets))
        for net in nets if most else ():
            _check_arrivals(plan.config, net, most, "draw {} neighbors, or use `clipped-gossip`")


def _check_arrivals(config: RunConfig, net: Net, arrivals: int, hint: str) -> None:
    """Checks one network's rule. `{}` in the hint becomes the number of vectors that it needs."""
    key, text = config.robust.rule(net)
    rule = (
        None
        if rule_text(text, key).name in ("mean", "clipped-gossip")
        else optional.robust.aggregator(text, key)
    )
    needed = 0 if rule is None else rows_min(rule) - 1
    if arrivals < needed:
        raise ConfigError(
            message=f"this rule needs at least {needed} received vectors in a round to outvote an "
            f"attacker, but a node receives about {arrivals}",
            at=f"{key}, with `{text}`",
            hint=hint.format(needed),
        )


def _refuse(key: str, text: str, expected: str, hint: str) -> NoReturn:
    raise ConfigError(expected=expected, got=f"`{text}`", at=key, hint=hint)


def check_privacy(config: RunConfig, pair: Model) -> None:
    """Refuses settings that would leak images past DP-SGD, or a missing Opacus."""
    check(config, None)
    if is_mixture(pair.name):
        return
    optional.privacy.check_library()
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
