"""A comparison as jobs, from the user's side."""

import itertools
import re
import signal
from contextlib import nullcontext
from pathlib import Path

import numpy as np
import pytest
from PIL import Image
from typer.testing import CliRunner

import p2pgan
from p2pgan.cli.app import app
from p2pgan.comparison.cluster import engines, job, spread
from p2pgan.comparison.directory import ComparisonDirectory
from p2pgan.sim.lockstep.gossip import Lockstep
from tests.api.given import pair, pixels
from tests.comparison.cluster.given import PAIR
from tests.gpu import stand_in

pytestmark = pytest.mark.slow

BRIEF = {"iterations": 4, "exchange_every": 2, "score": {"samples": 20, "final_samples": 0}}
GRID = {"algorithms": ["gossip"], "nodes": 2, "seeds": 2, "out": "out", "cluster": "slurm"}


class KilledError(Exception):
    """Ends a call without any clean-up of its jobs."""


def kill():
    raise KilledError


def compared(**more):
    return p2pgan.compare(**BRIEF | GRID | more)


def states(found):
    return [row["state"] for row in found.scores]


def finishing(slurm, *jobs):
    """A step in which these jobs of the last submission, by id, train and complete."""

    def step():
        assert [slurm.train(int(one.partition("_")[2] or 0)) for one in jobs] == [0] * len(jobs)
        slurm.write("queue", *(f"{one}|COMPLETED" for one in jobs))

    return step


def test_a_job_gets_own_code_and_images_and_equals_a_local_run_to_the_bit(slurm):
    Path("nets.py").write_text(PAIR)
    Path("images").mkdir()
    for number, image in enumerate(np.random.default_rng(0).integers(256, size=(120, 8, 8))):
        Image.fromarray(image.astype(np.uint8)).save(f"images/{number}.png")
    own = {"model": "nets.py:pair", "dataset": "folder:images", "batch_size": 8, "seeds": 1}
    own |= {"engine": {"threads": 1}}
    slurm.steps = [slurm.run_script]
    there, here = compared(**own, out="a b"), compared(**own, out="here", cluster=None)
    assert states(there) == ["finished"]
    networks = [file.relative_to(here.path) for file in here.path.rglob("*.safetensors")]
    assert len(networks) >= 2
    for name in networks:
        assert (there.path / name).read_bytes() == (here.path / name).read_bytes(), name
    timeless = {"speed.processor_s": None}
    assert there.scores[0] | timeless == here.scores[0] | timeless
    assert not list(there.path.rglob("*.pkl"))


@pytest.fixture
def played(monkeypatch):
    """The rounds that were played. Slurm announces a time limit in the second of them."""
    rounds, play = [], Lockstep._play_round

    def counted(simulation):
        play(simulation)
        rounds.append(simulation.round)
        if len(rounds) == 2:
            signal.raise_signal(signal.Signals[f"SIG{job.TIME_IS_SHORT}"])

    monkeypatch.setattr(Lockstep, "_play_round", counted)
    monkeypatch.setenv("SLURM_ARRAY_JOB_ID", "7")
    monkeypatch.setenv("SLURM_ARRAY_TASK_ID", "0")
    return rounds


def test_a_job_requeues_itself_at_its_time_limit_and_goes_on_to_the_same_bits(slurm, played):
    def time_limit():
        assert slurm.train(0) == job.EXIT_STOPPED
        assert slurm.lines("controlled") == ["requeue 7_0"]
        slurm.write("queue", "7|PENDING")

    slurm.steps = [time_limit, finishing(slurm, "7", "7")]
    longer = {"iterations": 8, "seeds": 1, "engine": {"threads": 1}}
    there = compared(**longer)
    assert (states(there), played) == (["finished"], [1, 2, 3, 4])
    here = compared(**longer, out="here", cluster=None)
    name = "runs/gossip-n2-s0/nodes/0/checkpoint.safetensors"
    assert (there.path / name).read_bytes() == (here.path / name).read_bytes()


@pytest.mark.parametrize("why", ["refused", "last round", "no state"])
def test_a_job_trains_on_if_requeuing_cannot_help(slurm, played, why):
    if why == "refused":
        slurm.write("scontrol.error", "Requested operation is presently disabled")
    slurm.steps = [finishing(slurm, "7")]
    iterations = 4 if why == "last round" else 8
    found = compared(iterations=iterations, seeds=1, engine={"resumable": why != "no state"})
    assert (states(found), slurm.lines("controlled")) == (["finished"], [])


