"""Predicts the traffic of MD-GAN, FL-GAN and gossip by formula (thesis, section 5.2.4).

These are tables 5.3 and 5.4 of the thesis for a given run, in bytes. The formulas use only sizes
and settings, and share no code with the senders, so that each checks the other.

Letters: n discriminators (or nodes), b images of a batch, d values of an image, θ and λ the values
of discriminator and generator, I iterations, R rounds.
"""

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from fractions import Fraction
from typing import Any, Final, NamedTuple

import msgspec

from p2pgan import image_product
from p2pgan.config.run import RunConfig
from p2pgan.gan.model import OWN_MODELS, Network
from p2pgan.gan.models import model
from p2pgan.mixing.algorithms import Family, algorithm
from p2pgan.plan.plan import for_classes, model_of
from p2pgan.record.traffic import Prediction
from p2pgan.types import COORDINATOR
from p2pgan.user_code import is_own

BYTES_PER_VALUE = 4
"""The size of a float32."""

WITH_MOMENTS = 3
"""The factor by which Adam's two moments enlarge a network that is sent."""

_FLOW_POINTS: Final = 32
"""The points of the prior's flow in the feedback of a `joint-` model. Each has a label, a time, a
place and a velocity."""


@dataclass(frozen=True, kw_only=True)
class RunExtent:
    """The iterations and rounds that a run has completed, from which its traffic is predicted."""

    iterations: int
    """The coordinator's iterations, or the most of any node (I)."""
    rounds: Mapping[str, int]
    """The rounds of each node (R)."""
    is_networked: bool
    """Whether the nodes are daemons, which over-select workers and gossip by pushes."""

    @property
    def most_rounds(self) -> int:
        """The coordinator's rounds if they are known, else the most of any node."""
        return self.rounds.get(COORDINATOR, max(self.rounds.values(), default=0))


class Communication(msgspec.Struct, frozen=True, kw_only=True):
    """The predicted size and number of each kind of transfer in a run without faults.

    `None` means that the algorithm has no such transfer. C is the coordinator, and W one worker.
    The fields follow table 5.4 of Hardy's thesis (2019).
    """

    coordinator_sends: int | None = None
    """Bytes that C sends to all workers in one transfer."""
    worker_receives: int | None = None
    """Bytes that W receives from C."""
    worker_sends: int | None = None
    """Bytes that W sends to C."""
    coordinator_receives: int | None = None
    """Bytes that C receives from all workers."""
    with_coordinator: int = 0
    """The number of transfers between C and W."""
    between_workers: int | None = None
    """Bytes that W sends to another worker; the maximum, if the messages differ in size."""
    among_workers: int = 0
    """The number of transfers between workers: one per round. MD-GAN skips the last, since no
    training follows."""

    def to_dict(self) -> dict[str, Any]:
        """Returns the fields as plain values, for JSON."""
        fields: dict[str, Any] = msgspec.to_builtins(self)
        return fields


def predict(config: RunConfig, made: RunExtent) -> dict[str, Prediction]:
    """Predicts the messages and bytes that a run's training has sent so far, by kind of message.

    The formulas do not cover lost workers, or messages that are repeated or wasted. The result is
    empty for runs whose traffic has no formula, such as those with sparse compression.

    Args:
        config: the full configuration, as stored in `run.toml`.
        made: the iterations and rounds completed so far.
    Raises:
        ConfigError: for an unknown algorithm or model.
    """
    return {
        kind: sent for part in _formulas(config).sent for kind, sent in part(config, made).items()
    }


