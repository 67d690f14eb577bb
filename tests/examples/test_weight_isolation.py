"""examples/thesis/weight_isolation.py: the LSTM's equations, and what stays fixed."""

import copy
import math
import runpy
from pathlib import Path
from types import SimpleNamespace

import pytest
import torch
from torch import nn

PATH = Path(__file__).parents[2] / "examples/thesis/weight_isolation.py"
example = SimpleNamespace(**runpy.run_path(str(PATH)))


@pytest.fixture(autouse=True)
def seeded():
    with torch.random.fork_rng():
        torch.manual_seed(0)
        yield


def sigmoid(z):
    return 1 / (1 + math.exp(-z))


def test_the_lstm_is_that_of_a_naive_loop():
    lstm, x = example.LSTM(3).double(), torch.randn(2, 5, dtype=torch.float64)
    W, b = lstm.gates.weight.tolist(), lstm.gates.bias.tolist()
    for values, found in zip(x.tolist(), lstm(x).tolist(), strict=True):
        h, c = [0.0] * 3, [0.0] * 3
        for x_t in values:
            z = [
                b[r] + W[r][0] * x_t + sum(W[r][1 + k] * h[k] for k in range(3)) for r in range(12)
            ]
            for j in range(3):
                i, f, g, o = z[j::3]
                c[j] = sigmoid(f) * c[j] + sigmoid(i) * math.tanh(g)
                h[j] = sigmoid(o) * math.tanh(c[j])
        assert found == pytest.approx(h, rel=1e-12)


@pytest.mark.slow
def test_the_stillest_neurons_stay_as_they_are_and_the_others_train():
    first = nn.Sequential(nn.Linear(24, 8), nn.Tanh(), nn.Linear(8, 1))
    warm = copy.deepcopy(first)
    warm[0].weight.data += 0.01 * torch.tensor([5, -1, 7, 2, -8, 3, 6, -4])[:, None]
    network, x = example.isolate(first, warm, 0.5, "stillest"), torch.randn(6, 24)
    torch.testing.assert_close(network(x), warm(x))
    trained, _, _ = example.train(network, 10, seed=0)
    assert torch.equal(trained[0].fixed_W, warm[0].weight[[1, 3, 5, 7]])
    is_same = torch.isclose(trained[0](x), warm[0](x), atol=1e-6).all(0)
    assert is_same.tolist() == [False, True] * 4


def test_a_target_lies_six_hours_ahead_and_no_test_hour_is_trained_on():
    x, y, x_test, _ = example.series(500)
    assert torch.equal(y[:-6, 0], x[6:, -1])
    assert (len(x), len(x_test)) == (400 - 29, 100 - 29)
    assert not torch.isin(x_test, torch.cat([x, y], 1)).any()


@pytest.mark.slow
def test_isolating_one_neuron_changes_little_and_most_of_them_slows_learning():
    found = example.main(share=0.95, warm_up=1, iterations=8, width=64)
    for name in ("perceptron", "LSTM"):
        assert found[name, "one neuron"][0] == pytest.approx(found[name, "none"][0], rel=0.05)
    assert found["perceptron", "none"][0] < found["perceptron", "stillest"][0]
