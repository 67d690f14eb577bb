"""Trains a cohort: N nodes in one process, each on its own data.

The simulator's cohort has many nodes, and a daemon's has one. Nodes are independent between
exchanges, so both compute the same results up to the rounding of batched kernels. The cohort holds
the nodes' networks and trains them in blocks (`p2pgan.gan.hardware`). A task defines how a block
trains (`p2pgan.gan.tasks`).

Shape letters: N nodes, P parameters, B batch, Z latent, C H W image.
"""

import zlib
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NamedTuple, Protocol

import msgspec
import numpy as np
import torch
from torch import Tensor

from p2pgan.config.training import TrainConfig
from p2pgan.gan.checkpoint import Memory, ResumableSampler, to_bytes, to_tensor
from p2pgan.gan.hardware import (
    Hardware,
    arithmetic,
    blocks,
    keep_freed_memory,
    products_in,
    threads_of_calls,
)
from p2pgan.gan.judges import Asking, AskingBlock
from p2pgan.gan.latents import LatentSource
from p2pgan.gan.losses import loss, relative
from p2pgan.gan.model import Model
from p2pgan.gan.modules import state as module_state
from p2pgan.gan.optimizers import Adam, Sgd
from p2pgan.gan.players import Player, StepCounts
from p2pgan.gan.serialisation import packed, restored, unpacked
from p2pgan.gan.stores import Stores
from p2pgan.gan.tasks import GanTask, Losses, SingleTask, Task
from p2pgan.gan.training_step import Augmenter, Batch, Block, Feed, Game
from p2pgan.seeds import go_to, position
from p2pgan.types import NETS, Net


@dataclass(frozen=True)
class Inputs:
    """The data sources and random generators that a set of nodes trains with."""

    batches: Callable[[Sequence[int], int], Iterator[Batch]]
    """`batches(nodes, count)` yields `count` real batches for the nodes with these indices."""
    latents: LatentSource
    batch: int
    """B: images per step."""
    samplers: Sequence[ResumableSampler] = ()
    """Each node's sampler, to save and restore its position."""
    asking: Asking | None = None
    """How the nodes judge each other's images; `None`: each trains alone."""
    stores: Stores | None = None
    """The stores of generated images that replace some real ones; `None` if there are none."""
    private: Sequence[list[np.random.Generator]] = ()
    """Each node's random streams for differential privacy, which `Memory` does not save."""
    task: Task | None = None
    """The training step. `None` selects the default for a GAN or a single network."""
    averaged: int = 0
    """The iterations that the generator's moving average stands for at the start."""


class RowViews(NamedTuple):
    """Named views into the matrices that hold the nodes' training state, one row per node.

    A row starts with a network's flat weights. Optional state follows, such as Adam's moments.
    """

    vectors: dict[Net, Tensor]
    """The networks, `(N, P)` each."""
    exchanged: dict[Net, Tensor]
    """The exchanged columns: the vectors, or `(N, 3P)` if Adam's moments follow them."""
    judged: Tensor
    """The generators that are scored and sampled, `(N, P)`. With `train.ema` these are the running
    means, which are the last columns."""
    corrections: dict[Net, Tensor]
    """The gradient-tracking corrections added per iteration, `(N, P)` each; empty if unused."""
    anchors: dict[Net, Tensor]
    """The targets of the proximal pull, `(N, P)` each; empty if unused."""

    @classmethod
    def of(cls, model: Model, config: TrainConfig, rows: dict[Net, Tensor]) -> RowViews:
        """Splits each network's state matrix into named views; see `Cohort.__init__`."""
        sizes = {net: model.networks[net].size for net in NETS}
        vectors = {net: rows[net][:, : sizes[net]] for net in NETS}
        exchanged, scored = dict(rows), vectors["G"]
        corrections: dict[Net, Tensor] = {}
        anchors: dict[Net, Tensor] = {}
        if config.ema:
            exchanged["G"], scored = _cut(exchanged["G"], sizes["G"])
        for net in NETS:
            if config.proximal:
                exchanged[net], anchors[net] = _cut(exchanged[net], sizes[net])
            if config.tracking:
                exchanged[net], corrections[net] = _cut(exchanged[net], sizes[net])
        return cls(vectors, exchanged, scored, corrections, anchors)


def _cut(rows_NE: Tensor, size: int) -> tuple[Tensor, Tensor]:
    """Splits off the last `size` columns."""
    return rows_NE[:, :-size], rows_NE[:, -size:]


