"""The configuration as typed dictionaries, which editors complete and type checkers check.

Generated from `p2pgan/config/` by `python tools/make_settings.py`.
"""

from typing import Literal, TypedDict

from p2pgan.api.argument_types import LossLike, RuleLike
from p2pgan.paths import PathLike


class TrainSettings(TypedDict, total=False):
    """Local training between exchanges."""

    loss: LossLike
    """The GAN loss: `minimax`, `nonsaturating`, `hinge`, `lsgan`, `wgan-gp` or `relativistic`
    (paired images, with R1 and R2 penalties). With `--set` it may also be your own,
    `FILE.py:NAME`."""
    discriminator_steps: int
    """Discriminator steps per generator step (L in the thesis)."""
    learning_rate: float | None
    """The learning rate of a single network, or of both networks of a GAN; `None`: the model's
    default."""
    learning_rate_g: float | None
    """The generator's learning rate; `None`: `train.learning_rate`."""
    learning_rate_d: float | None
    """The discriminator's learning rate; `None`: `train.learning_rate`."""
    optimizer: Literal["adam", "sgd"]
    """`adam`, or `sgd` for plain gradient descent without momentum."""
    beta1: float
    """Adam's first-moment decay; GANs need less than 0.9."""
    beta2: float
    """Adam's second-moment decay."""
    gradient_penalty: float
    """Weight of the gradient penalty of `wgan-gp`, and γ of `relativistic`."""
    init: Literal["he", "glorot"]
    """Weight initialization: `he` (2015, leaky-ReLU gain) or `glorot` (2010)."""
    conditional: bool
    """Train a class-conditional GAN, whose generator takes a label. The discriminator of a `joint-`
    model takes it too. That of an `mlp-`, `cnn-` or `res-` model classifies (ACGAN), unless
    `train.projection` is set."""
    ema: float
    """Decay per iteration of a local moving average of the generator, which is scored and sampled
    in its place and follows exchanges gradually. 0.999 spans about 1,000 iterations; 0: off."""
    tracking: bool
    """Gradient tracking: each node corrects its steps by the other nodes' updates. It doubles the
    traffic, but nodes with different data need far fewer exchanges."""
    proximal: float
    """FedProx: each iteration pulls both networks this fraction of the way back to their weights at
    the last exchange. Nodes stay closer together and learn more slowly."""
    augment: bool
    """Adaptive discriminator augmentation (ADA), for small shards: flip, shift and change the
    brightness of the discriminator's inputs, more often as it overfits. The generator's output is
    not augmented.
    """
    projection: bool
    """With `train.conditional`, use a projection discriminator, which judges an image given its
    class instead of classifying it. The images then vary more. It needs a built-in model and a loss
    without gradient penalty."""
    precision: Literal["float32", "bfloat16"]
    """Precision of matrix products and convolutions; weights stay float32. `bfloat16` falls back to
    float32 on hardware without it, and nodes may differ in this key."""


class ExchangeSettings(TypedDict, total=False):
    """How nodes choose partners and weight the networks that they receive."""

    draw: Literal["auto", "pairs", "permutation", "push", "schedule"]
    """How partners are chosen. `pairs`: two neighbors wait for each other and average.
    `permutation`: each node sends to one node and receives from one. `push`: each node sends to
    `fanout` random neighbors. `auto`: the overlay's `schedule` if it has one. Otherwise it is
    `permutation` in lockstep and with `defaults=plain`. It is `push` in other daemons, in
    algorithms that send mixing weights, or with `probability` below 1. `ad-psgd` always draws
    pairs."""
    fixed_points: bool
    """With `exchange.draw=permutation`, allow a node to be drawn as its own partner, as in the
    thesis."""
    round_max: int
    """Paired daemons lengthen their rounds up to so many iterations, until they train twelve times
    as long as a transfer takes. A round grows only as far as the generator has trained beyond its
    first 32 iterations, and in the first 480 only to 1.5 seconds or three transfers. With
    `iterations`, the shortest round that a node proposes holds, and `score.every` counts usual
    rounds. 0: only rounds with `minutes` grow, to at most eight usual ones."""
    fanout: int
    """Number of neighbors that a node pushes to. More neighbors mix faster, and traffic grows in
    proportion."""
    probability: float
    """Probability that a node pushes, or asks for a partner, after a round (p in GoSGD)."""
    staleness: str
    """How `gossip` and `gossip-ind` discount outdated networks. `polynomial:A`: a network that is s
    rounds older than the receiver's counts `(1+s)^-A` times as much; `none`: no discount. In
    lockstep, no network is ever older."""
    weighting: Literal["auto", "samples", "uniform"]
    """A node's weight in `gossip`: its number of images (`samples`), or `uniform`. `auto`:
    `samples` for your own images, unless a `robust` setting is on."""
    threshold: float
    """Send a network only after it has changed by this fraction of its norm since it was last sent;
    0: every round. Applies to `gossip`, `gossip-ind`, `gosgd` and `push-sum`."""
    moments: Literal["stay", "reset", "travel"]
    """Adam's moments `stay` on their node, are `reset` to 0 on every node after every round, or
    `travel` with the weights and are averaged (triple traffic)."""


