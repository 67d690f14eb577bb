"""Plays a scenario in virtual time, with nodes that are assembled as the daemons are.

`simulate --clock virtual` draws its outages, and its late nodes are in the first overlay. Here the
outages are the scenario's, and a newcomer asks a member for the run, as with `--join`.
"""

import math
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from p2pgan.config.distributions import Home
from p2pgan.config.virtual import VirtualConfig
from p2pgan.daemon import joining
from p2pgan.daemon.directory import name_of
from p2pgan.daemon.startup import NodePlan, known_members
from p2pgan.library.paths import data_dir
from p2pgan.node.members import Views
from p2pgan.node.roles import assemble
from p2pgan.node.saving import NodePlace
from p2pgan.overlay.graph import Overlay
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.links import charter
from p2pgan.protocol.messages import Inquire, Invitation
from p2pgan.run.prepare import prepare
from p2pgan.seeds import EVERYONE, stream
from p2pgan.sim.virtual.faults import Outage
from p2pgan.sim.virtual.hardware import Disk
from p2pgan.sim.virtual.links import Capacity, Ends, Links, PerMachine
from p2pgan.sim.virtual.worker import TrainingQueue, one_by_one
from p2pgan.sim.virtual.world import Observers, Physics, Role, World
from tools.reliability.hundred.figures import Entry, History
from tools.reliability.hundred.scenario import Scenario, address_of, found, stand_ins

LATENCY_S: Final = 0.0005
"""Of a message over the bridge, with the waking of both processes: an assumption."""


class SlowHosts(Capacity):
    """Limits the uplinks and downlinks of some machines for a while, and nothing else."""

    def __init__(self, hosts: frozenset[str], kbit: float, span: tuple[float, float]) -> None:
        self._hosts, self._span = hosts, span
        self._lines = PerMachine(Home(down_mbps=kbit / 1000, up_mbps=kbit / 1000))

    def send(self, ends: Ends, size_bytes: int, now: float) -> tuple[float, float]:
        is_slow = self._is_slow(ends[0], now)
        return self._lines.send(ends, size_bytes, now) if is_slow else (now, now)

    def receive(self, ends: Ends, size_bytes: int, bits: tuple[float, float], now: float) -> float:
        is_slow = self._is_slow(ends[1], now)
        return self._lines.receive(ends, size_bytes, bits, now) if is_slow else bits[1]

    def _is_slow(self, host: str, now: float) -> bool:
        return host in self._hosts and self._span[0] <= now < self._span[1]


class Bridge(Links):
    """Faultless links of a given capacity."""

    def __init__(self, scenario: Scenario, overlay: Overlay, capacity: Capacity) -> None:
        config = VirtualConfig(latency_s=LATENCY_S)
        super().__init__(config, overlay, seed=scenario.seed, round_s=scenario.round_s)
        self._capacity = capacity


class Simulation:
    """The world of a scenario, and the factory of its nodes."""

    def __init__(self, scenario: Scenario, out: Path) -> None:
        self._scenario = scenario
        self._experiment, self._overlay, self._directory = found(scenario, out)
        self._run = name_of(self._directory)
        self._views = Views(self._overlay, mend=scenario.membership.mend)
        self._spans = scenario.spans(scenario.round_s + scenario.settle_s)
        self._entries: list[Entry] = []
        slow_s = self._spans.get("slow", (0.0, 0.0))
        capacity = SlowHosts(scenario.cast.slow, scenario.slow_kbit, slow_s)
        physics = Physics(
            links=Bridge(scenario, self._overlay, capacity),
            outages=self._outages(),
            iteration_s=dict.fromkeys(scenario.everybody, scenario.round_s),
            chunk_bytes=self._experiment.config.daemon.chunk_bytes,
            rng=stream(scenario.seed, EVERYONE, "network"),
        )
        neighbors = {node: self._overlay.neighbors(node) for node in scenario.founders}
        self._world = World(
            neighbors | dict.fromkeys(scenario.cast.contacts, ()),
            self,
            physics,
            TrainingQueue(one_by_one),
            Disk(lambda path, data: None),
            Observers(record=self._record),
        )

    def play(self) -> History:
        end_s = max(to_s for _, to_s in self._spans.values())
        self._world.run(end_s + self._scenario.settle_s)
        return History(self._scenario, self._overlay, self._spans, self._entries)

    def role(self, node: str, boot: str, write: Callable[[Path, bytes], None]) -> Role:
        experiment, overlay, directory = self._experiment, self._overlay, self._directory
        plan = NodePlan(
            config=experiment.config,
            node=node,
            run=self._run,
            directory=directory.path,
            data_dir=data_dir(),
            overlay_file=directory.overlay_json,
        )
        if (contact := self._scenario.cast.contacts.get(node)) is not None:
            new = joining.newcomer(charter.read(partial(self._ask, contact)), node)
            experiment = prepare(joining.settle(plan.config, directory, new), plan.data_dir)
            overlay = experiment.overlay
            plan = replace(
                plan, newcomer=new, contact=address_of(contact), advertised=address_of(node)
            )
        place = NodePlace(
            node=node,
            run=plan.run,
            checkpoint=directory.checkpoint(node),
            boot=boot.zfill(16),  # as long as a daemon's, for the sizes of messages
            write=write,
        )
        known = replace(known_members(plan, experiment, overlay), views=self._views)
        parts = assemble(experiment, overlay, place, known)
        if contact is not None:
            for peer in parts.neighbors:
                self._world.network.connect(node, peer)
        return Role.of(parts)

    def _ask(self, member: str, inquire: Inquire) -> Invitation:
        machine = self._world.members[member].machine
        assert machine is not None, "a contact has started"
        answers = machine.handle(ev.Received(route=b"", message=inquire), self._world.timeline.now)
        (reply,) = (answer.message for answer in answers if isinstance(answer, do.Reply))
        assert isinstance(reply, Invitation), "the run is open"
        return reply

    def _outages(self) -> list[Outage]:
        cast, outages = self._scenario.cast, []
        for phase, (from_s, to_s) in self._spans.items():
            if phase == "kill":
                killed = frozenset(cast.killed)
                outages.append(Outage(kind="crash", nodes=killed, from_s=from_s, to_s=math.inf))
            elif phase == "join":
                late = frozenset(cast.contacts)
                outages.append(Outage(kind="late", nodes=late, from_s=0.0, to_s=from_s))
            elif phase == "partition":
                outages.append(Outage(kind="partition", nodes=cast.side, from_s=from_s, to_s=to_s))
        return outages

    def _record(self, node: str, record: do.Record) -> None:
        self._entries.append(Entry(self._world.timeline.now, node, record.body))


def play(scenario: Scenario, out: Path) -> History:
    """Plays all phases; `out` becomes a run directory without logs."""
    with stand_ins(0.0):
        return Simulation(scenario, out).play()
