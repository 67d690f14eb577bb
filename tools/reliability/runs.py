"""What all measurements share: the runs that they disturb, and how they tell what they found."""

import tempfile
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Literal

import msgspec

from p2pgan.config.daemon import MembershipConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import flat, to_tables, with_settings
from p2pgan.config.training import ScoreConfig
from p2pgan.daemon.up.processes import NodeProcesses
from p2pgan.paths import data_dir
from tools.defaults import best_settings
from tools.reliability.chaos import Chaos, chaos

Preset = Literal["local", "lan", "wan"]

ENDLESS: Final = 10**8
"""Iterations; the nodes are stopped."""

CONFIG: Final = RunConfig(
    nodes=8,
    iterations=ENDLESS,
    overlay="watts-strogatz:4,0.2",
    exchange_every=50,
    device="cpu",
    score=ScoreConfig(every=0, samples=100),
)

FEW: Final = msgspec.structs.replace(CONFIG, nodes=4, overlay="ring")


@dataclass(frozen=True, kw_only=True)
class Asked:
    """What the command line wants of a measurement."""

    seed: int
    repeats: int
    minutes: float
    preset: Preset
    """Times of the membership."""
    keep: Path | None
    """Where the run stays; `None`: nowhere."""
    keys: str = "auto"
    """As in a configuration."""

    def config(self, base: RunConfig, repeat: int = 0, **changes: Any) -> RunConfig:
        """The configuration of one repeat, with the defaults that `p2pgan up` gives it."""
        membership = MembershipConfig(preset=self.preset)
        config = msgspec.structs.replace(
            base,
            seed=self.seed + repeat,
            membership=membership,
            keys=self.keys,
            **changes,
        )
        plain = flat(to_tables(RunConfig()))
        given = [key for key, value in flat(to_tables(config)).items() if value != plain.get(key)]
        return with_settings(config, best_settings(config, given, "all nodes", data_dir()))

    @contextmanager
    def run(
        self,
        config: RunConfig,
        prepare: Callable[[NodeProcesses], None] = lambda family: None,
        empty: Collection[str] = (),
    ) -> Iterator[Chaos]:
        """A run to disturb, in a folder that goes with it, unless it is to be kept; the rest is as
        for `chaos`."""
        with tempfile.TemporaryDirectory() as folder:
            place = Path(folder) / "run" if self.keep is None else self.keep
            with chaos(config, data_dir(), place, prepare, empty) as running:
                yield running


@dataclass(frozen=True, kw_only=True)
class Outcome:
    """What was measured."""

    measured: str
    is_met: bool
    """Whether that meets the bar."""


@dataclass(frozen=True, kw_only=True)
class Row:
    """One line of the table."""

    what: str
    bar: str
    measure: Callable[[Asked], Outcome]

    def line(self, name: str, outcome: Outcome) -> str:
        """As Markdown."""
        met = "yes" if outcome.is_met else "no"
        return f"| {name} | {self.what} | {self.bar} | {outcome.measured} | {met} |"
