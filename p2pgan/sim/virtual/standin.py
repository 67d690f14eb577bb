"""Stand-ins for networks, to test the protocol alone: a few numbers per node, and no data.

State machines, wire, mixing and checkpoints are real; training and scores are made up. Thousands of
nodes run in seconds, and checks can recompute every mixture.
"""

import gc
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property
from typing import Final

import msgspec
import numpy as np
import torch
from torch import Tensor

from p2pgan.config.presets import with_preset
from p2pgan.config.run import RunConfig
from p2pgan.config.scorers import DISTANCE
from p2pgan.gan.checkpoint import Memory
from p2pgan.gan.layers import Linear, Reshape
from p2pgan.gan.model import Model, Network
from p2pgan.gan.scoring.scores import Reference, Scores
from p2pgan.gan.tasks import Losses
from p2pgan.mixing.algorithms import algorithm
from p2pgan.mixing.secure_sum import WORD
from p2pgan.plan import compatibility
from p2pgan.plan.plan import Plan, overlay_of
from p2pgan.plan.scheduled import with_schedule
from p2pgan.plan.validation import check_exchange, check_own_draw
from p2pgan.seeds import stream
from p2pgan.types import NETS, Net
from p2pgan.user_code import identity

SUMS_WORDS: Final = 5
"""Length of the made-up statistics."""

GIVERS: Final = 0.9
"""Fraction of the nodes that contribute statistics."""

PULL: Final = 0.01
"""The fraction of the distance to its optimum that a node's values move per iteration."""


def stand_in_model() -> Model:
    """Returns a tiny dummy GAN (12 and 5 parameters), for simulating the protocol without data."""
    return Model(
        name="stand-in",
        latent=2,
        image_shape=(1, 2, 2),
        classes=0,
        generator=Network((Linear(2, 4), Reshape((1, 2, 2)))),
        discriminator=Network((Reshape((4,)), Linear(4, 1))),
        batch_size=1,
        learning_rate=1e-3,
    )


@dataclass(frozen=True)
class StandIn(Plan):
    """The plan of a run that tests only the protocol: nodes hold a few numbers, not real networks.

    Instead of data, every node has a random target vector (its optimum) that training approaches. A
    generator's score is its distance from the mean of all targets, which the nodes can reach
    together but not alone.
    """

    statistics: bool = False
    """Whether nodes add up made-up statistics of test images."""

    @property
    def architecture(self) -> str:
        return f"stand-in-{identity(self.algorithm.name)}-{self.config.final}"

    @property
    def is_watchful(self) -> bool:
        """Stand-ins begin far apart, unlike networks, so only an attack turns the guard on."""
        return super().is_watchful and bool(self.attackers)

    def moments(self, net: Net) -> str:
        """Returns `stay`, which means that no Adam moments are sent: dummy training has none."""
        del net
        return "stay"

    def exchanged_size(self, net: Net) -> int:
        return self.model.networks[net].size

    @property
    def first_vectors(self) -> Mapping[Net, Tensor]:
        """The initial weights of each dummy network: all ones, to match the targets' scale."""
        return {net: torch.ones(self.exchanged_size(net)) for net in NETS}

    @property
    def data_name(self) -> str:
        return "stand-in"

    @property
    def scorer_name(self) -> str:
        return DISTANCE

    def score_real(self) -> Scores:
        return Scores(fid=0.0, ms=1.0, samples=0)

    def counted(self, node: str) -> int | None:
        """Returns a made-up image count (10 to 10,000) for a node, to weight it in averages.

        The result is `None` if the run does not weight nodes by image count.
        """
        if not self.counts_samples:
            return None
        return int(10 ** stream(self.config.seed, f"{node} images", "stand-in").uniform(1, 4))

    @property
    def sums_bytes(self) -> int:
        return WORD.itemsize * SUMS_WORDS if self.statistics else 0

    def gives_sums(self, node: str) -> bool:
        return bool(stream(self.config.seed, node, "stand-in").random() < GIVERS)

    def sums(self, node: str) -> bytes:
        return stream(self.config.seed, f"{node} sums", "stand-in").bytes(self.sums_bytes)

    def optimum(self, node: str, net: Net) -> Tensor:
        """Returns the random target that dummy training moves a node's network `net` toward."""
        rng = stream(self.config.seed, f"{node} {net}", "stand-in")
        return torch.from_numpy(rng.normal(size=self.exchanged_size(net)).astype(np.float32))

    def score(self, vector_P: Tensor, node: str, everybody: Reference | None = None) -> Scores:
        del node, everybody
        return Scores(fid=float((vector_P - self._mean).norm()), ms=1.0, samples=0)

    def samples(self, vector_P: Tensor, node: str) -> Tensor | None:
        del vector_P, node
        return None

    def epsilon(self, iterations: int, node: str | None = None) -> float | None:
        del iterations, node
        return None

    def judge(self, vector_P: Tensor, judge: str) -> float:
        return float((vector_P - self.optimum(judge, "G")).norm())

    def merit(self, net: Net, vector_P: Tensor, own: Mapping[Net, Tensor], node: str) -> float:
        """Scores the dummy weights `vector_P` as 1 over their distance from `node`'s training
        target."""
        del own
        return 1 / max(1e-9, float((vector_P - self.optimum(node, net)).norm()))

    @cached_property
    def _mean(self) -> Tensor:
        return torch.stack([self.optimum(node, "G") for node in self.nodes]).mean(0)


