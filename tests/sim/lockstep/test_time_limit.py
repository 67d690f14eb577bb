"""A run ends when it has used its processor time, however wrong its first estimate was."""

import multiprocessing
import sys
import time
from types import SimpleNamespace

import numpy as np
import pytest

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import with_settings
from p2pgan.plan.length import Length
from p2pgan.sim.lockstep.run import simulate
from p2pgan.sim.lockstep.simulation import processor_s
from p2pgan.sim.lockstep.time_limit import ProcessorLimit


class Rounds:
    """Stands in for a simulation whose iterations cost known seconds."""

    def __init__(self, iterations, every):
        self.length = Length(iterations, every, 0, 1)
        self.costs, self.iterations, self.round = SimpleNamespace(processor_s=0.0), 0, 0

    def end_at(self, iterations):
        self.length = self.length._replace(iterations=iterations)
        assert self.round < self.length.rounds

    def play(self, limit, cost_s):
        while left := self.length.iterations - self.iterations:
            count = min(left, self.length.exchange_every)
            self.costs.processor_s += sum(
                map(cost_s, range(self.iterations, self.iterations + count))
            )
            self.iterations, self.round = self.iterations + count, self.round + 1
            limit.after_round(self)


@pytest.mark.parametrize("seed", range(30))
def test_a_run_uses_its_time_within_three_percent(seed):
    rng = np.random.default_rng(seed)
    warm_up, later = rng.integers(0, 500), rng.uniform(0.5, 3)
    run = Rounds(int(3000 * rng.uniform(0.2, 5)), int(rng.integers(1, 100)))
    run.play(
        ProcessorLimit(5), lambda done: rng.uniform(0.08, 0.12) * (1 if done < warm_up else later)
    )
    assert run.costs.processor_s == pytest.approx(300, rel=0.03)


def test_without_minutes_a_run_keeps_its_iterations():
    run = Rounds(100, 7)
    run.play(ProcessorLimit(0), lambda done: 1000.0)
    assert run.iterations == 100


@pytest.mark.slow
@pytest.mark.parametrize("algorithm", ["gossip", "md-gan"])
@pytest.mark.parametrize("total", [25, 55])
def test_a_run_with_a_corrected_length_ends_like_one_planned_so(tmp_path, algorithm, total):
    def played(iterations, name):
        settings = {"algorithm": algorithm, "nodes": 2, "exchange_every": 10, "device": "cpu"}
        settings |= {"iterations": iterations, "score.samples": 20, "score.every": 2}
        config = with_settings(RunConfig(), settings)

        def correct(simulation):
            if simulation.round == 1:
                simulation.end_at(total)

        summary = simulate(config, tmp_path, tmp_path / name, correct).summary
        return [summary[key] for key in ("iterations", "rounds", "scores", "outcome")]

    assert played(40, "corrected") == played(total, "planned")


def _work(channel):
    while time.process_time() < 0.2:
        pass
    channel.send("done")
    channel.recv()


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has worker processes")
@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_the_time_of_a_worker_counts_while_it_lives_and_afterwards():
    context, before_s = multiprocessing.get_context("fork"), processor_s() - time.process_time()
    ours, theirs = context.Pipe()
    worker = context.Process(target=_work, args=(theirs,))
    worker.start()
    ours.recv()
    during_s = processor_s() - time.process_time()
    ours.send("end")
    worker.join()
    assert during_s - before_s > 0.15
    assert processor_s() - time.process_time() - before_s > 0.15
