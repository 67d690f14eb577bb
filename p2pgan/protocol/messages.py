"""The messages that peers exchange: a closed union of small typed structs.

A message is only ever decoded into this union, so that no type name on the wire picks a class, and
nested garbage costs nothing. Unknown fields are ignored, so that the `Hello` of another protocol
can be read and refused. Every text and number has a bound, each bound a name and a reason.

    dealer (we called them)                     router (they called us)
    Hello, Chunk, Trained, Waits,
    Votes, Holding, Assign, Move,
    Expect, Release, Done, Elapsed,
    Fetch, Readiness, Offer,
    Standing, Branch, Inquire,
    Telling, Leave, LeaveAck           ->
                                       <-       Welcome, Refuse, Credit, VectorAck, Invitation,
                                                Begun, Leave, LeaveAck
    AskStart, StartPart,
    Ping, Pong, Ask, Rumors, Summing,
    Join, ForwardJoin, Neighbor,
    NeighborReply, Disconnect,
    Shuffle, ShuffleReply             <-->      (either way)
"""

from typing import Annotated, Final, Literal, get_args

import msgspec
from msgspec import UNSET, UnsetType

from p2pgan.record.schema import Account, CheckOutcome, MissingReason
from p2pgan.types import MOST_WEIGHT, Net

PROTOCOL_VERSION: Final = 9
"""Increase this with every change of a message or of its meaning. Nodes must agree on it."""

MAX_NAME_CHARS: Final = 128
"""The longest id of a node, run or boot. A host name with a port fits."""

MAX_EXCHANGE_CHARS: Final = MAX_NAME_CHARS + 64
"""The longest exchange id: a node id, 8 characters of its boot id, 19 digits and two dots."""

MAX_TEXT_CHARS: Final = 500
"""The longest explanation for users: a line or two in a terminal."""

MAX_VECTOR_BYTES: Final = 2**31
"""500 million float32 values. The gate's limit is the exact size of the receiver's layout."""

MAX_CHUNK_BYTES: Final = 524_288
"""The maximum of `daemon.chunk_bytes`. With its header, a chunk stays below the 1 MiB limit."""

DIGEST_BYTES: Final = 16
"""The size of an XXH3-128 digest."""

MAX_NETS: Final = 2
"""A vector carries G, D or both."""

MAX_COUNT: Final = 2**62
"""The limit for rounds, clocks and sizes. It fits a signed 64-bit integer with room to add."""

MAX_SCORE: Final = 1e9
"""The score of diverged networks."""

MAX_SECONDS: Final = 1e9
"""The longest duration, about thirty years."""

MAX_LISTED: Final = 256
"""The most names or votes in one message. Longer lists are split over several messages."""

MAX_ADDRESS_CHARS: Final = 256
"""The longest address: `tcp://`, a port, and a host name of nearly the DNS limit of 253."""

MAX_RUMORS: Final = 8
"""Rows per message; fewer are sent if their texts would overflow a header."""

MAX_DOUBTERS: Final = 3
"""The most suspecting nodes that a member row lists: the first, and two confirmations."""

MAX_CONTACTS: Final = 8
"""The most members in a shuffle or its reply. This many fit into a header at any length."""

MAX_WALK: Final = 6
"""Steps of a random walk over active views: HyParView's ARWL for 10,000 nodes."""

MAX_TRAIL: Final = 64
"""The most visited nodes listed for a swapped network. This exceeds nearly any node degree and
takes under 400 bytes.
"""

MAX_INVITATION_BYTES: Final = 6_000
"""The size of one part of a charter (the run's description for newcomers); it fits a header."""

MAX_LOG_BYTES: Final = 6_000
"""The size of one compressed part of a log, chosen so that the message fits into a header."""

MAX_OUTLINE_BYTES: Final = 2_000
"""The size limit of `Hello.outline`: hashes of a thousand steps and tensors fit into a header."""

TABLE_DIGEST_BYTES: Final = 8
"""Enough to detect that two member tables differ; not cryptographic."""

PUBLIC_KEY_BYTES: Final = 32
"""An X25519 key."""

MASK_KEY_BYTES: Final = 16
"""An AES-128 key."""

NET_WORD_BYTES: Final = 4
"""The size of a float32. Chunks never split a value."""

# `\Z`, not `$`, which would let a trailing newline through.
_PRINTABLE: Final = r"\A[^\x00-\x1f\x7f-\x9f\u2028\u2029\u202a-\u202e\u2066-\u2069]*\Z"
"""Peers' text reaches terminals: no control characters, no change of writing direction."""

_ADDRESS: Final = r"\A(|tcp://[!-~]+:[0-9]{1,5}|ipc://[!-~]+)\Z"
"""Accepts only explicit `tcp://` and `ipc://` addresses, so that ZeroMQ never has to guess."""

