"""The settings of a node's images, training, scores and privacy."""

from typing import Annotated, Literal

from p2pgan.config.image_form import CT_WINDOWS, RATIO_MAX, is_aspect, plan_of, units_of, window_of
from p2pgan.config.values import (
    AMOUNT,
    BELOW_ONE,
    COUNT,
    DAY,
    IF_SET,
    INSIDE_ONE,
    POSITIVE,
    SOME,
    Range,
    Table,
    between,
    check,
)
from p2pgan.errors import ConfigError


class SiteConfig(Table, frozen=True, kw_only=True):
    """How your own images are read: `data`, `folder:PATH`, or a subfolder of `sites:PATH`."""

    together: str = "auto"
    """Which images belong together, such as one patient's. They count as one for
    `site.min_patients` and for differential privacy, and are never split between the training and
    test sets. `patient`: by the ids in tables, scans and the names of files and folders, also those
    of videos and slides. `auto`: the same if there are such ids, and it asks about doubtful names.
    `folder`: by the subfolders of each class, or else by the top folders. `name:SEPARATOR`: by the
    file name up to the separator, as in `name:_`. `file`: the pages, frames or slices of each file.
    `none`: each image stands alone.
    """
    labels: str | None = None
    """A table that gives each image's class and patient (`--labels`). `None`: the tables among
    the images that name them."""
    label_column: str | None = None
    """The column of `site.labels` that holds the class. `None`: one with a common name, such as
    `label`, or else the one whose values look like classes."""
    patient_column: str | None = None
    """The column of `site.labels` that holds the patient. `None`: one with a common name, such as
    `patient_id`."""
    fit: Literal["crop", "pad", "stretch", "auto"] = "crop"
    """What becomes of an image of other proportions than `site.aspect`: `crop` keeps its center,
    `pad` adds black borders, and `stretch` distorts it. `auto`, which a new run takes, pads an
    image whose edges are black already, and stretches any other."""
    aspect: str | None = None
    """The proportions of samples as `WIDTH:HEIGHT`, such as `4:3`. A new run takes those of the
    median image, or `1:1` with `site.fit=crop`. `None`: those of the model."""
    keep_masks: bool = False
    """Also train on files that seem to be segmentation masks, by their content and by their names
    or the images that they are paired with."""
    missing_masks: Annotated[Literal["refuse", "skip", "empty"], IF_SET] = "refuse"
    """What a run with `masks` does about an image that has no mask. `refuse`: it stops. `skip`: it
    leaves the image out. `empty`: it takes the image to show no label."""
    burned_in_text: Annotated[Literal["ask", "skip", "keep"], IF_SET] = "ask"
    """What becomes of images that may show a patient's name, such as screen captures and
    ultrasound. `ask`: a few are left out, and many stop the run. `skip`: all are left out. `keep`:
    you have checked that they show none, and they are trained on."""
    skip: tuple[str, ...] = ()
    """Files and folders to leave out, such as `previews` or `*_edges.png`. A pattern with a `/` is
    a path from the top of the folder, and any other matches a name at any depth."""
    keep_blank: bool = False
    """Also train on the slices of CT, MRI and PET scans that show nothing."""
    color: Literal["auto", "gray", "color"] = "auto"
    """Whether the model that a new run chooses makes gray or color images. `auto`: color if over
    an eighth of the images, or most of one site's, have more color than small annotations. In a
    private run, most images must have it."""
    window: str = "auto"
    """The values that become black and white in images of more than 8 bits: `BLACK..WHITE`, or one
    of the CT windows `ct`, `soft-tissue`, `lung`, `bone`, `brain`, `liver` and `mediastinum`.
    `auto`: one window for each kind of image. `each`: every image or volume gets its own."""
    axis: Literal["auto", "axial", "coronal", "sagittal", "each"] = "auto"
    """The plane in which volumes are cut; DICOM slices in another plane are skipped. `auto`: the
    plane in which most volumes were scanned. `each`: every volume's own."""
    channels: tuple[int, ...] = ()
    """The channels of scientific TIFF files to read, counted from 1: one as gray, or two or three
    as red, green and blue. Empty: all, if there are at most three."""
    plan: str | None = None
    """The windows and the plane that `auto` stands for, such as `ct=-160..240 slices=axial`. A run
    derives and stores them. Give the same value to nodes that start on their own."""
    units: str | None = None
    """The values that `sample --source-units` writes for black and white, such as `-160..240`, or
    `0..1 floats` to keep fractions. A new run derives them if all images share one window."""
    split: str = "auto"
    """Where the test images come from. `auto`: the folders, lists, arrays or table column that mark
    them, if there are any. `none`: they are always chosen by content. Any other value names their
    folder, or a column."""
    test_share: Annotated[float, INSIDE_ONE] = 0.1
    """Fraction of the images that is held out for scoring."""
    min_patients: Annotated[int, SOME, IF_SET] = 16
    """The fewest patients, or images if there are no patient ids, that a site or one of its classes
    needs. It holds for every generator of your own images, and for other runs if you set it."""
    small_groups: Annotated[Literal["auto", "omit", "pool"], IF_SET] = "auto"
    """What a site does below `site.min_patients`. `omit`: it leaves out a small class, and stops if
    nothing is left. `auto`: the same, in runs for which the limit holds unasked. `pool`: a `joint-`
    model learns the class once all sites together reach the limit. The export then mixes the sites'
    patients, but other members can tell from a site's updates who was among them."""
    share_classes: bool = False
    """Write class names and counts to the log even for private images (`data`, or differential
    privacy). Everyone who may read the log then sees them."""

    @property
    def _pools(self) -> bool:
        return self.small_groups == "pool"

    def _check(self) -> None:
        kind, _, separator = self.together.partition(":")
        is_known = self.together in ("auto", "none", "patient", "folder", "file")
        is_known = is_known or (kind == "name" and bool(separator))
        expected = (
            "`auto`, `none`, `patient`, `folder`, `file` or `name:SEPARATOR`, such as `name:_`"
        )
        check(is_known, "site.together", expected, self.together)
        is_window = self.window in ("auto", "each") or window_of(self.window) is not None
        expected = f"`auto`, `each`, a range such as `-160..240`, or one of {', '.join(CT_WINDOWS)}"
        check(is_window, "site.window", expected, self.window)
        expected = "the plan of another run, such as `ct=-160..240 slices=axial`"
        check(plan_of(self.plan or "") is not None, "site.plan", expected, self.plan)
        expected = f"`WIDTH:HEIGHT` in whole numbers, from `1:{RATIO_MAX}` to `{RATIO_MAX}:1`"
        check(self.aspect is None or is_aspect(self.aspect), "site.aspect", expected, self.aspect)
        are_units = self.units is None or units_of(self.units) is not None
        check(are_units, "site.units", "a range such as `-160..240` or `0..1 floats`", self.units)
        are_channels = len(self.channels) <= 3 and min(self.channels, default=1) >= 1
        check(are_channels, "site.channels", "one to three numbers from 1 on", list(self.channels))


