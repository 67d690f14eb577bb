"""Images that only one node has: a daemon and a simulation read the same."""

from pathlib import Path

import msgspec
import numpy as np
import pytest
import torch

from p2pgan.config.exchange import ExchangeConfig
from p2pgan.config.robust import RobustConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import PrivacyConfig, ScoreConfig, SiteConfig, TrainConfig
from p2pgan.errors import ConfigError, DataError
from p2pgan.overlay.files import write
from p2pgan.overlay.graph import Overlay
from p2pgan.plan.images import place_of
from p2pgan.plan.prepare import prepare, prepare_all
from p2pgan.request.sources import Sources
from p2pgan.types import NETS
from tests.sites import CLASSES, write_sites

NOWHERE = Path("no-data-needed")


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    return write_sites(tmp_path_factory.mktemp("sites"))


def config(**settings):
    usual = {"model": "mlp-digits", "iterations": 20, "device": "cpu"}
    return RunConfig(**usual | {"score": ScoreConfig(samples=20)} | settings)


def simulated(sites, **settings):
    return prepare(config(dataset=f"sites:{sites}", **settings), NOWHERE)


def daemon(sites, node, **settings):
    return prepare(config(data=str(sites / node), nodes=3, **settings), NOWHERE)


def complaint(kind, settings):
    with pytest.raises(kind) as caught:
        prepare(settings, NOWHERE)
    assert "\n" not in str(caught.value)
    return str(caught.value)


def test_every_image_is_in_the_shard_or_the_tests_of_its_node(sites):
    experiment = simulated(sites)
    assert len(experiment.nodes) == 3
    for node, (name, labels) in zip(experiment.nodes, CLASSES.items(), strict=True):
        files = len(list((sites / name).rglob("*.png")))
        shard, tests = experiment.shards[node], experiment.tests[node]
        assert len(shard) + len(tests) == files == 30 * len(labels)
    for parts in (experiment.shards, experiment.tests):
        together = np.concatenate(list(parts.values()))
        assert len(np.unique(together)) == len(together)


@pytest.mark.parametrize("conditional", [False, True])
def test_a_daemon_has_what_a_simulation_gives_its_node(sites, conditional):
    train = TrainConfig(conditional=conditional)
    together = simulated(sites, train=train)
    classes = together.config.classes
    for node, name in zip(together.nodes, CLASSES, strict=True):
        alone = daemon(sites, name, train=train, classes=classes)
        for part, own in (("images", alone.shards), ("test_images", alone.tests)):
            theirs = together.shards if part == "images" else together.tests
            assert np.array_equal(
                getattr(alone.dataset, part)[own[node]],
                getattr(together.dataset, part)[theirs[node]],
            )
        for net in NETS:
            assert torch.equal(alone.first_vectors[net], together.first_vectors[net])
        ours, theirs_too = alone.batches([node]), together.batches([node])
        for one, other in zip(ours([0], 12), theirs_too([0], 12), strict=True):
            assert torch.equal(one.images, other.images)
            if conditional:  # else the numbers of classes are each node\'s own
                assert torch.equal(one.labels_NB, other.labels_NB)
        vector = alone.first_vectors["G"]
        assert alone.score(vector, node) == together.score(vector, node)


def test_a_pooled_run_has_the_images_of_all(sites):
    experiment = simulated(sites, algorithm="centralised")
    (shard,), (tests,) = experiment.shards.values(), experiment.tests.values()
    assert len(shard) + len(tests) == 150


def test_nothing_of_the_result_tells_where_the_images_are(sites):
    experiment = daemon(sites, "a")
    text = msgspec.json.encode(experiment.config).decode()
    assert experiment.config.dataset == "own"
    assert str(sites) not in text
    assert "digit-" not in text


def test_agreed_classes_decide_labels_and_outputs(sites):
    names = ("digit-3", "digit-2", "digit-1", "digit-0")
    train = TrainConfig(conditional=True)
    experiment = daemon(sites, "a", classes=names, train=train)
    assert set(experiment.dataset.labels.tolist()) == {3, 2}
    assert experiment.model.classes == 4
    unlike = daemon(sites, "b", classes=names[::-1], train=train)
    assert unlike.classes_told != experiment.classes_told
    like = daemon(sites, "b", classes=names, train=train)
    assert like.classes_told == experiment.classes_told


