"""The configuration as typed dictionaries, which editors complete and type checkers check.

Generated from `p2pgan/config/` by `python tools/make_settings.py`.
"""

from typing import Literal, TypedDict

from p2pgan.library.kinds import LossLike, RuleLike
from p2pgan.library.paths import PathLike


class TrainSettings(TypedDict, total=False):
    """How each node trains between two exchanges."""

    loss: LossLike
    """`minimax`, `nonsaturating`, `hinge`, `lsgan`, `wgan-gp`, or `relativistic`, which pairs
    images and has the penalties R1 and R2; with `--set` also your own, `FILE.py:NAME`."""
    discriminator_steps: int
    """L: discriminator steps before each generator step."""
    learning_rate_g: float | None
    """Adam's step size of the generator; `None`: the model's usual one."""
    learning_rate_d: float | None
    """Adam's step size of the discriminator; `None`: the model's usual one."""
    beta1: float
    """Adam's decay of the first moment; GANs want it lower than 0.9."""
    beta2: float
    """Adam's decay of the second moment."""
    gradient_penalty: float
    """Weight of the gradient penalty of `wgan-gp`, and γ of `relativistic`."""
    init: Literal["he", "glorot"]
    """Initial weights: He et al. 2015 with the leaky-ReLU gain, or Glorot and Bengio 2010."""
    conditional: bool
    """ACGAN: labels enter the latent, and the discriminator also classifies."""
    ema: float
    """Decay, per iteration, of a running mean of the generator's weights, which every node keeps to
    itself, and which is scored and sampled in the generator's place. 0.999 looks back about 1,000
    iterations; 0: none. It follows an exchange only in the iterations after it."""
    tracking: bool
    """Gradient tracking: nodes tell each other how far training moves them, and each corrects its
    own steps by how the others moved. It costs the traffic of the networks once more, and where
    shards differ far fewer exchanges do."""
    proximal: float
    """Share of the way back to where they were after the last exchange that both networks are
    pulled in every iteration (FedProx): it keeps nodes near each other, and slows them down."""
    augment: bool
    """For small shards: the discriminator sees all images flipped, translated and shifted in
    brightness, the more often the more it overfits (ADA). The generator's images stay plain."""
    projection: bool
    """With `conditional`: the discriminator judges whether an image is a real one of its class,
    and does not classify. Images vary more than with ACGAN. For built-in models, and losses
    without a gradient penalty."""


class ExchangeSettings(TypedDict, total=False):
    """Who is drawn at an exchange."""

    draw: Literal["auto", "permutation", "push"]
    """`permutation`: everyone sends to one and hears from one; `push`: everyone sends to `fanout`
    random neighbors and hears from whoever chose it. `auto`: permutation in lockstep, push in
    daemons, which cannot agree on a permutation without a coordinator, and wherever weights travel
    or `probability` is below 1. `ad-psgd` draws pairs whatever it says."""
    fixed_points: bool
    """Whether a permutation may leave a node with itself (the thesis lets it)."""
    fanout: int
    """Neighbors that a push goes to. More mixes faster and costs as many times the traffic."""
    probability: float
    """Of a node's push, or of its asking for a pair, after a round (GoSGD's p): less costs less."""
    staleness: str
    """Weight of what `gossip` and `gossip-ind` average: `none`: the same for all; `polynomial:A`:
    `(1 + s)^-A` for what is s rounds older than the receiver's own, which counts 1. Nobody is
    behind in lockstep."""
    weighting: Literal["auto", "samples", "uniform"]
    """Weight of a node in the mean that `gossip` makes: the number of its images, or the same for
    all. `auto`: `samples` where nodes have images of their own, but not with `robust`."""
    threshold: float
    """A node sends only once one of its networks has moved so far since it last sent, as a share of
    the network's length: 0.02 is 2 %. 0: after every round. For `gossip`, `gossip-ind`, `gosgd`
    and `push-sum`."""
    moments: Literal["stay", "reset", "travel"]
    """What becomes of Adam's moments at an exchange: they stay as they are, start again at 0 (at
    every node and after every round, whoever was drawn), or travel with the networks and are mixed
    like them, at three times the traffic."""