class PrivacyConfig(Table, frozen=True, kw_only=True):
    """Differential privacy for each patient (`site.together`), or for each image if no ids are
    known. Each node chooses its own values. Private GAN training needs the extra
    `p2pgan[privacy]`."""

    noise: Annotated[float, AMOUNT] = 0.0
    """Noise multiplier σ: the standard deviation of the noise added to a batch's summed gradients,
    in units of `privacy.clip`. More noise lowers ε; 0: off."""
    epsilon: Annotated[float | None, POSITIVE] = None
    """The target ε of the whole run; set this or `privacy.noise`. If `model` is unset, a new run
    also chooses the best private model."""
    delta: Annotated[float, INSIDE_ONE] = 1e-5
    """The probability δ that the ε guarantee fails. Keep it well below 1 / shard size."""
    clip: Annotated[float, POSITIVE] = 1.0
    """Clipping bound C on the Euclidean norm of one image's gradient, over the whole discriminator.
    A lower bound adds less noise but distorts gradients more."""
    budget: Annotated[float | None, POSITIVE] = None
    """The ε that a node never exceeds; `None`: that of the planned run. To extend a private run
    with `--resume`, set a larger budget."""
    from_images: Annotated[tuple[str, ...], IF_SET] = ()
    """Which of `size`, `color` and `classes` the run chose by looking at the images, so that ε does
    not cover them. A new run fills it in; leave it unset."""

    def _check(self) -> None:
        is_known = {*self.from_images} <= {"size", "color", "classes"}
        got = ", ".join(self.from_images)
        check(is_known, "privacy.from_images", "some of `size`, `color` and `classes`", got)
        if self.epsilon is not None and self.noise:
            raise ConfigError(
                message="`privacy.noise` and `privacy.epsilon` cannot both be set",
                at="privacy.noise, privacy.epsilon",
                hint="set one of them; the other is computed from it",
            )

    @property
    def is_on(self) -> bool:
        """Whether differential privacy is on."""
        return self.noise > 0 or self.epsilon is not None


