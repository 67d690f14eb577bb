"""The configuration of a run: one frozen struct per part, each field with its meaning and unit.

The same TOML file serves `simulate`, `up` and `node start`. Values that depend on each other (the
model of a data set, the learning rate of a model) are left `None` here and resolved when the run is
prepared; `run.toml` holds the resolved ones.
"""

import re
from typing import Annotated, Final, Literal

from msgspec.structs import force_setattr

from p2pgan.config.daemon import DaemonConfig, LogConfig, MembershipConfig
from p2pgan.config.exchange import (
    CodecConfig,
    CoordinatorConfig,
    ExchangeConfig,
    FederatedConfig,
    GateConfig,
    SplitConfig,
    SwapConfig,
)
from p2pgan.config.image_form import Meaning
from p2pgan.config.robust import AttackConfig, RobustConfig
from p2pgan.config.scorers import ACCURACY, usual_scorer
from p2pgan.config.training import (
    EngineConfig,
    JudgesConfig,
    PrivacyConfig,
    ReplayConfig,
    SamplesConfig,
    ScoreConfig,
    SiteConfig,
    TrainConfig,
)
from p2pgan.config.values import IF_SET, LOCAL, POSITIVE, SOME, Range, Table, between, check
from p2pgan.config.virtual import VirtualConfig
from p2pgan.errors import ConfigError

_DEVICE = Range(
    "`auto`, `cpu`, `mps`, `cuda` or `cuda:NUMBER`",
    lambda value: re.fullmatch("auto|cpu|mps|cuda(:[0-9]|:[1-9][0-9])?", value) is not None,
)

_MINUTES = Range("a number of minutes above 0, and at most a year", lambda m: 0 < m <= 525_600)

ENDLESS: Final = 10**9
"""The `iterations` of a run that `minutes` ends. No node reaches it, and no view shows it."""


