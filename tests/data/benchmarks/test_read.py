"""Named data sets where other tools put them."""

import shutil

import numpy as np
import pytest

from p2pgan.data.benchmarks.download import verify
from p2pgan.data.datasets import load
from p2pgan.errors import DataError
from p2pgan.images.reading.held_out import ImageSpec
from p2pgan.images.reading.own import read_own
from tests.images.reading.formats import folder_data


def as_torchvision(data_dir):
    (data_dir / "MNIST").mkdir()
    shutil.move(data_dir / "mnist", data_dir / "MNIST" / "raw")
    return data_dir


def test_mnist_is_found_where_torchvision_puts_it(write_mnist):
    data_dir = as_torchvision(write_mnist(30, 10))
    state = verify("mnist", data_dir)
    assert (state.state, state.place) == ("present", str(data_dir / "MNIST" / "raw"))
    assert len(load("mnist", data_dir).images) == 30


@pytest.mark.parametrize("place", [".", "mnist"])
def test_a_node_may_have_them_as_its_own(write_mnist, place):
    path = write_mnist(30, 10) / place
    wanted = ImageSpec(shape=(3, 14, 14), classes=tuple("9876543210"))
    own = read_own(path, wanted, store=None, say=lambda line: None)
    assert (len(own.dataset.images), len(own.dataset.test_images)) == (30, 10)
    assert own.dataset.image_shape == (3, 14, 14)
    assert own.dataset.labels.tolist() == [*range(9, -1, -1)] * 3


def test_one_part_of_them_is_enough(write_mnist):
    path = write_mnist(200, 10) / "mnist"
    for file in path.glob("t10k*"):
        file.unlink()
    data = read_own(path, ImageSpec(shape=(1, 28, 28)), store=None, say=lambda line: None).dataset
    assert len(data.images) + len(data.test_images) == 200
    assert 2 <= len(data.test_images) < 60


@pytest.mark.parametrize(
    "layout",
    [
        "{name}",
        "MNIST/{dotted}",
        "mnist/{name}/{name}",
        "mnist/{name}/{dotted}",
        "mnist/{name}.gz",
        "datasets/mnist/{name}",
        "raw/{name}",
        "mnist/MNIST/raw/{name}",
    ],
)
def test_mnist(write_mnist, layout):
    usual = write_mnist(packed=False)
    for file in (usual / "mnist").iterdir():
        dotted = file.name.replace("-idx", ".idx")
        path = usual / "other" / layout.format(name=file.name, dotted=dotted)
        path.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file, path)
    assert np.array_equal(load("mnist", usual / "other").images, load("mnist", usual).images)


def test_archives_need_not_be_unpacked(write_mnist, write_cifar):
    write_mnist()
    usual = write_cifar("data_batch_1.bin", "test_batch.bin")
    other = usual / "other"
    shutil.make_archive(other / "MNIST", "zip", usual / "mnist")
    shutil.make_archive(other / "cifar-10-binary", "gztar", usual, "cifar-10-batches-bin")
    for name in ("mnist", "cifar10"):
        assert np.array_equal(load(name, other).test_images, load(name, usual).test_images)


def test_an_archive_of_two_data_sets_is_ambiguous(write_mnist, tmp_path):
    for name in ("digits", "clothes"):
        shutil.move(write_mnist() / "mnist", tmp_path / "both" / name)
    path = shutil.make_archive(tmp_path / "both", "zip", tmp_path / "both")
    with pytest.raises(DataError, match=r"`digits/.*`clothes/"):
        folder_data(path)
    assert len(folder_data(f"{path}/digits").images) == 30


def test_fashion_mnist_is_not_taken_for_mnist(write_mnist, tmp_path):
    shutil.move(write_mnist() / "mnist", tmp_path / "FashionMNIST" / "raw")
    assert verify("mnist", tmp_path).state == "missing"
    assert len(folder_data(tmp_path / "FashionMNIST").images) == 30


def test_files_in_an_unknown_place_are_named(write_mnist, tmp_path):
    shutil.move(write_mnist() / "mnist", tmp_path / "archive (1)")
    assert "archive (1)" in verify("mnist", tmp_path).note


def test_a_folder_in_the_format_of_mnist_gives_its_classes(write_mnist):
    assert folder_data(write_mnist()).class_names == tuple("0123456789")