IMAGES_MAX = 10_000
"""Maximum number of stored images per generator. A node may store a hundred such sets."""


class ReplayConfig(Table, frozen=True, kw_only=True):
    """Generated images that are mixed into the discriminator's real batches. A node generates them
    itself after each exchange or, with `gossip-samples`, receives them from other nodes."""

    share: Annotated[float | None, BELOW_ONE] = None
    """Fraction of each real batch that is replaced by generated images. `None`: 0, except that with
    `gossip-samples` each sender counts as much as the node's own shard."""
    images: Annotated[int, between(1, IMAGES_MAX)] = 200
    """Number of images kept per generator. `gossip-samples` sends as many per exchange, at one byte
    per value."""
    alone: Annotated[float, BELOW_ONE] = 0.25
    """Fraction of the iterations that `gossip-samples` nodes train alone. Each node then generates
    its images once, and forwards those of others. 0: nodes generate new images at every exchange
    and forward none.
    """


SAMPLED_MAX = 1000
"""Maximum number of images in one file of samples."""


class SamplesConfig(Table, frozen=True, kw_only=True):
    """Preview images, saved as a PNG in `nodes/ID/samples/` whenever a generator is scored. All
    nodes generate them from the same fixed latents."""

    images: Annotated[int, between(0, SAMPLED_MAX)] = 8
    """Images per file; 0: none."""
    nodes: Annotated[int, COUNT] = 10
    """Maximum number of nodes that save samples; they are evenly spaced among all nodes."""


RELATIVE = 0.8
"""The default of `judges.relative` for every rule but `mean`."""


class JudgesConfig(Table, frozen=True, kw_only=True):
    """How `md-gan` and `gossip-feedback` combine the feedback of several discriminators."""

    rule: Literal["mean", "odds", "forgiver-first", "forgiving"] = "mean"
    """`mean` averages the discriminators' losses. `odds` sums their odds, weighted by shard size,
    which gives the odds of one discriminator trained on all data (UA-GAN). `forgiver-first` uses
    the discriminator that rates an image most real (F2U). `forgiving` is a mean that favors such
    discriminators (F2A). With every rule but `mean`, all discriminators judge one batch and learn
    from another, and `md.batches` is ignored.
    """
    sharpness: Annotated[float, AMOUNT] = 1.0
    """The λ of `forgiving`: 0 averages probabilities, and large values approach
    `forgiver-first`."""
    relative: Annotated[float | None, BELOW_ONE] = None
    """Fraction of generated images that discriminators are trained to call real, so that they can
    still rank generated images. `None`: 0.8, or 0 with the rule `mean`."""
    asked: Annotated[int, SOME] = 2
    """Maximum number of neighbors that also judge a node's images in each iteration of
    `gossip-feedback`. Traffic grows in proportion."""
    reminding: Annotated[float, AMOUNT] = 0.0
    """Weight of a loss term that keeps generated images close to those from when a worker was last
    lost (TDGAN). For simulated `md-gan` with `coordinator.lose_every`."""

    @property
    def generated_share(self) -> float:
        """The fraction of generated images that discriminators are trained to call real.

        It is `judges.relative` if that is set, and otherwise the default for `judges.rule`.
        """
        if self.relative is not None:
            return self.relative
        return 0.0 if self.rule == "mean" else RELATIVE


