"""Defines the built-in algorithms and the properties of their exchanges.

To add one, add a row to `ALGORITHMS` and run `tools/make_reference.py`. A new draw or mixing rule
goes into the row's `own`, written like a user's `p2pgan.Algorithm`, and runs under every clock.
"""

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Final, Literal, NamedTuple

from p2pgan.config.exchange import ExchangeConfig, sparse_of
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import keys
from p2pgan.errors import ConfigError, unknown_name
from p2pgan.mixing import own
from p2pgan.mixing.averaging import Averaging, Merging, SumWeights, weighting
from p2pgan.mixing.own_calls import OwnCode
from p2pgan.mixing.peer_selection import (
    Arrivals,
    Draw,
    everyone,
    gathering,
    matching,
    permutation,
    push,
    rotation,
)
from p2pgan.types import NETS, Net
from p2pgan.user_code import Registry, is_own

# Algorithms are grouped into families. Each family declares the configuration keys that it reads
# and how it sends vectors. `p2pgan.plan.compatibility` derives the settings that a family rejects.

Family = Literal[
    "alone", "pooled", "average", "swap", "feedback", "images",
    "sum-weights", "push-sum", "pairwise", "federated", "split",
]  # fmt: skip

SystemName = Literal["peers", "federated", "split"]
"""The set of roles that nodes play (`p2pgan.node.roles`)."""

Trade = Literal["push", "mass", "pair", "swap", "images"]
"""The strategy by which a peer sends its vectors (`protocol.gossip.strategies`)."""

# These are configuration keys. A key that ends in a dot stands for its whole table.
PERIODS: Final = ("exchange_every", "exchange_epochs")
_NODES: Final = ("partition", "final")
_PARTNERS: Final = ("overlay", "allow_disconnected", "exchange.probability")
_DRAW: Final = (*_PARTNERS, "exchange.draw", "exchange.fixed_points", "exchange.fanout")
_VECTORS: Final = ("codec.", "exchange.moments", "train.tracking", "train.proximal")
_JUDGES: Final = ("judges.rule", "judges.relative", "judges.sharpness")
HOSTILE: Final = ("attack.", "robust.")
_NETWORKS: Final = (*_NODES, *PERIODS, *HOSTILE, *_VECTORS, "replay.share", "replay.images")
_PUSH: Final = (*_NETWORKS, *_DRAW, "exchange.threshold", "exchange.round_max")
_OF_ROUNDS: Final = ("fl.fraction", "fl.weighting", "fl.momentum", "fl.elastic", "fl.fairness")
_OF_PUSHES: Final = ("fl.staleness", "fl.buffer")
_OF_COORDINATORS: Final = ("coordinator.lost_", "coordinator.wait_", "coordinator.checkpoint_")

OPTIONAL: Final = (*_PUSH, "exchange.", "fl.", "md.", "coordinator.", "swap.", "replay.", "judges.")
"""The configuration keys that only some algorithms read."""


class Traits(NamedTuple):
    """The properties shared by a family of related algorithms, such as the settings they read."""

    reads: tuple[str, ...]
    """The keys in `OPTIONAL` that can affect the result of a simulation."""
    trade: Trade = "push"
    purpose: Literal["mass", "images"] | None = None
    """The purpose that the log records for sent vectors; `None` if they are sent to be mixed."""
    carries_weights: bool = False
    """Whether a sender gives a part of its weight away with each vector."""
    last_step_reads: tuple[str, ...] = (*PERIODS, *_DRAW, *_VECTORS)
    """The keys that are also read if the run has a last step (`final`)."""
    daemons_read: tuple[str, ...] = ()
    """The keys that only daemons read."""
    system: SystemName = "peers"
    is_tuned: bool = True
    """False if the family exchanges discriminators, feedback or images. It then gets other tuned
    defaults (`plan.defaults`)."""
    keeps: str = ""
    """The properties from `plan.components` that the family's exchanges preserve. All others count
    as lost."""
    needs: str = "member_table"


_LOCAL: Final = "private_outputs local_discriminator gradient_feedback"
_SENT: Final = f"{_LOCAL} sent_networks"
_MEAN: Final = f"{_SENT} plain_mean individual_updates"
_OF_GANS: Final = "discriminator explicit_gradients"
_OF_SUMS: Final = "member_table exact_values"

