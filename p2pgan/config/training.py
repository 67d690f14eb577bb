"""The settings of a node's images, training, scores and privacy."""

from typing import Annotated, Literal

from p2pgan.config.values import (
    AMOUNT,
    BELOW_ONE,
    COUNT,
    DAY,
    INSIDE_ONE,
    LATER,
    POSITIVE,
    SOME,
    Range,
    Table,
    between,
    check,
)
from p2pgan.errors import ConfigError

TOGETHER = ("none", "folder", "name:SEPARATOR")
"""Which images can be kept together."""


class SiteConfig(Table, frozen=True, kw_only=True):
    """How your own images are read: `data`, `folder:PATH`, or a subfolder of `sites:PATH`."""

    together: str = "auto"
    """Images, such as a patient's, never split between training and tests. `patient`: as tables,
    names or scans say; `auto`: the same where they do, without privacy; `folder`: a subfolder of a
    class; `name:SEPARATOR`: file names equal up to the separator, as in `name:_`; or `none`."""
    labels: str | None = None
    """A table of classes and patients (`--labels`). `None`: `metadata.csv`, `labels.csv` or
    `dataset.json` among the images."""
    label_column: str | None = None
    """The table's column of classes. `None`: the one with a usual name, such as `label`."""
    patient_column: str | None = None
    """The table's column of patients. `None`: the one with a usual name, such as `patient_id`."""
    fit: Literal["crop", "pad"] = "crop"
    """For images that are not square: `crop` takes the middle, and `pad` adds black."""
    keep_masks: bool = False
    """Train on files that are named as masks and look like masks."""
    test_share: Annotated[float, INSIDE_ONE] = 0.1
    """Share of images held out for scores."""
    share_classes: bool = False
    """Log class names and counts, for the log's readers to see, even of private images (`data`, or
    differential privacy)."""

    @property
    def _names_groups(self) -> bool:
        """Whether the user has said what a patient is, whom privacy then protects."""
        return self.together not in ("none", "auto")

    def _check(self) -> None:
        kind, _, separator = self.together.partition(":")
        is_known = self.together in ("auto", "none", "patient", "folder")
        is_known = is_known or (kind == "name" and bool(separator))
        expected = "`auto`, `none`, `patient`, `folder` or `name:SEPARATOR`, such as `name:_`"
        check(is_known, "site.together", expected, self.together)


class PrivacyConfig(Table, frozen=True, kw_only=True):
    """Differential privacy per image, or per group of `site.together`. Each node decides for
    itself. With a GAN it needs `p2pgan[privacy]`."""

    noise: Annotated[float, AMOUNT] = 0.0
    """σ: standard deviation of the noise on a batch's summed gradients, in units of `privacy.clip`.
    More lowers ε; 0: off."""
    epsilon: Annotated[float | None, POSITIVE] = None
    """The whole run's ε, instead of `noise`. Without a `model`, it chooses the best private one."""
    delta: Annotated[float, INSIDE_ONE] = 1e-5
    """δ: probability that ε fails; keep it well below one over a shard's size."""
    clip: Annotated[float, POSITIVE] = 1.0
    """C: limit of one image's gradient norm (Euclidean, whole discriminator). Lower means less
    noise, more distortion."""
    budget: Annotated[float | None, POSITIVE] = None
    """The ε that a node never exceeds; by default that of the planned run. `--resume` needs a
    larger one to extend a private run."""

    def _check(self) -> None:
        if self.epsilon is not None and self.noise:
            raise ConfigError(
                expected="`privacy.noise` or `privacy.epsilon`",
                got="both",
                at="privacy.noise, privacy.epsilon",
                hint="the one follows from the other",
            )

    @property
    def is_on(self) -> bool:
        """Whether anything is protected."""
        return self.noise > 0 or self.epsilon is not None


IMAGES_MAX = 10_000
"""Stored images per generator; a node may store those of a hundred."""


class ReplayConfig(Table, frozen=True, kw_only=True):
    """Generated images shown as real: the node's own as of the last exchange, or with
    `gossip-samples` other nodes'."""

    share: Annotated[float | None, BELOW_ONE] = None
    """Generated share of each real batch. `None`: 0; with `gossip-samples` each sender counts as
    much as the own shard."""
    images: Annotated[int, between(1, IMAGES_MAX)] = 200
    """Images kept per generator, and sent per exchange by `gossip-samples`, at a byte per value."""
    alone: Annotated[float, BELOW_ONE] = 0.25
    """`gossip-samples`: share of iterations trained alone; then each node generates once and
    forwards others' images. 0: new images at every exchange, none forwarded."""


