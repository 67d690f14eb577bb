"""Summarizes a daemon run or a virtual-time run, using only its logs and checkpoints."""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from typing import Any, NamedTuple

import torch

from p2pgan.config.toml import to_tables
from p2pgan.gan.privacy import epsilon
from p2pgan.gan.scoring.quality import MeasuredQuality
from p2pgan.guarantee import read_ledger
from p2pgan.mixing.averaging import consensus_distance
from p2pgan.node.ledger import ledger_beside
from p2pgan.node.machine_inputs import has_partial_views, neighbors_of
from p2pgan.node.md_gan import Parties
from p2pgan.node.roles import whole_overlay
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.plan import Plan
from p2pgan.record.outcome import Facts
from p2pgan.record.rundir import RunDirectory, records_of
from p2pgan.record.schema import Agreed, Problem, Scores, VectorSent
from p2pgan.results.conclusion import LastNetworks
from p2pgan.results.summary import LastStepResult, Outcome, Standings, summary
from p2pgan.types import COORDINATOR, Net
from p2pgan.views.summary import RunState, gate_warnings


class Simulated(NamedTuple):
    """What a simulator knows better than the logs."""

    busy_s: float | None = None
    """Seconds spent on training and exchanging; `None` takes them from the logs."""
    counted: Collection[str] | None = None
    """The nodes included in the consensus distance; `None` means all honest nodes."""


def sum_up(
    plan: Plan,
    directory: RunDirectory,
    *,
    wall_s: float,
    interrupted: bool,
    simulated: Simulated | None = None,
    failed: Mapping[str, str] | None = None,
) -> dict[str, Any]:
    """Summarizes a finished run from its logs and checkpoints, as the content of `summary.json`.

    Unlike a lockstep simulation's summary, it also has `node_iterations`, by node;
    `least_iterations`, those of the slowest node; `unaccounted`, the number of sent payloads whose
    fate no log or crash explains; and `minutes` if they have limited the run.

    Args:
        wall_s: the run's duration in seconds, including startup.
        failed: the cause for which each process has ended abnormally.
    Raises:
        RecordError, CheckpointError: if a log or a checkpoint cannot be read.
    """
    overlay = whole_overlay(plan)
    facts = new_facts(plan, {node: neighbors_of(plan, overlay, node) for node in overlay.nodes})
    state = RunState.read(directory, facts=facts)
    logged = state.summary()
    last = LastNetworks(directory, plan.model)
    busy_s, counted = simulated or Simulated()
    if isinstance(plan, LoadedPlan):
        plan.read_local_states({node: directory.checkpoint(node) for node in plan.nodes})
    if plan.attackers:
        honest = {*plan.honest, COORDINATOR}
        counted = honest if counted is None else honest.intersection(counted)
    standing = [node for node in logged.nodes if counted is None or node.node in counted]
    # Nodes work in parallel, so the slowest one's time is that of all.
    logged_s = max((node.busy_s for node in logged.nodes), default=0.0)
    outcome = Outcome(
        rounds=logged.rounds,
        iterations=logged.iterations,
        # A coordinator reports its workers' iterations, which must not be counted twice.
        node_iterations=sum(node.iterations for node in logged.nodes if node.node != COORDINATOR),
        standing=Standings(
            scores=[(node.fid, node.ms) for node in logged.counted],
            of_all=[node.of_all for node in logged.counted if node.of_all is not None],
            consensus=consensus(plan, last, counted),
            quality={} if interrupted else quality(plan, last),
            recognition={
                node: known
                for node, known in logged.recognition.items()
                if counted is None or node in counted
            },
        ),
        last_step=last_step(plan, directory, logged.rounds, {one.node for one in logged.counted}),
        messages=logged.sent,
        bytes_total=logged.bytes_sent,
        wall_s=wall_s,
        busy_s=logged_s if busy_s is None else busy_s,
        interrupted=interrupted,
        epsilon=epsilon_of(plan, directory),
        kinds=state.kinds(),
        history=state.history,
        facts=facts,
        problems=[
            Problem(code="process_failed", nodes=[node], text=f"`{node}` failed: {cause}")
            for node, cause in (failed or {}).items()
        ],
    )
    base = summary(directory, plan, outcome, last)
    if outcome.last_step is not None and not interrupted:
        apart = (one["nodes"] for one in base["outcome"]["problems"] if one["code"] == "apart")
        base["final"]["apart"] = [node for nodes in apart for node in nodes]
    return {
        **base,
        "warnings": [*base["warnings"], *gate_warnings(logged.too_large)],
        **({"minutes": plan.config.minutes} if plan.config.minutes else {}),
        "node_iterations": {
            node.node: node.iterations for node in logged.nodes if node.node != COORDINATOR
        },
        "least_iterations": min(
            (node.iterations for node in standing or logged.nodes if node.node != COORDINATOR),
            default=0,
        ),
        "unaccounted": len(logged.unaccounted),
    }


