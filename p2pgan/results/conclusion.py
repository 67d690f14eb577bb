"""Ends a run: examines its saved generators, has it assessed, and stores the outcome with them."""

from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import replace
from typing import Final

import msgspec
from torch import Tensor

from p2pgan.errors import CheckpointError
from p2pgan.gan.checkpoint import load, save
from p2pgan.plan.fingerprint import fingerprint_of
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.merging import has_exact_mean
from p2pgan.plan.plan import Plan
from p2pgan.record.outcome import Facts, assess
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import Problem, RunOutcome
from p2pgan.results.collapse import failure, ruined
from p2pgan.results.gaps import gaps_of
from p2pgan.results.mask_check import unlike_masks
from p2pgan.results.nearing import examined, inherited_nearing, may_near, nearing

_CUT = (
    "the nodes hold different generators, because `virtual.duration_s` has cut off the last step",
    "raise that duration, or use `--final none`",
)


def holders(plan: Plan, directory: RunDirectory, nodes: Collection[str] | None) -> list[str]:
    """Returns the honest ones of `nodes`, or of all nodes, that have saved a result of the run."""
    hubs = [hub for hub in plan.system.hubs if directory.checkpoint(hub).is_file()]
    owners = (node for node in hubs or plan.generators if nodes is None or node in nodes)
    return [n for n in owners if n not in plan.attackers and directory.checkpoint(n).is_file()]


def conclude(
    plan: Plan, directory: RunDirectory, facts: Facts, nodes: Collection[str] | None = None
) -> RunOutcome:
    """Adds what the checkpoints of `nodes` show to the facts, and returns the run's outcome.

    Raises:
        CheckpointError: if a checkpoint cannot be read.
    """
    saved, ended = holders(plan, directory, nodes), {*facts.finished}
    iterations = max((one.iterations for one in facts.nodes.values()), default=0)
    for node in saved:
        vector_P = load(directory.checkpoint(node), plan.model).generator
        facts.fingerprints[node] = fingerprint_of(vector_P)
        facts.problems += unusable(plan, vector_P, node, iterations)
        if isinstance(plan, LoadedPlan) and vector_P.isfinite().all():
            is_result = node in ended or node not in facts.nodes
            facts.problems += _gaps(plan, vector_P, node) if is_result else ()
    if isinstance(plan, LoadedPlan) and not facts.is_interrupted and may_near(plan, iterations):
        results = [node for node in saved if node in ended or node not in facts.nodes]
        if some := examined(plan, {node: facts.fingerprints[node] for node in results}):
            vectors = {n: load(directory.checkpoint(some[n]), plan.model).generator for n in some}
            facts.problems += nearing(plan, vectors) or inherited_nearing(plan)
    if isinstance(plan, LoadedPlan) and not facts.is_interrupted:
        facts.problems += ruined(plan, directory, saved)
    if plan.config.final != "none" and not facts.is_interrupted:
        apart = nodes_apart(plan, directory, [node for node in saved if node in ended])
        text, remedy = _CUT if facts.is_cut else ("", "")
        facts.problems += [
            Problem(code="apart", nodes=[node], text=text, remedy=remedy) for node in apart
        ]
    outcome = assess(facts)
    fields = msgspec.to_builtins(outcome)
    for path in map(directory.checkpoint, saved if isinstance(plan, LoadedPlan) else ()):
        with suppress(CheckpointError):  # on a full disk, the networks stay as they are
            save(path, replace(load(path, plan.model), outcome=fields), plan.model)
    return outcome


def unusable(plan: Plan, vector_P: Tensor, node: str, iterations: int) -> list[Problem]:
    """Returns a problem if a node's generator has diverged or collapsed."""
    if not isinstance(plan, LoadedPlan):
        return []
    is_task = plan.model.step == "own"
    if plan.model.objective is None:
        code: str = failure(plan, vector_P, node, iterations)
        remedy = plan.system.collapse_hint
    else:
        code, remedy = (
            "" if vector_P.isfinite().all() else "diverged",
            "lower `train.learning_rate`",
        )
    remedy = "lower the task's learning rate" if is_task else remedy
    return [Problem(code=code, nodes=[node], remedy=remedy)] if code else []


def _gaps(plan: LoadedPlan, vector_P: Tensor, node: str) -> Iterator[Problem]:
    """Yields what a shared generator has not learned, if it tells sites apart."""
    table, is_shared = plan.size_table, "G" in plan.algorithm.mixed or plan.algorithm.is_split
    if table is None:
        return
    slots = {site: table.slot(site) for site in plan.honest if is_shared}
    classes = plan.class_names if plan.config.train.conditional and is_shared else ()
    yield from gaps_of(plan.config, plan.model, vector_P, slots, classes)
    yield from unlike_masks(plan, vector_P, table, [node] if node in plan.shards else plan.honest)


# --------------------------------------------------------------------------------------------------
# Measures whether the last step has given all nodes the same generator.

_EXACT: Final = 1e-6
_NEAR, _NEAR_IF_ROUNDED = 0.005, 0.03
"""The relative distances within which rounds of averaging have made two generators the same."""


def nodes_apart(plan: Plan, directory: RunDirectory, nodes: Collection[str]) -> list[str]:
    """Returns those of `nodes` whose saved generator differs from that of most of them.

    The result is empty for a run that need not end with one generator.
    """
    config = plan.config
    is_exact = has_exact_mean(plan) and config.final == "average"
    is_contested = bool(plan.attackers) or not config.robust.is_trusting
    if config.allow_disconnected or (is_contested and not is_exact):
        return []
    near = _NEAR if plan.codecs["G"].is_exact else _NEAR_IF_ROUNDED
    tolerance = _EXACT if is_exact else near
    trained = plan.model.generator.parameters

    def weights(node: str) -> Tensor:
        return load(directory.checkpoint(node), plan.model).generator[:trained]

    def are_same(one_P: Tensor, other_P: Tensor) -> bool:
        return not (one_P - other_P).norm() > tolerance * one_P.norm()

    # Boyer and Moore's vote finds a majority, and holds only two generators in memory.
    saved = [node for node in nodes if directory.checkpoint(node).is_file()]
    common_P, lead = Tensor(), 0
    for weights_P in map(weights, saved):
        common_P = common_P if lead else weights_P
        lead += 1 if are_same(common_P, weights_P) else -1
    if lead == len(saved):
        return []
    return [node for node in saved if not are_same(common_P, weights(node))]
