"""Does once, in the fork server, what every forked command would otherwise do at its start."""

from contextlib import suppress
from importlib import import_module

from tests.sites import digits

MODULES = (
    "p2pgan.daemon.process",
    "p2pgan.sim.lockstep.run",
    "p2pgan.cli.app",
    "p2pgan.views.terminal.overview",
    "p2pgan.results.saved",
    "p2pgan.daemon.start.node_plan",
    "p2pgan.images.loading",
    "p2pgan.images.surveying",
    "p2pgan.node.tape",
    "scipy.sparse.csgraph",
    "tests.daemon.forked",
    "tests.savings",
    "torch._dynamo",
)

for name in MODULES:
    import_module(name)
with suppress(ModuleNotFoundError):  # only some versions of Typer have it
    import_module("typer._adapters")
digits()
