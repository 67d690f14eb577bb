"""A resumed simulation is the one that was never stopped."""

import json
from pathlib import Path

import pytest

from p2pgan.api.resuming import resumed
from p2pgan.errors import CheckpointError, RecordError
from p2pgan.plan.start import begin
from p2pgan.record.parts import LogLines
from p2pgan.record.rundir import RunDirectory
from p2pgan.request.sources import Sources
from p2pgan.sim.lockstep import run as snapshot
from p2pgan.sim.lockstep.run import simulate
from p2pgan.sim.parallel import workers
from p2pgan.stored.settings import FORMAT
from tests.sim.lockstep.untrained import small_plan

pytestmark = pytest.mark.slow

NOWHERE = Path("no-data-needed")
SMALL = "nodes=4 iterations=12 exchange_every=2 device=cpu score.samples=20 score.every=4 "
KINDS = [
    "algorithm=standalone",
    "algorithm=centralised",
    "train.ema=0.9 train.augment=true train.loss=relativistic log.part_bytes=4000",
    "train.tracking=true train.proximal=0.1",
    "exchange.threshold=0.02 replay.share=0.3 final=average",
    "codec.format=int8 codec.feedback=true",
    "privacy.noise=1",
    "attack.kind=noise robust.generator=clipped-gossip",
    "attack.kind=free-rider",
    "algorithm=gossip-ind",
    "algorithm=gossip-swap",
    "algorithm=gossip-feedback",
    "algorithm=gossip-samples",
    "algorithm=gosgd",
    "algorithm=push-sum",
    "algorithm=ad-psgd",
    "algorithm=fl-gan fl.fraction=0.5 fl.momentum=0.5 codec.format=int8 codec.feedback=true",
    "algorithm=gossip-ind codec.sparse=top:0.1 codec.copies=2",
    "algorithm=fl-gan fl.fraction=0.5 fl.elastic=0.5 codec.sparse=rank:2 codec.feedback=true",
    "algorithm=adacomp fl.buffer=3",
    "algorithm=md-gan train.ema=0.9 attack.kind=noise train.loss=wgan-gp",
    "algorithm=md-gan md.asynchronous=true md.staleness=parameter privacy.noise=1",
    "algorithm=md-gan md.discriminators=3 coordinator.lose_every=3 judges.reminding=1",
]


def play(folder, settings="", stop=None, ranks=None, how=KeyboardInterrupt):
    def on_round(simulation):
        if simulation.round + simulation.last_rounds == stop:
            raise how

    config = Sources({}, assignments=(SMALL + settings).split()).config()
    return simulate(config, NOWHERE, folder / "run", on_round, ranks=ranks)


def resume(folder, ranks=None, **given):
    run = resumed(folder / "run", given, out=None, recipe=None, wanted_clock="lockstep")
    assert run.notes == []
    return simulate(run.config, NOWHERE, run.directory, lambda _: None, ranks=ranks)


def files(done, pattern="*.*"):
    nodes = done.directory.path / "nodes"
    return {path.relative_to(nodes): hash(path.read_bytes()) for path in nodes.rglob(pattern)}


def log(done):
    lines = b"".join(chunk.lines for chunk in iter(LogLines(done.directory.events).take, None))
    times = dict.fromkeys(("wall", "time_s", "train_s", "exchange_s", "commit"))
    return [json.loads(line) | times for line in lines.splitlines()]


def assert_same(one, other):
    assert files(one) == files(other)
    assert log(one) == log(other)
    assert one.summary | {"speed": 0} == other.summary | {"speed": 0}


@pytest.mark.parametrize("settings", KINDS)
def test_every_kind_resumes_to_the_bit(tmp_path, settings):
    assert play(tmp_path, settings, stop=3).summary["interrupted"]
    assert_same(resume(tmp_path), play(tmp_path / "whole", settings))


def test_worker_processes_resume(tmp_path, monkeypatch):
    monkeypatch.setattr(workers, "workers", lambda *_: 2)
    play(tmp_path, stop=3)
    assert_same(resume(tmp_path), play(tmp_path / "whole"))