def communication(config: RunConfig, rounds: int | None = None) -> Communication:
    """Predicts the size and the number of each kind of transfer in a whole run.

    If the run's traffic has no formula, all sizes in the result are `None`.

    Args:
        config: the full configuration, as stored in `run.toml`.
        rounds: the run's rounds, if they do not follow from its iterations, as with `minutes`.
    Raises:
        ConfigError: for an unknown algorithm or model.
    """
    rounds = rounds or -(-config.iterations // (config.exchange_every or 1))
    return _formulas(config).each(config, rounds)


class _Formulas(NamedTuple):
    """The functions that predict the traffic of one family of algorithms.

    `each` gives the size of single transfers, and `sent` the totals by kind of message.
    """

    each: Callable[[RunConfig, int], Communication] = lambda config, rounds: Communication()
    sent: tuple[Callable[[RunConfig, RunExtent], dict[str, Prediction]], ...] = ()


def _formulas(config: RunConfig) -> _Formulas:
    """Returns the functions that predict the traffic of the configured algorithm.

    They predict nothing if partners are chosen by custom code or a schedule, if weight changes are
    sent instead of weights, or if the model's size is unknown.
    """
    if is_own(config.algorithm):
        return _Formulas()
    chosen, name = algorithm(config.algorithm), config.model
    is_known = name is not None and (not is_own(name) or name in OWN_MODELS)
    varies = chosen.has_own_draw or chosen.sparse(config) or chosen.sends_changes(config)
    varies = varies or config.exchange.draw == "schedule"
    return _FORMULAS[chosen.family] if is_known and not varies else _Formulas()


def _each_split(config: RunConfig, rounds: int) -> Communication:
    count = config.md.discriminators or _nodes(config)
    is_moved = config.md.moves and _nodes(config) > 1
    return Communication(
        coordinator_sends=count * _batches_bytes(config),
        worker_receives=_batches_bytes(config),
        worker_sends=_feedback_bytes(config),
        coordinator_receives=count * _feedback_bytes(config),
        with_coordinator=config.iterations,
        between_workers=max(_moved_bytes(config)) if is_moved else None,
        among_workers=rounds - 1 if is_moved else 0,
    )


def _each_federated(config: RunConfig, rounds: int) -> Communication:
    chosen, size = _chosen(config), _exchanged_bytes(config, ("G", "D"))
    return Communication(
        coordinator_sends=chosen * size,
        worker_receives=size,
        worker_sends=size,
        coordinator_receives=chosen * size,
        with_coordinator=rounds,
    )


def _each_images(config: RunConfig, rounds: int) -> Communication:
    return Communication(
        between_workers=_images_bytes(config), among_workers=rounds - _silent(config)
    )


def _each_gossip(config: RunConfig, rounds: int) -> Communication:
    size = _exchanged_bytes(config, algorithm(config.algorithm).shared)
    return Communication(between_workers=size, among_workers=rounds)


def _each_swap(config: RunConfig, rounds: int) -> Communication:
    size = _exchanged_bytes(config, ("G",)) // config.swap.average_every
    size += _exchanged_bytes(config, ("D",)) // config.swap.every
    return Communication(between_workers=size, among_workers=rounds)


def _each_feedback(config: RunConfig, rounds: int) -> Communication:
    asked = (config.exchange_every or 1) * sum(_asked_bytes(config).values())
    size = _exchanged_bytes(config, ("G",)) + asked
    return Communication(between_workers=size, among_workers=rounds)


def _split(config: RunConfig, made: RunExtent) -> dict[str, Prediction]:
    """Predicts MD-GAN's traffic, by kind of message.

    In each iteration, every discriminator receives two batches of images and returns one batch of
    gradients; asynchronous runs are counted the same way. After each round but the last, every
    discriminator moves to another worker.
    """
    count = config.md.discriminators or _nodes(config)
    answers = made.iterations * count
    sizes = {"batches": _batches_bytes(config), "feedback": _feedback_bytes(config)}
    predicted = {
        kind: Prediction(messages=answers, payload_bytes=answers * size)
        for kind, size in sizes.items()
    }
    if config.md.moves and _nodes(config) > 1:
        rounds = made.most_rounds - (made.iterations >= config.iterations)
        predicted["move"] = Prediction(
            messages=rounds * count,
            payload_bytes=rounds * sum(_moved_bytes(config)),
        )
    return predicted


def _federated(config: RunConfig, made: RunExtent) -> dict[str, Prediction]:
    """Predicts FL-GAN's traffic: each round, both networks go to each selected worker and back."""
    chosen, size = _chosen(config), _exchanged_bytes(config, ("G", "D"))
    asked = min(_nodes(config), math.ceil(round(config.fl.over_selection * chosen, 6)))
    messages = made.most_rounds * (asked if made.is_networked else chosen)
    each = Prediction(messages=messages, payload_bytes=messages * size)
    if config.fl.secure and made.is_networked:
        return {"model": each, **_masked(made.most_rounds, asked, chosen, size)}
    return {"model": each, "update": each}


def _masked(rounds: int, asked: int, chosen: int, size: int) -> dict[str, Prediction]:
    """Predicts the traffic of secure aggregation, by kind of message.

    In each round, `asked` workers send 80 bytes of keys, and `chosen` of them send a masked update
    of `size` bytes. A chosen worker also sends 48 bytes of encrypted secret shares for each other
    one, and later reveals `chosen` shares of 16 bytes. It receives the keys, its shares and the
    list of surviving workers. Every entry in these lists has a 4-byte index.
    """
    others = (4 + 48) * (chosen - 1)
    relayed = (4 + 80) * chosen + others + 4 * chosen
    shared = others + (4 + 16) * chosen
    return {
        "masked": Prediction(messages=rounds * chosen, payload_bytes=rounds * chosen * size),
        "relay": Prediction(messages=3 * rounds * chosen, payload_bytes=rounds * chosen * relayed),
        "shares": Prediction(
            messages=rounds * (asked + 2 * chosen),
            payload_bytes=rounds * (asked * 80 + chosen * shared),
        ),
    }


def _pushes(config: RunConfig, made: RunExtent) -> bool:
    """Returns whether nodes push to random neighbors, and do not follow a permutation."""
    is_usual = made.is_networked and not algorithm(config.algorithm).permutes(config)
    return is_usual or config.exchange.draw == "push" or config.exchange.probability < 1


def _gossip(config: RunConfig, made: RunExtent) -> dict[str, Prediction]:
    """Predicts an upper bound on gossip traffic, assuming that no node ever skips a send."""
    rule = algorithm(config.algorithm)
    pushes = _pushes(config, made)
    pushes = pushes or (rule.traits.carries_weights and config.exchange.draw == "auto")
    each = _periods(made, rule.period("G", config)) * (config.exchange.fanout if pushes else 1)
    size = _exchanged_bytes(config, rule.mixed)
    most = Prediction(messages=each * len(rule.bundles), payload_bytes=each * size, is_most=True)
    return {rule.traits.purpose or "mix": most}


def _pairs(config: RunConfig, made: RunExtent) -> dict[str, Prediction]:
    """Predicts an upper bound on the traffic of pairwise averaging.

    Per round, a networked node sends its weights once as a request and once as a reply. In a
    lockstep simulation, it does only one of the two.
    """
    rounds, size = sum(made.rounds.values()), _exchanged_bytes(config, ("G", "D"))
    each = rounds if made.is_networked else rounds // 2
    most = Prediction(messages=each, payload_bytes=each * size, is_most=True)
    return {"pair": most, "answer": most}


def _swaps(config: RunConfig, made: RunExtent) -> dict[str, Prediction]:
    swaps, size = _periods(made, config.swap.every), _exchanged_bytes(config, ("D",))
    return {"swap": Prediction(messages=swaps, payload_bytes=swaps * size, is_most=True)}


def _askings(config: RunConfig, made: RunExtent) -> dict[str, Prediction]:
    times = made.iterations * _nodes(config)
    messages = times * config.judges.asked
    return {
        kind: Prediction(messages=messages, payload_bytes=times * size, is_most=True)
        for kind, size in _asked_bytes(config).items()
    }


def _asked_bytes(config: RunConfig) -> dict[str, int]:
    """Returns the bytes that a `gossip-feedback` node sends per iteration, by kind of message.

    It sends a batch of generated images to `judges.asked` neighbors. It also returns as many
    feedback messages, each with a gradient and a logit per image.
    """
    batch, values = config.batch_size or 0, math.prod(model_of(config).image_shape)
    each = BYTES_PER_VALUE * config.judges.asked * batch
    return {"batches": each * values, "feedback": each * (values + 1)}


def _images(config: RunConfig, made: RunExtent) -> dict[str, Prediction]:
    """Predicts an upper bound on the traffic of `gossip-samples`.

    After an initial phase of training alone, each node sends generated images in every round.
    """
    sending = sum(max(0, rounds - _silent(config)) for rounds in made.rounds.values())
    pushes = _pushes(config, made)
    messages = sending * (config.exchange.fanout if pushes else 1)
    size = messages * _images_bytes(config)
    return {"images": Prediction(messages=messages, payload_bytes=size, is_most=True)}


_FORMULAS: Final[Mapping[Family, _Formulas]] = {
    "alone": _Formulas(),
    "pooled": _Formulas(),
    "average": _Formulas(_each_gossip, (_gossip,)),
    "swap": _Formulas(_each_swap, (_gossip, _swaps)),
    "feedback": _Formulas(_each_feedback, (_gossip, _askings)),
    "images": _Formulas(_each_images, (_images,)),
    "sum-weights": _Formulas(_each_gossip, (_gossip,)),
    "push-sum": _Formulas(_each_gossip, (_gossip,)),
    "pairwise": _Formulas(_each_gossip, (_pairs,)),
    "federated": _Formulas(_each_federated, (_federated,)),
    "split": _Formulas(_each_split, (_split,)),
}


def _silent(config: RunConfig) -> int:
    """Returns the number of rounds at the start of `gossip-samples` in which nothing is sent."""
    alone = math.ceil(config.replay.alone * config.iterations / (config.exchange_every or 1))
    return max(0, alone - 1)


def _images_bytes(config: RunConfig) -> int:
    """Returns the size of one `gossip-samples` message of generated images.

    It has an 8-byte id of the node that made them, a byte per label (padded to a multiple of 4),
    and a byte per pixel value.
    """
    count, values = config.replay.images, math.prod(model_of(config).image_shape)
    return 8 + BYTES_PER_VALUE * math.ceil(count / BYTES_PER_VALUE) + count * values


def _periods(made: RunExtent, every: int) -> int:
    """Returns how often an action that recurs every `every` rounds was due, summed over nodes."""
    return sum(rounds // every for rounds in made.rounds.values())


def _batches_bytes(config: RunConfig) -> int:
    """Returns the size of the two generated batches that an MD-GAN worker gets per iteration.

    A `joint-` model sends one batch, with its stage, labels and descriptions. Other models include
    labels in a conditional run. With `md.images=bytes`, each batch has a float32 scale and a byte
    per pixel value, padded to a multiple of 4.
    """
    batch = config.batch_size or 0
    words = batch * math.prod(model_of(config).image_shape)
    if config.md.images == "bytes":
        words = 1 + math.ceil(words / BYTES_PER_VALUE)
    if model_of(config).kind.is_joint:
        return BYTES_PER_VALUE * (words + 1 + batch * (1 + _described(config)))
    return BYTES_PER_VALUE * 2 * (words + batch * config.train.conditional)


def _feedback_bytes(config: RunConfig) -> int:
    """Returns the size of an MD-GAN worker's feedback: its gradient for one batch of images.

    With `md.share` below 1, only the largest values and their indices count. With any `judges.rule`
    but `mean`, a logit per image is added. A `joint-` model adds counts, class means, requests
    and points of its prior's flow, and rounds a dense gradient to `int8` with `md.images=bytes`.
    """
    pair, batch = model_of(config), config.batch_size or 0
    values = batch * math.prod(pair.image_shape)
    if config.md.share < 1:
        share = Fraction(config.md.share).limit_denominator(10**6)  # 0.07 is 7/100
        values = 2 * max(1, math.ceil(values * share))
    elif pair.kind.is_joint and config.md.images == "bytes":
        values = math.ceil(values / 128) + math.ceil(values / BYTES_PER_VALUE)
    if config.judges.rule != "mean":
        values += batch
    if pair.kind.is_joint:
        values += (max(1, pair.classes) + batch + 2 * _FLOW_POINTS) * (1 + _described(config))
    if pair.kind.mask_labels:  # a byte for each pixel of the masks that fit the batch
        values += math.ceil(batch * pair.kind.side**2 / BYTES_PER_VALUE)
    return BYTES_PER_VALUE * values


def _described(config: RunConfig) -> int:
    """Returns the size of a `joint-` model's description of an image."""
    pair = model_of(config)
    return (
        pair.latent
        - pair.classes
        - image_product.JointGenerator.CHOOSERS
        - image_product.JointGenerator.NOISE
    )


def _moved_bytes(config: RunConfig) -> list[int]:
    """Returns the bytes sent when each MD-GAN discriminator moves, with any Adam moments."""
    names = config.md.models or (config.model or "",)
    sizes = [for_classes(model(name), config).discriminator.size for name in names]
    times = WITH_MOMENTS if config.md.moments == "travel" else 1
    count = config.md.discriminators or _nodes(config)
    return [BYTES_PER_VALUE * times * sizes[slot % len(sizes)] for slot in range(count)]


def _exchanged_bytes(config: RunConfig, group: tuple[str, ...]) -> int:
    """Returns the encoded size of the networks in `group` (`G`, `D`), with any Adam moments.

    Adam's first moment is not sent if `train.beta1` is 0.
    """
    rule = algorithm(config.algorithm)
    total = 0
    for net, network in model_of(config).networks.items():
        running = BYTES_PER_VALUE * (network.size - network.parameters)
        size = _written_bytes(config, network.parameters) + running
        if rule.moments(net, config) == "travel":
            size += (config.train.beta1 > 0) * _written_bytes(config, network.size)
            size += _second_moments_bytes(config, network)
        size += BYTES_PER_VALUE * network.size * config.train.tracking
        total += size * (net in group)
    return total


def _second_moments_bytes(config: RunConfig, network: Network) -> int:
    """Returns the encoded size of a network's second moments in Adam.

    With `codec.factored`, only the row and column means of each weight matrix are sent.
    """
    if not config.codec.factored:
        return _written_bytes(config, network.size)
    total = 0
    for slot in network.slots:
        rows = slot.shape[0]
        is_matrix = not slot.is_buffer and 1 < rows < slot.size
        means = BYTES_PER_VALUE * (rows + slot.size // rows)
        total += means if is_matrix else _written_bytes(config, slot.size) * (not slot.is_buffer)
    return total + _written_bytes(config, network.size - network.parameters)


def _written_bytes(config: RunConfig, values: int) -> int:
    """Returns the size of `values` numbers in `codec.format`, padded to a multiple of 4 bytes.

    With `int8`, every 128 numbers also have a float32 scale.
    """
    each = {"float32": 4, "bfloat16": 2, "int8": 1}[config.codec.format]
    shared = math.ceil(values / 128) if config.codec.format == "int8" else 0
    return 4 * (shared + math.ceil(each * values / 4))


def _chosen(config: RunConfig) -> int:
    """Returns the number of workers whose networks are averaged in a round."""
    return max(1, round(config.fl.fraction * _nodes(config)))


def _nodes(config: RunConfig) -> int:
    return config.nodes or 1
