"""Images that a node's generator makes on its way."""

import errno
from pathlib import Path

import pytest
import torch
from PIL import Image

from p2pgan.config.run import RunConfig
from p2pgan.config.training import SamplesConfig
from p2pgan.errors import ConfigError
from p2pgan.node.saving import save_samples
from p2pgan.plan.prepare import prepare


def experiment_of(tmp_path, **settings):
    defaults = {"nodes": 3, "iterations": 20, "device": "cpu"}
    return prepare(RunConfig(**defaults | settings), tmp_path)


def size_of(path):
    with Image.open(path) as image:
        return image.size


def test_the_noise_is_the_same_every_time_and_for_all(tmp_path):
    """So that a row of files shows the generator, and nodes that agree make the same images."""
    experiment = experiment_of(tmp_path)
    first_P = experiment.first_vectors["G"]
    saved = save_samples(experiment, "0", first_P, tmp_path / "0", 20)
    other = save_samples(experiment, "1", first_P, tmp_path / "1", 40)
    assert saved is not None
    assert other is not None
    assert (saved.path, saved.count, saved.columns) == (str(tmp_path / "0/samples/20.png"), 8, 8)
    assert Path(saved.path).read_bytes() == Path(other.path).read_bytes()
    assert size_of(saved.path) == (64, 8)


def test_networks_that_changed_without_training_have_a_file_of_their_own(tmp_path):
    """As in the last step, where nodes only average."""
    experiment = experiment_of(tmp_path)
    vectors = [factor * experiment.first_vectors["G"] for factor in (1, 2, 2, 3)]
    saved = [save_samples(experiment, "0", vector_P, tmp_path, 20) for vector_P in vectors]
    names = [Path(one.path).name for one in saved if one is not None]
    assert names == ["20.png", "20-2.png", "20-2.png", "20-3.png"]


def test_many_images_stand_in_rows(tmp_path):
    experiment = experiment_of(tmp_path, samples=SamplesConfig(images=11))
    saved = save_samples(experiment, "0", experiment.first_vectors["G"], tmp_path, 20)
    assert saved is not None
    assert (saved.count, saved.columns) == (11, 8)
    assert size_of(saved.path) == (64, 16)


@pytest.mark.parametrize(
    ("images", "nodes", "saving"), [(8, 10, "012"), (8, 2, "02"), (8, 0, ""), (0, 10, "")]
)
def test_who_saves_and_whether(tmp_path, images, nodes, saving):
    experiment = experiment_of(tmp_path, samples=SamplesConfig(images=images, nodes=nodes))
    vector_P = experiment.first_vectors["G"]
    found = [node for node in "012" if save_samples(experiment, node, vector_P, tmp_path, 20)]
    assert "".join(found) == saving


def test_a_disk_that_refuses_costs_a_picture_and_nothing_else(tmp_path):
    (tmp_path / "samples").write_text("no folder")
    experiment = experiment_of(tmp_path)
    vector_P = experiment.first_vectors["G"]
    assert save_samples(experiment, "0", vector_P, tmp_path, 20) is None


def test_saving_disturbs_nothing(tmp_path):
    experiment = experiment_of(tmp_path)
    vector_P = experiment.first_vectors["G"].clone()
    before = torch.random.get_rng_state()
    save_samples(experiment, "0", vector_P, tmp_path, 20)
    assert torch.equal(vector_P, experiment.first_vectors["G"])
    assert torch.equal(torch.random.get_rng_state(), before)


def test_too_many_images_are_refused():
    with pytest.raises(ConfigError, match=r"0 to 1,000, got `1001` - at samples\.images"):
        SamplesConfig(images=1001)


def test_a_full_disk_leaves_no_broken_picture(tmp_path, monkeypatch):
    def write_nothing(path, _data):
        path.touch()
        raise OSError(errno.ENOSPC, "No space left on device")

    experiment = experiment_of(tmp_path)
    monkeypatch.setattr(Path, "write_bytes", write_nothing)
    assert save_samples(experiment, "0", experiment.first_vectors["G"], tmp_path, 20) is None
    assert not [*tmp_path.glob("samples/*")]