Nets = tuple[Net, ...]
"""Networks that travel together in one vector, in this order."""

Name = Annotated[str, msgspec.Meta(min_length=1, max_length=MAX_NAME_CHARS, pattern=_PRINTABLE)]
Text = Annotated[str, msgspec.Meta(max_length=MAX_TEXT_CHARS, pattern=_PRINTABLE)]
Address = Annotated[str, msgspec.Meta(max_length=MAX_ADDRESS_CHARS, pattern=_ADDRESS)]
ExchangeId = Annotated[
    str, msgspec.Meta(min_length=1, max_length=MAX_EXCHANGE_CHARS, pattern=_PRINTABLE)
]
Count = Annotated[int, msgspec.Meta(ge=0, le=MAX_COUNT)]
Mark = Annotated[int, msgspec.Meta(ge=0, le=2**32 - 1)]
Score = Annotated[float, msgspec.Meta(ge=0, le=MAX_SCORE)]
Seconds = Annotated[float, msgspec.Meta(ge=0, le=MAX_SECONDS)]
Ballot = tuple[Name, Name, Score]
"""Origin, judge and score of a vote."""
Share = tuple[Name, Annotated[float, msgspec.Meta(ge=0, le=2)]]
Shares = Annotated[tuple[Share, ...], msgspec.Meta(max_length=MAX_LISTED)]
"""Nodes with their shares of some networks. Rounding may take a share slightly beyond 1."""

MAX_LEAKS: Final = 3
"""The most sites with a leak that a vote names."""

MAX_MISSING: Final = 8
"""The most missing nodes that a vote names."""

Missing = Annotated[tuple[tuple[Name, MissingReason], ...], msgspec.Meta(max_length=MAX_MISSING)]

Purpose = Literal[
    "mix",
    "mass",
    "pair",
    "answer",
    "swap",
    "average",
    "judge",
    "adopt",
    "model",
    "update",
    "batches",
    "feedback",
    "move",
    "gift",
    "relay",
    "shares",
    "masked",
    "images",
    "sums",
    "result",
]
"""The purpose of a vector.

- `mix`, `average`: averaged with the receiver's networks, during or after training.
- `mass`: as `mix`, with a push-sum weight that must not be lost.
- `pair`, `answer`: the request and the reply of AD-PSGD.
- `swap`: replaces the receiver's network, which is sent in return.
- `judge`, `adopt`: a candidate of the last step, to be scored, or adopted if it is better.
- `result`: the generator that a run has ended with, as float32, for a node that missed the end.
- `gift`: the initial networks for a newcomer.
- `images`: generated training images, a byte per value.
- `sums`: statistics of test images, masked for one node or plain for a total.
- FL-GAN: the coordinator's `model`, and a worker's `update`.
- FL-GAN with masks: the coordinator's `relay`, a worker's key `shares`, its `masked` update.
- MD-GAN: two generated `batches`, the `feedback` on one, and a discriminator's `move`.
"""

OPAQUE: Final[frozenset[Purpose]] = frozenset({"relay", "shares", "masked", "images", "sums"})
"""Purposes whose bytes are not float32, and skip the checks of numbers."""

MemberState = Literal["alive", "suspect", "dead", "left"]
"""A `suspect` has missed a probe and may refute that; a member that has `left` said so itself."""

RefusalCode = Literal[
    "protocol",
    "run",
    "images",
    "classes",
    "architecture",
    "scorer",
    "identity_taken",
    "own_address",
    "not_neighbor",
    "wrong_node",
    "wrong_key",
    "leaving",
    "faults",
    "flood",
]
"""Why a handshake fails. On the wire it is free text, since another protocol may have more codes.

- `protocol`, `run`, `images`, `classes`, `architecture`, `scorer`: the nodes differ in it.
- `identity_taken`: another process has the caller's id.
- `own_address`: the node has called itself.
- `not_neighbor`: the overlay has no such edge.
- `wrong_node`: another node answers at the address.
- `wrong_key`: the caller's key belongs to another id.
- `leaving`: the node is about to stop.
- `faults`, `flood`: too many malformed messages, or more than can be read.
"""

REFUSAL_CODES: Final = frozenset(get_args(RefusalCode))


class _Message(msgspec.Struct, frozen=True, kw_only=True, tag_field="type"):
    clock: Count
    """Lamport clock of the sender when it sent."""