def new_facts(plan: Plan, neighbors: Mapping[str, Sequence[str]]) -> Facts:
    """Returns the facts of a run before its first record, given the nodes' neighbors."""
    # A worker's coordinator judges its part in the run.
    awaited = {node: peers for node, peers in neighbors.items() if plan.system.is_owner(node)}
    facts = Facts(to_tables(plan.config), plan.honest, awaited)
    facts.has_partial_views = has_partial_views(plan)
    return facts


def epsilon_of(plan: Plan, directory: RunDirectory) -> float | None:
    """Returns the largest ε in the nodes' privacy ledgers, or `None` if there are none."""
    ledgers = [read_ledger(ledger_beside(directory.checkpoint(node))) for node in plan.nodes]
    delta = plan.config.privacy.delta
    return max((epsilon(spent, delta) for spent in ledgers if spent), default=None)


def last_step(
    plan: Plan, directory: RunDirectory, rounds: int, counted: Collection[str]
) -> LastStepResult | None:
    """Returns the outcome of the final step (`--final`), or `None` if no node completed it.

    `rounds` is the number of training rounds that came before that step. `counted` are the nodes in
    the run's score; the score before the step is of the same nodes, so that the two compare.
    """
    step = plan.config.final
    if step == "none":  # skip the pass over the logs
        return None
    scores: dict[str, tuple[float | None, float | None]] = {}
    origins: list[str] = []
    is_taken, last_round = False, rounds
    for record in records_of(directory):
        match record.body:
            case Scores() if record.body.after is not None:
                is_taken = True
            case Scores() if record.node in counted:
                scores[record.node] = (record.body.fid, record.body.ms)
            case Agreed():
                origins.append(record.body.origin)
            case VectorSent():
                last_round = max(last_round, record.body.round)
    if not is_taken:
        return None
    votes, order = Counter(origins), plan.nodes.index
    origin = min(votes, key=lambda o: (-votes[o], order(o)), default=None)  # as in lockstep
    agreed = votes[origin] if origin is not None else None
    before = Standings(
        scores=[scores[node] for node in plan.honest if node in scores], consensus={}
    )
    return LastStepResult(
        step=step, rounds=last_round - rounds, agreed=agreed, origin=origin, before=before
    )


def consensus(
    plan: Plan, last: LastNetworks, counted: Collection[str] | None = None
) -> dict[Net, float]:
    """Returns how far the nodes' saved weights are from each other, for each network.

    `counted` selects the nodes to compare; `None` means all. The result is empty if a checkpoint is
    missing, and for FL-GAN, which has a single model. For MD-GAN it covers only the discriminators,
    and only if they share an architecture.
    """
    nets = plan.system.consensus_nets
    if not nets:
        return {}
    nodes = [node for node in plan.nodes if counted is None or node in counted]
    if "G" not in nets:
        assert isinstance(plan, LoadedPlan), "discriminators without data"
        parties = Parties(plan)
        last, nodes = LastNetworks(last.directory, parties.model(0)), last.among(nodes)
        if len(parties.kinds) > 1 or len(nodes) < parties.discriminators:
            return {}
    if not nodes or last.among(nodes) != nodes:
        return {}
    saved = [last[node].vectors for node in nodes]
    return {net: consensus_distance(torch.stack([v[net] for v in saved])) for net in nets}


def quality(plan: Plan, last: LastNetworks) -> dict[str, MeasuredQuality]:
    """Measures the final image quality of the nodes' saved generators, and returns it by node.

    Only the nodes selected for this measurement are included, if they have a checkpoint. The result
    is empty if `score.final_samples` is 0.
    """
    if not plan.config.score.final_samples:
        return {}
    assert isinstance(plan, LoadedPlan), "quality needs real networks and data"
    measured = plan.system.owners(plan.scoring.measured_nodes)
    return {node: plan.scoring.quality(last[node].generator, node) for node in last.among(measured)}
