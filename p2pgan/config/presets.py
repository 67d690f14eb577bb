"""Presets of virtual time, turned into the keys that they stand for.

`extreme` is the scenario that gossip learning is usually tried with (Ormándi, Hegedűs and
Jelasity 2013; Hegedűs, Danner and Jelasity 2021): half of the messages lost, delays of up to
ten rounds, log-normal sessions in which nine nodes out of ten are on. Deviation: their delays
begin at one round, ours at none.

`random` is swarm testing (Groce et al. 2012): a run with every fault at once seldom gets far
enough to show what one of them does alone, so each is left out of about half of the runs.
"""

import math
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Any, Final

import msgspec
import numpy as np

from p2pgan.config.run import RunConfig
from p2pgan.config.virtual import VirtualConfig
from p2pgan.seeds import EVERYONE, stream

EXTREME: Final[Mapping[str, float | str]] = {
    "loss": 0.5,
    "delay_rounds": 10.0,
}
"""The preset `extreme`, without its sessions, which depend on the length of a round."""

SESSION_ROUNDS, ABSENT_ROUNDS, EXTREME_SIGMA = 9.0, 1.0, 0.5
"""Nodes are online nine tenths of the time. The sigma of 0.5 is the same as GoLF's."""

RUN_S: Final = 600.0
"""The ranges below suit runs of this length with rounds of about 20 s. At the low end a fault hits
one node in ten or one run in three; at the high end, each node a few times."""


@dataclass(frozen=True)
class LogRange:
    """A range that is sampled log-uniformly, so that all magnitudes are equally likely."""

    least: float
    most: float

    def draw(self, rng: np.random.Generator) -> float:
        """Returns a random value, rounded to three significant digits."""
        value = math.exp(rng.uniform(math.log(self.least), math.log(self.most)))
        return float(f"{value:.3g}")


RATES: Final[Mapping[str, LogRange]] = {
    # From a handful of the thousands of messages of ten nodes, up to every fifth message, at which
    # a vector of many messages seldom survives.
    "loss": LogRange(0.001, 0.2),
    "duplication": LogRange(0.001, 0.2),
    "reordering": LogRange(0.001, 0.2),
    # A corrupt frame costs more than a lost one: too many close the connection.
    "corruption": LogRange(0.0001, 0.02),
    # From late within the round to three rounds late.
    "delay_rounds": LogRange(0.1, 3.0),
    # From one pause per two nodes to ten per node, in one run.
    "pauses": LogRange(3.0, 60.0),
    # From one late node in ten to half of the nodes.
    "joins": LogRange(0.1, 0.5),
    # From one partition in three runs to five per run.
    "partitions": LogRange(2.0, 30.0),
    # From one outage per six nodes to three per node, in one run.
    "freezes": LogRange(1.0, 20.0),
    "full_disks": LogRange(1.0, 20.0),
}
"""The ranges of fault rates, by configuration key. Each rate is 0 in half of the runs."""

LENGTHS: Final[Mapping[str, LogRange]] = {
    # From under a round to a few rounds, so both shorter and longer than the timeouts.
    "pause_s": LogRange(1.0, 30.0),
    "partition_s": LogRange(5.0, 120.0),
    "freeze_s": LogRange(2.0, 60.0),
    "full_disk_s": LogRange(10.0, 120.0),
}
"""The ranges of the mean outage lengths, by configuration key."""

CRASHES_FOR_GOOD: Final = LogRange(0.05, 0.5)
"""Crashes per node and run without restarts; 0.5 leaves three nodes of five. In the thesis, section
3.3.4, about half are left."""
CRASHES_AND_RESTARTS: Final = LogRange(0.1, 3.0)
"""Crashes per node and run with restarts."""
RESTART_S: Final = LogRange(2.0, 60.0)
"""The mean time until a restart: from less than a round to three rounds."""

ON_S, SESSION_SIGMA, OFF_S = LogRange(60.0, 600.0), LogRange(0.3, 1.5), LogRange(5.0, 60.0)
"""Sessions last from three rounds to the whole run, absences from under one round to three."""

LATENCY_S, LATENCY_SIGMA = LogRange(0.002, 0.5), LogRange(0.1, 1.0)
"""Median latencies range from a link within one town to a bad satellite link."""
BANDWIDTH_MBPS: Final = LogRange(10.0, 1000.0)
"""At the low end, a vector of 4 MB takes 3.2 s."""
HOME_ASYMMETRY: Final = LogRange(1.0, 10.0)
"""The ratio of a home's downlink to its uplink. A 4 MB vector then takes up to 32 s, which is more
than a round.
"""
SPEED_SIGMA: Final = LogRange(0.1, 1.0)
"""At 1, the fastest of twenty machines is about forty times as fast as the slowest."""
SPEED_CLASSES: Final = "classes:0.3x10,0.4x1,0.3x0.1"
"""The thesis's classes (section 3.3.5), around the speed 1 to suit the rounds above."""


