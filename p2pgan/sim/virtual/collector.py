"""Keeps Python's garbage collector from scanning thousands of nodes again and again."""

import gc
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from p2pgan.run.plan import RunPlan
from p2pgan.sim.virtual.standin import StandIn

OBJECTS_PER_NODE: Final = 1_000
"""New objects per node between two collections. A node is made of a few hundred, so garbage stays
in proportion to the run."""

THRESHOLD_MAX: Final = 2**31 - 1
"""The collector counts in a C int."""


@contextmanager
def rare_collections(plan: RunPlan) -> Iterator[None]:
    """Runs Python's garbage collector less often while simulating nodes without real networks.

    Such protocol-only runs may have thousands of nodes, which are slow to scan. Runs with real
    networks keep the usual pace, since there a few dead objects can hold much memory.
    """
    usual = gc.get_threshold()
    if isinstance(plan, StandIn) and usual[0]:  # 0: the collector is off
        rare = min(OBJECTS_PER_NODE * len(plan.nodes), THRESHOLD_MAX)
        gc.set_threshold(max(usual[0], rare), *usual[1:])
    try:
        yield
    finally:
        gc.set_threshold(*usual)