class Member(msgspec.Struct, frozen=True, kw_only=True, array_like=True):
    """One node's entry in the list of a run's members: its id, address and whether it is alive.

    Of two versions of an entry, the one with the higher `incarnation` wins. If that is equal, the
    later state in the order alive, suspect, dead, left wins.
    """

    node: Name
    boot: Annotated[str, msgspec.Meta(max_length=MAX_NAME_CHARS, pattern=_PRINTABLE)] = ""
    """The id of its process; empty if no member has met it."""
    address: Address = ""
    """Where others reach it; empty: not known."""
    incarnation: Count = 0
    """Raised only by the member itself, to refute a suspicion or to return."""
    since: Count = 0
    """The member's place in the order of joining (ties go by id); 0 for initial nodes."""
    state: MemberState = "alive"
    by: Annotated[tuple[Name, ...], msgspec.Meta(max_length=MAX_DOUBTERS)] = ()
    """The nodes that suspect it independently. If there are too many, the first by name stay."""


Rows = Annotated[tuple[Member, ...], msgspec.Meta(max_length=MAX_RUMORS)]
TableDigest = Annotated[bytes, msgspec.Meta(max_length=TABLE_DIGEST_BYTES)]


Stage = Literal["new", "trained", "done"]
"""`new`: the sender of a `Hello` has begun a run, and has never got networks from the receiver.
`trained`: it was started again after its training. `done`: it then also had a result."""


class Hello(_Message, frozen=True, kw_only=True, tag="hello"):
    """Opens the handshake on a connection: identifies the sender and lists settings that must
    match."""

    protocol: Annotated[int, msgspec.Meta(ge=0, le=65_535)]
    run: Name
    node: Name
    architecture: Name
    """Digest of everything that must be equal for vectors to be mixed."""
    boot: Name
    """A random id for each process start, which distinguishes a restart from a duplicate node."""
    images: Text = ""
    """The channels, height and width of the node's images; set if it has its own data."""
    classes: Text = ""
    """A digest of the node's class names; set if it distinguishes classes."""
    address: Address = ""
    incarnation: Count = 0
    since: Count = 0
    """The caller's `Member.since`. With `address` and `incarnation` it forms the caller's row."""
    scorer: Text = ""
    """The scorer of its shared statistics; empty if it shares none."""
    outline: Annotated[bytes, msgspec.Meta(max_length=MAX_OUTLINE_BYTES)] = b""
    """A short hash of each line that describes the user's code, to locate where nodes differ."""
    settings: Annotated[tuple[tuple[Name, Name], ...], msgspec.Meta(max_length=MAX_LISTED)] = ()
    """The keys and values of the shared settings that differ from the plain defaults."""
    stage: Stage | None = None


class Welcome(_Message, frozen=True, kw_only=True, tag="welcome"):
    """Accepts a peer's handshake (`Hello`). That peer may now send weights to the sender."""

    node: Name
    boot: Name
    round: Count
    incarnation: Count = 0
    """The sender's incarnation number; see `Member`."""


class Refuse(_Message, frozen=True, kw_only=True, tag="refuse"):
    """Rejects a peer's handshake (`Hello`), or cuts off a peer that sent too
    many invalid messages."""

    node: Name
    code: Name
    text: Text


class Chunk(_Message, frozen=True, kw_only=True, tag="chunk"):
    """The header of one piece of a vector, which is a flat array of weights or other bulk data.

    The piece's bytes follow in a second ZeroMQ frame. Every chunk repeats the description of the
    whole vector, so that it can be checked even if earlier chunks were lost.
    """

    exchange: ExchangeId
    nets: Annotated[Nets, msgspec.Meta(max_length=MAX_NETS)]
    """The networks that it carries; none for images and feedback."""
    round: Count
    """The sender's round. For MD-GAN's batches and feedback, it is the global iteration."""
    begin: Count
    end: Annotated[int, msgspec.Meta(ge=1, le=MAX_VECTOR_BYTES)]
    """The chunk holds the bytes `begin:end` of the vector."""
    total_bytes: Annotated[int, msgspec.Meta(ge=1, le=MAX_VECTOR_BYTES)]
    digest: Annotated[bytes, msgspec.Meta(min_length=DIGEST_BYTES, max_length=DIGEST_BYTES)]
    """XXH3-128 of the whole vector."""
    purpose: Purpose = "mix"
    origin: Annotated[str, msgspec.Meta(max_length=MAX_EXCHANGE_CHARS, pattern=_PRINTABLE)] = ""
    """The node that trained a candidate, or node and boot that created a swapped network."""
    slot: Count = 0
    """Number of the discriminator that batches, feedback or a move belong to, from 0."""
    number: Count = 0
    """A count that depends on the purpose: a moving discriminator's Adam steps, an update's
    training images, the iterations behind a `gift` or a `result`, the iterations to make with a
    `model` (0 for a whole round), the id of `sums`, a paired node's progress, or the nodes in the
    last mean.
    """
    weight: Annotated[float, msgspec.Meta(ge=0, le=MOST_WEIGHT)] = 0.0
    """The mixing weight of the networks; 0 if the algorithm sends no weights."""
    answers: Annotated[str, msgspec.Meta(max_length=MAX_EXCHANGE_CHARS, pattern=_PRINTABLE)] = ""
    """The exchange id of the vector that this one replies to; empty if it is not a reply."""
    trail: Annotated[tuple[Mark, ...], msgspec.Meta(max_length=MAX_TRAIL)] = ()
    """The `mark` of each node that a swapped network has visited, the latest last."""
    asks: bool = False
    """Whether the sender wants a `Credit` for this chunk."""
    shares: Shares | UnsetType = UNSET
    """In the last mean of paired nodes, whose networks these are the mean of."""

    @property
    def is_last(self) -> bool:
        return self.end == self.total_bytes


