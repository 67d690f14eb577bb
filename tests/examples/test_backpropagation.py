"""examples/thesis/backpropagation.py against the sources' equations, one number at a time."""

import math
import runpy
from pathlib import Path
from types import SimpleNamespace

import pytest
import torch

PATH = Path(__file__).parents[2] / "examples/thesis/backpropagation.py"
example = SimpleNamespace(**runpy.run_path(str(PATH)))


def sigmoid(z):
    return 1 / (1 + math.exp(-z))


PHI = {"identity": lambda z: z, "sigmoid": sigmoid, "relu": lambda z: max(0.0, z)}
SLOPE = {
    "identity": lambda z: 1.0,
    "sigmoid": lambda z: math.exp(-z) / (1 + math.exp(-z)) ** 2,
    "relu": lambda z: float(z > 0),
}


def naive(network, x, y):
    """The error L of one example, and its gradient by equations 1.11 and 1.12."""
    layers = [(W.tolist(), name) for W, name in network]
    z, a = [], [[1.0, *x]]
    for W, name in layers:
        z.append([sum(w * value for w, value in zip(row, a[-1], strict=True)) for row in W])
        a.append([1.0, *map(PHI[name], z[-1])])
    errors = [a[-1][1 + j] - y[j] for j in range(len(y))]
    delta = {len(layers) - 1: [e * SLOPE[layers[-1][1]](z[-1][j]) for j, e in enumerate(errors)]}
    for k in reversed(range(len(layers) - 1)):
        above = layers[k + 1][0]
        delta[k] = [
            sum(d * above[p][1 + j] for p, d in enumerate(delta[k + 1])) * SLOPE[layers[k][1]](zj)
            for j, zj in enumerate(z[k])
        ]
    gradients = [[[d * value for value in a[k]] for d in delta[k]] for k in range(len(layers))]
    return sum(e * e for e in errors) / 2, [torch.tensor(g, dtype=torch.float64) for g in gradients]


@pytest.mark.parametrize("hidden", PHI)
def test_cost_gradient_and_step_are_those_of_the_equations(hidden):
    rng = torch.Generator().manual_seed(1)
    network = example.random_network([6, 5, 4, 3], hidden, rng)
    network[-1] = network[-1][0], "sigmoid"  # so that φ' counts in the output layer too
    x, y = (torch.randn(7, size, generator=rng, dtype=torch.float64) for size in (6, 3))
    each = [naive(network, *pair) for pair in zip(x.tolist(), y.tolist(), strict=True)]
    assert example.cost(network, x, y).item() == pytest.approx(sum(L for L, _ in each) / 7, 1e-13)
    gradients, stepped = example.backward(network, x, y), example.descend(network, x, y, 0.3)
    for k, (W, _) in enumerate(network):
        mean = sum(gradient[k] for _, gradient in each) / 7
        torch.testing.assert_close(gradients[k], mean, rtol=0, atol=1e-14)
        torch.testing.assert_close(stepped[k][0], W - 0.3 * mean, rtol=0, atol=1e-14)


def test_the_chain_of_three_neurons_has_the_lectures_gradients():
    (b1, w1), (b2, w2), (b3, w3) = layers = [(0.1, 0.7), (-0.4, 1.3), (0.2, -0.9)]
    x, y = 0.5, 2.0
    a1 = sigmoid(w1 * x + b1)
    a2 = sigmoid(w2 * a1 + b2)
    e3 = w3 * a2 + b3 - y
    e2 = e3 * w3 * a2 * (1 - a2)
    e1 = e2 * w2 * a1 * (1 - a1)
    matrices = torch.tensor(layers, dtype=torch.float64).split(1)
    network = list(zip(matrices, ["sigmoid", "sigmoid", "identity"], strict=True))
    found = example.backward(network, *torch.tensor([[[x]], [[y]]], dtype=torch.float64))
    expected = [e1, e1 * x, e2, e2 * a1, e3, e3 * a2]
    assert torch.cat(found).flatten().tolist() == pytest.approx(expected, rel=1e-13)


def test_autograd_exposes_a_wrong_derivative(monkeypatch):
    monkeypatch.setitem(example.ACTIVATIONS, "sigmoid", (torch.sigmoid, torch.sigmoid))
    network = example.random_network([2, 4, 1], "sigmoid", torch.Generator().manual_seed(0))
    assert example.against_autograd(network, example.XOR_X, example.XOR_Y) > 1e-3


@pytest.mark.slow
def test_it_agrees_with_autograd_and_learns_exclusive_or():
    *differences, by_hand, before, after = example.main(steps=1500).values()
    assert len(differences) == 3
    assert max(differences) < 1e-14
    assert by_hand == 0
    assert before > 0.125  # the best that a single layer can do
    assert after < 1e-4
