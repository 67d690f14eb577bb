"""What a log tells of the nodes' images."""

from dataclasses import replace

import msgspec
import pytest
from PIL import Image

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import config_from, with_settings
from p2pgan.gan.checkpoint import Checkpoint, load, save
from p2pgan.plan.prepare import prepare
from p2pgan.plan.start import attacks, begin, first_record, run_started
from p2pgan.record.schema import Shard


@pytest.fixture(scope="module")
def experiment(tmp_path_factory):
    config = config_from({"nodes": 3, "partition": "by-class", "device": "cpu"}, at="test")
    return prepare(config, tmp_path_factory.mktemp("data"))


def test_a_simulation_tells_all_shards_and_the_score_of_real_images(experiment):
    record = first_record(experiment)
    for node, shard in experiment.shards.items():
        labels = experiment.dataset.labels[shard].tolist()
        counts = [labels.count(label) for label in range(10)]
        assert record.shards[node] == Shard(images=len(labels), classes=counts)
    assert record.class_names == list("0123456789")
    assert record.real_fid == experiment.score_real().fid


@pytest.mark.parametrize(
    ("tables", "images"), [({"dataset": "own"}, 128), ({"privacy": {"epsilon": 8.0}}, None)]
)
def test_a_private_node_tells_what_peers_hear_unless_it_shares(experiment, tables, images):
    def record_of(**more):
        asked = config_from(tables | more, at="test")
        changed = {key: getattr(asked, key) for key in tables | more}
        config = msgspec.structs.replace(experiment.config, **changed)
        return first_record(replace(experiment, config=config), node="1")

    assert (record_of().real_fid is None) == ("privacy" in tables)
    kept = record_of()
    assert (kept.shards, kept.class_names) == ({"1": Shard(images=images, is_private=True)}, None)
    shared = record_of(site={"share_classes": True})
    assert sum(shared.shards["1"].classes) == len(experiment.shards["1"])


def test_shared_classes_have_the_names_of_their_folders(tmp_path):
    for shade in range(60):
        folder = tmp_path / "scans" / ("cat", "dog")[shade % 2]
        folder.mkdir(parents=True, exist_ok=True)
        Image.new("L", (8, 8), 4 * shade).save(folder / f"{shade}.png")
    tables = {"data": str(tmp_path / "scans"), "model": "mlp-digits", "nodes": 2, "device": "cpu"}
    config = config_from(tables | {"site": {"share_classes": True}}, at="test")
    assert first_record(prepare(config, tmp_path), node="0").class_names == ["cat", "dog"]


def test_a_new_run_keeps_a_copy_of_its_starting_weights(experiment, tmp_path):
    vectors = {net: vector + 1 for net, vector in experiment.first_vectors.items()}
    save(
        tmp_path / "given",
        Checkpoint(vectors=vectors, run="", node="", iterations=9),
        experiment.model,
    )
    config = with_settings(
        experiment.config, {"start_from": str(tmp_path / "given"), "engine.threads": 3}
    )
    directory = begin(
        replace(experiment, config=config), tmp_path / "run", experiment.overlay, clock="virtual"
    )
    assert load(directory.start, experiment.model).generator.equal(vectors["G"])
    about = directory.read_run_toml()["run"]
    assert (about["name"], about["threads"], about["clock"]) == ("run", 3, "virtual")


def test_the_first_record_marks_a_fresh_restart_and_hides_the_path_of_the_images():
    record = run_started(RunConfig(dataset="own", data="/home/ann/scans"), "virtual", is_anew=True)
    assert (record.time, record.is_anew) == ("virtual", True)
    assert "/home/ann" not in str(record.config)


@pytest.mark.parametrize(
    ("attack", "detail"),
    [
        ({"kind": "noise"}, "noise of G and D"),
        ({"kind": "noise", "nets": "D"}, "noise of D"),
        ({"kind": "one-class"}, "one-class"),
    ],
)
def test_an_attackers_record_names_the_networks_that_it_poisons(attack, detail):
    assert attacks(config_from({"attack": attack}, at="test")).detail == detail
