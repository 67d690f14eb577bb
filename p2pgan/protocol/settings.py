"""The settings of machines, and the interfaces of the rules that the shell passes to them."""

import math
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from types import MappingProxyType
from typing import Final, Literal, Protocol

import msgspec

from p2pgan.errors import LocalProtocolError
from p2pgan.protocol.frames import Arrival, Digest, new_digest
from p2pgan.protocol.links.handshake import Identity, Link
from p2pgan.protocol.messages import (
    MAX_VECTOR_BYTES,
    NET_WORD_BYTES,
    Chunk,
    Contact,
    Member,
    Name,
    Nets,
    Purpose,
)
from p2pgan.protocol.vectors.gate import Expected, check_header
from p2pgan.types import NETS, Net


@dataclass(frozen=True, slots=True, kw_only=True)
class Timing:
    """The timing of the failure detector, which trades speed of detection against traffic."""

    probe_s: float
    """The probe interval. A longer one means fewer messages but later detection."""
    timeout_s: float
    """The shortest probe timeout. A longer one means fewer suspicions but later detection."""
    helpers: int = 3
    """Indirect probes after a missed answer. More mean fewer suspicions but more messages."""
    suspicion: float
    """A suspect has at least `suspicion * max(1, log10(members)) * probe_s` seconds to refute. A
    higher value means fewer false deaths but later detection.
    """
    rumor_s: float
    """The interval of `Rumors` messages. A longer one means fewer messages but slower updates."""

    def __post_init__(self) -> None:
        times = (self.probe_s, self.timeout_s, self.suspicion, self.rumor_s)
        if min(times) <= 0 or self.helpers < 0:
            raise LocalProtocolError(
                expected="failure detector times above 0, and `helpers` of at least 0",
                got=f"`{self}`",
                at="timing of the membership",
            )


PRESETS: Final[Mapping[str, Timing]] = MappingProxyType(
    {
        "local": Timing(probe_s=1.0, timeout_s=0.5, suspicion=3.0, rumor_s=0.1),
        "lan": Timing(probe_s=1.0, timeout_s=0.5, suspicion=4.0, rumor_s=0.2),
        "wan": Timing(probe_s=5.0, timeout_s=3.0, suspicion=6.0, rumor_s=0.5),
    }
)
"""Timing presets taken from memberlist (`config.go`: `DefaultLocalConfig`, `DefaultLANConfig`,
`DefaultWANConfig`). `local` waits 0.5 s and asks 3 helpers instead of memberlist's 0.2 s and 1,
because trainers on one machine share its processors.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class MembershipSettings:
    """The settings for tracking which nodes are in a run: initial members, timing and admission."""

    members: tuple[Member, ...]
    """The initial table or the initial views, with our own row."""
    timing: Timing
    order: Callable[[Sequence[str]], Sequence[str]]
    """Returns a seeded random permutation of node ids."""
    admits: bool = True
    """Whether unknown nodes may join."""
    knows: Callable[[str], bool] = lambda node: True
    """Whether a new id may join. With keys, its key must be known; otherwise one member could
    surround a node with invented ones."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ViewSettings:
    """The settings for runs in which each node knows only some of the others (HyParView)."""

    active: int
    """The maximum number of neighbors."""
    passive: int
    """The maximum number of other known members."""
    joins: bool = False
    """Whether our first neighbor is a contact that does not know us."""
    is_valid: Callable[[Contact], bool] = lambda contact: bool(contact.address)
    """Whether the shell can use a member's id and address."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OverlayView:
    """The current overlay graph: each live node's neighbors, the edge count and
    the spectral gap."""

    neighbors: Mapping[str, Collection[str]]
    edges: int
    spectral_gap: float | None = None
    """`None` if there are too many members to compute the gap quickly."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OverlaySettings:
    """The settings for an overlay whose members change."""

    membership: MembershipSettings
    overlay_of: Callable[[Sequence[Member]], OverlayView] = lambda members: OverlayView(
        neighbors={}, edges=0
    )
    """Computes the overlay from all rows, including dead and departed members."""
    views: ViewSettings | None = None
    """`None`: every node has a table of all members. Partial views read neither `overlay_of` nor
    `anchors`."""
    charter: Callable[[Sequence[Member]], bytes] = lambda members: b""
    """Encodes the charter for newcomers (`links.charter`); empty: the run is closed."""
    is_new: bool = False
    """Whether we join a running run without a checkpoint."""
    anchors: tuple[str, ...] = ()
    """Members that this node keeps dialing even while they are gone or not neighbors. A node behind
    a firewall can be reached only over connections that it opens itself.
    """


