"""The configuration as typed dictionaries, which editors complete and type checkers check.

Generated from `p2pgan/config/` by `python tools/make_settings.py`.
"""

from typing import Literal, TypedDict

from p2pgan.library.argument_types import LossLike, RuleLike
from p2pgan.library.paths import PathLike


class TrainSettings(TypedDict, total=False):
    """Training between exchanges."""

    loss: LossLike
    """`minimax`, `nonsaturating`, `hinge`, `lsgan`, `wgan-gp`, `relativistic` (paired images, R1
    and R2 penalties); with `--set` also your own, `FILE.py:NAME`."""
    discriminator_steps: int
    """L: discriminator steps per generator step."""
    learning_rate: float | None
    """The step size of a single network, or of both of a GAN; `None`: by the model."""
    learning_rate_g: float | None
    """The generator's step size; `None`: `train.learning_rate`."""
    learning_rate_d: float | None
    """The discriminator's step size; `None`: `train.learning_rate`."""
    optimizer: Literal["adam", "sgd"]
    """`adam`, or `sgd`: plain steps along the gradient, without moments."""
    beta1: float
    """Adam's first-moment decay; GANs want less than 0.9."""
    beta2: float
    """Adam's second-moment decay."""
    gradient_penalty: float
    """Penalty weight of `wgan-gp`, and γ of `relativistic`."""
    init: Literal["he", "glorot"]
    """Initial weights: `he` (2015, leaky-ReLU gain) or `glorot` (2010)."""
    conditional: bool
    """ACGAN: labels enter the latent, and the discriminator also classifies."""
    ema: float
    """Decay per iteration of a local running mean of the generator, scored and sampled in its
    place; it follows exchanges gradually. 0.999 spans about 1,000 iterations; 0: off."""
    tracking: bool
    """Gradient tracking: nodes correct their steps by the others' movement. Doubles traffic, but
    differing shards need far fewer exchanges."""
    proximal: float
    """FedProx: share of the way back to the last exchange that both networks are pulled each
    iteration. Nodes stay closer and learn more slowly."""
    augment: bool
    """ADA, for small shards: flip, translate and change the brightness of the discriminator's
    inputs, more as it overfits. Generated images stay plain."""
    projection: bool
    """With `conditional`: judge an image within its class instead of classifying it; images vary
    more. For built-in models and losses without gradient penalty."""
    precision: Literal["float32", "bfloat16"]
    """The arithmetic of products and convolutions; weights stay float32. `bfloat16` applies where
    the hardware has it, and float32 elsewhere. Nodes may differ in it."""


class ExchangeSettings(TypedDict, total=False):
    """Partners and weights of an exchange."""

    draw: Literal["auto", "permutation", "push", "schedule"]
    """`permutation`: each node sends to one and hears from one. `push`: each sends to `fanout`
    random neighbors. `auto`: the overlay's `schedule` if it has one; else permutation in lockstep,
    and push in daemons, where weights travel, or with `probability` below 1. `ad-psgd` always draws
    pairs."""
    fixed_points: bool
    """A permutation may pair a node with itself, as in the thesis."""
    fanout: int
    """Neighbors per push. More mix faster, with proportional traffic."""
    probability: float
    """Chance that a node pushes or asks for a pair after a round (GoSGD's p)."""
    staleness: str
    """`none`, or `polynomial:A`: `gossip` and `gossip-ind` weigh a vector s rounds older than the
    receiver's by `(1+s)^-A`. Lockstep has no older ones."""
    weighting: Literal["auto", "samples", "uniform"]
    """A node's weight in `gossip`: its number of images (`samples`), or `uniform`. `auto`:
    `samples` with own images and without `robust`."""
    threshold: float
    """Send only once a network has moved by this share of its norm since the last send; 0: every
    round. For `gossip`, `gossip-ind`, `gosgd` and `push-sum`."""
    moments: Literal["stay", "reset", "travel"]
    """Adam's moments `stay`, `reset` to 0 (on every node after every round), or `travel` and are
    mixed (triple traffic)."""