# fmt: off
TRAITS: Final[Mapping[Family, Traits]] = {
    "alone": Traits(
        _NODES, last_step_reads=(*PERIODS, *_DRAW, *_VECTORS, "exchange."), keeps=_LOCAL),
    "pooled": Traits(
        (), last_step_reads=(), keeps=_LOCAL, needs="member_table real_networks"),
    "average": Traits((*_PUSH, "exchange.staleness"), keeps=f"{_MEAN} averaged_arrivals", needs=""),
    "swap": Traits(
        (*_NETWORKS, *_DRAW, "exchange.staleness", "swap."), "swap", is_tuned=False,
        keeps=_SENT, needs="discriminator member_table"),
    "feedback": Traits(
        (*_PUSH, "exchange.staleness", *_JUDGES, "judges.asked"), is_tuned=False,
        keeps="private_outputs sent_networks individual_updates averaged_arrivals",
        needs=f"{_OF_GANS} member_table one_process common_clock"),
    "images": Traits(
        (*_NODES, *PERIODS, *HOSTILE, *_DRAW, "codec.", "replay."), "images", "images",
        is_tuned=False, keeps="local_discriminator gradient_feedback",
        needs=f"{_OF_GANS} one_process"),
    "sum-weights": Traits(_PUSH, carries_weights=True, keeps=_SENT, needs=_OF_SUMS),
    "push-sum": Traits(_PUSH, "mass", "mass", carries_weights=True, keeps=_SENT, needs=_OF_SUMS),
    "pairwise": Traits(
        (*_NETWORKS, *_PARTNERS), "pair", keeps=f"{_SENT} plain_mean", needs=_OF_SUMS),
    "federated": Traits(
        (*_NETWORKS, *_OF_ROUNDS, *_OF_PUSHES, "fl.step_size"), system="federated",
        daemons_read=("fl.", "coordinator.deadline_", *_OF_COORDINATORS),
        keeps=f"{_MEAN} coordinated_rounds", needs="member_table real_networks"),
    "split": Traits(
        ("partition", *PERIODS, *HOSTILE, *_JUDGES, "judges.reminding", "md.", "coordinator."),
        last_step_reads=(), daemons_read=("coordinator.",), system="split", is_tuned=False,
        keeps="private_outputs gradient_feedback sent_networks individual_updates",
        needs="discriminator member_table one_process real_networks"),
}
# fmt: on


_OF_BUILT_IN_DRAWS = {
    f"exchange.{key}" for key in ("draw", "fixed_points", "fanout", "probability")
}