MAX_CLOCK_JUMP: Final = 2**32
"""How far one message may advance our clock. Honest clocks tick a few times a second, and an
attacker needs 2^30 messages to exhaust one."""


class Weighting(Protocol):
    """The rule that sets each network's coefficient (mixing weight) when networks are averaged.

    `p2pgan.mixing.averaging` implements this.
    """

    @property
    def own(self) -> float:
        """The coefficient of this node's own networks in the average."""

    @property
    def travels(self) -> bool:
        """Whether a mixing weight is sent along with the networks, as in push-sum."""

    def may_give(self, receivers: int) -> bool:
        """Returns whether this node's mixing weight is large enough to share with so many
        receivers."""

    def give(self, receivers: int) -> float:
        """Returns the mixing weight to send to each receiver. Push-sum deducts it from our own."""

    def of(self, carried: float, staleness_rounds: int) -> float:
        """Returns the coefficient of received networks in the average.

        `carried` is the mixing weight that was sent with them, and `staleness_rounds` is their age.
        """

    def take(self, weight: float) -> None:
        """Adds `weight`, the total mixing weight of the networks just merged, to
        this node's own."""

    def recall(self, own: float) -> None:
        """Restores this node's mixing weight from a checkpoint."""


class VotingRule(Protocol):
    """The voting rule by which the nodes choose one node's model after training.

    `p2pgan.mixing.last_step.Voter` implements this.
    """

    @property
    def choice(self) -> str:
        """The id of the node that trained the best model that this node has a copy of."""

    def merit(self, origin: str) -> tuple[float, str, int]:
        """Returns the combined score of node `origin`'s model, `origin`, and the number of votes on
        it."""

    def votes(self) -> Sequence[tuple[str, str, float]]:
        """Returns every known vote as (node that trained the model, node that scored it, score)."""

    def hear(self, votes: Iterable[tuple[str, str, float]]) -> None:
        """Adds the votes that a peer has sent."""

    def may_judge(self, origin: str) -> bool:
        """Returns whether this node should still score the model trained by node `origin`."""

    def judged(self, origin: str, score: float) -> float:
        """Records this node's score for the model of node `origin`. Returns the score as it is
        counted."""

    def is_better(self, origin: str) -> bool:
        """Returns whether the model of node `origin` beats the best one that this node has a copy
        of."""

    def keep(self, origin: str) -> None:
        """Records that the model of node `origin` is now the best one that this node has
        a copy of."""


Inspection = Callable[[Arrival, int], str]
"""A callback from the shell that checks the values of a complete vector, given the receiver's
round. Returns a reason from `gate.FAULTS`, or an empty string if the vector is valid.
"""


class MaskScheme(Protocol):
    """The cryptography of a secure sum: random masks hide each node's values but not their total.

    `p2pgan.mixing.secure_sum.Masks` implements this. A `roster` argument maps the ids of the
    participating nodes to their public keys.
    """

    @property
    def public(self) -> bytes:
        """This node's public key for secure aggregation.

        Each peer uses it to derive the random mask that only the two of them know.
        """

    def accepts(self, public: bytes, node: str = "") -> bool:
        """Returns whether `public`, the public key that `node` announced, can be used to derive
        masks."""

    def mask(self, words: bytes, roster: Mapping[str, bytes]) -> bytes:
        """Returns this node's encoded values (`words`), masked for a sum among the nodes in
        `roster`."""

    def key(self, roster: Mapping[str, bytes], boot: str = "") -> bytes:
        """Returns the key that removes this node's private mask from the sum among `roster`.

        `boot` selects an earlier process of this node. A node must reveal a key for only one set of
        participants, or its values could be inferred.
        """

    def total(self, masked: Sequence[tuple[bytes, bytes]]) -> bytes:
        """Returns the unmasked sum, given each node's masked values and the key to its private
        mask."""

    def learn(self, total: bytes) -> bytes:
        """Returns `total`, a finished sum received from a peer, unchanged.

        The call exists so that replay recordings capture the sum, which ends up in checkpoints.
        """


