"""Hosts every node's production state machine in virtual time, and applies outages to it.

One heap says what happens next: a message arrives, a timer or a training is due, an outage begins
or ends. Each node has a daemon's host (`p2pgan.node.host`); network, timers, work and disk are
simulated. A node that crashes keeps only its disk, and restarts as a new incarnation with a new
boot id. A suspended node keeps its state and gets its events when it wakes; the run does not wait
for one that never will.

The same seed gives the same course of events.
"""

import math
from bisect import insort
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final, Protocol, Self

import numpy as np
import torch
from torch import Tensor

from p2pgan.errors import LocalProtocolError
from p2pgan.node.host import Ended, Forger, Host, Surroundings
from p2pgan.node.jobs import JobDone, NodeWork
from p2pgan.node.roles import NodeParts
from p2pgan.node.saving import Resumption
from p2pgan.node.vectors import Differences
from p2pgan.plan.plan import Plan
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.events import Value
from p2pgan.protocol.machine import Machine, Position
from p2pgan.protocol.phases import Phase
from p2pgan.protocol.statistics import PeerMachineStatistics
from p2pgan.record import schema
from p2pgan.sim.virtual.connected import ConnectedWire
from p2pgan.sim.virtual.faults import Outage
from p2pgan.sim.virtual.hardware import Content, Disk
from p2pgan.sim.virtual.links import Links
from p2pgan.sim.virtual.network import SimulatedWire
from p2pgan.sim.virtual.timeline import Agenda, Timers
from p2pgan.sim.virtual.worker import TrainingQueue, VirtualWorker
from p2pgan.types import Net

STANDSTILLS: Final = ("freeze", "absence", "pause")
"""Outages during which a node does not train."""

INCARNATIONS_MAX: Final = 2**32
"""Boot ids have eight digits."""


@dataclass(frozen=True, kw_only=True)
class SimulatedRole:
    """The components of a simulated node, chiefly its protocol state machine and its trainer.

    It mirrors `NodeParts`, except that `work`, which does the training, is already built.
    """

    machine: Machine
    work: NodeWork
    seal: Callable[[bytes], bytes] = lambda state: state
    snapshot: Mapping[Net, bytes] = field(default_factory=dict, repr=False)
    voice: Forger | None = None
    write: Callable[[Net, bytes], bytes] = lambda net, data: data
    restored: Resumption | None = None
    differences: Differences | None = None

    @classmethod
    def of(cls, parts: NodeParts) -> Self:
        return cls(
            machine=parts.machine,
            work=parts.make_work(),
            seal=parts.seal,
            snapshot=parts.snapshot,
            voice=parts.attacker,
            write=parts.write,
            restored=parts.restored,
            differences=parts.differences,
        )


Write = Callable[[Path, Content], None]


class NodeFactory(Protocol):
    """Builds the components of a simulated node each time that it starts or restarts."""

    def role(self, node: str, boot: str, write: Write) -> SimulatedRole:
        """Builds the state machine and trainer of a node that is starting.

        `boot` is the id of this process start, and `write` saves a file to the node's simulated
        disk.
        """


class MachineStep(Value, frozen=True, kw_only=True):
    """An event that a state machine handled, with the instructions it returned."""

    now: float
    node: str
    incarnation: int
    event: ev.Event
    instructions: Sequence[do.Instruction]


Watch = Callable[[MachineStep], None]


@dataclass(frozen=True, kw_only=True)
class Observers:
    """Callbacks through which logging and invariant checks observe the simulated nodes."""

    record: Callable[[str, do.Record], None] = lambda node, record: None
    watch: Watch = lambda step: None
    injected: Callable[[Outage, str], None] = lambda outage, what: None
    """Called with an outage and `begins`, `ends` or `joins`."""
    failed: Callable[[MachineStep, Exception], None] = lambda step, error: None
    """Called with a state machine's exception, before it is raised."""


@dataclass(frozen=True, kw_only=True)
class Physics:
    """The environment of a simulation: network links, planned faults and machine speeds."""

    links: Links
    outages: Sequence[Outage]
    iteration_s: Mapping[str, float]
    """Seconds of an iteration at each node."""
    chunk_bytes: int
    rng: np.random.Generator
    """The stream of `SimulatedWire`."""
    forgets: bool = False
    """Whether `SimulatedWire` forgets closed connections."""
    starts_connected: bool = False
    """Whether the network is a `ConnectedWire`."""


