"""A run without its data and networks: its members, rounds and message formats.

State machines are built from a plan alone, so they run with real networks and with stand-ins.
"""

import hashlib
import math
import zlib
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import accumulate

import numpy as np
from torch import Tensor
from torch.nn.functional import pad

from p2pgan.compression.error_feedback import Sender
from p2pgan.compression.formats import Codec
from p2pgan.compression.sparse import Copies, SparseCodec
from p2pgan.config.image_form import aspect_text, ratio_of
from p2pgan.config.run import RunConfig
from p2pgan.data.datasets import OWN, SITES
from p2pgan.errors import OverlayError
from p2pgan.gan.hardware import cores
from p2pgan.gan.model import Model, Network
from p2pgan.gan.models import model
from p2pgan.gan.modules.task_network import as_started
from p2pgan.gan.scoring.scores import Reference, Scores
from p2pgan.gan.scoring.sums import SharedReference
from p2pgan.gan.size_table import SizeTable
from p2pgan.gan.stores import packet_bytes
from p2pgan.mixing import attacks
from p2pgan.mixing.algorithms import Algorithm
from p2pgan.mixing.last_step import averaging_rounds, spreading_rounds
from p2pgan.mixing.own import Exchange
from p2pgan.mixing.own_calls import OwnExchange, OwnState
from p2pgan.mixing.own_messages import OwnMessages
from p2pgan.mixing.pairing import Pairings
from p2pgan.mixing.permutations import Permutations
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.resolve import is_family, resolve
from p2pgan.plan.inheritance import carried_settings
from p2pgan.plan.length import Length
from p2pgan.plan.slots import size_table_of
from p2pgan.plan.systems import System, system_of
from p2pgan.protocol.links.handshake import Listed, listed
from p2pgan.seeds import EVERYONE, stream
from p2pgan.text.wording import count_text
from p2pgan.types import NETS, Net


def layers_of(net: Net, network: Network) -> dict[str, slice]:
    """Returns where each tensor lies, in the vector's order.

    A tensor of a user's module keeps its name. Any other is named by the number of its layer among
    those that have tensors, and by its role, as in `G.0.weight` or `D.2.bias`.
    """
    names: dict[int, str] = {}
    filled = [(layer, places) for layer, places in network.placed if places]
    for number, (layer, places) in enumerate(filled):
        own = [entry.names[0] for entry in getattr(layer, "entries", ())]
        roles = [slot.role for slot in layer.slots()]
        for turn, (place, role) in enumerate(zip(places, roles, strict=True)):
            count = roles[:turn].count(role) if roles.count(role) > 1 else ""
            names[place] = f"{net}.{own[turn]}" if own else f"{net}.{number}.{role}{count}"
    ends = [0, *accumulate(slot.size for slot in network.slots)]
    return {names[place]: slice(ends[place], ends[place + 1]) for place in sorted(names)}


_AVERAGING_MIN = 10
"""Minimum rounds of the last step for asynchronous nodes. They mix a vector one round after it was
sent, so they need several rounds even on a complete overlay."""

_SLOW_LINK_COPIES = 16
"""The most neighbors to which a peer sends changes on a slow link."""

_SLOW_LINK_BITS = 3
"""The bits per value of the changes that peers send on a slow link. They then take a fifth of
the bytes of `int8`, so that one passes a link of 2 Mbit/s within a round."""


