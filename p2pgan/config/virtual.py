"""Settings of the simulated machines, links and faults of `simulate --clock virtual`.

Rates are per hour of virtual time unless they say otherwise. With all defaults, machines are equal,
links take no time and nothing fails, as in the lockstep simulator.
"""

import math
import shlex
from collections.abc import Iterable
from typing import Annotated, Final, Literal, NamedTuple

from p2pgan.config.distributions import bandwidth, latency, sessions, speeds
from p2pgan.config.values import AMOUNT, CHANCE, DAY, IF_SET, POSITIVE, SOME, Range, Table
from p2pgan.errors import ConfigError

KEY: Final = "virtual.scenario"

_FORMS: Final = {
    "cut": "cut A B",
    "split": "split A …",
    "heal": "heal [A …]",
    "stop": "stop A …",
    "sleep": "sleep A …",
    "return": "return A …",
    "speed": "speed FACTOR A …",
}


class ScenarioEntry(NamedTuple):
    """One entry of a scenario."""

    at_s: float
    verb: str
    nodes: frozenset[str]
    factor: float
    """For `speed`, what the nodes' first speed is multiplied by."""
    text: str

    def error(self, message: str, hint: str = "") -> ConfigError:
        return ConfigError(message=message, at=f"{KEY}: `{self.text}`", hint=hint)


def changes(entries: Iterable[str]) -> list[ScenarioEntry]:
    """Returns a scenario's changes by time, and those of one time in their given order.

    Raises:
        ConfigError: for an entry of another form.
    """
    return sorted(map(_change, entries), key=lambda change: change.at_s)


def missed(entries: Iterable[str], end_s: float) -> tuple[str, ...]:
    """Returns the entries that never happen in a run that ends at `end_s`, by time."""
    return tuple(change.text for change in changes(entries) if change.at_s > end_s)


def _change(text: str) -> ScenarioEntry:
    try:
        time, verb, *names = shlex.split(text)
        at_s = float(time)
        factor = float(names.pop(0)) if verb == "speed" else 1.0
    except ValueError, IndexError:
        raise _wrong(text, "") from None
    counts = {"cut": len({*names}) == 2, "heal": True}
    if not (verb in _FORMS and counts.get(verb, bool(names))):
        raise _wrong(text, verb)
    if not 0 <= at_s < math.inf:
        expected = f"0 seconds or more, then `{_FORMS[verb]}`"
        raise ConfigError(expected=expected, got=f"`{text}`", at=KEY)
    if not 0 < factor < math.inf:
        expected, hint = f"`{_FORMS[verb]}` with a factor above 0", "`sleep` halts a node"
        raise ConfigError(expected=expected, got=f"`{text}`", at=KEY, hint=hint)
    return ScenarioEntry(at_s, verb, frozenset(names), factor, text)


def _wrong(text: str, verb: str) -> ConfigError:
    forms = [_FORMS[verb]] if verb in _FORMS else _FORMS.values()
    return ConfigError(
        expected="seconds, then " + " or ".join(f"`{form}`" for form in forms),
        got=f"`{text}`",
        at=KEY,
        hint="as in `30 split 0 1` or `45 speed 0.1 'New York'`",
    )


SPLIT_SHARE = 0.5
"""The part of an iteration that a step of MD-GAN takes: workers and coordinator each do about half
of the work (thesis, section 5.2.3)."""

ITERATION_MAX_S = 86_400.0
"""One day. A longer iteration is taken for a typo."""

_LOSS = Range(CHANCE.expected, lambda value: value == "overlay" or CHANCE.holds(value))


