"""Does the diagnosis name a planted cause first, and stay quiet on a healthy run?

    python -m tools.reliability.diagnoses --count 200

Each seed gives two runs of the daemons' code in virtual time, with stand-ins for networks: one on a
random overlay of slightly unequal machines and links, and the same with one cause planted.
"""

import argparse
import json
import math
import tempfile
from collections import Counter
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import networkx as nx
import numpy as np

from p2pgan.config.toml import config_from, merge
from p2pgan.plan.start import begin, first_record
from p2pgan.record.rundir import RunDirectory
from p2pgan.sim.output import open_log
from p2pgan.sim.virtual.faults import Outage
from p2pgan.sim.virtual.links import Delivery, Links
from p2pgan.sim.virtual.run import VirtualRun, physics_of, prepared
from p2pgan.views.diagnosis.findings import Finding
from p2pgan.views.summary import summarise
from tools.reliability.agreement import BASE, END_S, MODEL, PERIOD, ROUND_S, drawn_graph

ROUNDS = 40
RUN_S = ROUNDS * ROUND_S
MEGABITS = 8e-6 * 4 * sum(network.size for network in MODEL.networks.values())

CAUSES = {
    "slow machine": "slow_node",
    "crash": "absent_node",
    "late": "absent_node",
    "freeze": "absent_node",
    "slow link": "slow_link",
    "dead link": "dead_link",
    "link without vectors": "dead_link",
    "one-way link": "one_way_link",
    "partition": "healed_cut",
}
"""The kind of finding that each cause should get."""


@dataclass
class Scene:
    """The machines, links and faults of a run."""

    graph: nx.Graph
    iteration_s: dict[str, float]
    settings: dict[str, Any]
    outages: list[Outage] = field(default_factory=list)
    blocked: set[tuple[str, str]] = field(default_factory=set)
    """The senders and receivers between which vectors are lost."""
    blocks_all: bool = False
    """Whether all other messages between them are lost too."""


def healthy(seed: int) -> Scene:
    rng = np.random.default_rng(seed)
    graph = nx.Graph(nx.relabel_nodes(drawn_graph(rng), str).edges)
    for edge in graph.edges.values():
        edge["bandwidth_mbps"] = MEGABITS / (ROUND_S * rng.uniform(0.005, 0.1))
        edge["latency_s"] = rng.uniform(0.001, 0.05)
    settings = {
        "seed": seed,
        "algorithm": str(rng.choice(["gossip", "gossip-ind"])),
        "membership": {"preset": str(rng.choice(["off", "wan"])), "mend": False},
        **({"minutes": RUN_S / 60} if rng.random() < 0.5 else {"iterations": ROUNDS * PERIOD}),
        **({"exchange": {"draw": "auto"}, "final": "none"} if rng.random() < 0.4 else {}),
    }
    speeds = {node: ROUND_S / PERIOD * rng.uniform(0.8, 1.25) for node in graph}
    return Scene(graph, speeds, settings)


def plant(scene: Scene, cause: str, rng: np.random.Generator) -> set[str]:
    """Adds a cause to a scene, and returns the nodes that a diagnosis must name."""
    node, peer = rng.permutation(rng.choice([*scene.graph.edges])).tolist()
    from_s, lasts_s = RUN_S * rng.uniform(0.1, 0.4), RUN_S * rng.uniform(0.35, 0.55)
    if cause == "slow machine":
        scene.iteration_s[node] = ROUND_S / PERIOD * rng.uniform(2.5, 10)
    elif cause == "slow link":
        scene.graph[node][peer]["bandwidth_mbps"] = MEGABITS / (ROUND_S * rng.uniform(1.5, 6))
    elif "link" in cause:
        scene.blocked = {(node, peer)} if cause == "one-way link" else {(node, peer), (peer, node)}
        scene.blocks_all = cause == "dead link"
        if not scene.blocks_all:  # the last mean would try this link for half an hour
            scene.settings["final"] = "none"
    else:
        if cause == "late":  # the others first wait half a minute for it
            from_s, lasts_s = 0.0, lasts_s + 30
        elif cause == "crash" and rng.random() < 0.5:
            lasts_s = math.inf
        span = {"from_s": from_s, "to_s": from_s + lasts_s}
        scene.outages = [Outage(kind=cause, nodes=frozenset({node}), **span)]
    return {node, peer} if "link" in cause else {node}


def _block(links: Links, scene: Scene) -> None:
    passage = links.passage

    def blocked(sender: str, receiver: str, *rest: Any, vector: str | None) -> list[Delivery]:
        is_lost = (sender, receiver) in scene.blocked and (vector or scene.blocks_all)
        return [] if is_lost else passage(sender, receiver, *rest, vector=vector)

    links.passage = blocked


def play(scene: Scene, folder: Path) -> RunDirectory:
    """Simulates a scene, and returns the run that it has written into `folder`."""
    folder.mkdir(parents=True, exist_ok=True)
    overlay = folder / "overlay.json"
    overlay.write_text(json.dumps(nx.node_link_data(scene.graph, edges="edges")))
    virtual = {"bandwidth_mbps": "overlay", "latency_s": "overlay", "train": "none", "check": False}
    tables = merge(BASE, {"overlay": str(overlay), "virtual": virtual}, scene.settings)
    plan = replace(prepared(config_from(tables, at="settings"), Path()), model=MODEL)
    physics = physics_of(plan, plan.overlay)
    physics = replace(physics, iteration_s=scene.iteration_s, outages=scene.outages)
    _block(physics.links, scene)
    directory = begin(plan, folder / "run", plan.overlay, clock="virtual")
    run = VirtualRun(plan, plan.overlay, physics, directory, "diagnosis", replay="")
    with open_log(plan.config, directory, run.name, lambda: run.world.timeline.now) as run.records:
        run.records.write(first_record(plan, "virtual"))
        run.schedule()
        while not run.world.is_over and run.world.step():
            assert run.world.timeline.now < END_S, "the run does not end"
    return directory


def is_named(cause: str, culprits: set[str], finding: Finding) -> bool:
    """Returns whether a finding has the right kind, and blames the culprits and nothing else."""
    blames_links = bool(finding.links) and all(culprits <= {*link} for link in finding.links)
    return finding.kind == CAUSES[cause] and (blames_links or {*finding.nodes} == culprits)


def mistake(seed: int, cause: str, folder: Path) -> str:
    """Returns what the diagnosis of one run gets wrong, if anything. `cause` may be `healthy`."""
    scene = healthy(seed)
    culprits = cause in CAUSES and plant(scene, cause, np.random.default_rng([seed, 1]))
    findings = summarise(play(scene, folder)).diagnosis.findings
    if not culprits:
        return findings[0].what if findings else ""
    if findings and is_named(cause, culprits, findings[0]):
        return ""
    return f"planted at {sorted(culprits)}, but found {[one.what for one in findings]}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--count", type=int, default=200)
    options, runs, wrong = parser.parse_args(), Counter(), Counter()
    for seed in range(options.seed, options.seed + options.count):
        for cause in ("healthy", [*CAUSES][seed % len(CAUSES)]):
            runs[cause] += 1
            with tempfile.TemporaryDirectory() as folder:
                if text := mistake(seed, cause, Path(folder)):
                    wrong[cause] += 1
                    print(f"seed {seed}, {cause}: {text}", flush=True)
    for cause, count in runs.items():
        print(f"{count - wrong[cause]:4} of {count:4} right: {cause}")
    alarms = wrong.pop("healthy", 0)
    return int(alarms > 0.02 * options.count or wrong.total() > 0.05 * options.count)


if __name__ == "__main__":
    raise SystemExit(main())
