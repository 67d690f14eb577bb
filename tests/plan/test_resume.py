"""Daemons that are trained on."""

import pytest
import tomli_w

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import with_settings
from p2pgan.config.training import PrivacyConfig
from p2pgan.errors import ConfigError
from p2pgan.plan.extending import check_budget, extend_daemons, extended, store, stored_config
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.prepare import prepare
from p2pgan.plan.start import begin
from p2pgan.record.rundir import RunDirectory
from p2pgan.stored.settings import FORMAT
from tests.plan.experiments import unchecked


def test_nodes_train_alone_as_long_as_before(tmp_path):
    first = prepare(RunConfig(algorithm="gossip-samples", nodes=2, iterations=210), tmp_path)
    assert prepare(extended(first.config, 9999), tmp_path).rounds_alone == first.rounds_alone


def test_a_coordinator_with_a_short_last_round_is_refused(tmp_path):
    first = prepare(RunConfig(algorithm="fl-gan", nodes=2, iterations=30), tmp_path)
    directory = begin(first, tmp_path / "run", first.overlay)
    with pytest.raises(ConfigError, match="multiple of `exchange_every`"):
        extend_daemons(prepare(extended(first.config, 60), tmp_path), directory)
    assert stored_config(directory).iterations == 30


def stored(path, **settings):
    directory = RunDirectory(path)
    directory.run_toml.write_text(
        tomli_w.dumps({**settings, "run": {"name": "first", "format": FORMAT}})
    )
    return directory


@pytest.mark.parametrize(
    ("key", "asked", "kept"),
    [("minutes", 30, 30), ("minutes", 10, 20), ("iterations", 30, 30), ("iterations", 10, 20)],
)
def test_resumed_daemons_store_a_longer_length_and_never_a_shorter_one(tmp_path, key, asked, kept):
    directory = stored(tmp_path, **{key: 20})
    extend_daemons(unchecked(seed=5, **{key: asked}), directory)
    assert stored_config(directory) == RunConfig(**{key: kept})
    assert directory.read_run_toml()["run"] == {"name": "first", "format": FORMAT}


def test_a_run_of_fixed_iterations_gets_no_time_limit(tmp_path):
    directory = stored(tmp_path, iterations=20)
    extend_daemons(unchecked(minutes=5), directory)
    assert stored_config(directory) == RunConfig(iterations=20)


def test_a_coordinator_with_whole_rounds_is_extended(tmp_path):
    directory = stored(tmp_path, algorithm="fl-gan", iterations=40)
    extend_daemons(unchecked(algorithm="fl-gan", iterations=50), directory)
    assert stored_config(directory).iterations == 50


def test_extending_never_shortens_a_run():
    assert [extended(RunConfig(iterations=20), n).iterations for n in (19, 21)] == [20, 21]


def test_only_named_keys_with_a_new_value_are_stored(tmp_path):
    directory = stored(tmp_path, iterations=20, batch_size=4)
    asked = with_settings(RunConfig(iterations=20), {"privacy.budget": 3, "seed": 9})
    assert not store(asked, directory, ["iterations", "batch_size"])
    assert store(asked, directory, ["privacy.budget", "batch_size"])
    kept = stored_config(directory)
    assert (kept.privacy.budget, kept.batch_size, kept.seed) == (3, 4, 0)


@pytest.mark.parametrize(
    ("iterations", "budget", "is_refused"),
    [(20, None, False), (21, None, True), (30, 3.0, False), (31, 3.0, True), (20, 1.0, True)],
)
def test_the_budget_must_cover_all_iterations(
    tmp_path, monkeypatch, iterations, budget, is_refused
):
    plan = unchecked(iterations=iterations, privacy=PrivacyConfig(noise=1.0, budget=budget))
    monkeypatch.setattr(LoadedPlan, "epsilon", lambda _, total, node: total / 10)
    directory = stored(tmp_path, iterations=20)
    if is_refused:
        with pytest.raises(ConfigError, match="privacy budget"):
            extend_daemons(plan, directory)
    else:
        extend_daemons(plan, directory)
        assert stored_config(directory).privacy.budget == budget
    assert stored_config(directory).iterations == (20 if is_refused else iterations)


def test_a_node_answers_only_for_its_own_privacy_cost(tmp_path, monkeypatch):
    plan, directory = unchecked(privacy=PrivacyConfig(noise=1.0, budget=2.0)), stored(tmp_path)
    monkeypatch.setattr(LoadedPlan, "epsilon", lambda _, total, node: {"0": 1, None: 3}[node])
    check_budget(plan, directory, "0")
    with pytest.raises(ConfigError, match="privacy budget"):
        check_budget(plan, directory, "coordinator")
