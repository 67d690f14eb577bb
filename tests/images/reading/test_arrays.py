"""Images in NumPy's files: names, layouts and ranges in use, and what is refused."""

import numpy as np
import pytest

from p2pgan.errors import DataError
from p2pgan.images.reading.arrays import read_arrays
from p2pgan.images.reading.rules import Rules

RAMP = np.linspace(0, 1, 6 * 10 * 12).reshape(6, 10, 12)
"""Six grey images, from dark to bright."""

LEVELS = np.rint(RAMP * 255).astype(np.uint8)


def write(folder, **arrays):
    np.savez(folder / "images.npz", **arrays)
    return folder / "images.npz"


def complaint(path):
    with pytest.raises(DataError) as caught:
        read_arrays(Rules(), path)
    assert "\n" not in str(caught.value)
    return str(caught.value)


@pytest.mark.parametrize(
    "images",
    [
        LEVELS,
        LEVELS.astype(np.int64),
        LEVELS.astype(np.float32),
        RAMP.astype(np.float32),
        RAMP * 2 - 1,
        np.rint(RAMP * 4095).astype(np.uint16),
        np.rint(RAMP * 65535).astype(np.uint16),
    ],
    ids=["uint8", "int64", "floats to 255", "floats to 1", "from -1", "12 bits", "16 bits"],
)
def test_every_usual_range_is_read_as_bytes(tmp_path, images):
    np.save(tmp_path / "images.npy", images)
    ((part,), passed_over) = read_arrays(Rules(), tmp_path / "images.npy")
    assert part.images.shape == (6, 1, 10, 12)
    assert np.abs(part.images[:, 0].astype(int) - LEVELS).max() <= 1
    assert not passed_over


@pytest.mark.parametrize("values", [RAMP * 3.1, RAMP - 5, RAMP * 70_000, RAMP * np.nan])
def test_a_range_that_may_be_anything_is_refused(tmp_path, values):
    assert "pixel values in 0 … 1" in complaint(write(tmp_path, images=values))


@pytest.mark.parametrize("channels", [1, 3])
def test_channels_may_be_before_or_behind(tmp_path, channels):
    first = np.repeat(LEVELS[:, None], channels, axis=1)
    for images in (first, first.transpose(0, 2, 3, 1)):
        ((part,), _) = read_arrays(Rules(), write(tmp_path, x=images))
        assert (part.images == first).all()


@pytest.mark.parametrize("shape", [(6, 120), (4, 3, 10, 3), (24, 10, 3), (6, 2, 5, 12)])
def test_a_shape_that_may_be_anything_is_refused(tmp_path, shape):
    told = complaint(write(tmp_path, images=LEVELS.ravel()[: np.prod(shape)].reshape(shape)))
    assert " x ".join(map(str, shape)) in told


@pytest.mark.parametrize(
    "names",
    [
        ("x_train", "y_train", "x_test", "y_test"),
        ("train_images", "train_labels", "val_images", "val_labels"),
        ("train", "train_targets", "test", "test_targets"),
    ],
)
def test_parts_and_labels_are_known_by_their_names(tmp_path, names):
    labels = np.array([[0], [1], [7], [0]])
    arrays = (LEVELS[:4], labels, LEVELS[4:], labels[:2])
    parts, passed_over = read_arrays(
        Rules(), write(tmp_path, **dict(zip(names, arrays, strict=True)))
    )
    assert [(len(part.images), part.is_test) for part in parts] == [(4, False), (2, True)]
    assert [part.labels for part in parts] == [["0", "1", "7", "0"], ["0", "1"]]
    assert not passed_over


def test_arrays_without_names_are_images_and_labels(tmp_path):
    np.savez(tmp_path / "images.npz", LEVELS, np.arange(6))
    ((part,), _) = read_arrays(Rules(), tmp_path / "images.npz")
    assert (part.labels, part.is_test) == (list("012345"), None)


def test_classes_and_groups_have_names(tmp_path):
    path = write(
        tmp_path,
        images=LEVELS,
        labels=[0, 1, 1, 0, 0, 0],
        classes=["covid", "normal"],
        patients=list("aabbcc"),
        ages=[1, 2, 3, 4, 5, 6],
    )
    ((part,), passed_over) = read_arrays(Rules(), path)
    assert part.labels == ["covid", "normal", "normal", "covid", "covid", "covid"]
    assert part.patient_ids == list("aabbcc")
    assert list(passed_over) == ["`ages`"]


def test_what_cannot_be_understood_names_the_arrays(tmp_path):
    assert "`a` 6 x 10 x 12, `b` 6 x 10 x 12" in complaint(write(tmp_path, a=LEVELS, b=LEVELS))
    assert "`x` 6 x 10 x 12" in complaint(write(tmp_path, x=LEVELS, images=LEVELS))
    assert "`labels`" in complaint(write(tmp_path, images=LEVELS, labels=np.eye(6)))
    assert "0 to 1" in complaint(write(tmp_path, images=LEVELS, labels=[2] * 6, classes=["a", "b"]))


def test_nothing_in_a_file_is_run(tmp_path):
    objects = np.array([LEVELS, None], dtype=object)
    np.save(tmp_path / "images.npy", objects, allow_pickle=True)
    assert "pickle" in complaint(tmp_path / "images.npy")
    np.savez(tmp_path / "images.npz", images=objects)
    assert "pickle" in complaint(tmp_path / "images.npz")


@pytest.mark.parametrize("name", ["images.npz", "images.npy"])
@pytest.mark.parametrize("share", [0, 0.5, 0.99])
def test_a_damaged_file_is_named(tmp_path, name, share):
    path = tmp_path / name
    if path.suffix == ".npz":
        np.savez_compressed(path, images=LEVELS)
    else:
        np.save(path, LEVELS)
    raw = path.read_bytes()
    path.write_bytes(raw[: int(share * len(raw))])
    assert str(path) in complaint(path)


def test_parts_have_one_white(tmp_path):
    deep = (RAMP * 4095).astype(np.uint16)
    (training, tests), _ = read_arrays(Rules(), write(tmp_path, x_train=deep, x_test=deep[:1]))
    assert (tests.images == training.images[:1]).all()


def test_a_part_without_labels_is_not_of_the_first_class(tmp_path):
    path = write(tmp_path, x_train=LEVELS, y_train=[0, 1] * 3, x_test=LEVELS)
    (part,), _ = read_arrays(Rules(), path)
    assert (part.is_test, "`x_test`" in part.notes[0]) == (False, True)
    assert "`x_train`" in complaint(write(tmp_path, x_train=LEVELS, x_test=LEVELS, y_test=[0] * 6))


def test_names_of_files_are_no_classes(tmp_path):
    names = [f"patient{number}.png" for number in range(6)]
    (part,), passed_over = read_arrays(
        Rules(), write(tmp_path, x=LEVELS, y=[0, 1] * 3, names=names)
    )
    assert (set(part.labels), list(passed_over)) == ({"0", "1"}, ["`names`"])


def test_names_of_classes_may_be_bytes(tmp_path):
    (part,), _ = read_arrays(Rules(), write(tmp_path, x=LEVELS, y=[0, 1] * 3, classes=[b"a", b"b"]))
    assert set(part.labels) == {"a", "b"}