class VectorAck(_Message, frozen=True, kw_only=True, tag="vector_ack"):
    """Tells the sender of weights or other bulk data whether the transfer
    `exchange` was accepted."""

    exchange: ExchangeId
    accepted: bool
    reason: Text = ""
    """Why it was dropped."""


class Credit(_Message, frozen=True, kw_only=True, tag="credit"):
    """A flow-control message: the first `bytes` bytes of the transfer `exchange` have arrived.

    The I/O layer sends it, and copies its `clock` from the chunk that requested it.
    """

    exchange: ExchangeId
    bytes: Annotated[int, msgspec.Meta(ge=0, le=MAX_VECTOR_BYTES)]


class Fetch(_Message, frozen=True, kw_only=True, tag="fetch"):
    """A node that has just joined asks for the receiver's current weights, to start from them."""


SwapState = Literal["free", "busy", "taken", "away", "done"]
"""A node's readiness to swap. `free`: ready now. `busy`: ready later, and it has noted the offer.
`taken`: it withdraws its offer. `away`: unavailable until it sends `free`. `done`: it has finished
training.
"""


class Readiness(_Message, frozen=True, kw_only=True, tag="readiness"):
    """Tells the receiver whether the sender is ready to swap networks with it."""

    state: SwapState
    round: Count
    """The last round that the sender has trained."""


OfferState = Literal["ready", "busy", "training", "away"]
"""`ready`: the sender waits for the receiver, to exchange networks. `busy`: it waits, but only to
keep in step. `training`: it has not finished the round. `away`: it will not come soon.
"""


class Speed(msgspec.Struct, frozen=True, array_like=True):
    """The time of an iteration on one node's machine, as that node told it in a round."""

    node: Name
    round: Count
    iteration_s: Seconds
    length: Count = 0
    """The iterations of the round that suits the node; 0 if it proposes none."""


class Offer(_Message, frozen=True, kw_only=True, tag="offer"):
    """Arranges a meeting of paired neighbors. Only runs with `exchange.draw=pairs` have it."""

    state: OfferState
    round: Count
    """The round after which the sender meets a partner next."""
    group: Count = 0
    """The index of the networks, among the groups that travel apart."""
    is_slow: bool = False
    """Whether the receiver's networks have arrived slowly, so that it should send changes."""
    iteration_s: Seconds = 0.0
    """The time of one of the sender's iterations; 0 if it is unknown."""
    length: Count = 0
    """The iterations of the round that suits the sender, as in `Speed`."""
    iterations: Count = 0
    """The sender's iterations at the end of its round; 0 unless rounds of iterations may grow."""
    fastest: Speed | None = None
    """The other node with the shortest such round that the sender knows of, in a timed run."""
    used_s: Seconds = 0.0
    """For how long the run has trained."""


class Standing(_Message, frozen=True, kw_only=True, tag="standing"):
    """How far a paired node is, for a neighbor that doubts another's claim."""

    progress: Annotated[tuple[Count, ...], msgspec.Meta(max_length=MAX_NETS)]
    """The progress of each bundle of networks."""
    used_s: Seconds = 0.0
    asks: bool = False
    """Whether the sender wants the receiver's `Standing`."""


class Branch(_Message, frozen=True, kw_only=True, tag="branch"):
    """The sender's place in the tree along which paired nodes take their last mean."""

    state: Literal["training", "summing", "summed", "done"]
    """`summed`: its parent has its networks and those of its children. `done`: it has the mean."""
    root: Name
    attempt: Count = 0
    progress: Count = 0
    """The root's progress. The tree of the latest attempt wins, and then that of most progress."""
    parent: Annotated[str, msgspec.Meta(max_length=MAX_NAME_CHARS, pattern=_PRINTABLE)] = ""
    """The neighbor that gets the sender's networks and returns the mean; empty at the root."""
    nodes: Count = 0
    """The number of nodes in the sender's branch, or in the mean once it is done."""
    asks: bool = False
    """Whether the sender wants the receiver's `Branch`."""
    own_progress: Count | UnsetType = UNSET
    """The progress with which the sender has ended its training; unset while it trains."""
    reach: Mark = 0
    """A checksum of the nodes that the sender talks to, or 0 if it leaves most to its hubs."""


