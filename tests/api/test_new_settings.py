"""The settings that each command would store for a new run."""

import json
from unittest.mock import Mock

import numpy as np
import pytest
from typer.testing import CliRunner

from p2pgan.api.new_settings import settings_of_new_run
from p2pgan.cli.app import app
from p2pgan.config.toml import config_from, flat, read_settings
from p2pgan.request.planning import Request, choose_settings, plan_run
from p2pgan.request.sources import Sources


def test_a_value_that_the_user_has_set_is_told_from_one_that_follows():
    sources = Sources({"iterations": 77, "model": "mlp-digits"})
    values, reasons = settings_of_new_run(sources, "simulate", (), print)
    assert (values["iterations"], reasons["iterations"]) == (77, "you have set it")
    assert "follows from" in reasons["batch_size"]
    assert "seed" not in values


def test_only_a_comparison_measures_the_final_quality_for_its_own_sake():
    for command in ("simulate", "compare"):
        _, reasons = settings_of_new_run(Sources({}), command, (), print)
        assert ("a comparison" in reasons.get("score.final_samples", "")) == (command == "compare")


CHOICES = {
    "algorithm": ["gossip", "gossip-ind", "fl-gan", "md-gan", "ad-psgd"],
    "nodes": [2, 3, 12],
    "overlay": ["ring", "star"],
    "partition": ["dirichlet:5", "iid"],
    "batch_size": [4, 8],
    "exchange_epochs": [0.5],
    "train.loss": ["lsgan", "hinge"],
    "train.proximal": [0.1],
    "codec.format": ["int8"],
    "defaults": ["plain"],
    "seed": [1, 2],
}
RANDOM, ALONE = "--clock virtual --set virtual.preset=random", "--set daemon.wait_s=0"
WAYS = {
    "simulate": "",
    f"simulate {RANDOM}": RANDOM,
    "up": "--for up",
    "compare --algorithms {algorithm} -n {nodes}": "--for compare",
    f"node start --id 0 --address tcp://127.0.0.1:* {ALONE}": f"--for node {ALONE}",
}
"""Each command, and the words with which `config` shows its settings."""


class BegunError(Exception):
    """Ends a command once it has stored its settings."""


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize("way", WAYS)
@pytest.mark.sampled
def test_config_shows_what_would_run(way, seed, tmp_path, monkeypatch):
    rng = np.random.default_rng([seed, len(way)])
    chosen = {"algorithm": "gossip", "nodes": 3}
    chosen |= {key: rng.choice(values) for key, values in CHOICES.items() if rng.random() < 0.4}
    words = [word for key, value in chosen.items() for word in ("--set", f"{key}={value}")]
    monkeypatch.setattr("p2pgan.daemon.start.node_plan.check_addresses", Mock())
    for begins in (
        "sim.lockstep.simulation.Simulation.__init__",
        "sim.virtual.run.VirtualRun.__post_init__",
        "daemon.up.processes.NodeProcesses.start",
        "daemon.process.run_node",
    ):
        monkeypatch.setattr(f"p2pgan.{begins}", Mock(side_effect=BegunError))
    shown = CliRunner().invoke(app, ["config", "--json", *WAYS[way].split(), *words])
    run = CliRunner().invoke(app, [*way.format(**chosen).split(), *words, "--out", str(tmp_path)])
    assert isinstance(run.exception, BegunError) != ("would be refused" in shown.stderr), run.output
    for path in tmp_path.rglob("run.toml"):
        stored = json.loads(json.dumps(flat(read_settings(path))))
        stored.setdefault("score.scorer", config_from(read_settings(path), at="").scorer)
        values = {one["key"]: one["value"] for one in json.loads(shown.stdout)}
        assert values == {key: stored.get(key) for key in values}


@pytest.mark.parametrize("key", ["privacy.noise", "privacy.epsilon", "coordinator.lose_every"])
def test_a_run_that_must_know_its_iterations_takes_no_minutes(key):
    said = []
    settings_of_new_run(Sources({"minutes": 5}, None, [f"{key}=2"]), "simulate", (), said.append)
    assert "fixed number of iterations" in said[-1]


def test_only_a_run_that_starts_loads_its_scorer(monkeypatch):
    monkeypatch.setattr("p2pgan.plan.scoring.load_scorer", Mock(side_effect=BegunError))
    sources = Sources({}, None, ["score.scorer=inception"])
    assert settings_of_new_run(sources, "simulate", (), print)[0]["score.scorer"] == "inception"
    with pytest.raises(BegunError):
        plan_run(Request.of(sources, "lockstep"), print)


def test_a_plain_run_with_masks_gets_its_weights_before_it_begins(monkeypatch):
    monkeypatch.setattr("p2pgan.gan.scoring.hub.fetched", Mock(side_effect=BegunError))
    settings = ["defaults=plain", "model=joint-16-masks1", "mask_labels=1", "dataset=folder:scans"]
    with pytest.raises(BegunError):
        choose_settings(Request.of(Sources({}, None, settings), "lockstep"), print)


def test_config_fits_a_time_limit_as_a_comparison_does(tmp_path, monkeypatch, no_forecasts):
    monkeypatch.setattr(
        "p2pgan.sim.lockstep.simulation.Simulation.__init__", Mock(side_effect=BegunError)
    )
    monkeypatch.setattr("p2pgan.request.briefing.Forecast.cores", 4)
    shown, _ = settings_of_new_run(Sources({"minutes": 2}), "compare", (), print)
    words = f"compare --algorithms gossip --minutes 2 --out {tmp_path}"
    assert isinstance(CliRunner().invoke(app, words.split()).exception, BegunError)
    stored = flat(read_settings(next(tmp_path.rglob("run.toml"))))
    assert stored["iterations"] == shown["iterations"] == 300
    assert stored["score.every"] == shown["score.every"]