class SwapSettings(TypedDict, total=False):
    """How neighbors trade their discriminators in the algorithm `gossip-swap`."""

    every: int
    """Rounds between swaps. If shards differ much, a discriminator forgets the other shards within
    a few iterations."""
    average_every: int
    """Rounds between two averagings of the generators, which use the `[exchange]` settings."""
    draw: Literal["tour", "random"]
    """How a swap partner is chosen. `tour`: the neighbor that the discriminator visited least
    recently; `random`: any neighbor."""
    moments: Literal["travel", "reset", "stay"]
    """When a discriminator moves, its Adam moments `travel` with it (triple traffic), are `reset`
    to 0, or `stay` on the node for the next discriminator."""
    kept: float
    """Fraction of a node's old discriminator that is mixed into the one it receives. If generators
    are averaged every round, a little helps with similar shards and does no harm with different
    ones; otherwise use 0.
    """
    wait_s: float
    """Seconds that a daemon waits for a swap partner before it continues training. A partner that
    is unreachable for this long during a swap counts as dead."""


class CodecSettings(TypedDict, total=False):
    """Compression of the networks that nodes average or swap. All nodes need the same values."""

    format: Literal["float32", "bfloat16", "int8"]
    """Number format of the weights and moments that are sent. `float32`: 4 bytes, exact.
    `bfloat16`: 2 bytes, within 0.8%. `int8`: 1.03 bytes, within 0.8% of the largest of 128 adjacent
    values; batch-norm statistics stay exact."""
    factored: bool
    """Send only the row and column means of Adam's second moments, which takes almost no
    traffic."""
    feedback: bool
    """Error feedback: add the compression error of each message to the next, so that errors cancel.
    It does not apply to swapped discriminators, and is built into sparse gossip."""
    sparse: str
    """Send changes instead of whole networks. `top:SHARE`: that share of each tensor's changes,
    largest first; `rank:R`: a rank-R approximation; `none`: off. `auto`: `top:0.01` for `adacomp`,
    else `none`, except that peers of a `joint-` model may send changes on a slow link. Whole
    networks still use `codec.format`.
    """
    bits: int
    """Bits per value of a `top:` or `rank:` codec, 2 to 8, before entropy coding."""
    copies: int
    """Number of neighbors to which a `top:` or `rank:` codec sends only changes; a node keeps a
    copy of the weights for each. The other neighbors receive whole networks."""


class ReplaySettings(TypedDict, total=False):
    """Generated images that are mixed into the discriminator's real batches. A node generates them
    itself after each exchange or, with `gossip-samples`, receives them from other nodes."""

    share: float | None
    """Fraction of each real batch that is replaced by generated images. `None`: 0, except that with
    `gossip-samples` each sender counts as much as the node's own shard."""
    images: int
    """Number of images kept per generator. `gossip-samples` sends as many per exchange, at one byte
    per value."""
    alone: float
    """Fraction of the iterations that `gossip-samples` nodes train alone. Each node then generates
    its images once, and forwards those of others. 0: nodes generate new images at every exchange
    and forward none.
    """


class JudgesSettings(TypedDict, total=False):
    """How `md-gan` and `gossip-feedback` combine the feedback of several discriminators."""

    rule: Literal["mean", "odds", "forgiver-first", "forgiving"]
    """`mean` averages the discriminators' losses. `odds` sums their odds, weighted by shard size,
    which gives the odds of one discriminator trained on all data (UA-GAN). `forgiver-first` uses
    the discriminator that rates an image most real (F2U). `forgiving` is a mean that favors such
    discriminators (F2A). With every rule but `mean`, all discriminators judge one batch and learn
    from another, and `md.batches` is ignored.
    """
    sharpness: float
    """The λ of `forgiving`: 0 averages probabilities, and large values approach
    `forgiver-first`."""
    relative: float | None
    """Fraction of generated images that discriminators are trained to call real, so that they can
    still rank generated images. `None`: 0.8, or 0 with the rule `mean`."""
    asked: int
    """Maximum number of neighbors that also judge a node's images in each iteration of
    `gossip-feedback`. Traffic grows in proportion."""
    reminding: float
    """Weight of a loss term that keeps generated images close to those from when a worker was last
    lost (TDGAN). For simulated `md-gan` with `coordinator.lose_every`."""


