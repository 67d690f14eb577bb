"""The summary of a run of daemons or in virtual time, from its logs and checkpoints alone."""

from collections import Counter
from collections.abc import Collection
from typing import Any

import torch

from p2pgan.gan.checkpoint import load
from p2pgan.gan.privacy import epsilon
from p2pgan.gan.scoring.quality import Quality
from p2pgan.inspect.summary import gate_warnings, read_summary
from p2pgan.mixing.averaging import consensus_distance
from p2pgan.node.saving import ledger_beside, read_ledger
from p2pgan.record.rundir import RunDirectory, records_of
from p2pgan.record.schema import Agreed, Scores, VectorSent
from p2pgan.record.traffic import measure
from p2pgan.run.experiment import Experiment
from p2pgan.run.md_gan import Parties
from p2pgan.run.plan import RunPlan
from p2pgan.run.results.summary import LastStep, Outcome, Standing, summary
from p2pgan.types import COORDINATOR, Net


def sum_up(
    design: RunPlan,
    directory: RunDirectory,
    *,
    wall_s: float,
    interrupted: bool,
    busy_s: float | None = None,
    counted: Collection[str] | None = None,
) -> dict[str, Any]:
    """The content of `summary.json`.

    It adds `least_iterations`, those of the slowest node, and `unaccounted`, the vectors with no
    logged outcome that did not die with a process.

    Args:
        wall_s: seconds that the run took, start-up and all.
        busy_s: seconds of it spent on training and exchanging; `None`: the log tells.
        counted: the nodes whose networks count in the consensus; `None`: all honest ones.
    Raises:
        RecordError, CheckpointError: for logs and networks that cannot be read.
    """
    logged, history = read_summary(directory)
    if design.attackers:
        honest = {*design.honest, COORDINATOR}
        counted = honest if counted is None else honest.intersection(counted)
    standing = [node for node in logged.nodes if counted is None or node.node in counted]
    # Nodes work in parallel, so the slowest one's time is that of all.
    logged_s = max((node.busy_s for node in logged.nodes), default=0.0)
    outcome = Outcome(
        rounds=logged.rounds,
        iterations=logged.iterations,
        # A coordinator's iterations are its workers', and do not count twice.
        node_iterations=sum(node.iterations for node in logged.nodes if node.node != COORDINATOR),
        standing=Standing(
            scores=[(node.fid, node.ms) for node in logged.counted],
            of_all=[node.of_all for node in logged.counted if node.of_all is not None],
            consensus=consensus(design, directory, counted),
            quality={} if interrupted else quality(design, directory),
            recognition={
                node: known
                for node, known in logged.recognition.items()
                if counted is None or node in counted
            },
        ),
        last_step=last_step(design, directory, logged.rounds),
        messages=logged.sent,
        bytes_total=logged.bytes_sent,
        wall_s=wall_s,
        busy_s=logged_s if busy_s is None else busy_s,
        interrupted=interrupted,
        epsilon=epsilon_of(design, directory),
        kinds=measure(directory).kinds,
        history=history,
    )
    told = summary(directory, design, outcome)
    return {
        **told,
        "warnings": [*told["warnings"], *gate_warnings(logged.too_large)],
        "least_iterations": min(
            (node.iterations for node in standing if node.node != COORDINATOR), default=0
        ),
        "unaccounted": len(logged.unaccounted),
    }


def epsilon_of(design: RunPlan, directory: RunDirectory) -> float | None:
    """The largest ε in the nodes' ledgers; `None` if there are none."""
    found = [read_ledger(ledger_beside(directory.checkpoint(node))) for node in design.nodes]
    delta = design.config.privacy.delta
    return max((epsilon(spent, delta) for spent in found if spent), default=None)


def last_step(design: RunPlan, directory: RunDirectory, rounds: int) -> LastStep | None:
    """The outcome of the last step after `rounds` of training; `None` if no node completed it."""
    step = design.config.final
    if step == "none":  # which spares a pass over the log
        return None
    scores: dict[str, tuple[float | None, float | None]] = {}
    origins: list[str] = []
    is_taken, last_round = False, rounds
    for record in records_of(directory):
        match record.body:
            case Scores() if record.body.after is None:
                scores[record.node] = (record.body.fid, record.body.ms)
            case Scores():
                is_taken = True
            case Agreed():
                origins.append(record.body.origin)
            case VectorSent():
                last_round = max(last_round, record.body.round)
    if not is_taken:
        return None
    votes, order = Counter(origins), design.nodes.index
    origin = min(votes, key=lambda o: (-votes[o], order(o)), default=None)  # as in lockstep
    agreed = votes[origin] if origin is not None else None
    before = Standing(
        scores=[scores[node] for node in design.honest if node in scores], consensus={}
    )
    return LastStep(
        step=step, rounds=last_round - rounds, agreed=agreed, origin=origin, before=before
    )


def consensus(
    design: RunPlan, directory: RunDirectory, counted: Collection[str] | None = None
) -> dict[Net, float]:
    """Consensus distance of the saved networks; empty unless every node that counts has saved.

    With a coordinator there is one generator. FL-GAN's workers have no model of their own between
    rounds; MD-GAN's discriminators differ, and have a distance if they are of one architecture.
    """
    nets = design.system.consensus_nets
    if not nets:
        return {}
    nodes = [node for node in design.nodes if counted is None or node in counted]
    model = design.model
    if "G" not in nets:
        assert isinstance(design, Experiment), "discriminators without data"
        parties = Parties(design)
        model = parties.model(0)
        nodes = [node for node in nodes if directory.checkpoint(node).is_file()]
        if len(parties.kinds) > 1 or len(nodes) < parties.discriminators:
            return {}
    paths = [directory.checkpoint(node) for node in nodes]
    if not paths or not all(path.is_file() for path in paths):
        return {}
    saved = [load(path, model).vectors for path in paths]
    return {net: consensus_distance(torch.stack([v[net] for v in saved])) for net in nets}


def quality(design: RunPlan, directory: RunDirectory) -> dict[str, Quality]:
    """Quality measures of the selected nodes that have a checkpoint."""
    if not design.config.score.final_samples:
        return {}
    assert isinstance(design, Experiment), "quality of what is no network"
    measured = design.system.owners(design.scoring.measured_nodes)
    saved = {node: directory.checkpoint(node) for node in measured}
    return {
        node: design.scoring.quality(load(path, design.model).generator, node)
        for node, path in saved.items()
        if path.is_file()
    }
