"""Nodes with circuits, joined by queues, on a clock that the test moves."""

from collections import deque
from dataclasses import dataclass, field

from p2pgan.daemon.network.circuits.routing import LOOK_S, Routing, Station
from p2pgan.mixing.secure_keys import AgreementKeys
from p2pgan.node.wire import NodeKeys, Tallies, post


@dataclass
class Calls:
    resting: set = field(default_factory=set)

    def rest(self, peer):
        self.resting.add(peer)

    def hurry(self, peer):
        self.resting.discard(peer)


class Mesh:
    def __init__(self, *edges, has_keys=True, relays=None):
        self.now = 0.0
        names = sorted({*"".join(edges)})
        self.public = {name: AgreementKeys(name.encode() * 32).public for name in names}
        self.calls = {name: Calls() for name in names}
        self.nodes = {}
        for name in names:
            keys = (
                NodeKeys(secret=name.encode() * 32, public_of=self.public.get) if has_keys else None
            )
            station = Station(name, (relays or {}).get(name, 8), keys)
            self.nodes[name] = Routing(station, self.calls[name], Tallies(), lambda: self.now)
        self.trunks, self.wire, self.blocked = {}, deque(), set()
        self.seen = {name: [] for name in names}
        for edge in edges:
            self.join(edge)

    def join(self, edge):
        for way in (edge, edge[::-1]):

            def write(frames, way=way):
                if way not in self.blocked:
                    self.wire.append((way, [bytes(frame) for frame in frames]))
                return way not in self.blocked

            self.trunks[way] = self.nodes[way[0]].switch.add(way[1], write)

    def cut(self, edge):
        for way in (edge, edge[::-1]):
            self.nodes[way[0]].switch.remove(self.trunks.pop(way))
        self.deliver()

    def deliver(self):
        while self.wire:
            way, frames = self.wire.popleft()
            if way in self.trunks:
                self.seen[way[1]] += frames
                self.nodes[way[1]].switch.hear(self.trunks[way[::-1]], frames)

    def run(self, seconds):
        for _ in range(int(seconds / LOOK_S)):
            self.now += LOOK_S
            for node in self.nodes.values():
                node.attend()
            self.deliver()

    def link(self, way):
        """The end of a circuit that has had the time to come about."""
        self.nodes[way[0]].want(way[1])
        self.run(10)
        return self.nodes[way[0]].paths[way[1]].detour

    def send(self, way, message):
        post(message, self.nodes[way[0]].paths[way[1]].outbox, Tallies())
        self.nodes[way[0]].flush(way[1])

    def told(self, name):
        events = [*self.nodes[name].events]
        self.nodes[name].events.clear()
        return events
