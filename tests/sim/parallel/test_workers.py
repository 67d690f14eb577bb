"""Worker processes: the same result as one process, and clear ends of every kind."""

import multiprocessing
import os
import signal
import sys
import time
from collections import deque
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock, call

import numpy as np
import pytest
import torch

from p2pgan.config.run import RunConfig
from p2pgan.config.training import EngineConfig, TrainConfig
from p2pgan.errors import ConfigError, RankLostError
from p2pgan.gan.checkpoint import Memory
from p2pgan.gan.cohort import Cohort
from p2pgan.gan.tasks import Losses
from p2pgan.plan.batches import ShardBatches
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.prepare import prepare
from p2pgan.sim.parallel import workers as module
from p2pgan.sim.parallel.workers import WorkerPool, trainees
from p2pgan.types import NETS
from tests.sim.lockstep.untrained import small_plan

ENDLESS = 10**9
"""Iterations that no test waits for."""

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not sys.platform.startswith("linux"), reason="no forks here"),
]


def experiment(**settings):
    return prepare(RunConfig(nodes=5, seed=3, **settings), Path())


@pytest.fixture
def pool():
    prepared = experiment()
    pool = WorkerPool(prepared, prepared.nodes, 2)
    yield pool
    pool.close()


def is_gone(pid):
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return True
    return False


def pids(pool):
    return [worker.pid for worker in pool._workers if worker.pid is not None]


@pytest.mark.parametrize("loss", ["nonsaturating", "wgan-gp"])
@pytest.mark.parametrize("ema", [0.0, 0.9])
def test_a_pool_equals_a_cohort(loss, ema):
    """In its vectors and losses, over several rounds, with mixing in between, up to rounding."""
    prepared = experiment(train=TrainConfig(loss=loss, ema=ema))
    cohort, pool = prepared.cohort(prepared.nodes), WorkerPool(prepared, prepared.nodes, 2)
    try:
        for iterations in (3, 1, 2):
            mine, wanted = pool.train(iterations), cohort.train(iterations)
            np.testing.assert_allclose(mine.d, wanted.d, rtol=1e-4)
            np.testing.assert_allclose(mine.g, wanted.g, rtol=1e-4)
            for net in NETS:
                torch.testing.assert_close(
                    pool.vectors[net], cohort.vectors[net], rtol=0, atol=1e-4
                )
                for vectors in (pool.vectors[net], cohort.vectors[net]):
                    vectors[0].copy_(vectors.mean(0))
            torch.testing.assert_close(pool.scored, cohort.scored, rtol=0, atol=1e-4)
    finally:
        pool.close()


def test_a_pool_trains_some_of_its_nodes_as_a_cohort_does():
    """Also where a worker has none of them."""
    prepared = experiment()
    cohort, pool = prepared.cohort(prepared.nodes), WorkerPool(prepared, prepared.nodes, 2)
    try:
        for chosen in ([0, 1], [1, 3, 4], [4]):
            mine, wanted = pool.train(2, chosen), cohort.train(2, chosen)
            still = [node not in chosen for node in range(5)]
            assert np.isnan(mine.d).tolist() == np.isnan(mine.g).tolist() == still
            np.testing.assert_allclose(mine.d, wanted.d, rtol=1e-4)
            for net in NETS:
                torch.testing.assert_close(
                    pool.vectors[net], cohort.vectors[net], rtol=0, atol=1e-4
                )
    finally:
        pool.close()


def test_two_pools_of_one_seed_are_the_same_to_the_bit():
    def trained():
        prepared = experiment()
        pool = WorkerPool(prepared, prepared.nodes, 2)
        pool.train(4)
        pool.close()
        return pool.vectors["G"].clone()

    assert torch.equal(trained(), trained())


def test_closing_ends_the_workers_at_once(pool):
    workers = pids(pool)
    assert len(workers) == 2
    pool.close()
    assert all(map(is_gone, workers))


def test_a_worker_that_dies_ends_the_training_with_one_error(pool):
    workers = pids(pool)
    os.kill(workers[1], signal.SIGKILL)
    with pytest.raises(RankLostError, match="worker 1") as caught:
        pool.train(1)
    assert "SIGKILL" in str(caught.value)
    assert all(map(is_gone, workers))


