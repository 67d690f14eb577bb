"""Warns of what a stored generator has not learned."""

from p2pgan.inspect._named import site_names
from p2pgan.mixing.algorithms import algorithm
from p2pgan.record._withdrawn import withdrawn
from p2pgan.run._slots import size_table_of
from p2pgan.run.images import Say
from p2pgan.run.results._gaps import gaps_of
from p2pgan.run.results.saved import Run
from p2pgan.types import COORDINATOR
from p2pgan.user_code import is_own


def warn_if_unfinished(run: Run, nodes: list[str], say: Say) -> None:
    """Warns if the generators of `nodes` are too young, or lack a site or a class."""
    if not run.config.model or is_own(run.config.model) or not run.model.sites:
        return
    slots = _slots(run)
    found = (
        gaps_of(run.config, run.model, run.checkpoint(node).generator, slots, run.class_names)
        for node in nodes
    )
    for line in dict.fromkeys(line for gaps in found for line in gaps.warnings):
        say(line)


def _slots(run: Run) -> dict[str, int]:
    """Returns the slot of each site that every generator of the run should make, by its name.

    A study reports on its members itself, and the user's own algorithm may share anything.
    """
    if run.study is not None or run.kept == "personal" or is_own(run.config.algorithm):
        return {}
    chosen = algorithm(run.config.algorithm)
    gone = {COORDINATOR, *withdrawn(run.directory)}
    nodes = [node for node in run.overlay.nodes if node not in gone]
    table, names = size_table_of(run.config, run.model, run.overlay), site_names(run.directory)
    if not ("G" in chosen.mixed or chosen.is_split):
        return {}
    return {names.get(node, node): table.slot(node) for node in nodes}
