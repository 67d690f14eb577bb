"""Better defaults reach new runs, and move nothing that exists."""

import json

import pytest

from p2pgan.comparison.directory import ComparisonDirectory
from p2pgan.comparison.grid import Grid
from p2pgan.comparison.recipes import names, recipe
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import to_toml
from p2pgan.library.defaults import fresh
from p2pgan.library.node_options import NodeOptions, Role
from p2pgan.library.node_plan import plan_node
from p2pgan.library.sources import Sources
from p2pgan.retired import fresh_base
from tests.sites import write_shaded

NOTHING = Sources({})


def test_a_stored_run_as_a_file_of_settings_is_the_same_run(tmp_path):
    (tmp_path / "run.toml").write_text(to_toml(RunConfig(), run={"name": "old"}))
    sources = Sources({}, tmp_path / "run.toml")
    assert fresh(sources.config(), sources, "all nodes") == RunConfig()
    assert fresh(RunConfig(), NOTHING, "all nodes") != RunConfig()


def test_every_node_that_is_drawn_as_its_samples_saves_some():
    assert fresh(RunConfig(), NOTHING, "all nodes").samples.nodes == 32


def test_recipes_stay_as_they_are_but_the_quick_start():
    configs = {name: recipe(name).config for name in names()}
    changed = [name for name, c in configs.items() if fresh(c, NOTHING, "all nodes") != c]
    assert changed == ["quickstart"]


@pytest.mark.slow
def test_fresh_base_has_the_defaults_that_all_runs_share(tmp_path):
    def base(**axes):
        return fresh_base(RunConfig(), Grid(**axes), NOTHING, ComparisonDirectory(tmp_path))

    assert (base().train.loss, base().train.ema) == ("hinge", 0.997)
    assert base(algorithms=("gossip", "asgd")).train.ema == 0
    assert base(algorithms=("gossip", "gossip-ind")) == fresh(RunConfig(), NOTHING, "all nodes")
    mixed = base(algorithms=("gossip", "gossip-feedback")).train
    assert (mixed.loss, mixed.conditional, mixed.learning_rate_g) == ("hinge", False, 3e-3)
    assert not base(vary={"partition": ("iid", "by-class")}).train.conditional


def test_a_node_of_revision_5_and_one_with_plain_defaults_are_of_the_same_run(tmp_path):
    nodes = [{"id": node, "address": f"ipc://{node}"} for node in "ab"]
    overlay = tmp_path / "two.json"
    overlay.write_text(json.dumps({"nodes": nodes, "edges": [{"source": "a", "target": "b"}]}))
    found = []
    for defaults in ("best", "plain"):
        wish = NodeOptions(
            "a", Role.auto, None, None, None, tmp_path / defaults, False, None, False, None
        )
        sources = Sources({"overlay": str(overlay), "defaults": defaults, "revision": 5})
        plan, experiment = plan_node(sources, wish, None, lambda line: None)
        found.append((plan.run, experiment.architecture, plan.config.train))
    assert [one == other for one, other in zip(*found, strict=True)] == [True, True, False]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "key"),
    [
        ({"revision": 5, "batch_size": 1}, "batch_size"),
        ({"revision": 5, "train": {"ema": 0.9}}, "train.ema"),
        ({"train": {"augment": True}}, "train.augment"),
        ({"train": {"optimizer": "sgd"}}, "train.optimizer"),
        ({"batch_size": 4}, None),
        ({"revision": 5, "algorithm": "fl-gan"}, "fl-gan"),
        ({"algorithm": "fl-gan"}, None),
        ({"algorithm": "gossip-swap"}, "gossip-swap"),
        ({"model": "projected-24-gray", "train": {"ema": 0.9}}, None),
        ({"revision": 4, "train": {"ema": 0.9}}, None),
    ],
)
def test_a_setting_that_rules_out_the_best_model_is_named(tmp_path, pretrained, options, key):
    for shade in ("dark", "light"):
        write_shaded(tmp_path / shade, shade)
    sources, said = Sources({"dataset": f"sites:{tmp_path}", **options}), []
    config = fresh(sources.config(), sources, "all nodes", said.append)
    assert len(said) == bool(key)
    if key:
        assert key in said[0]
        assert f"falls back to `model={config.model}`" in said[0]