class SwapSettings(TypedDict, total=False):
    """`gossip-swap`: when discriminators change places, and where they go."""

    every: int
    """Rounds between two swaps of discriminators. One that stays forgets what it saw elsewhere
    within a few iterations, where shards differ much."""
    average_every: int
    """Rounds between two averages of generators, which `exchange` says more about."""
    draw: Literal["tour", "random"]
    """Whom a node swaps with. `tour`: the neighbor where its discriminator has not been for
    longest; `random`: any."""
    moments: Literal["travel", "reset", "stay"]
    """What becomes of Adam's moments of a discriminator that moves: they go along, at three times
    the traffic, start again at 0, or stay where they are and serve the next one."""
    kept: float
    """Share of its own discriminator that a node keeps in the one that it gets. A little brings all
    of them slowly together, which helps where shards are alike, and does no harm where they are
    not, as long as generators are averaged every round. If not, take 0: they change places and
    nothing else."""
    wait_s: float
    """Longest time, in seconds, that a daemon waits for somebody to swap with; then it trains on
    with the discriminator that it has. A partner that cannot be reached for so long amid a swap
    counts as dead."""


class CodecSettings(TypedDict, total=False):
    """How networks are written that are exchanged: exactly, or rounded, so that less is sent.

    For `gossip`, `gossip-ind`, `gossip-swap`, `gossip-feedback` and `fl-gan`. All nodes of a run do
    the same.
    """

    format: Literal["float32", "bfloat16", "int8"]
    """Of every value, also of Adam's moments if they travel. `float32`: 4 bytes, exact.
    `bfloat16`: 2 bytes, off by 0.8 % at most. `int8`: 1.03 bytes, off by 0.8 % of the largest of
    128 neighbors at most; running statistics of batch norm stay exact."""
    factored: bool
    """Whether of Adam's second moments, where they travel, no more is sent than the means of the
    rows and columns of each matrix: next to nothing, in any format."""
    feedback: bool
    """Whether a node adds to each network what rounding has left out of the last that it sent, so
    that nothing is lost in the mean of many. Not for discriminators that change places."""


class ReplaySettings(TypedDict, total=False):
    """Generated images in the place of some real ones: of the node's own generator, as it was after
    the last exchange, or with `gossip-samples` of others."""

    share: float | None
    """Share of every real batch that is generated. `None`: 0, and with `gossip-samples` as much of
    each node whose images have come as of the own shard."""
    images: int
    """Images of one generator that a node keeps at most, and with `gossip-samples` sends at an
    exchange: a byte for every value of a pixel."""
    alone: float
    """`gossip-samples`: share of the iterations that nodes train alone. Then each makes its images,
    once, and sends those of others on. 0: each sends new ones at every exchange, and no others'."""


class JudgesSettings(TypedDict, total=False):
    """`md-gan`, `gossip-feedback`: how a generator learns from what several discriminators say."""

    rule: Literal["mean", "odds", "forgiver-first", "forgiving"]
    """What they make of an image together. `mean`: the mean of their losses. `odds`: their odds,
    real against generated, add up, weighted by the sizes of their shards, to those of one
    discriminator with all the data (UA-GAN). `forgiver-first`: the one counts that finds it most
    real (F2U). `forgiving`: a mean in which those count more that find it more real (F2A). With all
    but `mean`, everybody judges one batch and learns from another, whatever `md.batches` says."""
    sharpness: float
    """λ of `forgiving`: 0 is the plain mean of their probabilities, and a large one
    `forgiver-first`."""
    relative: float | None
    """Share of generated images among what a discriminator is to take for real, so that it goes on
    telling images apart that it finds generated all the same. 0: none; `None`: 0.8, and with `mean`
    none."""
    asked: int
    """`gossip-feedback`: neighbors that judge a node's images in every iteration, beside its own
    discriminator; all, where there are fewer. Each costs as much traffic again."""
    reminding: float
    """`md-gan` simulated, with `coordinator.lose_every`: weight of a term that keeps what the
    generator makes near what it made when the last worker was lost (TDGAN). 0: none."""