def game_of(config: TrainConfig, generated_share: float = 0.0) -> Game:
    """Builds the GAN objective from the training settings.

    `generated_share` is the fraction of generated images among those that the discriminator is
    trained to call real (see `losses.relative`).
    """
    return Game(
        relative(loss(config.loss), generated_share),
        config.gradient_penalty,
        config.discriminator_steps,
        conditional=config.conditional and not config.projection,
        projection=config.projection,
    )


USUAL_RATES: Final = {"adam": 1e-3, "sgd": 0.05}
"""The default learning rate of each optimizer, for a single network that sets none."""


def adam_of(config: TrainConfig, model: Model, net: Net) -> Adam:
    """Returns the configured optimizer for the generator or the discriminator."""
    rate = config.learning_rate_g if net == "G" else config.learning_rate_d
    rate = rate or config.learning_rate or model.learning_rate or USUAL_RATES[config.optimizer]
    return (Sgd if config.optimizer == "sgd" else Adam)(rate, config.beta1, config.beta2)


class Trainees(Protocol):
    """The interface for training a set of nodes, in one process (`Cohort`) or in a pool of them."""

    vectors: dict[Net, Tensor]
    """Their networks, `(N, P)` each."""
    exchanged: dict[Net, Tensor]
    """The rows that exchanges change in place: `vectors`, or wider rows that start with them."""
    scored: Tensor
    """The generators that are scored and sampled, `(N, P)`."""
    corrections: dict[Net, Tensor]
    """With `train.tracking`, the corrections added in every iteration, `(N, P)` each."""
    anchors: dict[Net, Tensor]
    """With `train.proximal` the networks at the round's start, `(N, P)` each."""

    def train(self, iterations: int, nodes: Collection[int] | None = None) -> Losses:
        """Trains the nodes with these indices (default: all) for `iterations` iterations."""

    def forget(self, nodes: Collection[int] | None = None, nets: Collection[Net] = NETS) -> None:
        """Resets the Adam state of the networks `nets` at the given node indices (default: all)."""

    def align(self, node: int, played: int, length: int | None = None) -> None:
        """Tells a node's training step that `played` iterations of the current round are over.

        With `length`, its rounds have so many iterations from now on.
        """

    def replay(self, nodes: Collection[int]) -> None:
        """Refills these nodes' replay buffers with images from their own generators."""

    def pack(self, node: int, round_: int) -> bytes:
        """Returns the encoded generated images that a node sends to its neighbors in a round."""

    def take(self, node: int, images: bytes) -> None:
        """Stores generated images that a node has received, to mix them into its real batches."""

    def remember(self, node: int) -> Memory:
        """Returns what a node needs besides its weights to resume, such as Adam and RNG states."""

    def recall(self, node: int, memory: Memory) -> None:
        """Restores a node from the result of `remember`. Raises `ValueError` if it does not fit."""


