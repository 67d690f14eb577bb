"""The configuration of a run: one frozen struct per part, each field with its meaning and unit.

The same TOML file serves `simulate`, `up` and `node start`. Values that depend on each other (the
model of a data set, the learning rate of a model) are left `None` here and resolved when the run is
prepared; `run.toml` holds the resolved ones.
"""

import math
from typing import Literal

import msgspec

from p2pgan.config.coordinator import CoordinatorConfig, FederatedConfig, SplitConfig
from p2pgan.config.daemon import DaemonConfig, LogConfig, MembershipConfig
from p2pgan.config.exchange import CodecConfig, ExchangeConfig, GateConfig, SwapConfig
from p2pgan.config.robust import AttackConfig, RobustConfig
from p2pgan.config.scorers import usual_scorer
from p2pgan.config.site import SiteConfig
from p2pgan.config.training import (
    EngineConfig,
    JudgesConfig,
    PrivacyConfig,
    ReplayConfig,
    SamplesConfig,
    ScoreConfig,
    TrainConfig,
)
from p2pgan.config.values import check, check_least
from p2pgan.config.virtual import VirtualConfig
from p2pgan.errors import ConfigError


class RunConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Everything that decides a run, the machine apart."""

    algorithm: str = "gossip"
    """`standalone`, `centralised`, `gossip`, `gossip-ind`, `gossip-swap`, `gossip-feedback`,
    `gossip-samples`, `gosgd`, `push-sum`, `ad-psgd`, `fl-gan` or `md-gan`; as an option also
    your own, `FILE.py:NAME`."""
    nodes: int | None = None
    """Number of nodes; `None`: those of the overlay file, else 10."""
    overlay: str = "complete"
    """A family such as `ring` or `watts-strogatz:4,0.1`, a ready file's name, or a path."""
    allow_disconnected: bool = False
    """Accept an overlay in more than one piece."""
    dataset: str = "digits"
    """`digits`, `mnist` or `cifar10`; `folder:PATH`, any folder of images, which is cut into one
    shard per node; `sites:PATH`, a folder with a subfolder for each node, whose images only that
    one has; or `own`: each daemon has its own `data`. Subfolders with images are classes."""
    data: str | None = None
    """This node's own images, for `node start`: a folder, an `.npz` or `.npy` file, or the files of
    a known data set. Nobody else is told of the path. Left out: it takes its part of `dataset`."""
    classes: tuple[str, ...] = ()
    """Names of the classes that nodes with images of their own agree on, in this order; a node may
    lack some. Left out: those of the overlay file, or of the node that began the run."""
    images: int | None = None
    """Training images of all nodes together, chosen at random; `None`: all there are. Fewer show in
    a short run what otherwise needs a long one."""
    partition: str = "iid"
    """`iid`, `by-class`, `by-class:K`, `dirichlet:ALPHA` or `quantity:ALPHA`."""
    model: str | None = None
    """A pair of networks, such as `mlp-digits`; as an option also your own, `FILE.py:FUNCTION`.
    `None`: the data set's usual one."""
    start_from: str | None = None
    """A checkpoint of the same model, whose networks all nodes begin with (`--from`); `None`:
    random ones. Optimisers and the count of iterations begin anew."""
    iterations: int = 3000
    """Generator steps per node; with `fl.fraction`, of a node that takes part in every round."""
    exchange_every: int | None = None
    """Iterations between two exchanges; `None`: `exchange_epochs` decides, else 20, and with
    `gossip-swap` 1 and `gossip-feedback` 5."""
    exchange_epochs: float | None = None
    """Passes over the shard between two exchanges; excludes `exchange_every`."""
    batch_size: int | None = None
    """Images per step; `None`: the model's usual number."""
    final: Literal["none", "agree", "average"] = "none"
    """What the nodes do once all iterations are made: nothing, agree on the best pair of networks
    by gossip alone, or go on averaging by gossip without training until all are nearly equal."""
    seed: int = 0
    """Every random draw follows from it."""
    device: Literal["auto", "cpu", "cuda"] = "auto"
    """Where the networks live."""
    keys: str = "auto"
    """Folder of `p2pgan keys new`, by which daemons encrypt what they say and know each other;
    `none`: they do neither. `auto`: the folder `keys` of the run, where `up` makes a pair for every
    node; none, if there is no such folder."""
    defaults: Literal["best", "plain"] = "best"
    """`best`: a new run takes the best known model, loss, rates, moments and running mean where
    they are left out, and classes where it can (`docs/results/defaults.md`). `plain`: the values
    of this page, which are those of version 0.1.0."""
    revision: int = 2
    """Of the rules that nodes follow. Leave it out: replays of runs and tapes of version 0.1.0 take
    1, which repeats that version's draws of `gossip-ind`, its norm gate and its records."""
    train: TrainConfig = TrainConfig()
    exchange: ExchangeConfig = ExchangeConfig()
    swap: SwapConfig = SwapConfig()
    codec: CodecConfig = CodecConfig()
    replay: ReplayConfig = ReplayConfig()
    judges: JudgesConfig = JudgesConfig()
    score: ScoreConfig = ScoreConfig()
    samples: SamplesConfig = SamplesConfig()
    site: SiteConfig = SiteConfig()
    coordinator: CoordinatorConfig = CoordinatorConfig()
    fl: FederatedConfig = FederatedConfig()
    md: SplitConfig = SplitConfig()
    robust: RobustConfig = RobustConfig()
    privacy: PrivacyConfig = PrivacyConfig()
    virtual: VirtualConfig = VirtualConfig()
    daemon: DaemonConfig = DaemonConfig()
    membership: MembershipConfig = MembershipConfig()
    gate: GateConfig = GateConfig()
    engine: EngineConfig = EngineConfig()
    log: LogConfig = LogConfig()
    attack: AttackConfig = AttackConfig()

    def __post_init__(self) -> None:
        if self.nodes is not None:
            check_least("nodes", self.nodes, 1)
        check(self.revision in (1, 2), "revision", "1 or 2", self.revision)
        check_least("iterations", self.iterations, 1)
        if self.images is not None:
            check_least("images", self.images, 1)
        if self.exchange_every is not None:
            check_least("exchange_every", self.exchange_every, 1)
        if self.exchange_epochs is not None:
            epochs = self.exchange_epochs
            check(0 < epochs < math.inf, "exchange_epochs", "a number above 0", epochs)
        if self.batch_size is not None:
            check_least("batch_size", self.batch_size, 1)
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
        """By which generators are scored."""
        return self.score.scorer or usual_scorer(self.dataset)