class ScoreSettings(TypedDict, total=False):
    """When and how generators are scored."""

    every: int | None
    """Rounds between two scores; 0: only at the end; `None`: as `score.times` says."""
    times: int
    """About so many times is scored in a run, however long its rounds are."""
    samples: int
    """Generated images per score (the thesis: 500). FID depends on it: compare equal sizes only."""
    scorer: str | None
    """What looks at images in Inception's place; `None`: the data set's classifier, or for images
    of your own `random`, an untrained network, by which large differences show and no small ones.
    `resnet18` sees more: a network trained on the photographs of ImageNet-1k
    (`timm/resnet18.a1_in1k`, Apache 2.0), 47 MB that are fetched from huggingface.co once. It and
    `inception` need the extra of their name."""
    final_samples: int
    """Generated images per generator for the quality at the end (FID, MS, precision, recall,
    classes, nearest training images); 0: not measured."""
    final_nodes: int
    """Nodes whose quality is measured at the end, evenly spaced; all, if there are fewer."""
    shared: bool
    """Whether a node adds statistics of its own test images to those of others, so that each can
    score its generator against all of them. They are added up under masks, and only where a node
    has twice as many test images as the scorer has features."""
    discriminators: bool
    """Whether discriminators are tried on test images of each class whenever generators are scored:
    `p2pgan logs discriminators` shows what they have forgotten."""
    patience: int
    """Training ends after so many scores in a row without a new lowest FID: in lockstep by the mean
    over the nodes, while each daemon decides for itself. In virtual time only a coordinator
    sees scores. 0: never."""


class SamplesSettings(TypedDict, total=False):
    """Images that are saved whenever nodes are scored, of the same noise each time and at every
    node: one small PNG file each, in `nodes/ID/samples/` of the run."""

    images: int
    """In a file; 0: none are saved."""
    nodes: int
    """Nodes that save some, evenly spaced; all, if there are fewer."""


class SiteSettings(TypedDict, total=False):
    """How a node divides its own images (`data`, or a subfolder of `sites:PATH`), and what it tells
    of them."""

    together: str
    """Images that go into one part, for training or for tests, such as those of a patient:
    `folder`: of one subfolder of a class; `name:SEPARATOR`: with the same beginning of the file
    name, up to the separator, such as `name:_`; `none`: each for itself."""
    test_share: float
    """Share of the images that are kept for scores, and never trained on."""
    share_classes: bool
    """Whether a node with private images (`data`, or differential privacy) writes into its log how
    many it has of each class, and the names of the classes. Readers of the log see them."""


class CoordinatorSettings(TypedDict, total=False):
    """What the two systems with a coordinator share: how long it waits, and what it keeps."""

    deadline_first_s: float
    """Seconds that the coordinator waits for answers while too few have come to tell the usual; or
    4 times the longest that has come, if that is more."""
    deadline_min_s: float
    """Shortest deadline, however regular the answers are."""
    deadline_spread: float
    """The deadline is the median time of an answer plus so many times the spread (1.48 times the
    median absolute deviation, which is the standard deviation of a normal distribution), but at
    least one and a half medians."""
    lost_after_s: float
    """Seconds after which a worker that owes an answer is given up, with its discriminator; or 4
    deadlines, if that is more. While too few answers have come, only a broken connection counts."""
    wait_s: float
    """Seconds that a worker waits for a coordinator that is gone, before it saves and stops."""
    checkpoint_every: int
    """Rounds between two checkpoints of the coordinator, which it can be started again from; 0:
    only at the end."""
    lose_every: int
    """MD-GAN simulated: iterations after which a random worker is lost, with its shard and its
    discriminator (thesis, figure 5.6: `I / n`). 0: never."""


class FederatedSettings(TypedDict, total=False):
    """FL-GAN: who takes part in a round, and what becomes of their networks."""

    fraction: float
    """C: share of the workers whose networks make a round; at least one."""
    over_selection: float
    """Daemons: so many times more workers are asked, and the first to answer make the round. Nobody
    is slow in lockstep, where none are asked in vain."""
    weighting: Literal["samples", "uniform"]
    """Weight of a worker in the mean: the size of its shard, or the same for all."""
    send: Literal["weights", "deltas"]
    """What a worker sends back: its networks, or what the round has changed in them. The mean is
    the same up to rounding, and so is the traffic; in lockstep it makes no difference."""
    momentum: float
    """β of the coordinator's own step `v <- β v + mean change`, `x <- x + η v` (Hsu et al. 2019),
    in which changes of earlier rounds go on; 0: the plain mean. Lower `fl.step_size` with it."""
    step_size: float
    """η of the coordinator's step. A steady change goes `η / (1 - β)` times as far as with the
    plain mean; generators tend to collapse where that is above 1."""
    secure: bool
    """Whether workers mask their updates, so that the coordinator learns the mean alone (Bonawitz
    et al. 2017). A round then needs more than two thirds of the workers that make one."""
    secure_limit: float
    """Largest absolute value of a masked network; what is beyond it is clipped, and told in the
    log. The mean is exact to about a 2³¹st part of it."""