SAMPLES_MAX = 100_000
"""Maximum number of images per generator and score; they are all in memory at once."""

_SAMPLES = between(2, SAMPLES_MAX)
_SAMPLES_OR_NONE = Range(
    f"0 or {_SAMPLES.expected}", lambda value: not value or _SAMPLES.holds(value)
)


class TrainConfig(Table, frozen=True, kw_only=True):
    """Local training between exchanges."""

    loss: str = "nonsaturating"
    """The GAN loss: `minimax`, `nonsaturating`, `hinge`, `lsgan`, `wgan-gp` or `relativistic`
    (paired images, with R1 and R2 penalties). With `--set` it may also be your own,
    `FILE.py:NAME`."""
    discriminator_steps: Annotated[int, SOME] = 1
    """Discriminator steps per generator step (L in the thesis)."""
    learning_rate: Annotated[float | None, POSITIVE, IF_SET] = None
    """The learning rate of a single network, or of both networks of a GAN; `None`: the model's
    default."""
    learning_rate_g: Annotated[float | None, POSITIVE] = None
    """The generator's learning rate; `None`: `train.learning_rate`."""
    learning_rate_d: Annotated[float | None, POSITIVE] = None
    """The discriminator's learning rate; `None`: `train.learning_rate`."""
    optimizer: Annotated[Literal["adam", "sgd"], IF_SET] = "adam"
    """`adam`, or `sgd` for plain gradient descent without momentum."""
    beta1: Annotated[float, BELOW_ONE] = 0.5
    """Adam's first-moment decay; GANs need less than 0.9."""
    beta2: Annotated[float, BELOW_ONE] = 0.999
    """Adam's second-moment decay."""
    gradient_penalty: Annotated[float, AMOUNT] = 10.0
    """Weight of the gradient penalty of `wgan-gp`, and γ of `relativistic`."""
    init: Literal["he", "glorot"] = "he"
    """Weight initialization: `he` (2015, leaky-ReLU gain) or `glorot` (2010)."""
    conditional: bool = False
    """Train a class-conditional GAN, whose generator takes a label. The discriminator of a `joint-`
    model takes it too. That of an `mlp-`, `cnn-` or `res-` model classifies (ACGAN), unless
    `train.projection` is set."""
    ema: Annotated[float, BELOW_ONE] = 0.0
    """Decay per iteration of a local moving average of the generator, which is scored and sampled
    in its place and follows exchanges gradually. 0.999 spans about 1,000 iterations; 0: off."""
    tracking: bool = False
    """Gradient tracking: each node corrects its steps by the other nodes' updates. It doubles the
    traffic, but nodes with different data need far fewer exchanges."""
    proximal: Annotated[float, BELOW_ONE] = 0.0
    """FedProx: each iteration pulls both networks this fraction of the way back to their weights at
    the last exchange. Nodes stay closer together and learn more slowly."""
    augment: Annotated[bool, IF_SET] = False
    """Adaptive discriminator augmentation (ADA), for small shards: flip, shift and change the
    brightness of the discriminator's inputs, more often as it overfits. The generator's output is
    not augmented.
    """
    projection: Annotated[bool, IF_SET] = False
    """With `train.conditional`, use a projection discriminator, which judges an image given its
    class instead of classifying it. The images then vary more. It needs a built-in model and a loss
    without gradient penalty."""
    precision: Annotated[Literal["float32", "bfloat16"], IF_SET] = "float32"
    """Precision of matrix products and convolutions; weights stay float32. `bfloat16` falls back to
    float32 on hardware without it, and nodes may differ in this key."""


