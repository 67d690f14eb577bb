"""The summary that a run ends with, and its warnings of collapsed generators."""

import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from typing import Any, Literal

import msgspec
import numpy as np
from torch import Tensor

from p2pgan.config.run import RunConfig, partition_of
from p2pgan.config.toml import to_tables
from p2pgan.data.partition import unheld
from p2pgan.gan.scoring.quality import MeasuredQuality
from p2pgan.guarantee import in_directory
from p2pgan.mixing.averaging import consensus_of
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.plan import Plan
from p2pgan.record import schema
from p2pgan.record.history import RunHistory
from p2pgan.record.outcome import Facts
from p2pgan.record.problems import warnings_of
from p2pgan.record.rundir import RunDirectory, skimmed
from p2pgan.record.scores import (
    OfAll,
    mean_uncertainty,
    quality_statistics,
    recognition_statistics,
    score_statistics,
    with_standing,
)
from p2pgan.record.traffic import traffic
from p2pgan.results.conclusion import LastNetworks, conclude
from p2pgan.results.coverage import site_coverage
from p2pgan.results.scoring_step import best_summary
from p2pgan.types import COORDINATOR, Net

_VERDICT = ("standing", "trend", "title", "tone", "detail", "remedy")


@dataclass(frozen=True, kw_only=True)
class Costs:
    """The seconds that a simulation spent on each activity, without start-up.

    With several processes, these are the times of rank 0, including its waits for the others.
    """

    train_s: float = 0.0
    exchange_s: float = 0.0
    """Choosing partners, moving vectors and mixing them."""
    score_s: float = 0.0
    """Scores and consensus distances."""
    log_s: float = 0.0
    """Writing records and checkpoints."""
    processor_s: float = field(default=0.0, compare=False)
    """The processor time of training and exchanging, over all threads and worker processes."""


NodeScores = Sequence[tuple[float | None, float | None]]
"""FID and MS of each node; `None` where they are not finite."""


@dataclass(frozen=True, kw_only=True)
class Standings:
    """A snapshot of all nodes' scores, and of how far their weights are apart."""

    scores: NodeScores
    consensus: Mapping[Net, float]
    """The consensus distance of each network, where it is known."""
    quality: Mapping[str, MeasuredQuality] = field(default_factory=dict)
    """The quality of each measured node; empty if not requested, or if the run was interrupted."""
    of_all: Sequence[OfAll] = ()
    """Scores against the shared reference, of the nodes that have it."""
    recognition: Mapping[str, Sequence[float | None]] = field(default_factory=dict)
    """How well each node's discriminator knows each class, if that was measured."""

    def to_dict(self, samples: int) -> dict[str, Any]:
        """Returns the entries `scores`, `consensus` and `quality` for `summary.json`.

        `samples` is the number of generated images that each score was computed on.
        """
        rows = {node: asdict(quality) for node, quality in self.quality.items()}
        return {
            "scores": score_statistics(self.scores, samples, self.of_all),
            "consensus": {"g": self.consensus.get("G"), "d": self.consensus.get("D")},
            "quality": quality_statistics(rows) if rows else None,
        }


@dataclass(frozen=True, kw_only=True)
class LastStepResult:
    """The result of the phase after training in which nodes average or agree on one model."""

    step: Literal["agree", "average"]
    rounds: int
    """The rounds that the step took; 0 if there was nothing to do."""
    agreed: int | None
    """The number of nodes that hold the same networks; `None` after averaging."""
    origin: str | None
    """The node that trained them; `None` after averaging, or if all were already equal."""
    before: Standings


@dataclass(frozen=True, kw_only=True)
class Outcome:
    """The totals and final scores of a finished run, from which `summary.json` is built."""

    rounds: int
    iterations: int
    """The iterations per node; the maximum, if they differ."""
    node_iterations: int
    """The iterations of all nodes together."""
    standing: Standings
    """The scores at the end."""
    messages: int
    bytes_total: int
    wall_s: float
    busy_s: float
    """Seconds of training and exchanging; scoring and start-up left out."""
    interrupted: bool
    last_step: LastStepResult | None = None
    """The last step, if there was one and it finished."""
    costs: Costs | None = None
    """Where the time went; only lockstep measures it."""
    epsilon: float | None = None
    """The largest ε of any node; `None` without differential privacy."""
    kinds: Mapping[str, schema.Tally] = field(default_factory=dict)
    """The traffic of all nodes, by kind of message. In MD-GAN, `messages` and `bytes_total` are
    computed from it, since batches and feedback are not networks."""
    history: RunHistory | None = None
    """The history read from the log; `None` if it has not been read yet."""
    facts: Facts | None = None
    """What decides the run's outcome; `None` if all nodes have ended alike, as in lockstep."""
    problems: Sequence[schema.Problem] = ()
    """The problems that the log does not show."""
    planned: int | None = None
    """The iterations that the run has aimed at in the end; `None`: those of its settings."""