@pytest.mark.parametrize("is_damaged", [False, True])
def test_the_same_call_goes_on_with_a_run_whose_job_has_failed(slurm, played, is_damaged):
    def fails():
        slurm.train(0)
        slurm.write("queue", "7|TIMEOUT")

    slurm.steps = [fails, finishing(slurm, "8")]
    with pytest.warns(UserWarning, match="job 7 timeout"):
        compared(iterations=8, seeds=1)
    if is_damaged:
        Path("out/runs/gossip-n2-s0/state.zip").write_text("torn")
    assert states(compared(iterations=8, seeds=1)) == ["finished"]
    assert played == [1, 2, *([1, 2] if is_damaged else []), 3, 4]


def write_sites(side):
    rng = np.random.default_rng(0)
    for site, label in itertools.product("ab", ("cat", "dog")):
        (folder := Path("sites", site, label)).mkdir(parents=True)
        for number, image in enumerate(rng.integers(256, size=(30, side, side), dtype=np.uint8)):
            Image.fromarray(image).save(folder / f"{number}.png")
    return {"dataset": "sites:sites", "seeds": 1}


@pytest.mark.usefixtures("pretrained")
@pytest.mark.parametrize(
    ("more", "has_gpu_here", "batch"),
    [
        ({"sbatch": {"gpus": 1}, "iterations": 4}, False, 24),
        ({"sbatch": {"gres": "gpu:1"}, "device": "cuda", "minutes": 0.1}, False, 24),
        ({"iterations": 4}, True, 6),
    ],
)
def test_runs_are_planned_for_the_device_of_their_jobs(slurm, more, has_gpu_here, batch):
    slurm.steps = [kill]
    with stand_in() if has_gpu_here else nullcontext(), pytest.raises(KilledError):
        p2pgan.compare(**GRID | write_sites(32) | more)
    (cell,) = ComparisonDirectory(Path("out")).read().cells
    assert cell.defaults["batch_size"] == batch


def test_a_login_node_without_a_gpu_judges_what_jobs_have_trained_on_one(slurm):
    def on_a_gpu():
        with stand_in():
            finishing(slurm, "7")()

    slurm.steps = [on_a_gpu]
    scored = {"score": {"samples": 20, "final_samples": 20}, "train": {"conditional": True}}
    found = compared(**write_sites(8), **scored, device="cuda", sbatch={"gpus": 1})
    assert "usefulness" in p2pgan.open(found.path / "runs/gossip-n2-s0").summary


def test_a_preempted_job_is_named_and_only_its_run_is_submitted_again(slurm):
    def preempt():
        slurm.train(0)
        (slurm.script.parent / "7_1_0_log.out").write_text("training\nstopped before its end\n")
        slurm.write("queue", "7_0|COMPLETED", "7_1|PREEMPTED")

    slurm.steps = [lambda: slurm.write("queue", "7_[0-1]|PENDING"), preempt]
    with pytest.warns(UserWarning, match="s1: job 7_1 preempted: stopped before its end; log: "):
        found = compared()
    assert states(found) == ["finished", "missing"]
    assert found.failed == {"gossip-n2-s1": slurm.script.parent / "7_1_0_log.out"}
    slurm.steps = [finishing(slurm, "8")]
    assert states(compared()) == states(compared()) == ["finished"] * 2
    assert len(slurm.lines("submitted")) == 2


def test_the_command_writes_its_tables_and_fails_if_a_job_has(slurm):
    slurm.steps = [lambda: slurm.write("queue", "7|OUT_OF_MEMORY")]
    words = "compare --algorithms gossip -n 2 --cluster slurm --sbatch mem=1M --out out"
    result = CliRunner().invoke(app, words.split())
    assert result.exit_code == 1
    assert "job 7 out of memory with nothing in" in result.stderr
    assert "repeat the command" in str(result.exception)
    assert "#SBATCH --mem=1M" in slurm.script.with_name("7_submission.sh").read_text()
    assert Path("out/table.md").exists()