class SplitSettings(TypedDict, total=False):
    """MD-GAN: one generator at the coordinator, discriminators that move between workers."""

    discriminators: int | None
    """n: discriminators, at most one per worker; `None`: one on each."""
    batches: int | str
    """k: batches that the coordinator generates per iteration, a number up to n or `log`, the whole
    part of the logarithm of n (at least 1)."""
    logarithm: Literal["binary", "natural"]
    """Which logarithm `log` is: to base 2, as in the thesis, or to base e, which runs that version
    0.1.0 has stored keep. The coordinator's value counts."""
    moves: bool
    """Whether discriminators move to random workers after every round."""
    moments: Literal["travel", "reset"]
    """What becomes of Adam's moments of discriminators that move: they go along, at three times the
    traffic, or start again at 0."""
    initial: Literal["different", "same"]
    """Initial weights of the discriminators: drawn for each, or once for all."""
    models: list[str] | tuple[str, ...]
    """Models whose discriminators are dealt out in turn, such as `["mlp-mnist", "cnn-mnist"]`;
    empty: the run's own. They must be for the same images."""
    asynchronous: bool
    """Whether the coordinator applies each feedback as it comes and waits for no other."""
    staleness: Literal["none", "delay", "parameter"]
    """Asynchronous: what divides the step of a late feedback. `delay`: the generator's updates
    since its batches were made. `parameter`: of those the ones that changed that very parameter
    (AdaComp), which differs where feedback is sparse."""
    share: float
    """Share of the feedback's values that a worker sends, the largest in absolute value; below 1,
    each goes with its position, so that only shares below a half save traffic."""


class RobustSettings(TypedDict, total=False):
    """Against members that send poison: how vectors of several become one."""

    generator: RuleLike
    """`mean`, `median`, `trimmed-mean:F`, `krum:F`, `multi-krum:F,M`, `geometric-median`,
    `centred-clipping`, `centred-clipping:TAU`, `clipped-gossip` or `clipped-gossip:K`, where F is
    the number of liars to bear with. With `fl-gan` of the generators that came, with `md-gan` of
    the feedback on the same images, with `gossip` and `gossip-ind` of a node's own generator and
    those of its neighbors. There `clipped-gossip` is the one to take: a neighbor whose weight is w
    moves a node no further than w K times what its own training has since it last mixed. K is 2, if
    it is not given. `FILE.py:NAME` is a rule of your own (`docs/guides/own-algorithm.md`)."""
    discriminator: RuleLike
    """The rule for discriminators; `same`: the generator's. Those of `md-gan` are never made
    one."""
    score_gate: float
    """With `gossip` and `gossip-ind`: a network that comes is left out if it does more than so many
    times worse on 100 images of the own shard than the node's own; 0: none is looked at. 3 lets
    honest ones pass. It costs a few passes for each arrival (`docs/concepts/robust-mixing.md`)."""


class PrivacySettings(TypedDict, total=False):
    """Differential privacy of every single image of a shard, by DP-SGD in the discriminator.

    Every node decides for itself. Needs the extra `p2pgan[privacy]`, which counts ε.
    """

    noise: float
    """Noise multiplier σ: standard deviation of the noise in the sum of a batch's gradients, in
    units of `privacy.clip`. More noise, less ε. 0: no privacy, and plain training."""
    epsilon: float | None
    """In the place of `noise`: the ε that the whole run may cost an image of the smallest shard;
    the noise follows."""
    delta: float
    """δ: probability with which ε may not hold; well below one over the images of a shard."""
    clip: float
    """C: longest gradient of a single image, by its Euclidean norm over the whole discriminator;
    longer ones are shortened to it. Less is less noise, and a more distorted gradient."""
    budget: float | None
    """For `--resume` with more iterations: the ε that old and new iterations may cost together.
    The noise stays, so a private run is not trained on without it."""