def summary(
    directory: RunDirectory, plan: Plan, outcome: Outcome, last: LastNetworks | None = None
) -> dict[str, Any]:
    """Returns the content of a finished run's `summary.json`.

    Some entries need explaining. `outcome` is the record `run_outcome`, which the nodes' last
    checkpoints get too. `real` has the scores of real training images, the best that a generator
    can expect. `together` scores a mix of all generators' images. `hostile` lists the simulated
    attackers, which `scores` and `consensus` leave out. `unheld` lists classes that no node trains
    on, and `unheld_names` their names. `unusable` names the nodes whose generators collapsed or
    diverged. `sites` says how well each site's images are covered. `speed` splits the time by
    activity only in lockstep simulations. Only a user's task has `metrics`, which holds its own by
    name. `uncertainty` is that of the mean FID.
    """
    config, last = plan.config, last or LastNetworks(directory, plan.model)
    real, everybody = plan.score_real(), Ensemble.of(plan, last)
    samples = real.samples if plan.model.objective else config.score.samples
    after = outcome.standing.to_dict(samples)
    speed = outcome.node_iterations / outcome.busy_s if outcome.busy_s else 0.0
    facts = outcome.facts or _facts_of_all(plan, directory, outcome)
    facts.is_interrupted = outcome.interrupted
    facts.problems += outcome.problems
    ending = conclude(plan, directory, facts, last)
    unfit = (one for one in ending.problems if one.code in ("diverged", "collapsed"))
    failures = {node: one.code for one in unfit for node in one.nodes}
    best = best_summary(plan, directory)
    history = outcome.history or (
        RunHistory.of(directory) if directory.event_files() else RunHistory()
    )
    verdict = history.verdict(real_fid=real.fid if real.samples else None)
    metrics, unsure = history.task_metrics(), mean_uncertainty(history.counted().values())
    return {
        "run": directory.path.name,
        "algorithm": config.algorithm,
        "dataset": config.dataset,
        "data_note": plan.dataset.note if isinstance(plan, LoadedPlan) else "",
        "partition": partition_of(config.dataset, config.partition),
        "overlay": plan.overlay.name,
        "model": config.model,
        "scorer": plan.scorer_name,
        "nodes": len(plan.nodes),
        "iterations": outcome.iterations,
        "rounds": outcome.rounds,
        "exchange_every": config.exchange_every,
        "seed": config.seed,
        "interrupted": outcome.interrupted,
        "verdict": {key: getattr(verdict, key) for key in _VERDICT},
        "outcome": msgspec.to_builtins(ending),
        "warnings": warnings_of(ending.problems),
        "unusable": failures,
        "unheld": [*_unheld(plan)],
        "unheld_names": [*_unheld(plan).values()],
        "hostile": [node for node in plan.nodes if node in plan.attackers],
        "scores": after["scores"],
        **({"uncertainty": msgspec.structs.asdict(unsure)} if unsure else {}),
        **({"metrics": metrics} if metrics else {}),
        "best": with_standing(best, history.counted(), all_sites=config.score.all_sites),
        "sites": _sites(plan, last, best, failures),
        "real": {"fid": real.fid, "ms": real.ms, "samples": real.samples},
        "together": everybody.scores(unsure.draws if unsure else 1) if everybody else None,
        "quality": quality_summary(plan, outcome.standing.quality, everybody),
        "privacy": _privacy(plan.config, outcome),
        "guarantee": msgspec.to_builtins(in_directory(directory)),
        "recognition": recognition_statistics(outcome.standing.recognition),
        "consensus": after["consensus"],
        "final": _final(outcome.last_step, after, samples),
        "traffic": _traffic(plan, outcome),
        "speed": {
            "wall_s": outcome.wall_s,
            "node_iterations_per_s": speed,
            **(asdict(outcome.costs) if outcome.costs else {}),
        },
    }


def _facts_of_all(plan: Plan, directory: RunDirectory, totals: Outcome) -> Facts:
    """Returns the facts of nodes that have ended alike, with what their guards have logged."""
    planned = totals.planned or plan.config.iterations
    facts = Facts(to_tables(plan.config) | {"iterations": planned}, plan.honest)
    reason = "interrupted" if totals.interrupted else "finished"
    stop = schema.NodeStopped(reason=reason, iterations=totals.iterations, rounds=totals.rounds)
    for node in plan.system.owners(plan.honest) if plan.algorithm.is_split else plan.honest:
        facts.tell(node, stop)
    is_judged = False
    for record in skimmed(directory) if plan.is_watchful and directory.event_files() else ():
        if isinstance(body := record.body, schema.PeerOutOfLine):
            is_judged = True
            # In lockstep, the workers hold the coordinator's model and stand for it.
            facts.tell(plan.honest[0] if record.node == COORDINATOR else record.node, body)
        elif isinstance(body, schema.Averaged) and (is_judged or body.left_out):
            facts.tell(record.node, body)
    return facts


