"""A run without its data and networks: its members, rounds and message formats.

State machines are built from a plan alone, so they run with real networks and with stand-ins.
"""

import hashlib
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, replace
from functools import cached_property

import numpy as np
from torch import Tensor

from p2pgan import optional
from p2pgan.compression.codec import Codec, Sender
from p2pgan.config.run import RunConfig
from p2pgan.config.scorers import DISTANCE as DISTANCE
from p2pgan.data.datasets import OWN, SITES
from p2pgan.errors import OverlayError
from p2pgan.gan.hardware import cores
from p2pgan.gan.models import Model, model
from p2pgan.gan.scoring.scores import Reference, Scores
from p2pgan.gan.sites.groups import SizeTable
from p2pgan.gan.stores import packet_bytes
from p2pgan.mixing.algorithms import Algorithm
from p2pgan.mixing.own_calls import OwnExchange
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.resolve import is_family, resolve
from p2pgan.run.systems import System, system_of
from p2pgan.seeds import EVERYONE, stream
from p2pgan.types import NETS, Net

_AVERAGING_MIN = 10
"""Minimum rounds of the last step for asynchronous nodes. They mix a vector one round after it was
sent, so they need several rounds even on a complete overlay."""


@dataclass(frozen=True)
class RunPlan(ABC):
    """A prepared run without its data. All dependent fields of `config` are resolved."""

    config: RunConfig
    algorithm: Algorithm
    overlay: Overlay
    model: Model

    @property
    @abstractmethod
    def architecture(self) -> str:
        """A short hash of what peers must have in common to exchange vectors."""

    @abstractmethod
    def exchanged_size(self, net: Net) -> int:
        """Returns the number of values that are sent for a network."""

    @property
    @abstractmethod
    def first_vectors(self) -> Mapping[Net, Tensor]:
        """The initial networks of all nodes, `(P,)` each."""

    @property
    @abstractmethod
    def data_name(self) -> str:
        """The name of the data set, without the path of a folder."""

    @property
    @abstractmethod
    def scorer_name(self) -> str:
        """The name of the scorer."""

    @abstractmethod
    def score_real(self) -> Scores:
        """Returns the scores of real images, which a perfect generator would get."""

    @abstractmethod
    def score(self, vector_P: Tensor, node: str, everybody: Reference | None = None) -> Scores:
        """Scores a node's generator. `everybody` is the reference that all nodes share."""

    @property
    def counts_samples(self) -> bool:
        """Whether a node's weight in a mean is its number of images."""
        wanted = self.config.exchange.weighting
        if wanted == "auto":
            has_own = self.config.dataset.partition(":")[0] in (OWN, SITES)
            is_usual = has_own and self.config.robust.is_trusting
            return is_usual and self.algorithm.reads("exchange.weighting")
        return wanted == "samples"

    def counted(self, node: str) -> int | None:
        """Returns the image count that weights a node, or `None` for uniform weights."""
        del node
        return None

    @property
    def sums_bytes(self) -> int:
        """Size of the statistics that a node shares of its test images; 0 if none are shared."""
        return 0

    def gives_sums(self, node: str) -> bool:
        """Whether a node has enough test images to share statistics of them."""
        del node
        return False

    def sums(self, node: str) -> bytes:
        """Returns the statistics of a node's test images, encoded for summing."""
        raise AssertionError(f"`{node}` shares none")

    def everybody(
        self, totals: Iterable[tuple[int, bytes]]
    ) -> "optional.sums.SharedReference | None":
        """Builds the shared reference from summed statistics and the node count of each sum."""
        del totals
        return None

    @abstractmethod
    def samples(self, vector_P: Tensor, node: str) -> Tensor | None:
        """Returns images `(K, C, H, W)` from fixed latents, or `None` if the node saves none."""

    @abstractmethod
    def judge(self, vector_P: Tensor, judge: str) -> float:
        """Returns the vote of node `judge` on another node's generator; lower is better."""

    @abstractmethod
    def merit(self, net: Net, vector_P: Tensor, own: Mapping[Net, Tensor], node: str) -> float:
        """Returns a cheap score of a network on a node's shard: at least 0, and higher is better.

        Args:
            net: which network it is.
            vector_P: the weights to score, the node's own or received ones.
            own: both networks of the node.
            node: the node whose images are used.
        """

    @abstractmethod
    def epsilon(self, iterations: int, node: str | None = None) -> float | None:
        """Returns the ε that a node spends in `iterations`, or `None` without privacy."""

    @property
    def images_told(self) -> str:
        """The image shape for the handshake; empty unless nodes bring their own images."""
        has_own = self.config.dataset == OWN
        return " x ".join(map(str, self.model.image_shape)) if has_own else ""

    @property
    def class_names(self) -> tuple[str, ...]:
        """The class names by label; empty if classes have no names."""
        return self.config.classes

    @property
    def classes_told(self) -> str:
        """A hash of the class names for the handshake; empty for unconditional runs."""
        if not (self.class_names and self.config.uses_labels):
            return ""
        names = repr(self.class_names).encode()
        return hashlib.blake2b(names, digest_size=8).hexdigest()

    @cached_property
    def size_table(self) -> SizeTable | None:
        """The layout of the site sizes in a site model's generator; `None` for other models."""
        shape, is_trusting = self.model.sites, self.config.robust.is_trusting
        if not shape:
            return None
        table, named = SizeTable.of(shape, self.nodes, is_trusting=is_trusting), self.overlay.graph
        # In a study the overlay lists only this site, so the slot comes from its attribute.
        own = {n: slot % shape[1] for n, slot in named.nodes(data="slot") if type(slot) is int}
        return replace(table, slots={**table.slots, **own})

    def for_site(self, generator_P: Tensor, node: str) -> Tensor:
        """Returns the generator restricted to a node's site, if the model has site codes."""
        return generator_P if self.size_table is None else self.size_table.only(generator_P, node)

    def mixing(
        self, net: Net, own_P: Tensor, arrivals: Mapping[str, Tensor]
    ) -> AbstractContextManager[None]:
        """Returns the context in which received vectors are mixed into a node's network.

        With a robust rule, it protects a site model's size table against forged entries.
        """
        table = self.size_table if net == "G" else None
        return (
            nullcontext() if table is None or table.is_trusting else table.guarded(own_P, arrivals)
        )

    @cached_property
    def system(self) -> System:
        return system_of(self.config, self.algorithm)

    @property
    def nodes(self) -> tuple[str, ...]:
        return self.overlay.nodes

    @property
    def exchange_every(self) -> int:
        """The number of iterations in a round."""
        assert self.config.exchange_every is not None
        return self.config.exchange_every

    @property
    def rounds(self) -> int:
        """The number of rounds. The last one may be shorter, and also ends with an exchange."""
        return -(-self.config.iterations // self.exchange_every)

    @property
    def round_nodes(self) -> int:
        """How many nodes train in a round."""
        return self.system.round_nodes(len(self.nodes))

    @property
    def generators(self) -> tuple[str, ...]:
        """The members that train a generator."""
        return self.system.generators(self.nodes)

    @cached_property
    def attackers(self) -> frozenset[str]:
        """The hostile members; none if the algorithm exchanges nothing."""
        if self.config.attack.kind == "none" or not self.algorithm.reads("attack.kind"):
            return frozenset()
        return optional.attacks.attackers(self.config.attack, self.nodes, self.config.seed)

    @cached_property
    def idle(self) -> frozenset[str]:
        """The free riders, which only pretend to train."""
        return self.attackers if self.config.attack.kind == "free-rider" else frozenset()

    def liar(self, node: str) -> "optional.attacks.Liar | None":
        """Returns the attacker that forges a node's updates, or `None` for an honest node."""
        config = self.config
        return (
            optional.attacks.Liar(config.attack, node, config.seed)
            if node in self.attackers
            else None
        )

    @cached_property
    def honest(self) -> tuple[str, ...]:
        """The nodes whose scores count, in the run's order."""
        return tuple(node for node in self.nodes if node not in self.attackers)

    @property
    def threads(self) -> int:
        """The number of CPU threads that a simulation trains on."""
        return self.config.engine.threads or cores()

    def moments(self, net: Net) -> str:
        """Returns whether a network's Adam moments `stay`, `reset` or `travel` at an exchange."""
        return self.algorithm.moments(net, self.config)

    def period(self, net: Net) -> int:
        """Returns the number of rounds between two exchanges of a network."""
        return self.algorithm.period(net, self.config)

    @cached_property
    def own_exchange(self) -> OwnExchange:
        """The adapter that calls a user's `draw` and `mix` functions."""
        assert self.algorithm.own is not None
        rows = zip(self.nodes, self.overlay.neighbor_indices(), strict=True)
        first = {node: tuple(self.nodes[i] for i in sorted(around)) for node, around in rows}
        return OwnExchange(
            code=self.algorithm.own, first=first, seed=self.config.seed, rounds=self.rounds
        )

    @property
    def sends_apart(self) -> bool:
        """Whether a built-in draw sends a node's two networks to different neighbors."""
        return self.algorithm.sends_apart(self.config)

    def exchanged(self, round_: int) -> tuple[Net, ...]:
        """Returns the networks exchanged after a round (counted from 1); both for round 0."""
        return tuple(net for net in NETS if round_ % self.period(net) == 0)

    @cached_property
    def codecs(self) -> Mapping[Net, Codec]:
        """The codec with which each network is sent.

        With `train.beta1=0`, Adam's first moment is not sent, because the next step overwrites it.
        """
        config = self.config.codec
        return {
            net: Codec.of(
                self.system.codec_format,
                network.parameters,
                network.size,
                self.config.train.beta1 > 0 if self.moments(net) == "travel" else None,
                network.matrices if config.factored else (),
                has_movement=self.config.train.tracking,
            )
            for net, network in self.model.networks.items()
        }

    @cached_property
    def sparse(self) -> "Mapping[Net, optional.sparse.SparseCodec]":
        """The codec of each network's changes; empty without `codec.sparse`."""
        share_and_rank, bits = self.algorithm.sparse(self.config), self.config.codec.bits
        return {
            net: optional.sparse.SparseCodec(
                tuple(one.matrices), one.size - one.parameters, bits, *share_and_rank
            )
            for net, one in self.model.networks.items()
            if share_and_rank is not None
        }

    def copies(self, nets: Iterable[Net]) -> "optional.copies.Copies":
        """Returns a peer's new reference copies for sparse gossip of one group of networks."""
        codecs = [(self.codecs[net], self.sparse[net]) for net in nets]
        return optional.copies.Copies(codecs, self.config.codec.copies)

    @cached_property
    def sends_changes(self) -> bool:
        return self.algorithm.sends_changes(self.config)

    @property
    def is_plain(self) -> bool:
        """Whether networks travel as complete float32 vectors."""
        is_whole = not self.sparse and not self.sends_changes
        return is_whole and all(codec.is_plain for codec in self.codecs.values())

    def sender(self, net: Net) -> Sender:
        """Returns a new encoder for a network, with error feedback if that is configured."""
        has_feedback = self.algorithm.has_error_feedback(net, self.config)
        trained = self.model.networks[net].parameters if has_feedback else 0
        return Sender(self.codecs[net], trained)

    def forgotten(self, round_: int) -> tuple[Net, ...]:
        """Returns the networks whose Adam moments are reset to 0 after that round."""
        return tuple(net for net in self.exchanged(round_) if self.moments(net) == "reset")

    @property
    def replays(self) -> bool:
        """Whether a node refills its store from its own generator after every exchange."""
        return bool(self.config.replay.share and self.algorithm.mixed)

    @property
    def images_bytes(self) -> int:
        """Size of the generated images that a node sends at an exchange; 0 where it sends none."""
        images = self.algorithm.images_sent(self.config)
        return packet_bytes(self.model, images) if images else 0

    @property
    def rounds_alone(self) -> int:
        """The round after which generated images are first sent."""
        return self.algorithm.rounds_alone(self.config)

    @cached_property
    def rehearsed_rounds(self) -> int:
        """The number of rounds in the last step of asynchronous nodes, found by a dry run."""
        rounds = (
            optional.last_step.averaging_rounds
            if self.config.final == "average"
            else optional.last_step.spreading_rounds
        )
        draw = self.algorithm.draw(self.config.exchange, lockstep=False)
        rng = stream(self.config.seed, EVERYONE, "rehearsal")
        rehearsed = rounds(draw, self.overlay.neighbor_indices(), rng)
        is_lagging = self.config.final == "average" and self.config.revision > 2
        return max(rehearsed, _AVERAGING_MIN) if is_lagging else rehearsed

    def is_scored(self, round_: int) -> bool:
        """Whether scores are due after that round (counted from 1); always after the last."""
        every = self.config.score.every
        if every is None:
            every = max(1, round(self.rounds / self.config.score.times))
        return round_ >= self.rounds or (every > 0 and round_ % every == 0)


def model_of(config: RunConfig) -> Model:
    """Returns a resolved configuration's model, with one output per class if it is conditional.

    Raises:
        ConfigError: if there is no such model.
    """
    return for_classes(model(config.model or ""), config)


def for_classes(pair: Model, config: RunConfig) -> Model:
    """Returns the model with one output per named class, if the run is conditional."""
    is_named = config.train.conditional and config.classes
    return pair.with_classes(len(config.classes)) if is_named else pair


def overlay_of(config: RunConfig, chosen: Algorithm) -> Overlay:
    """Returns the overlay of a configuration.

    Raises:
        OverlayError: if the overlay does not exist, or not with that number of nodes.
    """
    return system_of(config, chosen).overlay()


def classes_of(overlay: str) -> tuple[str, ...]:
    """Returns the classes that an overlay file names for all its nodes, if any.

    Args:
        overlay: as in the configuration.
    Raises:
        OverlayError: if `classes` is not a list of distinct names.
    """
    if is_family(overlay):
        return ()
    rng = np.random.default_rng(0)  # unused: reading a file needs no random numbers
    named = resolve(overlay, None, rng, allow_disconnected=True).graph.graph.get("classes", [])
    is_list = isinstance(named, list) and all(isinstance(name, str) and name for name in named)
    if not is_list or len({*named}) < len(named):
        raise OverlayError(
            expected="a list of distinct names", got=f"`{named}`", at=f"`classes` in `{overlay}`"
        )
    return tuple(named)
