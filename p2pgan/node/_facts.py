"""Begins the facts about a run of daemons or in virtual time, to which its records are added."""

from collections.abc import Mapping, Sequence

from p2pgan.config.toml import to_tables
from p2pgan.node.partial_views import has_partial_views
from p2pgan.record._outcome import Facts
from p2pgan.run.plan import RunPlan


def new_facts(plan: RunPlan, neighbors: Mapping[str, Sequence[str]]) -> Facts:
    """Returns the facts of a run before its first record, given the nodes' neighbors."""
    # A worker's coordinator judges its part in the run.
    awaited = {node: peers for node, peers in neighbors.items() if plan.system.is_owner(node)}
    facts = Facts(to_tables(plan.config), plan.honest, awaited)
    facts.has_partial_views = has_partial_views(plan)
    return facts
