"""The settings of all machines and of peers, and the interfaces of the rules handed to them."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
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
    """The probe interval; more: fewer messages, later detection."""
    timeout_s: float
    """The shortest wait for an answer; more: fewer suspicions, later detection."""
    helpers: int = 3
    """Indirect probes after a missed answer; more: fewer suspicions, more messages."""
    suspicion: float
    """A suspect has at least `suspicion * max(1, log10(members)) * probe_s` to refute; more: fewer
    false deaths, later detection."""
    rumor_s: float
    """The interval of `Rumors` messages; more: fewer messages, later news."""

    def __post_init__(self) -> None:
        times = (self.probe_s, self.timeout_s, self.suspicion, self.rumor_s)
        if min(times) <= 0 or self.helpers < 0:
            raise LocalProtocolError(
                expected="times above 0 and no fewer than 0 helpers",
                got=f"{times} and {self.helpers} helpers",
                at="timing of the membership",
            )


PRESETS: Final[Mapping[str, Timing]] = MappingProxyType(
    {
        "local": Timing(probe_s=1.0, timeout_s=0.5, suspicion=3.0, rumor_s=0.1),
        "lan": Timing(probe_s=1.0, timeout_s=0.5, suspicion=4.0, rumor_s=0.2),
        "wan": Timing(probe_s=5.0, timeout_s=3.0, suspicion=6.0, rumor_s=0.5),
    }
)
"""As memberlist has them (`config.go`: `DefaultLocalConfig`, `DefaultLANConfig`,
`DefaultWANConfig`). `local` gives an answer 0.5 s and asks 3 helpers, where memberlist has 0.2 s
and 1: trainers of one machine share its processors."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MembershipSettings:
    """The initial members, and how they are watched."""

    members: tuple[Member, ...]
    """The initial table or the initial views, with our own row."""
    timing: Timing
    order: Callable[[Sequence[str]], Sequence[str]]
    """A permutation, drawn from the seed."""
    admits: bool = True
    """Whether unknown nodes may join."""
    knows: Callable[[str], bool] = lambda node: True
    """Whether a new id may join. With keys, its key must be known; otherwise one member could
    surround a node with invented ones."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ViewSettings:
    """The settings of partial views."""

    active: int
    """Most neighbors."""
    passive: int
    """Most members known besides."""
    joins: bool = False
    """Whether our first neighbor is a contact that does not know us."""
    is_valid: Callable[[Contact], bool] = lambda contact: bool(contact.address)
    """Whether the shell can use a member's id and address."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OverlayView:
    """The overlay of the live members, computed by the shell."""

    neighbors: Mapping[str, Collection[str]]
    edges: int
    spectral_gap: float | None = None
    """`None`: too many members to compute it in passing."""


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
    """Members that we keep calling, also while they are gone or no neighbors: a node behind a
    firewall is reached through its own calls alone."""


MAX_CLOCK_JUMP: Final = 2**32
"""How far one message may advance our clock. Honest clocks tick a few times a second, and an
attacker needs 2^30 messages to exhaust one."""


class Weighting(Protocol):
    """How much networks count in a weighted mean; `p2pgan.mixing.weights` has the rules."""

    @property
    def own(self) -> float:
        """Weight of our own networks."""

    @property
    def travels(self) -> bool:
        """Whether vectors carry weights."""

    def may_give(self, receivers: int) -> bool:
        """Whether our weight is large enough to split among that many receivers."""

    def give(self, receivers: int) -> float:
        """Splits off weight for the receivers. Returns the weight of each vector."""

    def of(self, carried: float, staleness_rounds: int) -> float:
        """The weight of an arrival, from the weight that it carries and its age."""

    def take(self, weight: float) -> None:
        """Adds the total weight of merged arrivals."""

    def recall(self, own: float) -> None:
        """Restores our weight from a checkpoint."""


