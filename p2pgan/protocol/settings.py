"""What a machine is told at its birth."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from types import MappingProxyType
from typing import Final, Literal, Protocol

import msgspec

from p2pgan.errors import LocalProtocolError
from p2pgan.protocol.frames import Arrival, Digest, new_digest
from p2pgan.protocol.links.links import Identity, Link
from p2pgan.protocol.messages import (
    MAX_VECTOR_BYTES,
    NET_WORD_BYTES,
    Chunk,
    Member,
    Name,
    Nets,
    Purpose,
)
from p2pgan.protocol.vectors.gate import Expected, check_header
from p2pgan.types import NETS, Net

# --------------------------------------------------------------------------------------------------
# How fast members find out who is there, against how much they say to do so.


@dataclass(frozen=True, slots=True, kw_only=True)
class Timing:
    """Times of probes, suspicion and rumors."""

    probe_s: float
    """Between two probes that a node sends; more: fewer messages, later detection."""
    timeout_s: float
    """That an answer may take, at least; more: fewer suspicions, later detection."""
    helpers: int = 3
    """Members that are asked to probe who has not answered; more: fewer suspicions, more messages.
    """
    suspicion: float
    """A suspect has at least `suspicion * max(1, log10(members)) * probe_s` to refute; more: fewer
    false deaths, later detection."""
    rumor_s: float
    """Between two messages with news alone; more: fewer messages, later news."""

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


# --------------------------------------------------------------------------------------------------
# What the membership of a machine is told at its birth.


@dataclass(frozen=True, slots=True, kw_only=True)
class MembershipSettings:
    """Who is known, and by which times and draws others are watched."""

    members: tuple[Member, ...]
    """As known at the start, ourselves included (incarnation, since and address are then ours)."""
    timing: Timing
    order: Callable[[Sequence[str]], Sequence[str]]
    """A permutation, drawn from the seed."""
    admits: bool = True
    """Whether members with `since` above 0 that nobody knows may come."""
    knows: Callable[[str], bool] = lambda node: True
    """Whether somebody of that id, whom no member has met, may be one. Where nodes have keys, that
    is whose key is known: else any member could make up others, and be all around a node."""


# --------------------------------------------------------------------------------------------------
# The overlay as a machine sees it: computed by whoever knows graphs, and handed in.


@dataclass(frozen=True, slots=True, kw_only=True)
class View:
    """The overlay as it is now."""

    neighbors: Mapping[str, Collection[str]]
    """Of every member that is there."""
    edges: int
    spectral_gap: float | None = None
    """`None`: too many members to compute it in passing."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Around:
    """What a machine is told of the others."""

    membership: MembershipSettings
    overlay_of: Callable[[Sequence[Member]], View]
    """The overlay of these members, those that are gone among them."""
    charter: Callable[[Sequence[Member]], bytes] = lambda members: b""
    """What is told of the run to whoever asks (`protocol.charter`); empty: nobody is told."""
    is_new: bool = False
    """Whether we have just come to a run that is under way, and have nothing to go on from."""
    anchors: tuple[str, ...] = ()
    """Members that we keep calling, also while they are gone or no neighbors: a node behind a
    firewall is reached through its own calls alone."""


MAX_CLOCK_JUMP: Final = 2**32
"""How far a message may push our clock. A node makes a few records and messages a second, so an
honest peer is never that far ahead unless a hostile one has pushed it, who would need 2^30 messages
to use a clock up."""


class Weighting(Protocol):
    """How much networks count in a weighted mean; `p2pgan.mixing.weights` has the rules."""

    @property
    def own(self) -> float:
        """Weight of our own networks."""

    @property
    def travels(self) -> bool:
        """Whether vectors carry weights."""

    def may_give(self, receivers: int) -> bool:
        """Whether our own weight is enough to give a part of it to so many."""

    def give(self, receivers: int) -> float:
        """Parts with some of our own weight; what each of so many vectors carries."""

    def of(self, carried: float, staleness_rounds: int) -> float:
        """Weight of an arrival that carries so much, made so many of our rounds ago."""

    def take(self, weight: float) -> None:
        """Arrivals of that weight in all were merged."""

    def recall(self, own: float) -> None:
        """Goes on with the own weight that an earlier start of the node had."""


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
        """Takes note of somebody's votes."""

    def may_judge(self, origin: str) -> bool:
        """Whether a vote for a candidate is due."""

    def judged(self, origin: str, score: float) -> float:
        """Writes the own vote; the score as it counts."""

    def is_better(self, origin: str) -> bool:
        """Whether a pair that came is better than the best at hand."""

    def keep(self, origin: str) -> None:
        """Takes a pair that came."""


Inspection = Callable[[Arrival, int], str]
"""Looks at the numbers of a vector that came whole, in a round of ours: the reason of
`traffic.FAULTS` that it is refused for; empty: it is not. `p2pgan.node.receiving` makes one."""


