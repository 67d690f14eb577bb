"""The settings of a node's images, training, scores and privacy."""

import math
from typing import Literal

import msgspec

from p2pgan.config.values import check, check_least
from p2pgan.errors import ConfigError

TOGETHER = ("none", "folder", "name:SEPARATOR")
"""Which images can be kept together."""


class SiteConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A node's own images (`data`, or a subfolder of `sites:PATH`)."""

    together: str = "none"
    """Images, such as a patient's, never split between training and tests. `folder`: a subfolder of
    a class; `name:SEPARATOR`: file names equal up to the separator, as in `name:_`; or `none`."""
    test_share: float = 0.1
    """Share of images held out for scores."""
    share_classes: bool = False
    """Log class names and counts, for the log's readers to see, even of private images (`data`, or
    differential privacy)."""

    def __post_init__(self) -> None:
        kind, _, separator = self.together.partition(":")
        is_known = self.together in ("none", "folder") or (kind == "name" and bool(separator))
        expected = "`none`, `folder` or `name:SEPARATOR`, such as `name:_`"
        check(is_known, "site.together", expected, self.together)
        check(0 < self.test_share < 1, "site.test_share", "a share in (0, 1)", self.test_share)


class PrivacyConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Differential privacy per image, by DP-SGD in the discriminator. Each node decides for itself.
    Needs `p2pgan[privacy]`."""

    noise: float = 0.0
    """σ: standard deviation of the noise on a batch's summed gradients, in units of `privacy.clip`.
    More lowers ε; 0: off."""
    epsilon: float | None = None
    """Instead of `noise`: the whole run's ε for the smallest shard."""
    delta: float = 1e-5
    """δ: probability that ε fails; keep it well below one over a shard's size."""
    clip: float = 1.0
    """C: limit of one image's gradient norm (Euclidean, whole discriminator). Lower means less
    noise, more distortion."""
    budget: float | None = None
    """Total ε of old and new iterations. `--resume` needs it to extend a private run, since the
    noise stays."""

    def __post_init__(self) -> None:
        noise, epsilon, delta, clip = self.noise, self.epsilon, self.delta, self.clip
        check(0 <= noise < math.inf, "privacy.noise", "0 or more", noise)
        check(epsilon is None or 0 < epsilon < math.inf, "privacy.epsilon", "above 0", epsilon)
        budget = self.budget
        check(budget is None or 0 < budget < math.inf, "privacy.budget", "above 0", budget)
        check(0 < delta < 1, "privacy.delta", "a probability in (0, 1)", delta)
        check(0 < clip < math.inf, "privacy.clip", "above 0", clip)
        if epsilon is not None and noise:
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


class ReplayConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Generated images shown as real: the node's own as of the last exchange, or with
    `gossip-samples` other nodes'."""

    share: float | None = None
    """Generated share of each real batch. `None`: 0; with `gossip-samples` each sender counts as
    much as the own shard."""
    images: int = 200
    """Images kept per generator, and sent per exchange by `gossip-samples`, at a byte per value."""
    alone: float = 0.25
    """`gossip-samples`: share of iterations trained alone; then each node generates once and
    forwards others' images. 0: new images at every exchange, none forwarded."""

    def __post_init__(self) -> None:
        share, alone = self.share, self.alone
        check(share is None or 0 <= share < 1, "replay.share", "a share in [0, 1)", share)
        check_least("replay.images", self.images, 1)
        check(self.images <= IMAGES_MAX, "replay.images", f"at most {IMAGES_MAX:,}", self.images)
        check(0 <= alone < 1, "replay.alone", "a share in [0, 1)", alone)


SAMPLED_MAX = 1000
"""Most images in one file of samples."""


class SamplesConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Images of fixed latents, equal on all nodes, saved as a PNG in `nodes/ID/samples/` at every
    score."""

    images: int = 8
    """Images per file; 0: none."""
    nodes: int = 10
    """Most nodes that save them, evenly spaced."""

    def __post_init__(self) -> None:
        ok = 0 <= self.images <= SAMPLED_MAX
        check(ok, "samples.images", f"0 to {SAMPLED_MAX}", self.images)
        check_least("samples.nodes", self.nodes, 0)


RELATIVE = 0.8
"""The usual `judges.relative`."""


class JudgesConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """How `md-gan` and `gossip-feedback` combine several discriminators."""

    rule: Literal["mean", "odds", "forgiver-first", "forgiving"] = "mean"
    """`mean` of the losses. `odds`: their odds, weighted by shard size, sum to those of one
    discriminator with all data (UA-GAN). `forgiver-first`: the one that finds an image most real
    (F2U). `forgiving`: a mean that favors those (F2A). Except with `mean`, all judge one batch and
    learn from another, ignoring `md.batches`."""
    sharpness: float = 1.0
    """λ of `forgiving`: 0 averages probabilities, large values approach `forgiver-first`."""
    relative: float | None = None
    """Share of generated images taught as real, so that discriminators still rank generated ones.
    `None`: 0.8, with `mean` 0."""
    asked: int = 2
    """`gossip-feedback`: most neighbors that also judge a node's images each iteration, with
    proportional traffic."""
    reminding: float = 0.0
    """Simulated `md-gan` with `coordinator.lose_every`: weight of a term that keeps images near
    those made when a worker was last lost (TDGAN)."""

    def __post_init__(self) -> None:
        sharpness = self.sharpness
        check(0 <= sharpness < math.inf, "judges.sharpness", "a number of at least 0", sharpness)
        if self.relative is not None:
            check(0 <= self.relative < 1, "judges.relative", "a share in [0, 1)", self.relative)
        check_least("judges.asked", self.asked, 1)
        weight = self.reminding
        check(0 <= weight < math.inf, "judges.reminding", "a number of at least 0", weight)

    @property
    def generated_share(self) -> float:
        """`relative`, resolved."""
        if self.relative is not None:
            return self.relative
        return 0.0 if self.rule == "mean" else RELATIVE


SAMPLES_MAX = 100_000
"""Most images per generator and score; they are all in memory at once."""


class TrainConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Training between exchanges."""

    loss: str = "nonsaturating"
    """`minimax`, `nonsaturating`, `hinge`, `lsgan`, `wgan-gp`, `relativistic` (paired images, R1
    and R2 penalties); with `--set` also your own, `FILE.py:NAME`."""
    discriminator_steps: int = 1
    """L: discriminator steps per generator step."""
    learning_rate: float | None = None
    """The step size of a single network, or of both of a GAN; `None`: by the model."""
    learning_rate_g: float | None = None
    """The generator's step size; `None`: `train.learning_rate`."""
    learning_rate_d: float | None = None
    """The discriminator's step size; `None`: `train.learning_rate`."""
    optimizer: Literal["adam", "sgd"] = "adam"
    """`adam`, or `sgd`: plain steps along the gradient, without moments."""
    beta1: float = 0.5
    """Adam's first-moment decay; GANs want less than 0.9."""
    beta2: float = 0.999
    """Adam's second-moment decay."""
    gradient_penalty: float = 10.0
    """Penalty weight of `wgan-gp`, and γ of `relativistic`."""
    init: Literal["he", "glorot"] = "he"
    """Initial weights: `he` (2015, leaky-ReLU gain) or `glorot` (2010)."""
    conditional: bool = False
    """ACGAN: labels enter the latent, and the discriminator also classifies."""
    ema: float = 0.0
    """Decay per iteration of a local running mean of the generator, scored and sampled in its
    place; it follows exchanges gradually. 0.999 spans about 1,000 iterations; 0: off."""
    tracking: bool = False
    """Gradient tracking: nodes correct their steps by the others' movement. Doubles traffic, but
    differing shards need far fewer exchanges."""
    proximal: float = 0.0
    """FedProx: share of the way back to the last exchange that both networks are pulled each
    iteration. Nodes stay closer and learn more slowly."""
    augment: bool = False
    """ADA, for small shards: flip, translate and change the brightness of the discriminator's
    inputs, more as it overfits. Generated images stay plain."""
    projection: bool = False
    """With `conditional`: judge an image within its class instead of classifying it; images vary
    more. For built-in models and losses without gradient penalty."""

    def __post_init__(self) -> None:
        check_least("train.discriminator_steps", self.discriminator_steps, 1)
        for name in ("learning_rate", "learning_rate_g", "learning_rate_d"):
            rate = getattr(self, name)
            if rate is not None:
                check(0 < rate < math.inf, f"train.{name}", "a learning rate above 0", rate)
        for name in ("beta1", "beta2", "ema"):
            decay = getattr(self, name)
            check(0 <= decay < 1, f"train.{name}", "a decay in [0, 1)", decay)
        check(0 <= self.proximal < 1, "train.proximal", "a share in [0, 1)", self.proximal)
        penalty = self.gradient_penalty
        check(0 <= penalty < math.inf, "train.gradient_penalty", "0 or more", penalty)


class ScoreConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """When and how generators are scored."""

    every: int | None = None
    """Rounds between scores; 0: only at the end; `None`: by `score.times`."""
    times: int = 10
    """Approximate number of scores per run."""
    samples: int = 500
    """Generated images per score (thesis: 500). Compare FIDs of equal sizes only. Of a single
    network, the most test examples; a new run takes 10,000."""
    scorer: str | None = None
    """The feature network. `None`: the data set's classifier, or else `random`, which is untrained
    and shows only large differences. A new run on your own images takes `dinov2`. It and `resnet18`
    are downloaded once from huggingface.co; `inception` needs the extra of its name."""
    all_sites: bool = False
    """Do not reward a generator for forgetting other sites. A simulation scores it against the test
    images of all sites; a daemon scores the images that it makes for its own site, and keeps the
    best by the shared score if there is one."""
    final_samples: int = 0
    """Images per generator for the final quality (FID, MS, precision, recall, classes, nearest
    training images); 0: off."""
    final_nodes: int = 10
    """Most nodes whose final quality is measured, evenly spaced."""
    shared: bool = True
    """Add up masked statistics of own test images, to score against those of all nodes. A node
    needs twice as many test images as the scorer has features."""
    discriminators: bool = False
    """Test discriminators on each class at every score, for `p2pgan logs discriminators`."""
    patience: int = 0
    """Stop after this many scores in a row without a new lowest FID; 0: never. Lockstep takes the
    nodes' mean, a daemon its own; in virtual time only coordinators stop early."""

    def __post_init__(self) -> None:
        if self.every is not None:
            check_least("score.every", self.every, 0)
        check_least("score.patience", self.patience, 0)
        check_least("score.times", self.times, 1)
        asked = f"a whole number from 2 to {SAMPLES_MAX:,}"
        check(2 <= self.samples <= SAMPLES_MAX, "score.samples", asked, self.samples)
        check(
            self.final_samples == 0 or 2 <= self.final_samples <= SAMPLES_MAX,
            "score.final_samples",
            f"0 or {asked}",
            self.final_samples,
        )
        check_least("score.final_nodes", self.final_nodes, 1)


class EngineConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Use of the machine. It changes only rounding, which long training amplifies like another
    seed; equal threads, blocks and processes repeat a run exactly."""

    threads: int | None = None
    """Processors of a simulation; `None`: PyTorch's choice. Daemons: `daemon.threads`."""
    block_nodes: int | None = None
    """Nodes trained in one computation; `None`: as many as fit the cache."""
    precision: Literal["float32", "tf32"] = "float32"
    """On GPUs only, `tf32` rounds factors to 10 bits and should be several times faster (not
    measured)."""
    checkpoint_every: int = 0
    """Rounds between a simulation's checkpoints; 0: only at the end. Daemons:
    `daemon.checkpoint_every`."""
    resumable: bool = True
    """Save `state.zip` in lockstep, for `--resume`; about three times the size of all networks."""
    rank_timeout_s: float = 300.0
    """Wait for a slow process of a simulation before giving up; an ended one is noticed at once."""

    def __post_init__(self) -> None:
        for name in ("threads", "block_nodes"):
            value = getattr(self, name)
            if value is not None:
                check_least(f"engine.{name}", value, 1)
        check_least("engine.checkpoint_every", self.checkpoint_every, 0)
        timeout_s = self.rank_timeout_s
        check(
            0 < timeout_s <= 86_400,
            "engine.rank_timeout_s",
            "more than 0 and at most 86400 seconds",
            timeout_s,
        )
