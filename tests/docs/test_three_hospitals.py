"""The guide for three hospitals works as written, with a network namespace for each machine."""

import shlex
from contextlib import ExitStack

import pytest

from tests.daemon.forked import Forked
from tests.docs.pages import blocks, files, prompts
from tests.docs.terminal import done, wait_for_mixing
from tests.sites import write_sites
from tools.reliability.hospitals import Machines, can_have_machines

IN_NAMESPACE = """
import ctypes, runpy, sys
with open(f"/run/netns/{sys.argv.pop(1)}") as namespace:
    assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0
runpy.run_module(sys.argv.pop(1), run_name="__main__")
"""


@pytest.mark.slow
@pytest.mark.skipif(not can_have_machines(), reason="needs root and iproute2: network namespaces")
def test_the_guide_works_as_written(tmp_path, monkeypatch):
    """The nodes train until the guide turns to their results, and are stopped then."""
    sites = write_sites(tmp_path, {"a": (0, 1), "b": (2, 3), "c": (4, 5), "d": (6,)}, count=40)
    endless = files("three-hospitals")["hospitals.toml"].replace("= 3000", "= 1000000")
    nodes = {}

    def run(machine, command):
        monkeypatch.chdir(machines.root / machine)
        monkeypatch.setenv("XDG_CACHE_HOME", str(machines.root / machine / ".cache"))
        if command.startswith("p2pgan node start"):
            namespace = machines.run(machine, "ip netns identify").strip()
            node = Forked("-c", IN_NAMESPACE, namespace, *shlex.split(command))
            nodes[machine] = running.enter_context(node)
        elif command.startswith("p2pgan "):  # these use no network
            done(command.removeprefix("p2pgan "))
        else:
            machines.run(machine, command)

    with Machines("abcd", tmp_path / "machines") as machines, ExitStack() as running:
        for name in "abcd":
            (sites / name).rename(machines.root / name / "scans")
        (machines.root / "a/hospitals.toml").write_text(f"{endless}[score]\nsamples = 50\n")
        *training, results = (prompts(text) for _, text in blocks("three-hospitals"))
        for block in training:
            for machine, command, _ in block:
                run(machine, command)
            wait_for_mixing(machines.root, nodes.values())
        for machine in "abcd":
            run(machine, "p2pgan node stop --run run")
        for node in nodes.values():
            assert node.wait() == 0, node.output
        for machine, command, _ in results:
            run(machine, command)
        assert len(list((machines.root / "c/samples").glob("*.png"))) == 1000
        assert (machines.root / "c/generator.pt2").is_file()
