"""The training thread."""

import mmap
import platform
import threading
import time
from pathlib import Path

import numpy as np
import pytest

from p2pgan.daemon.loop import CHECKING, FIRST_SLICE, OTHER_WORK, SLICE_S, Trainer
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import Arrival


@pytest.fixture
def work(tiny_work):
    return tiny_work(1.0)


@pytest.fixture
def trainer(work):
    made = Trainer(lambda: work, lambda: None)
    yield made
    made.close(30.0)


def test_every_job_comes_back_as_an_event(trainer, until):
    for job in (do.Train(iterations=9), do.Mix(arrivals=()), do.Score(), do.Save()):
        trainer.give(job)
    events = []

    def all_done():
        events.extend(done.event for done in trainer.outcomes())
        return len(events) == 4

    until(all_done)
    trained, mixed, scored, saved = events
    assert isinstance(trained, ev.TrainingDone)
    assert (trained.iterations, trained.loss_g, trained.loss_d) == (9, 1.0, 2.0)
    assert mixed == ev.MixingDone(weights=())
    assert scored == ev.ScoringDone(samples=4, fid=10.0, ms=5.0)
    assert saved == ev.SavingDone(path="checkpoint.safetensors")


def test_a_pair_is_judged_and_adopted(trainer, work, until):
    data = np.arange(3500, dtype="<f4").tobytes()
    pair = Arrival(peer="b", exchange="b.1", nets=("G", "D"), round=1, data=data, origin="b")
    trainer.give(do.Judge(arrival=pair))
    trainer.give(do.Adopt(arrival=pair))
    events = []

    def both_done():
        events.extend(done.event for done in trainer.outcomes())
        return len(events) == 2

    until(both_done)
    assert events == [ev.JudgingDone(score=0.0), ev.AdoptingDone()]
    assert work.vectors["D"].tolist() == list(range(3000, 3500))


def test_what_is_sent_after_mixing_is_what_was_mixed(trainer, work, until):
    work.vectors["G"][:] = 2.0
    trainer.give(do.Mix(arrivals=()))
    (done,) = until(trainer.outcomes)
    assert done.snapshot["G"] == b"\x00\x00\x00\x40" * 3000


def test_the_snapshot_is_of_the_end_of_training(trainer, work, until):
    """It is a copy: what mixing does afterwards does not reach what is being sent."""
    trainer.give(do.Train(iterations=1))
    (done,) = until(trainer.outcomes)
    work.vectors["G"][:] = 99.0
    assert done.snapshot["G"] == b"\x00\x00\x80\x3f" * 3000


def test_the_outcome_wakes_the_loop(work):
    awake = threading.Event()
    trainer = Trainer(lambda: work, awake.set)
    trainer.give(do.Score())
    assert awake.wait(30.0)
    assert trainer.outcomes()
    trainer.close(30.0)


def test_a_stop_ends_training_after_a_slice(trainer, work, until):
    begun = threading.Event()
    go_on = threading.Event()

    def gate():
        begun.set()
        assert go_on.wait(30.0)

    work.gate = gate
    trainer.give(do.Train(iterations=1_000_000))
    assert begun.wait(30.0)
    trainer.stop_training()
    go_on.set()
    (done,) = until(trainer.outcomes)
    assert 0 < done.event.iterations < 1000
    assert done.event.iterations == work.iterations


def test_a_stop_does_not_touch_the_next_job(trainer, until):
    trainer.stop_training()
    trainer.give(do.Train(iterations=50))
    (done,) = until(trainer.outcomes)
    assert done.event.iterations == 50


def test_slices_follow_from_how_long_they_take(trainer, work, monkeypatch, until):
    """A clock that jumps by 10 ms an iteration: slices grow to about `SLICE_S` and no further."""
    now = [0.0]
    monkeypatch.setattr(time, "monotonic", lambda: now[0])
    inner = work.train

    def train(iterations):
        now[0] += 0.01 * iterations
        return inner(iterations)

    work.train = train
    trainer.give(do.Train(iterations=500))
    done = []
    while not done:
        done = trainer.outcomes()
    assert sum(work.slices) == 500
    assert max(work.slices) <= SLICE_S / 0.01 + 1
    assert max(work.slices) >= 40
    assert work.slices[0] == 4


def test_a_failure_reaches_the_loop(trainer, work, until):
    def gate():
        raise MemoryError("not enough\nof it")

    work.gate = gate
    trainer.give(do.Train(iterations=1))
    (done,) = until(trainer.outcomes)
    assert done.event == ev.WorkFailed(text="MemoryError: not enough of it")
    assert "run out of memory" in str(done.error)


def test_networks_that_cannot_be_built_reach_the_loop(until):
    def make():
        raise RuntimeError("no such device")

    trainer = Trainer(make, lambda: None)
    trainer.give(do.Train(iterations=1))
    (done,) = until(trainer.outcomes)
    assert isinstance(done.event, ev.WorkFailed)
    trainer.close(30.0)


class Clock:
    """Time that passes when a test says so."""

    def __init__(self):
        self.now = 0.0

    def __call__(self):
        return self.now


def stalls(trainer, clock, turns):
    """Whether it has stalled after so many turns of a loop, of a second each."""
    for _ in range(turns):
        clock.now += 1.0
        trainer.is_stalled()
    return trainer.is_stalled()