class ObservedMachine:
    """Wraps a node's protocol state machine, to report each event and response to `Observers`."""

    def __init__(self, machine: Machine, member: VirtualNode, surfaces: Observers) -> None:
        self._machine, self._member, self._observers = machine, member, surfaces

    def handle(self, event: ev.Event, now: float) -> list[do.Instruction]:
        self._member.events += 1
        try:
            instructions = self._machine.handle(event, now)
        except (AssertionError, LocalProtocolError) as error:
            self._observers.failed(self._step(event, now, ()), error)
            raise
        self._observers.watch(self._step(event, now, instructions))
        return instructions

    def _step(self, event: ev.Event, now: float, answers: Sequence[do.Instruction]) -> MachineStep:
        node, incarnation = self._member.node, self._member.incarnation
        return MachineStep(
            now=now, node=node, incarnation=incarnation, event=event, instructions=answers
        )


@dataclass(slots=True, eq=False)
class VirtualNode:
    """The simulator's state for one node, which persists across its crashes and restarts."""

    node: str
    incarnation: int = 0
    host: Host | None = None
    """`None` while no process runs."""
    machine: Machine | None = None
    """The state machine of the latest incarnation."""
    worker: VirtualWorker | None = None
    timers: Timers | None = None
    suspended: int = 0
    """The number of current outages that suspend the process."""
    paused: int = 0
    """The number of current outages that pause training, including those in `suspended`."""
    crashes: int = 0
    """The number of current outages that keep the process from starting."""
    events: int = 0
    """Events handled by all incarnations."""
    deferred: list[ev.Event] = field(default_factory=list)
    """Events that arrived during a suspension."""
    ended: Ended | None = None
    """The result of the process, set once it has shut down cleanly."""
    left: Mapping[Net, bytes] = field(default_factory=dict)
    """The networks that the node held when it ended."""

    def statistics(self) -> PeerMachineStatistics:
        """Returns the node's protocol statistics since its latest start. It must have started."""
        assert self.machine is not None
        return self.machine.statistics()

    @property
    def position(self) -> Position:
        """The node's current round, iteration count and logical clock. It must have started."""
        assert self.machine is not None
        return self.machine.position

    def vectors(self, plan: Plan) -> dict[Net, Tensor]:
        """Returns the node's flattened weights by network, as of its latest finished job.

        The result is empty if the node has no weights yet or has crashed.
        """
        snapshot = self.host.snapshot if self.host is not None else self.left
        return {
            net: torch.frombuffer(
                bytearray(data), dtype=torch.float32, count=plan.model.networks[net].size
            )
            for net, data in snapshot.items()
        }