class ScoreSettings(TypedDict, total=False):
    """When and how generators are scored."""

    every: int | None
    """Rounds between scores; 0: only at the end; `None`: derived from `score.times`."""
    times: int
    """Approximate number of scores per run."""
    samples: int
    """Generated images per score (500 in the thesis). FIDs are comparable only at equal sample
    sizes. For a single network, the maximum number of test examples."""
    scorer: str | None
    """The network whose features are scored. `None`: the data set's classifier, or else `random`,
    which is untrained and shows only large differences. `efficientnet`, `dinov2` and `resnet18` are
    downloaded once from huggingface.co; `inception` needs `p2pgan[inception]`."""
    all_sites: bool
    """Score so that a generator gains nothing by forgetting other sites. A simulation scores it
    against the test images of all sites. A daemon scores the images that it generates for its own
    site, and picks the best checkpoint by the shared score if there is one."""
    final_samples: int
    """Images per generator for the final quality metrics (FID, MS, precision, recall, classes,
    nearest training images); 0: off."""
    final_nodes: int
    """Maximum number of nodes whose final quality is measured, evenly spaced among all nodes."""
    shared: bool
    """Also compute an FID against the test images of all nodes. For that, nodes add up blinded
    feature statistics, and no images are sent. To contribute, a node needs twice as many test
    images as the scorer has features."""
    discriminators: bool
    """Test discriminators on each class at every score, for `p2pgan logs discriminators`."""
    patience: int
    """Stop after this many scores in a row without a new lowest FID; 0: never. Lockstep simulations
    use the nodes' mean FID, and a daemon uses its own. In virtual time, only coordinators stop
    early.
    """


class SamplesSettings(TypedDict, total=False):
    """Preview images, saved as a PNG in `nodes/ID/samples/` whenever a generator is scored. All
    nodes generate them from the same fixed latents."""

    images: int
    """Images per file; 0: none."""
    nodes: int
    """Maximum number of nodes that save samples; they are evenly spaced among all nodes."""


class SiteSettings(TypedDict, total=False):
    """How your own images are read: `data`, `folder:PATH`, or a subfolder of `sites:PATH`."""

    together: str
    """Which images belong together, such as one patient's. They count as one for
    `site.min_patients` and for differential privacy, and are never split between the training and
    test sets. `patient`: by the ids in tables, scans and the names of files and folders, also those
    of videos and slides. `auto`: the same if there are such ids, and it asks about doubtful names.
    `folder`: by the subfolders of each class, or else by the top folders. `name:SEPARATOR`: by the
    file name up to the separator, as in `name:_`. `file`: the pages, frames or slices of each file.
    `none`: each image stands alone.
    """
    labels: str | None
    """A table that gives each image's class and patient (`--labels`). `None`: the tables among
    the images that name them."""
    label_column: str | None
    """The column of `site.labels` that holds the class. `None`: one with a common name, such as
    `label`, or else the one whose values look like classes."""
    patient_column: str | None
    """The column of `site.labels` that holds the patient. `None`: one with a common name, such as
    `patient_id`."""
    fit: Literal["crop", "pad", "stretch", "auto"]
    """What becomes of an image of other proportions than `site.aspect`: `crop` keeps its center,
    `pad` adds black borders, and `stretch` distorts it. `auto`, which a new run takes, pads an
    image whose edges are black already, and stretches any other."""
    aspect: str | None
    """The proportions of samples as `WIDTH:HEIGHT`, such as `4:3`. A new run takes those of the
    median image, or `1:1` with `site.fit=crop`. `None`: those of the model."""
    keep_masks: bool
    """Also train on files that seem to be segmentation masks, by their content and by their names
    or the images that they are paired with."""
    missing_masks: Literal["refuse", "skip", "empty"]
    """What a run with `masks` does about an image that has no mask. `refuse`: it stops. `skip`: it
    leaves the image out. `empty`: it takes the image to show no label."""
    burned_in_text: Literal["ask", "skip", "keep"]
    """What becomes of images that may show a patient's name, such as screen captures and
    ultrasound. `ask`: a few are left out, and many stop the run. `skip`: all are left out. `keep`:
    you have checked that they show none, and they are trained on."""
    skip: list[str] | tuple[str, ...]
    """Files and folders to leave out, such as `previews` or `*_edges.png`. A pattern with a `/` is
    a path from the top of the folder, and any other matches a name at any depth."""
    keep_blank: bool
    """Also train on the slices of CT, MRI and PET scans that show nothing."""
    color: Literal["auto", "gray", "color"]
    """Whether the model that a new run chooses makes gray or color images. `auto`: color if over
    an eighth of the images, or most of one site's, have more color than small annotations. In a
    private run, most images must have it."""
    window: str
    """The values that become black and white in images of more than 8 bits: `BLACK..WHITE`, or one
    of the CT windows `ct`, `soft-tissue`, `lung`, `bone`, `brain`, `liver` and `mediastinum`.
    `auto`: one window for each kind of image. `each`: every image or volume gets its own."""
    axis: Literal["auto", "axial", "coronal", "sagittal", "each"]
    """The plane in which volumes are cut; DICOM slices in another plane are skipped. `auto`: the
    plane in which most volumes were scanned. `each`: every volume's own."""
    channels: tuple[int, ...]
    """The channels of scientific TIFF files to read, counted from 1: one as gray, or two or three
    as red, green and blue. Empty: all, if there are at most three."""
    plan: str | None
    """The windows and the plane that `auto` stands for, such as `ct=-160..240 slices=axial`. A run
    derives and stores them. Give the same value to nodes that start on their own."""
    units: str | None
    """The values that `sample --source-units` writes for black and white, such as `-160..240`, or
    `0..1 floats` to keep fractions. A new run derives them if all images share one window."""
    split: str
    """Where the test images come from. `auto`: the folders, lists, arrays or table column that mark
    them, if there are any. `none`: they are always chosen by content. Any other value names their
    folder, or a column."""
    test_share: float
    """Fraction of the images that is held out for scoring."""
    min_patients: int
    """The fewest patients, or images if there are no patient ids, that a site or one of its classes
    needs. It holds for every generator of your own images, and for other runs if you set it."""
    small_groups: Literal["auto", "omit", "pool"]
    """What a site does below `site.min_patients`. `omit`: it leaves out a small class, and stops if
    nothing is left. `auto`: the same, in runs for which the limit holds unasked. `pool`: a `joint-`
    model learns the class once all sites together reach the limit. The export then mixes the sites'
    patients, but other members can tell from a site's updates who was among them."""
    share_classes: bool
    """Write class names and counts to the log even for private images (`data`, or differential
    privacy). Everyone who may read the log then sees them."""