class Voter(Protocol):
    """The rule by which nodes agree on a pair; `p2pgan.mixing.last_step.Voter` is it."""

    @property
    def choice(self) -> str:
        """Origin of the best pair at hand."""

    def merit(self, origin: str) -> tuple[float, str, int]:
        """How good a candidate is: its score by all votes, its origin, the number of votes."""

    def votes(self) -> Sequence[tuple[str, str, float]]:
        """Origin, judge and score of all votes known."""

    def hear(self, votes: Iterable[tuple[str, str, float]]) -> None:
        """Adds the votes that a peer has sent."""

    def may_judge(self, origin: str) -> bool:
        """Whether a vote for a candidate is due."""

    def judged(self, origin: str, score: float) -> float:
        """Casts our vote. Returns the score as it is counted."""

    def is_better(self, origin: str) -> bool:
        """Whether a pair that came is better than the best at hand."""

    def keep(self, origin: str) -> None:
        """Takes a pair that came."""


Inspection = Callable[[Arrival, int], str]
"""Checks the numbers of a complete vector in a round of ours. Returns a reason of `gate.FAULTS`, or
an empty string. The shell supplies it."""


class Masks(Protocol):
    """Makes the masks of a common sum, as `p2pgan.mixing.common_sum.Masks` does. A roster has names
    and public keys."""

    @property
    def public(self) -> bytes:
        """Our public key."""

    def accepts(self, public: bytes, node: str = "") -> bool:
        """Whether masks can be made with a node that has announced this key."""

    def mask(self, words: bytes, roster: Mapping[str, bytes]) -> bytes:
        """Our words under all masks of a roster."""

    def key(self, roster: Mapping[str, bytes], boot: str = "") -> bytes:
        """The key of our self-mask, or that of an earlier `boot`. Reveal it for one roster only."""

    def total(self, masked: Sequence[tuple[bytes, bytes]]) -> bytes:
        """The sum of masked words, with the keys of their own masks."""

    def learn(self, total: bytes) -> bytes:
        """Returns a peer's total unchanged, so that a tape can record it: it enters checkpoints."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SumSettings:
    """The settings of the common sum of statistics."""

    masks: Masks
    bytes: int
    """Size of a node's sums, and of those of all."""
    most: int
    """Nodes whose sums are kept at a time."""
    gives: bool = True
    """Whether we have enough images to add ours; else we only learn the sum."""
    wait_s: float = 2.0
    """How long the roster must be stable before sums are masked."""
    ways: int = 2
    """Fewest neighbors through which a node that gives must hear of the others."""
    is_hub: bool = False
    """Whether we are the coordinator, which relays all rows and reports lost nodes."""