class SwapSettings(TypedDict, total=False):
    """How `gossip-swap` moves discriminators."""

    every: int
    """Rounds between swaps. Where shards differ much, a discriminator forgets other shards within a
    few iterations."""
    average_every: int
    """Rounds between averages of generators, which follow `[exchange]`."""
    draw: Literal["tour", "random"]
    """The partner. `tour`: the neighbor that the discriminator has not visited for longest;
    `random`: any."""
    moments: Literal["travel", "reset", "stay"]
    """Adam's moments of a moving discriminator `travel` (triple traffic), `reset` to 0, or `stay`
    for the next."""
    kept: float
    """Share of a node's discriminator mixed into the one it receives. A little helps with similar
    shards and is harmless with others, if generators are averaged every round; else take 0."""
    wait_s: float
    """A daemon's wait for a partner before it trains on. One unreachable for so long amid a swap
    counts as dead."""


class CodecSettings(TypedDict, total=False):
    """Compression of networks, equal on all nodes, for algorithms that average or swap them."""

    format: Literal["float32", "bfloat16", "int8"]
    """For weights and travelling moments. `float32`: 4 bytes, exact. `bfloat16`: 2 bytes, within
    0.8%. `int8`: 1.03 bytes, within 0.8% of the largest of 128 adjacent values; batch-norm
    statistics stay exact."""
    factored: bool
    """Send only row and column means of Adam's second moments: almost no traffic."""
    feedback: bool
    """Add what the last message left out to the next, so that errors cancel. Not for swapped
    discriminators; sparse gossip has it by itself."""
    sparse: str
    """Send changes instead of networks: `top:SHARE`, the largest of each tensor, `rank:R`, or
    `none`. `auto`: `top:0.01` for `adacomp`, else `none`. Whole networks keep `codec.format`."""
    bits: int
    """Bits of a sparse value, 2 to 8, before entropy coding."""
    copies: int
    """Neighbors for which sparse gossip keeps a copy; others get whole networks."""


class ReplaySettings(TypedDict, total=False):
    """Generated images shown as real: the node's own as of the last exchange, or with
    `gossip-samples` other nodes'."""

    share: float | None
    """Generated share of each real batch. `None`: 0; with `gossip-samples` each sender counts as
    much as the own shard."""
    images: int
    """Images kept per generator, and sent per exchange by `gossip-samples`, at a byte per value."""
    alone: float
    """`gossip-samples`: share of iterations trained alone; then each node generates once and
    forwards others' images. 0: new images at every exchange, none forwarded."""


class JudgesSettings(TypedDict, total=False):
    """How `md-gan` and `gossip-feedback` combine several discriminators."""

    rule: Literal["mean", "odds", "forgiver-first", "forgiving"]
    """`mean` of the losses. `odds`: their odds, weighted by shard size, sum to those of one
    discriminator with all data (UA-GAN). `forgiver-first`: the one that finds an image most real
    (F2U). `forgiving`: a mean that favors those (F2A). Except with `mean`, all judge one batch and
    learn from another, ignoring `md.batches`."""
    sharpness: float
    """λ of `forgiving`: 0 averages probabilities, large values approach `forgiver-first`."""
    relative: float | None
    """Share of generated images taught as real, so that discriminators still rank generated ones.
    `None`: 0.8, with `mean` 0."""
    asked: int
    """`gossip-feedback`: most neighbors that also judge a node's images each iteration, with
    proportional traffic."""
    reminding: float
    """Simulated `md-gan` with `coordinator.lose_every`: weight of a term that keeps images near
    those made when a worker was last lost (TDGAN)."""


