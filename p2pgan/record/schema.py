"""The schema of the log: the fields that every record has, and the body of each kind.

One JSON object a line, one schema for daemons and simulator. A body holds its own fields only; the
writer adds the envelope. A field of value `None` does not apply and is left out of the line; a
number that is not finite (a diverged loss, say) is written as `null` and read back as `None`.

`docs/reference/records.md` is generated from this file, field descriptions included.
"""

import re
from datetime import datetime
from typing import Annotated, Any, Final, Literal

import msgspec

from p2pgan.config.scorers import Uncertainty
from p2pgan.types import Net

SCHEMA = "1.0"
"""The version of the log format. Readers skip fields and kinds that they do not know."""


class Envelope(msgspec.Struct, frozen=True, kw_only=True):
    """The fields that every record has."""

    schema: str
    """Version of the log, major.minor. A reader refuses a major version it does not know."""
    kind: str
    """The kind of event: one of those below."""
    run: str
    """Name of the run, the same in the logs of all its nodes."""
    node: str
    """Id of the node that recorded the event; empty for the run as a whole."""
    seq: int
    """Position among this node's records in the file, from 0. A gap means lost records."""
    wall: Annotated[datetime, msgspec.Meta(tz=True)]
    """Wall-clock time, UTC, ISO 8601."""
    time_s: float
    """Seconds on the run's own clock: monotonic in daemons, virtual in the simulator."""
    clock: int
    """Lamport clock of the node; 0 if the node keeps none."""


def _kind_of(class_name: str) -> str:
    return re.sub(r"(?<=[a-z])(?=[A-Z])", "_", class_name).lower()


class Body(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, tag_field="kind", tag=_kind_of
):
    """The base class for the kind-specific fields of a log record.

    Optional fields default to `None` and are then left out of the JSON line.
    """