class Cohort:
    """Trains a set of nodes in one process, each with its own networks, optimizers and data.

    The attributes `vectors`, `exchanged`, `scored`, `corrections` and `anchors` are views into the
    state matrices passed to the constructor (see `RowViews`), so averaging with neighbors can
    change them in place. Other optimizer state is never exchanged.
    """

    def __init__(
        self,
        model: Model,
        config: TrainConfig,
        rows: dict[Net, Tensor],
        inputs: Inputs,
        machine: Hardware,
    ) -> None:
        """Sets up the nodes for training from their initial weights.

        Args:
            model: the architecture of the generator and the discriminator.
            config: losses, steps and optimizer settings.
            rows: for each network, a matrix with one row per node, which is updated in place. A row
                holds the P initial weights, then 2P zeros if Adam's moments are exchanged, 2P zeros
                with `train.tracking`, a copy of the weights with `train.proximal`, and (generator
                only) another copy with `train.ema`.
            inputs: the nodes' real images and latents, conditional if the configuration is.
            machine: the hardware that training may use.
        """
        assert config.conditional == bool(inputs.latents.classes), "labels without a meaning"
        parts = RowViews.of(model, config, rows)
        self.vectors, self.exchanged, self.scored, self.corrections, self.anchors = parts
        self._threads = threads_of_calls(model, inputs.batch, machine)
        keep_freed_memory(model)
        self._rows = rows
        self._precision = machine.precision
        # A task sets its own precision.
        self._arithmetic = "float32" if inputs.task else config.precision
        self._draws = bool(model.outline)
        self._inputs = inputs
        self._game = game_of(config, inputs.asking.generated_share if inputs.asking else 0.0)
        usual = SingleTask(model.objective, model.image_shape) if model.objective else None
        self.task = inputs.task or usual or GanTask(self._game)
        self._keeper: Any = self.task if hasattr(self.task, "remember") else inputs.stores
        """The object that saves and restores any further state of a node: the task or the
        stores."""
        adam = {net: adam_of(config, model, net) for net in NETS}
        ema: dict[Net, float] = {"G": config.ema, "D": 0.0}

        def player(net: Net, nodes: range) -> Player:
            own = rows[net][nodes.start : nodes.stop]
            return Player(
                model.networks[net],
                own,
                adam[net],
                ema[net],
                is_corrected=config.tracking,
                proximal=config.proximal,
            )

        make = Block if inputs.asking is None else partial(AskingBlock, inputs.asking)
        self.blocks = {
            nodes: make(self._game, player("G", nodes), player("D", nodes))
            for nodes in blocks(model, len(rows["G"]), machine)
        }
        for block in self.blocks.values():
            block.generator.count_as_followed(inputs.averaged if config.ema else 0)
        if config.augment:
            for nodes, block in self.blocks.items():
                block.augmenter = Augmenter(len(nodes), self.scored.device)

    def train(self, iterations: int, nodes: Collection[int] | None = None) -> Losses:
        """Trains the nodes. An iteration is the discriminator's steps plus one generator step.

        After an exception, including `KeyboardInterrupt`, nodes may be at different iterations.

        Args:
            iterations: the number of iterations, at least 1.
            nodes: the indices of the nodes to train, or `None` for all. The others draw no random
                numbers and get NaN losses.
        """
        assert iterations >= 1
        trained = range(len(self.scored)) if nodes is None else frozenset(nodes)
        with products_in(self._precision), calls_on(self._threads), torch.inference_mode():
            return Losses.joined(
                [
                    self._train_some(block, nodes, trained, iterations)
                    for nodes, block in self.blocks.items()
                ]
            )

    def forget(self, nodes: Collection[int] | None = None, nets: Collection[Net] = NETS) -> None:
        """Resets the Adam state of the networks `nets` at the given node indices (default: all)."""
        forgetful = range(len(self.scored)) if nodes is None else frozenset(nodes)
        with torch.inference_mode():
            for of_block, block in self.blocks.items():
                places = [place for place, node in enumerate(of_block) if node in forgetful]
                block.forget(places, nets)

    def align(self, node: int, played: int, length: int | None = None) -> None:
        """Tells a node's training step where it is in its round; see `Trainees.align`."""
        if align := getattr(self.task, "align", None):
            align(node, played, length)

    def replay(self, nodes: Collection[int]) -> None:
        """Refills these nodes' replay buffers with images from their current generators."""
        assert self._inputs.stores is not None, "nothing is replayed"
        with products_in(self._precision), calls_on(self._threads), torch.inference_mode():
            for node in nodes:
                self._inputs.stores.replay(node, self.vectors["G"][node])

    def pack(self, node: int, round_: int) -> bytes:
        """Returns the encoded generated images that a node sends to its neighbors in a round.

        New images come from the generator's moving average (EMA), if there is one.
        """
        assert self._inputs.stores is not None, "no images are sent"
        with products_in(self._precision), calls_on(self._threads), torch.inference_mode():
            return self._inputs.stores.pack(node, self.scored[node], round_)

    def take(self, node: int, images: bytes) -> None:
        """Stores generated images sent to a node. They replace part of its later real batches."""
        assert self._inputs.stores is not None, "no images are sent"
        self._inputs.stores.take(node, images)

    def remember(self, node: int) -> Memory:
        """Returns what a node needs besides its weights to resume, such as Adam and RNG states."""
        inputs, moments, clocks = self._inputs, dict[Net, bytes](), dict[Net, StepCounts]()
        for net, player, place in self._players(node):
            parts, clocks[net] = player.remembered(place)
            if any(part.count_nonzero() for part in parts):
                moments[net] = to_bytes(parts)
        return Memory(
            moments=moments,
            steps={net: int(clock.steps) for net, clock in clocks.items()},
            followed=clocks["G"].followed,
            streams=tuple(map(position, inputs.latents.streams_of(node))),
            batches=inputs.samplers[node].position if inputs.samplers else "",
            store=self._keeper.remember(node) if self._keeper else b"",
            augmented=float(self._augmented(node)),
        )

    def state(self, node: int) -> bytes:
        """Serializes a node's weights and all its training state, for a simulation's snapshot."""
        in_step = [net for net, player, _ in self._players(node) if player.is_in_step]
        return packed([self.remember(node), in_step, self._beside_memory(node)])

    def restore(self, node: int, state: bytes) -> None:
        """Restores a node from the result of `Cohort.state`. Call it for all nodes in order."""
        memory, in_step, rest = unpacked(state, self.scored.device)
        self.recall(node, msgspec.convert(memory, Memory), in_step)
        restored(self._beside_memory(node), rest)

    def _beside_memory(self, node: int) -> list[object]:
        return [*(self._rows[net][node] for net in NETS), *self._inputs.private[node : node + 1]]

    def recall(self, node: int, memory: Memory, in_step: Collection[Net] = ()) -> None:
        """Restores a node's optimizer, RNG and data-loading state from the result of `remember`.

        `in_step` names the networks whose Adam step counter was shared with the other nodes of the
        same batched computation. Sharing it again keeps the results bit-identical.

        Raises:
            ValueError: if the state belongs to a node with different networks or streams.
        """
        inputs = self._inputs
        for net, player, place in self._players(node):
            size, device = player.network.size, self.scored.device
            saved = memory.moments.get(net)
            both = torch.zeros(2 * size) if saved is None else to_tensor(saved)
            if len(both) != 2 * size:
                raise ValueError(f"expected {2 * size} saved Adam moments, got {len(both)}")
            steps = torch.tensor(float(memory.steps.get(net, 0)), device=device)
            clock = StepCounts(steps, memory.followed if net == "G" else 0)
            with torch.inference_mode():
                player.recall(
                    place, torch.split(both.to(device), size), clock, is_in_step=net in in_step
                )
        for stream, where in zip(inputs.latents.streams_of(node), memory.streams, strict=True):
            go_to(stream, where)
        if inputs.samplers:
            inputs.samplers[node].go_to(memory.batches)
        if self._keeper:
            self._keeper.recall(node, memory.store)
        self._augmented(node).fill_(memory.augmented)

    def _augmented(self, node: int) -> Tensor:
        """Returns a node's probability of augmenting an image, as a writable scalar tensor."""
        for nodes, block in self.blocks.items():
            if node in nodes and block.augmenter is not None:
                return block.augmenter.probability_N[node - nodes.start]
        return torch.zeros(())

    def _players(self, node: int) -> list[tuple[Net, Player, int]]:
        """Returns `(name, Player, row)` for a node's generator and for its discriminator.

        A `Player` holds one network and its optimizer for several nodes; `row` is this node's index
        in it.
        """
        for nodes, block in self.blocks.items():
            if node in nodes:
                place = node - nodes.start
                return [("G", block.generator, place), ("D", block.critics.player, place)]
        raise AssertionError(f"no node {node}")

    def _train_some(
        self, block: Block, nodes: range, trained: Collection[int], iterations: int
    ) -> Losses:
        """Trains the nodes of one batched group that are in `trained`; others get NaN losses."""
        places = [place for place, node in enumerate(nodes) if node in trained]
        losses = Losses.missing(len(nodes))
        if places:
            of_places = self._train_block(block, nodes, places, iterations)
            losses.d[places], losses.g[places] = of_places.d, of_places.g
        return losses

    def _train_block(
        self, block: Block, nodes: range, places: Sequence[int], iterations: int
    ) -> Losses:
        chosen = [nodes[place] for place in places]
        feed = self._feed(chosen, iterations)
        device, seeding = self.scored.device, ExitStack()
        if self._draws and device.type != "cpu":  # seeding each pass would wait for the GPU
            where = position(self._inputs.latents.streams_of(chosen[0])[0])
            seeding.enter_context(module_state.seeded(zlib.crc32(where.encode()), device))
        with seeding, block.loaded(places), arithmetic(self._arithmetic, device):
            return self.task.train(block, feed, chosen, iterations)

    def _feed(self, nodes: Sequence[int], iterations: int) -> Feed:
        inputs, steps = self._inputs, self._game.discriminator_steps
        batches = steps + 1 if inputs.asking is None else 1  # asking reuses the judged batch
        real = inputs.batches(nodes, iterations * steps)
        if inputs.stores is not None:
            real = inputs.stores.mixed(real, nodes, (iterations * steps, inputs.batch))
        return Feed(
            real=real,
            latents=inputs.latents.draws(nodes, iterations * batches, inputs.batch),
            proportions=iter(lambda: inputs.latents.proportions(nodes, inputs.batch), None),
            host_proportions=iter(lambda: inputs.latents.on_host(nodes, inputs.batch), None),
        )


@contextmanager
def calls_on(threads: int) -> Iterator[None]:
    """Temporarily sets the number of threads that PyTorch uses within one operation."""
    before = torch.get_num_threads()
    torch.set_num_threads(threads)
    try:
        yield
    finally:
        torch.set_num_threads(before)
