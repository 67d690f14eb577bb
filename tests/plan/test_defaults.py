"""Which settings a new run gets where its user says nothing."""

from pathlib import Path

import numpy as np
import pytest
from PIL import Image

import p2pgan
from p2pgan.config.toml import config_from, flat, merge, nested, to_tables, with_settings
from p2pgan.errors import ConfigError
from p2pgan.gan.scoring import dino, resnet
from p2pgan.mixing.algorithms import ALGORITHMS
from p2pgan.node.roles import check_algorithm
from p2pgan.plan.defaults import KEYS
from p2pgan.plan.prepare import prepare
from p2pgan.plan.resolver import fetch_model_weights, resolve
from p2pgan.plan.situation import Situation
from tools.defaults import best_settings


def best(shell="all nodes", **tables):
    return best_settings(config_from(tables, at="test"), flat(tables), shell, Path("nowhere"))


@pytest.mark.sampled
@pytest.mark.parametrize("shell", ["all nodes", "daemon"])
@pytest.mark.parametrize("algorithm", ALGORITHMS)
def test_no_default_is_refused(algorithm, shell):
    values = best(shell, algorithm=algorithm)
    assert values.keys() <= {*KEYS}
    config = with_settings(config_from({"algorithm": algorithm}, at="test"), values)
    experiment = prepare(config, Path("nowhere"))
    assert experiment.config.train.conditional == (algorithm != "gossip-feedback")
    if algorithm not in ("centralised", "gossip-feedback"):
        check_algorithm(experiment)


@pytest.mark.parametrize(
    "tables",
    [
        {"defaults": "plain"},
        {"algorithm": "md-gan", "md": {"asynchronous": True}},
    ],
    ids=str,
)
def test_what_was_not_searched_stays_plain(tables):
    assert best(**tables) == {}


def test_dp_sgd_takes_only_the_exchange_from_the_table():
    assert best(privacy={"noise": 1.0}) == {"exchange.draw": "pairs", "final": "average"}


def test_what_is_said_counts_even_where_it_is_the_plain_value():
    left = best(train={"ema": 0.0, "conditional": False}).keys()
    assert best().keys() - left == {"train.ema", "train.conditional", "train.projection", "classes"}


@pytest.mark.sampled
@pytest.mark.parametrize("algorithm", ALGORITHMS)
def test_every_algorithm_gets_the_loss_and_rates_of_its_model(algorithm):
    found = best(algorithm=algorithm)
    assert (found["train.loss"], found["train.learning_rate_g"]) == ("hinge", 3e-3)


def test_a_default_that_would_be_refused_is_passed_over():
    found = best(algorithm="md-gan", judges={"rule": "odds"})
    assert (found["train.loss"], found["train.learning_rate_g"]) == ("nonsaturating", 3e-3)
    assert "train.conditional" not in found


def test_rates_go_with_their_loss():
    assert "train.learning_rate_g" in best().keys() - best(train={"loss": "wgan-gp"}).keys()
    assert best(train={"loss": "relativistic"})["train.gradient_penalty"] < 1


def test_a_node_is_not_asked_for_classes_that_it_may_lack():
    assert "train.conditional" not in best(partition="by-class")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("size", "color", "model", "site_model"),
    [
        ((8, 8), (9, 9, 9), "mlp-digits", "mlp-digits"),
        ((28, 28), (9, 9, 9), "res-28-gray", "joint-28-gray"),
        ((28, 28), (9, 99, 9), "res-32", "joint-28"),
        ((90, 60), (9, 99, 9), "res-64", "joint-60"),
        ((900, 700), (9, 9, 9), "res-128-gray", "joint-128-gray"),
    ],
)
def test_the_model_fits_the_usual_image(tmp_path, size, color, model, site_model):
    scans = tmp_path / "ward"
    scans.mkdir()
    for number in range(4):
        Image.new("RGB", size, color).save(scans / f"{number}.png")
    Image.new("L", (300, 300)).save(scans / "logo.png")
    (scans / "broken.png").write_bytes(b"no image")
    assert best(dataset=f"sites:{tmp_path}")["model"] == site_model
    if site_model != model:
        with pytest.raises(ConfigError, match=f"`--model {model}`"):
            best(dataset=f"sites:{tmp_path}", algorithm="gossip-swap")
    assert "model" not in best(data=str(scans), model="cnn-celeba")


def test_arrays_tell_their_size(tmp_path):
    np.save(tmp_path / "x.npy", np.full((6, 64, 64), 200, np.uint8))
    assert best(data=str(tmp_path / "x.npy"))["model"] == "joint-64-gray"


def test_no_default_clashes_with_other_settings():
    assert "train.conditional" not in best(classes=["a", "b"])


def test_too_few_names_of_classes_are_refused():
    config = config_from({"classes": ["a", "b"], "train": {"conditional": True}}, at="test")
    with pytest.raises(ConfigError, match="has 10 classes"):
        prepare(config, Path("nowhere"))


@pytest.mark.parametrize("train", [{}, {"conditional": True, "loss": "wgan-gp"}])
def test_projection_is_refused_where_it_has_no_meaning(train):
    tables = {"classes": list("0123456789"), "train": {"projection": True, **train}}
    with pytest.raises(ConfigError, match=r"train\.projection"):
        prepare(config_from(tables, at="test"), Path("nowhere"))


@pytest.mark.slow
@pytest.mark.parametrize("projection", [False, True])
def test_given_networks_keep_their_use_of_classes(tmp_path, projection):
    p2pgan.simulate(nodes=2, iterations=2, train={"projection": projection}, out=tmp_path / "run")
    found = best(start_from=str(next((tmp_path / "run").rglob("*.safetensors"))))
    assert (found["train.conditional"], found["train.projection"]) == (True, projection)