class RunConfig(Table, frozen=True, kw_only=True):
    """The top-level settings of a run."""

    algorithm: str = "gossip"
    """The algorithm by which nodes train together. On the command line it may also be your own,
    `FILE.py:NAME`."""
    nodes: Annotated[int | None, SOME] = None
    """Number of nodes; `None`: as many as the overlay file has, or else 10. Of a file or graph
    with more nodes, the run takes the first ones."""
    overlay: Annotated[str, LOCAL] = "complete"
    """The graph that connects the nodes: a family such as `watts-strogatz:4,0.1`, a name from
    `p2pgan overlay list`, or a file."""
    allow_disconnected: bool = False
    """Accept an overlay that is not connected."""
    dataset: str = "digits"
    """The training data: `digits`, `mnist` or `cifar10`; `folder:PATH`, a folder of images that is
    split into shards; `sites:PATH`, one private subfolder per node (`sites:A|B|` lists a path for
    each); or `own`, where each daemon reads its `data`. Subfolders that hold images are classes.
    """
    data: Annotated[str | None, LOCAL] = None
    """A daemon's own images: a folder, `.npz`, `.npy`, or the files of a known data set. Peers
    never learn the path. `None`: the daemon's shard of `dataset`."""
    classes: Annotated[tuple[str, ...], IF_SET] = ()
    """The class names of your own images, in order; a node may lack some classes. Empty: those of
    the overlay file or the first node."""
    masks: Annotated[bool, IF_SET] = False
    """Read a segmentation mask with each of your own images, and generate both (`--masks`)."""
    mask_labels: Annotated[tuple[str, ...], IF_SET] = ()
    """The values in the masks that are labels, one entry for each of up to 16: a number such as
    `2`, a color such as `#ff0000`, several that are joined (`255|1`), or `any`. Empty: a new run
    takes all values of all sites but those of `mask_background` and `mask_void`."""
    mask_background: Annotated[tuple[str, ...], IF_SET] = ()
    """The values in the masks that are background; generated masks have the first. `rest` stands
    for all values that no setting names, so that `mask_labels` can choose some of many. Empty: 0,
    or 255 if 0 is a label."""
    mask_void: Annotated[tuple[str, ...], IF_SET] = ()
    """The values in the masks that mark pixels whose label is not known, such as `255`. These
    pixels count in no loss and in no Dice, and generated masks have none."""
    mask_shapes: Annotated[Literal["auto", "learned", "drawn"], IF_SET] = "auto"
    """Where the shapes in generated masks come from. `auto`: a site draws those of a label as
    ellipses or outlines if such draws are like its own masks, and learns all others. `learned`: all
    are learned. `drawn`: roundish ones are drawn, without that comparison. Only a model's sole
    label can be drawn as an outline."""
    images: Annotated[int | None, SOME] = None
    """Total number of training images, chosen at random; `None`: all. With fewer images, the
    effects of long training appear sooner."""
    partition: str = "iid"
    """How the data set is split among the nodes: `iid`, `by-class`, `by-class:K`, `dirichlet:ALPHA`
    or `quantity:ALPHA`."""
    model: str | None = None
    """The networks to train. On the command line it may also be your own, `FILE.py:FUNCTION`.
    `None`: chosen to fit the data."""
    size: Annotated[int | None, between(8, 256), LOCAL, IF_SET] = None
    """Image side in pixels, 8 to 256, of the model that a new run chooses for your own images.
    It is the shorter side of the samples. `None`: that of the images, up to 128."""
    start_from: Annotated[str | None, LOCAL] = None
    """A checkpoint that all nodes start from; `--from` also takes a run's folder. The optimizers
    and the iteration count start afresh."""
    start_fingerprint: Annotated[str, IF_SET] = ""
    """The fingerprint of the generator that daemons start from. `node start` sets it."""
    edition: Annotated[str, IF_SET] = ""
    """The code of the edition of a daemon's group file. `node start` sets it."""
    withdrawn_slots: Annotated[tuple[int, ...], IF_SET] = ()
    """The generator's slots of sites that have withdrawn from an earlier run, which no node takes
    while others are free. `--from` sets it."""
    iterations: Annotated[int, SOME] = 3000
    """Generator steps per node. With `fl.fraction`, only a worker that is chosen in every round
    takes that many."""
    minutes: Annotated[float | None, _MINUTES, IF_SET] = None
    """The time to train for, instead of `iterations`. Each daemon makes as many iterations as its
    machine can, and all end together. With `--clock virtual`, the minutes are virtual."""
    exchange_every: Annotated[int | None, SOME] = None
    """Iterations between exchanges. `None`: derived from `exchange_epochs`, or else 20 (24 for
    `gossip-sites`, 1 for `gossip-swap`, 5 for `gossip-feedback`). With `minutes`, paired daemons
    make fewer on slow machines. On slow links they make more (`exchange.round_max`)."""
    exchange_epochs: Annotated[float | None, POSITIVE] = None
    """Passes over a node's shard between exchanges. Set this or `exchange_every`, not both."""
    batch_size: Annotated[int | None, SOME] = None
    """Images per training step; `None`: the model's default."""
    final: Literal["none", "agree", "average"] = "none"
    """An optional phase after gossip training: the nodes `agree` on the best node's networks, or
    `average` theirs."""
    seed: int = 0
    """The seed of all random numbers in the run."""
    device: Annotated[str, _DEVICE, LOCAL] = "auto"
    """Where to train: `auto`, `cpu`, `mps` (Apple's GPU), `cuda`, or a card by its number, such as
    `cuda:1`. `auto` takes a GPU that passes a check against the CPU."""
    keys: Annotated[str, LOCAL] = "auto"
    """A folder made by `p2pgan keys new`, with which daemons encrypt and authenticate, or `none`.
    `auto`: the run's `keys` folder, which `p2pgan up` creates. Without one, a node on your own
    images that only this machine can reach makes keys in your state folder."""
    defaults: Annotated[Literal["best", "plain"], LOCAL] = "best"
    """`best`: a new run gets the best known values for the keys that you do not set, as `p2pgan
    config` shows them. `plain`: it gets the defaults listed here."""
    train: TrainConfig = TrainConfig()
    exchange: ExchangeConfig = ExchangeConfig()
    swap: SwapConfig = SwapConfig()
    codec: CodecConfig = CodecConfig()
    replay: ReplayConfig = ReplayConfig()
    judges: JudgesConfig = JudgesConfig()
    score: Annotated[ScoreConfig, LOCAL] = ScoreConfig()
    samples: Annotated[SamplesConfig, LOCAL] = SamplesConfig()
    site: Annotated[SiteConfig, LOCAL] = SiteConfig()
    coordinator: CoordinatorConfig = CoordinatorConfig()
    fl: FederatedConfig = FederatedConfig()
    md: SplitConfig = SplitConfig()
    robust: RobustConfig = RobustConfig()
    privacy: Annotated[PrivacyConfig, LOCAL] = PrivacyConfig()
    virtual: Annotated[VirtualConfig, LOCAL] = VirtualConfig()
    daemon: Annotated[DaemonConfig, LOCAL] = DaemonConfig()
    membership: Annotated[MembershipConfig, LOCAL] = MembershipConfig()
    gate: Annotated[GateConfig, LOCAL] = GateConfig()
    engine: Annotated[EngineConfig, LOCAL] = EngineConfig()
    log: Annotated[LogConfig, LOCAL] = LogConfig()
    attack: AttackConfig = AttackConfig()

    def _check(self) -> None:
        if self.minutes is not None:
            force_setattr(self, "iterations", ENDLESS)
        check(self.data != "", "data", "a non-empty path to images", self.data)
        names = "distinct, non-empty class names"
        is_list = "" not in self.classes and len({*self.classes}) == len(self.classes)
        check(is_list, "classes", names, ", ".join(self.classes))
        self._mask_meaning.check()
        if self.exchange_every is not None and self.exchange_epochs is not None:
            raise ConfigError(
                message="`exchange_every` and `exchange_epochs` cannot both be set",
                at="exchange_every, exchange_epochs",
                hint="remove one; both set the time between exchanges, in iterations or in epochs",
            )

    @property
    def _mask_meaning(self) -> Meaning:
        """What the values in the masks stand for, for use throughout the package."""
        return Meaning(self.mask_labels, self.mask_background, self.mask_void)

    @property
    def scorer(self) -> str:
        """The name of the feature network for FID: `score.scorer`, or the data set's default."""
        return self.score.scorer or usual_scorer(self.dataset)

    @property
    def uses_labels(self) -> bool:
        """Whether training uses class labels, so that all nodes need the same list of classes."""
        return self.train.conditional or self.score.scorer == ACCURACY


def partition_of(dataset: object, partition: str) -> str:
    """Returns the label for how a run's images are split among its nodes.

    It is "by site" if each node has its own data set, and otherwise the setting `partition`.
    """
    return "by site" if str(dataset).partition(":")[0] in ("sites", "own") else partition


def asks_for_limit(config: RunConfig) -> bool:
    """Returns whether the settings ask for `site.min_patients`, whatever the run trains."""
    is_changed = config.site.min_patients != SiteConfig().min_patients
    return is_changed or config.site.small_groups != "auto"
