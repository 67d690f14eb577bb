"""Does once, in the fork server, what every forked command would otherwise do at its start."""

from contextlib import suppress
from importlib import import_module

from p2pgan import optional
from tests.sites import digits

MODULES = (
    *optional.MODULES.values(),
    "p2pgan.cli.app",
    "p2pgan.inspect.terminal.result",
    "p2pgan.run.results.saved",
    "p2pgan.library.node_plan",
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