@pytest.mark.parametrize("index", [0, 1])
def test_a_worker_that_dies_amid_a_long_round_is_noticed_at_once(pool, index):
    """The others would train for hours."""
    workers = pids(pool)
    with ThreadPoolExecutor(1) as threads:
        training = threads.submit(pool.train, ENDLESS)
        os.kill(workers[index], signal.SIGKILL)
        with pytest.raises(RankLostError, match=f"worker {index}"):
            training.result(timeout=60)
    assert all(map(is_gone, workers))


@pytest.mark.parametrize(
    ("error", "kind", "told"),
    [
        (ValueError, RankLostError, "ValueError: no room"),
        (MemoryError, ConfigError, "out of memory"),
    ],
)
def test_what_goes_wrong_in_a_worker_is_told(monkeypatch, error, kind, told):
    def full(self, nodes, count):
        raise error("no room")

    monkeypatch.setattr(ShardBatches, "__call__", full)
    prepared = experiment()
    pool = WorkerPool(prepared, prepared.nodes, 2)
    with pytest.raises(kind, match=told):
        pool.train(1)


def test_a_config_error_in_a_worker_keeps_all_its_fields(monkeypatch):
    error = ConfigError(message="the step failed", at="own.py", hint="fix it")

    def failing(self, nodes, count):
        raise error

    monkeypatch.setattr(ShardBatches, "__call__", failing)
    prepared = experiment()
    pool = WorkerPool(prepared, prepared.nodes, 2)
    with pytest.raises(ConfigError) as caught:
        pool.train(1)
    assert caught.value.fields == error.fields


def test_workers_leave_ctrl_c_to_their_parent(pool):
    """A terminal sends it to all of them; the round goes on to its end."""
    pool.train(1)  # they are certainly at work by now
    for pid in pids(pool):
        os.kill(pid, signal.SIGINT)
    assert pool.train(1).d.shape == (5,)


def test_an_interrupt_of_the_parent_ends_the_workers(pool, monkeypatch):
    workers = pids(pool)

    def interrupted():
        raise KeyboardInterrupt

    monkeypatch.setattr(pool, "_answers", interrupted)
    with pytest.raises(KeyboardInterrupt):
        pool.train(ENDLESS)
    assert all(map(is_gone, workers))


def train_and_die(pipe):
    torch.set_num_threads(1)
    prepared = experiment()
    pool = WorkerPool(prepared, prepared.nodes, 2)
    pipe.send(pids(pool))
    pool._order(0, ENDLESS, [0])
    os.kill(os.getpid(), signal.SIGKILL)


@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
def test_workers_end_with_a_parent_that_is_killed():
    """At once, and not after a round that may take hours."""
    context = multiprocessing.get_context("fork")
    ours, theirs = context.Pipe()
    parent = context.Process(target=train_and_die, args=(theirs,))
    parent.start()
    theirs.close()
    orphans = ours.recv()
    parent.join()
    assert len(orphans) == 2
    deadline_s = time.monotonic() + 60
    while not all(map(is_gone, orphans)):  # orphans cannot be joined
        assert time.monotonic() < deadline_s, "workers outlive their parent"
        time.sleep(0.01)


@pytest.mark.parametrize(("nodes", "threads", "kind"), [(5, 2, Cohort), (10, 2, WorkerPool)])
def test_small_simulations_train_in_one_process(nodes, threads, kind):
    prepared = prepare(RunConfig(nodes=nodes, engine=EngineConfig(threads=threads)), Path())
    chosen = trainees(prepared, prepared.nodes)
    assert type(chosen) is kind
    if isinstance(chosen, WorkerPool):
        chosen.close()


def test_a_pool_remembers_and_recalls_as_a_cohort_does():
    prepared = experiment()
    cohort, pool = prepared.cohort(prepared.nodes), WorkerPool(prepared, prepared.nodes, 2)
    try:
        node = len(prepared.nodes) - 1
        for trained in (cohort, pool):
            trained.train(3)
        memory = pool.remember(node)
        assert memory == cohort.remember(node)
        assert memory.moments.keys() == {"G", "D"}
        saved = {net: vectors[node].clone() for net, vectors in pool.vectors.items()}
        pool.train(2)
        for net, vector in saved.items():
            pool.vectors[net][node].copy_(vector)
        pool.recall(node, memory)
        pool.train(2, [node])
        cohort.train(2)
        for net in NETS:
            torch.testing.assert_close(pool.vectors[net][node], cohort.vectors[net][node])
        assert pool.remember(node).streams == cohort.remember(node).streams
    finally:
        pool.close()


