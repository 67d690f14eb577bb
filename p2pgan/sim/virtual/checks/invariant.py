"""The base class of invariants, and their view of the cluster."""

import math
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, ClassVar, NoReturn

from p2pgan.errors import CheckFailed
from p2pgan.plan.plan import RunPlan
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.gossip.peer import PeerMachine
from p2pgan.record import schema
from p2pgan.sim.virtual.checks.story import Story
from p2pgan.sim.virtual.faults import Outage
from p2pgan.sim.virtual.world import MachineStep, VirtualNode, World


class OutageHistory:
    """Tracks when simulated faults last affected each node, for the checks of time limits.

    The protocol's time limits hold only while a node has no fault. `calm_s` is the time from which
    links are free of faults, and may be infinite.
    """

    def __init__(self, nodes: Iterable[str], calm_s: float) -> None:
        self._calm_s = calm_s
        self._lasting: Counter[str] = Counter()
        self._since_s = dict.fromkeys(nodes, 0.0)
        self._partitions = 0
        self._healed_s = 0.0

    def injected(self, now: float, outage: Outage, what: str) -> None:
        """Records that a simulated fault `begins` or `ends`, or that a late node `joins`."""
        for node in outage.nodes:
            self._since_s[node] = now
        change = {"begins": 1, "ends": -1}.get(what, 0)
        if outage.kind in ("partition", "cut"):
            self._partitions += change
            self._healed_s = now
        elif outage.kind not in ("crash", "speed"):  # a crash leaves no process to disturb
            for node in outage.nodes:
                self._lasting[node] += change

    def shifted(self, now: float, node: str) -> None:
        """Notes that a node has started or stopped."""
        self._since_s[node] = now

    def since_s(self, node: str) -> float:
        """Returns the time since which a node has had no fault, start or stop.

        It is infinite while a fault other than a crash or partition is in progress at the node.
        """
        return math.inf if self._lasting[node] else self._since_s[node]

    def last_s(self, node: str) -> float:
        """Returns the last time that a node started or stopped, or a fault began or ended at it."""
        return self._since_s[node]

    def whole_since_s(self) -> float:
        """Returns the time at which the last partition healed; infinite during a partition."""
        return math.inf if self._partitions else self._healed_s

    def calm_since_s(self) -> float:
        """Returns the time from which links are free of faults."""
        return self._calm_s


See = Callable[[MachineStep], None]
Read = Callable[[MachineStep, do.Record], None]
Obey = Callable[[MachineStep, Any], None]
"""Handlers of an event, a record and an instruction."""


def handlers(by_body: Mapping[type[schema.Body], Obey]) -> Mapping[str, Read]:
    """Converts `{record class: check}` into the `{record kind: check}` of `Invariant.records`.

    Each given check is then called with the log record's typed body instead of the whole record.
    """

    def read(handler: Obey) -> Read:
        return lambda step, record: handler(step, record.body)

    return {schema.kind_of(body): read(handler) for body, handler in by_body.items()}


@dataclass(kw_only=True)
class Ground:
    """The state of a simulation that invariants inspect."""

    world: World
    design: RunPlan
    weather: OutageHistory
    story: Story
    replay: str
    """The command that replays the run."""
    followed: Collection[str]
    """The nodes whose local invariants are checked, in the run's order."""

    @property
    def now(self) -> float:
        return self.world.timeline.now

    def member(self, node: str) -> VirtualNode:
        return self.world.members[node]

    def peer(self, node: str) -> PeerMachine:
        """Returns the protocol state machine of a gossip node, which must have started."""
        machine = self.member(node).machine
        assert isinstance(machine, PeerMachine)
        return machine

    def calm_s(self) -> float:
        """Returns the seconds since the last partition or link fault."""
        return self.now - max(self.weather.whole_since_s(), self.weather.calm_since_s())

    def followed_living(self) -> list[str]:
        """Returns the nodes that per-node checks cover, without those that are down or stopped."""
        return [node for node in self.followed if self.world.is_living(node)]

    def is_awake(self, node: str) -> bool:
        """Returns whether a node's process runs and is not suspended."""
        return self.world.is_up(node) and not self.world.is_suspended(node)

    def quiet_s(self, *nodes: str) -> float:
        """Returns the seconds since any of `nodes` last had a simulated fault, started or stopped.

        The result is negative while a fault is in progress at one of them.
        """
        return self.now - max(map(self.weather.since_s, nodes))

    def fail(self, node: str, *, expected: str, got: str) -> NoReturn:
        """Raises `CheckFailed` with the node's recent events and the replay command."""
        seed = self.design.config.seed
        error = CheckFailed(
            expected=expected,
            got=got,
            at=f"`{node}`, {self.now:.6f} virtual seconds, seed {seed}",
            hint=f"replay it with `{self.replay}`",
        )
        error.story = self.story.of(node)
        raise error


class Invariant:
    """Base class for a property of the protocol that must hold under all simulated faults.

    Subclasses check it in `sweep`, or in the callbacks that `events`, `orders` and `records`
    return.
    """

    IS_LOCAL: ClassVar[bool] = False
    """Whether the invariant can be checked on a sample of nodes. If so, its handlers get only the
    steps of `Ground.followed`, and its sweep covers only those nodes.
    """

    def __init__(self, ground: Ground) -> None:
        self.ground = ground

    def events(self) -> Mapping[type[ev.Event], See]:
        """Returns the checks to call when a node handles an event, by event type.

        They run before the checks of the instructions that the event causes.
        """
        return {}

    def orders(self) -> Mapping[type[do.Instruction], Obey]:
        """Returns the checks to call when a node's state machine issues an instruction, by type."""
        return {}

    def records(self) -> Mapping[str, Read]:
        """Returns the checks to call when a node writes a log record, by kind of record."""
        return {}

    def sweep(self) -> None:
        """Checks the invariant across the nodes. It is called every few simulated seconds."""