class CoordinatorSettings(TypedDict, total=False):
    """How long the coordinator of `fl-gan` or `md-gan` waits for workers, and when it saves."""

    deadline_first_s: float
    """Seconds that the coordinator waits for a worker's result at the start of a run, until it has
    measured enough response times. It waits at least 4 times as long as the slowest response so
    far."""
    deadline_min_s: float
    """The shortest time, in seconds, that the coordinator waits for a worker's result."""
    deadline_spread: float
    """The coordinator waits for a worker's result for the median response time plus this many
    standard deviations (estimated as 1.48 median absolute deviations), and at least 1.5 times the
    median. It waits longer for a worker that is known to be slow, or has not answered yet."""
    lost_after_s: float
    """Seconds after which a silent worker and its discriminator count as lost; at least 4 times the
    deadline for a result. Until enough response times have been measured, a worker counts as lost
    only if its connection breaks."""
    wait_s: float
    """Seconds that a worker waits for a lost coordinator before it saves and stops."""
    checkpoint_every: int
    """Rounds between the coordinator's checkpoints; 0: only at the end."""
    lose_every: int
    """MD-GAN loses a random worker, with its shard and discriminator, once in this many
    iterations (`I/n` in figure 5.6 of the thesis); 0: never."""


class FederatedSettings(TypedDict, total=False):
    """Worker selection and averaging in `fl-gan`, `asgd` and `adacomp`."""

    fraction: float
    """Fraction of the workers that take part in a round (C in FedAvg); at least one does."""
    over_selection: float
    """A coordinator daemon asks this many times more workers than it needs, and uses the fastest.
    Lockstep simulations ignore it."""
    weighting: Literal["samples", "uniform"]
    """A worker's weight in the average: its number of images (`samples`), or `uniform`."""
    send: Literal["weights", "deltas"]
    """Workers return their `weights`, or their changes in this round (`deltas`). Both give the same
    traffic and, up to rounding, the same mean. Lockstep simulations ignore it."""
    momentum: float
    """Server momentum β in the coordinator's step `v ← βv + mean change`, `x ← x + ηv` (Hsu et al.
    2019); 0: plain averaging. Lower `fl.step_size` when you raise it."""
    step_size: float
    """Step size η of the coordinator. With momentum β, the effective step size is `η/(1-β)`; above
    1, generators tend to collapse."""
    secure: bool
    """Blind updates, so that the coordinator learns only their mean (Bonawitz et al. 2017). A round
    then needs over two thirds of its workers."""
    secure_limit: float
    """Largest absolute value that `fl.secure` can blind; larger values are clipped and logged. The
    mean is exact to about 2⁻³¹ times this limit."""
    elastic: float
    """Fraction of its own weights that a worker keeps when it receives the coordinator's (β in
    EASGD, with `fl.step_size` as α); 0: it replaces them, as in FL-GAN."""
    fairness: float
    """The exponent q of q-FFL: a worker's weight is multiplied by its loss to this power. For a
    GAN, the loss is the FID on the worker's shard."""
    staleness: Literal["auto", "none", "delay", "parameter"]
    """How a late update is scaled down. `delay` (used by `asgd`) divides it by the number of steps
    since the worker received its model. `parameter` (used by `adacomp`) counts, for each parameter,
    only the steps that changed it.
    """
    buffer: int
    """Number of updates that `asgd` and `adacomp` average into one step (softsync)."""


class SplitSettings(TypedDict, total=False):
    """MD-GAN: one generator at the coordinator, discriminators that move between workers."""

    discriminators: int | None
    """Number of discriminators (n), at most one per worker; `None`: one on every worker."""
    batches: int | str
    """Number of batches generated per iteration (k), at most n; `log`: ⌊log n⌋, at least 1."""
    logarithm: Literal["binary", "natural"]
    """Base of the logarithm in `md.batches=log`: `binary`, as in the thesis, or `natural`. Only
    the coordinator's value is used."""
    moves: bool
    """Move discriminators to random workers after every round."""
    moments: Literal["travel", "reset"]
    """When a discriminator moves, its Adam moments `travel` with it, which triples the traffic, or
    are `reset` to 0."""
    initial: Literal["different", "same"]
    """Discriminators start with `different` weights or the `same`."""
    models: list[str] | tuple[str, ...]
    """Models whose discriminators are assigned to the workers in turn; all must fit the same
    images. Empty: the run's model."""
    asynchronous: bool
    """Update the generator with each worker's feedback on arrival, without waiting for the rest."""
    staleness: Literal["none", "delay", "parameter"]
    """How late asynchronous feedback is scaled down. `delay` divides it by the number of generator
    updates since its batches were made. `parameter` counts, for each parameter, only the updates
    that changed it (AdaComp, for sparse feedback).
    """
    share: float
    """Fraction of its gradient's values that a worker sends as feedback, largest magnitudes first.
    Their indices are sent too, so only a fraction below 0.5 saves traffic."""
    images: Literal["float32", "bytes"]
    """Generated batches travel as `float32`, or rounded to `bytes`, which halves the traffic
    between coordinator and workers. A `joint-` model then rounds dense feedback too, which leaves
    about a third."""


