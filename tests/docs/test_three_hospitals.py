"""The guide for three hospitals works as written, with a network namespace for each machine."""

import json
import shlex
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.daemon.forked import Forked
from tests.docs.pages import blocks, prompts
from tests.docs.terminal import done
from tests.sites import write_sites
from tools.reliability.hospitals import Machines, can_have_machines

pytestmark = pytest.mark.slow

IN_NAMESPACE = """
import ctypes, runpy, sys
with open(f"/run/netns/{sys.argv.pop(1)}") as namespace:
    assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0
runpy.run_module(sys.argv.pop(1), run_name="__main__")
"""

BRIEF = " -i 8 --set exchange_every=2 --set batch_size=2 --set score.samples=8 --set score.times=2"


@pytest.mark.skipif(not can_have_machines(), reason="needs root and iproute2: network namespaces")
@pytest.mark.usefixtures("no_forecasts")
def test_the_guide_works_as_written(tmp_path, monkeypatch):
    """The study is shortened, and `c` is behind a closed port."""
    images = write_sites(tmp_path, {"a": (0, 1), "b": (2, 3), "c": (4, 5)}, count=40)
    sites, tickets = {}, []

    def run(machine, command):
        monkeypatch.chdir(machines.root / machine)
        if " join " in command:
            command = f"{command.replace('TICKET', tickets.pop(0))} --yes"
        if command.startswith(("p2pgan study run", "p2pgan study join")):
            namespace = machines.run(machine, "ip netns identify").strip()
            site = Forked("-c", IN_NAMESPACE, namespace, *shlex.split(command))
            sites[machine] = running.enter_context(site)
            return ""
        printed = done(command.removeprefix("p2pgan ") + BRIEF * (" new " in command))
        tickets.extend(printed.splitlines() if " invite " in command else ())
        return printed

    with Machines("abc", tmp_path / "machines") as machines, ExitStack() as running:
        for name in "abc":
            (images / name).rename(machines.root / name / "scans")
            machines.run(name, "ip rule add to 10.0.0.5 ipproto tcp dport 5550 blackhole")
        *training, results = (prompts(text) for _, text in blocks("three-hospitals"))
        for machine, command, _ in (line for block in training for line in block):
            run(machine, command)
        for site in sites.values():
            assert site.wait() == 0, site.output
        printed = [run(machine, command) for machine, command, _ in results]
        assert len(list(Path("samples").glob("digit-*/*.png"))) == 1000
        exported = json.loads(Path("generator.json").read_text())["study"]
        assert [one["iterations"] for one in exported["members"]] == [8] * 3
        assert all(exported["digest"] in text for text in printed[:2])
        warnings = [line for line in printed[1].splitlines() if "warning" in line]
        assert all("only 8 iterations" in line for line in warnings)
        sheets = set()
        for name in "abc":
            assert exported["digest"] in sites[name].output
            run(name, "p2pgan sample chest --seed 3 --out same.npy")
            sheets.add(Path("same.npy").read_bytes())
        assert len(sheets) == 1
