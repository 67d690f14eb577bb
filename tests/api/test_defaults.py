"""New runs get the tuned defaults, and never a weaker model unasked."""

import dataclasses

import pytest

from p2pgan.comparison.grid import names, recipe
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import to_toml
from p2pgan.errors import ConfigError
from p2pgan.gan.scoring.hub import FOLDER_VARIABLE
from p2pgan.request.planning import Request, choose_settings
from p2pgan.request.sources import Sources
from tests.sites import write_shaded

NOTHING = Sources({})


def tuned(config, sources=NOTHING):
    return choose_settings(
        dataclasses.replace(Request.of(sources, "lockstep"), config=config), print
    ).config


def test_a_stored_run_as_a_file_of_settings_is_the_same_run(tmp_path):
    (tmp_path / "run.toml").write_text(to_toml(RunConfig(), run={"name": "old"}))
    sources = Sources({}, tmp_path / "run.toml")
    assert tuned(sources.config(), sources) == RunConfig()
    assert tuned(RunConfig()) != RunConfig()


def test_every_node_that_is_drawn_as_its_samples_saves_some():
    assert tuned(RunConfig()).samples.nodes == 32


def test_recipes_stay_as_they_are_unless_they_ask_for_the_best_defaults():
    configs = {name: recipe(name).config for name in names()}
    changed = [name for name, config in configs.items() if tuned(config) != config]
    assert changed == ["quickstart", "under-faults"]


def on_images(folder, **options):
    for shade in ("dark", "light"):
        if not (folder / shade).exists():
            write_shaded(folder / shade, shade)
    sources = Sources({"dataset": f"sites:{folder}", **options})
    return tuned(sources.config(), sources)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "key"),
    [
        ({"train": {"augment": True}}, "train.augment"),
        ({"train": {"optimizer": "sgd"}}, "train.optimizer"),
        ({"exchange": {"moments": "travel"}}, "exchange.moments"),
        ({"algorithm": "gossip-swap"}, "gossip-swap"),
        ({"score": {"discriminators": True}}, "score.discriminators"),
    ],
)
def test_a_setting_that_rules_out_the_default_model_stops_the_run(
    tmp_path, pretrained, options, key
):
    with pytest.raises(ConfigError, match=f"joint-24-gray.*{key}.*`--model res-28-gray`"):
        on_images(tmp_path, **options)
    assert on_images(tmp_path, model="res-28-gray", **options).model == "res-28-gray"


def test_a_run_without_the_pretrained_weights_stops_and_says_how_to_go_on(tmp_path, monkeypatch):
    monkeypatch.setenv(FOLDER_VARIABLE, str(tmp_path / "no-weights"))
    (sites := tmp_path / "sites").mkdir()
    with pytest.raises(ConfigError, match=f"{FOLDER_VARIABLE}.*`--model res-28-gray`"):
        on_images(sites)
    assert on_images(sites, model="res-28-gray").score.scorer == "random"