def test_an_overlay_file_names_the_classes(sites, tmp_path):
    import networkx as nx

    graph = nx.complete_graph(3)
    graph.graph["classes"] = ["digit-3", "digit-2", "digit-1", "digit-0"]
    write(Overlay("three", graph), tmp_path / "three.json")
    experiment = daemon(sites, "a", overlay=str(tmp_path / "three.json"))
    assert experiment.config.classes == tuple(graph.graph["classes"])
    assert set(experiment.dataset.labels.tolist()) == {3, 2}


def test_a_shard_smaller_than_a_batch_is_told_of(sites):
    told = []
    experiment = prepare(
        config(data=str(sites / "c"), nodes=3, batch_size=64), NOWHERE, told.append
    )
    assert sum("fewer than a batch of 64" in line for line in told) == 1
    assert sum("fewer than 200" in line for line in told) == 1
    (batch,) = experiment.batches(["0"])([0], 1)
    assert batch.images.shape[1] == 64
    assert len(batch.images[0].unique(dim=0)) == len(experiment.shards["0"])
    private = PrivacyConfig(noise=1.0)
    settings = config(data=str(sites / "c"), nodes=3, batch_size=64, privacy=private)
    assert "at least one batch" in complaint(DataError, settings)


@pytest.mark.slow
def test_own_images_count_by_their_number_in_a_plain_mean(sites):
    experiment = simulated(sites)
    sizes = [len(shard) for shard in experiment.shards.values()]
    assert [experiment.counted(node) for node in experiment.nodes] == sizes
    assert daemon(sites, "a").counted("0") == sizes[0]
    alike = ExchangeConfig(weighting="uniform")
    wary = RobustConfig(generator="clipped-gossip")
    for other in (
        simulated(sites, exchange=alike),
        simulated(sites, robust=wary),
        simulated(sites, algorithm="gossip-swap"),
        prepare(config(nodes=3), NOWHERE),
    ):
        assert other.counted("0") is None
    assert simulated(sites, exchange=alike).architecture != experiment.architecture


def test_what_needs_all_images_in_one_place_is_refused(sites):
    place = f"sites:{sites}"
    assert "--partition" in complaint(ConfigError, config(dataset=place, partition="by-class"))
    assert "--images" in complaint(ConfigError, config(dataset=place, images=10))
    assert "--exchange-every" in complaint(ConfigError, config(dataset=place, exchange_epochs=1.0))
    assert "has 5 nodes" in complaint(DataError, config(dataset=place, nodes=5))
    assert "--data" in complaint(ConfigError, config(dataset="own"))


def test_sites_are_dealt_out_by_name_or_else_in_order(tmp_path):
    folder = write_sites(tmp_path, {"10": (0,), "9": (1,)}, count=20)
    settings = config(dataset=f"sites:{folder}")
    assert place_of(settings, ("0", "1"), "0") == str(folder / "9")
    assert place_of(settings, ("10", "9"), "10") == str(folder / "10")
    assert place_of(settings, ("0", "1"), "coordinator") is None


def test_one_sites_data_is_refused_for_all_and_gives_way_to_sites(sites, tmp_path):
    file = tmp_path / "site.toml"
    file.write_text(f'data = "{sites / "a"}"\nmodel = "mlp-digits"')
    with pytest.raises(ConfigError, match="10 nodes"):
        prepare_all(Sources({}, file).config(), tmp_path)
    config = Sources({"dataset": f"sites:{sites}"}, file).config()
    assert len(prepare_all(config, tmp_path).nodes) == 3


def test_nodes_with_a_folder_each_hear_of_other_classes_and_of_unused_images(tmp_path):
    images, told, lines = np.zeros((80, 8, 8), np.uint8), set(), []
    for names in (["benign", "malignant"], ["malignant", "unclear"]):
        np.savez(tmp_path / "scans.npz", images=images, labels=names * 40)
        config = RunConfig(
            dataset="folder:scans.npz",
            model="mlp-mnist",
            nodes=2,
            batch_size=4,
            site=SiteConfig(min_patients=1),
            train=TrainConfig(conditional=True),
        )
        experiment = prepare(config, tmp_path, lines.append)
        told.add(experiment.classes_told)
    assert len(told - {""}) == 2
    assert "copies of one" in lines[0]
    assert lines[1].startswith("the images are dark")


def test_a_daemon_finds_its_site_however_an_accent_is_encoded(tmp_path):
    folder = write_sites(tmp_path, {"a": (0,), "e\u0301": (1,)}, count=20)
    assert place_of(config(dataset=f"sites:{folder}"), ("\u00e9", "a"), "a") == str(folder / "a")
