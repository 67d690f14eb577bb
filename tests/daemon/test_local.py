"""Daemons that share a run directory each resume with their own local settings."""

import random

import networkx as nx
import pytest

from p2pgan.config.daemon import DaemonConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import to_toml
from p2pgan.daemon.directory import Local, keep_local, local_of, node_settings, unshared
from p2pgan.daemon.start.node_options import NodeOptions
from p2pgan.daemon.start.node_plan import plan_node
from p2pgan.errors import ConfigError, RecordError
from p2pgan.overlay import files
from p2pgan.overlay.graph import Overlay
from p2pgan.record.rundir import RunDirectory
from p2pgan.request.sources import Sources
from p2pgan.types import Role

KEYS = ("daemon.http", "daemon.threads", "daemon.wait_s", "score.every", "engine.threads")


@pytest.fixture
def start(tmp_path):
    addresses = {node: f"tcp://127.0.0.1:555{node}" for node in "01"}  # nothing listens
    files.write(Overlay("two", nx.path_graph(2)).with_addresses(addresses), tmp_path / "two.json")

    def planned(node, typed=(), address=None, *, resume=False, succeeds=True):
        sources = Sources({} if resume else {"overlay": str(tmp_path / "two.json")}, None, typed)
        out = tmp_path / "run"
        options = NodeOptions(node, Role.auto, address, None, None, out, resume, None, False)
        plan, _ = plan_node(sources, options, None, lambda line: None)
        if succeeds:
            log = RunDirectory(out).node_events(node)
            log.parent.mkdir(parents=True, exist_ok=True)
            log.touch()
            keep_local(RunDirectory(out), node, plan.local, pytest.fail)
        return plan.address, plan.config.daemon, plan.config.score, plan.config.engine

    return planned


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_each_node_resumes_as_it_began(start, seed):
    rng, began = random.Random(seed), {}
    for node in "01":
        typed = [f"{key}={rng.randrange(1, 9)}" for key in rng.sample(KEYS, 3)]
        began[node] = start(node, typed, rng.choice([None, f"tcp://127.0.0.1:666{node}"]))
    began["0"] = start("0", ["daemon.http=9000"], resume=True)
    assert began["0"][1].http == "9000"
    start("1", ["daemon.http=9000"], "tcp://127.0.0.1:7777", resume=True, succeeds=False)
    with pytest.raises(ConfigError, match=r"cannot change `site\.test_share`"):
        start("1", ["site.test_share=0.3"], resume=True)
    assert {node: start(node, resume=True) for node in "01"} == began


def test_a_setting_that_only_chooses_others_cannot_change_on_resume(start):
    first = start("0", ["defaults=best"])
    assert start("0", ["defaults=best"], resume=True) == first
    with pytest.raises(ConfigError, match="cannot change `defaults`"):
        start("0", ["defaults=plain"], resume=True)


@pytest.mark.slow
def test_a_damaged_file_is_named_and_can_be_deleted(start, tmp_path):
    began, stored = start("0", ["daemon.http=9000"]), tmp_path / "run/nodes/0/local.json"
    stored.write_text("{")
    with pytest.raises(RecordError, match=r"local\.json"):
        start("0", resume=True)
    stored.unlink()
    assert start("0", resume=True) == began


def test_a_node_stores_only_its_own_local_settings_and_gets_them_back(tmp_path):
    directory = RunDirectory(tmp_path)
    directory.run_toml.write_text(to_toml(RunConfig(daemon=DaemonConfig(wait_s=7.0))))
    own = RunConfig(seed=5, overlay="ring", daemon=DaemonConfig(wait_s=9.0))
    local = Local(unshared(own, directory), address="ipc://own")
    assert local.settings == {"daemon.wait_s": 9.0}
    keep_local(directory, "0", local, pytest.fail)
    assert (local_of(directory, "0"), local_of(directory, "1")) == (local, None)
    assert [node_settings(directory, node)["daemon"]["wait_s"] for node in "01"] == [9.0, 7.0]
    (tmp_path / "nodes/0/local.json").write_text("{")
    with pytest.raises(RecordError, match="own settings"):
        local_of(directory, "0")
