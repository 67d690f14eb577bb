"""`p2pgan.compare`, as a user calls it."""

import csv
import signal

import networkx as nx
import pytest
import torch

import p2pgan
from p2pgan.api.grid_progress import GridProgress
from p2pgan.comparison import pictures
from tests.api.given import QUICK, pair, pixels
from tests.gan.modules.pairs import Function

pytestmark = pytest.mark.slow


def test_the_same_call_goes_on_after_an_interrupt(tmp_path, monkeypatch, capsys):
    def compared():
        return p2pgan.compare(
            algorithms=["gossip"],
            seeds=[7],
            vary={"overlay": [nx.path_graph(3), "ring"]},
            data=[pixels(seed=seed) for seed in range(3)],
            model=pair,
            final="none",
            out=tmp_path,
            **QUICK | {"score": {"samples": 20, "final_samples": 0}},
        )

    moves = iter(range(100))
    monkeypatch.setattr(
        GridProgress, "on_round", lambda *_: next(moves) == 2 and signal.raise_signal(signal.SIGINT)
    )
    monkeypatch.setattr(pictures, "draw", lambda *_: [])
    with pytest.warns(UserWarning, match="out="):
        assert compared().interrupted
    found = compared()
    assert "1 run to train; 1 run already there" in capsys.readouterr().err
    assert [(row["nodes"], row["seed"]) for row in found.scores] == [(3, 7)] * 2
    assert [*found.scores[0]] == next(csv.reader((tmp_path / "table.csv").read_text().splitlines()))
    assert [run.interrupted for run in found.runs.values()] == [False, False]


@pytest.mark.always
@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        ({"algorithms": "gossip"}, "a list"),
        ({"algorithms": ["gosip"]}, "did you mean"),
        ({"seeds": 0}, "1 to 1000"),
        ({"nodes": [2.5]}, "whole numbers"),
        ({"vary": {"train.los": ["hinge"]}}, "train.loss"),
        ({"vary": {"model": [pair(), pair()]}}, "indistinguishable"),
        ({"vary": {"data": [pixels()]}}, "comparison for each"),
    ],
)
def test_wrong_axes_are_refused(arguments, said):
    with pytest.raises(p2pgan.ConfigError, match=said):
        p2pgan.compare(**arguments)


@pytest.fixture
def compared(tmp_path, monkeypatch):
    monkeypatch.setattr(pictures, "draw", lambda *_: [])
    given = QUICK | {"score": {"samples": 20, "final_samples": 0}, "out": tmp_path / "grid"}
    return lambda model: p2pgan.compare(
        algorithms=["gossip"], nodes=2, model=model, progress=False, **given
    )


class Noisy(torch.nn.Module):
    scale = 0.1

    def forward(self, x):
        return x + self.scale * torch.randn_like(x) if self.training else x


def test_runs_of_modules_that_have_changed_are_not_kept_silently(compared, capsys):
    G, D = pair()
    D.insert(0, Noisy())
    compared((G, D)), compared((G, D))
    assert not capsys.readouterr().err
    compared((pair()[0], D))
    D[0].scale = 0.2
    compared((G, D))
    assert capsys.readouterr().err.count("warning: kept 1 run") == 2
    with pytest.raises(p2pgan.RecordError, match="learning_rate_g"):
        compared(p2pgan.Model(G, D, learning_rate=0.1))


def test_older_results_keep_their_modules(compared, tmp_path):
    def masked(mask):
        G, D = pair()
        return G.append(Function(lambda x: x * mask)), D

    found = compared(masked(torch.ones(64)))
    assert not p2pgan.simulate(nodes=1, model=masked(torch.zeros(64)), **QUICK).sample().any()
    (run,) = found.runs.values()
    assert run.sample().all()
    assert torch.equal(run.save(tmp_path / "copy").sample(), run.sample())