class Confirm(_Message, frozen=True, kw_only=True, tag="confirm"):
    """Tells which generator the sender has saved after the last step, and who else holds it."""

    state: Literal["busy", "wants", "ready", "voted", "sure"]
    """`busy`: it has yet to save one. `wants`: it has none that may be the group's result. `ready`:
    it waits for the first node's vote. `sure`: a majority has voted for its generator."""
    fingerprint: Annotated[str, msgspec.Meta(max_length=64, pattern=r"\A[0-9a-f]*\Z")] = ""
    """Empty if the last step leaves the nodes' generators slightly different."""
    holders: Annotated[bytes, msgspec.Meta(max_length=MAX_LOG_BYTES)] = b""
    """A bit for each member, in the order of their ids, that has voted as the sender has, or that
    is ready too."""
    roster: Mark = 0
    """A checksum of those ids."""
    source: Annotated[str, msgspec.Meta(max_length=MAX_NAME_CHARS, pattern=_PRINTABLE)] = ""
    """The neighbor that should send its generator."""
    idle_s: Seconds = 0.0
    """For how long the sender has known of no node that is on its way to a vote."""
    asks: bool = False
    """Whether the sender wants the receiver's `Confirm`."""
    missing: Missing = ()
    """The nodes that the result lacks, as far as the sender knows."""
    passes: Annotated[bytes, msgspec.Meta(max_length=MAX_LOG_BYTES)] = b""
    """A byte for each member, which tells whether its check has passed the generator."""
    leaks: Annotated[tuple[Name, ...], msgspec.Meta(max_length=MAX_LEAKS)] = ()
    """Sites that have found a leak in it."""
    reach: Mark = 0
    """As in `Branch`."""


_ClassName = Annotated[str, msgspec.Meta(min_length=1, max_length=MAX_NAME_CHARS)]
_Units = Annotated[str, msgspec.Meta(max_length=48)]
_MaskMark = Annotated[str, msgspec.Meta(max_length=20, pattern=r"\A[ -~]+\Z")]

MAX_MASK_MARKS: Final = 56
"""More marks than any masks with 16 labels have."""


class SiteImages(msgspec.Struct, frozen=True, array_like=True):
    """What a daemon tells the others about its own images before a run begins."""

    count: Count
    side: Annotated[int, msgspec.Meta(ge=0, le=MAX_COUNT)]
    """The shorter side of the median image; 0 for a node without images."""
    has_color: bool
    has_classes: bool
    is_reading: bool = False
    """Whether the node is still reading its images, and will tell the other fields later."""
    is_small: bool = False
    """Whether none of its groups reaches `site.min_patients`, so that it follows the others."""
    log_ratio: Annotated[int, msgspec.Meta(ge=-(2**15), le=2**15)] = 0
    """10,000 times the logarithm of the median width over height, which takes only three bytes."""
    color_share: Annotated[int, msgspec.Meta(ge=0, le=120)] | None = None
    """The share of images with color in 120ths, if that and not `has_color` should decide."""
    lacks_scorer: bool = False
    """Whether it cannot get the default scorer's weights, so that all must do without them."""


_Code = Annotated[str, msgspec.Meta(max_length=32, pattern=r"\A[0-9a-f-]*\Z")]
"""A fingerprint, or the code of an edition. It is empty for none."""


class Start(msgspec.Struct, frozen=True, array_like=True, order=True):
    """A generator that a node could start from. Nodes agree on the greatest one."""

    is_chosen: bool
    """Whether a user has named it with `--from`."""
    is_result: bool
    """Whether a run has ended with it, as the generator of its group."""
    edition: Count
    withdrawals: Count
    """How many sites have been erased from it."""
    length: Count
    """The iterations, or the seconds, that its run was asked to train."""
    fingerprint: _Code