@dataclass(frozen=True, slots=True, kw_only=True)
class SumSettings:
    """The settings of the secure sum of test-image statistics."""

    masks: MaskScheme
    bytes: int
    """The size of one node's sums, which is also the size of the total."""
    most: int
    """The maximum number of nodes whose sums are held at once."""
    gives: bool = True
    """Whether this node has enough images to contribute. Otherwise it only receives the total."""
    cover: float = 1.0
    """Its images as a share of those that hide a single one in a sum; see `Summand.cover`."""
    wait_s: float = 2.0
    """How long the roster must be stable before sums are masked."""
    ways: int = 2
    """The fewest neighbors through which a contributing node must hear of the other nodes."""
    is_hub: bool = False
    """Whether we are the coordinator, which relays all rows and reports lost nodes."""


PURPOSES: Final[Mapping[str, frozenset[Purpose]]] = {
    "push": frozenset({"mix"}),
    "mass": frozenset({"mass"}),
    "pair": frozenset({"pair", "answer"}),
    "swap": frozenset({"mix"}),
    "images": frozenset({"images"}),
}
"""The vector purposes that each exchange strategy uses during training."""


_SILENCE_MIN_S: Final = 10.0
_WAITS_MAX: Final = 30


@dataclass(frozen=True, slots=True, kw_only=True)
class LastStepSettings:
    """The settings of the last step, in which nodes merge their models after training."""

    name: Literal["agree", "average"]
    bundles: tuple[Nets, ...]
    """The bundles of networks that are sent together as one vector."""
    around: Mapping[str, frozenset[str]]
    """The overlay: the neighbors of every node of the run, this one included."""
    rounds: int
    result_bytes: int
    """The size of the generator as float32."""
    voter: VotingRule | None = None
    """The voting rule that selects one model; `None` if the nodes average their models."""
    stage: Callable[[int], str] = lambda round_: "spreading"
    """Returns the stage of a round (counted from 1): `judging`, `counting` or `spreading`."""
    judges: Callable[[Sequence[str]], Sequence[str]] = lambda ready: ()
    """Chooses among the ready peers those to ask for a vote, one per round."""
    wait_s: float = 60.0
    """The longest wait for the other nodes before the last step begins."""
    round_s: float = 0.5
    """Time between two rounds."""
    is_exact: bool = False
    """Whether pushing nodes take the exact mean along a tree too, which needs no table of them."""
    voters: Collection[str] = ()
    """The nodes that can reach this one, if the overlay may have several components."""
    result: Literal["same", "first", "near"] = "near"
    """`same`: the step gives all nodes the same bytes. `first`: they then take those of the first
    node. `near`: they keep their own, nearly equal networks."""

    @property
    def silence_s(self) -> float:
        """For how long a node waits for one that gives no sign of life."""
        return max(self.wait_s, _SILENCE_MIN_S)

    @property
    def limit_s(self) -> float:
        """For how long it waits for one that answers, but makes no progress."""
        return _WAITS_MAX * self.silence_s