class World:
    """Simulates all nodes of a run, with their network, disks and outages."""

    def __init__(
        self,
        neighbors: Mapping[str, Sequence[str]],
        cast: NodeFactory,
        physics: Physics,
        together: TrainingQueue,
        disk: Disk,
        surfaces: Observers,
    ) -> None:
        self._factory, self._physics, self._trainings = cast, physics, together
        self.neighbors = neighbors
        self.disk, self._observers = disk, surfaces
        self.timeline = Agenda()
        parts = self.timeline, physics.links, neighbors, self, physics.rng
        self.network = (
            ConnectedWire(*parts)
            if physics.starts_connected
            else SimulatedWire(*parts, forgets=physics.forgets)
        )
        self.members = {node: VirtualNode(node) for node in neighbors}
        self._coming = set(neighbors)
        """Nodes that will start or restart."""
        self._running: dict[str, None] = {}
        """Nodes whose process runs, in the order in which they started."""
        self._lost: set[str] = set()
        """Nodes that are suspended for good."""
        self._speeds: dict[str, float] = {}
        """The factors on the speed of the machines that a scenario has changed."""
        self._slowest: dict[str, float] = {}
        self.is_stopping = False
        """Whether `stop` was called."""
        late = {
            node for outage in physics.outages if outage.kind == "late" for node in outage.nodes
        }
        self._standstills_s: dict[str, list[float]] = {node: [] for node in neighbors}
        for outage in physics.outages:
            if outage.kind in STANDSTILLS:
                for node in outage.nodes:
                    insort(self._standstills_s[node], outage.from_s)
        for node in neighbors:
            if node not in late:
                self.timeline.at(0.0, partial(self._start, node))
        for outage in physics.outages:
            self.plan(outage)

    # -- running -----------------------------------------------------------------------------------

    def step(self) -> bool:
        """Runs the next action; `False` if none is left."""
        has_stepped = self.timeline.step()
        if self.disk.is_dirty and self.timeline.next_s != self.timeline.now:
            self.disk.flush()
        return has_stepped

    def run(self, until_s: float | None = None) -> None:
        """Runs until all nodes have ended, or until `until_s`."""
        while not self.is_over:
            next_s = self.timeline.next_s
            if next_s is None or (until_s is not None and next_s > until_s):
                return
            self.step()

    def stop(self) -> None:
        """Asks all running nodes to stop, and cancels further starts."""
        self.is_stopping = True
        self._coming.clear()
        for node in self.living:
            self.tell(node, ev.StopRequested(reason="stopped"))

    @property
    def events(self) -> int:
        """Events handled by all nodes."""
        return sum(member.events for member in self.members.values())

    @property
    def is_over(self) -> bool:
        """Whether no node runs or will start."""
        return not (self._running or self._coming)

    @property
    def living(self) -> list[str]:
        """The nodes whose process is running, or is suspended only temporarily."""
        return list(self._running)

    def is_living(self, node: str) -> bool:
        """Returns whether a node's process is running, or is suspended only temporarily."""
        return node in self._running

    def iteration_s(self, node: str) -> float:
        """Returns the seconds that an iteration has taken at a node at most."""
        return self._physics.iteration_s[node] / self._slowest.get(node, 1.0)

    # -- callbacks for the network -----------------------------------------------------------------

    def is_up(self, node: str) -> bool:
        return self.members[node].host is not None

    def is_suspended(self, node: str) -> bool:
        return self.members[node].suspended > 0

    def is_leaving(self, node: str) -> bool:
        machine = self.members[node].machine
        return machine is not None and machine.phase in (Phase.LEAVING, Phase.CLOSED)

    def tell(self, node: str, event: ev.Event) -> None:
        """Delivers an event to a node, or defers it while the node is suspended."""
        member = self.members[node]
        if member.host is None:
            return
        if member.suspended:
            member.deferred.append(event)
        else:
            self._feed(member, (event,))

    # -- starting and ending nodes -----------------------------------------------------------------

    def _start(self, node: str) -> None:
        member = self.members[node]
        if member.host is not None or member.crashes or self.is_stopping or node in self._lost:
            return
        self._coming.discard(node)
        self._running[node] = None
        member.incarnation += 1
        assert member.incarnation < INCARNATIONS_MAX
        boot = f"{member.incarnation:08x}"
        role = self._factory.role(node, boot, partial(self.disk.write, node))
        endpoint = self.network.start(node)
        member.machine = role.machine
        member.timers = Timers(
            self.timeline, lambda name: self.tell(node, ev.TimerFired(name=name))
        )
        member.worker = VirtualWorker(
            self.timeline,
            self._trainings,
            role.work,
            self._physics.iteration_s[node] / self._speeds.get(node, 1.0),
            partial(self._outcome, member),
            self._standstills_s[node],
        )
        around = Surroundings(
            network=endpoint,
            worker=member.worker,
            timers=member.timers,
            record=partial(self._observers.record, node),
            clock=lambda: self.timeline.now,
            chunk_bytes=self._physics.chunk_bytes,
        )
        member.host = Host(ObservedMachine(role.machine, member, self._observers), around)
        member.host.provide(role.snapshot, role.seal, role.voice, role.write, role.differences)
        if member.paused:
            member.worker.hold()
        member.timers.is_held = member.suspended > 0
        if role.restored is not None:
            path, iterations = str(role.restored.path), role.restored.checkpoint.iterations
            restored = schema.CheckpointRestored(path=path, iterations=iterations)
            self._observers.record(node, do.Record.of(restored, 0))
        self.tell(node, ev.Started())

    def _outcome(self, member: VirtualNode, done: JobDone, is_new: bool) -> None:
        """Passes the result of a finished job, such as training, to the node `member`.

        `is_new` means that the job finished while the node was idle, so the node must be woken to
        handle the result.
        """
        assert member.host is not None
        member.host.take(done)
        if is_new:
            self._feed(member, ())

    def _feed(self, member: VirtualNode, events: Sequence[ev.Event]) -> None:
        assert member.host is not None
        member.host.feed(events)
        if member.host is not None and member.host.ended is not None:
            member.ended, member.left = member.host.ended, member.host.snapshot
            self._leave(member)

    def _leave(self, member: VirtualNode) -> None:
        """Cleans up after a process that has ended or crashed."""
        assert member.worker is not None
        assert member.timers is not None
        member.worker.vanish()
        self.disk.flush(member.node)
        member.timers.clear()
        member.host = None
        self._running.pop(member.node, None)
        member.deferred.clear()
        self.network.stop(member.node, has_crashed=member.ended is None)

    # -- outages -----------------------------------------------------------------------------------

    def plan(self, outage: Outage) -> None:
        """Schedules an outage that has not begun yet."""
        if outage.kind == "late":
            for node in sorted(outage.nodes):
                self.timeline.at(outage.to_s, partial(self._join, outage, node))
            return
        self.timeline.at(outage.from_s, partial(self._begin, outage))

    def _join(self, outage: Outage, node: str) -> None:
        if not self.is_stopping:
            self._observers.injected(outage, "joins")
            self._start(node)

    def _begin(self, outage: Outage) -> None:
        if self.is_stopping:
            return
        self._observers.injected(outage, "begins")
        ends = math.isfinite(outage.to_s)
        if outage.kind == "partition":
            self.network.part(outage.nodes)
        elif outage.kind == "cut":
            self.network.cut_link(outage.nodes)
        for node in sorted(outage.nodes):
            match outage.kind:
                case "crash":
                    self.members[node].crashes += 1
                    self.crash(node, returns=ends)
                    if not ends:
                        self._coming.discard(node)
                case "speed":
                    self._set_speed(node, outage.speed)
                case "freeze" | "absence":
                    self._suspend(node)
                    if not ends:
                        self._lose(node)
                case "pause":
                    self._pause(node)
                case "full_disk":
                    self.disk.fill(node)
        if ends:
            self.timeline.at(outage.to_s, partial(self._end, outage))

    def _end(self, outage: Outage) -> None:
        self._observers.injected(outage, "ends")
        if outage.kind == "partition":
            self.network.heal(outage.nodes)
        elif outage.kind == "cut":
            self.network.heal_link(outage.nodes)
        for node in sorted(outage.nodes):
            match outage.kind:
                case "crash":
                    self.members[node].crashes -= 1
                    if node in self._coming:
                        self._start(node)
                case "freeze" | "absence":
                    self._resume(node, outage.to_s - outage.from_s)
                case "pause":
                    self._unpause(node)
                case "full_disk":
                    self.disk.free(node)

    def crash(self, node: str, *, returns: bool) -> None:
        """Kills a node's process. `returns` says whether it will restart."""
        member = self.members[node]
        if member.host is not None:
            self._leave(member)
            if returns and node not in self._lost:
                self._coming.add(node)

    def _set_speed(self, node: str, factor: float) -> None:
        self._speeds[node], self._slowest[node] = factor, min(factor, self._slowest.get(node, 1.0))
        if (worker := self.members[node].worker) is not None:
            worker.iteration_s = self._physics.iteration_s[node] / factor

    def _suspend(self, node: str) -> None:
        member = self.members[node]
        member.suspended += 1
        self._pause(node)
        if member.timers is not None:
            member.timers.is_held = True
        if member.suspended == 1 and member.host is not None:
            self.network.suspend(node)

    def _lose(self, node: str) -> None:
        self._lost.add(node)
        self._running.pop(node, None)
        self._coming.discard(node)

    def _resume(self, node: str, lost_s: float) -> None:
        member = self.members[node]
        member.suspended -= 1
        self._unpause(node)
        if member.suspended or member.host is None:
            return
        self.tell(node, ev.Thawed(lost_s=lost_s))
        deferred, member.deferred = member.deferred, []
        for event in deferred:
            self.tell(node, event)
        self.network.resume(node)
        if member.timers is not None:
            member.timers.release()

    def _pause(self, node: str) -> None:
        member = self.members[node]
        member.paused += 1
        if member.worker is not None:
            member.worker.hold()

    def _unpause(self, node: str) -> None:
        member = self.members[node]
        member.paused -= 1
        if not member.paused and member.worker is not None:
            member.worker.go_on()
