"""The configuration of a run: one frozen struct per part, each field with its meaning and unit.

The same TOML file serves `simulate`, `up` and `node start`. Values that depend on each other (the
model of a data set, the learning rate of a model) are left `None` here and resolved when the run is
prepared; `run.toml` holds the resolved ones.
"""

import re
from typing import Annotated, Literal

from p2pgan.config.coordinator import CoordinatorConfig, FederatedConfig, SplitConfig
from p2pgan.config.daemon import DaemonConfig, LogConfig, MembershipConfig
from p2pgan.config.exchange import CodecConfig, ExchangeConfig, GateConfig, SwapConfig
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
from p2pgan.config.values import LATER, LOCAL, POSITIVE, SOME, Range, Table, between, check
from p2pgan.config.virtual import VirtualConfig
from p2pgan.errors import ConfigError

_DEVICE = Range(
    "`auto`, `cpu`, `cuda` or `cuda:NUMBER`",
    lambda value: re.fullmatch("auto|cpu|cuda(:[0-9]|:[1-9][0-9])?", value) is not None,
)


class RunConfig(Table, frozen=True, kw_only=True):
    """Everything that decides a run, the machine apart."""

    algorithm: str = "gossip"
    """What nodes exchange; as an option also your own, `FILE.py:NAME`."""
    nodes: Annotated[int | None, SOME] = None
    """Number of nodes; `None`: the overlay file's, else 10."""
    overlay: Annotated[str, LOCAL] = "complete"
    """A family such as `watts-strogatz:4,0.1` or a name of `p2pgan overlay list`, or a file."""
    allow_disconnected: bool = False
    """Accept an overlay in several pieces."""
    dataset: str = "digits"
    """`digits`, `mnist`, `cifar10`; `folder:PATH`: any images, cut into shards; `sites:PATH`: a
    private subfolder per node, or with `sites:A|B|` a path for each; `own`: each daemon's `data`.
    Subfolders with images are classes."""
    data: Annotated[str | None, LOCAL] = None
    """A daemon's own images: a folder, `.npz`, `.npy`, or files of a known data set. The path stays
    private. `None`: its shard of `dataset`."""
    classes: Annotated[tuple[str, ...], LATER] = ()
    """Ordered class names for own images; a node may lack some. Empty: the overlay file's, or the
    first node's."""
    images: Annotated[int | None, SOME] = None
    """Total training images, chosen at random; `None`: all. Fewer show long-run effects sooner."""
    partition: str = "iid"
    """`iid`, `by-class`, `by-class:K`, `dirichlet:ALPHA` or `quantity:ALPHA`."""
    model: str | None = None
    """The networks; as an option also your own, `FILE.py:FUNCTION`. `None`: by the data set."""
    size: Annotated[int | None, between(8, 256), LOCAL, LATER] = None
    """Side in pixels, 8 to 256, of the model that a new run chooses for your own images. `None`:
    theirs, up to 128."""
    start_from: Annotated[str | None, LOCAL] = None
    """A checkpoint of the same model that all nodes start from (`--from`), with new optimisers and
    iteration count."""
    iterations: Annotated[int, SOME] = 3000
    """Generator steps per node; with `fl.fraction`, if it is in every round."""
    exchange_every: Annotated[int | None, SOME] = None
    """Iterations between exchanges; `None`: by `exchange_epochs`, else 20 (`gossip-sites` 24,
    `gossip-swap` 1, `gossip-feedback` 5)."""
    exchange_epochs: Annotated[float | None, POSITIVE] = None
    """Passes over the shard between exchanges; excludes `exchange_every`."""
    batch_size: Annotated[int | None, SOME] = None
    """Images per step; `None`: by the model."""
    final: Literal["none", "agree", "average"] = "none"
    """A last step by gossip: `agree` on the best networks, or `average` without training until all
    are nearly equal."""
    seed: int = 0
    """Decides every random draw."""
    device: Annotated[str, _DEVICE, LOCAL] = "auto"
    """Where to train: `auto`, `cpu`, `cuda`, or a GPU by its number, such as `cuda:1`."""
    keys: Annotated[str, LOCAL] = "auto"
    """Folder of `p2pgan keys new`, to encrypt and authenticate daemons, or `none`. `auto`: the
    run's folder `keys` if there is one; `up` makes it."""
    defaults: Annotated[Literal["best", "plain"], LOCAL] = "best"
    """`best`: a new run takes the best known values of the keys that are not set, as
    `p2pgan config` shows them. `plain`: the listed defaults, those of 0.1.0."""
    revision: Annotated[int, between(1, 3), LOCAL] = 3
    """Leave it unset. Replays of 0.1.0 take 1: that version's `gossip-ind` draws, norm gate and
    records. Runs stored with 2 keep their shorter last step and their way of reading images."""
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
        check(self.data != "", "data", "the path of images, not an empty one", self.data)
        names = "names that differ, none of them empty"
        is_list = "" not in self.classes and len({*self.classes}) == len(self.classes)
        check(is_list, "classes", names, ", ".join(self.classes))
        if self.exchange_every is not None and self.exchange_epochs is not None:
            raise ConfigError(
                expected="`exchange_every` or `exchange_epochs`",
                got="both",
                at="exchange_every, exchange_epochs",
                hint="give the period in iterations or in passes over the shard",
            )

    @property
    def scorer(self) -> str:
        """The scorer's name, resolved."""
        return self.score.scorer or usual_scorer(self.dataset)

    @property
    def uses_labels(self) -> bool:
        """Whether training tells classes apart, so that nodes must agree on them."""
        return self.train.conditional or self.score.scorer == ACCURACY


def partition_of(dataset: object, partition: str) -> str:
    """How a run's images are spread over its nodes; `partition` does not apply to sites."""
    return "by site" if str(dataset).partition(":")[0] in ("sites", "own") else partition
