"""A daemon that any release has stored resumes by hand under the name that its run has."""

import pytest

from p2pgan.config.toml import read_tables
from p2pgan.daemon.start.node_options import NodeOptions
from p2pgan.daemon.start.node_plan import plan_node
from p2pgan.request.sources import Sources
from p2pgan.types import Role
from tests.released.archives import unpack


@pytest.mark.slow
@pytest.mark.parametrize("release", [f"0.{minor}.0" for minor in range(1, 8)] + ["8c608cf2"])
def test_a_stored_daemon_keeps_the_name_of_its_run(tmp_path, release):
    unpack(release, tmp_path)
    (run,) = tmp_path.rglob("daemons")
    name = read_tables(run / "run.toml")["run"]["name"]
    moved = run.rename(tmp_path / "moved")
    options = NodeOptions("0", Role.auto, None, None, None, moved, True, None, False)
    plan, _ = plan_node(Sources({}), options, None, lambda line: None)
    assert (plan.run, plan.resume) == (name, True)