class VirtualSettings(TypedDict, total=False):
    """Virtual time (`simulate --clock virtual`): machines, links and faults, all from the seed."""

    train: Literal["networks", "gradient-free", "none"]
    """What training does: the real one, a cheap stand-in that moves small vectors, or nothing but
    taking its time. The last two need no data, and try the protocol with thousands of nodes."""
    preset: Literal["none", "extreme", "random"]
    """`extreme`: half of all messages lost, vectors late by up to ten rounds, nodes that come and
    go, as the literature on gossip learning has it. `random`: every fault below at a rate drawn
    from the seed, 0 among them. What has another value than its default beside a preset counts."""
    duration_s: float
    """Virtual seconds after which all nodes are stopped; 0: they make their iterations."""
    score_every_s: float | None
    """Virtual seconds between two looks at the nodes' scores and their consensus; `None`: about a
    tenth of the run; 0: only at the end."""
    score_nodes: int
    """Nodes that are scored, evenly spaced; all, if there are fewer. At the end all are."""
    check: bool
    """Whether every event is followed by a check of what no node may ever do."""
    iteration_s: float
    """Seconds that an iteration takes on a machine of speed 1."""
    speeds: str
    """Of the machines: `equal`, all 1; `lognormal:SIGMA`, with a median of 1;
    `classes:SHARExSPEED,…`, dealt out in these shares, such as the thesis's
    `classes:0.3x100,0.4x10,0.3x1`; or `file:PATH`, a CSV file with the columns `node` and `speed`
    and a line for every node."""
    pauses: float
    """Of each machine, per hour, which then does something else than to train."""
    pause_s: float
    """Mean length of a pause (exponential)."""
    latency_s: float | str
    """Of every message: a number; `uniform:FROM,TO`; `lognormal:MEDIAN,SIGMA`; or `overlay`, the
    attribute `latency_s` of the overlay's edges."""
    bandwidth_mbps: float | str
    """Mbit/s of every connection, in each direction: `unlimited`; a number; `uniform:FROM,TO`;
    `lognormal:MEDIAN,SIGMA`; `home:DOWN,UP`, which is per machine and shared by its connections,
    such as `home:100,10`; or `overlay`, the attribute `bandwidth_mbps` of the overlay's edges."""
    delay_rounds: float
    """Vectors are late by up to so many rounds of a machine of speed 1, uniformly, each as a whole;
    what is sent after them does not wait. For gossip, like all faults of messages."""
    loss: float
    """Share of vectors and messages that vanish; of a vector all chunks, or none."""
    duplication: float
    """Share of vectors and messages that come twice, a vector once the first copy is whole."""
    reordering: float
    """Share of vectors and messages that are held back by up to a round of a machine of speed 1,
    for what is sent after them to overtake."""
    corruption: float
    """Share of messages, each chunk of a vector for itself, that come with a bit changed."""
    crash: float
    """Probability of a crash per iteration (the thesis, section 3.3.4: 0.0004)."""
    restart_s: float
    """Mean seconds until who has crashed starts again from its checkpoint (exponential); 0: it
    never does."""
    sessions: str
    """When machines are on: `none`: always; `lognormal:MEAN_S,SIGMA,OFF_S`: on for a log-normal
    time with that mean, then off for another with mean `OFF_S`, with all that they know kept; or
    `file:PATH`, a CSV file with the columns `node`, `on_s` and `off_s`, a line for every session,
    and at least one for every node."""
    joins: float
    """Probability of each node but the first to come later, within the first half of the run."""
    partitions: float
    """Of the overlay, per hour, into two halves that hear nothing of each other."""
    partition_s: float
    """Mean length of a partition (exponential)."""
    freezes: float
    """Of each node, per hour, which then neither answers nor falls."""
    freeze_s: float
    """Mean length of a freeze (exponential)."""
    full_disks: float
    """Of each node, per hour, which then cannot save."""
    full_disk_s: float
    """Mean time until there is room again (exponential)."""
    calm_s: float
    """Virtual seconds at the end of `duration_s` without any fault, so that what the faults have
    left behind shows."""