class ScoreSettings(TypedDict, total=False):
    """When and how generators are scored."""

    every: int | None
    """Rounds between scores; 0: only at the end; `None`: by `score.times`."""
    times: int
    """Approximate number of scores per run."""
    samples: int
    """Generated images per score (thesis: 500). Compare FIDs of equal sizes only. Of a single
    network, the most test examples; a new run takes 10,000."""
    scorer: str | None
    """The feature network. `None`: the data set's classifier, or else `random`, which is untrained
    and shows only large differences. A new run on your own images takes `dinov2`. It and `resnet18`
    are downloaded once from huggingface.co; `inception` needs the extra of its name."""
    all_sites: bool
    """Do not reward a generator for forgetting other sites. A simulation scores it against the test
    images of all sites; a daemon scores the images that it makes for its own site, and keeps the
    best by the shared score if there is one."""
    final_samples: int
    """Images per generator for the final quality (FID, MS, precision, recall, classes, nearest
    training images); 0: off."""
    final_nodes: int
    """Most nodes whose final quality is measured, evenly spaced."""
    shared: bool
    """Add up masked statistics of own test images, to score against those of all nodes. A node
    needs twice as many test images as the scorer has features."""
    discriminators: bool
    """Test discriminators on each class at every score, for `p2pgan logs discriminators`."""
    patience: int
    """Stop after this many scores in a row without a new lowest FID; 0: never. Lockstep takes the
    nodes' mean, a daemon its own; in virtual time only coordinators stop early."""


class SamplesSettings(TypedDict, total=False):
    """Images of fixed latents, equal on all nodes, saved as a PNG in `nodes/ID/samples/` at every
    score."""

    images: int
    """Images per file; 0: none."""
    nodes: int
    """Most nodes that save them, evenly spaced."""


class SiteSettings(TypedDict, total=False):
    """How your own images are read: `data`, `folder:PATH`, or a subfolder of `sites:PATH`."""

    together: str
    """Images, such as a patient's, never split between training and tests. `patient`: as tables,
    names or scans say; `auto`: the same where they do, without privacy; `folder`: a subfolder of a
    class; `name:SEPARATOR`: file names equal up to the separator, as in `name:_`; or `none`."""
    labels: str | None
    """A table of classes and patients (`--labels`). `None`: `metadata.csv`, `labels.csv` or
    `dataset.json` among the images."""
    label_column: str | None
    """The table's column of classes. `None`: the one with a usual name, such as `label`."""
    patient_column: str | None
    """The table's column of patients. `None`: the one with a usual name, such as `patient_id`."""
    fit: Literal["crop", "pad"]
    """For images that are not square: `crop` takes the middle, and `pad` adds black."""
    keep_masks: bool
    """Train on files that are named as masks and look like masks."""
    test_share: float
    """Share of images held out for scores."""
    share_classes: bool
    """Log class names and counts, for the log's readers to see, even of private images (`data`, or
    differential privacy)."""


class CoordinatorSettings(TypedDict, total=False):
    """Deadlines and checkpoints of `fl-gan` and `md-gan`."""

    deadline_first_s: float
    """Deadline while too few answers are known; at least 4 times the longest so far."""
    deadline_min_s: float
    """Shortest deadline."""
    deadline_spread: float
    """The deadline is the median answer time plus this many spreads (1.48 median absolute
    deviations), and at least 1.5 medians."""
    lost_after_s: float
    """Time, at least 4 deadlines, until a silent worker and its discriminator are given up. While
    too few answers are known, only a broken connection counts."""
    wait_s: float
    """Time that a worker waits for a lost coordinator before it saves and stops."""
    checkpoint_every: int
    """Rounds between the coordinator's checkpoints; 0: only at the end."""
    lose_every: int
    """Simulated MD-GAN loses a random worker, with shard and discriminator, every so many
    iterations (thesis, figure 5.6: `I/n`); 0: never."""


class FederatedSettings(TypedDict, total=False):
    """Selection and averaging of `fl-gan`, `asgd` and `adacomp`."""

    fraction: float
    """C: share of the workers in a round; at least one."""
    over_selection: float
    """Daemons ask this many times as many workers and take the fastest; lockstep does not."""
    weighting: Literal["samples", "uniform"]
    """A worker's weight: its number of images (`samples`), or `uniform`."""
    send: Literal["weights", "deltas"]
    """Workers return `weights`, or the round's `deltas`. Traffic and, up to rounding, the mean are
    equal; lockstep ignores it."""
    momentum: float
    """β of the coordinator's step `v ← βv + mean change`, `x ← x + ηv` (Hsu et al. 2019); 0: plain
    mean. Lower `fl.step_size` with it."""
    step_size: float
    """η of the coordinator's step. A steady change grows by `η/(1-β)`; above 1, generators tend to
    collapse."""
    secure: bool
    """Mask updates, so that the coordinator learns only their mean (Bonawitz et al. 2017). A round
    then needs over two thirds of its workers."""
    secure_limit: float
    """Largest absolute masked value; larger ones are clipped and logged. The mean is exact to about
    2⁻³¹ of it."""
    elastic: float
    """β: share of its own networks that a worker keeps when it takes the coordinator's (EASGD,
    with `fl.step_size` as α); 0: FL-GAN."""
    fairness: float
    """q of q-FFL: a worker's weight is multiplied by its loss (a GAN's FID on its shard) to this
    power."""
    staleness: Literal["auto", "none", "delay", "parameter"]
    """Divisor of a late update. `delay` (`asgd`): steps since the worker got its model;
    `parameter` (`adacomp`): only those that changed each parameter."""
    buffer: int
    """Updates whose mean is one step of `asgd` and `adacomp` (softsync)."""