class Findings(msgspec.Struct, frozen=True, kw_only=True):
    """What a daemon has heard of all sites' images; see `protocol.links.meeting`."""

    overlay: Name
    """A digest of the overlay's node ids."""
    sites: Annotated[tuple[SiteImages | None, ...], msgspec.Meta(max_length=MAX_LISTED)]
    """The images of each node, in the order of their ids; `None` if they are unknown."""
    classes: Annotated[tuple[_ClassName, ...], msgspec.Meta(max_length=MAX_LISTED)] | None
    """The class names of all these sites; `None` if they are too many to train with."""
    is_final: bool = False
    """Whether some node has chosen its settings from these findings."""
    units: Annotated[tuple[_Units, ...], msgspec.Meta(max_length=2)] = ()
    """The sites' `site.units`, with "" for none. Two values show that they differ."""
    masks: Annotated[tuple[_MaskMark, ...], msgspec.Meta(max_length=MAX_MASK_MARKS)] | UnsetType = (
        UNSET
    )
    """What the sites' masks hold, in the notation of `images.reading.mask_survey`."""
    readiness: Annotated[bytes, msgspec.Meta(max_length=MAX_LISTED)] = b""
    """A counter for each node, which is odd while it is ready to train; empty until one is."""
    edition: _Code | UnsetType = UNSET
    """The edition of the nodes' group file; unset if they do not agree on their start."""
    start: Start | UnsetType = UNSET
    is_resumed: bool | UnsetType = UNSET
    """Whether the nodes have chosen their settings at an earlier start."""


class Inquire(_Message, frozen=True, kw_only=True, tag="inquire"):
    """Requests one part of a run's description (settings and members), in order to join the run.

    It may be sent without a handshake.
    """

    protocol: Annotated[int, msgspec.Meta(ge=0, le=65_535)]
    part: Count = 0
    findings: Findings | UnsetType = UNSET
    """Set among daemons that have not begun yet. A running node ignores it."""


class Invitation(_Message, frozen=True, kw_only=True, tag="invitation"):
    """One part of a run's description (settings and members), sent to a node that wants to join."""

    protocol: Annotated[int, msgspec.Meta(ge=0, le=65_535)]
    digest: TableDigest
    """The digest of the whole charter, so that parts of two versions are not joined."""
    part: Count
    parts: Annotated[int, msgspec.Meta(ge=1, le=MAX_COUNT)]
    data: Annotated[bytes, msgspec.Meta(max_length=MAX_INVITATION_BYTES)]


class Begun(_Message, frozen=True, kw_only=True, tag="begun"):
    """Tells a node that is still in the meeting what the sender's run has started from."""

    edition: _Code
    fingerprint: _Code


class AskStart(_Message, frozen=True, kw_only=True, tag="ask_start"):
    """Requests the file that a run starts from, from byte `begin` on. It needs no handshake."""

    edition: _Code
    fingerprint: _Code
    begin: Count


class StartPart(_Message, frozen=True, kw_only=True, tag="start_part"):
    """The reply to `AskStart`."""

    digest: TableDigest
    """The digest of the whole file."""
    begin: Count
    total_bytes: Annotated[int, msgspec.Meta(ge=1, le=MAX_VECTOR_BYTES)]
    data: Annotated[bytes, msgspec.Meta(min_length=1, max_length=MAX_INVITATION_BYTES)]


class ReadLog(_Message, frozen=True, kw_only=True, tag="read_log"):
    """Requests a node's log from byte `begin` on.

    It needs no handshake, but is answered only for those listed in the setting `daemon.readers`.
    """

    begin: Count
    """The number of bytes that the reader already has."""
    node: Name | None = None
    """A neighbor of the receiver that takes no calls, if the request is for its log."""
    reader: Name | None = None
    """For whom the sender asks, if it only passes a request on. The reply repeats its `clock`."""


class LogPart(_Message, frozen=True, kw_only=True, tag="log_part"):
    """The reply to `ReadLog`: the next bytes of a node's log."""

    node: Name
    run: Name
    begin: Count
    """The offset of `data`; less than requested if the log is shorter."""
    data: Annotated[bytes, msgspec.Meta(max_length=MAX_LOG_BYTES)]
    """The log bytes, compressed with zlib; empty if there are no more for now."""


class Telling(_Message, frozen=True, kw_only=True, tag="account"):
    """Carries a site's account to the other members of its group."""

    number: Count
    """It rises with each account of that site."""
    account: Account
    reached: Annotated[tuple[Name, ...], msgspec.Meta(max_length=MAX_LISTED)] = ()
    """The members that need not be told."""


class Ping(_Message, frozen=True, kw_only=True, tag="ping"):
    """A liveness probe."""

    number: Count
    """The probe's sequence number, which the `Pong` repeats."""
    digest: TableDigest
    """The digest of the sender's member table."""
    rumors: Rows = ()


class Pong(_Message, frozen=True, kw_only=True, tag="pong"):
    """The reply to a `Ping`, or the result of pinging another node on the receiver's behalf."""

    number: Count
    subject: Annotated[str, msgspec.Meta(max_length=MAX_NAME_CHARS, pattern=_PRINTABLE)] = ""
    """The node that was probed; empty: the sender."""
    is_there: bool = True
    """`False` if the sender probed the subject without an answer."""
    is_degraded: bool = False
    """The subject's training thread has shown no sign of life for too long."""
    digest: TableDigest = b""
    """The digest of the sender's member table."""
    rumors: Rows = ()


