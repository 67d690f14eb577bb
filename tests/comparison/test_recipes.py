"""Every recipe is a configuration that can be run, and a grid."""

import pytest
from msgspec.structs import replace

from p2pgan.comparison.grid import Recipe, names, plan, recipe
from p2pgan.config.toml import config_from
from p2pgan.errors import ConfigError
from p2pgan.gan.models import model
from p2pgan.mixing.algorithms import algorithm
from p2pgan.plan.compatibility import conflicts

PROMISED = {
    "quickstart",
    *("gossip-scaling", "gossip-scaling-small", "gossip-by-class"),
    *("gossip-scaling-digits", "gossip-scaling-small-digits", "gossip-by-class-digits"),
    *("md-gan-mnist", "md-gan-mnist-small", "md-gan-digits", "md-gan-colour"),
    *("md-gan-moves", "md-gan-places", "md-gan-faults", "md-gan-late"),
    *("md-gan-load", "md-gan-celeba", "md-gan-cifar10", "md-gan-cifar10-small"),
    *("attacks", "under-faults"),
    *("non-iid-digits", "non-iid-mnist", "non-iid-colour", "non-iid-shapes"),
}
"""Scripts rely on these names."""


def test_the_recipes_are_these():
    assert set(names()) == PROMISED


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted(PROMISED))
def test_it_says_what_it_is_and_how_large(name):
    found = recipe(name)
    about = found.about_it()
    assert about["about"].endswith(".")
    assert about["runs"] == len(plan(found.config, found.grid)) > 1
    assert found.config == config_from(found.settings, at=name)
    assert found.config.model is None or model(found.config.model)


def test_chapter_4_is_of_full_size():
    """Section 4.2 of the thesis."""
    found = recipe("gossip-scaling")
    assert (found.config.dataset, found.config.model) == ("mnist", "cnn-mnist-ch4")
    assert (found.config.iterations, found.config.exchange_every) == (20_000, 200)
    assert (found.grid.nodes, len(found.grid.seeds)) == ((1, 2, 10, 100), 3)


def test_chapter_5_is_of_full_size():
    """Section 5.3.1 of the thesis, but for k = n, which it leaves out as well."""
    found = recipe("md-gan-mnist")
    assert (found.config.dataset, found.config.model) == ("mnist", "mlp-mnist")
    assert (found.config.iterations, found.config.exchange_epochs) == (50_000, 1)
    assert found.config.train.conditional
    assert found.grid.vary["batch_size"] == (10, 100)


def test_all_workers_but_the_last_are_lost_on_time():
    """Figure 5.6: one every `I / n` iterations."""
    found = recipe("md-gan-faults")
    n = found.config.md.discriminators
    assert n is not None
    assert found.grid.vary["coordinator.lose_every"] == (0, found.config.iterations // n)


@pytest.mark.parametrize("name", ["gossip-scaling", "gossip-scaling-small", "gossip-by-class"])
def test_its_twin_needs_no_download(name):
    ours, twin = recipe(name), recipe(f"{name}-digits")
    assert twin.config.dataset == "digits"
    assert twin.config.partition == ours.config.partition
    assert twin.grid.algorithms == ours.grid.algorithms


def test_a_file_of_ones_own_is_a_recipe(tmp_path):
    path = tmp_path / "mine.toml"
    path.write_text("""
        nodes = 4
        [recipe]
        about = "Two periods."
        [recipe.grid]
        algorithms = ["gossip", "rarely"]
        variants = { "rarely" = { algorithm = "gossip", exchange_every = 50 } }
    """)
    found = recipe(str(path))
    assert found.name == "mine"
    assert [planned.config.exchange_every for planned in plan(found.config, found.grid)] == [
        None,
        50,
    ]


def test_an_unknown_name_is_told_the_nearest():
    with pytest.raises(ConfigError, match="did you mean `quickstart`"):
        recipe("quickstrat")


@pytest.mark.parametrize(
    "text", ["seed = 1", "[recipe]\ngrid = 3", '[recipe]\nabout = "x"\n[recipe.grid]\nnods = [1]']
)
def test_a_file_that_is_no_recipe_is_refused(tmp_path, text):
    path = tmp_path / "mine.toml"
    path.write_text(text)
    with pytest.raises(ConfigError, match=r"mine.toml: recipe"):
        Recipe(path)


def test_on_celeba_each_competitor_has_its_own_settings():
    """Those of the thesis's figure 5.7."""
    found = recipe("md-gan-celeba")
    told = {
        c.algorithm: (c.batch_size, t.learning_rate_g, t.learning_rate_d, t.beta1, t.beta2)
        for c, t in ((one.config, one.config.train) for one in plan(found.config, found.grid))
    }
    usual = (200, 0.003, 0.002, 0.5, 0.999)
    assert told == {"centralised": usual, "fl-gan": usual, "md-gan": (40, 0.001, 0.004, 0.0, 0.9)}


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted(PROMISED))
def test_it_runs_in_virtual_time_unless_it_needs_feedback_among_peers(name):
    found = recipe(name)
    for cell, config in plan(found.config, replace(found.grid, clock="virtual", seeds=(0,))):
        refused = conflicts(config, cell.clock, algorithm(cell.algorithm))
        keys = {one.key for one in refused} - {"score.discriminators"}  # of a coordinator's workers
        assert not keys or cell.algorithm == "gossip-feedback"