class RobustSettings(TypedDict, total=False):
    """Robust aggregation: ways to combine networks that withstand malicious nodes."""

    generator: RuleLike
    """The rule that combines generators: `mean`, `median`, `trimmed-mean:F`, `krum:F`,
    `multi-krum:F,M`, `geometric-median`, `centred-clipping[:TAU]`, `clipped-gossip[:K]`, or your
    own `FILE.py:NAME`. F is the number of attackers to tolerate. The rule combines the workers'
    generators (`fl-gan`), their feedback on the same images (`md-gan`), or a node's generator with
    its neighbors' (`gossip`, `gossip-ind`). For gossip, use `clipped-gossip`: a neighbor of weight
    w then moves a node at most wK times as far as the node's own training did since it last mixed
    (K is 2 by default).
    """
    discriminator: RuleLike
    """The rule that combines discriminators; `same`: the generators' rule. `md-gan` does not
    combine them."""
    score_gate: float
    """In `gossip` and `gossip-ind`, drop a received network that performs this many times worse
    than the node's own on 100 local images; 0: off. Honest networks pass at 3. The test costs a few
    forward passes per network.
    """
    guard: bool
    """In `gossip`, nodes name and leave out a sender that is out of line again and again, and
    paired nodes also limit how far a partner can move their networks. Coordinators and published
    algorithms, such as `gosgd`, only name it."""


class PrivacySettings(TypedDict, total=False):
    """Differential privacy for each patient (`site.together`), or for each image if no ids are
    known. Each node chooses its own values. Private GAN training needs the extra
    `p2pgan[privacy]`."""

    noise: float
    """Noise multiplier σ: the standard deviation of the noise added to a batch's summed gradients,
    in units of `privacy.clip`. More noise lowers ε; 0: off."""
    epsilon: float | None
    """The target ε of the whole run; set this or `privacy.noise`. If `model` is unset, a new run
    also chooses the best private model."""
    delta: float
    """The probability δ that the ε guarantee fails. Keep it well below 1 / shard size."""
    clip: float
    """Clipping bound C on the Euclidean norm of one image's gradient, over the whole discriminator.
    A lower bound adds less noise but distorts gradients more."""
    budget: float | None
    """The ε that a node never exceeds; `None`: that of the planned run. To extend a private run
    with `--resume`, set a larger budget."""
    from_images: list[str] | tuple[str, ...]
    """Which of `size`, `color` and `classes` the run chose by looking at the images, so that ε does
    not cover them. A new run fills it in; leave it unset."""


