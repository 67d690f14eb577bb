"""`p2pgan.simulate`, as a user calls it."""

import signal

import networkx as nx
import numpy as np
import pytest
import torch
from typer.testing import CliRunner

import p2pgan
from p2pgan.api.progress import Bar
from p2pgan.cli.app import app
from tests.api.given import QUICK, labelled, pair, pixels

CLOCKS = pytest.mark.parametrize("clock", ["lockstep", "virtual"])


@pytest.mark.slow
@CLOCKS
def test_it_trains_what_the_command_trains(clock, tmp_path):
    words = f"simulate -n 2 -i 4 --no-pictures --set train.ema=0.5 --clock {clock} --out {tmp_path}"
    assert CliRunner().invoke(app, words).exit_code == 0
    run = p2pgan.simulate(nodes=np.int64(2), iterations=4, train={"ema": 0.5}, clock=clock)
    assert run.settings == p2pgan.open(tmp_path).settings
    assert torch.equal(run.sample(3), p2pgan.open(tmp_path).sample(3))


@pytest.mark.slow
@CLOCKS
@pytest.mark.parametrize("data", [pixels(), [pixels(), pixels(40, seed=1)]], ids=["one", "each"])
def test_objects_train_and_the_program_is_left_alone(clock, data, capsys):
    G, D = pair()
    weight, state, threads = G[0].weight.clone(), torch.get_rng_state(), torch.get_num_threads()
    with torch.no_grad():
        run = p2pgan.simulate(
            overlay=nx.path_graph("ab"),
            data=data,
            model=(G, D),
            clock=clock,
            progress=False,
            **QUICK,
        )
    assert run.nodes == ["a", "b"]
    assert 0 < (run.generator("b")[0].weight - weight).abs().max() < 0.01
    assert torch.equal(G[0].weight, weight)
    assert torch.equal(torch.get_rng_state(), state)
    assert torch.get_num_threads() == threads
    assert capsys.readouterr() == ("", "")


@pytest.mark.slow
def test_a_model_is_chosen_that_fits():
    with pytest.warns(UserWarning, match=r"resized to \(1, 28, 28\)"):
        run = p2pgan.simulate(nodes=1, data=pixels(20, (12, 12)), **QUICK)
    assert run.settings["model"] == "res-28-gray"


@pytest.mark.slow
def test_a_generator_that_takes_labels_is_trained_with_them():
    run = p2pgan.simulate(nodes=2, data=(pixels(), np.arange(60) % 3), model=labelled(3), **QUICK)
    assert run.classes == ("0", "1", "2")
    assert run.generator()(torch.zeros(1, run.latent), torch.tensor([2])).shape == (1, 64)


@pytest.mark.always
@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        ({"trian": {}}, "did you mean `train"),
        ({"train": {"ema": 2}}, "arguments: train.ema"),
        ({"clock": "real"}, "a clock"),
        ({"virtual": {"loss": 0.1}}, "--clock virtual"),
        ({"data": "mnsit"}, "did you mean `mnist`"),
        ({"data": pixels(), "dataset": "mnist"}, "not both"),
        ({"dataset": pixels()}, "as `data`"),
        ({"data": [pixels()] * 2, "nodes": 3}, "has 3 nodes"),
        ({"data": pixels(20, (9, 9)), "model": pair}, r"\(1, 9, 9\).*given.py:\d+"),
        ({"data": pixels(), "model": labelled(3)}, r"\(images, labels\)"),
        ({"data": (pixels(), np.arange(60) % 4), "model": labelled(3)}, "4 classes"),
        ({"data": [(pixels(), np.arange(60) % 4)] * 2, "model": labelled(3)}, "4 classes"),
        ({"model": labelled(3)}, "10 classes"),
    ],
)
def test_wrong_input_is_one_error_and_writes_nothing(arguments, said, tmp_path):
    with pytest.raises(p2pgan.P2PGanError, match=said):
        p2pgan.simulate(out=tmp_path / "run", **arguments)
    assert not (tmp_path / "run").exists()


@pytest.mark.slow
@CLOCKS
def test_an_interrupt_returns_what_there_is(clock, monkeypatch):
    signals = [signal.SIGINT]
    monkeypatch.setattr(Bar, "move", lambda *_: signals and signal.raise_signal(signals.pop()))
    with pytest.warns(UserWarning, match="interrupted"):
        run = p2pgan.simulate(nodes=2, iterations=10**6, clock=clock)
    assert run.interrupted
    assert run.sample(2).isfinite().all()
    assert signal.getsignal(signal.SIGINT) is signal.default_int_handler


def test_a_file_of_settings_loads_no_code(tmp_path):
    (tmp_path / "nets.py").write_text("raise SystemExit('was run')")
    (tmp_path / "a.toml").write_text(f"model = '{tmp_path}/nets.py:pair'")
    with pytest.raises(p2pgan.ConfigError, match="never loads"):
        p2pgan.simulate(config=tmp_path / "a.toml")


@pytest.mark.slow
def test_a_models_learning_rate_becomes_a_setting_of_the_run():
    model = p2pgan.Model(*pair(), learning_rate=0.01)
    run = p2pgan.simulate(nodes=1, model=model, train={"learning_rate_d": 0.02}, **QUICK)
    assert [run.settings["train"][f"learning_rate_{net}"] for net in "gd"] == [0.01, 0.02]


@pytest.mark.slow
def test_a_frozen_network_is_not_passed_off_as_trained():
    G, D = p2pgan.simulate(nodes=1, model=pair, **QUICK).generator(), pair()[1]
    with pytest.raises(p2pgan.ConfigError, match="all frozen"):
        p2pgan.simulate(nodes=1, model=(G, D), **QUICK)
    with pytest.warns(UserWarning, match="discriminator at .* is frozen"):
        run = p2pgan.simulate(nodes=1, model=(G.requires_grad_(), D.requires_grad_(False)), **QUICK)
    assert not torch.equal(run.generator()[0].weight, G[0].weight)