@dataclass(frozen=True)
class Plan(ABC):
    """Describes a run's nodes, rounds and message formats, without holding any images.

    Settings that depend on others, such as the batch size, are already filled in in `config`.
    """

    config: RunConfig
    algorithm: Algorithm
    overlay: Overlay
    model: Model

    @property
    @abstractmethod
    def architecture(self) -> str:
        """A short hash of the model, algorithm and formats, which must match between peers."""

    @abstractmethod
    def exchanged_size(self, net: Net) -> int:
        """Returns how many numbers a node sends for the generator or the discriminator (`net`)."""

    @property
    @abstractmethod
    def first_vectors(self) -> Mapping[Net, Tensor]:
        """The flat weights of each network with which all nodes begin."""

    @property
    @abstractmethod
    def data_name(self) -> str:
        """The name of the data set, without the path of a folder."""

    @property
    @abstractmethod
    def scorer_name(self) -> str:
        """The name of the feature network that scores, such as FID, are computed with."""

    @abstractmethod
    def score_real(self) -> Scores:
        """Returns the scores of real images, which a perfect generator would get."""

    @abstractmethod
    def score(self, vector_P: Tensor, node: str, everybody: Reference | None = None) -> Scores:
        """Scores a node's generator, given as the flat weights `vector_P`, against test images.

        `everybody` holds the pooled feature statistics of all nodes' test images, for a second FID.
        """

    @property
    def counts_samples(self) -> bool:
        """Whether averaging weights each node by its number of training images."""
        wanted = self.config.exchange.weighting
        if wanted == "auto":
            has_own = self.config.dataset.partition(":")[0] in (OWN, SITES)
            is_usual = has_own and self.config.robust.is_trusting
            return is_usual and self.algorithm.reads("exchange.weighting")
        return wanted == "samples"

    def counted(self, node: str) -> int | None:
        """Returns a node's weight in averages: its image count, or `None` if all count equally."""
        del node
        return None

    @property
    def sums_bytes(self) -> int:
        """The size of the test images' feature statistics that a node shares; 0 if none."""
        return 0

    def gives_sums(self, node: str) -> bool:
        """Whether a node has enough test images to share statistics of them."""
        del node
        return False

    def sums(self, node: str) -> bytes:
        """Returns the feature statistics of a node's test images, in a form that can be added."""
        raise AssertionError(f"`{node}` shares none")

    def everybody(self, totals: Iterable[tuple[int, bytes]]) -> SharedReference | None:
        """Combines nodes' feature statistics into the reference for an FID over all their images.

        Each entry of `totals` is a number of nodes and the encoded sum of their statistics.
        """
        del totals
        return None

    @abstractmethod
    def samples(self, vector_P: Tensor, node: str) -> Tensor | None:
        """Generates a node's preview images `(K, C, H, W)` from the flat weights `vector_P`.

        The latents are the same at every call. Returns `None` if this node saves no previews.
        """

    @abstractmethod
    def judge(self, vector_P: Tensor, judge: str) -> float:
        """Rates another node's generator (`vector_P`) on the data of the node `judge`.

        Lower is better. With `final=agree`, nodes use these ratings to pick the best generator.
        """

    @abstractmethod
    def merit(self, net: Net, vector_P: Tensor, own: Mapping[Net, Tensor], node: str) -> float:
        """Quickly rates a network on a node's training images, to detect harmful received ones.

        The rating is at least 0, and higher is better.

        Args:
            net: whether it is the generator (`G`) or the discriminator (`D`).
            vector_P: the flat weights to rate, the node's own or received ones.
            own: the flat weights of both of the node's own networks.
            node: the node whose images are used.
        """

    @abstractmethod
    def epsilon(self, iterations: int, node: str | None = None) -> float | None:
        """Returns the ε that a node spends in `iterations`, or `None` without privacy."""

    @property
    def images_told(self) -> str:
        """The image shape, such as `3 x 64 x 64`, that peers compare when they connect.

        It is empty unless each node has its own data set.
        """
        if self.config.dataset != OWN:
            return ""
        shape, ratio = (
            " x ".join(map(str, self.model.image_shape)),
            ratio_of(self.config.site.aspect),
        )
        return shape if ratio == 1 else f"{shape}, site.aspect={aspect_text(ratio)}"

    @property
    def class_names(self) -> tuple[str, ...]:
        """The class names by label; empty if classes have no names."""
        return self.config.classes

    def local_state(self, node: str) -> bytes:
        """Returns the state of a user's `Task` that a node does not exchange; empty if none."""
        del node
        return b""

    @property
    def classes_told(self) -> str:
        """A hash of the class names, which peers compare when they connect; empty if unused."""
        is_users = self.model.step == "own" or (self.model.outline and self.model.objective)
        uses_labels = self.config.uses_labels or is_users
        if not (self.class_names and uses_labels):
            return ""
        names = repr(self.class_names).encode()
        return hashlib.blake2b(names, digest_size=8).hexdigest()

    @cached_property
    def size_table(self) -> SizeTable | None:
        """Gives access to the table, inside the generator's weights, of each site's image counts.

        Only models that generate images per site have such a table; for others this is `None`.
        """
        return size_table_of(self.config, self.model, self.overlay) if self.model.sites else None

    def for_site(self, generator_P: Tensor, node: str) -> Tensor:
        """Returns generator weights that produce only images like those of one node's site.

        Models that do not tell sites apart are returned unchanged.
        """
        table = self.size_table
        return self.model.family.for_site(generator_P, table, node) if table else generator_P

    @cached_property
    def system(self) -> System:
        return system_of(self.config, self.algorithm)

    @property
    def nodes(self) -> tuple[str, ...]:
        return self.overlay.nodes

    @property
    def scored_start(self) -> Tensor:
        """The generator that a trend starts from. That of a checkpoint still has its sites."""
        return self.first_vectors["G"]

    @property
    def earlier_iterations(self) -> float:
        """The iterations that a site model had made before this run; infinite if unknown."""
        return 0

    @property
    def exchange_every(self) -> int:
        """The number of iterations in a round."""
        assert self.config.exchange_every is not None
        return self.config.exchange_every

    @property
    def length(self) -> Length:
        """The length with which the run begins."""
        score = self.config.score
        every = 0 if self.timed_scores else score.every
        return Length(self.config.iterations, self.exchange_every, every, score.times)

    @property
    def round_max(self) -> int:
        """The iterations up to which rounds grow at the nodes' own pace; 0 if that is off."""
        return self.config.exchange.round_max if self.is_paired else 0

    @property
    def limit_s(self) -> float:
        """The time after which nodes at their own pace stop training; infinite if there is none."""
        return 60 * (self.config.minutes or math.inf)

    @property
    def timed_scores(self) -> int:
        """How often a node scores within `limit_s`; 0 if it scores by rounds."""
        score = self.config.score
        return score.times if self.config.minutes and score.every is None else 0

    @property
    def round_nodes(self) -> int:
        """How many nodes train in a round."""
        return self.system.round_nodes(len(self.nodes))

    @property
    def steps_per_iteration(self) -> int:
        """How many steps a generator takes in an iteration."""
        return self.system.steps_per_iteration(len(self.nodes))

    @property
    def generators(self) -> tuple[str, ...]:
        """The ids of the nodes that train a generator; in MD-GAN, only the coordinator."""
        return self.system.generators(self.nodes)

    @cached_property
    def attackers(self) -> frozenset[str]:
        """The ids of the simulated attackers; empty if the algorithm exchanges nothing."""
        if self.config.attack.kind == "none" or not self.algorithm.reads("attack.kind"):
            return frozenset()
        return attacks.attackers(self.config.attack, self.nodes, self.config.seed)

    @cached_property
    def idle(self) -> frozenset[str]:
        """The ids of the simulated attackers that only pretend to train (`free-rider`)."""
        return self.attackers if self.config.attack.kind == "free-rider" else frozenset()

    def liar(self, node: str) -> attacks.Liar | None:
        """Returns the object that falsifies what `node` sends; `None` if the node is honest."""
        config = self.config
        return attacks.Liar(config.attack, node, config.seed) if node in self.attackers else None

    @cached_property
    def honest(self) -> tuple[str, ...]:
        """The ids of the nodes that are not simulated attackers, in overlay order."""
        return tuple(node for node in self.nodes if node not in self.attackers)

    @property
    def threads(self) -> int:
        """The number of CPU threads that a simulation trains on."""
        return self.config.engine.threads or cores()

    def moments(self, net: Net) -> str:
        """Returns what happens to a network's Adam moments when its weights are exchanged.

        They `stay` on the node, are `reset` to 0, or `travel` with the weights.
        """
        return self.algorithm.moments(net, self.config)

    def period(self, net: Net) -> int:
        """Returns the number of rounds between two exchanges of a network."""
        return self.algorithm.period(net, self.config)

    @cached_property
    def own_exchange(self) -> OwnExchange:
        """Calls a custom algorithm's functions for choosing partners and mixing weights."""
        assert self.algorithm.own is not None
        rows = zip(self.nodes, self.overlay.neighbor_indices(), strict=True)
        first = {node: tuple(self.nodes[i] for i in sorted(around)) for node, around in rows}
        return OwnExchange(
            code=self.algorithm.own,
            first=first,
            seed=self.config.seed,
            rounds=self.length.rounds,
            layers={net: layers_of(net, one) for net, one in self.model.networks.items()},
        )

    @cached_property
    def own_messages(self) -> OwnMessages | None:
        """Calls a custom algorithm's functions for what is sent, if it has them."""
        if not self.algorithm.has_own_messages:
            return None
        exchange, node = self.own_exchange, self.nodes[0]

        def trial(net: Net) -> Exchange:
            state = OwnState(losses=dict.fromkeys(NETS, 1.0))
            return exchange.at(node, 1, (net,), exchange.first[node], exchange.first, state)

        first = {
            net: pad(one.cpu(), (0, self.exchanged_size(net) - len(one)))
            for net, one in self.first_vectors.items()
        }
        return OwnMessages(exchange.code, first, trial)

    @property
    def is_paired(self) -> bool:
        """Whether neighbors meet in pairs after each round, and end with an exact mean."""
        return self.config.exchange.draw == "pairs" and self.algorithm.family == "average"

    @property
    def is_watchful(self) -> bool:
        """Whether nodes name a member whose networks are out of line."""
        return self.config.robust.guard

    @property
    def is_defended(self) -> bool:
        """Whether both networks are merged by a robust rule."""
        return all(self.config.robust.rule(net)[1] != "mean" for net in NETS)

    @property
    def is_guarded(self) -> bool:
        """Whether nodes also limit what a partner can change, and leave such a member out."""
        return self.is_watchful and self.is_paired

    @cached_property
    def listed_settings(self) -> Listed:
        """The settings from which a refused handshake is explained. They hold no path."""
        graph = () if self.system.hubs else self.overlay.neighbor_indices()
        checksum = zlib.crc32(repr((self.nodes, graph)).encode())
        edges = count_text(sum(map(len, graph)) // 2 if graph else len(self.nodes), "edge")
        facts = {
            "overlay": f"{count_text(len(self.nodes), 'node')}, {edges}, #{checksum:08x}",
            "classes": self.config.classes if self.config.uses_labels else (),
        }
        return listed(self.config, facts)

    @cached_property
    def pairings(self) -> Pairings:
        """Draws the partners of a run that `is_paired`."""
        return Pairings(self.overlay.adjacency, self.config.seed)

    @cached_property
    def permutations(self) -> Permutations:
        """Draws the senders and receivers of a run whose algorithm `permutes`."""
        first = dict(zip(self.nodes, self.overlay.neighbor_indices(), strict=True))
        bundles, fixed_points = len(self.algorithm.bundles), self.config.exchange.fixed_points
        return Permutations(first, self.config.seed, bundles, fixed_points=fixed_points)

    @property
    def sends_apart(self) -> bool:
        """Whether a node avoids sending its generator and discriminator to the same neighbor."""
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
    def sparse(self) -> Mapping[Net, SparseCodec]:
        """The sparse encoder of weight changes for each network; empty without `codec.sparse`."""
        share_and_rank, bits = self.algorithm.sparse(self.config), self.config.codec.bits
        return {} if share_and_rank is None else self._sparse_codecs(bits, *share_and_rank)

    @cached_property
    def change_codecs(self) -> Mapping[Net, SparseCodec]:
        """The codecs of the changes that a peer may receive; empty if it gets only whole networks.

        Peers of a `joint-` model send changes unasked on a slow link, unless `codec.format` is
        exact. A peer accepts those even if its own `codec.sparse` is `none`.
        """
        pushes = self.algorithm.traits.trade == "push" and not self.algorithm.has_coordinator
        is_rounded = self.config.codec.format != "float32" and bool(self.algorithm.mixed)
        if not self.sparse and self.model.kind.traits.is_paced and pushes and is_rounded:
            return self._sparse_codecs(_SLOW_LINK_BITS, share=1.0, rank=0)
        return self.sparse

    def _sparse_codecs(self, bits: int, share: float, rank: int) -> Mapping[Net, SparseCodec]:
        return {
            net: SparseCodec(tuple(one.matrices), one.size - one.parameters, bits, share, rank)
            for net, one in self.model.networks.items()
        }

    def copies(self, nets: Iterable[Net]) -> Copies:
        """Returns a new store of the last weights that a node and each neighbor both know.

        Sparse gossip sends only changes relative to them. `nets` are the networks sent together.
        """
        codecs = [(self.codecs[net], self.change_codecs[net]) for net in nets]
        most = self.config.codec.copies if self.sparse else _SLOW_LINK_COPIES
        return Copies(codecs, most)

    @cached_property
    def sends_changes(self) -> bool:
        return self.algorithm.sends_changes(self.config)

    @property
    def is_plain(self) -> bool:
        """Whether networks are sent in full as float32, without any compression."""
        is_whole = not (self.sparse or self.sends_changes or self.algorithm.has_own_messages)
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
        """Whether a node generates images after each exchange, to train on them as real ones."""
        return bool(self.config.replay.share and self.algorithm.mixed)

    @property
    def images_bytes(self) -> int:
        """Size of the generated images that a node sends at an exchange; 0 where it sends none."""
        images = self.algorithm.images_sent(self.config)
        return packet_bytes(self.model, images) if images else 0

    @property
    def rounds_alone(self) -> int:
        """The rounds that `gossip-samples` nodes train alone before they first send images."""
        return self.algorithm.rounds_alone(self.config)

    @cached_property
    def rehearsed_rounds(self) -> int:
        """The gossip rounds that unsynchronized nodes spend on `final` after training.

        In that phase they average their networks or agree on the best. The number comes from
        simulating the phase on the overlay.
        """
        rounds = averaging_rounds if self.config.final == "average" else spreading_rounds
        draw = self.algorithm.draw(self.config.exchange, lockstep=False)
        rng = stream(self.config.seed, EVERYONE, "rehearsal")
        rehearsed = rounds(draw, self.overlay.neighbor_indices(), rng)
        return max(rehearsed, _AVERAGING_MIN) if self.config.final == "average" else rehearsed


def model_of(config: RunConfig) -> Model:
    """Returns the model that `config` names, sized for its classes if the run is conditional.

    Raises:
        ConfigError: if there is no such model.
    """
    pair = for_classes(model(config.model or ""), config)
    if pair.step == "own":
        return as_started(pair, config.seed)
    if not pair.outline:
        return replace(pair, _settings=carried_settings(config))
    return pair


def for_classes(pair: Model, config: RunConfig) -> Model:
    """Returns the GAN `pair` adapted to the number of `config.classes`.

    It is unchanged unless the run is conditional and names its classes.
    """
    is_named = config.train.conditional and config.classes
    return pair.with_classes(len(config.classes)) if is_named else pair


def overlay_of(config: RunConfig, chosen: Algorithm) -> Overlay:
    """Returns the overlay of a configuration.

    Raises:
        OverlayError: if the overlay does not exist, or not with that number of nodes.
    """
    return system_of(config, chosen).overlay()


def classes_of(overlay: str) -> tuple[str, ...]:
    """Returns the class names that an overlay file declares for the run; empty if there are none.

    Args:
        overlay: the value of the setting `overlay`: a file, or a graph family such as `ring`.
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
            expected="a list of distinct class names",
            got=f"`{named}`",
            at=f"`classes` in `{overlay}`",
        )
    return tuple(named)
