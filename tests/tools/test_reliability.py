"""A run of real daemons is disturbed."""

from pathlib import Path

import pytest

from p2pgan.record.schema import RoundFinished
from tools.reliability.chaos import DESCRIPTORS, addresses, chaos, put_beside
from tools.reliability.runs import FEW


@pytest.mark.slow
def test_a_run_is_disturbed_and_leaves_nothing(tmp_path):
    """One node may open too few sockets, one is killed and started again."""
    with chaos(
        FEW, tmp_path, tmp_path / "run", lambda family: put_beside(family, "0", DESCRIPTORS, "39")
    ) as run:
        gone_s = run.kill(["2"])
        run.wait("it is missed", lambda: bool(run.noticed_s("peer_suspected", "2", gone_s)))
        run.start_again("2")
        run.wait("it trains", lambda: bool(run.logged("round_finished", ["2"], gone_s)))
        assert isinstance(run.logged("round_finished", ["2"], gone_s)[0].body, RoundFinished)
        assert len(set(addresses(run.family).values())) == 4
        assert run.tracebacks() == []
        pids = [run.pid(node) for node in run.nodes]
    stderr = run.family.directory.node_events("0").with_name("stderr.log")
    assert stderr.read_text().count("too few for all neighbors") == 1
    assert not any(Path(f"/proc/{pid}").exists() for pid in pids)