class SplitSettings(TypedDict, total=False):
    """MD-GAN: one generator at the coordinator, discriminators that move between workers."""

    discriminators: int | None
    """n: discriminators, at most one per worker; `None`: one on each."""
    batches: int | str
    """k: batches generated per iteration, up to n; `log`: ⌊log n⌋, at least 1."""
    logarithm: Literal["binary", "natural"]
    """Base of `log`: `binary` (the thesis), or `natural`, which stored runs of 0.1.0 keep. The
    coordinator's value counts."""
    moves: bool
    """Move discriminators to random workers after every round."""
    moments: Literal["travel", "reset"]
    """Adam's moments of a moving discriminator `travel` (triple traffic) or `reset` to 0."""
    initial: Literal["different", "same"]
    """Discriminators start with `different` weights or the `same`."""
    models: list[str] | tuple[str, ...]
    """Models for the same images whose discriminators are dealt out in turn; empty: the run's."""
    asynchronous: bool
    """Apply each feedback on arrival."""
    staleness: Literal["none", "delay", "parameter"]
    """Divisor of a late asynchronous feedback. `delay`: generator updates since its batches;
    `parameter`: only those that changed each parameter (AdaComp, for sparse feedback)."""
    share: float
    """Share of feedback values sent, largest magnitudes first. Positions go along, so only below
    0.5 saves traffic."""
    images: Literal["float32", "bytes"]
    """Generated batches travel as `float32`, or rounded to `bytes`, which halves the traffic
    between coordinator and workers."""


class RobustSettings(TypedDict, total=False):
    """Mixing rules that withstand hostile members."""

    generator: RuleLike
    """`mean`, `median`, `trimmed-mean:F`, `krum:F`, `multi-krum:F,M`, `geometric-median`,
    `centred-clipping[:TAU]`, `clipped-gossip[:K]`, or your own `FILE.py:NAME`; F counts tolerated
    attackers. It combines workers' generators (`fl-gan`), feedback on the same images (`md-gan`),
    or a node's and its neighbors' generators (`gossip`, `gossip-ind`). There take `clipped-gossip`:
    a neighbor of weight w moves a node at most wK (K=2) times as far as its training since it last
    mixed."""
    discriminator: RuleLike
    """The rule for discriminators; `same`: the generators'. `md-gan` mixes none."""
    score_gate: float
    """`gossip`, `gossip-ind`: drop a network that does this many times worse than the node's own on
    100 local images; 0: off. At 3, honest ones pass. Costs a few passes per arrival."""


class PrivacySettings(TypedDict, total=False):
    """Differential privacy per image, or per group of `site.together`. Each node decides for
    itself. With a GAN it needs `p2pgan[privacy]`."""

    noise: float
    """σ: standard deviation of the noise on a batch's summed gradients, in units of `privacy.clip`.
    More lowers ε; 0: off."""
    epsilon: float | None
    """The whole run's ε, instead of `noise`. Without a `model`, it chooses the best private one."""
    delta: float
    """δ: probability that ε fails; keep it well below one over a shard's size."""
    clip: float
    """C: limit of one image's gradient norm (Euclidean, whole discriminator). Lower means less
    noise, more distortion."""
    budget: float | None
    """The ε that a node never exceeds; by default that of the planned run. `--resume` needs a
    larger one to extend a private run."""