class Shard(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The size and class counts of a node's training data, as far as the node discloses them."""

    images: int | None = None
    """Number of images. A private shard gives only the power of two that peers are told, if any."""
    classes: list[int] | None = None
    """Number of images per class; left out if there are no classes or they are private."""
    is_private: bool | None = None
    """Whether the node keeps its exact counts private (`site.share_classes`)."""


class RunStarted(Body, frozen=True, kw_only=True):
    """A run began. This is the first record of a log."""

    config: dict[str, Any]
    """The resolved configuration, as in `run.toml`, but with the `device` that `auto` chose."""
    versions: dict[str, str]
    """Version of p2pgan, of Python and of the libraries that decide the numbers."""
    commit: str | None = None
    """Commit of the source tree, where there is one."""
    time: Literal["virtual"] | None = None
    """Set to `virtual` if `time_s` counts virtual time, in which nodes run at their own pace."""
    is_anew: bool | None = None
    """Whether a node was asked to resume but found no checkpoint, and so started over."""
    shards: dict[str, Shard] | None = None
    """Shards by node id: every node's in a simulation, or only its own for a daemon."""
    class_names: list[str] | None = None
    """Class names, in the order of each shard's `classes`."""
    real_fid: float | None = None
    """FID of real training images, which is the score that a perfect generator would get."""


class NodeStarted(Body, frozen=True, kw_only=True):
    """A node started."""

    pid: int | None = None
    """Process id (daemons)."""
    address: str | None = None
    """Address at which peers reach the node (daemons)."""
    control: str | None = None
    """Control address that `p2pgan node status` uses (daemons)."""
    is_connected: bool | None = None
    """Whether it starts connected to all its neighbors, so that no `peer_joined` follows (virtual
    time, on a large complete overlay)."""


class Problem(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Something that has gone wrong in a run, or that limits its result."""

    code: str
    """The kind of problem, such as `alone` or `diverged`. The page on outcomes lists them."""
    nodes: list[str] = []
    """Nodes that it concerns."""
    text: str = ""
    """What happened. In a node's own report, it is left out if the code says everything."""
    remedy: str = ""
    """What to do about it."""


class NodeStopped(Body, frozen=True, kw_only=True):
    """A node stopped cleanly. Without this record, the node is still running or was killed."""

    reason: str
    """Reason for stopping: `finished`, `interrupted`, …"""
    iterations: int
    """Iterations that it trained."""
    rounds: int
    """Rounds that it finished."""
    warnings: list[str] | None = None
    """Warnings about the result, for example that an absent site's images are missing."""
    problems: list[Problem] | None = None
    """What the node has noticed itself, and any error that has ended it."""


OutcomeState = Literal["finished", "incomplete", "failed", "interrupted"]


class RunOutcome(Body, frozen=True, kw_only=True):
    """How the run has ended. A daemon logs this for itself, and a simulation for all its nodes.
    The summary and the last checkpoint hold it too."""

    state: OutcomeState
    """`finished`: the run has succeeded. `incomplete`: it has ended without a part of its group."""
    status: int
    """Exit status of the command."""
    fingerprint: str | None = None
    """Start of the SHA-256 of the generator's weights, of the most common one if they differ."""
    confirmed: list[str]
    """Nodes that are known to have finished with exactly that generator."""
    sites: list[str]
    """Nodes whose training is in the result, as far as is known."""
    missing: list[str]
    """Nodes that never came, were lost or were left out."""
    iterations: int
    """Iterations trained; the most of any node."""
    iterations_asked: int | None = None
    """Iterations that the run should train, unless it has a time limit."""
    trained_s: float | None = None
    """Seconds of training, if the run has a time limit."""
    asked_s: float | None = None
    """That limit."""
    problems: list[Problem]
    """Its problems, the worst first. A finished run may have some too."""


class NodeDegraded(Body, frozen=True, kw_only=True):
    """A node's training has hung, or has resumed after hanging. In both cases the node still
    responds to messages from its peers."""

    is_degraded: bool
    """Whether the training hangs from now on."""


NodeState = Literal[
    "unknown", "waiting", "up", "paused", "asleep", "degraded", "suspect", "dead", "stopped",
    "finished",
]  # fmt: skip
"""`waiting`: for the others to start. `degraded`: its training hangs. `suspect`: out of reach."""


class StateChanged(Body, frozen=True, kw_only=True):
    """A node waits for the others to start, has paused or goes on, or has woken up."""

    state: Literal["waiting", "up", "paused"]
    """Its state from now on."""
    slept_s: float | None = None
    """For how long its process has just stood still."""


STATES_TOLD: Final = 24
"""The most changes of state in an account, and the most losses of a neighbor."""

LINKS_TOLD: Final = 256
"""The most neighbors in an account."""

_Seconds = Annotated[float, msgspec.Meta(ge=0, le=1e9)]
_Count = Annotated[int, msgspec.Meta(ge=0, le=2**62)]
_Name = Annotated[str, msgspec.Meta(max_length=128)]
_LATEST: Final = msgspec.Meta(max_length=STATES_TOLD)


class Account(Body, frozen=True, kw_only=True):
    """Another site of the group has told how it fares. Times are seconds before this record."""

    site: _Name
    """Id of the site."""
    valid_s: _Seconds
    """For how long the account holds if no other follows."""
    round: _Count
    """Rounds finished."""
    iterations: _Count
    """Iterations so far."""
    states: Annotated[list[tuple[_Seconds, NodeState]], _LATEST]
    """When it has entered its latest states."""
    links: Annotated[
        dict[_Name, tuple[_Count, _Count, _Count, _Count]], msgspec.Meta(max_length=LINKS_TOLD)
    ]
    """For each neighbor, the vectors and bytes sent to it, and those received from it."""
    other_bytes: _Count
    """The payload of its other messages, such as feedback."""
    lost: Annotated[list[tuple[_Name, _Seconds, _Seconds | None]], _LATEST]
    """Its latest losses of a neighbor, each with its start and any end."""


class PeerJoined(Body, frozen=True, kw_only=True):
    """A peer was accepted after its handshake."""

    peer: str
    """Id of the peer."""


Way = Literal["direct", "reverse", "relayed", "none"]


class LinkChanged(Body, frozen=True, kw_only=True):
    """The way in which messages travel between this node and a peer has changed: `direct`, over the
    other side's connection (`reverse`), `relayed`, or not at all (`none`). Without such a record,
    both directions are direct."""

    peer: str
    """Id of the peer."""
    outward: Way
    """Route of our messages to the peer: `direct` (our connection), `reverse` (the peer's),
    `relayed` or `none`."""
    inward: Way
    """Route of the peer's messages to us: `direct` (its connection), `reverse` (ours), `relayed`
    or `none`."""
    relay: str | None = None
    """Id of the relay."""
    reason: str | None = None
    """Reason why a direction is not direct, with the address that was tried."""


class PeerSuspected(Body, frozen=True, kw_only=True):
    """A peer has been silent for too long, and may be gone."""

    peer: str
    """Id of the peer."""
    by: str | None = None
    """Id of the node that first suspected the peer: this node, or the one that reported it."""


class PeerRecovered(Body, frozen=True, kw_only=True):
    """A peer that was suspected or considered dead is alive."""

    peer: str
    """Id of the peer."""
    state: Literal["suspect", "dead"]
    """The state that the peer was believed to be in."""


class PeerDegraded(Body, frozen=True, kw_only=True):
    """A peer that still responds to messages reports that its training has hung, or has resumed."""

    peer: str
    """Id of the peer."""
    is_degraded: bool
    """Whether the peer reports that its training hangs."""


class PeerLost(Body, frozen=True, kw_only=True):
    """A node counts a peer as absent from now on."""

    peer: str
    """Id of the peer."""
    reason: str
    """Reason for the loss: `left`, `silent`, …"""
    silent_s: float | None = None
    """For how long nothing had come from the peer, if that is a second or more."""


class PeerRefused(Body, frozen=True, kw_only=True):
    """A handshake failed. Both sides record it, with the same reason."""

    peer: str
    """Id that the other side gave."""
    reason: str
    """The mismatch that made the handshake fail."""
    by: Literal["us", "them"]
    """Who refused: the node of this record (`us`) or the peer (`them`)."""
    detail: str | None = None
    """The refusing node's description of how settings, custom networks or views differ."""


OutOfLineReason = Literal["distance", "norm", "not_finite"]


class PeerOutOfLine(Body, frozen=True, kw_only=True):
    """The networks of a peer have repeatedly been far from those of the others, or have returned.
    The latest record about a peer holds, unless its networks were merged while out of line."""

    peer: str
    """Id of the peer."""
    round: int
    """Round of the node that has judged it."""
    is_out: bool
    """Whether the peer is out of line from now on."""
    is_left_out: bool
    """Whether the node keeps the peer's networks out. If not, they may spoil the result."""
    reason: OutOfLineReason | None = None
    """What was wrong with its latest networks: their `distance`, a `norm` beyond `gate.norm`, or
    values that are `not_finite`."""


class OverlayChanged(Body, frozen=True, kw_only=True):
    """The overlay, the graph of which nodes may talk to each other, has changed. The record gives
    only its new size and spectral gap; the initial graph is in `overlay.json`."""

    nodes: int
    """Number of nodes."""
    edges: int
    """Number of edges."""
    spectral_gap: float | None = None
    """Spectral gap of the overlay's Metropolis–Hastings matrix; a larger gap mixes faster."""


UNRECORDED: Final = ("batches", "feedback", "relay", "shares", "sums")
"""Purposes of vectors that are only counted in `traffic` records. Such a vector gets a record of
its own only if it is refused."""


class VectorBody(Body, frozen=True, kw_only=True):
    """The fields common to all records about a transfer of network weights (a "vector")."""

    peer: str
    """Id of the other node: the receiver in the sender's log, the sender in the receiver's."""
    round: int
    """Round in which the sender sent it."""
    nets: list[Net]
    """Networks that it carries."""
    exchange: str
    """Id of this transfer, the same at both ends and unique in the run."""
    purpose: str | None = None
    """Purpose of a vector that is not plain gossip: `mass`, `pair`, `answer`, `model`, `update`,
    `move`, …"""
    origin: str | None = None
    """Identity of a network that moves between nodes: its first node, and that node's boot."""
    staleness_rounds: int | None = None
    """Receiver's round minus `round`; negative if the sender is ahead."""
    weight: float | None = None
    """Weight of the vector in the receiver's mix, in [0, 1]; left out if no mean was taken."""


class VectorSent(VectorBody, frozen=True, kw_only=True):
    """The node began to send a vector (model weights as one flat array) to a peer."""

    bytes: int
    """Size of the vector as sent, headers not counted."""


class VectorReceived(VectorBody, frozen=True, kw_only=True):
    """A vector (model weights as one flat array) arrived whole from a peer and was accepted."""

    bytes: int
    """Size of the vector as sent, headers not counted."""


class VectorMixed(VectorBody, frozen=True, kw_only=True):
    """The node combined a peer's vector (model weights as one flat array) with its own weights,
    usually by averaging."""

    bytes: int | None = None
    """Size of the vector as sent, headers not counted."""
    base: str | None = None
    """For `ad-psgd`, the exchange id of the node's own vector: the difference between the two
    vectors, times `weight`, was added. Left out if the vector was averaged in."""
    weights: dict[str, float] | None = None
    """Weight of each network, if they differ. `weight` is then the smaller one."""
    excess: float | None = None
    """If the guard has clipped the vector, or dropped it with a `weight` of 0: its distance from
    the node's networks, as a multiple of the usual one."""


class VectorReturned(VectorBody, frozen=True, kw_only=True):
    """A peer refused the model weights that this node sent, so this node merged them back into its
    own. This keeps the total mass of the `push-sum` algorithm constant. `peer` is the node that
    refused them."""


class VectorJudged(VectorBody, frozen=True, kw_only=True):
    """The node scored another node's generator and discriminator on its own training images. The
    score is its vote on which networks all nodes adopt after training (`final = "agree"`)."""

    score: float
    """FID against images of the shard; 1e9 for a pair that has diverged."""
    bytes: int | None = None
    """Size of the vector as sent, headers not counted."""


class VectorDropped(VectorBody, frozen=True, kw_only=True):
    """A vector (model weights as one flat array) was not used: either its sender gave up the
    transfer, or its receiver discarded it."""

    reason: str
    """Why it was not used."""
    bytes: int | None = None
    """Size of the vector as sent, headers not counted; left out where it is not known."""


class Tally(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """The count and size of the messages of one kind."""

    messages: int
    """Number of messages. A vector sent in many chunks counts once."""
    payload_bytes: int
    """Bytes of vectors, images or feedback, without headers."""
    bytes: int | None = None
    """Bytes of all ZeroMQ frames, with headers but without routing frames, which are not
    transmitted. Left out if nothing crossed a network."""


class Traffic(Body, frozen=True, kw_only=True):
    """Counts of the messages that a node sent and received since its previous `traffic` record, or
    since it started."""

    round: int
    """Rounds finished."""
    sent: dict[str, Tally]
    """Sent messages by kind. The kind is a vector's purpose (`mix`, `mass`, `pair`, `answer`,
    `judge`, `adopt`, `average`, `model`, `update`, `masked`, `relay`, `shares`, `batches`,
    `feedback`, `move`), or the name of a message without a vector (`hello`, …)."""
    received: dict[str, Tally]
    """Received messages, by the same kinds as `sent`."""


class RoundFinished(Body, frozen=True, kw_only=True):
    """A node finished a round of training, exchanging and mixing."""

    round: int
    """Number of the round, from 1."""
    iterations: int
    """Iterations of the node so far."""
    loss_d: float | None = None
    """Mean discriminator loss over the round's iterations, its class terms and penalty included."""
    loss_g: float | None = None
    """Mean generator loss over the round's iterations, its class term included."""
    train_s: float | None = None
    """Seconds of training in the round."""
    exchange_s: float | None = None
    """Seconds of exchanging and mixing in the round, where it is known."""
    metrics: dict[str, float | None] | None = None
    """The round's mean of each value that a task's `step` returned, under its own name."""
    used_s: float | None = None
    """How many seconds of the run's `minutes` have passed, if it has that limit."""


class UpdateClipped(Body, frozen=True, kw_only=True):
    """A worker's model update had values beyond `fl.secure_limit`, the range that secure
    aggregation can encode. They were clipped before the update was sent."""

    round: int
    """Number of the round, from 1."""
    values: int
    """Number of clipped values."""


class SumFailed(Body, frozen=True, kw_only=True):
    """A round of secure aggregation (`fl.secure`) failed. Either the coordinator could not compute
    the sum of the workers' updates and repeats the round, or a worker left the round because it was
    asked to reveal a secret that it must keep."""

    round: int
    """Number of the round, from 1."""
    reason: str
    """Description of the failure."""


class Agreed(Body, frozen=True, kw_only=True):
    """The vote after training (`final = "agree"`) is over, and the node has adopted the winning
    generator and discriminator."""

    origin: str
    """Node that has trained the pair."""
    votes: int
    """Votes for it that the node knows of."""
    merit: float | None = None
    """The pair's estimated score by an average judge, from all votes; lower is better."""


class Averaged(Body, frozen=True, kw_only=True):
    """The last step of paired nodes is over, and the node has adopted their mean."""

    origin: str
    """Node at which the mean was completed. Nodes that name the same one hold the same networks."""
    nodes: int
    """Nodes whose networks are in the mean."""
    unconfirmed: list[str] | None = None
    """Neighbors that have not confirmed that they hold the same mean."""
    shares: dict[str, float] | None = None
    """Each node's share of the mean; a node that is not listed has none. Left out in runs of more
    than about 250 nodes."""
    left_out: list[str] | None = None
    """Neighbors whose networks this node has kept out of the mean, as they were out of line."""


MissingReason = Literal["left_out", "died", "left_early", "absent"]


class Confirmed(Body, frozen=True, kw_only=True):
    """After the last step, the nodes have told each other which generator they have saved. It is
    the group's result if more than half of the members hold it."""

    fingerprint: str | None = None
    """Fingerprint of this node's generator; left out unless the last step makes exact copies."""
    holders: int
    """Number of nodes that are known to hold it; 0 if the step had too few nodes to ask."""
    members: int
    """Number of nodes in the run."""
    nodes: list[str]
    """The first hundred of the holders."""
    is_unasked: bool | None = None
    """Whether the node has resumed with a last step that all members took, and has found no
    neighbor left to ask."""
    is_fetched: bool | None = None
    """Whether the node had missed the last step, and has fetched the result from a neighbor."""
    missing: dict[str, MissingReason] | None = None
    """Up to eight nodes that the result lacks, as their neighbors have reported, each with the code
    of its problem."""


CheckOutcome = Literal["leak", "inconclusive", "no leak found"]


class SiteChecked(Body, frozen=True, kw_only=True):
    """A site has checked the last generator against its own images, or has told the node so."""

    site: str
    """That site's node."""
    outcome: CheckOutcome
    """`inconclusive` means that it has found no leak, with too few held-out images."""


class Scores(Body, frozen=True, kw_only=True):
    """The node's generator was scored."""

    round: int
    """Rounds finished."""
    iterations: int
    """Iterations of the node so far."""
    fid: float | None = None
    """Fréchet distance between the scorer's features of real and generated images; lower is
    better."""
    ms: float | None = None
    """The Inception score by the data set's own scorer; higher is better."""
    samples: int
    """Number of generated images or test examples. FIDs are comparable only at equal numbers."""
    after: Literal["agree", "average"] | None = None
    """The last step (`final`) that was applied after training and before this score."""
    epsilon: float | None = None
    """Privacy cost ε so far for an image of the node's shard, at `privacy.delta`. A coordinator
    reports that of the smallest shard. Left out without differential privacy."""
    fid_all: float | None = None
    """FID against the pooled test images of all nodes that share statistics; left out if those
    statistics are unknown."""
    nodes_all: int | None = None
    """Number of nodes whose test images `fid_all` uses."""
    images_all: int | None = None
    """Number of test images that `fid_all` uses."""
    metrics: dict[str, float | None] | None = None
    """The metrics of a user's `Task`, by name."""
    uncertainty: Uncertainty | None = None
    """[The FID's margin](../methods/scores.md#uncertainty). `fid` and `ms` are means over
    its `draws`, each of `samples` images. Left out for a loss."""
    initial_fid: float | None = None
    """The score of the network with which the run began."""


class Evaluated(Scores, frozen=True, kw_only=True):
    """The node's model was evaluated on `samples` test examples. Runs that train one network
    instead of a GAN write this record in place of `scores`."""

    fid: float | None = msgspec.field(default=None, name="loss")
    """The mean loss; lower is better."""
    ms: float | None = msgspec.field(default=None, name="accuracy")
    """Share of examples classified correctly (classifiers only)."""


class StatisticsShared(Body, frozen=True, kw_only=True):
    """Several nodes pooled the feature statistics of their test images. Later `scores` records
    include `fid_all`, the FID against these pooled statistics."""

    nodes: int
    """Number of nodes that contributed statistics."""


class Quality(Body, frozen=True, kw_only=True):
    """At the end of the run, the node's generator was evaluated in more detail than during
    training, including precision, recall and class coverage."""

    round: int
    """Rounds finished."""
    iterations: int
    """Iterations of the node so far."""
    samples: int
    """Number of generated images used for FID, MS and the class metrics."""
    fid: float | None = None
    """FID as in `scores`, measured on `samples` images."""
    ms: float | None = None
    """MS as in `scores`, measured on `samples` images."""
    compared: int
    """Number of real images, and of generated ones, used for precision and recall."""
    precision: float | None = None
    """Share of generated images that look like test images, in [0, 1]."""
    recall: float | None = None
    """Share of test images that look like generated images, in [0, 1]."""
    classes: float | None = None
    """Number of classes that at least one generated image in 1,000 belongs to, by the scorer."""
    class_kl: float | None = None
    """KL divergence of the histogram from the shares of the training labels, in nats; 0 if every
    class has its share."""
    sure: float | None = None
    """Share of generated images that the scorer classifies with at least 90 % confidence."""
    nearest: float | None = None
    """Mean Euclidean distance to the nearest training image, over the pixels in [-1, 1]."""
    nearest_samples: int
    """Number of generated images used for `nearest` and `copies`."""
    copies: float | None = None
    """Share of generated images nearer to a training image than 99 % of the test images are."""
    copies_limit: float | None = None
    """The share of copies above which the generator counts as copying."""
    margin: float | None = None
    """Half the width of the FID's 95 % interval."""
    histogram: list[float | None]
    """Share of the generated images in each class, by the scorer."""


class Recognition(Body, frozen=True, kw_only=True):
    """The node tested how well its discriminator tells real images of each class from generated
    ones. With `score.discriminators` on, this happens whenever the generator is scored."""

    iterations: int
    """Iterations of the node so far."""
    samples: int
    """Number of real test images over all classes. As many images are generated."""
    classes: list[float | None]
    """For each class, how often the discriminator rates a real test image above a generated one, in
    [0, 1]. Near 0, the class is forgotten; `null` means that it has no test images."""


class Disagreement(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """How one site's images contradict those of most sites that they can be compared with."""

    site: str
    """Id of the site's node."""
    others: list[str]
    """Ids of the nodes that it contradicts. If there is only one, either may be right."""
    reason: Literal["labels", "negatives"]
    """`labels`: some of its classes look like other classes there. `negatives`: its images look
    like negatives of theirs."""
    classes: dict[str, str] | None = None
    """For `labels`, the names of those classes, each with the class that it looks like there."""


class SitesCompared(Body, frozen=True, kw_only=True):
    """A node has compared what its `joint-` generator has learned of each site's classes. This
    comes with the scores, once two sites have trained enough. A node's latest record holds."""

    iterations: int
    """Iterations of the node so far."""
    disagreements: list[Disagreement]
    """The sites whose images contradict the others'. They go on training like all others."""


class Consensus(Body, frozen=True, kw_only=True):
    """How far the nodes' network weights are from their mean, as a root mean square over the nodes:
    `sqrt(1/n Σ ‖x_i - x̄‖²)`."""

    round: int
    """Rounds finished."""
    iterations: int | None = None
    """Iterations of each node so far, where they agree."""
    g: float | None = None
    """Consensus distance of the generators."""
    d: float | None = None
    """Consensus distance of the discriminators."""
    distances: dict[str, float] | None = None
    """Distance of each node's generator from the mean generator: `‖x_i - x̄‖`."""


class SamplesSaved(Body, frozen=True, kw_only=True):
    """The node saved sample images, generated from fixed noise."""

    path: str
    """PNG file, relative to the run directory: images side by side, without gaps."""
    iterations: int
    """Iterations of the node so far."""
    count: int
    """Number of images."""
    columns: int
    """Images in a row."""


class CheckpointSaved(Body, frozen=True, kw_only=True):
    """The node's networks are on disk."""

    path: str
    """File, relative to the run directory where it lies in it."""
    iterations: int
    """Iterations of the node so far."""


class CheckpointFailed(Body, frozen=True, kw_only=True):
    """The node could not save a checkpoint; its previous one is intact. The node keeps training or,
    if training is over, tries to save again."""

    reason: str
    """The disk's error message."""


class CheckpointRestored(Body, frozen=True, kw_only=True):
    """The node resumed from a checkpoint."""

    path: str
    """Path of the checkpoint."""
    iterations: int
    """Iterations that the node had trained when they were saved."""


class RecordsDropped(Body, frozen=True, kw_only=True):
    """The disk was so slow that low-priority records were dropped."""

    kinds: dict[str, int]
    """Number of dropped records by kind, since the previous such record."""


class FaultInjected(Body, frozen=True, kw_only=True):
    """The simulator or a test broke something on purpose."""

    fault: str
    """Type of fault: `crash`, `delay`, `partition`, …"""
    peer: str | None = None
    """The other end, where the fault is on an edge."""
    nodes: list[str] | None = None
    """The nodes on one side of a partition."""
    detail: str | None = None
    """Description of the fault."""


class Unknown(msgspec.Struct, frozen=True, kw_only=True):
    """A log record of a kind that this version of p2pgan does not know, written by a newer one."""

    raw: dict[str, Any]
    """The whole line."""


AnyBody = (
    RunStarted
    | NodeStarted
    | NodeStopped
    | RunOutcome
    | NodeDegraded
    | StateChanged
    | Account
    | PeerJoined
    | LinkChanged
    | PeerSuspected
    | PeerRecovered
    | PeerDegraded
    | PeerLost
    | PeerRefused
    | PeerOutOfLine
    | OverlayChanged
    | VectorSent
    | VectorReceived
    | VectorMixed
    | VectorReturned
    | VectorJudged
    | VectorDropped
    | Traffic
    | RoundFinished
    | UpdateClipped
    | SumFailed
    | StatisticsShared
    | Agreed
    | Averaged
    | Confirmed
    | SiteChecked
    | Scores
    | Evaluated
    | Quality
    | Recognition
    | SitesCompared
    | Consensus
    | SamplesSaved
    | CheckpointSaved
    | CheckpointFailed
    | CheckpointRestored
    | RecordsDropped
    | FaultInjected
)
"""Every body of this version."""


def kind_of(body: type[Body]) -> str:
    """Returns the `kind` string that the log uses for a record class, such as `node_started`."""
    tag = body.__struct_config__.tag
    assert isinstance(tag, str)
    return tag


KINDS: dict[str, type[Body]] = {kind_of(body): body for body in AnyBody.__args__}
"""Body of each kind, in the order of the reference page."""


VECTORS: Final = frozenset(
    kind_of(body) for body in (VectorSent, VectorReceived, VectorMixed, VectorJudged, VectorDropped)
)
"""The kinds of record that describe the transfer of a vector."""

LESSER: Final = frozenset(
    kind_of(body)
    for body in (
        *(NodeDegraded, PeerSuspected, PeerRecovered, PeerDegraded),
        *(RoundFinished, UpdateClipped, Recognition, Consensus, SamplesSaved),
    )
)
"""Kinds that are dropped when the disk stalls, since they are frequent or soon superseded. Vectors,
scores, joins and losses are always written."""


class Record(Envelope, frozen=True, kw_only=True):
    """One parsed line of the log: the fields that all records share, and a kind-specific `body`."""

    body: AnyBody | Unknown

    def to_dict(self) -> dict[str, Any]:
        """Returns the record as one flat dictionary, without unset optional fields."""
        if isinstance(self.body, Unknown):
            return dict(self.body.raw)
        fields: dict[str, Any] = msgspec.to_builtins(self)
        body = fields.pop("body")
        return {**fields, **body}


def _line_of(kind: str, body: type[Body]) -> type[msgspec.Struct]:
    fields = [(f.name, f.type) for f in msgspec.structs.fields(Envelope) if f.name != "kind"]
    return msgspec.defstruct(
        body.__name__,
        fields,
        bases=(body,),
        tag=kind,
        kw_only=True,
        frozen=True,
        gc=False,  # JSON holds no cycles
        namespace={
            "kind": kind,
            "body": property(lambda line: line),
            "to_dict": lambda line: msgspec.to_builtins(line),
        },
    )


LINES: Final = tuple(_line_of(kind, body) for kind, body in KINDS.items())
"""For each kind, a subclass of its body with the envelope's fields, to decode a line in one pass.

An object of it works like a `Record` whose `body` is the object itself. It equals no plain body.
"""


def _plain(value: object) -> object:
    """Converts a NumPy float or string to the built-in type, so that it can be encoded as JSON."""
    for kind in (float, str):
        if isinstance(value, kind):
            return kind(value)
    raise TypeError(f"{type(value).__name__} does not belong in a record")


encode = msgspec.json.Encoder(enc_hook=_plain).encode
"""JSON on one line, as bytes; numbers that are not finite become `null`."""