class VirtualSettings(TypedDict, total=False):
    """The simulated machines, links and faults of `simulate --clock virtual`. All randomness comes
    from the run's seed. Times are in simulated seconds. A time given in rounds or iterations refers
    to a machine of speed 1. A new run takes `overlay` for each property that its overlay states."""

    train: Literal["networks", "gradient-free", "none"]
    """What the nodes train: real `networks`; `gradient-free`, a cheap stand-in on small vectors; or
    `none`, where iterations only take time. The last two need no data and allow thousands of nodes.
    """
    preset: Literal["none", "extreme", "random"]
    """A ready-made set of faults. `extreme`, as in the gossip-learning literature: half of all
    messages are lost, vectors are up to ten rounds late, and nodes come and go. `random`: every
    fault gets a random rate, possibly 0. Keys that you set override the preset.
    """
    duration_s: float
    """Seconds after which all nodes are stopped; 0: they finish their iterations."""
    score_every_s: float | None
    """Seconds between measurements of scores and consensus; `None`: about a tenth of the run; 0:
    only at the end."""
    score_nodes: int
    """Maximum number of nodes that are scored during the run, evenly spaced among all nodes. At the
    end, all are scored."""
    check: bool
    """Check the protocol's invariants after every simulated event, to detect bugs."""
    check_nodes: int
    """Maximum number of nodes whose own invariants are checked, evenly spaced among all nodes. If
    the run has more nodes, the whole overlay is checked once a minute instead of every five
    seconds.
    """
    iteration_s: float
    """Duration of one iteration in seconds, at speed 1."""
    speeds: str
    """Machine speeds: `equal` (1); `lognormal:SIGMA` (median 1); `classes:SHARExSPEED,…` (thesis:
    `classes:0.3x100,0.4x10,0.3x1`); `file:PATH`, a CSV of `node` and `speed` for every node; or
    `overlay`, which reads the node attribute `iteration_s`."""
    pauses: float
    """Pauses in training per machine and hour."""
    pause_s: float
    """Mean duration of a pause in seconds (exponentially distributed)."""
    latency_s: float | str
    """Latency of each message in seconds: a number, `uniform:FROM,TO`, `lognormal:MEDIAN,SIGMA`, or
    `overlay`, which reads the edge attribute `latency_s` or `latency_ms`."""
    bandwidth_mbps: float | str
    """Mbit/s per connection and direction: `unlimited`, any form of `virtual.latency_s`, or
    `home:DOWN,UP`, shared by a machine's connections."""
    delay_rounds: float
    """Delay each transfer of weights by a uniformly random time of up to this many rounds; later
    messages can overtake it. Like all message faults, it applies to gossip only."""
    loss: float | Literal["overlay"]
    """Probability that a message, or a whole transfer of weights, is lost; or `overlay`, which
    reads the edge attribute `loss`."""
    duplication: float
    """Probability that a message, or a whole transfer of weights, arrives twice."""
    reordering: float
    """Probability that a message or a transfer of weights is held back by up to a round."""
    corruption: float
    """Probability that a message, or one chunk of a transfer of weights, has a flipped bit."""
    crash: float
    """Crash probability per iteration (thesis, section 3.3.4: 0.0004)."""
    restart_s: float
    """Mean seconds until a crashed node restarts from its checkpoint (exponentially distributed);
    0: never."""
    sessions: str
    """When machines are online; they keep their state while offline. `none`: always.
    `lognormal:MEAN_S,SIGMA,OFF_S`: online for MEAN_S and offline for OFF_S seconds on average.
    `file:PATH`: a CSV with `node`, `on_s` and `off_s` for each session of every node. A
    coordinator fails only if this file or the scenario names it.
    """
    joins: float
    """Probability that a node, other than the first, joins late, during the run's first half."""
    partitions: float
    """Network partitions per hour. Each splits the overlay into two halves."""
    partition_s: float
    """Mean duration of a partition in seconds (exponentially distributed)."""
    freezes: float
    """Freezes per node and hour. A frozen node is alive but silent."""
    freeze_s: float
    """Mean duration of a freeze in seconds (exponentially distributed)."""
    full_disks: float
    """Times per hour that a node's disk becomes full, so that it cannot save."""
    full_disk_s: float
    """Mean seconds for which a disk stays full (exponentially distributed)."""
    scenario: list[str] | tuple[str, ...]
    """Planned faults, beside the random ones. Each entry is a time and one of these: `cut A B` (a
    link); `split A …` (these nodes from the rest); `heal [A …]` (the cut or split of these nodes,
    or all); `stop A …` (a crash); `sleep A …` (offline, keeping the state); `return A …`; `speed
    FACTOR A …` (times their first speed). An example: `["30 split 0 1", "90 heal"]`."""
    calm_s: float
    """Seconds without faults at the end of `minutes` or `duration_s`. They show whether damage
    lasts."""


class DaemonSettings(TypedDict, total=False):
    """Settings of daemons: nodes that run as separate processes, or in virtual time."""

    wait_s: float
    """Seconds to wait for all neighbors before training starts without the missing ones."""
    start_wait_s: float
    """Seconds that the nodes of a new run wait until all of them are ready, so that they begin
    together; 0: only `daemon.wait_s` applies. With a group file, or an overlay of several hosts, a
    new daemon takes 4200, unless you set `daemon.wait_s`. It ends once any neighbor has begun."""
    drain_s: float
    """Seconds that a stopping node waits for its transfers to finish."""
    final_wait_s: float
    """Seconds to wait for absent nodes before the averaging or election that follows training
    (`final`); paired gossip waits only for those that it has met. Unless this is 0, a node also
    waits for connected nodes that are still training. A finished node that relays others' traffic
    stays up for the same time."""
    final_round_s: float
    """Seconds between the rounds of the averaging or election that follows training (`final`)."""
    chunk_bytes: int
    """Size in bytes of the chunks in which weights are sent. Lower it on slow links, where large
    chunks delay heartbeats until the connection is dropped."""
    threads: int
    """CPU threads for training."""
    checkpoint_every: int
    """Rounds between a peer's checkpoints; 0: only at the end."""
    checkpoint_s: float
    """A peer saves a checkpoint at the end of a round once this many seconds have passed since the
    last one; 0: never. With `minutes`, it waits longer if saving would take over
    5 % of the time. Ignored in virtual time."""
    stalled_s: float
    """Seconds without training progress after which a node reports itself as degraded. The first
    iterations, and work other than training, may take twelve times as long, and the last check of
    the generator 120 times."""
    http: str
    """`HOST:PORT`, or a local port, that serves `/healthz`, `/readyz` and `/metrics`; empty: off.
    Under `p2pgan up`, the other nodes use the following ports."""
    tape_mb: float
    """Size limit in MB of the recording of a node's protocol events that `p2pgan logs replay`
    reads; 0: no recording. A busy node writes about 1 MB a minute."""
    may_differ: list[str] | tuple[str, ...]
    """Settings or tables, such as `train.learning_rate_g`, in which this node's neighbors may
    differ from it on purpose. Both ends of a link need them."""
    inherit: bool
    """Whether a node that starts in an empty folder may take the result of a run that its neighbors
    have finished. It always catches up with a run that is still training."""
    readers: list[str] | tuple[str, ...]
    """Ids of the key holders who may fetch this node's log (`p2pgan logs fetch`); `*`: everyone who
    may connect; empty: nobody. Logged losses reveal more about the data than the networks do."""
    relays: int
    """Maximum number of connections that a node forwards for neighbors that cannot reach each other
    directly; each such pair needs two. 0: off. The forwarding node cannot read the traffic."""


