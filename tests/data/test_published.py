"""Named data sets where other tools put them."""

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from p2pgan.data.datasets import load
from p2pgan.data.download import verify
from p2pgan.data.own import Wanted, read_own

WriteMnist = Callable[..., Path]


def as_torchvision(data_dir: Path) -> Path:
    (data_dir / "MNIST").mkdir()
    shutil.move(data_dir / "mnist", data_dir / "MNIST" / "raw")
    return data_dir


def test_mnist_is_found_where_torchvision_puts_it(write_mnist: WriteMnist) -> None:
    data_dir = as_torchvision(write_mnist(30, 10))
    state = verify("mnist", data_dir)
    assert (state.state, state.place) == ("present", str(data_dir / "MNIST" / "raw"))
    assert len(load("mnist", data_dir).images) == 30


@pytest.mark.parametrize("place", [".", "mnist"])
def test_a_node_may_have_them_as_its_own(write_mnist: WriteMnist, place: str) -> None:
    path = write_mnist(30, 10) / place
    wanted = Wanted(shape=(3, 14, 14), classes=tuple("9876543210"))
    own = read_own(path, wanted, store=None, say=lambda line: None)
    assert (len(own.dataset.images), len(own.dataset.test_images)) == (30, 10)
    assert own.dataset.image_shape == (3, 14, 14)
    assert own.dataset.labels.tolist() == [*range(9, -1, -1)] * 3


def test_one_part_of_them_is_enough(write_mnist: WriteMnist) -> None:
    path = write_mnist(200, 10) / "mnist"
    for file in path.glob("t10k*"):
        file.unlink()
    data = read_own(path, Wanted(shape=(1, 28, 28)), store=None, say=lambda line: None).dataset
    assert len(data.images) + len(data.test_images) == 200
    assert 2 <= len(data.test_images) < 60