class Ask(_Message, frozen=True, kw_only=True, tag="ask"):
    """Asks the receiver to ping the node `subject` and report back, as the sender
    cannot reach it."""

    number: Count
    subject: Name
    rumors: Rows = ()


class Rumors(_Message, frozen=True, kw_only=True, tag="rumors"):
    """Carries changed entries of the member list, or part of the full list if two nodes' lists
    differ."""

    rows: Rows
    is_table: bool = False
    """Whether the rows belong to a full table, whose dead members may have returned since."""
    wants_table: bool = False
    """Whether the sender wants the other's table in return."""


class Contact(msgspec.Struct, frozen=True, kw_only=True, array_like=True):
    """The id and address of a node, as exchanged in runs where each node knows only some others."""

    node: Name
    address: Address


Steps = Annotated[int, msgspec.Meta(ge=0, le=MAX_WALK)]
"""The remaining steps of a random walk."""


class Join(_Message, frozen=True, kw_only=True, tag="join"):
    """A newcomer asks to become a neighbor, and to be announced to others by random walks."""


class ForwardJoin(_Message, frozen=True, kw_only=True, tag="forward_join"):
    """Announces a new node along a random walk. The node where the walk ends
    becomes its neighbor."""

    newcomer: Contact
    steps: Steps


class Neighbor(_Message, frozen=True, kw_only=True, tag="neighbor"):
    """Asks the receiver to accept the sender as a neighbor (HyParView)."""

    is_urgent: bool = False
    """Whether the receiver must drop a neighbor to make room if its view is full."""


class NeighborReply(_Message, frozen=True, kw_only=True, tag="neighbor_reply"):
    """Says whether the sender accepts the receiver as a neighbor, after a `Join` or `Neighbor`."""

    is_accepted: bool


class Disconnect(_Message, frozen=True, kw_only=True, tag="disconnect"):
    """Tells the receiver that the sender does not, or no longer, count it as a neighbor."""


class Shuffle(_Message, frozen=True, kw_only=True, tag="shuffle"):
    """Carries a sample of the nodes that `origin` knows along a random walk (HyParView).

    The node where the walk ends replies to `origin` with a sample of its own.
    """

    origin: Contact
    contacts: Annotated[tuple[Contact, ...], msgspec.Meta(max_length=MAX_CONTACTS - 1)]
    steps: Steps


class ShuffleReply(_Message, frozen=True, kw_only=True, tag="shuffle_reply"):
    """A sample of the nodes that the sender knows, in return for the sample in a `Shuffle`."""

    contacts: Annotated[tuple[Contact, ...], msgspec.Meta(max_length=MAX_CONTACTS)]


class Summand(msgspec.Struct, frozen=True, kw_only=True, array_like=True):
    """One node's progress in the secure sum of test-image statistics. Other nodes relay it."""

    node: Name
    number: Count = 0
    """The version of the row; the highest wins."""
    boot: Annotated[str, msgspec.Meta(max_length=MAX_NAME_CHARS, pattern=_PRINTABLE)] = ""
    """The boot that wrote the row."""
    public: Annotated[bytes, msgspec.Meta(max_length=PUBLIC_KEY_BYTES)] = b""
    """The node's public key for deriving pairwise masks; empty if it does not take part now."""
    is_ready: bool = False
    """Whether the node has computed its own sums."""
    is_pressing: bool = False
    """Whether it asks to stop waiting for members that have never started."""
    awaits: bool = False
    """Whether the node knows of members that have never started."""
    roster: Count = 0
    """The id of the roster (set of participants) for which it masked its sums; 0 if none."""
    key: Annotated[bytes, msgspec.Meta(max_length=MASK_KEY_BYTES)] = b""
    """The key of its self-mask, once revealed. A node reveals only one, ever."""
    cover: Annotated[float, msgspec.Meta(ge=0, le=1)] = 1.0
    """Its test images, rounded down, as a share of those that hide a single image in a sum."""


class Summing(_Message, frozen=True, kw_only=True, tag="summing"):
    """Carries nodes' progress in securely summing their test-image statistics, for a joint FID."""

    rows: Annotated[tuple[Summand, ...], msgspec.Meta(max_length=MAX_RUMORS)] = ()
    held: Annotated[tuple[Count, ...], msgspec.Meta(max_length=MAX_LISTED)] = ()
    """The ids of the masked sums and totals that the sender holds."""
    asks: bool = False
    """Whether the sender wants all of the receiver's rows."""
    answers: Count = 0
    """The clock of the request that this answers, or 0."""


