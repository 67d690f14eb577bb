"""Do paired nodes end, and agree, on any connected overlay with any machines, links and restarts?

    python -m tools.reliability.agreement --count 2000

Each seed is one run of the daemons' code in virtual time, with stand-ins for networks and all
invariants checked. Without faults, all nodes must end with the same bytes. With faults, a node that
ends with other networks than a neighbor must have said so.
"""

import argparse
import json
import tempfile
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import networkx as nx
import numpy as np

from p2pgan.config.toml import config_from, merge
from p2pgan.gan.checkpoint import Checkpoint, load
from p2pgan.gan.layers import Linear, Reshape
from p2pgan.gan.model import Network
from p2pgan.node.roles import whole_overlay
from p2pgan.protocol.instructions import Record
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import Averaged
from p2pgan.sim.virtual.faults import Outage
from p2pgan.sim.virtual.run import VirtualRun, physics_of, prepared
from p2pgan.sim.virtual.standin import stand_in_model
from p2pgan.sim.virtual.world import MachineStep
from p2pgan.types import COORDINATOR

PERIOD = 8
ROUND_S = 2.0
END_S = 10_000.0

MODEL = replace(
    stand_in_model(),
    generator=Network((Linear(2, 2048), Linear(2048, 4), Reshape((1, 2, 2)))),
)
"""A stand-in that is far larger than the other messages, as a real model is."""

BASE = {
    "exchange_every": PERIOD,
    "final": "average",
    "exchange": {"draw": "pairs"},
    "virtual": {"train": "gradient-free", "iteration_s": ROUND_S / PERIOD, "score_every_s": 0.0},
}


@dataclass
class Played:
    """What a run has left behind."""

    seconds: float
    records: Mapping[str, list[tuple[float, Any]]]
    """The time and the body of each record, by node."""
    generators: dict[str, np.ndarray]
    failures: dict[str, str]
    saved: dict[str, Checkpoint]
    """The checkpoints that the nodes have left."""

    def of(self, node: str, kind: type) -> list[Any]:
        return [body for _, body in self.records[node] if isinstance(body, kind)]

    @property
    def agree(self) -> bool:
        return len({one.tobytes() for one in self.generators.values()}) == 1


def play(
    graph: nx.Graph,
    speeds: Mapping[str, float] = {},
    outages: Sequence[Outage] = (),
    meddle: Callable[[VirtualRun], None] = lambda run: None,
    **settings: Any,
) -> Played:
    """Runs nodes on `graph`, whose edges may say for how many rounds a `transfer` lasts."""
    graph = nx.relabel_nodes(graph, str)
    megabits = 8e-6 * 4 * sum(network.size for network in MODEL.networks.values())
    for edge in graph.edges.values():
        edge["bandwidth_mbps"] = megabits / (ROUND_S * edge.pop("transfer", 0.01))
    records = defaultdict(list)

    def watch(step: MachineStep) -> None:
        logged = (one.body for one in step.instructions if isinstance(one, Record))
        records[step.node] += [(step.now, body) for body in logged]

    with tempfile.TemporaryDirectory() as folder:
        overlay, directory = Path(folder, "overlay.json"), RunDirectory(Path(folder))
        overlay.write_text(json.dumps(nx.node_link_data(graph, edges="edges")))
        links = {"overlay": str(overlay), "virtual": {"bandwidth_mbps": "overlay"}}
        plan = prepared(config_from(merge(BASE, links, settings), at="settings"), Path())
        if plan.config.virtual.train != "networks":
            plan = replace(plan, model=MODEL)
        whole = whole_overlay(plan)
        physics = replace(
            physics_of(plan, whole),
            iteration_s={node: ROUND_S / PERIOD / speeds.get(node, 1) for node in whole.nodes},
            outages=sorted(outages, key=lambda outage: outage.from_s),
        )
        run = VirtualRun(plan, whole, physics, directory, "agreement", replay="")
        run.watchers.append(watch)
        meddle(run)
        run.schedule()
        while not run.world.is_over and run.world.step():
            assert run.world.timeline.now < END_S, "the run does not end"
        assert run.world.is_over, "nodes wait without a timer"
        if run.checkers is not None:
            run.checkers.finish()
        holders = [
            node for node in run.survivors if node == COORDINATOR or COORDINATOR not in whole.nodes
        ]
        paths = {node: directory.checkpoint(node) for node in holders}
        saved = {node: load(path, plan.model) for node, path in paths.items() if path.is_file()}
    return Played(
        seconds=run.world.timeline.now,
        records=records,
        generators={node: one.generator.numpy() for node, one in saved.items()},
        saved=saved,
        failures={node: run.world.members[node].ended.failure for node in run.survivors},
    )