@dataclass(frozen=True, kw_only=True)
class Algorithm:
    """Describes a distributed training algorithm: which networks its nodes exchange, and how.

    `bundles` lists the networks (`G`, the generator, and `D`, the discriminator) that are sent
    together. Receivers are chosen separately for each group. So `(("G", "D"),)` sends both networks
    to the same neighbors, `(("G",), ("D",))` sends them independently, and `()` sends nothing. An
    empty group, `((),)`, sends generated images instead. See the thesis, section 4.1.2.
    """

    name: str
    bundles: tuple[tuple[Net, ...], ...] = ()
    merging: Merging = "average"
    """The rule for merging arrivals. Sum-weights and pairwise rules need one joint group."""
    swapped: tuple[Net, ...] = ()
    """The networks that two neighbors swap instead of averaging. They belong to no group."""
    asks: bool = False
    """Whether a node's generator learns from its neighbors' discriminators as well, in every
    iteration."""
    usual_period: int = 20
    """Default iterations between two exchanges."""
    has_coordinator: bool = False
    """Whether all nodes exchange with a coordinator, regardless of the overlay."""
    is_pooled: bool = False
    """Whether a single node holds all the data."""
    is_split: bool = False
    """Whether the coordinator has the only generator and the nodes have the discriminators (MD-GAN,
    thesis chapter 5)."""
    staleness: Literal["", "delay", "parameter"] = ""
    """The default staleness rule of a coordinator that applies each update on arrival. It is empty
    if the coordinator waits for a whole round."""
    usual_sparse: str = "none"
    """The codec that `codec.sparse=auto` selects."""
    own: OwnCode | None = None
    """The custom draw and mixer, from a user or from a built-in algorithm that has its own. The
    last step of a run uses neither."""

    @cached_property
    def family(self) -> Family:
        """The family of related algorithms that this one belongs to, such as `federated`.

        Properties that a whole family shares, such as `TRAITS`, are looked up by this name.
        """
        if self.has_coordinator:
            return "split" if self.is_split else "federated"
        if not self.bundles:
            return "pooled" if self.is_pooled else "alone"
        if self.swapped or self.asks:
            return "swap" if self.swapped else "feedback"
        return "images" if self.merging == "keep" else self.merging

    @property
    def traits(self) -> Traits:
        return TRAITS[self.family]

    @property
    def system(self) -> SystemName:
        """How the nodes are organized: as equal `peers`, or around a coordinator.

        A `federated` coordinator combines its workers' networks. A `split` coordinator trains the
        only generator, and its workers train the discriminators.
        """
        return self.traits.system

    @cached_property
    def kinds(self) -> frozenset[str]:
        """Tags that describe this algorithm: its family, and features such as `asynchronous`.

        `plan.compatibility` uses the tags to decide which settings the algorithm cannot be used
        with.
        """
        special = {
            "apart": len(self.bundles) > 1,
            "own draw": self.has_own_draw,
            "own mixer": self.has_own_mixer,
            "asynchronous": bool(self.staleness),
        }
        return frozenset({self.family, *(kind for kind, holds in special.items() if holds)})

    @property
    def has_own_draw(self) -> bool:
        """Whether a custom function chooses the neighbors that a node sends its networks to."""
        return self.own is not None and self.own.algorithm.draw is not None

    @property
    def has_own_mixer(self) -> bool:
        """Whether a custom function merges received networks into a node's own."""
        return self.own is not None and self.own.algorithm.mix is not None

    @property
    def has_own_messages(self) -> bool:
        """Whether a custom function chooses what a node sends during the training."""
        return self.own is not None and self.own.algorithm.send is not None

    @property
    def tuned_as(self) -> str:
        """The built-in algorithm whose tuned defaults this one takes."""
        if not is_own(self.name):
            return self.name
        return "gossip-ind" if len(self.bundles) > 1 else "gossip"

    @property
    def has_own_period(self) -> bool:
        """Whether a user's algorithm says how long its rounds are."""
        return self.own is not None and self.own.algorithm.exchange_every is not None

    @property
    def own_drawn(self) -> tuple[tuple[Net, ...], ...]:
        """The entries of `bundles` whose receivers a custom function chooses: all or none."""
        return self.bundles if self.has_own_draw else ()

    @property
    def mixed(self) -> tuple[Net, ...]:
        """The networks (`G`, `D`) that nodes average with those of other nodes."""
        return tuple(net for nets in self.bundles for net in nets)

    @property
    def shared(self) -> tuple[Net, ...]:
        """The networks (`G`, `D`) that a node may ever send to another node.

        This also covers the vote on the best networks after training, and initializing a node that
        joins late. A draw of the user's that chooses apart may mean to keep discriminators local.
        """
        if self.has_own_draw and len(self.bundles) > 1 and is_own(self.name):
            return ("G",)
        return self.mixed if self.family == "average" else NETS

    def reads(self, key: str) -> bool:
        """Returns whether the setting named `key` can affect training with this algorithm."""
        if key == "exchange.weighting":
            return self.may_count_samples
        if self.has_own_draw and key in _OF_BUILT_IN_DRAWS:
            return False
        if key in (_OF_ROUNDS if self.staleness else _OF_PUSHES):
            return False
        return key.startswith(self.traits.reads) or not key.startswith(OPTIONAL)

    def daemons_read(self, key: str) -> bool:
        """Returns whether the setting `key` is one that the algorithm reads only in real nodes.

        Such settings, like a coordinator's deadline, matter when nodes run as separate processes
        (daemons), even if the synchronous simulator ignores them.
        """
        others = ("fl.",) if self.staleness else _OF_PUSHES
        return key.startswith(self.traits.daemons_read) and not key.startswith(others)

    def unread(self, config: RunConfig) -> set[str]:
        """Returns the names of the settings that have no effect on a simulation of `config`."""
        last = self.traits.last_step_reads if config.final != "none" else ()
        read = (*last, *(HOSTILE if config.final == "average" else ()))
        has_copies = self.sparse(config) is not None and not self.has_coordinator
        switched_off = {
            "judges.sharpness": config.judges.rule != "forgiving",
            "replay.images": not (config.replay.share or self.sends_images),
            "codec.bits": self.sparse(config) is None,
            "codec.copies": not has_copies,
            "codec.feedback": has_copies and config.final == "none",
            "attack.": config.attack.kind == "none",
        }
        idle = tuple(key for key, is_off in switched_off.items() if is_off)
        unread = {key for key in keys() if not (self.reads(key) or key.startswith(read))}
        return unread | ({key for key in keys() if key.startswith(idle)} - {"attack.kind"})

    def sparse(self, config: RunConfig) -> tuple[float, int] | None:
        """Returns the parameters of the compression that `codec.sparse` selects, or `None` if off.

        They are the fraction of values that is sent, and the rank of a low-rank approximation.
        """
        text = self.usual_sparse if config.codec.sparse == "auto" else config.codec.sparse
        return None if text == "none" or not self.mixed else sparse_of(text)

    def sends_changes(self, config: RunConfig) -> bool:
        """Returns whether workers send the coordinator weight changes instead of whole networks."""
        is_needed = self.staleness or config.fl.fairness or self.sparse(config)
        return self.is_federated and bool(is_needed)

    def moments(self, net: Net, config: RunConfig) -> str:
        """Returns the setting for what happens to a network's Adam moments when it is exchanged.

        The result is `stay` (the moments remain at the node) for a network that is never exchanged.
        """
        if net in self.swapped:
            return config.swap.moments
        return config.exchange.moments if net in self.mixed else "stay"

    def period(self, net: Net, config: RunConfig) -> int:
        """Returns the number of rounds between two exchanges of a network."""
        if not self.swapped:
            return 1
        return config.swap.every if net in self.swapped else config.swap.average_every

    def due(self, round_: int, config: RunConfig) -> tuple[tuple[Net, ...], ...]:
        """Returns the entries of `bundles` that are sent after round `round_`, counted from 1."""
        is_due = round_ >= self.rounds_alone(config) and round_ % self.period("G", config) == 0
        return self.bundles if is_due else ()

    def sends_apart(self, config: RunConfig) -> bool:
        """Returns whether a node sends generator and discriminator to different neighbors."""
        return len(self.bundles) > 1

    def swaps_due(self, round_: int, config: RunConfig) -> tuple[Net, ...]:
        """Returns the networks that neighbors swap with each other after round `round_`."""
        return tuple(net for net in self.swapped if round_ % self.period(net, config) == 0)

    def rounds_alone(self, config: RunConfig) -> int:
        """Returns the number of rounds that nodes train alone before they first send images.

        It is 0 for algorithms that exchange networks instead of generated images.
        """
        share = config.replay.alone if self.sends_images else 0
        return math.ceil(share * config.iterations / (config.exchange_every or 1))

    def images_sent(self, config: RunConfig) -> int:
        """Returns the number of generated images that a node sends per exchange."""
        return config.replay.images if self.sends_images else 0

    def has_error_feedback(self, net: Net, config: RunConfig) -> bool:
        """Returns whether a network's rounding errors are added to its next message.

        A swapped network has no error feedback, because the node sends a different network next.
        """
        return config.codec.feedback and net not in self.swapped

    @property
    def last_step_bundles(self) -> tuple[tuple[Net, ...], ...]:
        """The bundles of networks that `final=average` averages across nodes after training.

        If the algorithm itself exchanges nothing, both networks form one group.
        """
        return self.bundles or (NETS,)

    def weighting(
        self, config: ExchangeConfig, samples: int | None = None
    ) -> Averaging | SumWeights | None:
        """Returns the object that decides how much each network counts when a node averages.

        With `samples`, the node's number of training images, plain averaging is weighted by image
        count. The result is `None` for pairwise averaging, which needs no such object.
        """
        return weighting(self.merging, config, samples)

    def mixes_linearly(self, config: RunConfig) -> bool:
        """Returns whether an exchange is a plain weighted average of the nodes' networks.

        It is not with robust aggregation, custom merges or messages, or sparse compression.
        """
        is_custom = self.has_own_mixer or self.has_own_messages
        return config.robust.is_trusting and not is_custom and not self.sparse(config)

    @property
    def sends_images(self) -> bool:
        """Whether nodes exchange generated images instead of networks."""
        return self.merging == "keep"

    @property
    def may_count_samples(self) -> bool:
        """Whether peers average both networks jointly, which allows weighting by image count."""
        is_joint = self.merging == "average" and self.bundles == (("G", "D"),)
        return is_joint and not self.has_coordinator

    @property
    def is_federated(self) -> bool:
        """Whether a coordinator averages the whole networks of some or all nodes."""
        return self.has_coordinator and not self.is_split

    def permutes(self, config: RunConfig) -> bool:
        """Returns whether nodes at their own pace follow a permutation, and wait for their senders.

        The thesis's settings ask for that, unless one of them is only for pushes.
        """
        exchange = config.exchange
        if self.family != "average" or self.has_own_draw:
            return False
        if exchange.draw != "auto":
            return exchange.draw == "permutation"
        is_usual = (exchange.fanout, exchange.probability, exchange.staleness) == (1, 1, "none")
        return config.defaults == "plain" and is_usual and config.membership.views != "partial"

    def last_step_draw(self, config: RunConfig) -> Draw:
        """Returns the function that chooses receivers in the vote or averaging after training.

        Only the synchronous simulator uses it. Votes go from node to node even if there is a
        coordinator, because a coordinator has no data to score networks with.
        """
        if self.has_coordinator and config.final == "agree":
            return push(config.exchange.fanout)
        return self.draw(config.exchange, lockstep=True)

    def draw(self, config: ExchangeConfig, *, lockstep: bool, taken: Arrivals = ()) -> Draw:
        """Returns the function that chooses, in each round, which nodes receive whose networks.

        Args:
            config: the exchange settings; `config.draw` names the method of choosing.
            lockstep: whether all nodes exchange at one instant. Others that do not wait for their
                senders push.
            taken: each node's senders of the other network in this round. A sender avoids using the
                same receiver again.
        """
        if self.has_coordinator:
            return everyone
        if self.merging == "pairwise" and lockstep:
            return matching(config.probability)
        # A last step that has rounds follows neither a schedule nor the pairs.
        kind = "auto" if config.draw in ("schedule", "pairs") else config.draw
        pushes = self.traits.carries_weights or config.probability < 1
        if kind == "push" or (kind == "auto" and pushes) or not lockstep:
            return push(config.fanout, config.probability, taken)
        return permutation(fixed_points=config.fixed_points, taken=taken)


