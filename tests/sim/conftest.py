"""Tiny simulated runs, and ranks that are threads of this process."""

import itertools
import queue
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import torch

from p2pgan.config.run import RunConfig
from p2pgan.config.training import ScoreConfig
from p2pgan.sim.lockstep.run import simulate
from p2pgan.sim.output import Finished
from p2pgan.sim.parallel.ranks import Ranks
from p2pgan.sim.virtual.worker import VirtualWorker
from p2pgan.sim.virtual.world import World

NOWHERE = Path("no-data-needed")
PATIENCE_S = 60

Simulate = Callable[..., Finished]


@pytest.fixture(autouse=True)
def one_thread():
    """A second thread nearly doubles the processor time of runs this small."""
    before = torch.get_num_threads()
    torch.set_num_threads(1)
    yield
    torch.set_num_threads(before)


@pytest.fixture
def simulated(tmp_path):
    """Runs three nodes for 40 iterations in 4 rounds, unless told otherwise."""

    def run(name="run", on_round=lambda simulation: None, ranks=None, **settings):
        defaults = {
            "nodes": 3,
            "iterations": 40,
            "exchange_every": 10,
            "device": "cpu",
            "score": ScoreConfig(samples=50, every=2),
        }
        config = RunConfig(**defaults | settings)
        return simulate(config, NOWHERE, tmp_path / name, on_round, ranks=ranks)

    return run


@pytest.fixture
def split(simulated):
    """Runs MD-GAN of three workers, for 9 iterations in rounds of 3, unless told otherwise."""

    def run(name="run", **settings):
        defaults = {
            "algorithm": "md-gan",
            "iterations": 9,
            "exchange_every": 3,
            "score": ScoreConfig(samples=20, every=0),
        }
        return simulated(name, **defaults | settings)

    return run


class Room:
    """Where ranks meet that are threads; counts the values that travel."""

    def __init__(self, count):
        self.count = count
        self.barrier = threading.Barrier(count, timeout=PATIENCE_S)
        self.values = [torch.empty(0)] * count
        ways = itertools.permutations(range(count), 2)
        self.boxes = {way: queue.Queue() for way in ways}
        self.sent = {}

    def run(self, action):
        """What an action returns or raises at every rank."""

        def run_one(rank):
            try:
                return action(Ranks(Seat(self, rank)))
            except BaseException as error:  # for the test to look at
                if isinstance(error, threading.BrokenBarrierError | queue.Empty):
                    raise
                return error

        with ThreadPoolExecutor(self.count) as pool:
            return list(pool.map(run_one, range(self.count)))


class Seat:
    """A link over a room."""

    def __init__(self, room, rank):
        self.rank, self.count, self._room = rank, room.count, room

    def add(self, values):
        assert values.dtype == torch.float64
        assert values.device.type == "cpu"
        self._room.values[self.rank] = values.clone()
        self._room.barrier.wait()
        assert len({tuple(other.shape) for other in self._room.values}) == 1
        total = torch.stack(self._room.values).sum(0)
        self._room.barrier.wait()
        return total

    def swap(self, outgoing, incoming):
        assert self.rank not in {*outgoing, *incoming}
        for rank, vectors in outgoing.items():
            assert vectors.dtype == torch.float32
            assert vectors.numel()
            way = (self.rank, rank)
            self._room.sent[way] = self._room.sent.get(way, 0) + vectors.numel()
            self._room.boxes[way].put(vectors.flatten().clone())
        came = [self._room.boxes[rank, self.rank].get(timeout=PATIENCE_S) for rank in incoming]
        assert [len(values) for values in came] == list(incoming.values())
        return came


@pytest.fixture(scope="session")
def room():
    """A room for so many ranks."""
    return Room


@pytest.fixture
def slow_down(monkeypatch):
    """Returns a function that makes the machines of one speed so many `times` slower in mid-run."""
    give, usual_s = VirtualWorker.give, World.iteration_s

    def plan(iteration_s, times, from_s):
        def give_slowly(worker, job):
            if worker._timeline.now > from_s and worker.iteration_s == pytest.approx(iteration_s):
                worker.iteration_s *= times
            give(worker, job)

        monkeypatch.setattr(VirtualWorker, "give", give_slowly)
        # The checkers would take the longer rounds for a hang.
        monkeypatch.setattr(World, "iteration_s", lambda world, node: times * usual_s(world, node))

    return plan