class StandInCohort:
    """A dummy trainer that moves each node's weights toward a fixed target, or leaves them as is.

    Each node starts at its own target, so that averaging has a visible effect.
    """

    def __init__(self, plan: StandIn) -> None:
        self._moves = plan.config.virtual.train == "gradient-free"
        self._optima = {
            net: torch.stack([plan.optimum(node, net) for node in plan.nodes]) for net in NETS
        }
        self.vectors: dict[Net, Tensor] = {net: rows.clone() for net, rows in self._optima.items()}
        self.exchanged = self.vectors
        self._images_bytes = plan.images_bytes
        self.scored = self.vectors["G"]
        self.corrections: dict[Net, Tensor] = {}
        self.anchors: dict[Net, Tensor] = {}

    def train(self, iterations: int, nodes: Collection[int] | None = None) -> Losses:
        trained = list(range(len(self.scored)) if nodes is None else nodes)
        losses = Losses.missing(len(self.scored))
        if self._moves:
            share = 1 - (1 - PULL) ** iterations
            for net, optima in self._optima.items():
                own = self.vectors[net]
                own[trained] = torch.lerp(own[trained], optima[trained], share)
        return losses

    def forget(self, nodes: Collection[int] | None = None, nets: Collection[Net] = NETS) -> None:
        """Does nothing, since dummy training has no optimizer state to reset."""

    def align(self, node: int, played: int, length: int | None = None) -> None:
        """Does nothing, since a stand-in's step is the same throughout a round."""

    def replay(self, nodes: Collection[int]) -> None:
        """Does nothing, since dummy training has no replay buffer."""

    def pack(self, node: int, round_: int) -> bytes:
        """Returns all-zero data of the same size as a real message of generated images."""
        del node, round_
        return bytes(self._images_bytes)

    def take(self, node: int, images: bytes) -> None:
        """Discards images received from a neighbor, since dummy training does not use them."""

    def remember(self, node: int) -> Memory:
        """Returns an empty state, since dummy training has no random generator or optimizer."""
        del node
        return Memory()

    def recall(self, node: int, memory: Memory) -> None:
        """Does nothing, since dummy training has no state to restore."""


def stand_in(config: RunConfig, given: Collection[str] = ()) -> StandIn:
    """Returns a run plan that needs no data and no real networks.

    Raises:
        ConfigError, OverlayError: if it cannot be run.
    """
    chosen = algorithm(config.algorithm)
    compatibility.check(config, "virtual")
    overlay = overlay_of(config, chosen)
    config, chosen = with_schedule(config, chosen, overlay)
    check_exchange(config, chosen, overlay)
    resolved = msgspec.structs.replace(
        config,
        nodes=len(overlay.nodes),
        dataset="stand-in",
        model="stand-in",
        exchange_every=config.exchange_every or chosen.usual_period,
        device="cpu",
    )
    compatibility.check(resolved, "virtual", chosen)
    plan = StandIn(with_preset(resolved, given), chosen, overlay, stand_in_model())
    check_own_draw(plan)
    return plan


OBJECTS_PER_NODE: Final = 1_000
"""New objects per node between two collections. A node is made of a few hundred, so garbage stays
in proportion to the run."""

THRESHOLD_MAX: Final = 2**31 - 1
"""The collector counts in a C int."""


@contextmanager
def rare_collections(plan: Plan) -> Iterator[None]:
    """Runs Python's garbage collector less often while simulating nodes without real networks.

    Such protocol-only runs may have thousands of nodes, which are slow to scan. Runs with real
    networks keep the usual pace, since there a few dead objects can hold much memory.
    """
    usual = gc.get_threshold()
    if isinstance(plan, StandIn) and usual[0]:  # 0: the collector is off
        rare = min(OBJECTS_PER_NODE * len(plan.nodes), THRESHOLD_MAX)
        gc.set_threshold(max(usual[0], rare), *usual[1:])
    try:
        yield
    finally:
        gc.set_threshold(*usual)
