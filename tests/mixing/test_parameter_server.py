"""The parameter server against algorithm 2 of the thesis, with its trace of all steps."""

import numpy as np
import pytest
import torch

from p2pgan.mixing.coordinator import ParameterServer


@pytest.mark.parametrize("buffer", [1, 3])
@pytest.mark.parametrize("rule", ["none", "delay", "parameter"])
def test_steps_follow_equations_3_1_to_3_3(rule, buffer):
    rng, size, rate = np.random.default_rng(0), 12, 0.5
    server = ParameterServer(torch.zeros(size), size, rule, buffer, rate)
    theta, trace, waiting = np.zeros(size), [], []
    pulled = dict.fromkeys("abcde", (0, 0))
    for _ in range(60):
        worker = rng.choice([*"abcde"], p=[0.5, 0.2, 0.15, 0.1, 0.05])
        change = rng.normal(size=size) * (rng.random(size) < 0.3)
        version, step = pulled[worker]
        server.push(worker, torch.from_numpy(change).float(), version)
        for k in range(size):
            late = {
                "none": 0,
                "delay": len(trace) - step,
                "parameter": sum(made[k] != 0 for made in trace[step:]),
            }[rule]
            change[k] /= late or 1
        waiting.append(change)
        if len(waiting) == buffer:
            trace.append(np.mean(waiting, 0))
            theta, waiting = theta + rate * trace[-1], []
        server.pull(worker)
        pulled[worker] = server.pushes, len(trace)
        np.testing.assert_allclose(server.model_P, theta, atol=1e-5)


def test_buffers_stay_between_those_of_the_workers():
    server = ParameterServer(torch.ones(2), 1, "none")
    for worker in "abc":
        server.push(worker, torch.tensor([-1.0, 0.01]), 0)
    assert server.model_P.tolist() == pytest.approx([-2, 0.01])


def test_a_worker_that_has_reconnected_is_no_later_than_its_delay():
    server = ParameterServer(torch.zeros(1), 1, "parameter")
    for version in range(5):
        server.push("a", torch.ones(1), version)
        server.pull("a")
    server.push("b", torch.ones(1), 3)
    assert server.model_P.item() == 5.5


@pytest.mark.parametrize(("rule", "factor"), [("none", 0.5), ("delay", 0.5 / 3)])
def test_a_stale_push_reports_its_factor_and_moves_the_buffers_less(rule, factor):
    server = ParameterServer(torch.zeros(2), 1, rule, step_size=0.5)
    for version in range(3):
        server.push("a", torch.zeros(2), version)
    assert server.push("b", torch.tensor([1.0, 8.0]), 0) == factor
    assert server.model_P.tolist() == pytest.approx([factor, 8 / (1 + 3)])
