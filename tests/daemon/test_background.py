"""A node does not outlive its program."""

import subprocess
import sys

import pytest

import p2pgan
from p2pgan.daemon.background import can_fork

PROGRAM = """
import os, sys, p2pgan
node = p2pgan.Node(0, nodes=1, address="tcp://127.0.0.1:*", iterations=10**7, out=sys.argv[1])
node.start()
while not node.status()["iterations"]:
    pass
"""


@pytest.mark.slow
@pytest.mark.parametrize("end", ["", *["os._exit(0)"] * can_fork()])
def test_it_saves_and_leaves_however_the_program_ends(end, tmp_path):
    # The output is read to its end, which comes when the fork has closed it too.
    subprocess.run([sys.executable, "-c", PROGRAM + end, tmp_path], capture_output=True, check=True)
    assert "node_stopped" in (tmp_path / "nodes/0/events.jsonl").read_text()
    assert p2pgan.open(tmp_path).nodes == ["0"]