class VirtualSettings(TypedDict, total=False):
    """Machines, links and faults of `simulate --clock virtual`, all drawn from the seed. Times are
    virtual; rounds and iterations are those at speed 1."""

    train: Literal["networks", "gradient-free", "none"]
    """`networks`; `gradient-free`, a cheap stand-in on small vectors; or `none`, which only takes
    time. The last two need no data and allow thousands of nodes."""
    preset: Literal["none", "extreme", "random"]
    """`extreme`, as in the gossip-learning literature: half of all messages lost, vectors up to ten
    rounds late, churn. `random`: every fault at a drawn rate, possibly 0. Non-default keys override
    it."""
    duration_s: float
    """Time until all nodes are stopped; 0: they finish their iterations."""
    score_every_s: float | None
    """Time between measuring scores and consensus; `None`: about a tenth of the run; 0: only at the
    end."""
    score_nodes: int
    """Most nodes scored, evenly spaced; at the end all."""
    check: bool
    """Check the invariants after every event."""
    check_nodes: int
    """Most nodes whose own invariants are checked, evenly spaced. With more nodes than that, the
    whole overlay is swept once a minute instead of every five seconds."""
    iteration_s: float
    """Length of an iteration."""
    speeds: str
    """Machine speeds: `equal` (1); `lognormal:SIGMA` (median 1); `classes:SHARExSPEED,…` (thesis:
    `classes:0.3x100,0.4x10,0.3x1`); or `file:PATH`, a CSV of `node` and `speed` for every node."""
    pauses: float
    """Pauses in training per machine and hour."""
    pause_s: float
    """Mean length of a pause (exponential)."""
    latency_s: float | str
    """Per message: a number, `uniform:FROM,TO`, `lognormal:MEDIAN,SIGMA`, or `overlay` (the edge
    attribute of this name)."""
    bandwidth_mbps: float | str
    """Mbit/s per connection and direction: `unlimited`, any form of `virtual.latency_s`, or
    `home:DOWN,UP`, shared by a machine's connections."""
    delay_rounds: float
    """Delay whole vectors uniformly by up to this many rounds; later messages overtake. For gossip,
    like all message faults."""
    loss: float
    """Share of messages and whole vectors lost."""
    duplication: float
    """Share of messages and whole vectors that arrive twice."""
    reordering: float
    """Share of messages and vectors held back by up to a round."""
    corruption: float
    """Share of messages and single chunks with a flipped bit."""
    crash: float
    """Crash probability per iteration (thesis, section 3.3.4: 0.0004)."""
    restart_s: float
    """Mean time until a crashed node restarts from its checkpoint (exponential); 0: never."""
    sessions: str
    """When machines are on; they keep their state. `none`: always; `lognormal:MEAN_S,SIGMA,OFF_S`:
    on and off with these means; `file:PATH`: a CSV of `node`, `on_s` and `off_s` per session,
    covering every node."""
    joins: float
    """Chance of each node but the first to join late, in the run's first half."""
    partitions: float
    """Splits of the overlay into two halves, per hour."""
    partition_s: float
    """Mean length of a partition (exponential)."""
    freezes: float
    """Freezes (silent but alive) per node and hour."""
    freeze_s: float
    """Mean length of a freeze (exponential)."""
    full_disks: float
    """Spells without room to save, per node and hour."""
    full_disk_s: float
    """Mean length of such a spell (exponential)."""
    calm_s: float
    """Fault-free time at the end of `duration_s`, to show lasting damage."""