def test_a_folder_names_its_classes(tmp_path):
    for name in ("well", "ill"):
        (tmp_path / name).mkdir()
        Image.new("L", (8, 8)).save(tmp_path / name / "0.png")
    found = best(dataset=f"folder:{tmp_path}", train={"conditional": True})
    assert found["classes"] == ["ill", "well"]


@pytest.mark.parametrize(
    ("algorithm", "train"),
    [
        ("md-gan", {"loss": "relativistic"}),
        ("md-gan", {"augment": True}),
        ("gossip", {"augment": True, "loss": "lsgan"}),
    ],
)
def test_training_is_checked_for_every_algorithm(algorithm, train):
    with pytest.raises(ConfigError, match=r"train\.(loss|augment)"):
        prepare(config_from({"algorithm": algorithm, "train": train}, at="test"), Path("nowhere"))


def test_many_nodes_exchange_more_often_unless_the_period_is_given():
    assert [best(nodes=nodes)["exchange_every"] for nodes in (16, 50)] == [12, 6]
    assert "exchange_every" not in best(nodes=50, exchange_epochs=1.0) | best(nodes=10)
    assert best(nodes=50, exchange={"fanout": 2})["exchange_every"] == 5


@pytest.mark.sampled
@pytest.mark.parametrize(
    "given",
    [
        {"defaults": "plain"},
        {"nodes": 1001},
        {"overlay": "one-peer-exponential"},
    ],
    ids=str,
)
def test_nodes_pair_and_take_a_last_mean_unless_a_setting_needs_pushes(given):
    assert (best()["exchange.draw"], best()["final"]) == ("pairs", "average")
    assert best(**given).keys().isdisjoint({"exchange.draw", "final"})


def test_pushing_sites_that_admit_newcomers_take_no_last_mean():
    assert "final" not in best(algorithm="gossip-sites", membership={"joins": True})


SITUATIONS = [
    {},
    {"nodes": 16},
    {"nodes": 16, "exchange": {"fanout": 2}},
    {"nodes": 16, "membership": {"views": "partial"}},
    {"overlay": "ring", "algorithm": "gossip-ind"},
    {"algorithm": "fl-gan"},
    {"robust": {"generator": "clipped-gossip", "score_gate": 3.0}},
    {"attack": {"kind": "sign-flip"}},
    {"codec": {"sparse": "top:0.1"}},
    {"privacy": {"noise": 1.0}},
    {"privacy": {"epsilon": 8.0}},
    {"model": "joint-32-gray", "size": 32, "robust": {"score_gate": 3.0}},
]


def resolved_with(tables):
    config = config_from(tables, at="test")
    return resolve(Situation(config=config, given=flat(tables), way="all nodes", data_dir=Path()))


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("tables", SITUATIONS, ids=str)
def test_spelling_out_resolved_values_gives_the_same_run(tables, seed):
    config, rng = resolved_with(tables).config, np.random.default_rng(seed)
    # To write the limit on patients is to ask for it, even with a model that has none.
    values = {
        key: one for key, one in flat(to_tables(config)).items() if key != "site.min_patients"
    }
    spelled = [
        nested(key, one) for key, one in values.items() if rng.random() < (1, 0.5, 0.1)[seed]
    ]
    assert resolved_with(merge(tables, *spelled)).config == config


@pytest.mark.parametrize(
    ("tables", "key"),
    [
        ({"exchange": {"fanout": 2}}, "exchange.fanout"),
        ({"exchange": {"draw": "auto"}}, "exchange.draw"),
        ({"membership": {"views": "partial"}}, "membership.views"),
        ({"robust": {"generator": "median"}}, "robust.generator"),
    ],
)
def test_a_run_that_needs_pushes_says_why_and_gets_their_best_form(tables, key):
    resolved = resolved_with({"nodes": 16, **tables})
    config, (line,) = resolved.config, resolved.notes
    assert (config.exchange.draw, config.exchange_every, config.final) == ("auto", 12, "average")
    assert key in line


@pytest.mark.parametrize(("sparse", "period"), [("none", 12), ("top:0.1", 32)])
def test_many_paired_nodes_meet_less_often_with_a_sparse_codec(sparse, period):
    assert resolved_with({"nodes": 16, "codec": {"sparse": sparse}}).config.exchange_every == period


@pytest.mark.parametrize(
    ("settings", "needs_dino"),
    [
        ({}, True),
        ({"algorithm": "md-gan"}, False),
        ({"algorithm": "md-gan", "model": "joint-16-masks2"}, False),
        ({"model": "joint-16-masks2"}, False),
        ({"masks": True}, False),
    ],
)
def test_only_a_run_with_the_second_critic_fetches_its_weights(settings, needs_dino):
    config, fetched = config_from({"model": "joint-16"} | settings, at="test"), []
    fetch_model_weights(config, lambda file, name: fetched.append(file))
    assert fetched == [resnet.WEIGHTS, *[dino.WEIGHTS] * needs_dino]


def test_the_default_models_rounds_may_grow_unless_they_have_another_length(tmp_path):
    np.save(
        tmp_path / "x.npy", np.random.default_rng(0).integers(256, size=(40, 32, 32), dtype="u1")
    )
    own = {"data": str(tmp_path / "x.npy"), "nodes": 4}
    assert best(**own)["exchange.round_max"] == 256
    assert "exchange.round_max" not in best(**own, exchange_every=16) | best(exchange_every=4)