PURPOSES: Final[Mapping[str, frozenset[Purpose]]] = {
    "push": frozenset({"mix"}),
    "mass": frozenset({"mass"}),
    "pair": frozenset({"pair", "answer"}),
    "swap": frozenset({"mix"}),
    "images": frozenset({"images"}),
}
"""What vectors are for during the training, by how they are exchanged."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LastStepSettings:
    """The settings of the step after training."""

    name: Literal["agree", "average"]
    groups: tuple[Nets, ...]
    """Networks that travel together in it."""
    around: Mapping[str, frozenset[str]]
    """The overlay: the neighbors of every node of the run, this one included."""
    rounds: int
    voter: Voter | None = None
    """The rule that all agree by; `None`: they average."""
    stage: Callable[[int], str] = lambda round_: "spreading"
    """What a round is for, from 1: `judging`, `counting` or `spreading`."""
    judges: Callable[[Sequence[str]], Sequence[str]] = lambda ready: ()
    """Chooses among the ready peers those to ask for a vote, one per round."""
    wait_s: float = 60.0
    """Longest wait for the others before it begins."""
    round_s: float = 0.5
    """Time between two rounds."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SwapSettings:
    """The settings of swaps."""

    nets: Nets
    """The swapped networks, which belong to no group."""
    every: int
    """Rounds between two swaps."""
    average_every: int
    """Rounds between two exchanges of all other networks."""
    wait_s: float
    """Longest wait for a partner; one that is unreachable for so long counts as dead."""
    order: Callable[[Sequence[str], Sequence[str]], Sequence[str]]
    """Ranks possible partners, best first, given the trail of our network."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeSettings:
    """The settings of every role."""

    identity: Identity
    neighbors: tuple[str, ...]
    iterations: int
    exchange_every: int
    """Iterations of a round."""
    wait_s: float = 30.0
    """Longest wait for all neighbors at the start."""
    drain_s: float = 5.0
    """Longest wait for the peers before we close."""
    is_again: bool = False
    """Whether this is a restart, so that peers may still know our previous boot."""
    around: OverlaySettings | None = None
    """`None`: no membership. Then no node joins, and only neighbors notice a loss."""
    checkpoint_every: int = 0
    """Rounds between two checkpoints; 0: rounds do not count."""
    checkpoint_s: float = 0.0
    """Seconds between two, at the end of a round; 0: time does not count."""
    state: bytes = b""
    """`Save.state` of the checkpoint to resume from, or empty."""
    is_plain: bool = True
    """Whether vectors are plain float32, so that `Received.finite` is valid. Otherwise `inspect`
    checks finiteness."""
    inspect: Inspection = lambda arrival, round: ""
    new_digest: Callable[[], Digest] = new_digest
    common: SumSettings | None = None
    """`None`: statistics of test images are not shared."""

    def __post_init__(self) -> None:
        names = (self.identity.node, self.identity.run, self.identity.boot, *self.neighbors)
        for name in (*names, self.identity.architecture):
            _check_name(name)
        if self.identity.node in self.neighbors or len({*self.neighbors}) < len(self.neighbors):
            raise _wrong("distinct neighbors other than the node itself", f"{self.neighbors}")
        if min(self.iterations, self.exchange_every) < 1:
            raise _wrong("at least one iteration and round", f"{self.iterations} iterations")

    @property
    def rounds(self) -> int:
        """Rounds in all; the last may be shorter."""
        return -(-self.iterations // self.exchange_every)


Adjacency = Mapping[str, tuple[str, ...]]
"""The neighbors of every node."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OwnSettings:
    """The settings of a user's algorithm."""

    overlay: Adjacency
    """The overlay at the start of the run."""
    draw: Callable[[int, Nets, Sequence[str], Adjacency], Sequence[str]] | None
    """Targets by round, networks, ready peers and overlay; `None`: those of `PeerSettings.draw`."""
    mixes: bool
    """Whether it has a mixer."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerSettings(NodeSettings):
    """The settings of a peer."""

    groups: tuple[Nets, ...]
    """Networks that travel together; each group draws its own targets. Empty: no exchange. A group
    of none is of generated images."""
    net_bytes: Mapping[Net, int]
    """Size of each network as it is exchanged."""
    draw: Callable[[Sequence[str]], Sequence[str]]
    """Chooses receivers among the ready peers (sorted, never empty)."""
    draw_apart: Callable[[Sequence[str], Sequence[str]], Sequence[str]] | None = None
    """As `draw`, told also which peers get the other group in this round; `None`: groups are drawn
    for independently."""
    exchange: Literal["push", "mass", "pair", "swap", "images"] = "push"
    """The exchange strategy during training; a key of the table in `gossip.peer`."""
    swap: SwapSettings | None = None
    own: OwnSettings | None = None
    """A user's algorithm, which is a kind of `push`."""
    images_bytes: int = 0
    """Size of the images that are sent at an exchange, if any are."""
    rounds_alone: int = 0
    """The first round in which images are sent."""
    weighting: Weighting | None = None
    """How much arrivals count; `None`: as much as our own networks."""
    is_scored: Callable[[int], bool] = lambda finished_rounds: False
    """Whether scores are due after so many rounds; at the end they always are."""
    patience: int = 0
    """Scores in a row without a new lowest FID that end the training; 0: none do."""
    last_step: LastStepSettings | None = None
    """What is done after the training, with the same draw; `None`: nothing."""
    encode: Callable[[str, Nets], bytes] = lambda peer, nets: b""
    """What one peer gets of our networks to mix; empty: all get them whole."""
    encoded_max: int = 0
    """The most bytes that `encode` makes."""
    is_site: bool = False
    """Whether its neighbors have images that it lacks. If it is late, it then fetches their
    networks, and it does not resume without them."""

    def __post_init__(self) -> None:
        NodeSettings.__post_init__(self)
        for group in {*self.groups, *(self.last_step.groups if self.last_step else ())}:
            total = self.bytes_of(group)
            if not 0 < total <= MAX_VECTOR_BYTES or total % NET_WORD_BYTES:
                raise _wrong("a vector of whole words", f"{total} bytes for {group}")
        is_whole = self.exchange in ("push", "images") and not (
            self.weighting and self.weighting.travels
        )
        if not is_whole and len(self.groups) != 1:
            raise _wrong("one group of networks, for one weight or pair", f"{self.groups}")

    def targets(self, ready: Sequence[str], taken: Sequence[str] = ()) -> Sequence[str]:
        """The receivers of a group; `taken` get the other group in this round."""
        return self.draw(ready) if self.draw_apart is None else self.draw_apart(ready, taken)

    @property
    def gift_nets(self) -> Nets:
        """The networks that a newcomer gets: none that its neighbors keep to themselves."""
        return self.groups[0] if self.exchange == "push" and len(self.groups) == 1 else NETS

    def groups_for(self, purpose: Purpose) -> tuple[Nets, ...]:
        """Networks that a vector may carry for that purpose; empty: there are no such vectors."""
        if purpose == "sums":
            return ((),) if self.common is not None else ()
        if purpose == "gift":
            is_new = self.around is not None and self.around.is_new
            return (self.gift_nets,) if is_new or self.is_site else ()
        if purpose == "swap":
            return (self.swap.nets,) if self.swap is not None else ()
        step = self.last_step
        if any(purpose in purposes for purposes in PURPOSES.values()):
            return self.groups if purpose in PURPOSES[self.exchange] else ()
        averages = step is not None and step.voter is None
        return step.groups if step and averages == (purpose == "average") else ()

    def bytes_of(self, nets: Nets) -> int:
        """Size of a vector that carries these networks, or none but images."""
        return sum(self.net_bytes[net] for net in nets) if nets else self.images_bytes

    def admit(self, link: Link, chunk: Chunk) -> int:
        """Checks a header against what a peer expects. Returns the size of the vector."""
        purpose, common = chunk.purpose, self.common
        groups = self.groups_for(purpose)
        size = self.bytes_of(chunk.nets) if chunk.nets in groups else 0
        if self.encoded_max and purpose == "mix":
            size = min(chunk.total_bytes, self.encoded_max)
        expected = Expected(
            purpose,
            groups,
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
            case "adopt":
                return self.last_step.around if self.last_step else ()
            case "swap":  # any origin: no node knows all boots of all nodes
                return {chunk.origin} - {""}
        return ("",)

    def is_weighted(self, purpose: Purpose) -> bool:
        """Whether vectors for that purpose carry a weight."""
        rule = self.weighting
        return rule is not None and rule.travels and purpose in PURPOSES["push"] | PURPOSES["mass"]


def _check_name(name: str) -> None:
    try:
        msgspec.convert(name, Name)
    except msgspec.ValidationError as error:
        raise _wrong("an id that peers accept", f"`{name!r}`: {error}") from None


def _wrong(expected: str, got: str) -> LocalProtocolError:
    return LocalProtocolError(expected=expected, got=got, at="settings of the peer machine")