@pytest.mark.parametrize(
    ("first", "job", "patience"),
    [
        (do.Train(iterations=1), do.Train(iterations=1), 1),
        (do.Mix(arrivals=()), do.Train(iterations=1), OTHER_WORK),
        (do.Train(iterations=1), do.Score(), OTHER_WORK),
        (do.Train(iterations=1), do.Save(checks=True), CHECKING),
    ],
)
def test_a_thread_that_gives_no_sign_has_stalled(work, monkeypatch, first, job, patience):
    """Idle threads have nothing to give a sign of; the first slice and other work take longer."""
    clock = Clock()
    monkeypatch.setattr(time, "monotonic", clock)
    begun, go_on = threading.Event(), threading.Event()

    def hang():
        begun.set()
        go_on.wait()

    trainer = Trainer(lambda: work, lambda: None, stalled_s=2.0)
    trainer.give(first)  # builds the networks
    while not trainer.outcomes():
        pass
    clock.now = 1000.0
    assert not trainer.is_stalled()  # idle
    if isinstance(job, do.Train):
        work.gate = hang
    else:
        monkeypatch.setattr(work, "verdicts" if isinstance(job, do.Save) else "score", hang)
    trainer.give(job)
    begun.wait()
    assert not stalls(trainer, clock, turns=2 * patience)
    clock.now += 0.1
    assert trainer.is_stalled()
    go_on.set()
    while not trainer.outcomes():
        pass
    assert not trainer.is_stalled()
    trainer.close(30.0)


@pytest.mark.parametrize(("took_s", "limit_s"), [(0.125, 2), (1, 8), (100, 2 * OTHER_WORK)])
def test_a_slow_machine_gets_longer_for_an_iteration(work, monkeypatch, took_s, limit_s):
    clock, begun, go_on = Clock(), threading.Event(), threading.Event()
    monkeypatch.setattr(time, "monotonic", clock)
    work.gate = lambda: setattr(clock, "now", took_s)
    trainer = Trainer(lambda: work, lambda: None, stalled_s=2.0)
    trainer.give(do.Train(iterations=1))
    while not trainer.outcomes():
        pass
    work.gate = lambda: (begun.set(), go_on.wait())
    trainer.give(do.Train(iterations=1))
    begun.wait()
    assert not stalls(trainer, clock, turns=limit_s)
    assert stalls(trainer, clock, turns=1)
    go_on.set()
    trainer.close(30.0)


def building(work):
    """A trainer whose networks are being built, and what lets that go on."""
    begun, go_on = threading.Event(), threading.Event()

    def make():
        begun.set()
        go_on.wait()
        return work

    trainer = Trainer(make, lambda: None, stalled_s=2.0)
    trainer.give(do.Train(iterations=1))
    begun.wait()
    return trainer, go_on


def test_a_process_that_was_stopped_has_not_stalled(work, monkeypatch):
    """As with SIGSTOP, or a laptop that sleeps: the loop did not turn either."""
    clock = Clock()
    monkeypatch.setattr(time, "monotonic", clock)
    trainer, go_on = building(work)
    assert not stalls(trainer, clock, turns=2 * OTHER_WORK)
    clock.now += 3600.0
    assert not trainer.is_stalled()
    clock.now += 0.1
    assert trainer.is_stalled(), "what came before still counts"
    go_on.set()
    trainer.close(30.0)


def test_the_networks_take_longer_to_build_than_a_slice_to_train(work, monkeypatch):
    clock = Clock()
    monkeypatch.setattr(time, "monotonic", clock)
    trainer, go_on = building(work)
    assert not stalls(trainer, clock, turns=2 * OTHER_WORK)
    go_on.set()
    trainer.close(30.0)


@pytest.mark.parametrize("took_s", [0.01, 0.3, 0.6, 100.0])
def test_a_slice_fills_both_lanes_of_a_site_model(work, took_s):
    trainer = Trainer(lambda: work, lambda: None, together=2)
    trainer.close(30.0)
    for count in range(1, 9):
        trainer._resize(count, took_s)
        assert trainer._slice in range(2, 1000, 2)


def test_a_round_of_its_own_length_is_announced_and_its_losses_are_means_over_iterations(work):
    announced, done = [], threading.Event()
    work.begin_round, work.is_news = announced.append, lambda: False
    work.train = lambda count: (1.0, 10.0) if count > 1 else (6.0, 0.0)
    trainer = Trainer(lambda: work, done.set)
    trainer.give(do.TrainRound(iterations=FIRST_SLICE + 1))
    assert done.wait(30.0)
    trainer.close(30.0)
    event, total = trainer.outcomes()[0].event, FIRST_SLICE + 1
    assert (announced, event.iterations, event.is_news) == ([total], total, False)
    assert (event.loss_g, event.loss_d) == ((FIRST_SLICE + 6) / total, 10 * FIRST_SLICE / total)


def resident_mib():
    return int(Path("/proc/self/statm").read_text().split()[1]) * mmap.PAGESIZE / 2**20


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc's heap is trimmed")
def test_holes_in_the_heap_go_back_to_the_system(trainer, monkeypatch):
    monkeypatch.setattr("p2pgan.daemon.loop.TRIM_EVERY_S", 0.0)
    blocks = [np.ones(2**16, np.uint8) for _ in range(2048)]
    del blocks[::2]  # 64 MiB, between blocks that stay
    before = resident_mib()
    trainer.give(do.Save())
    trainer.close(30.0)
    assert before - resident_mib() > 32