class DaemonSettings(TypedDict, total=False):
    """What daemons need, and virtual time, which runs their machines."""

    wait_s: float
    """Seconds to wait for all neighbors before training starts without the missing; 0: at once."""
    drain_s: float
    """Seconds that a stopping node gives its peers to finish what is on the way."""
    final_wait_s: float
    """Seconds that a node which has made its iterations waits for others of whom nothing is seen,
    before it starts the last step without them. Who is connected and still trains is waited for;
    0: nobody is. A relay that is done goes on relaying for as long."""
    final_round_s: float
    """Seconds between two rounds of the last step, which no training keeps apart."""
    chunk_bytes: int
    """Size of one frame of a vector; less where the link is slow. Large frames delay heartbeats
    until a slow link is cut."""
    threads: int
    """CPU threads of the training thread."""
    checkpoint_every: int
    """Rounds between two checkpoints of a peer; 0: only at the end. Coordinators:
    `coordinator.checkpoint_every`."""
    checkpoint_s: float
    """Seconds after which a peer saves at the end of a round, if it has not by then; 0: never. In
    virtual time only rounds count."""
    stalled_s: float
    """Seconds without a sign of the training thread, amid training, after which a node says that it
    is degraded; other work is given twelve times as long."""
    http: str
    """Address such as `127.0.0.1:9464`, or a port of this machine, where `/healthz`, `/readyz` and
    `/metrics` are answered; empty: nowhere. Under `p2pgan up` it is the first node's, and each
    other node has the next port."""
    tape_mb: float
    """Megabytes of a file beside the node's log in which it writes down what its machine was told
    and what that answered, for `p2pgan logs replay`; full, it ends. 0: it writes none. A busy node
    fills about one in a minute."""
    readers: list[str] | tuple[str, ...]
    """Ids whose keys may read the node's log from elsewhere (`p2pgan logs fetch`), where others
    call it; `*`: everybody who may call it. A log tells losses, which say more of the data than
    networks do. Empty: nobody."""
    relays: int
    """Circuits that the node carries at most between neighbors that cannot call each other; a pair
    needs two. It cannot read what it passes on. 0: it relays nothing."""


class MembershipSettings(TypedDict, total=False):
    """How members of a gossip run find out who is there.

    A key of value `None` is the preset's. Systems with a coordinator have their own deadlines.
    """

    preset: Literal["auto", "off", "local", "lan", "wan"]
    """Times for processes of one machine (`local`), machines of one house (`lan`) or of several
    (`wan`). `auto`: `local` under `p2pgan up`, `lan` for other daemons, `off` in virtual time."""
    probe_s: float | None
    """Seconds between two probes that a node sends, each to another neighbor."""
    timeout_s: float | None
    """Seconds that the answer to a probe may take, while too few answers are known to tell the
    usual. Then it is their median and a multiple of their spread, if that is more."""
    helpers: int | None
    """Other members that are asked to probe who has not answered."""
    suspicion: float | None
    """A suspect has so many probe intervals to refute, times the decimal logarithm of the number
    of members if that is above 1; up to six times as many while nobody else suspects it."""
    rumor_s: float | None
    """Seconds between two messages with news alone; probes carry news as well."""
    mend: bool
    """Whether the neighbors of a member that is gone are joined with each other."""
    joins: bool
    """Whether members that the overlay file does not know may come."""


class GateSettings(TypedDict, total=False):
    """Which vectors a node takes.

    Their sender, id, size and digest are always checked, and that their numbers are finite.
    """

    norm: float
    """A vector is refused if the weights of any of its layers measure more than so many times what
    they usually do at the receiver, which follows what it accepts (`p2pgan.mixing.norms`); 0:
    norms are not looked at. With `fl.secure` nobody sees a single update: the coordinator looks at
    their mean, and plays a round again whose mean it refuses. In lockstep nobody looks: there it is
    the rules of mixing that withstand an attack, or do not."""


class EngineSettings(TypedDict, total=False):
    """How the machine is used. A step differs by rounding only, which a long training amplifies as
    it does another seed; the same threads, blocks and processes repeat a run to the bit."""

    threads: int | None
    """Processors that a simulation trains on; `None`: as many threads as PyTorch takes. Daemons:
    `daemon.threads`."""
    block_nodes: int | None
    """Nodes that are trained side by side in one computation; `None`: as many as fit the cache."""
    precision: Literal["float32", "tf32"]
    """Of products on a GPU: `tf32` rounds what is multiplied to 10 bits, and should be several
    times as fast (not measured here). CPUs always take `float32`."""
    checkpoint_every: int
    """Rounds between two checkpoints of a simulation; 0: only at the end. Daemons:
    `daemon.checkpoint_every`."""
    resumable: bool
    """Whether a simulation in lockstep saves `state.zip`, which `--resume` needs. It is about three
    times as large as the networks of all nodes."""
    rank_timeout_s: float
    """Seconds that a process of a simulation waits for another before it gives the run up. One that
    has ended is noticed at once; more only bears with slower ones."""


