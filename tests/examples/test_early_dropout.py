"""examples/thesis/early_dropout.py: the masks, their schedule and the expected depth."""

import runpy
from pathlib import Path
from types import SimpleNamespace

import pytest
import torch

PATH = Path(__file__).parents[2] / "examples/thesis/early_dropout.py"
example = SimpleNamespace(**runpy.run_path(str(PATH)))


@pytest.fixture(autouse=True)
def seeded():
    with torch.random.fork_rng():
        torch.manual_seed(0)
        yield


@pytest.mark.parametrize("whole", [False, True])
def test_dropping_is_that_of_a_naive_loop_in_its_steps_alone(whole):
    drop, x = example.Drop(0.75, range(1, 3), whole).double(), torch.randn(20, 4).double()
    for step in range(4):
        torch.manual_seed(step)
        draws = torch.rand(20, 1 if whole else 4, dtype=torch.float64).expand(20, 4)
        p = 0.75 if step in (1, 2) else 1
        pairs = zip(x.flatten().tolist(), draws.flatten().tolist(), strict=True)
        naive = [value / p if draw < p else 0 for value, draw in pairs]
        torch.manual_seed(step)
        assert drop(x).flatten().tolist() == pytest.approx(naive, rel=1e-7)


def test_evaluation_drops_and_counts_nothing():
    drop, x = example.Drop(0.5, range(9)).eval(), torch.randn(20, 4)
    assert torch.equal(drop(x), x)
    assert drop.step == 0


def test_the_expected_depth_is_that_of_the_formula():
    blocks, L = example.Network(4, 0, 0.4, range(1)).blocks, example.BLOCKS
    kept = [block[-1].kept for block in blocks]
    assert kept == pytest.approx([0.8, 0.6, 0.4])
    assert sum(kept) == pytest.approx(L - (L + 1) * (1 - 0.4) / 2)
    depth = sum((block[-1](torch.ones(20000, 1)) > 0).double().mean() for block in blocks)
    assert depth.item() == pytest.approx(sum(kept), abs=0.03)


@pytest.mark.slow
def test_a_run_counts_its_steps_and_late_dropout_follows_its_seed():
    network = example.Network(4, 0.5, 1, range(5, 9))
    data = [torch.rand(100, example.SIDE**2), torch.arange(100) % 10] * 2
    one, other = (example.train(network, data, 9, seed=0).network() for _ in range(2))
    assert one.blocks[0][2].step == 9
    assert torch.equal(one.first.weight, other.first.weight)


@pytest.mark.slow
def test_each_case_learns_in_its_own_way():
    found = example.main("digits", iterations=40, seeds=1, regimes=["overfits"])
    assert len({loss for loss, _ in found.values()}) == len(example.CASES)
    assert min(accuracy for _, accuracy in found.values()) > 60