SAMPLED_MAX = 1000
"""Most images in one file of samples."""


class SamplesConfig(Table, frozen=True, kw_only=True):
    """Images of fixed latents, equal on all nodes, saved as a PNG in `nodes/ID/samples/` at every
    score."""

    images: Annotated[int, between(0, SAMPLED_MAX)] = 8
    """Images per file; 0: none."""
    nodes: Annotated[int, COUNT] = 10
    """Most nodes that save them, evenly spaced."""


RELATIVE = 0.8
"""The usual `judges.relative`."""


class JudgesConfig(Table, frozen=True, kw_only=True):
    """How `md-gan` and `gossip-feedback` combine several discriminators."""

    rule: Literal["mean", "odds", "forgiver-first", "forgiving"] = "mean"
    """`mean` of the losses. `odds`: their odds, weighted by shard size, sum to those of one
    discriminator with all data (UA-GAN). `forgiver-first`: the one that finds an image most real
    (F2U). `forgiving`: a mean that favors those (F2A). Except with `mean`, all judge one batch and
    learn from another, ignoring `md.batches`."""
    sharpness: Annotated[float, AMOUNT] = 1.0
    """λ of `forgiving`: 0 averages probabilities, large values approach `forgiver-first`."""
    relative: Annotated[float | None, BELOW_ONE] = None
    """Share of generated images taught as real, so that discriminators still rank generated ones.
    `None`: 0.8, with `mean` 0."""
    asked: Annotated[int, SOME] = 2
    """`gossip-feedback`: most neighbors that also judge a node's images each iteration, with
    proportional traffic."""
    reminding: Annotated[float, AMOUNT] = 0.0
    """Simulated `md-gan` with `coordinator.lose_every`: weight of a term that keeps images near
    those made when a worker was last lost (TDGAN)."""

    @property
    def generated_share(self) -> float:
        """`relative`, resolved."""
        if self.relative is not None:
            return self.relative
        return 0.0 if self.rule == "mean" else RELATIVE


SAMPLES_MAX = 100_000
"""Most images per generator and score; they are all in memory at once."""

_SAMPLES = between(2, SAMPLES_MAX)
_SAMPLES_OR_NONE = Range(
    f"0 or {_SAMPLES.expected}", lambda value: not value or _SAMPLES.holds(value)
)


class TrainConfig(Table, frozen=True, kw_only=True):
    """Training between exchanges."""

    loss: str = "nonsaturating"
    """`minimax`, `nonsaturating`, `hinge`, `lsgan`, `wgan-gp`, `relativistic` (paired images, R1
    and R2 penalties); with `--set` also your own, `FILE.py:NAME`."""
    discriminator_steps: Annotated[int, SOME] = 1
    """L: discriminator steps per generator step."""
    learning_rate: Annotated[float | None, POSITIVE, LATER] = None
    """The step size of a single network, or of both of a GAN; `None`: by the model."""
    learning_rate_g: Annotated[float | None, POSITIVE] = None
    """The generator's step size; `None`: `train.learning_rate`."""
    learning_rate_d: Annotated[float | None, POSITIVE] = None
    """The discriminator's step size; `None`: `train.learning_rate`."""
    optimizer: Annotated[Literal["adam", "sgd"], LATER] = "adam"
    """`adam`, or `sgd`: plain steps along the gradient, without moments."""
    beta1: Annotated[float, BELOW_ONE] = 0.5
    """Adam's first-moment decay; GANs want less than 0.9."""
    beta2: Annotated[float, BELOW_ONE] = 0.999
    """Adam's second-moment decay."""
    gradient_penalty: Annotated[float, AMOUNT] = 10.0
    """Penalty weight of `wgan-gp`, and γ of `relativistic`."""
    init: Literal["he", "glorot"] = "he"
    """Initial weights: `he` (2015, leaky-ReLU gain) or `glorot` (2010)."""
    conditional: bool = False
    """ACGAN: labels enter the latent, and the discriminator also classifies."""
    ema: Annotated[float, BELOW_ONE] = 0.0
    """Decay per iteration of a local running mean of the generator, scored and sampled in its
    place; it follows exchanges gradually. 0.999 spans about 1,000 iterations; 0: off."""
    tracking: bool = False
    """Gradient tracking: nodes correct their steps by the others' movement. Doubles traffic, but
    differing shards need far fewer exchanges."""
    proximal: Annotated[float, BELOW_ONE] = 0.0
    """FedProx: share of the way back to the last exchange that both networks are pulled each
    iteration. Nodes stay closer and learn more slowly."""
    augment: Annotated[bool, LATER] = False
    """ADA, for small shards: flip, translate and change the brightness of the discriminator's
    inputs, more as it overfits. Generated images stay plain."""
    projection: Annotated[bool, LATER] = False
    """With `conditional`: judge an image within its class instead of classifying it; images vary
    more. For built-in models and losses without gradient penalty."""
    precision: Annotated[Literal["float32", "bfloat16"], LATER] = "float32"
    """The arithmetic of products and convolutions; weights stay float32. `bfloat16` applies where
    the hardware has it, and float32 elsewhere. Nodes may differ in it."""


