"""What Slurm is told, and how its answers are read."""

import pytest

from p2pgan.comparison.cluster import engines
from p2pgan.comparison.cluster.engines import LocalEngine, SchedulerError, Slurm, check_available
from p2pgan.comparison.cluster.job import lock_of
from p2pgan.comparison.cluster.options import Cluster
from p2pgan.comparison.directory import try_lock
from p2pgan.errors import ConfigError
from tests.comparison.cluster.given import submitted

SLURM = Slurm(Cluster("slurm"))


def test_the_script_asks_for_what_was_given_and_no_time_of_its_own(slurm, tmp_path):
    made = submitted(tmp_path, runs="abc")
    Slurm(Cluster("slurm", 2, {"partition": "gpu", "gpus": "1", "exclusive": ""})).submit(made, 4)
    asked = {line.removeprefix("#SBATCH --") for line in slurm.script.read_text().splitlines()}
    assert asked >= {"array=0-2%2", "partition=gpu", "gpus=1", "exclusive", "cpus-per-task=4"}
    assert asked >= {"requeue", "signal=B:USR2@120", f"output={made.folder}/%A_%a_0_log.out"}
    assert not [line for line in asked if line.startswith(("time", "wckey", "srun"))]
    assert made.log(2) == made.folder / "7_2_0_log.out"


def test_the_queue_says_who_lives_and_the_accounts_how_others_have_ended(slurm, tmp_path):
    made = submitted(tmp_path, runs="abcdefg")
    made.note_id("7")
    slurm.write("queue", "7_[5-6%2]|PENDING", "7_3|SUSPENDED", "7_4|PREEMPTED")
    slurm.write("accounts", "7_0|CANCELLED by 1000", "7_1|RUNNING", "7_3|FAILED")
    over = [("cancelled", True), ("ended", True), ("ended", True)]
    rest = [("suspended", False), ("preempted", True), *[("pending", False)] * 2]
    assert SLURM.statuses(made) == over + rest
    slurm.write("sacct.error", "Slurm accounting storage is disabled")
    assert SLURM.statuses(made) == [("ended", True)] * 3 + rest
    slurm.write("squeue.error", "slurm_load_jobs error: Invalid job id specified")
    assert SLURM.statuses(made) == [("ended", True)] * 7
    slurm.write("squeue.error", "Unable to contact slurm controller")
    with pytest.raises(SchedulerError, match="Unable to contact"):
        SLURM.statuses(made)


def test_jobs_whose_id_was_never_noted_are_found_by_name(slurm, tmp_path):
    made = submitted(tmp_path)
    slurm.write("queue", "9_0|RUNNING", "9_1|PENDING")
    assert [status.is_over for status in SLURM.statuses(made)] == [False, False]
    assert made.job_id(1) == "9_1"


def test_a_local_job_of_an_earlier_call_lives_while_it_holds_its_lock(tmp_path):
    made, local = submitted(tmp_path, "local", "a"), LocalEngine(Cluster("local", 2))
    with lock_of(made.order(0)).open("wb") as file:
        assert try_lock(file)
        assert local.statuses(made) == [("running", False)]
        assert made.order(0).exists()
    assert local.statuses(made) == [("ended", True)]
    assert not made.order(0).exists()
    assert [local.room(live, 1) for live in range(3)] == [1, 1, 0]


def test_what_is_missing_or_would_be_overridden_is_refused(slurm, monkeypatch):
    monkeypatch.setenv("SBATCH_TIMELIMIT", "5")
    check_available(Cluster("slurm", None, {"time": "5"}))
    with pytest.raises(ConfigError, match="unset SBATCH_TIMELIMIT"):
        check_available(Cluster("slurm", None, {"time": "6"}))
    monkeypatch.setenv("PATH", "")
    with pytest.raises(ConfigError, match="login node"):
        check_available(Cluster("slurm"))
    monkeypatch.setattr(engines, "find_spec", lambda _: None)
    with pytest.raises(ConfigError, match=r"p2pgan\[cluster\]"):
        check_available(Cluster("local"))


def test_slurm_gets_one_array_at_a_time():
    assert [SLURM.room(live, 4) for live in (0, 1)] == [engines.ARRAY_MAX, 0]


def test_local_jobs_share_the_cores_unless_their_number_is_given(monkeypatch):
    monkeypatch.setattr(engines, "cores", lambda: 8)
    local = engines.engine_of(Cluster("local"))
    assert [local.room(live, 4) for live in range(3)] == [1, 1, 0]
    assert local.room(0, 16) == 1
