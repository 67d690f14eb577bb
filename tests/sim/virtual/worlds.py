"""Small worlds of stand-ins, with all that happens in them."""

import msgspec

from p2pgan.config.daemon import DaemonConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.virtual import VirtualConfig
from p2pgan.node.machine_inputs import neighbors_of
from p2pgan.protocol.events import Event
from p2pgan.record.rundir import RunDirectory
from p2pgan.seeds import EVERYONE, stream
from p2pgan.sim.virtual.faults import Outage
from p2pgan.sim.virtual.hardware import Disk
from p2pgan.sim.virtual.links import Links
from p2pgan.sim.virtual.roles import CohortNodes
from p2pgan.sim.virtual.standin import StandInCohort, stand_in
from p2pgan.sim.virtual.worker import TrainingQueue, together
from p2pgan.sim.virtual.world import Observers, Physics, World

CONFIG = RunConfig(
    algorithm="gossip",
    nodes=4,
    iterations=200,
    exchange_every=10,
    device="cpu",
    daemon=DaemonConfig(checkpoint_every=1),
)


def outage(kind, nodes, from_s, to_s=float("inf")):
    return Outage(kind=kind, nodes=frozenset(nodes), from_s=from_s, to_s=to_s)


class Played:
    """A world whose iterations take 0.1 s at every node, unless told otherwise."""

    def __init__(self, path, planned=(), iteration_s=None, virtual=None, **settings):
        self.virtual = VirtualConfig(train="gradient-free", iteration_s=0.1, **(virtual or {}))
        config = msgspec.structs.replace(CONFIG, virtual=self.virtual, **settings)
        self.plan = stand_in(config)
        self.cohort = StandInCohort(self.plan)
        self.directory = RunDirectory.create(path, name="run")
        self.moments = []
        self.records = []
        self.injected = []
        self.links = Links(self.virtual, self.plan.overlay, seed=config.seed, round_s=1.0)
        nodes = self.plan.nodes
        self.world = World(
            {node: neighbors_of(self.plan, self.plan.overlay, node) for node in nodes},
            CohortNodes(self.plan, self.cohort, self.directory, "run"),
            Physics(
                links=self.links,
                outages=planned,
                iteration_s={**dict.fromkeys(nodes, 0.1), **(iteration_s or {})},
                chunk_bytes=config.daemon.chunk_bytes,
                rng=stream(config.seed, EVERYONE, "network"),
            ),
            TrainingQueue(together(self.cohort)),
            Disk(self._store),
            Observers(record=self._record, watch=self.moments.append, injected=self._injected),
        )

    def _store(self, path, data):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(data)

    def _record(self, node, record):
        self.records.append((self.world.timeline.now, node, record))

    def _injected(self, injected, what):
        self.injected.append((self.world.timeline.now, injected.kind, what))

    def of(self, node, kind=Event):
        """When it was fed events of a kind."""
        return [m for m in self.moments if m.node == node and isinstance(m.event, kind)]

    def told(self, node, kind):
        """Its records of a kind, with their times."""
        return [
            (at_s, record.fields)
            for at_s, name, record in self.records
            if name == node and record.kind == kind
        ]

    def reasons(self):
        """How each node's process ended by itself."""
        return {
            node: member.ended.reason if member.ended is not None else None
            for node, member in self.world.members.items()
        }
