"""examples/thesis/critical_periods.py: the Fisher information, the blur and the stages."""

import runpy
from pathlib import Path
from types import SimpleNamespace

import pytest
import torch

PATH = Path(__file__).parents[2] / "examples/thesis/critical_periods.py"
example = SimpleNamespace(**runpy.run_path(str(PATH)))


@pytest.fixture(autouse=True)
def seeded():
    with torch.random.fork_rng():
        torch.manual_seed(0)
        yield


def test_the_traces_are_those_of_a_naive_loop():
    network, x = example.convolutional(1, 8).double(), torch.randn(3, 1, 8, 8).double()
    naive = [0.0] * 3
    for image in x:
        for log_p in network(image[None])[0].log_softmax(0):
            for place, layer in enumerate([network[0], network[2], network[5]]):
                slopes = torch.autograd.grad(log_p, [*layer.parameters()], retain_graph=True)
                naive[place] += (log_p.exp() * sum(s.square().sum() for s in slopes)).item() / 3
    assert example.fisher_traces(network, x) == pytest.approx(naive, rel=1e-12)


def test_blur_takes_fine_stripes_and_leaves_halves():
    stripes, halves = torch.tensor([[1.0, -1] * 4, [1] * 4 + [-1] * 4])
    blurred = example.blur((stripes + halves).expand(1, 1, 8, 8))
    assert blurred[0, 0].tolist() == [[1, 1, 1, 0.5, -0.5, -1, -1, -1]] * 8


@pytest.mark.slow
def test_a_deficit_costs_accuracy_and_the_traces_grow():
    none, early, late = example.main("digits", stages=3, iterations=40).values()
    assert early[0][0] < none[0][0]
    assert late[0] == none[0]
    assert max(early[2][0], late[2][0]) < none[2][0]
    assert early[2][0] > early[0][0] + 0.2
    assert all(first < last for first, last in zip(none[0][1], none[2][1], strict=True))