def _sites(
    plan: Plan, last: LastNetworks, best: Mapping[str, Any] | None, failed: Collection[str]
) -> list[dict[str, Any]] | None:
    """Returns how well the best node's latest generator covers each site's test images.

    Returns `None` if this process lacks some sites' images, or that node is among the `failed`.
    """
    if not isinstance(plan, LoadedPlan) or not plan.scoring.has_all_sites or best is None:
        return None
    if (node := best["node"]) in failed or not last.among([node]):
        return None
    return site_coverage(plan, last[node].generator)


def _unheld(plan: Plan) -> dict[int, str]:
    """Returns the names, by label, of the classes of the data that are in no node's shard."""
    if not isinstance(plan, LoadedPlan):
        return {}
    data, names = plan.dataset, dict(enumerate(plan.own_classes or plan.class_names))
    labels = unheld(plan.shards.values(), data.labels, data.classes)
    return {label: names.get(label, str(label)) for label in labels if label in data.labels}


@dataclass(frozen=True)
class Ensemble:
    """Treats all nodes' generators as one, by taking an equal share of the images from each.

    If every node knows only a part of the data, this mix may be far better than any one generator.
    An algorithm that communicates should beat the ensemble of nodes that trained in isolation.
    """

    plan: LoadedPlan
    saved: Mapping[str, Tensor]
    """The generators, by node."""

    @classmethod
    def of(cls, plan: Plan, last: LastNetworks) -> Ensemble | None:
        """Returns the ensemble of a run's saved generators, or `None` if there are not several.

        Simulated attackers and a coordinator's workers are left out.
        """
        nodes = last.among(plan.system.peers(plan.honest))
        if not isinstance(plan, LoadedPlan) or len(nodes) < 2 or plan.model.objective is not None:
            return None
        return cls(plan, {node: last[node].generator for node in nodes})

    def scores(self, draws: int) -> dict[str, float]:
        """Scores the ensemble on `score.samples` images."""
        scores = self.plan.scoring._pool_scores(self.saved, draws)
        return {"fid": scores.fid, "ms": scores.ms, "samples": scores.samples}

    def quality(self) -> dict[str, Any]:
        """Measures the ensemble's quality on `score.final_samples` images."""
        return asdict(self.plan.scoring._pool_quality(self.saved))


def _privacy(config: RunConfig, outcome: Outcome) -> dict[str, float] | None:
    if outcome.epsilon is None:
        return None
    privacy = config.privacy
    return {
        "epsilon": outcome.epsilon,
        "delta": privacy.delta,
        "noise": privacy.noise,
        "clip": privacy.clip,
    }


def _traffic(plan: Plan, outcome: Outcome) -> dict[str, Any]:
    sent = plan.system.traffic((outcome.messages, outcome.bytes_total), outcome.kinds)
    return traffic(*sent, len(plan.nodes), outcome.kinds)


def consensus_record(
    nodes: Sequence[str],
    distances: Mapping[Net, np.ndarray],
    round_: int,
    iterations: int | None = None,
) -> schema.Consensus:
    """Returns the log record of how far the nodes' weights are from their mean.

    Args:
        nodes: the nodes that are included.
        distances: for each shared network, every node's distance from the mean, `(N,)`.
        round_: rounds finished.
        iterations: the iterations per node, if they are equal.
    """
    consensus = {net: consensus_of(distances_N) for net, distances_N in distances.items()}
    each = zip(nodes, distances["G"].tolist() if "G" in distances else (), strict=False)
    # The log cannot hold the non-finite distance of a diverged node.
    finite = {node: distance for node, distance in each if math.isfinite(distance)}
    return schema.Consensus(
        round=round_,
        iterations=iterations,
        g=consensus.get("G"),
        d=consensus.get("D"),
        distances=finite or None,
    )


def quality_summary(
    plan: Plan, measured: Mapping[str, MeasuredQuality], everybody: Ensemble | None = None
) -> dict[str, Any] | None:
    """Returns statistics of each quality metric over the nodes in `measured`; `None` if empty.

    The entry `real` has the same metrics for real images. If `everybody` is given, `together` has
    them for a mix of all generators' images.
    """
    if not measured:
        return None
    assert isinstance(plan, LoadedPlan), "quality of what is no network"
    rows = {node: asdict(quality) for node, quality in measured.items()}
    metrics = {**quality_statistics(rows), "real": asdict(plan.scoring.quality_real())}
    return {**metrics, "together": everybody.quality()} if everybody else metrics


def _final(
    step: LastStepResult | None, after: dict[str, Any], samples: int
) -> dict[str, Any] | None:
    if step is None:
        return None
    return {
        "step": step.step,
        "rounds": step.rounds,
        "agreed": step.agreed,
        "origin": step.origin,
        "before": step.before.to_dict(samples),
        "after": after,
    }