class MembershipSettings(TypedDict, total=False):
    """How gossip nodes detect failed members and admit new ones. Unset timing keys take their
    values from `membership.preset`. Runs with a coordinator use its deadlines instead."""

    preset: Literal["auto", "off", "local", "lan", "wan"]
    """Timing for one machine (`local`), one site (`lan`) or several (`wan`). `auto`: `local` under
    `p2pgan up`, `lan` for other daemons, `off` in virtual time. With a group file, or an overlay of
    several hosts, a new daemon takes `wan`."""
    probe_s: float | None
    """Seconds between the pings (probes) with which a node checks its neighbors, one at a time."""
    timeout_s: float | None
    """Timeout of a probe, in seconds. It grows to the median response time plus a multiple of the
    spread, if that is longer."""
    helpers: int | None
    """Number of other members that are asked to probe a member that does not answer."""
    suspicion: float | None
    """Time that a suspected member has to show that it is alive, in probe intervals times max(1,
    log₁₀ members). It gets up to six times as long while no other member confirms the suspicion."""
    rumor_s: float | None
    """Seconds between messages that only carry membership updates. Probes carry updates too."""
    mend: bool
    """Repair the overlay by connecting the neighbors of a lost member."""
    joins: bool
    """Admit new members that are not in the overlay file."""
    views: Literal["auto", "table", "partial"]
    """`table`: every node knows all members. `partial`: every node knows a few (HyParView), and the
    overlay only gives its initial neighbors. `auto`: `partial` above 1,000 nodes, if the other
    settings allow it. All nodes need the same value.
    """
    active: int
    """Maximum number of neighbors of a node, with `membership.views=partial`."""
    passive: int
    """Maximum number of other members that a node remembers as replacements for lost neighbors,
    with `membership.views=partial`."""


class GateSettings(TypedDict, total=False):
    """Checks that a node applies to received weights before it uses them. Their sender, id, size,
    checksum and finiteness are always checked."""

    norm: float
    """Reject received weights if the norm of a layer exceeds this multiple of its usual norm, which
    the receiver learns from the weights that it has accepted; 0: off. With `fl.secure`, the mean is
    checked and a rejected round is repeated. Lockstep simulations ignore it."""


class EngineSettings(TypedDict, total=False):
    """How a run uses the machine's threads, GPU and disk. These keys change the rounding, which
    over a long run acts like another seed. With several threads and a small batch, a `joint-` model
    also computes two iterations from the same weights, which makes each worth less. A run repeats
    exactly with the same `engine.threads`, `engine.block_nodes` and number of processes."""

    threads: int | None
    """CPU threads of a simulation; `None`: all available. Daemons use `daemon.threads`."""
    block_nodes: int | None
    """Number of nodes trained in one batched computation; `None`: as many as fit the cache."""
    precision: Literal["float32", "tf32"]
    """On GPUs, `tf32` rounds the inputs of products to 10 bits and should be several times faster
    (not measured)."""
    checkpoint_every: int
    """Rounds between a simulation's checkpoints; 0: only `engine.checkpoint_s` applies. Daemons use
    `daemon.checkpoint_every`."""
    checkpoint_s: float
    """Seconds between the checkpoints of a resumable simulation, or more if saving would take over
    5 % of the time; 0: never."""
    resumable: bool
    """Save `state.zip` in lockstep simulations, so that `--resume` works. It is about three times
    the size of all networks."""
    rank_timeout_s: float
    """Seconds to wait for a slow process of a simulation before giving up. A process that has
    exited is noticed at once."""


class LogSettings(TypedDict, total=False):
    """How a run's event log is split into files."""

    part_bytes: int
    """Size in bytes at which the log starts a new file and compresses the old one to about a tenth;
    0: never."""