class DaemonSettings(TypedDict, total=False):
    """Daemons, also those in virtual time."""

    wait_s: float
    """Wait for all neighbors before training starts without the missing."""
    drain_s: float
    """Time that a stopping node gives transfers to finish."""
    final_wait_s: float
    """Wait for unseen nodes before the last step. Connected nodes that still train are awaited,
    unless this is 0. A finished relay stays as long."""
    final_round_s: float
    """Time between rounds of the last step."""
    chunk_bytes: int
    """Size of a vector's frames; less on slow links. Large frames delay heartbeats until such a
    link is cut."""
    threads: int
    """CPU threads for training. A new run of a large model takes all that the machine has."""
    checkpoint_every: int
    """Rounds between a peer's checkpoints; 0: only at the end."""
    checkpoint_s: float
    """Time without a checkpoint after which a peer saves at a round's end; 0: never. Not in virtual
    time."""
    stalled_s: float
    """Time without progress in training until a node reports itself degraded; other work gets
    twelve times as long."""
    http: str
    """`HOST:PORT` or local port for `/healthz`, `/readyz` and `/metrics`; empty: off. Under `p2pgan
    up` further nodes take the next ports."""
    tape_mb: float
    """Size at which a node stops recording its tape, a file beside the log for `p2pgan logs
    replay`; 0: no tape. A busy node writes about 1 MB a minute."""
    readers: list[str] | tuple[str, ...]
    """Ids whose keys may fetch the log (`p2pgan logs fetch`); `*`: every admitted caller; empty:
    none. Logged losses reveal more of the data than networks do."""
    relays: int
    """Most circuits relayed between neighbors that cannot call each other, two per pair; 0: off.
    The relay cannot read them."""


class MembershipSettings(TypedDict, total=False):
    """Failure detection in gossip runs; coordinators use deadlines. Unset keys follow the
    preset."""

    preset: Literal["auto", "off", "local", "lan", "wan"]
    """Timing for one machine (`local`), one site (`lan`) or several (`wan`). `auto`: `local` under
    `p2pgan up`, `lan` for other daemons, `off` in virtual time."""
    probe_s: float | None
    """Time between a node's probes, each to another neighbor."""
    timeout_s: float | None
    """Timeout of a probe; later the answers' median plus a multiple of their spread, if longer."""
    helpers: int | None
    """Members asked to probe a silent one."""
    suspicion: float | None
    """Probe intervals that a suspect has to refute, times max(1, log₁₀ members); up to six times as
    many while unconfirmed."""
    rumor_s: float | None
    """Time between messages with news alone; probes carry news too."""
    mend: bool
    """Connect the neighbors of a lost member."""
    joins: bool
    """Admit members that the overlay file lacks."""
    views: Literal["auto", "table", "partial"]
    """`table`: every node knows all members. `partial`: each knows a few (HyParView), and the
    overlay gives only its first neighbors. `auto`: `partial` above 1,000 nodes, if all other
    settings go with it. The same at all nodes."""
    active: int
    """Most neighbors under partial views."""
    passive: int
    """Most members known besides, from which lost neighbors are replaced."""


class GateSettings(TypedDict, total=False):
    """Checks of arriving vectors. Sender, id, size, digest and finiteness are always checked."""

    norm: float
    """Refuse a vector if a layer's norm exceeds this multiple of the receiver's usual one, which
    follows accepted vectors; 0: off. With `fl.secure` the mean is checked, and a refused round
    repeated. Not in lockstep."""


class EngineSettings(TypedDict, total=False):
    """Use of the machine. It changes only rounding, which long training amplifies like another
    seed; equal threads, blocks and processes repeat a run exactly."""

    threads: int | None
    """Processors of a simulation; `None`: all that it may use. Daemons: `daemon.threads`."""
    block_nodes: int | None
    """Nodes trained in one computation; `None`: as many as fit the cache."""
    precision: Literal["float32", "tf32"]
    """On GPUs only, `tf32` rounds factors to 10 bits and should be several times faster (not
    measured)."""
    checkpoint_every: int
    """Rounds between a simulation's checkpoints; 0: by time alone. Daemons:
    `daemon.checkpoint_every`."""
    checkpoint_s: float
    """Seconds between the checkpoints of a resumable simulation, or more if saving would take over
    5 % of the time; 0: never."""
    resumable: bool
    """Save `state.zip` in lockstep, for `--resume`; about three times the size of all networks."""
    rank_timeout_s: float
    """Wait for a slow process of a simulation before giving up; an ended one is noticed at once."""


class LogSettings(TypedDict, total=False):
    """The log of a run."""

    part_bytes: int
    """Size at which a new part begins and the old is compressed to about a tenth; 0: never."""


