"""Starts a group of daemons, of which some are struck by a signal after a given round."""

from typer.testing import CliRunner

from p2pgan.cli.app import app
from tests.daemon.forked import Forked, barrier_of
from tests.ports import free_ports

FL_GAN = {"algorithm": "fl-gan", "coordinator.wait_s": 8, "coordinator.lost_after_s": 4}

STRUCK = """
import os, runpy, sys
from p2pgan.daemon.log import Log
write = Log.__call__
def strike(log, record):
    write(log, record)
    if record.kind == "round_finished" and record.body.round == {round}:
        log.settle()
        os.kill(os.getpid(), {signal})
Log.__call__ = strike
runpy.run_module("p2pgan", run_name="__main__")
"""


def options(settings):
    return [word for key, value in settings.items() for word in ("--set", f"{key}={value}")]


def command(*words):
    result = CliRunner().invoke(app, [*map(str, words)], catch_exceptions=False)
    return result.exit_code, result.output


class Group:
    """Daemons on loopback that share a run directory."""

    def __init__(self, stack, folder, nodes, settings, sites=None):
        self._stack, self.run, self._sites = stack, folder / "run", sites
        self._has_hub = settings.get("algorithm") == "fl-gan"
        ports = free_ports(nodes + self._has_hub)
        hosts, overlay = ",".join(f"127.0.0.1:{port}" for port in ports), folder / "overlay.json"
        hub = ["--hub"] * self._has_hub
        command("overlay", "new", "complete", *hub, "--hosts", hosts, "--out", overlay)
        waits = {"daemon.wait_s": 120, "daemon.final_wait_s": 3}
        self.overlay, self.settings = overlay, waits | settings
        self._words = ["--overlay", overlay, "--run", "main", *options(self.settings)]

    def start(self, node, *more, struck=None, out=None, barrier=None):
        words = ["node", "start", "--id", node, "--out", out or self.run, *self._words, *more]
        if self._sites:
            is_hub = node == "coordinator"
            words += ["--dataset", "own"] if is_hub else ["--data", self._sites / node]
        program = ("-c", STRUCK.format(**struck)) if struck else ("-m", "p2pgan")
        return self._stack.enter_context(Forked(*program, *words, barrier=barrier))

    def start_all(self, nodes, *more, blows=None):
        """Their waits begin together, so a short one never misses a node that is slow to start."""
        barrier, blows = barrier_of(len(nodes)), blows or {}
        return [self.start(node, *more, struck=blows.get(node), barrier=barrier) for node in nodes]
