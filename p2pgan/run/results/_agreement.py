"""Measures whether the last step has given all nodes the same generator."""

from collections.abc import Collection
from typing import Final

from torch import Tensor

from p2pgan.gan.checkpoint import load
from p2pgan.record.rundir import RunDirectory
from p2pgan.run._merging import has_exact_mean
from p2pgan.run.plan import RunPlan

_EXACT: Final = 1e-6
_NEAR, _NEAR_IF_ROUNDED = 0.005, 0.03
"""The relative distances within which rounds of averaging have made two generators the same."""


def nodes_apart(plan: RunPlan, directory: RunDirectory, nodes: Collection[str]) -> list[str]:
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
