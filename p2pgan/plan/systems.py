"""The structures of a run: equal peers, one node with all data, FL-GAN or MD-GAN.

Each difference between these systems is a method, so that callers need not check which one runs.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import ClassVar, Final, NamedTuple

from p2pgan.compression import formats
from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import common_settings
from p2pgan.mixing import coordinator
from p2pgan.mixing.algorithms import Algorithm, Family, algorithm
from p2pgan.mixing.coordinator import batch_count
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.group_file import with_terms_of
from p2pgan.overlay.properties import hub_of, routes_from_hub
from p2pgan.overlay.resolve import is_family, resolve
from p2pgan.record.schema import Tally
from p2pgan.record.traffic import vectors_of
from p2pgan.seeds import EVERYONE, stream
from p2pgan.types import COORDINATOR, NETS, Net
from p2pgan.user_code import is_own

OWN_WITH_COORDINATOR = ("coordinator", "dataset", "allow_disconnected")
"""Keys beside `LOCAL_KEYS` in which a coordinator and its workers may differ: timeouts, the path
of the data set (its name counts), and a demand on the overlay that a star always meets."""


Nodes = tuple[str, ...]


class Quorum(NamedTuple):
    """How many updates a coordinator aggregates at once, and whose they are, worded for errors."""

    size: int
    source: str


@dataclass(frozen=True)
class System:
    """Describes who trains what in a run. This base class is for equal peers that gossip.

    Subclasses cover centralized training, FL-GAN and MD-GAN.
    """

    config: RunConfig

    hubs: ClassVar[Nodes] = ()
    """The members that have no shard: the coordinator, if there is one."""
    consensus_nets: ClassVar[tuple[Net, ...]] = NETS
    """The networks that nodes keep between rounds, and that therefore have a consensus distance."""
    best_settings: ClassVar[Mapping[str, float]] = {"train.ema": 0.997}
    """The moving average that `plan.defaults` sets for new runs, unless a coordinator averages."""

    def overlay(self) -> Overlay:
        """Returns the graph of the nodes that hold data, without any coordinator.

        Raises:
            OverlayError: if the configured overlay cannot be built.
        """
        return self._resolved(self.config.nodes, allow_disconnected=self.config.allow_disconnected)

    def with_hubs(self, overlay: Overlay) -> Overlay:
        """Returns `overlay` with the coordinator added, if the algorithm has one."""
        return overlay

    def coordinator_beside(self) -> str | None:
        """Returns the node of a map whose routes the coordinator uses, if there is one."""
        return None

    def without_hubs(self, overlay: Overlay) -> Overlay:
        """Returns `overlay` reduced to the data-holding nodes that the run begins with."""
        return overlay

    @property
    def shards(self) -> int | None:
        """The number of shards of the data set; `None`: the overlay decides."""
        return self.config.nodes

    @property
    def partition(self) -> str:
        """The scheme by which the data set is split into shards."""
        return self.config.partition

    def separate_sites[Site](self, sites: Mapping[str, Site]) -> Mapping[str, Site]:
        """Returns the sites that each become a node: all, or none in centralized training."""
        return sites

    def round_nodes(self, nodes: int) -> int:
        """Returns how many of the nodes train in a round."""
        return nodes

    def steps_per_iteration(self, nodes: int) -> int:
        """Returns how many steps a generator takes in an iteration of a run with so many nodes."""
        del nodes
        return 1

    def generators(self, nodes: Nodes) -> Nodes:
        """Returns the ids of the nodes that train a generator, given those that hold data."""
        return nodes

    def peers(self, nodes: Iterable[str]) -> Nodes:
        """Returns those of `nodes` that keep their own model; none if there is a coordinator."""
        return tuple(nodes)

    def owners(self, nodes: Iterable[str]) -> Nodes:
        """Returns the nodes whose models are the run's result: the coordinator, or else `nodes`.

        In a networked run, only they compute scores, count iterations and resume from checkpoints.
        """
        return (*self.hubs, *self.peers(nodes))

    def is_owner(self, node: str) -> bool:
        """Whether the node's model is a result of the run. That of a worker is not."""
        return node in self.owners([node])

    def quorum(self, nodes: int) -> Quorum | None:
        """Returns how many updates the coordinator aggregates at once, given `nodes` workers.

        Returns `None` if there is no coordinator.
        """
        del nodes
        return None

    def traffic(self, networks: tuple[int, int], kinds: Mapping[str, Tally]) -> tuple[int, int]:
        """Returns the number of messages and of bytes that count as training traffic.

        `networks` has these two totals for messages that carry weights, and `kinds` has totals for
        each kind of message.
        """
        del kinds
        return networks

    def can_extend(self, iterations: int) -> bool:
        """Whether a networked run that finished after `iterations` can be resumed with more."""
        del iterations
        return True

    def agreed(self, data_name: str, nodes: Nodes) -> tuple[object, ...]:
        """Returns the values, besides the model, that must match when two nodes connect."""
        del data_name, nodes
        return ()

    @property
    def codec_format(self) -> formats.Name:
        """The number format of networks on the wire."""
        return self.config.codec.format

    @property
    def step_gain(self) -> float:
        """The factor by which a coordinator's step size and momentum can amplify an update."""
        return 1.0

    @property
    def steps_per_batch(self) -> int:
        """The number of discriminator steps that see the same real batch."""
        return 1

    @property
    def closed_because(self) -> str:
        """Why no node can join the run once it has begun; empty if nodes can."""
        return ""

    @property
    def collapse_hint(self) -> str:
        """Advice for when generators have collapsed or diverged."""
        return "a lower `train.learning_rate_g` and `train.learning_rate_d` may help"

    def _resolved(self, nodes: int | None, *, allow_disconnected: bool) -> Overlay:
        rng = stream(self.config.seed, EVERYONE, "overlay")
        return resolve(self.config.overlay, nodes, rng, allow_disconnected=allow_disconnected)