class ScoreConfig(Table, frozen=True, kw_only=True):
    """When and how generators are scored."""

    every: Annotated[int | None, COUNT] = None
    """Rounds between scores; 0: only at the end; `None`: derived from `score.times`."""
    times: Annotated[int, SOME] = 10
    """Approximate number of scores per run."""
    samples: Annotated[int, _SAMPLES] = 500
    """Generated images per score (500 in the thesis). FIDs are comparable only at equal sample
    sizes. For a single network, the maximum number of test examples."""
    scorer: str | None = None
    """The network whose features are scored. `None`: the data set's classifier, or else `random`,
    which is untrained and shows only large differences. `efficientnet`, `dinov2` and `resnet18` are
    downloaded once from huggingface.co; `inception` needs `p2pgan[inception]`."""
    all_sites: Annotated[bool, IF_SET] = False
    """Score so that a generator gains nothing by forgetting other sites. A simulation scores it
    against the test images of all sites. A daemon scores the images that it generates for its own
    site, and picks the best checkpoint by the shared score if there is one."""
    final_samples: Annotated[int, _SAMPLES_OR_NONE] = 0
    """Images per generator for the final quality metrics (FID, MS, precision, recall, classes,
    nearest training images); 0: off."""
    final_nodes: Annotated[int, SOME] = 10
    """Maximum number of nodes whose final quality is measured, evenly spaced among all nodes."""
    shared: bool = True
    """Also compute an FID against the test images of all nodes. For that, nodes add up blinded
    feature statistics, and no images are sent. To contribute, a node needs twice as many test
    images as the scorer has features."""
    discriminators: bool = False
    """Test discriminators on each class at every score, for `p2pgan logs discriminators`."""
    patience: Annotated[int, COUNT, IF_SET] = 0
    """Stop after this many scores in a row without a new lowest FID; 0: never. Lockstep simulations
    use the nodes' mean FID, and a daemon uses its own. In virtual time, only coordinators stop
    early.
    """


class EngineConfig(Table, frozen=True, kw_only=True):
    """How a run uses the machine's threads, GPU and disk. These keys change the rounding, which
    over a long run acts like another seed. With several threads and a small batch, a `joint-` model
    also computes two iterations from the same weights, which makes each worth less. A run repeats
    exactly with the same `engine.threads`, `engine.block_nodes` and number of processes."""

    threads: Annotated[int | None, SOME] = None
    """CPU threads of a simulation; `None`: all available. Daemons use `daemon.threads`."""
    block_nodes: Annotated[int | None, SOME] = None
    """Number of nodes trained in one batched computation; `None`: as many as fit the cache."""
    precision: Literal["float32", "tf32"] = "float32"
    """On GPUs, `tf32` rounds the inputs of products to 10 bits and should be several times faster
    (not measured)."""
    checkpoint_every: Annotated[int, COUNT] = 0
    """Rounds between a simulation's checkpoints; 0: only `engine.checkpoint_s` applies. Daemons use
    `daemon.checkpoint_every`."""
    checkpoint_s: Annotated[float, AMOUNT, IF_SET] = 60.0
    """Seconds between the checkpoints of a resumable simulation, or more if saving would take over
    5 % of the time; 0: never."""
    resumable: Annotated[bool, IF_SET] = True
    """Save `state.zip` in lockstep simulations, so that `--resume` works. It is about three times
    the size of all networks."""
    rank_timeout_s: Annotated[float, DAY] = 300.0
    """Seconds to wait for a slow process of a simulation before giving up. A process that has
    exited is noticed at once."""