def test_ctrl_c_cancels_the_jobs_and_keeps_what_is_finished(slurm):
    def interrupt():
        slurm.train(0)
        slurm.write("queue", "7_0|COMPLETED", "7_1|RUNNING")
        signal.raise_signal(signal.SIGINT)

    slurm.steps = [interrupt, lambda: None]
    with pytest.warns(UserWarning, match="interrupted"):
        found = compared()
    assert (states(found), found.failed) == (["finished", "missing"], {})
    assert slurm.lines("cancelled") == ["--quiet 7"]
    assert slurm.train(1) == 1


def test_a_second_call_submits_nothing_twice(slurm):
    def meanwhile():
        slurm.write("queue", "7_0|RUNNING", "7_1|PENDING")
        with pytest.raises(p2pgan.RecordError, match="another comparison"):
            compared()

    def one_fails():
        slurm.train(0)
        slurm.write("queue", "7_0|COMPLETED", "7_1|NODE_FAIL")

    slurm.steps = [meanwhile, kill]
    with pytest.raises(KilledError):
        compared()
    with pytest.raises(p2pgan.RecordError, match="job 7_0"):
        compared(cluster=None)
    slurm.write("squeue.error", "no controller")
    with pytest.raises(p2pgan.RecordError, match=r"`no controller`"):
        compared()
    (slurm.folder / "squeue.error").unlink()
    slurm.steps = [one_fails, finishing(slurm, "8")]
    assert states(compared()) == ["finished"] * 2
    assert len(slurm.lines("submitted")) == 2
    assert not list(Path("out/jobs").glob("*.json"))


def test_a_silent_controller_and_a_late_summary_are_waited_for(slurm, capsys):
    def complete():
        (slurm.folder / "squeue.error").unlink()
        slurm.write("queue", "7|COMPLETED")

    slurm.steps = [lambda: slurm.write("squeue.error", "timed out"), lambda: None, complete]
    slurm.steps += [finishing(slurm, "7")]
    assert states(compared(seeds=1)) == ["finished"]
    assert capsys.readouterr().err.count("asking again") == 1


def test_a_completed_job_without_a_run_fails_in_the_end(slurm, monkeypatch):
    monkeypatch.setattr(spread, "LATE_S", 0.0)
    slurm.steps = [lambda: slurm.write("queue", "7|COMPLETED")]
    with pytest.warns(UserWarning, match="does it see that folder"):
        assert [*compared(seeds=1).failed] == ["gossip-n2-s0"]


def test_a_grid_beyond_one_array_is_submitted_in_turns(slurm, monkeypatch):
    monkeypatch.setattr(engines, "ARRAY_MAX", 2)
    slurm.steps = [finishing(slurm, "7_0", "7_1"), finishing(slurm, "8")]
    assert states(compared(seeds=3)) == ["finished"] * 3


def test_the_device_is_the_job_s_to_find(slurm, capsys, monkeypatch):
    monkeypatch.setattr("torch.cuda.is_available", lambda: False)
    slurm.steps = [lambda: slurm.train(0)]
    with pytest.warns(UserWarning, match="job 7 ended"):
        compared(seeds=1, device="cuda", sbatch={"gpus": 1})
    assert re.search("^error: .*CUDA", capsys.readouterr().err, re.MULTILINE)


def test_a_refusal_of_sbatch_is_told_once_and_leaves_no_jobs(slurm, capsys):
    slurm.write("sbatch.error", "sbatch: error: invalid partition")
    with pytest.raises(p2pgan.P2PGanError, match="`sbatch: error: invalid partition`"):
        compared()
    assert "partition" not in capsys.readouterr().err
    assert not list(Path("out/jobs").iterdir())


@pytest.mark.parametrize(
    ("more", "said"),
    [
        ({"model": pair}, "at model"),
        ({"data": [pixels(seed=0), pixels(seed=1)]}, "this process's memory"),
        ({"out": None}, "a folder that all machines share"),
        ({"out": "out%j"}, "a path without"),
        ({"device": "cpu", "sbatch": {"gres": "gpu:1"}}, "the jobs ask for GPUs"),
        ({"device": "cuda", "cluster": "local"}, "local jobs use only the CPU"),
    ],
)
@pytest.mark.filterwarnings("ignore::UserWarning")
def test_what_no_job_could_run_is_refused_before_anything_is_written(slurm, more, said):
    with pytest.raises(p2pgan.ConfigError, match=said):
        compared(**more)
    assert [path.name for path in Path().iterdir()] == ["slurm"]
