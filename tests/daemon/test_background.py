"""A node does not outlive its program."""

import subprocess
import sys

import pytest

import p2pgan
from p2pgan.daemon.background import can_fork
from tests.daemon.forked import Forked

pytestmark = pytest.mark.slow

PROGRAM = """
import os, sys, p2pgan
node = p2pgan.Node(0, nodes=1, address="tcp://127.0.0.1:*", iterations=10**7, out=sys.argv[1])
node.start()
while not node.status()["iterations"]:
    pass
"""


def test_it_saves_and_leaves_when_the_program_ends(tmp_path):
    # The output is read to its end, which comes when the fork has closed it too.
    subprocess.run([sys.executable, "-c", PROGRAM, tmp_path], capture_output=True, check=True)
    assert "node_stopped" in (tmp_path / "nodes/0/events.jsonl").read_text()
    assert p2pgan.open(tmp_path).nodes == ["0"]


@pytest.mark.skipif(not can_fork(), reason="a thread cannot outlive its program")
def test_it_saves_and_leaves_when_the_program_dies(tmp_path, until):
    with Forked("-c", PROGRAM + "os._exit(0)", tmp_path) as program:
        assert program.wait() == 0, program.output
    until(lambda: "node_stopped" in (tmp_path / "nodes/0/events.jsonl").read_text())
    assert p2pgan.open(tmp_path).nodes == ["0"]