@dataclass(frozen=True, slots=True, kw_only=True)
class SwapSettings:
    """The settings for swapping networks between neighbors."""

    nets: Nets
    """The swapped networks, which belong to no bundle."""
    every: int
    """Rounds between two swaps."""
    average_every: int
    """Rounds between two exchanges of all other networks."""
    wait_s: float
    """Longest wait for a partner; one that is unreachable for so long counts as dead."""
    order: Callable[[Sequence[str], Sequence[str]], Sequence[str]]
    """Ranks possible partners, best first, given the nodes that our network has visited."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeSettings:
    """The protocol settings that peers, coordinators and workers all have."""

    identity: Identity
    neighbors: tuple[str, ...]
    iterations: int
    exchange_every: int
    """The number of iterations in a round."""
    limit_s: float = math.inf
    """The time after which training ends, even if iterations are left."""
    timed_scores: int = 0
    """How often the node scores within `limit_s`, at equal intervals."""
    wait_s: float = 30.0
    """Longest wait for all neighbors at the start."""
    drain_s: float = 5.0
    """Longest wait for the peers before we close."""
    check_s: float = 0.0
    """Longest wait for the sites' checks of the last generator; 0 if they make none."""
    is_again: bool = False
    """Whether this is a restart, so that peers may still know our previous boot."""
    around: OverlaySettings | None = None
    """`None`: no membership. Then no node joins, and only neighbors notice a loss."""
    checkpoint_every: int = 0
    """Rounds between two checkpoints; 0 disables checkpoints by round."""
    checkpoint_s: float = 0.0
    """Seconds between two checkpoints, checked at the end of a round; 0 disables this."""
    state: bytes = b""
    """`Save.state` of the checkpoint to resume from, or empty."""
    is_plain: bool = True
    """Whether vectors are plain float32, so that `Received.finite` is valid. Otherwise `inspect`
    checks finiteness."""
    inspect: Inspection = lambda arrival, round: ""
    new_digest: Callable[[], Digest] = new_digest
    common: SumSettings | None = None
    """`None`: statistics of test images are not shared."""
    first_routes: Mapping[str, bytes] | None = None
    """If set, the node starts as if all handshakes were done, with these routes of its neighbors
    and with its own boot id for theirs. That spares a large simulation one handshake per link."""

    def __post_init__(self) -> None:
        names = (self.identity.node, self.identity.run, self.identity.boot, *self.neighbors)
        for name in (*names, self.identity.architecture):
            _check_name(name)
        if self.identity.node in self.neighbors or len({*self.neighbors}) < len(self.neighbors):
            raise _wrong("distinct neighbors other than the node itself", f"{self.neighbors}")
        if min(self.iterations, self.exchange_every) < 1:
            counts = f"iterations={self.iterations}, exchange_every={self.exchange_every}"
            raise _wrong("`iterations` and `exchange_every` of at least 1", counts)

    @property
    def rounds(self) -> int:
        """The total number of rounds. The last round may be shorter than the others."""
        return -(-self.iterations // self.exchange_every)


PushGuard = Literal["off", "names", "drops"]
"""What a node that pushes does about a sender that is out of line. A published algorithm only
`names` it, and merges as ever."""

Adjacency = Mapping[str, tuple[str, ...]]
"""The neighbors of every node."""

_PartnerOf = Callable[[str, int, int], str | None]
"""Returns a node's partner, if it has one, in a round and for the index of a bundle of networks."""

_EndsOf = Callable[[Mapping[str, Collection[str]] | None, str, int], Sequence[tuple[str, str]]]
"""Returns a node's sender and receiver for each bundle, on an overlay and in a round."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OwnSettings:
    """The settings of a user-defined gossip algorithm."""

    overlay: Adjacency
    """The overlay at the start of the run."""
    draws: bool
    """Whether it chooses the receivers, instead of `PeerSettings.draw`."""
    mixes: bool
    """Whether the algorithm has its own mixing function."""
    sends: bool = False
    """Whether it chooses what is sent."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerSettings(NodeSettings):
    """The protocol settings of a node in a gossip run, which has no coordinator."""

    bundles: tuple[Nets, ...]
    """The networks that are sent together, each bundle to its own random receivers. Without
    bundles there is no exchange. An empty bundle stands for generated images.
    """
    net_bytes: Mapping[Net, int]
    """Size of each network as it is exchanged."""
    draw: Callable[[Sequence[str]], Sequence[str]]
    """Chooses receivers among the ready peers (sorted, never empty)."""
    draw_apart: Callable[[Sequence[str], Sequence[str]], Sequence[str]] | None = None
    """Chooses receivers like `draw`, but also gets the peers that receive the other bundle in this
    round. If `None`, the bundles' receivers are drawn independently.
    """
    exchange: Literal["push", "mass", "pair", "swap", "images"] = "push"
    """The exchange strategy during training; a key of the table in `gossip.peer`."""
    pairing: Callable[[Mapping[str, Collection[str]] | None], _PartnerOf] | None = None
    """If set, nodes meet in pairs instead of pushing. It returns the partners on the current
    overlay, or for `None` on the first one."""
    permutation: _EndsOf | None = None
    """If set, nodes follow a permutation instead of pushing."""
    swap: SwapSettings | None = None
    own: OwnSettings | None = None
    """A user's draw or mixer, each of which replaces only its own part of the exchange."""
    images_bytes: int = 0
    """Size of the images that are sent at an exchange, if any are."""
    rounds_alone: int = 0
    """The first round in which images are sent."""
    weighting: Weighting | None = None
    """The rule that weights received networks; `None` weights them like the node's own."""
    is_scored: Callable[[int], bool] = lambda finished_rounds: False
    """Returns whether to score after this many rounds. The final model is always scored."""
    patience: int = 0
    """Training ends after this many scores in a row without a new lowest FID; 0 disables this."""
    last_step: LastStepSettings | None = None
    """The merge after training, which also uses `draw`; `None` if there is none."""
    encode: Callable[[str, Nets], bytes] = lambda peer, nets: b""
    """Returns the node's networks as encoded for one peer. Empty bytes mean that every peer gets
    the complete networks.
    """
    encoded_max: int = 0
    """The maximum size in bytes of the result of `encode`, or of a user's message."""
    is_site: bool = False
    """Whether the node is a site whose neighbors hold data that it lacks. A site that starts late
    fetches its neighbors' networks, and it does not resume without its neighbors.
    """
    is_paced: bool = False
    """Whether the node adapts to slow links. A link then gets no push during its last transfer, and
    timed rounds grow for a mature generator, so that transfers take little of the time.
    """
    round_max: int = 0
    """The iterations up to which a paired node's rounds grow to suit its links, or 0."""
    inherits: bool = False
    """Whether a node of a new run may take the result of a finished one."""
    is_fresh: bool = False
    """Whether the user has begun a run with this start."""
    trusts_time: bool = True
    """Whether the node believes a neighbor that says how much of the time limit has passed."""
    slow_transfer_s: float | None = None
    """The node uses `encode` only for some rounds after a transfer has been unanswered for this
    long. With `None` it always does, and with infinity never.
    """
    is_couple: bool = False
    """Whether the run has two nodes, so that neither can be behind the work of a group."""
    is_guarded: bool = False
    """Whether pairs merge through the guard, and a partner that stays out of line is left out."""
    push_guard: PushGuard = "off"
    earlier_iterations: float = 0
    """The iterations that the generator had made before this run."""

    def __post_init__(self) -> None:
        NodeSettings.__post_init__(self)
        bundles = set(self.bundles)
        if self.last_step:
            bundles.update(self.last_step.bundles)
        for bundle in bundles:
            total = self.bytes_of(bundle)
            if not 0 < total <= MAX_VECTOR_BYTES or total % NET_WORD_BYTES:
                raise _wrong(
                    "a transfer size that is a positive multiple of 4 bytes, up to 2 GiB",
                    f"{total} bytes for {bundle}",
                )
        is_whole = self.exchange in ("push", "images") and not (
            self.weighting and self.weighting.travels
        )
        if not is_whole and len(self.bundles) != 1:
            raise _wrong(
                "exactly one bundle of networks for this exchange strategy", f"{self.bundles}"
            )

    def targets(self, ready: Sequence[str], taken: Sequence[str] = ()) -> Sequence[str]:
        """Randomly chooses the peers to send weights to, among the connected peers in `ready`.

        `taken` lists the peers that already get the node's other network in this round.
        """
        return self.draw(ready) if self.draw_apart is None else self.draw_apart(ready, taken)

    @property
    def has_last_mean(self) -> bool:
        """Whether the last step is the exact mean that paired nodes take, and has no rounds."""
        step = self.last_step
        return bool(step and step.name == "average" and (self.pairing or step.is_exact))

    @property
    def fetches_if_late(self) -> bool:
        """Whether an untrained node starts from the networks of a neighbor that has trained."""
        return self.is_site or self.pairing is not None

    @property
    def gift_nets(self) -> Nets:
        """The networks whose weights a joining node gets. Networks that nodes keep private are left
        out."""
        may_keep_local = len(self.bundles) == 1 or bool(self.own and self.own.draws)
        return self.bundles[0] if self.exchange == "push" and may_keep_local else NETS

    def bundles_for(self, purpose: Purpose) -> tuple[Nets, ...]:
        """Returns the combinations of networks that a peer may send for this `purpose`.

        The result is empty if the run does not use transfers with that purpose.
        """
        if purpose == "sums":
            return ((),) if self.common is not None else ()
        if purpose == "gift":
            is_new = self.around is not None and self.around.is_new
            return (self.gift_nets,) if is_new or self.fetches_if_late else ()
        if purpose == "result":
            return (("G",),) if self.last_step else ()
        if purpose == "swap":
            return (self.swap.nets,) if self.swap is not None else ()
        step = self.last_step
        if any(purpose in purposes for purposes in PURPOSES.values()):
            return self.bundles if purpose in PURPOSES[self.exchange] else ()
        if step and self.has_last_mean:
            return step.bundles if purpose in ("average", "adopt") else ()
        averages = step is not None and step.voter is None
        return step.bundles if step and averages == (purpose == "average") else ()

    def bytes_of(self, nets: Nets) -> int:
        """Returns the size in bytes of the encoded `nets`, or of the sent images if `nets` is
        empty."""
        return sum(self.net_bytes[net] for net in nets) if nets else self.images_bytes

    def admit(self, link: Link, chunk: Chunk) -> int:
        """Checks the header of data arriving from a peer, and returns the size that
        it must have."""
        purpose, common = chunk.purpose, self.common
        bundles = self.bundles_for(purpose)
        size = self.bytes_of(chunk.nets) if chunk.nets in bundles else 0
        if self.last_step and size and purpose == "result":
            size = self.last_step.result_bytes
        if self.encoded_max and purpose == "mix":
            size = min(chunk.total_bytes, self.encoded_max)
        expected = Expected(
            purpose,
            bundles,
            common.bytes if common and purpose == "sums" else size,
            origins=self._origins(link, chunk),
            has_weight=self.is_weighted(purpose),
            is_answer=None if purpose == "swap" else purpose == "answer",
        )
        return check_header(link.peer, chunk, expected)

    def _origins(self, link: Link, chunk: Chunk) -> Collection[str]:
        match chunk.purpose:
            case "judge":
                return (link.peer,)
            case "adopt" if not self.has_last_mean:
                return self.last_step.around if self.last_step else ()
            case "adopt" | "swap":  # any origin: no node knows all newcomers and all boots
                return {chunk.origin} - {""}
        return ("",)

    def is_weighted(self, purpose: Purpose) -> bool:
        """Returns whether networks sent for this `purpose` come with a mixing weight, as in
        push-sum."""
        if self.pairing is not None:
            return purpose in ("mix", "average")
        if purpose == "average":
            return self.has_last_mean
        rule = self.weighting
        return rule is not None and rule.travels and purpose in PURPOSES["push"] | PURPOSES["mass"]


@lru_cache(maxsize=4096)  # the nodes of a simulation share their neighbors' names
def _check_name(name: str) -> None:
    try:
        msgspec.convert(name, Name)
    except msgspec.ValidationError as error:
        raise _wrong("an id of 1 to 128 printable characters", f"`{name!r}`: {error}") from None


def _wrong(expected: str, got: str) -> LocalProtocolError:
    return LocalProtocolError(expected=expected, got=got, at="settings of the peer machine")