class Centralised(System):
    """One node with all the data."""

    shards = 1
    partition = "iid"

    def separate_sites[Site](self, sites: Mapping[str, Site]) -> Mapping[str, Site]:
        del sites
        return {}

    def overlay(self) -> Overlay:
        rng = stream(self.config.seed, EVERYONE, "overlay")
        return resolve("complete", 1, rng, allow_disconnected=False)


class Star(System):
    """A run in which workers connect only to a coordinator, which owns the only model."""

    hubs = (COORDINATOR,)

    def overlay(self) -> Overlay:
        if not is_family(self.config.overlay):
            listed = self._resolved(None, allow_disconnected=True)
            if COORDINATOR in listed.nodes:
                return self.without_hubs(listed)
        return super().overlay()

    def with_hubs(self, overlay: Overlay) -> Overlay:
        """Returns a star of the workers in `overlay` around the coordinator.

        The coordinator's address, public key and links come from the overlay file, if it lists
        them. Otherwise it stands beside the node with most neighbors, and uses that node's routes.
        """
        listed = self._resolved(None, allow_disconnected=True)
        if COORDINATOR not in listed.nodes:
            return overlay.with_hub(COORDINATOR, edges=routes_from_hub(listed))
        graph = listed.graph
        star = overlay.with_hub(COORDINATOR, graph.nodes[COORDINATOR], graph.adj[COORDINATOR])
        return with_terms_of(star, listed) if self.config.edition else star

    def coordinator_beside(self) -> str | None:
        listed = self._resolved(None, allow_disconnected=True)
        is_placed = COORDINATOR not in listed.nodes and routes_from_hub(listed)
        return hub_of(listed) if is_placed else None

    def without_hubs(self, overlay: Overlay) -> Overlay:
        workers = overlay.without(COORDINATOR)
        return workers if self.config.nodes is None else workers.first(self.config.nodes)

    def peers(self, nodes: Iterable[str]) -> Nodes:
        del nodes
        return ()

    def can_extend(self, iterations: int) -> bool:
        return iterations % (self.config.exchange_every or 1) == 0

    def agreed(self, data_name: str, nodes: Nodes) -> tuple[object, ...]:
        """Returns the values that must match when a worker connects to the coordinator.

        They are the data set's name, the node ids and nearly all settings.
        """
        common = common_settings(self.config).items()
        return data_name, nodes, sorted(s for s in common if s[0] not in OWN_WITH_COORDINATOR)


class FlGanSystem(Star):
    """The coordinator averages the networks of some workers in every round."""

    consensus_nets = ()
    best_settings: ClassVar[Mapping[str, float]] = {}

    def round_nodes(self, nodes: int) -> int:
        return coordinator.count(self.config.fl.fraction, nodes)

    def quorum(self, nodes: int) -> Quorum:
        return Quorum(self.round_nodes(nodes), "workers in a round")

    @property
    def step_gain(self) -> float:
        return max(1.0, self.config.fl.step_size / (1 - self.config.fl.momentum))

    @property
    def closed_because(self) -> str:
        if self.config.fl.secure:
            return "with `fl.secure=true` masks are agreed on among those who have begun the run"
        return ""

    @property
    def collapse_hint(self) -> str:
        fl = self.config.fl
        if fl.step_size + fl.momentum > 1:
            return f"the coordinator steps beyond the mean: try `fl.step_size={1 - fl.momentum:g}`"
        return super().collapse_hint


class MdGanSystem(Star):
    """The coordinator trains the only generator, and the workers hold discriminators."""

    consensus_nets = ("D",)
    codec_format: formats.Name = "float32"

    def round_nodes(self, nodes: int) -> int:
        return self.config.md.discriminators or nodes

    def steps_per_iteration(self, nodes: int) -> int:
        return self.round_nodes(nodes) if self.config.md.asynchronous else 1

    def generators(self, nodes: Nodes) -> Nodes:
        del nodes
        return self.hubs

    def quorum(self, nodes: int) -> Quorum:
        md, discriminators = self.config.md, self.round_nodes(nodes)
        if model_kind(self.config.model).traits.has_batch_per_worker:
            return Quorum(discriminators, "discriminators")
        batches = batch_count(md.batches, discriminators, md.logarithm)
        return Quorum(discriminators // batches, "discriminators that judge the same batch")

    def traffic(self, networks: tuple[int, int], kinds: Mapping[str, Tally]) -> tuple[int, int]:
        """Returns the total messages and bytes of batches, feedback and moved discriminators."""
        del networks
        sent = vectors_of(kinds)
        return sent.messages, sent.payload_bytes

    @property
    def steps_per_batch(self) -> int:
        return self.config.train.discriminator_steps

    @property
    def closed_because(self) -> str:
        if self.config.judges.rule != "mean" and not self.config.md.moves:
            return "discriminators that stay count by the shards that all have agreed on"
        return ""


_SYSTEMS: Final[Mapping[Family, type[System]]] = {
    "pooled": Centralised,
    "federated": FlGanSystem,
    "split": MdGanSystem,
}


def system_of(config: RunConfig, chosen: Algorithm | None = None) -> System:
    """Returns the `System` that says who trains what under the configured algorithm.

    A user's custom algorithm always counts as gossip among peers, so its code need not be loaded.

    Raises:
        ConfigError: for an unknown algorithm.
    """
    if is_own(config.algorithm):
        return System(config)
    return _SYSTEMS.get((chosen or algorithm(config.algorithm)).family, System)(config)
