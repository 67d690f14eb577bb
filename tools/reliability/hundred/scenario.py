"""What happens to whom and when, and the run that both clocks play it on."""

import math
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import accumulate
from pathlib import Path
from typing import Final, Literal, NamedTuple
from unittest.mock import patch

import numpy as np

from p2pgan.config.daemon import DaemonConfig, MembershipConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import ScoreConfig
from p2pgan.gan.layers import Linear, Reshape, leaky_relu, tanh
from p2pgan.gan.model import Model
from p2pgan.gan.models import MODELS
from p2pgan.gan.networks import Network
from p2pgan.library.paths import data_dir
from p2pgan.node.work.gossip import CohortWork
from p2pgan.overlay.addresses import USUAL_PORT
from p2pgan.overlay.graph import Overlay
from p2pgan.record.rundir import RunDirectory
from p2pgan.run.experiment import Experiment
from p2pgan.run.prepare import prepare_all
from p2pgan.run.start import begin
from tools.reliability.hundred.switch import host_of
from tools.reliability.runs import ENDLESS

Phase = Literal["steady", "kill", "join", "partition", "heal", "slow"]
"""Each begins with what it is named after. The dead and the newcomers stay so."""

SECONDS: Final[Mapping[Phase, float]] = {
    "steady": 8.0,
    "kill": 14.0,
    "join": 10.0,
    "partition": 20.0,
    "heal": 20.0,
    "slow": 12.0,
}
"""Default lengths. The partition outlasts the 17 s after which silent connections are cut."""

SETTLE_ROUNDS: Final = 2
"""Rounds before the first phase, and after the last for vectors in flight. No rate counts them."""

REFERENCE_KILLS: Final = 2

MODEL: Final = "tiny"


class Cast(NamedTuple):
    """The nodes that things happen to."""

    killed: tuple[str, ...]
    contacts: Mapping[str, str]
    """The founder that each newcomer asks."""
    side: frozenset[str]
    """One half of the partition."""
    slow: frozenset[str]


@dataclass(frozen=True, kw_only=True)
class Scenario:
    """Sizes and times. All draws follow from the seed."""

    nodes: int
    kills: int
    joins: int
    slow: int
    slow_kbit: float
    """Rate of a slow node's link, in each direction."""
    overlay: str
    round_s: float
    membership: MembershipConfig
    seconds: Mapping[Phase, float]
    """The phases that are played, in order."""
    seed: int

    @property
    def founders(self) -> list[str]:
        return [str(number) for number in range(self.nodes)]

    @property
    def everybody(self) -> list[str]:
        """Founders, then newcomers; an id is the number of the node's host."""
        return [str(number) for number in range(self.nodes + self.joins)]

    @cached_property
    def cast(self) -> Cast:
        rng = np.random.default_rng(self.seed)
        order = [str(number) for number in rng.permutation(self.nodes)]
        survivors, newcomers = order[self.kills :], self.everybody[self.nodes :]
        living = survivors + newcomers
        return Cast(
            killed=tuple(order[: self.kills]),
            contacts={node: str(rng.choice(survivors)) for node in newcomers},
            side=frozenset(map(str, rng.permutation(living)[: len(living) // 2])),
            slow=frozenset(map(str, rng.permutation(living)[: self.slow])),
        )

    @property
    def settle_s(self) -> float:
        return SETTLE_ROUNDS * self.round_s

    def spans(self, start_s: float) -> dict[Phase, tuple[float, float]]:
        """Start and end of each phase, if the first begins at `start_s`."""
        ends = accumulate(self.seconds.values(), initial=start_s)
        return {
            phase: (from_s, from_s + self.seconds[phase])
            for phase, from_s in zip(self.seconds, ends, strict=False)
        }

    def reference(self, nodes: int) -> "Scenario":
        """Deaths alone, among fewer nodes."""
        seconds: dict[Phase, float] = {
            "steady": min(self.seconds["steady"], 4 * self.round_s),
            "kill": self.seconds["kill"],
        }
        kills = min(self.kills, REFERENCE_KILLS, nodes - 2)
        return replace(self, nodes=nodes, kills=kills, joins=0, slow=0, seconds=seconds)

    @property
    def config(self) -> RunConfig:
        return RunConfig(
            nodes=self.nodes,
            overlay=self.overlay,
            model=MODEL,
            iterations=ENDLESS,
            exchange_every=1,
            seed=self.seed,
            device="cpu",
            defaults="plain",
            score=ScoreConfig(every=0, samples=100),
            daemon=DaemonConfig(checkpoint_s=0.0, stalled_s=max(5.0, 5 * self.round_s)),
            membership=self.membership,
        )


def address_of(node: str) -> str:
    return f"tcp://{host_of(int(node))}:{USUAL_PORT}"


def found(scenario: Scenario, out: Path) -> tuple[Experiment, Overlay, RunDirectory]:
    """Prepares the founders' run and its directory, within `stand_ins`.

    Raises:
        P2PGanError: if it cannot run.
    """
    experiment = prepare_all(scenario.config, data_dir())
    overlay = experiment.overlay.with_addresses({n: address_of(n) for n in scenario.founders})
    return experiment, overlay, begin(experiment, out, overlay)


def tiny() -> Model:
    """Networks for digits whose vector has about 10 KB."""
    generator = (Linear(8, 16), leaky_relu(), Linear(16, 64), tanh(), Reshape((1, 8, 8)))
    return Model(
        name=MODEL,
        latent=8,
        image_shape=(1, 8, 8),
        classes=0,
        generator=Network(generator),
        discriminator=Network((Reshape((64,)), Linear(64, 16), leaky_relu(), Linear(16, 1))),
        batch_size=1,
        learning_rate=1e-3,
    )


@contextmanager
def stand_ins(sleep_s: float) -> Iterator[None]:
    """In this process and its forks, `tiny` is a model, and an iteration only sleeps."""
    count = CohortWork.train

    def train(work: CohortWork, iterations: int) -> tuple[float, float]:
        if sleep_s:
            time.sleep(iterations * sleep_s)
        count(work, iterations)
        return math.nan, math.nan

    with patch.dict(MODELS, {MODEL: tiny}), patch.multiple(CohortWork, is_idle=True, train=train):
        yield