class AttackSettings(TypedDict, total=False):
    """Hostile members that poison vectors or training images, and otherwise behave. Their scores do
    not count."""

    kind: Literal[
        "none",
        "sign-flip",
        "scaled",
        "noise",
        "dissensus",
        "little",
        "free-rider",
        "wrong-labels",
        "one-class",
        "inverted-images",
        "noise-images",
    ]
    """Sent instead of vector x: `sign-flip` -Sx; `scaled` Sx; `noise` normal values S times x's
    size; `dissensus` the receiver's vector, S times as far from the mean; `little` the others'
    mean, S standard deviations off (for these two a daemon knows its arrivals, lockstep
    everything); `free-rider` its arrivals, untrained, with noise S times their size. Poisoned
    training: `wrong-labels` (each class as the next), `one-class`, `inverted-images`,
    `noise-images`."""
    strength: float | None
    """S; `None`: by the kind."""
    nodes: int
    """Number of hostile members, drawn from the seed."""
    members: list[str] | tuple[str, ...]
    """Ids of hostile members, such as `["3","7"]`, instead of drawn ones."""
    nets: Literal["both", "G", "D"]
    """The poisoned networks."""


class Settings(TypedDict, total=False):
    """Everything that decides a run, the machine apart."""

    allow_disconnected: bool
    """Accept an overlay in several pieces."""
    dataset: str
    """`digits`, `mnist`, `cifar10`; `folder:PATH`: any images, cut into shards; `sites:PATH`: a
    private subfolder per node, or with `sites:A|B|` a path for each; `own`: each daemon's `data`.
    Subfolders with images are classes."""
    classes: list[str] | tuple[str, ...]
    """Ordered class names for own images; a node may lack some. Empty: the overlay file's, or the
    first node's."""
    images: int | None
    """Total training images, chosen at random; `None`: all. Fewer show long-run effects sooner."""
    partition: str
    """`iid`, `by-class`, `by-class:K`, `dirichlet:ALPHA` or `quantity:ALPHA`."""
    size: int | None
    """Side in pixels, 8 to 256, of the model that a new run chooses for your own images. `None`:
    theirs, up to 128."""
    start_from: str | None
    """A checkpoint of the same model that all nodes start from (`--from`), with new optimisers and
    iteration count."""
    iterations: int
    """Generator steps per node; with `fl.fraction`, if it is in every round."""
    exchange_every: int | None
    """Iterations between exchanges; `None`: by `exchange_epochs`, else 20 (`gossip-sites` 24,
    `gossip-swap` 1, `gossip-feedback` 5)."""
    exchange_epochs: float | None
    """Passes over the shard between exchanges; excludes `exchange_every`."""
    batch_size: int | None
    """Images per step; `None`: by the model."""
    final: Literal["none", "agree", "average"]
    """A last step by gossip: `agree` on the best networks, or `average` without training until all
    are nearly equal."""
    seed: int
    """Decides every random draw."""
    device: str
    """Where to train: `auto`, `cpu`, `cuda`, or a GPU by its number, such as `cuda:1`."""
    keys: PathLike
    """Folder of `p2pgan keys new`, to encrypt and authenticate daemons, or `none`. `auto`: the
    run's folder `keys` if there is one; `up` makes it."""
    defaults: Literal["best", "plain"]
    """`best`: a new run takes the best known values of the keys that are not set, as
    `p2pgan config` shows them. `plain`: the listed defaults, those of 0.1.0."""
    revision: int
    """Leave it unset. Replays of 0.1.0 take 1: that version's `gossip-ind` draws, norm gate and
    records. Runs stored with 2 keep their shorter last step and their way of reading images."""
    train: TrainSettings
    exchange: ExchangeSettings
    swap: SwapSettings
    codec: CodecSettings
    replay: ReplaySettings
    judges: JudgesSettings
    score: ScoreSettings
    samples: SamplesSettings
    site: SiteSettings
    coordinator: CoordinatorSettings
    fl: FederatedSettings
    md: SplitSettings
    robust: RobustSettings
    privacy: PrivacySettings
    virtual: VirtualSettings
    daemon: DaemonSettings
    membership: MembershipSettings
    gate: GateSettings
    engine: EngineSettings
    log: LogSettings
    attack: AttackSettings
