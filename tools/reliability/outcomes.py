"""Does status 0 mean that a node holds the group's result, whatever has failed on the way?

    python -m tools.reliability.outcomes --count 5000

Each seed is one run of the daemons' code in virtual time, with stand-ins for networks. It draws an
overlay, an algorithm with its last step, and crashes, freezes and partitions, half of them around
the end of the training. Each node's outcome is then assessed from its own records, as in a daemon.
"""

import argparse
import math
from collections import Counter
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

import networkx as nx
import numpy as np

from p2pgan.record.outcome import Facts, assess
from p2pgan.record.schema import RunOutcome
from p2pgan.sim.virtual.faults import Outage
from p2pgan.types import COORDINATOR
from tools.reliability.agreement import Played, drawn_graph, play

PUSH = {"exchange": {"draw": "auto"}}

WAYS = {
    "exact mean": [{"algorithm": "gossip"}, {"algorithm": "gossip-ind"}],
    "election": [
        {"algorithm": "gossip", "final": "agree"},
        {"algorithm": "gossip", "final": "agree", **PUSH},
        {"algorithm": "gossip-swap", "final": "agree", **PUSH},
        {"algorithm": "standalone", "final": "agree", **PUSH},
    ],
    "pushed average": [
        {"algorithm": name, **PUSH} for name in ("gossip", "gossip-ind", "push-sum", "ad-psgd")
    ],
}
"""The settings of the runs, by their last step."""

PERMUTED = {
    step: [
        {"algorithm": name, "final": final, "exchange": {"draw": "permutation"}}
        for name in ("gossip", "gossip-ind")
    ]
    for step, final in (("no last step", "none"), ("election", "agree"), ("average", "average"))
}
"""The same for the thesis's permutation."""

COORDINATED = ("fl-gan", "md-gan", "asgd")

ITERATIONS, TRAINING_S = 32, 8.0
"""The length of a run, and its time on a usual machine."""


def outcome_at(played: Played, graph: nx.Graph, node: str, dataset: str = "digits") -> RunOutcome:
    graph = nx.relabel_nodes(graph, str)
    facts = Facts({"dataset": dataset}, {*graph} - {COORDINATOR}, {node: [*graph[node]]})
    for _, body in played.records[node]:
        facts.tell(node, body)
    return assess(facts)


def drawn_outages(nodes: Sequence[str], end_s: float, rng: np.random.Generator) -> list[Outage]:
    outages: list[Outage] = []
    for node in rng.permutation(nodes)[: rng.integers(4)].tolist():
        kind = str(rng.choice(["crash", "crash", "freeze", "partition"]))
        from_s = rng.uniform(0, end_s) if rng.random() < 0.5 else end_s + rng.uniform(-0.5, 2)
        lasts_s = float(rng.choice([0.3, 3, 15, 90, *[math.inf] * (kind == "crash")]))
        side = {node, *(one for one in nodes if kind == "partition" and rng.random() < 0.3)}
        is_second = kind == "partition" and any(one.kind == kind for one in outages)
        if not is_second and len(side) < len(nodes):
            span = {"from_s": from_s, "to_s": from_s + lasts_s}
            outages.append(Outage(kind=kind, nodes=frozenset(side), **span))
    return outages


