"""The guide for three hospitals, typed as it stands on machines of its own."""

import re
import subprocess
import time
from pathlib import Path

import pytest

from tests.sites import write_sites
from tools.reliability.hospitals import GUIDE, Machines, can_have_machines, settings, typed

PAGE = GUIDE.read_text("utf-8")
DEADLINE_S = 240.0


def wait_for(log: Path, kind: str, node: subprocess.Popen[str]) -> None:
    """Until a node has written a record of that kind."""
    deadline_s = time.monotonic() + DEADLINE_S
    while not log.is_file() or f'"kind":"{kind}"' not in log.read_text("utf-8"):
        assert node.poll() is None, node.communicate()[0]
        assert time.monotonic() < deadline_s, f"no `{kind}` in {log}"
        time.sleep(0.1)


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.skipif(not can_have_machines(), reason="needs root and iproute2: network namespaces")
def test_the_guide_works_as_typed(tmp_path: Path) -> None:
    sites = write_sites(tmp_path, {"a": (0, 1), "b": (2, 3), "c": (4, 5), "d": (6,)}, count=40)
    endless = re.sub(r"iterations = \d+", "iterations = 1000000", settings(PAGE))
    nodes: dict[str, subprocess.Popen[str]] = {}
    with Machines("abcd", tmp_path / "machines") as machines:
        for name in "abcd":
            (sites / name).rename(machines.root / name / "scans")
        (machines.root / "a/hospitals.toml").write_text(f"{endless}[score]\nsamples = 50\n")
        for block in typed(PAGE):
            started = []
            for machine, command in block:
                if " export " in command or " sample " in command or " score " in command:
                    while nodes:  # what they take home is there when they have ended
                        name, node = nodes.popitem()
                        machines.run(name, "p2pgan node stop --run run")
                        told, _ = node.communicate()
                        assert node.returncode == 0, told
                if "node start" in command:
                    nodes[machine] = machines.start(machine, command)
                    started.append(machine)
                else:
                    machines.run(machine, command)
            for machine in started:
                log = machines.root / machine / "run/nodes"
                node = "abcd".index(machine)
                wait_for(log / str(node) / "events.jsonl", "vector_mixed", nodes[machine])
        assert len(list((machines.root / "c/samples").glob("*.png"))) == 1000
        assert (machines.root / "c/generator.pt2").is_file()