def with_preset(config: RunConfig, given: Collection[str] = ()) -> RunConfig:
    """Returns the settings of a run in virtual time, with the keys that its preset stands for."""
    virtual = resolved(config.virtual, config.seed, round_s_of(config), given)
    return msgspec.structs.replace(config, virtual=virtual)


def round_s_of(config: RunConfig) -> float:
    """Returns the duration of a round on a machine of speed 1."""
    assert config.exchange_every is not None
    return config.exchange_every * config.virtual.iteration_s


def resolved(
    config: VirtualConfig, seed: int, round_s: float, given: Collection[str] = ()
) -> VirtualConfig:
    """Returns `config` with its `preset` expanded into individual fault and network settings.

    The dotted keys in `given` keep their values, as do all that differ from their default.
    """
    chosen = values_of(config.preset, seed, config.iteration_s, round_s)
    open_ = {
        name: value
        for name, value in chosen.items()
        if f"virtual.{name}" not in given and _is_default(config, name)
    }
    return msgspec.structs.replace(config, **open_, preset="none")


def overruling(config: VirtualConfig, given: Collection[str]) -> dict[str, Any]:
    """Returns the `given` settings beside a preset whose values do not show that they are given."""
    names = () if config.preset == "none" else config.__struct_fields__
    plain = {
        f"virtual.{name}": getattr(config, name) for name in names if _is_default(config, name)
    }
    return {key: value for key, value in plain.items() if key in given}


def _is_default(config: VirtualConfig, name: str) -> bool:
    return bool(getattr(config, name) == getattr(VirtualConfig(), name))


def values_of(preset: str, seed: int, iteration_s: float, round_s: float) -> dict[str, float | str]:
    """Returns the values of the table `virtual` that a preset stands for."""
    if preset == "extreme":
        on_s, off_s = SESSION_ROUNDS * round_s, ABSENT_ROUNDS * round_s
        return {**EXTREME, "sessions": f"lognormal:{on_s:g},{EXTREME_SIGMA:g},{off_s:g}"}
    return drawn(stream(seed, EVERYONE, "preset"), iteration_s) if preset == "random" else {}


def drawn(rng: np.random.Generator, iteration_s: float) -> dict[str, float | str]:
    """Samples fault rates, latencies, bandwidths and machine speeds for the preset `random`.

    `iteration_s`, the duration of an iteration at speed 1, converts crashes per run into crashes
    per iteration. It always consumes the same amount of randomness from `rng`.
    """
    rates = {key: range_.draw(rng) * _either(rng) for key, range_ in RATES.items()}
    lengths = {key: range_.draw(rng) for key, range_ in LENGTHS.items()}
    return {**rates, **lengths, **_crashes(rng, iteration_s), **_texts(rng)}


def _either(rng: np.random.Generator) -> int:
    """Returns 0 or 1 with equal probability."""
    return int(rng.integers(2))


def _crashes(rng: np.random.Generator, iteration_s: float) -> dict[str, float | str]:
    for_good, again = CRASHES_FOR_GOOD.draw(rng), CRASHES_AND_RESTARTS.draw(rng)
    restart_s = RESTART_S.draw(rng) * _either(rng)
    per_run = (again if restart_s else for_good) * _either(rng)
    return {
        "crash": min(1.0, float(f"{per_run * iteration_s / RUN_S:.3g}")),
        "restart_s": restart_s,
    }


def _texts(rng: np.random.Generator) -> dict[str, float | str]:
    sessions = f"lognormal:{ON_S.draw(rng):g},{SESSION_SIGMA.draw(rng):g},{OFF_S.draw(rng):g}"
    latency = f"lognormal:{LATENCY_S.draw(rng):g},{LATENCY_SIGMA.draw(rng):g}"
    down_mbps = BANDWIDTH_MBPS.draw(rng)
    up_mbps = float(f"{down_mbps / HOME_ASYMMETRY.draw(rng):.3g}")
    bandwidth = (f"{down_mbps:g}", f"home:{down_mbps:g},{up_mbps:g}")[_either(rng)]
    speeds = (f"lognormal:{SPEED_SIGMA.draw(rng):g}", SPEED_CLASSES)[_either(rng)]
    return {
        "sessions": sessions if _either(rng) else "none",
        "latency_s": latency if _either(rng) else "0",
        "bandwidth_mbps": bandwidth if _either(rng) else "unlimited",
        "speeds": speeds if _either(rng) else "equal",
    }