class AttackSettings(TypedDict, total=False):
    """Simulated attackers, which poison the weights that they send or their training images, but
    otherwise follow the protocol. Their scores are not counted."""

    kind: Literal[
        "none",
        "sign-flip",
        "scaled",
        "noise",
        "dissensus",
        "little",
        "free-rider",
        "long-steps",
        "wrong-labels",
        "one-class",
        "inverted-images",
        "noise-images",
    ]
    """The attack, with strength S. Instead of its vector x, an attacker sends -Sx (`sign-flip`); Sx
    (`scaled`); Gaussian noise S times the size of x (`noise`); the receiver's vector, moved S times
    as far from the mean (`dissensus`); the others' mean, shifted by S standard deviations
    (`little`); or the vectors it received, untrained, plus noise S times their size (`free-rider`).
    For `dissensus` and `little`, a daemon knows only the vectors that it received, while in
    lockstep an attacker knows all. With `long-steps`, each round changes its networks S times as
    much as training does. The other kinds poison the training images: `wrong-labels` (each class is
    labeled as the next), `one-class`, `inverted-images` and `noise-images`.
    """
    strength: float | None
    """The strength S in `attack.kind`; `None`: the default of that kind."""
    nodes: int
    """Number of attackers. The seed decides which nodes they are."""
    members: list[str] | tuple[str, ...]
    """Ids of the attackers, such as `["3","7"]`; empty: they are chosen at random."""
    nets: Literal["both", "G", "D"]
    """The networks to poison: the generator (`G`), the discriminator (`D`) or `both`."""


class Settings(TypedDict, total=False):
    """The top-level settings of a run."""

    allow_disconnected: bool
    """Accept an overlay that is not connected."""
    dataset: str
    """The training data: `digits`, `mnist` or `cifar10`; `folder:PATH`, a folder of images that is
    split into shards; `sites:PATH`, one private subfolder per node (`sites:A|B|` lists a path for
    each); or `own`, where each daemon reads its `data`. Subfolders that hold images are classes.
    """
    classes: list[str] | tuple[str, ...]
    """The class names of your own images, in order; a node may lack some classes. Empty: those of
    the overlay file or the first node."""
    masks: bool
    """Read a segmentation mask with each of your own images, and generate both (`--masks`)."""
    mask_labels: list[str] | tuple[str, ...]
    """The values in the masks that are labels, one entry for each of up to 16: a number such as
    `2`, a color such as `#ff0000`, several that are joined (`255|1`), or `any`. Empty: a new run
    takes all values of all sites but those of `mask_background` and `mask_void`."""
    mask_background: list[str] | tuple[str, ...]
    """The values in the masks that are background; generated masks have the first. `rest` stands
    for all values that no setting names, so that `mask_labels` can choose some of many. Empty: 0,
    or 255 if 0 is a label."""
    mask_void: list[str] | tuple[str, ...]
    """The values in the masks that mark pixels whose label is not known, such as `255`. These
    pixels count in no loss and in no Dice, and generated masks have none."""
    mask_shapes: Literal["auto", "learned", "drawn"]
    """Where the shapes in generated masks come from. `auto`: a site draws those of a label as
    ellipses or outlines if such draws are like its own masks, and learns all others. `learned`: all
    are learned. `drawn`: roundish ones are drawn, without that comparison. Only a model's sole
    label can be drawn as an outline."""
    images: int | None
    """Total number of training images, chosen at random; `None`: all. With fewer images, the
    effects of long training appear sooner."""
    partition: str
    """How the data set is split among the nodes: `iid`, `by-class`, `by-class:K`, `dirichlet:ALPHA`
    or `quantity:ALPHA`."""
    size: int | None
    """Image side in pixels, 8 to 256, of the model that a new run chooses for your own images.
    It is the shorter side of the samples. `None`: that of the images, up to 128."""
    start_from: str | None
    """A checkpoint that all nodes start from; `--from` also takes a run's folder. The optimizers
    and the iteration count start afresh."""
    start_fingerprint: str
    """The fingerprint of the generator that daemons start from. `node start` sets it."""
    edition: str
    """The code of the edition of a daemon's group file. `node start` sets it."""
    withdrawn_slots: tuple[int, ...]
    """The generator's slots of sites that have withdrawn from an earlier run, which no node takes
    while others are free. `--from` sets it."""
    iterations: int
    """Generator steps per node. With `fl.fraction`, only a worker that is chosen in every round
    takes that many."""
    exchange_every: int | None
    """Iterations between exchanges. `None`: derived from `exchange_epochs`, or else 20 (24 for
    `gossip-sites`, 1 for `gossip-swap`, 5 for `gossip-feedback`). With `minutes`, paired daemons
    make fewer on slow machines. On slow links they make more (`exchange.round_max`)."""
    exchange_epochs: float | None
    """Passes over a node's shard between exchanges. Set this or `exchange_every`, not both."""
    batch_size: int | None
    """Images per training step; `None`: the model's default."""
    final: Literal["none", "agree", "average"]
    """An optional phase after gossip training: the nodes `agree` on the best node's networks, or
    `average` theirs."""
    seed: int
    """The seed of all random numbers in the run."""
    device: str
    """Where to train: `auto`, `cpu`, `mps` (Apple's GPU), `cuda`, or a card by its number, such as
    `cuda:1`. `auto` takes a GPU that passes a check against the CPU."""
    keys: PathLike
    """A folder made by `p2pgan keys new`, with which daemons encrypt and authenticate, or `none`.
    `auto`: the run's `keys` folder, which `p2pgan up` creates. Without one, a node on your own
    images that only this machine can reach makes keys in your state folder."""
    defaults: Literal["best", "plain"]
    """`best`: a new run gets the best known values for the keys that you do not set, as `p2pgan
    config` shows them. `plain`: it gets the defaults listed here."""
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