class ScoreConfig(Table, frozen=True, kw_only=True):
    """When and how generators are scored."""

    every: Annotated[int | None, COUNT] = None
    """Rounds between scores; 0: only at the end; `None`: by `score.times`."""
    times: Annotated[int, SOME] = 10
    """Approximate number of scores per run."""
    samples: Annotated[int, _SAMPLES] = 500
    """Generated images per score (thesis: 500). Compare FIDs of equal sizes only. Of a single
    network, the most test examples; a new run takes 10,000."""
    scorer: str | None = None
    """The feature network. `None`: the data set's classifier, or else `random`, which is untrained
    and shows only large differences. A new run on your own images takes `dinov2`. It and `resnet18`
    are downloaded once from huggingface.co; `inception` needs the extra of its name."""
    all_sites: Annotated[bool, LATER] = False
    """Do not reward a generator for forgetting other sites. A simulation scores it against the test
    images of all sites; a daemon scores the images that it makes for its own site, and keeps the
    best by the shared score if there is one."""
    final_samples: Annotated[int, _SAMPLES_OR_NONE] = 0
    """Images per generator for the final quality (FID, MS, precision, recall, classes, nearest
    training images); 0: off."""
    final_nodes: Annotated[int, SOME] = 10
    """Most nodes whose final quality is measured, evenly spaced."""
    shared: bool = True
    """Add up masked statistics of own test images, to score against those of all nodes. A node
    needs twice as many test images as the scorer has features."""
    discriminators: bool = False
    """Test discriminators on each class at every score, for `p2pgan logs discriminators`."""
    patience: Annotated[int, COUNT, LATER] = 0
    """Stop after this many scores in a row without a new lowest FID; 0: never. Lockstep takes the
    nodes' mean, a daemon its own; in virtual time only coordinators stop early."""


class EngineConfig(Table, frozen=True, kw_only=True):
    """Use of the machine. It changes only rounding, which long training amplifies like another
    seed; equal threads, blocks and processes repeat a run exactly."""

    threads: Annotated[int | None, SOME] = None
    """Processors of a simulation; `None`: all that it may use. Daemons: `daemon.threads`."""
    block_nodes: Annotated[int | None, SOME] = None
    """Nodes trained in one computation; `None`: as many as fit the cache."""
    precision: Literal["float32", "tf32"] = "float32"
    """On GPUs only, `tf32` rounds factors to 10 bits and should be several times faster (not
    measured)."""
    checkpoint_every: Annotated[int, COUNT] = 0
    """Rounds between a simulation's checkpoints; 0: by time alone. Daemons:
    `daemon.checkpoint_every`."""
    checkpoint_s: Annotated[float, AMOUNT, LATER] = 60.0
    """Seconds between the checkpoints of a resumable simulation, or more if saving would take over
    5 % of the time; 0: never."""
    resumable: Annotated[bool, LATER] = True
    """Save `state.zip` in lockstep, for `--resume`; about three times the size of all networks."""
    rank_timeout_s: Annotated[float, DAY] = 300.0
    """Wait for a slow process of a simulation before giving up; an ended one is noticed at once."""