def test_workers_outlive_a_sigterm_to_all_processes(pool):
    """Their parent needs them to finish the round that it saves."""
    pool.train(1)
    for pid in pids(pool):
        os.kill(pid, signal.SIGTERM)
    assert np.isfinite(pool.train(1).d).all()


class End:
    """One end of a pipe in memory. Reading from the parent's end lets the worker catch up."""

    def __init__(self, inbox, outbox):
        self.inbox, self.send_bytes, self.work = inbox, outbox.append, lambda: None

    def recv_bytes(self):
        self.work()
        if not self.inbox:
            raise EOFError
        return self.inbox.popleft()

    def close(self): ...


@pytest.fixture
def unforked(monkeypatch):
    """A pool of four nodes whose two workers run in this process, and their mocked cohorts."""
    plan, cohorts = small_plan("nodes=4"), {node: Mock(scored=[0, 0]) for node in "02"}

    def pipe():
        there, back = deque(), deque()
        return End(back, there), End(there, back)

    def process(target, args, **_):
        args[-1][-1].work = lambda: target(*args)
        return Mock(exitcode=1)

    context = SimpleNamespace(Pipe=pipe, Process=process)
    monkeypatch.setattr(module, "multiprocessing", SimpleNamespace(get_context=lambda _: context))
    for name, value in {"signal": Mock(), "threading": Mock(), "wait": reversed}.items():
        monkeypatch.setattr(module, name, value)
    monkeypatch.setattr(module, "Connection", End)
    monkeypatch.setattr(torch, "set_num_threads", lambda _: None)
    monkeypatch.setattr(LoadedPlan, "cohort", lambda _, nodes, **__: cohorts[nodes[0]])
    pool = WorkerPool(plan, plan.nodes, 2)
    yield pool, *cohorts.values()
    pool.close()


@pytest.mark.always
@pytest.mark.parametrize(
    ("order", "arguments", "answer"),
    [
        ("align", (5, 7), None),
        ("pack", (9,), b"images"),
        ("take", (b"images",), None),
        ("remember", (), Memory(store=b"kept")),
        ("recall", (Memory(store=b"kept"),), None),
        ("state", (), b"state"),
        ("restore", (b"state",), None),
    ],
)
def test_an_order_for_one_node_reaches_its_place_in_its_worker(unforked, order, arguments, answer):
    pool, first, second = unforked
    getattr(second, order).return_value = answer
    assert getattr(pool, order)(3, *arguments) == answer
    assert (first.mock_calls, second.mock_calls) == ([], [getattr(call, order)(1, *arguments)])


@pytest.mark.always
def test_losses_come_in_the_order_of_nodes_whichever_worker_answers_first(unforked):
    pool, first, second = unforked
    first.train.return_value = Losses(d=np.float32([1, 2]), g=np.float32([5, 6]))
    second.train.return_value = Losses(d=np.float32([3, 4]), g=np.float32([7, 8]))
    losses = pool.train(9, [1, 2, 3])
    assert (losses.d.tolist(), losses.g.tolist()) == ([1, 2, 3, 4], [5, 6, 7, 8])
    assert (first.mock_calls, second.mock_calls) == ([call.train(9, [1])], [call.train(9, [0, 1])])


@pytest.mark.always
def test_only_the_named_nodes_and_networks_forget_or_replay(unforked):
    pool, first, second = unforked
    pool.forget([0, 3], ["D"])
    pool.replay([1])
    assert first.mock_calls == [call.forget([0], ["D"]), call.replay([1])]
    assert second.mock_calls == [call.forget([1], ["D"]), call.replay([])]


@pytest.mark.always
@pytest.mark.parametrize(
    ("error", "kind"),
    [(ConfigError(message="odd", at="x"), ConfigError), (KeyError("odd"), RankLostError)],
)
def test_only_an_error_in_the_configuration_keeps_its_type_in_the_parent(unforked, error, kind):
    pool, _, second = unforked
    second.state.side_effect = error
    with pytest.raises(kind, match="odd"):
        pool.state(2)
