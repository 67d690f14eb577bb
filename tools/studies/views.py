"""What membership costs a node, and how fast partial views heal, in virtual time.

python -m tools.studies.views cost --views partial --nodes 100 --nodes 10000 --seconds 10
python -m tools.studies.views death --views partial --nodes 100
python -m tools.studies.views half --nodes 1000
python -m tools.studies.views join --nodes 100

Nodes have the `lan` timing, start on a random overlay of degree 5 with links of 10 ms, and exchange
no vectors, so that all traffic is the membership's. Times are virtual.
"""

import gc
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from statistics import mean, median
from types import FunctionType, MethodType, ModuleType
from typing import Annotated, Any

import networkx as nx
import typer

from p2pgan.config.toml import config_from
from p2pgan.node.members import KnownMembers
from p2pgan.node.partial_views import INVITED
from p2pgan.node.wire import kind_of
from p2pgan.overlay.graph import Overlay
from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import encode
from p2pgan.record import schema
from p2pgan.record.rundir import RunDirectory
from p2pgan.seeds import EVERYONE, stream
from p2pgan.sim.virtual.checks.members import active_views, pieces
from p2pgan.sim.virtual.faults import Outage
from p2pgan.sim.virtual.roles import Write, addresses_of
from p2pgan.sim.virtual.run import VirtualRun, physics_of
from p2pgan.sim.virtual.standin import stand_in
from p2pgan.sim.virtual.world import MachineStep, Role, World

START_S = 3.0
"""Handshakes are over by then."""

SAMPLED = 20
"""Nodes whose memory is measured, that die, or that join."""

LOOK_S = 0.25
APART_S = 15.0
"""Between two deaths or joins."""

PERIODIC = ("ping", "pong", "shuffle", "shuffle_reply")

app = typer.Typer(add_completion=False, help=__doc__)
Sizes = Annotated[list[int], typer.Option("--nodes")]


@contextmanager
def playing(
    nodes: int, views: str, seed: int, outages: Sequence[Outage] = ()
) -> Iterator[VirtualRun]:
    """A run whose first round never ends. Nodes that are `late` come on top of `nodes`."""
    tables = {
        "nodes": nodes,
        "overlay": "random-regular:5",
        "seed": seed,
        "membership": {"preset": "lan", "views": views},
        "virtual": {"train": "none", "iteration_s": 1000.0, "latency_s": "0.01", "check": False},
    }
    design = stand_in(config_from(tables, at="the study"))
    late = [node for outage in outages if outage.kind == "late" for node in outage.nodes]
    founders = design.overlay.with_addresses(addresses_of(design.nodes))
    if late:
        graph = nx.Graph(design.overlay.graph)
        graph.add_nodes_from(late)
        design = replace(design, overlay=Overlay("grown", graph))
    physics = replace(physics_of(design, design.overlay), outages=outages)
    with tempfile.TemporaryDirectory() as folder:
        directory = RunDirectory(Path(folder))
        run = VirtualRun(design, design.overlay, physics, directory, "views", replay="")
        if late:
            run.world._factory = Newcomers(run.world, founders, addresses_of(design.nodes))
        yield run


class Newcomers:
    """Lets nodes that no founder knows begin as `--join` does, with what a founder tells them."""

    def __init__(self, world: World, founders: Overlay, addresses: dict[str, str]) -> None:
        self._world, self._founders, self._addresses = world, founders, addresses
        self._factory: Any = world._factory

    def role(self, node: str, boot: str, write: Write) -> Role:
        known = KnownMembers(base=self._founders)
        if node not in self._founders.graph:
            contact = self._world.members[str(int(node) % len(self._founders.nodes))].machine
            assert contact is not None
            told = tuple(contact.members()[:INVITED])
            known = replace(known, members=told, address=self._addresses[node])
        self._factory._members = known
        role: Role = self._factory.role(node, boot, write)
        return role


def counted(run: VirtualRun) -> tuple[Counter[str], Counter[str]]:
    """Messages and bytes by kind, which all nodes send from now on."""
    messages: Counter[str] = Counter()
    sizes: Counter[str] = Counter()

    def watch(step: MachineStep) -> None:
        for one in step.instructions:
            if isinstance(one, do.Send | do.Reply):
                messages[kind_of(one.message)] += 1
                sizes[kind_of(one.message)] += sum(map(len, encode(one.message)))

    run.watchers.append(watch)
    return messages, sizes