def _drawn(name: str, draw: Callable[[own.Exchange], list[str]]) -> Algorithm:
    """Returns a variant of `gossip` in which the function `draw` chooses a node's receivers."""
    return Algorithm(name=name, bundles=(NETS,), own=OwnCode(own.Algorithm(draw), name))


_ASGD: Final = Algorithm(
    name="asgd", bundles=(NETS,), has_coordinator=True, staleness="delay", usual_period=1
)

ALGORITHMS = {
    algorithm.name: algorithm
    for algorithm in (
        Algorithm(name="standalone"),
        Algorithm(name="centralised", is_pooled=True),
        Algorithm(name="gossip", bundles=(("G", "D"),)),
        Algorithm(name="gossip-ind", bundles=(("G",), ("D",))),
        Algorithm(name="gossip-sites", bundles=(("G",),), usual_period=24),
        Algorithm(name="gossip-swap", bundles=(("G",),), swapped=("D",), usual_period=1),
        Algorithm(name="gossip-feedback", bundles=(("G",),), asks=True, usual_period=5),
        Algorithm(name="gossip-samples", bundles=((),), merging="keep"),
        Algorithm(name="gosgd", bundles=(("G", "D"),), merging="sum-weights"),
        Algorithm(name="push-sum", bundles=(("G", "D"),), merging="push-sum"),
        Algorithm(name="ad-psgd", bundles=(("G", "D"),), merging="pairwise"),
        _drawn("gossipgrad", rotation),
        _drawn("braintorrent", gathering),
        Algorithm(name="fl-gan", bundles=(("G", "D"),), has_coordinator=True),
        _ASGD,
        replace(_ASGD, name="adacomp", staleness="parameter", usual_sparse="top:0.01"),
        Algorithm(name="md-gan", has_coordinator=True, is_split=True),
    )
}

OWN_ALGORITHMS = Registry[OwnCode]("the algorithm", "--algorithm FILE.py:NAME")


def algorithm(name: str) -> Algorithm:
    """Returns the built-in or user-defined algorithm called `name`.

    Raises:
        ConfigError: if the name is unknown, or its user code has not been loaded.
    """
    if is_own(name):
        code = OWN_ALGORITHMS[name]
        base = ALGORITHMS["gossip-ind" if code.algorithm.apart else "gossip"]
        period = code.algorithm.exchange_every or base.usual_period
        return replace(base, name=name, usual_period=period, own=code)
    if name not in ALGORITHMS:
        raise unknown_name(ConfigError, "an algorithm", name, ALGORITHMS, "--algorithm")
    return ALGORITHMS[name]
