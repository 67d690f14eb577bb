"""What a log tells of the nodes' images."""

from dataclasses import replace

import msgspec
import pytest
from PIL import Image

from p2pgan.config.toml import config_from
from p2pgan.record.schema import Shard
from p2pgan.run.prepare import prepare
from p2pgan.run.start import first_record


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
