"""Images in memory keep their labels, and live as long as they are referred to."""

import sys

import pytest
from torch.utils.data import DataLoader

from p2pgan.data.arrays import ArrayPart
from p2pgan.data.memory import Stream, held, hold
from p2pgan.errors import DataError
from p2pgan.images.reading.held_out import ImageSpec
from p2pgan.images.reading.settings import read_held
from tests.api.given import pixels


def numbered():
    images = pixels(20)
    images[:, 0, 0, 0] = [0, 2] * 10
    return hold({"": [ArrayPart(images, ["0", "2"] * 10)]}, ("0", "1", "2"))


@pytest.mark.parametrize("classes", [(), ("z", "y", "x", "w")])
def test_a_label_keeps_its_number_and_its_image(classes):
    data = read_held(numbered(), ImageSpec(shape=(1, 8, 8), classes=classes), print)[""].dataset
    assert data.labels.tolist() == data.images[:, 0, 0, 0].tolist()
    assert data.test_labels.tolist() == data.test_images[:, 0, 0, 0].tolist()


def test_a_label_without_a_name_is_refused():
    with pytest.raises(DataError, match="from 0 to 1"):
        read_held(numbered(), ImageSpec(shape=(1, 8, 8), classes=("a", "b")), print)


def test_images_are_freed_with_their_last_user():
    found = hold({"": [ArrayPart(pixels(7), ())]})
    name = found.name
    assert held(name) is found
    del found
    with pytest.raises(DataError, match="at `memory:"):
        held(name)


@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere, workers are never forks")
@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")
def test_a_loader_with_workers_may_hold_a_lambda():
    loader = DataLoader(range(4), 2, num_workers=1, collate_fn=lambda batch: sum(batch))
    assert [*Stream(loader).loader(2)] == [1, 5]
    assert loader.multiprocessing_context is None
