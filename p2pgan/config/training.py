"""What is configured of a node's training, its scores and its privacy."""

import math
from typing import Literal

import msgspec

from p2pgan.config.values import check, check_least
from p2pgan.errors import ConfigError


class PrivacyConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Differential privacy of every single image of a shard, by DP-SGD in the discriminator.

    Every node decides for itself. Needs the extra `p2pgan[privacy]`, which counts ε.
    """

    noise: float = 0.0
    """Noise multiplier σ: standard deviation of the noise in the sum of a batch's gradients, in
    units of `privacy.clip`. More noise, less ε. 0: no privacy, and plain training."""
    epsilon: float | None = None
    """In the place of `noise`: the ε that the whole run may cost an image of the smallest shard;
    the noise follows."""
    delta: float = 1e-5
    """δ: probability with which ε may not hold; well below one over the images of a shard."""
    clip: float = 1.0
    """C: longest gradient of a single image, by its Euclidean norm over the whole discriminator;
    longer ones are shortened to it. Less is less noise, and a more distorted gradient."""
    budget: float | None = None
    """For `--resume` with more iterations: the ε that old and new iterations may cost together.
    The noise stays, so a private run is not trained on without it."""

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


# --------------------------------------------------------------------------------------------------
# What is configured of generated images that discriminators are shown as real ones.

IMAGES_MAX = 10_000
"""Of one generator; a node may keep those of a hundred."""


class ReplayConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Generated images in the place of some real ones: of the node's own generator, as it was after
    the last exchange, or with `gossip-samples` of others."""

    share: float | None = None
    """Share of every real batch that is generated. `None`: 0, and with `gossip-samples` as much of
    each node whose images have come as of the own shard."""
    images: int = 200
    """Images of one generator that a node keeps at most, and with `gossip-samples` sends at an
    exchange: a byte for every value of a pixel."""
    alone: float = 0.25
    """`gossip-samples`: share of the iterations that nodes train alone. Then each makes its images,
    once, and sends those of others on. 0: each sends new ones at every exchange, and no others'."""

    def __post_init__(self) -> None:
        share, alone = self.share, self.alone
        check(share is None or 0 <= share < 1, "replay.share", "a share in [0, 1)", share)
        check_least("replay.images", self.images, 1)
        check(self.images <= IMAGES_MAX, "replay.images", f"at most {IMAGES_MAX:,}", self.images)
        check(0 <= alone < 1, "replay.alone", "a share in [0, 1)", alone)


# --------------------------------------------------------------------------------------------------
# Which images a run saves on its way.

SAMPLED_MAX = 1000
"""In one file."""


class SamplesConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Images that are saved whenever nodes are scored, of the same noise each time and at every
    node: one small PNG file each, in `nodes/ID/samples/` of the run."""

    images: int = 8
    """In a file; 0: none are saved."""
    nodes: int = 10
    """Nodes that save some, evenly spaced; all, if there are fewer."""

    def __post_init__(self) -> None:
        ok = 0 <= self.images <= SAMPLED_MAX
        check(ok, "samples.images", f"0 to {SAMPLED_MAX}", self.images)
        check_least("samples.nodes", self.nodes, 0)


# --------------------------------------------------------------------------------------------------
# What is configured of discriminators that judge the same images together.

RELATIVE = 0.8
"""The usual `judges.relative`."""


class JudgesConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """`md-gan`, `gossip-feedback`: how a generator learns from what several discriminators say."""

    rule: Literal["mean", "odds", "forgiver-first", "forgiving"] = "mean"
    """What they make of an image together. `mean`: the mean of their losses. `odds`: their odds,
    real against generated, add up, weighted by the sizes of their shards, to those of one
    discriminator with all the data (UA-GAN). `forgiver-first`: the one counts that finds it most
    real (F2U). `forgiving`: a mean in which those count more that find it more real (F2A). With all
    but `mean`, everybody judges one batch and learns from another, whatever `md.batches` says."""
    sharpness: float = 1.0
    """λ of `forgiving`: 0 is the plain mean of their probabilities, and a large one
    `forgiver-first`."""
    relative: float | None = None
    """Share of generated images among what a discriminator is to take for real, so that it goes on
    telling images apart that it finds generated all the same. 0: none; `None`: 0.8, and with `mean`
    none."""
    asked: int = 2
    """`gossip-feedback`: neighbors that judge a node's images in every iteration, beside its own
    discriminator; all, where there are fewer. Each costs as much traffic again."""
    reminding: float = 0.0
    """`md-gan` simulated, with `coordinator.lose_every`: weight of a term that keeps what the
    generator makes near what it made when the last worker was lost (TDGAN). 0: none."""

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
"""Of one generator at a time; they are all in memory at once."""


class TrainConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """How each node trains between two exchanges."""

    loss: str = "nonsaturating"
    """`minimax`, `nonsaturating`, `hinge`, `lsgan`, `wgan-gp`, or `relativistic`, which pairs
    images and has the penalties R1 and R2; with `--set` also your own, `FILE.py:NAME`."""
    discriminator_steps: int = 1
    """L: discriminator steps before each generator step."""
    learning_rate_g: float | None = None
    """Adam's step size of the generator; `None`: the model's usual one."""
    learning_rate_d: float | None = None
    """Adam's step size of the discriminator; `None`: the model's usual one."""
    beta1: float = 0.5
    """Adam's decay of the first moment; GANs want it lower than 0.9."""
    beta2: float = 0.999
    """Adam's decay of the second moment."""
    gradient_penalty: float = 10.0
    """Weight of the gradient penalty of `wgan-gp`, and γ of `relativistic`."""
    init: Literal["he", "glorot"] = "he"
    """Initial weights: He et al. 2015 with the leaky-ReLU gain, or Glorot and Bengio 2010."""
    conditional: bool = False
    """ACGAN: labels enter the latent, and the discriminator also classifies."""
    ema: float = 0.0
    """Decay, per iteration, of a running mean of the generator's weights, which every node keeps to
    itself, and which is scored and sampled in the generator's place. 0.999 looks back about 1,000
    iterations; 0: none. It follows an exchange only in the iterations after it."""
    tracking: bool = False
    """Gradient tracking: nodes tell each other how far training moves them, and each corrects its
    own steps by how the others moved. It costs the traffic of the networks once more, and where
    shards differ far fewer exchanges do."""
    proximal: float = 0.0
    """Share of the way back to where they were after the last exchange that both networks are
    pulled in every iteration (FedProx): it keeps nodes near each other, and slows them down."""
    augment: bool = False
    """For small shards: the discriminator sees all images flipped, translated and shifted in
    brightness, the more often the more it overfits (ADA). The generator's images stay plain."""
    projection: bool = False
    """With `conditional`: the discriminator judges whether an image is a real one of its class,
    and does not classify. Images vary more than with ACGAN. For built-in models, and losses
    without a gradient penalty."""

    def __post_init__(self) -> None:
        check_least("train.discriminator_steps", self.discriminator_steps, 1)
        for name in ("learning_rate_g", "learning_rate_d"):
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
    """Rounds between two scores; 0: only at the end; `None`: as `score.times` says."""
    times: int = 10
    """About so many times is scored in a run, however long its rounds are."""
    samples: int = 500
    """Generated images per score (the thesis: 500). FID depends on it: compare equal sizes only."""
    scorer: str | None = None
    """What looks at images in Inception's place; `None`: the data set's classifier, or for images
    of your own `random`, an untrained network, by which large differences show and no small ones.
    `resnet18` sees more: a network trained on the photographs of ImageNet-1k
    (`timm/resnet18.a1_in1k`, Apache 2.0), 47 MB that are fetched from huggingface.co once. It and
    `inception` need the extra of their name."""
    final_samples: int = 0
    """Generated images per generator for the quality at the end (FID, MS, precision, recall,
    classes, nearest training images); 0: not measured."""
    final_nodes: int = 10
    """Nodes whose quality is measured at the end, evenly spaced; all, if there are fewer."""
    shared: bool = True
    """Whether a node adds statistics of its own test images to those of others, so that each can
    score its generator against all of them. They are added up under masks, and only where a node
    has twice as many test images as the scorer has features."""
    discriminators: bool = False
    """Whether discriminators are tried on test images of each class whenever generators are scored:
    `p2pgan logs discriminators` shows what they have forgotten."""
    patience: int = 0
    """Training ends after so many scores in a row without a new lowest FID: in lockstep by the mean
    over the nodes, while each daemon decides for itself. In virtual time only a coordinator
    sees scores. 0: never."""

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
    """How the machine is used. A step differs by rounding only, which a long training amplifies as
    it does another seed; the same threads, blocks and processes repeat a run to the bit."""

    threads: int | None = None
    """Processors that a simulation trains on; `None`: as many threads as PyTorch takes. Daemons:
    `daemon.threads`."""
    block_nodes: int | None = None
    """Nodes that are trained side by side in one computation; `None`: as many as fit the cache."""
    precision: Literal["float32", "tf32"] = "float32"
    """Of products on a GPU: `tf32` rounds what is multiplied to 10 bits, and should be several
    times as fast (not measured here). CPUs always take `float32`."""
    checkpoint_every: int = 0
    """Rounds between two checkpoints of a simulation; 0: only at the end. Daemons:
    `daemon.checkpoint_every`."""
    resumable: bool = True
    """Whether a simulation in lockstep saves `state.zip`, which `--resume` needs. It is about three
    times as large as the networks of all nodes."""
    rank_timeout_s: float = 300.0
    """Seconds that a process of a simulation waits for another before it gives the run up. One that
    has ended is noticed at once; more only bears with slower ones."""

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