class VirtualConfig(Table, frozen=True, kw_only=True):
    """The simulated machines, links and faults of `simulate --clock virtual`. All randomness comes
    from the run's seed. Times are in simulated seconds. A time given in rounds or iterations refers
    to a machine of speed 1. A new run takes `overlay` for each property that its overlay states."""

    train: Literal["networks", "gradient-free", "none"] = "networks"
    """What the nodes train: real `networks`; `gradient-free`, a cheap stand-in on small vectors; or
    `none`, where iterations only take time. The last two need no data and allow thousands of nodes.
    """
    preset: Literal["none", "extreme", "random"] = "none"
    """A ready-made set of faults. `extreme`, as in the gossip-learning literature: half of all
    messages are lost, vectors are up to ten rounds late, and nodes come and go. `random`: every
    fault gets a random rate, possibly 0. Keys that you set override the preset.
    """
    duration_s: Annotated[float, AMOUNT] = 0.0
    """Seconds after which all nodes are stopped; 0: they finish their iterations."""
    score_every_s: Annotated[float | None, AMOUNT] = None
    """Seconds between measurements of scores and consensus; `None`: about a tenth of the run; 0:
    only at the end."""
    score_nodes: Annotated[int, SOME] = 10
    """Maximum number of nodes that are scored during the run, evenly spaced among all nodes. At the
    end, all are scored."""
    check: bool = True
    """Check the protocol's invariants after every simulated event, to detect bugs."""
    check_nodes: Annotated[int, SOME, IF_SET] = 100
    """Maximum number of nodes whose own invariants are checked, evenly spaced among all nodes. If
    the run has more nodes, the whole overlay is checked once a minute instead of every five
    seconds.
    """

    iteration_s: Annotated[float, DAY] = 0.01
    """Duration of one iteration in seconds, at speed 1."""
    speeds: str = "equal"
    """Machine speeds: `equal` (1); `lognormal:SIGMA` (median 1); `classes:SHARExSPEED,…` (thesis:
    `classes:0.3x100,0.4x10,0.3x1`); `file:PATH`, a CSV of `node` and `speed` for every node; or
    `overlay`, which reads the node attribute `iteration_s`."""
    pauses: Annotated[float, AMOUNT] = 0.0
    """Pauses in training per machine and hour."""
    pause_s: Annotated[float, POSITIVE] = 10.0
    """Mean duration of a pause in seconds (exponentially distributed)."""

    latency_s: float | str = "0"
    """Latency of each message in seconds: a number, `uniform:FROM,TO`, `lognormal:MEDIAN,SIGMA`, or
    `overlay`, which reads the edge attribute `latency_s` or `latency_ms`."""
    bandwidth_mbps: float | str = "unlimited"
    """Mbit/s per connection and direction: `unlimited`, any form of `virtual.latency_s`, or
    `home:DOWN,UP`, shared by a machine's connections."""
    delay_rounds: Annotated[float, AMOUNT] = 0.0
    """Delay each transfer of weights by a uniformly random time of up to this many rounds; later
    messages can overtake it. Like all message faults, it applies to gossip only."""
    loss: Annotated[float | Literal["overlay"], _LOSS] = 0.0
    """Probability that a message, or a whole transfer of weights, is lost; or `overlay`, which
    reads the edge attribute `loss`."""
    duplication: Annotated[float, CHANCE] = 0.0
    """Probability that a message, or a whole transfer of weights, arrives twice."""
    reordering: Annotated[float, CHANCE] = 0.0
    """Probability that a message or a transfer of weights is held back by up to a round."""
    corruption: Annotated[float, CHANCE] = 0.0
    """Probability that a message, or one chunk of a transfer of weights, has a flipped bit."""

    crash: Annotated[float, CHANCE] = 0.0
    """Crash probability per iteration (thesis, section 3.3.4: 0.0004)."""
    restart_s: Annotated[float, AMOUNT] = 0.0
    """Mean seconds until a crashed node restarts from its checkpoint (exponentially distributed);
    0: never."""
    sessions: str = "none"
    """When machines are online; they keep their state while offline. `none`: always.
    `lognormal:MEAN_S,SIGMA,OFF_S`: online for MEAN_S and offline for OFF_S seconds on average.
    `file:PATH`: a CSV with `node`, `on_s` and `off_s` for each session of every node. A
    coordinator fails only if this file or the scenario names it.
    """
    joins: Annotated[float, CHANCE] = 0.0
    """Probability that a node, other than the first, joins late, during the run's first half."""
    partitions: Annotated[float, AMOUNT] = 0.0
    """Network partitions per hour. Each splits the overlay into two halves."""
    partition_s: Annotated[float, POSITIVE] = 60.0
    """Mean duration of a partition in seconds (exponentially distributed)."""
    freezes: Annotated[float, AMOUNT] = 0.0
    """Freezes per node and hour. A frozen node is alive but silent."""
    freeze_s: Annotated[float, POSITIVE] = 20.0
    """Mean duration of a freeze in seconds (exponentially distributed)."""
    full_disks: Annotated[float, AMOUNT] = 0.0
    """Times per hour that a node's disk becomes full, so that it cannot save."""
    full_disk_s: Annotated[float, POSITIVE] = 60.0
    """Mean seconds for which a disk stays full (exponentially distributed)."""
    scenario: Annotated[tuple[str, ...], IF_SET] = ()
    """Planned faults, beside the random ones. Each entry is a time and one of these: `cut A B` (a
    link); `split A …` (these nodes from the rest); `heal [A …]` (the cut or split of these nodes,
    or all); `stop A …` (a crash); `sleep A …` (offline, keeping the state); `return A …`; `speed
    FACTOR A …` (times their first speed). An example: `["30 split 0 1", "90 heal"]`."""
    calm_s: Annotated[float, AMOUNT] = 0.0
    """Seconds without faults at the end of `minutes` or `duration_s`. They show whether damage
    lasts."""

    def _check(self) -> None:
        latency(self.latency_s, "virtual.latency_s")
        bandwidth(self.bandwidth_mbps, "virtual.bandwidth_mbps")
        speeds(self.speeds, "virtual.speeds")
        sessions(self.sessions, "virtual.sessions")
        changes(self.scenario)