def test_ranks_resume_if_they_are_as_many(tmp_path, room):
    room(2).run(lambda ranks: play(tmp_path, stop=3, ranks=ranks))
    with pytest.raises(CheckpointError, match="the run used 2"):
        resume(tmp_path)
    whole, _ = room(2).run(lambda ranks: play(tmp_path / "whole", ranks=ranks))
    assert_same(room(2).run(lambda ranks: resume(tmp_path, ranks))[0], whole)


def test_a_stop_in_the_last_step_resumes(tmp_path):
    play(tmp_path, "final=agree", stop=7)
    assert_same(resume(tmp_path), play(tmp_path / "whole", "final=agree"))


def test_a_crash_resumes_from_the_last_checkpoint(tmp_path):
    settings = "engine.checkpoint_every=3 log.part_bytes=4000"
    with pytest.raises(MemoryError):
        play(tmp_path, settings, stop=5, how=MemoryError)
    assert_same(resume(tmp_path), play(tmp_path / "whole", settings))


@pytest.mark.parametrize("settings", ["final=average", "algorithm=md-gan"])
def test_training_on_ends_as_a_run_of_the_total(tmp_path, settings):
    play(tmp_path, f"{settings} iterations=5")
    longer, whole = resume(tmp_path, iterations=12), play(tmp_path / "whole", settings)
    assert files(longer, "checkpoint.*") == files(whole, "checkpoint.*")
    assert longer.directory.read_run_toml()["iterations"] == 12


def test_a_damaged_or_missing_state_is_refused_and_the_log_stays(tmp_path):
    done = play(tmp_path, stop=3)
    before, data = log(done), bytearray(done.directory.state.read_bytes())
    data[len(data) // 3] ^= 1
    done.directory.state.write_bytes(data)
    with pytest.raises(CheckpointError, match="unreadable"):
        resume(tmp_path)
    done.directory.state.unlink()
    with pytest.raises(CheckpointError, match="no saved state"):
        resume(tmp_path)
    assert log(done) == before


def test_a_running_simulation_is_refused(tmp_path, simulated):
    with pytest.raises(RecordError, match="already running"):
        simulated(on_round=lambda _: resume(tmp_path))


def test_a_job_that_loses_the_race_for_a_folder_writes_nothing(tmp_path, simulated, monkeypatch):
    create, written = RunDirectory.create, {}

    def overtaken(path, **naming):
        directory = create(path, **naming)
        monkeypatch.setattr(RunDirectory, "create", create)
        written["first"] = simulated(name=".").directory.run_toml.read_text()
        return directory

    monkeypatch.setattr(RunDirectory, "create", overtaken)
    with pytest.raises(RecordError, match="not empty"):
        begin(plan := small_plan("seed=2"), tmp_path, plan.overlay)
    assert RunDirectory(tmp_path).run_toml.read_text() == written["first"]


@pytest.fixture
def stored(tmp_path):
    """A directory with the state of two processes."""
    directory, data = RunDirectory(tmp_path), snapshot.data_digest(small_plan("overlay=complete"))
    head = snapshot.StateHead(ranks=2, data=data, records=7, wall_s=1.5, samples=[])
    snapshot.write(directory, head, [("0/0", b"first"), ("1/0", b"second"), ("1/1", b"third")])
    return directory


@pytest.mark.always
def test_each_process_reads_its_own_pieces_in_order(stored):
    with snapshot.opened(stored, small_plan("overlay=complete"), 1, 2) as (head, pieces):
        assert (head.records, next(pieces), next(pieces)) == (7, b"second", b"third")


@pytest.mark.always
@pytest.mark.parametrize(
    ("settings", "ranks", "said"),
    [
        ("overlay=complete", 1, "the run used 2"),
        ("overlay=star", 2, "overlay changed"),
        ("overlay=complete partition=by-class", 2, "split among nodes"),
        ("overlay=complete", 2, "unreadable"),  # it lacks a second piece
    ],
)
def test_a_state_that_does_not_fit_the_run_is_refused(stored, settings, ranks, said):
    stored.run_toml.write_text(f"[run]\nformat = {FORMAT}\n")
    opened = snapshot.opened(stored, small_plan(settings), 0, ranks)
    with pytest.raises(CheckpointError, match=said), opened as (_, pieces):
        list(pieces)