class LogSettings(TypedDict, total=False):
    """How a run keeps its log."""

    part_bytes: int
    """Size from which on a log is continued in a new part, and the old one is compressed, to about
    a tenth; 0: never."""


class AttackSettings(TypedDict, total=False):
    """Hostile members, which send something else than their networks or learn from other images
    than theirs (`docs/results/attacks.md`, `docs/results/attacks-coordinator.md`).

    In all else they do as the others, and their scores do not count.
    """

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
    """What they send in the place of their vector `x`. `sign-flip`: `-S x`; `scaled`: `S x`;
    `noise`: normal numbers, S times as large as those of `x`; `dissensus`: the receiver's own
    vector, S times as far from the mean as it is; `little`: the mean of the others, S of their
    standard deviations off in every value. For the last two a daemon knows what it has received,
    and in lockstep everything. `free-rider`: trains nothing, and sends what it has got, with noise
    of S times its size. The others train on poison: `wrong-labels` takes each class for the next,
    `one-class` has images of a single one, `inverted-images` has black for white, `noise-images`
    has nothing but noise."""
    strength: float | None
    """S; `None`: the kind's usual one."""
    nodes: int
    """How many members are hostile, drawn from the seed."""
    members: list[str] | tuple[str, ...]
    """Ids of the hostile members, such as `["3", "7"]`; empty: `nodes` of them are drawn."""
    nets: Literal["both", "G", "D"]
    """Which networks they send poison for; the other one is sent as it is."""


class Settings(TypedDict, total=False):
    """Everything that decides a run, the machine apart."""

    allow_disconnected: bool
    """Accept an overlay in more than one piece."""
    dataset: str
    """`digits`, `mnist` or `cifar10`; `folder:PATH`, any folder of images, which is cut into one
    shard per node; `sites:PATH`, a folder with a subfolder for each node, whose images only that
    one has; or `own`: each daemon has its own `data`. Subfolders with images are classes."""
    classes: list[str] | tuple[str, ...]
    """Names of the classes that nodes with images of their own agree on, in this order; a node may
    lack some. Left out: those of the overlay file, or of the node that began the run."""
    images: int | None
    """Training images of all nodes together, chosen at random; `None`: all there are. Fewer show in
    a short run what otherwise needs a long one."""
    partition: str
    """`iid`, `by-class`, `by-class:K`, `dirichlet:ALPHA` or `quantity:ALPHA`."""
    start_from: str | None
    """A checkpoint of the same model, whose networks all nodes begin with (`--from`); `None`:
    random ones. Optimisers and the count of iterations begin anew."""
    iterations: int
    """Generator steps per node; with `fl.fraction`, of a node that takes part in every round."""
    exchange_every: int | None
    """Iterations between two exchanges; `None`: `exchange_epochs` decides, else 20, and with
    `gossip-swap` 1 and `gossip-feedback` 5."""
    exchange_epochs: float | None
    """Passes over the shard between two exchanges; excludes `exchange_every`."""
    batch_size: int | None
    """Images per step; `None`: the model's usual number."""
    final: Literal["none", "agree", "average"]
    """What the nodes do once all iterations are made: nothing, agree on the best pair of networks
    by gossip alone, or go on averaging by gossip without training until all are nearly equal."""
    seed: int
    """Every random draw follows from it."""
    device: Literal["auto", "cpu", "cuda"]
    """Where the networks live."""
    keys: PathLike
    """Folder of `p2pgan keys new`, by which daemons encrypt what they say and know each other;
    `none`: they do neither. `auto`: the folder `keys` of the run, where `up` makes a pair for every
    node; none, if there is no such folder."""
    defaults: Literal["best", "plain"]
    """`best`: a new run takes the best known model, loss, rates, moments and running mean where
    they are left out, and classes where it can (`docs/results/defaults.md`). `plain`: the values
    of this page, which are those of version 0.1.0."""
    revision: int
    """Of the rules that nodes follow. Leave it out: replays of runs and tapes of version 0.1.0 take
    1, which repeats that version's draws of `gossip-ind`, its norm gate and its records."""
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
