"""examples/thesis/gan_attack.py, on the embedded digits."""

import math
import runpy
from pathlib import Path
from types import SimpleNamespace

import pytest
import torch

import p2pgan

PATH = Path(__file__).parents[2] / "examples/thesis/gan_attack.py"
example = SimpleNamespace(**runpy.run_path(str(PATH)))


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:a private run scales each image")
def test_the_member_gets_the_victims_digits_and_fewer_under_noise(tmp_path):
    x, y, _, _ = p2pgan.dataset("digits")
    with torch.random.fork_rng():
        found = example.main(x, y, [1], iterations=120, picture=tmp_path / "attack.png")
    real, alone, attack, private = found.values()
    assert real[0] > 0.9
    assert attack[0] > 0.7
    assert alone[0] < 0.2
    assert private[0] < attack[0] - 0.3
    assert real[1] < attack[1] < private[1]
    assert (tmp_path / "attack.png").read_bytes()[:4] == b"\x89PNG"


@pytest.mark.parametrize(("net", "receivers"), [("G", []), ("D", ["1"])])
def test_no_generator_travels(net, receivers):
    at = p2pgan.Exchange(node="0", neighbors=("1",), overlay={}, nets=(net,))
    assert list(example.only_discriminators(at)) == receivers


def test_the_measures_are_those_of_a_naive_loop():
    rng = torch.Generator().manual_seed(0)
    x, victims = torch.rand(2, 130, 1, 2, 2, generator=rng, dtype=torch.float64)
    y = torch.randint(4, (130,), generator=rng)
    rows, others = x.flatten(1).tolist(), victims.flatten(1).tolist()
    right = sum(row.index(max(row)) == label for row, label in zip(rows, y.tolist(), strict=True))
    distance = sum(min(math.dist(row, other) for other in others) / math.sqrt(4) for row in rows)
    found = example.measure(torch.nn.Flatten(), x, y, victims)
    assert found == (pytest.approx(right / 130), pytest.approx(distance / 130, rel=1e-12))


def test_mnist_is_read_at_half_its_size(monkeypatch):
    x = torch.tensor([[-1.0] * 784, [1, 1, 1, -1] * 196]).view(2, 1, 28, 28)
    monkeypatch.setattr(p2pgan, "dataset", {"mnist": (x, torch.tensor([7, 3]), None, None)}.get)
    x, y = example.mnist()
    assert x.tolist() == [[[[-1.0] * 14] * 14], [[[1.0, 0.0] * 7] * 14]]
    assert y.tolist() == [7, 3]