def memory(machine: Any) -> int:
    """Bytes of all objects that a machine's membership and links reach, as if it shared none with
    other nodes. Code, and what only callbacks reach, is left out."""
    seen = {id(machine._story)}
    todo, total = [machine._attachment], 0
    while todo:
        one = todo.pop()
        if id(one) not in seen and not isinstance(
            one, type | FunctionType | MethodType | ModuleType
        ):
            seen.add(id(one))
            total += sys.getsizeof(one)
            todo += gc.get_referents(one)
            todo += one if isinstance(one, dict) else ()
            todo += [getattr(one, name) for name in getattr(one, "__struct_fields__", ())]
    return total


@app.command()
def cost(sizes: Sizes, views: str = "partial", seconds: float = 10.0, seed: int = 0) -> None:
    """Memory of a node, and what it sends in a second, without failures."""
    for nodes in sizes:
        with playing(nodes, views, seed) as run:
            run.world.run(START_S)
            messages, sent = counted(run)
            run.world.run(START_S + seconds)
            some = list(run.world.members.values())[:: max(1, nodes // SAMPLED)]
            held = mean(memory(member.machine) for member in some)
        print(
            f"{views}, {nodes} nodes: {held / 1000:.1f} KB, {sent.total() / nodes / seconds:.0f} "
            f"bytes and {messages.total() / nodes / seconds:.2f} messages a second"
        )


@app.command()
def death(sizes: Sizes, views: str = "partial", seed: int = 0) -> None:
    """Seconds until a neighbor takes a node for dead: a killed one, and one that falls silent."""
    for nodes in sizes:
        for kind in ("crash", "freeze"):
            times = _noticed(nodes, views, seed, kind)
            print(
                f"{views}, {nodes} nodes, {kind}: {len(times)} noticed after {median(times):.1f} s "
                f"in the median, {max(times):.1f} s at most"
            )


def _noticed(nodes: int, views: str, seed: int, kind: Any) -> list[float]:
    rng = stream(seed, EVERYONE, "faults")
    at_s = {str(i): START_S + 2 * i + rng.random() for i in range(SAMPLED // 2)}
    outages = [
        Outage(kind=kind, nodes=frozenset({node}), from_s=from_s, to_s=float("inf"))
        for node, from_s in at_s.items()
    ]
    times: dict[str, float] = {}

    def watch(step: MachineStep) -> None:
        for one in step.instructions:
            body = one.body if isinstance(one, do.Record) else None
            if isinstance(body, schema.PeerLost) and body.reason == "silent":
                times.setdefault(body.peer, step.now - at_s[body.peer])

    with playing(nodes, views, seed, outages) as run:
        run.watchers.append(watch)
        run.world.run(max(at_s.values()) + 2 * APART_S)
    return list(times.values())


@app.command()
def half(sizes: Sizes, share: float = 0.5, seed: int = 0, most_s: float = 120.0) -> None:
    """Seconds until the survivors are connected, after a share of all nodes is gone at once."""
    for nodes in sizes:
        rng = stream(seed, EVERYONE, "faults")
        gone = frozenset(map(str, rng.choice(nodes, int(share * nodes), replace=False)))
        for kind in ("crash", "freeze"):
            outage = Outage(kind=kind, nodes=gone, from_s=START_S + 0.5, to_s=float("inf"))
            with playing(nodes, "partial", seed, [outage]) as run:
                run.world.run(outage.from_s)
                first, after_s = pieces(active_views(run.world)), 0.0
                while (count := pieces(active_views(run.world))) > 1 and after_s < most_s:
                    after_s += LOOK_S
                    run.world.run(outage.from_s + after_s)
            print(f"{nodes} nodes, {kind}: {first} pieces, and {count} after {after_s:.2f} s")


@app.command()
def join(sizes: Sizes, seed: int = 0) -> None:
    """Messages of all nodes for a newcomer, beyond those of as long a time without one."""
    for nodes in sizes:
        begin_s, count = APART_S, SAMPLED // 2
        outages = [
            Outage(
                kind="late",
                nodes=frozenset({str(nodes + i)}),
                from_s=0.0,
                to_s=begin_s + APART_S * i,
            )
            for i in range(count)
        ]
        never = [replace(outage, to_s=1e6) for outage in outages]
        tallies = []
        for planned in (outages, never):
            with playing(nodes, "partial", seed, planned) as run:
                run.world.run(begin_s - LOOK_S)
                messages, _ = counted(run)
                run.world.run(begin_s + APART_S * count)
                tallies.append(messages)
        more = {
            kind: (tallies[0][kind] - tallies[1][kind]) / count
            for kind in sorted(tallies[0])
            if kind not in PERIODIC
        }
        kinds = ", ".join(f"{each:.1f} {kind}" for kind, each in more.items())
        print(f"{nodes} nodes: {sum(more.values()):.0f} messages a join ({kinds})")


if __name__ == "__main__":
    app()
