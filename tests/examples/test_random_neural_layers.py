"""examples/thesis/random_neural_layers.py: the layer's equation, and the tables on the digits."""

import runpy
from pathlib import Path
from types import SimpleNamespace

import pytest
import torch

import p2pgan

PATH = Path(__file__).parents[2] / "examples/thesis/random_neural_layers.py"
example = SimpleNamespace(**runpy.run_path(str(PATH)))


@pytest.fixture(autouse=True)
def seeded():
    with torch.random.fork_rng():
        torch.manual_seed(0)
        yield


def test_the_activation_is_that_of_a_naive_loop_with_no_negative_weight():
    layer, x = example.RandomNeuralLayer(5, 3).double(), torch.rand(4, 5, dtype=torch.float64)
    for weight in layer.parameters():
        torch.nn.init.normal_(weight)
    layer.mu.data[0] = -1
    plus, minus, mu = layer.plus.tolist(), layer.minus.tolist(), layer.mu.tolist()
    for inputs, found in zip(x.tolist(), layer(x).tolist(), strict=True):
        for j in range(3):
            n = sum(max(0, plus[j][i]) * inputs[i] for i in range(5))
            d = sum(max(0, minus[j][i]) * inputs[i] for i in range(5)) + max(0.01, mu[j])
            assert found[j] == pytest.approx(n / d, rel=1e-12)


@pytest.mark.parametrize(("table", "shape"), [("5.6", (1, 28, 28)), ("5.7", (3, 32, 32))])
def test_a_random_layer_after_convolutions_gets_no_negative_input(table, shape):
    _, channels, hidden, _ = example.TABLES[table]
    network, seen = example.Network(shape, channels, hidden, ["FCL", "RNL"]), []
    network.layers[-1].register_forward_pre_hook(lambda _, inputs: seen.append(inputs[0]))
    assert network(torch.rand(4, *shape) * 2 - 1).shape == (4, 10)
    assert seen[0].min() == 0


@pytest.mark.slow
def test_training_keeps_the_weights_within_a_step_of_zero():
    learner = p2pgan.Learner(example.Network((1, 8, 8), [], [], ["RNL"]), input_shape=(1, 8, 8))
    run = p2pgan.simulate(model=learner, algorithm="standalone", nodes=1, iterations=40)
    assert min(weight.min() for weight in run.network().parameters()) > -0.005


@pytest.mark.slow
def test_every_row_of_a_table_learns():
    found = example.main("5.6", iterations=80, dataset="digits")
    assert [*found] == ["RNL RNL", "RNL FCL", "FCL RNL", "FCL FCL"]
    assert min(found.values()) > 20
    assert found["FCL RNL"] > 60
