"""The bench of the log reads what a run might have written."""

from pathlib import Path

import pytest

from p2pgan.inspect.summary import summarise
from p2pgan.record.rundir import RunDirectory
from tools.benches.log import NODES, Run

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("has_daemons", [False, True])
def test_every_vector_of_its_log_has_an_end(tmp_path: Path, has_daemons: bool) -> None:
    run = Run(RunDirectory(tmp_path), has_daemons=has_daemons)
    run.write(5000)
    summary = summarise(RunDirectory(tmp_path))
    assert summary.records == run.records + 1 >= 5000
    assert len(summary.nodes) == NODES
    assert summary.sent == summary.received == summary.mixed == NODES * summary.rounds