class Trained(_Message, frozen=True, kw_only=True, tag="trained"):
    """Lists nodes that have finished training. A receiver forwards it if it is new."""

    nodes: Annotated[tuple[Name, ...], msgspec.Meta(max_length=MAX_LISTED)]
    begun: bool
    """Whether the last step (the merge after training) has begun, which ends all waiting."""


class Waits(_Message, frozen=True, kw_only=True, tag="waits"):
    """Reports that `node` has finished training, but has a neighbor that is still training.

    Nodes forward it, and it makes finished nodes wait longer before they merge their models.
    """

    node: Name
    count: Count
    """The sequence number of that node's reports; only a higher number is new."""


class Votes(_Message, frozen=True, kw_only=True, tag="votes"):
    """The scores that nodes have given to each other's final models, as far as the sender knows."""

    votes: Annotated[tuple[Ballot, ...], msgspec.Meta(min_length=1, max_length=MAX_LISTED)]


class _Order(_Message, frozen=True, kw_only=True):
    """Base class of the commands by which MD-GAN's coordinator places discriminators on workers.

    A worker carries them out in sequence, between iterations, and replies to each with `Holding`.
    """

    order: Count
    """The order's sequence number."""


class Assign(_Order, frozen=True, kw_only=True, tag="assign"):
    """Tells a worker to create a new discriminator."""

    slot: Count


class Move(_Order, frozen=True, kw_only=True, tag="move"):
    """Tells a worker to send its discriminator to another worker."""

    slot: Count
    """The discriminator's own slot, or for a copy the lost slot that it fills."""
    to: Name
    keep: bool
    """Whether the worker sends a copy and keeps its own discriminator."""
    round: Count
    """Rounds finished; identifies the vector."""


class Expect(_Order, frozen=True, kw_only=True, tag="expect"):
    """Tells a worker to accept a discriminator that another worker will send."""

    slot: Count
    sender: Name
    round: Count
    """Rounds finished; identifies the vector."""


class Release(_Order, frozen=True, kw_only=True, tag="release"):
    """Tells a worker to drop its discriminator and to stop expecting one."""


class Holding(_Message, frozen=True, kw_only=True, tag="holding"):
    """Tells the coordinator which discriminator a worker holds, after every
    change and handshake."""

    slot: Count | None
    order: Count
    """The number of the last order read, or 0."""
    refused_by: Name | UnsetType = UNSET
    """The worker that has just refused a discriminator from this one."""


class Done(_Message, frozen=True, kw_only=True, tag="done"):
    """Tells a worker that training is complete, so that it saves and stops."""


class Elapsed(_Message, frozen=True, kw_only=True, tag="elapsed"):
    """Tells a worker or a pushing peer how much of the run's time limit has passed.

    From an FL-GAN worker, it tells how long the training for its next update has taken.
    """

    used_s: Annotated[float, msgspec.Meta(ge=0, le=MAX_COUNT)]


class Leave(_Message, frozen=True, kw_only=True, omit_defaults=True, tag="leave"):
    """Announces that the sender is about to stop.

    The receiver sends it no more weights, and replies with `LeaveAck`.
    """

    has_finished: bool = False
    """Set in the last copies of a finished node, which may overtake its `Done`."""


class LeaveAck(_Message, frozen=True, kw_only=True, tag="leave_ack"):
    """Acknowledges a `Leave`. The sender has no more data in flight to the leaving node."""

    verdict: CheckOutcome | None = None
    """From a worker, the outcome of its check at the end of the run."""
    leaks: Annotated[tuple[Name, ...], msgspec.Meta(max_length=MAX_LEAKS)] = ()
    """From a coordinator, some workers whose check has found a leak."""


News = Trained | Waits | Votes
"""The messages of the last step, in which nodes merge their models after training."""

ViewTalk = Join | ForwardJoin | Neighbor | NeighborReply | Disconnect | Shuffle | ShuffleReply
"""The messages of partial views. Only nodes that have agreed on those send them."""

Talk = Ping | Pong | Ask | Rumors | ViewTalk
"""The messages of the membership, valid on either connection."""

Orders = Assign | Move | Expect | Release
"""The orders by which MD-GAN's coordinator places discriminators on workers."""

Message = (
    Hello
    | Welcome
    | Refuse
    | Chunk
    | Credit
    | VectorAck
    | Fetch
    | Readiness
    | Offer
    | Standing
    | Branch
    | Confirm
    | Summing
    | Inquire
    | Invitation
    | Begun
    | AskStart
    | StartPart
    | ReadLog
    | LogPart
    | Telling
    | Talk
    | News
    | Orders
    | Holding
    | Done
    | Elapsed
    | Leave
    | LeaveAck
)
"""Every message of this protocol version."""
