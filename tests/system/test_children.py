"""Children start as the user's program has chosen."""

import multiprocessing
import sys
from pathlib import Path

import pytest
from torch.utils.data import DataLoader

from p2pgan.config.run import RunConfig
from p2pgan.daemon.background import can_fork
from p2pgan.data.memory import Stream
from p2pgan.gan.cohort import Cohort
from p2pgan.plan.prepare import prepare
from p2pgan.sim.parallel import workers
from p2pgan.system.children import may_fork

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="elsewhere, nothing forks")


@pytest.fixture
def choose():
    before = multiprocessing.get_start_method(allow_none=True)
    yield lambda method: multiprocessing.set_start_method(method, force=True)
    multiprocessing.set_start_method(before, force=True)


@pytest.mark.parametrize("method", [None, "fork", "forkserver", "spawn"])
def test_only_spawn_rules_forks_out_and_asking_chooses_nothing(choose, method):
    choose(method)
    assert may_fork() == (method != "spawn")
    assert multiprocessing.get_start_method(allow_none=True) == method


def test_a_program_that_has_chosen_spawn_is_never_forked(choose, monkeypatch):
    choose("spawn")
    monkeypatch.setattr(workers, "workers", lambda *_: 2)
    plan = prepare(RunConfig(nodes=2, device="cpu"), Path())
    assert isinstance(workers.trainees(plan, plan.nodes), Cohort)
    assert Stream(DataLoader(range(4), num_workers=1)).loader(1).multiprocessing_context is None
    assert not can_fork()
