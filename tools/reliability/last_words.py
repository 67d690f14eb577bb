"""Do the last words of nodes agree with their files, after kills at any stage and full disks?

    python -m tools.reliability.last_words --count 1000

Each seed is one run of the daemons' code in virtual time, on a random overlay. Nodes are killed, or
their disks fill, at the moment at which they log a certain record. Each node's outcome is assessed
from its own log alone, as a daemon does it.
"""

from collections import Counter
from collections.abc import Callable
from typing import Final

import networkx as nx
import numpy as np

from p2pgan.plan.fingerprint import fingerprint_of
from p2pgan.protocol.instructions import Record
from p2pgan.record.outcome import Facts, assess
from p2pgan.record.schema import CheckpointSaved, Confirmed, NodeStopped, RunOutcome
from p2pgan.sim.virtual.faults import Outage
from p2pgan.sim.virtual.run import VirtualRun
from p2pgan.sim.virtual.world import MachineStep
from tools.reliability.agreement import Played, play, play_seeds

ITERATIONS: Final = 48

STAGES: Final = [
    *(("round_finished", count) for count in (1, 4, 6)),
    *(("checkpoint_saved", count) for count in (1, 2, 3, 4, 5)),
    *(("scores", count) for count in (1, 2)),
    ("averaged", 1),
    ("confirmed", 1),
]
"""A kind of record, and how many of them a node has logged."""


def drawn_graph(rng: np.random.Generator) -> nx.Graph:
    count = int(rng.integers(3, 10))
    shapes = (nx.path_graph, nx.cycle_graph, nx.complete_graph, nx.random_labeled_tree)
    shape = shapes[rng.integers(len(shapes))]
    return shape(count, seed=count) if shape is nx.random_labeled_tree else shape(count)


def meddling(faults: dict[tuple[str, str, int], tuple[str, float]]) -> Callable[[VirtualRun], None]:
    """Returns what begins each fault, of a kind and a length, at its node's stage."""

    def attach(run: VirtualRun) -> None:
        seen = Counter()

        def watch(step: MachineStep) -> None:
            for kind in (one.kind for one in step.instructions if isinstance(one, Record)):
                seen[step.node, kind] += 1
                if fault := faults.get((step.node, kind, seen[step.node, kind])):
                    span = {"from_s": step.now, "to_s": step.now + fault[1]}
                    run.world.plan(Outage(kind=fault[0], nodes=frozenset({step.node}), **span))

        run.watchers.append(watch)

    return attach


def outcome_of(played: Played, graph: nx.Graph, node: str) -> RunOutcome:
    neighbors = {node: [*map(str, graph[int(node)])]}
    facts = Facts({"iterations": ITERATIONS}, map(str, graph), neighbors)
    for _, body in played.records[node]:
        facts.tell(node, body)
    return assess(facts)


def check(seed: int) -> str:
    """Plays one seed, asserts the property, and returns a word for its outcome."""
    rng = np.random.default_rng(seed)
    graph = drawn_graph(rng)
    nodes = [*map(str, graph)]
    faults = {
        (node, *STAGES[rng.integers(len(STAGES))]): (
            str(rng.choice(["crash", "full_disk"])),
            float(rng.choice([1, 20, 400])),
        )
        for node in rng.permutation(nodes)[: rng.integers(3)].tolist()
    }
    played = play(
        graph,
        meddle=meddling(faults),
        seed=seed,
        iterations=ITERATIONS,
        daemon={"checkpoint_every": int(rng.choice([0, 3]))},
        virtual={"latency_s": 0.01, "bandwidth_mbps": 20.0},
    )
    held = {node: fingerprint_of(one.generator) for node, one in played.saved.items()}
    states = {check_node(played, graph, node, held) for node in nodes}
    if not faults:
        counts = {played.of(node, Confirmed)[-1].holders for node in nodes}
        assert counts == {len(nodes)}, f"of {len(nodes)} holders, nodes count {sorted(counts)}"
    return " and ".join(sorted(states))


def check_node(played: Played, graph: nx.Graph, node: str, held: dict[str, str]) -> str:
    """Compares what a node has said with the files, and returns a word for its outcome."""
    outcome, (vote,) = outcome_of(played, graph, node), played.of(node, Confirmed)[-1:] or [None]
    saves = played.of(node, CheckpointSaved)
    assert bool(saves) == (node in held), f"`{node}` is wrong about having a checkpoint"
    if saves:
        assert saves[-1].iterations == played.saved[node].iterations, f"`{node}` saved another"
    for holder in vote.nodes if vote and 2 * vote.holders > vote.members else ():
        assert held.get(holder) == vote.fingerprint, f"`{node}` counts `{holder}` wrongly"
    alike = [other for other in held if held[other] == held.get(node)]
    has_result = 2 * len(alike) > len(graph)
    if outcome.state == "finished":
        assert has_result or vote.is_unasked, f"`{node}` has finished without the result"
        assert outcome.iterations == ITERATIONS, f"`{node}` finished after {outcome.iterations}"
        return "finished unasked" if vote.is_unasked else "finished"
    if played.of(node, NodeStopped)[-1].reason == "failed":
        assert "cannot write" in played.failures[node], played.failures[node]
        return "unsaved"
    was_sure = any(2 * one.holders > one.members for one in played.of(node, Confirmed))
    assert not was_sure, f"`{node}` has been sure of the result, and fails"
    return "failed with the result, cut off from its votes" if has_result else "failed without it"


if __name__ == "__main__":
    raise SystemExit(play_seeds(check, __doc__))
