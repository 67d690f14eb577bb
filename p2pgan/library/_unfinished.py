"""Warns of a generator that is unfinished."""

from p2pgan.gan.sites._parts import shortness
from p2pgan.mixing.algorithms import algorithm
from p2pgan.record._withdrawn import withdrawn
from p2pgan.run.images import Say
from p2pgan.run.results.saved import Run


def warn_if_unfinished(run: Run, node: str, say: Say) -> None:
    """Warns if a node's generator lacks the part of a site, or has trained too briefly."""
    if run.model.kind.has_parts:
        is_shared = algorithm(run.config.algorithm).groups and run.kept != "personal"
        sites = len(run.overlay.nodes - withdrawn(run.directory).keys()) if is_shared else 1
        if short := shortness(run.model, run.checkpoint(node).generator, sites):
            say(f"warning: {short}")
