"""What virtual time makes up: machines, links and faults of `simulate --clock virtual`.

Rates are per hour of virtual time unless they say otherwise. With all defaults machines are equal,
links take no time, and nothing ever fails: that is the lockstep simulator's world, event by event.
"""

from typing import Annotated, Literal

from p2pgan.config.distributions import bandwidth, latency, sessions, speeds
from p2pgan.config.values import AMOUNT, CHANCE, DAY, LATER, POSITIVE, SOME, Table

ITERATION_MAX_S = 86_400.0
"""A day; more is a typing error."""


class VirtualConfig(Table, frozen=True, kw_only=True):
    """Machines, links and faults of `simulate --clock virtual`, all drawn from the seed. Times are
    virtual; rounds and iterations are those at speed 1."""

    train: Literal["networks", "gradient-free", "none"] = "networks"
    """`networks`; `gradient-free`, a cheap stand-in on small vectors; or `none`, which only takes
    time. The last two need no data and allow thousands of nodes."""
    preset: Literal["none", "extreme", "random"] = "none"
    """`extreme`, as in the gossip-learning literature: half of all messages lost, vectors up to ten
    rounds late, churn. `random`: every fault at a drawn rate, possibly 0. Non-default keys override
    it."""
    duration_s: Annotated[float, AMOUNT] = 0.0
    """Time until all nodes are stopped; 0: they finish their iterations."""
    score_every_s: Annotated[float | None, AMOUNT] = None
    """Time between measuring scores and consensus; `None`: about a tenth of the run; 0: only at the
    end."""
    score_nodes: Annotated[int, SOME] = 10
    """Most nodes scored, evenly spaced; at the end all."""
    check: bool = True
    """Check the invariants after every event."""
    check_nodes: Annotated[int, SOME, LATER] = 100
    """Most nodes whose own invariants are checked, evenly spaced. With more nodes than that, the
    whole overlay is swept once a minute instead of every five seconds."""

    iteration_s: Annotated[float, DAY] = 0.01
    """Length of an iteration."""
    speeds: str = "equal"
    """Machine speeds: `equal` (1); `lognormal:SIGMA` (median 1); `classes:SHARExSPEED,…` (thesis:
    `classes:0.3x100,0.4x10,0.3x1`); or `file:PATH`, a CSV of `node` and `speed` for every node."""
    pauses: Annotated[float, AMOUNT] = 0.0
    """Pauses in training per machine and hour."""
    pause_s: Annotated[float, POSITIVE] = 10.0
    """Mean length of a pause (exponential)."""

    latency_s: float | str = "0"
    """Per message: a number, `uniform:FROM,TO`, `lognormal:MEDIAN,SIGMA`, or `overlay` (the edge
    attribute of this name)."""
    bandwidth_mbps: float | str = "unlimited"
    """Mbit/s per connection and direction: `unlimited`, any form of `virtual.latency_s`, or
    `home:DOWN,UP`, shared by a machine's connections."""
    delay_rounds: Annotated[float, AMOUNT] = 0.0
    """Delay whole vectors uniformly by up to this many rounds; later messages overtake. For gossip,
    like all message faults."""
    loss: Annotated[float, CHANCE] = 0.0
    """Share of messages and whole vectors lost."""
    duplication: Annotated[float, CHANCE] = 0.0
    """Share of messages and whole vectors that arrive twice."""
    reordering: Annotated[float, CHANCE] = 0.0
    """Share of messages and vectors held back by up to a round."""
    corruption: Annotated[float, CHANCE] = 0.0
    """Share of messages and single chunks with a flipped bit."""

    crash: Annotated[float, CHANCE] = 0.0
    """Crash probability per iteration (thesis, section 3.3.4: 0.0004)."""
    restart_s: Annotated[float, AMOUNT] = 0.0
    """Mean time until a crashed node restarts from its checkpoint (exponential); 0: never."""
    sessions: str = "none"
    """When machines are on; they keep their state. `none`: always; `lognormal:MEAN_S,SIGMA,OFF_S`:
    on and off with these means; `file:PATH`: a CSV of `node`, `on_s` and `off_s` per session,
    covering every node."""
    joins: Annotated[float, CHANCE] = 0.0
    """Chance of each node but the first to join late, in the run's first half."""
    partitions: Annotated[float, AMOUNT] = 0.0
    """Splits of the overlay into two halves, per hour."""
    partition_s: Annotated[float, POSITIVE] = 60.0
    """Mean length of a partition (exponential)."""
    freezes: Annotated[float, AMOUNT] = 0.0
    """Freezes (silent but alive) per node and hour."""
    freeze_s: Annotated[float, POSITIVE] = 20.0
    """Mean length of a freeze (exponential)."""
    full_disks: Annotated[float, AMOUNT] = 0.0
    """Spells without room to save, per node and hour."""
    full_disk_s: Annotated[float, POSITIVE] = 60.0
    """Mean length of such a spell (exponential)."""
    calm_s: Annotated[float, AMOUNT] = 0.0
    """Fault-free time at the end of `duration_s`, to show lasting damage."""

    def _check(self) -> None:
        latency(self.latency_s, "virtual.latency_s")
        bandwidth(self.bandwidth_mbps, "virtual.bandwidth_mbps")
        speeds(self.speeds, "virtual.speeds")
        sessions(self.sessions, "virtual.sessions")