def drawn_graph(rng: np.random.Generator) -> nx.Graph:
    """Returns a random tree with any share of the other edges, of which some are slow."""
    nodes, density, slow = rng.integers(2, 8), rng.choice([0, 0.3, 1]), rng.choice([0, 0.2, 1])
    graph = nx.gnp_random_graph(int(nodes), density, seed=int(rng.integers(2**31)))
    graph.add_edges_from((node, int(rng.integers(node))) for node in range(1, nodes))
    for edge in graph.edges.values():
        edge["transfer"] = float(rng.choice([0.4, 2, 10])) if rng.random() < slow else 0.01
    return graph


def drawn_outages(nodes: Sequence[str], rng: np.random.Generator) -> list[Outage]:
    outages = []
    for node in rng.permutation(nodes)[: rng.integers(3)].tolist():
        kind = str(rng.choice(["crash", "crash", "freeze", "partition"]))
        from_s, lasts_s = rng.uniform(0, 32), float(rng.choice([1, 10, 200]))
        if kind != "partition" or not outages:
            span = {"from_s": from_s, "to_s": from_s + lasts_s}
            outages.append(Outage(kind=kind, nodes=frozenset({node}), **span))
    return outages


def check(seed: int) -> str:
    """Plays one seed, asserts the property, and returns a word for its outcome."""
    rng = np.random.default_rng(seed)
    graph = drawn_graph(rng)
    nodes = [*map(str, graph)]
    speeds = {node: float(rng.choice([1, 1, 1, 1, 0.8, 0.5, 0.2, 0.02])) for node in nodes}
    outages, chance = drawn_outages(nodes, rng), float(rng.choice([0, 0, 0, 0.1]))
    is_fast = all(transfer < 0.1 for *_, transfer in graph.edges(data="transfer"))
    # Mending an overlay adds edges, which have no bandwidth of their own.
    links = {"latency_s": 0.01, "bandwidth_mbps": 20.0 if is_fast else "overlay"}
    is_timed = rng.random() < 0.5 or min(speeds.values()) < 0.1
    played = play(
        graph,
        speeds,
        outages,
        seed=seed,
        algorithm=str(rng.choice(["gossip", "gossip-ind"])),
        daemon={"checkpoint_every": int(rng.choice([0, 3]))},
        membership={"preset": str(rng.choice(["off", "lan"])) if is_fast else "off"},
        virtual=links | dict.fromkeys(["loss", "duplication", "reordering"], chance),
        **({"minutes": 0.5} if is_timed else {"iterations": 100}),
    )
    means = {node: played.of(node, Averaged)[-1:] for node in played.generators}
    if not outages:
        assert played.agree, "the nodes differ although nothing has failed"
        assert all(mean.nodes == len(nodes) for (mean,) in means.values()), "a node is left out"
        return "agree, without outages"
    for node, mean in means.items():
        assert mean or played.failures[node], f"`{node}` says nothing of its last step"
        for peer in {*map(str, graph[int(node)])} & means.keys():
            if (played.generators[node] != played.generators[peer]).any():
                is_said = played.failures[node] or peer in (mean[0].unconfirmed or ())
                assert is_said, f"`{node}` differs from `{peer}` and does not say so"
    # A node that has met no one since its restart only warns, as one that is started alone does.
    has_restarts = any(outage.kind == "crash" for outage in outages)
    if len(nodes) == 2 and not (played.agree or has_restarts):
        assert any(played.failures.values()), "two nodes differ, and neither has failed"
    longest_s = max(outage.to_s - outage.from_s for outage in outages)
    return f"{'agree' if played.agree else 'differ and say so'}, after outages of {longest_s:.0f} s"


def play_seeds(check: Callable[[int], str], description: str) -> int:
    """Checks the seeds that the command line asks for, and returns the exit status."""
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--count", type=int, default=100)
    options, outcomes = parser.parse_args(), Counter()
    for seed in range(options.seed, options.seed + options.count):
        try:
            outcomes[check(seed)] += 1
        except Exception as error:  # noqa: BLE001 (one failure must not hide the other seeds)
            outcomes["failed"] += 1
            print(f"seed {seed}: {type(error).__name__}: {error}", flush=True)
    for outcome, count in sorted(outcomes.items()):
        print(f"{count:6} {outcome}")
    return int("failed" in outcomes)


if __name__ == "__main__":
    raise SystemExit(play_seeds(check, __doc__))