class Masks(Protocol):
    """Makes the masks of a common sum, as `p2pgan.mixing.common_sum.Masks` does. A roster has names
    and public keys."""

    @property
    def public(self) -> bytes:
        """Our public key."""

    def accepts(self, public: bytes) -> bool:
        """Whether masks can be made with the owner of a key."""

    def mask(self, words: bytes, roster: Mapping[str, bytes]) -> bytes:
        """Our words under all masks of a roster."""

    def key(self, roster: Mapping[str, bytes], boot: str = "") -> bytes:
        """That of our own mask; to be told for one roster only. With a boot, as that life of ours
        would have told it."""

    def total(self, masked: Sequence[tuple[bytes, bytes]]) -> bytes:
        """The sum of masked words, with the keys of their own masks."""

    def learn(self, total: bytes) -> bytes:
        """A sum that somebody else has found, as it is. It goes into checkpoints, so that whoever
        writes down what a machine is told has to know it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SumSettings:
    """What a peer machine has to know of the common sum of statistics."""

    masks: Masks
    bytes: int
    """Size of a node's sums, and of those of all."""
    most: int
    """Nodes whose sums are kept at a time."""
    gives: bool = True
    """Whether we have enough images to add ours; else we only learn the sum."""
    wait_s: float = 2.0
    """How long nobody must have come or gone before it is made."""
    ways: int = 2
    """Fewest neighbors through which a node that gives must hear of the others."""
    is_hub: bool = False
    """Whether all others hear of each other through us alone, and of who is gone as well."""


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
    """What a peer machine has to know of the last step."""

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
    """Whom to ask for a vote, one a round, among the peers that are ready."""
    wait_s: float = 60.0
    """Longest wait for the others before it begins."""
    round_s: float = 0.5
    """Time between two rounds."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SwapSettings:
    """What a peer machine has to know of networks that change places."""

    nets: Nets
    """Those that do; in no group."""
    every: int
    """Rounds between two swaps."""
    average_every: int
    """Rounds between two exchanges of all other networks."""
    wait_s: float
    """Longest wait for a partner; who cannot be reached for so long counts as dead."""
    order: Callable[[Sequence[str], Sequence[str]], Sequence[str]]
    """Puts neighbors that could be swapped with in order, by where our network has been; the one
    that it should go to comes first."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeSettings:
    """What every machine is told at its birth."""

    identity: Identity
    neighbors: tuple[str, ...]
    iterations: int
    """To make in all."""
    exchange_every: int
    """Iterations of a round."""
    wait_s: float = 30.0
    """Longest wait for all neighbors at the start."""
    drain_s: float = 5.0
    """Longest wait for the peers before we close."""
    is_again: bool = False
    """Whether the node was started before: whoever holds its id may be what it was then."""
    around: Around | None = None
    """How members know of each other; `None`: nobody comes, and who goes is missed by its neighbors
    alone."""
    checkpoint_every: int = 0
    """Rounds between two checkpoints; 0: rounds do not count."""
    checkpoint_s: float = 0.0
    """Seconds between two, at the end of a round; 0: time does not count."""
    state: bytes = b""
    """`Save.state` of the checkpoint that it goes on from; empty: it begins."""
    is_plain: bool = True
    """Whether all vectors are float32 numbers, of which the shell sees whether they are finite;
    else `inspect` has to."""
    inspect: Inspection = lambda arrival, round: ""
    new_digest: Callable[[], Digest] = new_digest
    """What computes the digests of vectors that come."""
    common: SumSettings | None = None
    """How statistics of everybody's test images are added up; `None`: they are not."""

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
    """What a peer is told of a user's algorithm."""

    overlay: Adjacency
    """As the run began."""
    draw: Callable[[int, Nets, Sequence[str], Adjacency], Sequence[str]] | None
    """Targets by round, networks, ready peers and overlay; `None`: those of `Settings.draw`."""
    mixes: bool
    """Whether it has a mixer."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings(NodeSettings):
    """What a peer machine is told at its birth."""

    groups: tuple[Nets, ...]
    """Networks that travel together; each group draws its own targets. Empty: no exchange. A group
    of none is of generated images."""
    net_bytes: Mapping[Net, int]
    """Size of each network as it is exchanged."""
    draw: Callable[[Sequence[str]], Sequence[str]]
    """Whom to send to, among the peers that are ready (sorted, never empty)."""
    draw_apart: Callable[[Sequence[str], Sequence[str]], Sequence[str]] | None = None
    """As `draw`, told also which peers get the other group in this round; `None`: groups are drawn
    for independently."""
    exchange: Literal["push", "mass", "pair", "swap", "images"] = "push"
    """How networks are exchanged during the training: what is sent may get lost; it carries a mass
    that may not; two peers move towards each other; or some change places. Or images are sent in
    their place."""
    swap: SwapSettings | None = None
    """What `swap` has to know."""
    own: OwnSettings | None = None
    """A user's algorithm, which is a kind of `push`."""
    images_bytes: int = 0
    """Size of the images that are sent at an exchange, if any are."""
    rounds_alone: int = 0
    """After so many rounds images are first sent."""
    weighting: Weighting | None = None
    """How much arrivals count; `None`: as much as our own networks."""
    is_scored: Callable[[int], bool] = lambda finished_rounds: False
    """Whether scores are due after so many rounds; at the end they always are."""
    patience: int = 0
    """Scores in a row without a new lowest FID that end the training; 0: none do."""
    last_step: LastStepSettings | None = None
    """What is done after the training, with the same draw; `None`: nothing."""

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
        """Whom to send a group to; `taken` get the other group in this round."""
        return self.draw(ready) if self.draw_apart is None else self.draw_apart(ready, taken)

    def groups_for(self, purpose: Purpose) -> tuple[Nets, ...]:
        """Networks that a vector may carry for that purpose; empty: there are no such vectors."""
        if purpose == "sums":
            return ((),) if self.common is not None else ()
        if purpose == "gift":
            return (NETS,) if self.around is not None and self.around.is_new else ()
        if purpose == "swap":
            return (self.swap.nets,) if self.swap is not None else ()
        step = self.last_step
        if purpose in frozenset().union(*PURPOSES.values()):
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
