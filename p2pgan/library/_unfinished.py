"""Warns those who use a stored generator of how its run has ended, and of what it lacks."""

from typing import Final

from p2pgan.data.types import Say
from p2pgan.inspect._named import site_names
from p2pgan.mixing.algorithms import algorithm
from p2pgan.record._problems import warnings_of
from p2pgan.record._withdrawn import withdrawn
from p2pgan.run._slots import size_table_of
from p2pgan.run.results._finished import stored_outcome
from p2pgan.run.results._gaps import gaps_of
from p2pgan.run.results.saved import Run
from p2pgan.stored.results import overlay_tells_slots
from p2pgan.text.escaping import printable
from p2pgan.types import COORDINATOR
from p2pgan.user_code import is_own

_OF_THE_WEIGHTS: Final = (
    "young",
    "lacks_site",
    "lagging",
    "outdated_site",
    "disagrees",
    "unknown_classes",
)
"""The problems that are read from the networks anew, since a checkpoint may be an earlier one."""


def warn_if_unfinished(run: Run, nodes: list[str], say: Say) -> None:
    """Warns if the run has not succeeded, and of what the generators of `nodes` lack."""
    problems, outcome = [], stored_outcome(run.directory, nodes[0])
    if outcome and outcome.state in ("failed", "incomplete"):
        say(f"warning: the outcome of this generator's run is `{outcome.state}`")
        problems += [one for one in outcome.problems if one.code not in _OF_THE_WEIGHTS]
    if run.config.model and not is_own(run.config.model) and run.model.sites:
        slots = _slots(run)
        for generator_P in (run.checkpoint(node).generator for node in nodes):
            problems += gaps_of(run.config, run.model, generator_P, slots, run.class_names)
    for line in warnings_of(problems):
        say(f"warning: {printable(line)}")


def _slots(run: Run) -> dict[str, int]:
    """Returns the slot of each site that every generator of the run should make, by its name.

    The user's own algorithm may share anything.
    """
    is_known = overlay_tells_slots(run.directory.path) and not is_own(run.config.algorithm)
    if not is_known or run.kept == "personal":
        return {}
    chosen = algorithm(run.config.algorithm)
    gone = {COORDINATOR, *withdrawn(run.directory)}
    nodes = [node for node in run.overlay.nodes if node not in gone]
    table, names = size_table_of(run.config, run.model, run.overlay), site_names(run.directory)
    if not ("G" in chosen.mixed or chosen.is_split):
        return {}
    return {names.get(node, node): table.slot(node) for node in nodes}