def check(seed: int, ways: Mapping[str, Sequence[Mapping[str, Any]]] = WAYS) -> str:
    """Plays one seed, asserts the properties, and returns a few words on how it has ended."""
    rng = np.random.default_rng([seed, 1])
    graph = drawn_graph(rng)
    nodes, step = [*map(str, graph)], str(rng.choice([*ways], p=[0.85, 0.1, 0.05]))
    speeds = {node: float(rng.choice([1, 1, 1, 1, 1, 1, 0.8, 0.2])) for node in nodes}
    is_timed = rng.random() < 0.5
    end_s = TRAINING_S / (1 if is_timed else min(speeds.values()))
    outages, chance = drawn_outages(nodes, end_s, rng), float(rng.choice([0, 0, 0, 0.1]))
    is_fast = all(transfer < 0.1 for *_, transfer in graph.edges(data="transfer"))
    links = {"latency_s": 0.01, "bandwidth_mbps": 20.0 if is_fast else "overlay"}
    links["check"] = ways is PERMUTED  # `agreement` checks the invariants of the others
    played = play(
        graph,
        speeds,
        outages,
        seed=seed,
        daemon={"checkpoint_every": int(rng.choice([0, 2])), "final_round_s": 2.0},
        membership={"preset": str(rng.choice(["off", "off", "lan"])) if is_fast else "off"},
        virtual=links | dict.fromkeys(["loss", "duplication", "reordering"], chance),
        **({"minutes": TRAINING_S / 60} if is_timed else {"iterations": ITERATIONS}),
        **ways[step][rng.integers(len(ways[step]))],
    )
    outcomes = {node: outcome_at(played, graph, node) for node in played.generators}
    content = [node for node, outcome in outcomes.items() if not outcome.status]
    held = {played.generators[node].tobytes() for node in content}
    if step != "no last step":
        assert len(held) <= 1, f"{step}: nodes with status 0 hold different generators"
    elif not is_timed:
        made = {played.saved[node].iterations for node in content}
        assert made <= {ITERATIONS}, f"{step}: a node with status 0 lacks iterations"
    if not outages:
        assert len(content) == len(nodes), f"{step}: a healthy run has failed"
        missing = {node for outcome in outcomes.values() for node in outcome.missing}
        assert not missing, f"{step}: a healthy run names {sorted(missing)} as missing"
        return f"{step}: all succeed without outages"
    struck = {node for outage in outages for node in outage.nodes}
    rest = graph.subgraph(node for node in graph if str(node) not in struck)
    if 2 * len(rest) > len(nodes) and nx.is_connected(rest):
        lost = {*map(str, rest)} - {*content}
        assert not lost, f"{step}: an untouched, connected majority has failed"
        return f"{step}: an untouched, connected majority succeeds"
    return f"{step}: {'some' if content else 'none'} succeed after graver outages"


def check_coordinated(seed: int) -> str:
    """Does as `check` for a run with a coordinator, which alone holds the result.

    Such a run takes no stand-ins, and so trains on the digits.
    """
    rng = np.random.default_rng([seed, 2])
    workers, name = [*map(str, range(rng.integers(2, 6)))], str(rng.choice(COORDINATED))
    speeds = {node: float(rng.choice([1, 1, 1, 0.8, 0.2])) for node in workers}
    is_timed = rng.random() < 0.5
    end_s = TRAINING_S / (1 if is_timed else min(speeds.values()))
    outages = drawn_outages([*workers, COORDINATOR], end_s, rng)
    played = play(
        nx.complete_graph(workers),
        speeds,
        outages,
        seed=seed,
        algorithm=name,
        final="none",
        score={"samples": 20, "times": 1},
        daemon={"checkpoint_every": int(rng.choice([0, 2]))},
        virtual={"train": "networks", "latency_s": 0.01, "bandwidth_mbps": 50.0, "check": False},
        **({"minutes": TRAINING_S / 60} if is_timed else {"iterations": ITERATIONS}),
        **PUSH,
    )
    star = nx.star_graph([COORDINATOR, *workers])
    outcomes = {node: outcome_at(played, star, node) for node in played.failures}
    content = {node for node, outcome in outcomes.items() if not outcome.status}
    for node in () if COORDINATOR in content else content:
        codes = {problem.code for problem in outcomes[node].problems}
        assert "unconfirmed" in codes, f"{name}: a worker is sure of a result that does not exist"
    if content and COORDINATOR not in content:
        return "only workers succeed, and warn that they cannot know the result"
    if not outages:
        assert content == {*star}, f"{name}: a healthy run has failed"
        return "all succeed without outages"
    rest = {*star} - {node for outage in outages for node in outage.nodes}
    if COORDINATOR in rest and 2 * (len(rest) - 1) > len(workers):
        assert rest <= content, f"{name}: an untouched majority has failed"
        return "an untouched majority succeeds"
    return f"{'some' if content else 'none'} succeed after graver outages"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--count", type=int, default=100)
    parser.add_argument("--coordinated", action="store_true", help="runs with a coordinator")
    parser.add_argument("--permutation", action="store_true", help="runs of the thesis's gossip")
    options, endings = parser.parse_args(), Counter()
    of_peers = partial(check, ways=PERMUTED if options.permutation else WAYS)
    for seed in range(options.seed, options.seed + options.count):
        try:
            endings[(check_coordinated if options.coordinated else of_peers)(seed)] += 1
        except Exception as error:  # noqa: BLE001 (one failure must not hide the other seeds)
            endings["failed"] += 1
            print(f"seed {seed}: {type(error).__name__}: {error}", flush=True)
    for ending, count in sorted(endings.items()):
        print(f"{count:6} {ending}")
    return int("failed" in endings)


if __name__ == "__main__":
    raise SystemExit(main())
