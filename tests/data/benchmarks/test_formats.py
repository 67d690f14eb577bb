"""The publishers' file formats, whole and damaged in every way that we know of."""

import gzip
import hashlib
import os
import pickle
import struct
from pathlib import Path

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.data.benchmarks.catalog import CONTENTS
from p2pgan.data.benchmarks.read import (
    check_labels,
    idx_of_csv,
    parse_cifar,
    parse_idx,
    read_plain,
    records_of_pickle,
)
from p2pgan.data.datasets import load
from p2pgan.errors import DataError

HERE = Path("here.gz")


def idx_bytes(array):
    header = struct.pack(f">BBBB{array.ndim}I", 0, 0, 8, array.ndim, *array.shape)
    return header + array.tobytes()


@given(st.lists(st.integers(0, 5), min_size=1, max_size=3), st.integers(0, 2**32 - 1))
def test_idx_arrays_survive_the_way_through_a_file(shape, seed):
    array = np.random.default_rng(seed).integers(0, 256, shape).astype(np.uint8)
    parsed = parse_idx(idx_bytes(array), dimensions=len(shape), path=HERE, name="mnist")
    assert parsed.shape == tuple(shape)
    assert (parsed == array).all()


@pytest.mark.parametrize(
    ("plain", "expected", "got"),
    [
        (b"", "magic number `00000803`", "got ``"),
        (b"\x00\x00\x0d\x03" + bytes(12), "magic number `00000803`", "`00000d03`"),
        (b"\x00\x00\x08\x01" + bytes(12), "magic number `00000803`", "`00000801`"),
        (b"\x00\x00\x08\x03" + bytes(5), "header of 16 bytes", "9 bytes"),
        (idx_bytes(np.zeros((2, 3, 3), np.uint8))[:-1], "34 bytes for the shape 2 x 3 x 3", "33"),
        (idx_bytes(np.zeros((2, 3, 3), np.uint8)) + b"!", "34 bytes", "35"),
        (b"\x00\x00\x08\x03" + b"\xff" * 12, "bytes for the shape", "16"),
    ],
)
def test_damaged_idx_files_say_what_is_wrong(plain, expected, got):
    with pytest.raises(DataError) as caught:
        parse_idx(plain, dimensions=3, path=HERE, name="mnist")
    assert expected in str(caught.value)
    assert got in str(caught.value)
    assert "here.gz" in str(caught.value)
    assert "p2pgan data download mnist" in str(caught.value)


def test_cifar_records_are_label_then_red_green_blue():
    record = bytes([7]) + bytes([1]) * 1024 + bytes([2]) * 1024 + bytes([3]) * 1023 + bytes([9])
    images, labels = parse_cifar(record * 2, path=HERE, name="cifar10")
    assert images.shape == (2, 3, 32, 32)
    assert labels.tolist() == [7, 7]
    assert [int(images[0, channel, 0, 0]) for channel in range(3)] == [1, 2, 3]
    assert images[1, 2, 31, 31] == 9


@pytest.mark.parametrize("size_bytes", [0, 3072, 3074, 2 * 3073 - 1])
def test_a_cifar_file_that_ends_inside_a_record_is_refused(size_bytes):
    with pytest.raises(DataError, match=f"whole number of 3073-byte records.*{size_bytes:,} bytes"):
        parse_cifar(bytes(size_bytes), path=HERE, name="cifar10")


def test_a_label_out_of_range_is_named_with_its_position():
    raw = np.array([0, 9, 10, 255], np.uint8)
    with pytest.raises(DataError, match="labels from 0 to 9, got `10` as label 2"):
        check_labels(raw, classes=10, path=HERE, name="mnist")
    assert check_labels(raw[:2], classes=10, path=HERE, name="mnist").dtype == np.int64


@pytest.mark.parametrize("name", ["file", "file.gz"])
def test_files_are_read_plain_or_gzipped(tmp_path, name):
    path = tmp_path / name
    path.write_bytes(gzip.compress(b"contents") if name.endswith(".gz") else b"contents")
    assert read_plain(path, limit_bytes=8, name="mnist") == b"contents"


def test_nothing_is_unpacked_beyond_the_limit(tmp_path):
    """A hostile file of a few kilobytes would otherwise fill the memory."""
    path = tmp_path / "bomb.gz"
    path.write_bytes(gzip.compress(bytes(10_000_000)))
    with pytest.raises(DataError, match=r"at most 1,000 bytes, got more"):
        read_plain(path, limit_bytes=1000, name="mnist")


def damaged_gzip():
    packed = gzip.compress(bytes(range(256)) * 4)
    flipped = bytearray(packed)
    flipped[-6] ^= 1  # in the stored CRC-32
    inside = bytearray(packed)
    inside[12] ^= 0xFF
    return {
        "truncated": packed[:-10],
        "wrong CRC": bytes(flipped),
        "changed inside": bytes(inside),
        "no gzip": b"<html>not found</html>",
        "trailing garbage": packed + b"garbage",
    }


@pytest.mark.parametrize("damage", damaged_gzip())
def test_damaged_gzip_files_are_one_clear_error(tmp_path, damage):
    path = tmp_path / "damaged.gz"
    path.write_bytes(damaged_gzip()[damage])
    with pytest.raises(DataError, match="gzip file") as caught:
        read_plain(path, limit_bytes=10_000, name="mnist")
    assert caught.value.at == str(path)
    assert "\n" not in str(caught.value)


def test_a_missing_file_is_a_data_error(tmp_path):
    with pytest.raises(DataError, match="No such file"):
        read_plain(tmp_path / "absent", limit_bytes=1, name="mnist")


DATA = np.random.default_rng(0).integers(0, 256, (3, 3072), dtype=np.uint8)
LABELS = [1, 0, 9]


@pytest.fixture
def mnist(write_mnist, monkeypatch):
    """A small data set that counts as the published one; its files are gone."""
    folder = write_mnist(packed=False)
    data = load("mnist", folder)
    for path in (folder / "mnist").iterdir():
        monkeypatch.setitem(
            CONTENTS["mnist"], path.name, hashlib.sha256(path.read_bytes()).hexdigest()
        )
        path.unlink()
    return {
        "train": (data.images[:, 0], data.labels),
        "test": (data.test_images[:, 0], data.test_labels),
    }


def test_keras(mnist, tmp_path):
    arrays = {f"{kind}_{part}": mnist[part][kind == "y"] for part in mnist for kind in "xy"}
    np.savez(tmp_path / "mnist.npz", **arrays)
    assert "not as published" not in load("mnist", tmp_path).note
    np.savez(tmp_path / "mnist.npz", **arrays | {"x_test": 255 - arrays["x_test"]})
    assert load("mnist", tmp_path).note.endswith("not as published: `mnist.npz`")
    np.savez(tmp_path / "mnist.npz", **arrays | {"x_test": arrays["x_test"] / 255})
    with pytest.raises(DataError, match="whole numbers"):
        load("mnist", tmp_path)


@pytest.mark.parametrize("label", [None, 0, 784])
@pytest.mark.parametrize(
    ("separator", "encoding"), [(",", "utf-8"), (";", "utf-8-sig"), ("\t", "utf-16")]
)
def test_tables(mnist, tmp_path, label, separator, encoding):
    for part, (images, labels) in mnist.items():
        rows = np.insert(images.reshape(-1, 784), label or 0, labels, axis=1).tolist()
        if label is not None:
            rows.insert(0, ['"label"' if place == label else place for place in range(785)])
        text = "".join(separator.join(map(str, row)) + "\r\n" for row in [*rows, []])
        (tmp_path / f"mnist_{part}.csv").write_bytes(text.encode(encoding))
    assert "not as published" not in load("mnist", tmp_path).note


@pytest.mark.parametrize(("last", "got"), [("256", "`256`"), ("0.5", "`0.5`"), ("", "784 columns")])
def test_a_wrong_row_is_named(tmp_path, last, got):
    with pytest.raises(DataError, match=f"got {got}.*line 2"):
        idx_of_csv(f"{'1,' * 784}0\n{'1,' * 784}{last}".encode(), tmp_path)


@pytest.mark.parametrize("protocol", range(6))
@pytest.mark.parametrize("order", "CF")
@pytest.mark.parametrize("key", [str, str.encode])
@pytest.mark.thinned
def test_pickled_batches(tmp_path, protocol, order, key):
    batch = {key("labels"): LABELS, key("data"): DATA.copy(order), key("filenames"): [b"a.png"]}
    (tmp_path / "cifar-10-batches-py").mkdir()
    for name in ("data_batch_1", "test_batch"):
        (tmp_path / "cifar-10-batches-py" / name).write_bytes(pickle.dumps(batch, protocol))
    data = load("cifar10", tmp_path)
    assert np.array_equal(data.images, DATA.reshape(3, 3, 32, 32))
    assert data.labels.tolist() == LABELS


def test_a_batch_as_python_2_writes_it(tmp_path):
    plain = (
        b"\x80\2}q\1(U\6labelsq\2]q\3(K\1K\0K\x09eU\4datacnumpy.core.multiarray\n_reconstruct\n"
        b"cnumpy\nndarray\nK\0\x85U\1b\x87R(K\1K\3M\0\x0c\x86cnumpy\ndtype\nU\2u1K\0K\1\x87R"
        b"(K\3U\1|NNNJ\xff\xff\xff\xffJ\xff\xff\xff\xffK\0tb\x89T"
    )
    plain += struct.pack("<I", DATA.size) + DATA.tobytes() + b"tbu."
    right = b"".join(bytes([label, *row]) for label, row in zip(LABELS, DATA, strict=True))
    assert records_of_pickle(plain, tmp_path) == right
    with pytest.raises(DataError, match="a damaged one"):
        records_of_pickle(plain[:-100], tmp_path)


def test_nothing_in_a_batch_is_run(tmp_path):
    class Call:
        def __reduce__(self):
            return os.mkdir, (str(tmp_path / "made"),)

    with pytest.raises(DataError, match="a list `labels`"):
        records_of_pickle(pickle.dumps({"labels": LABELS, "data": Call()}), tmp_path)
    assert not (tmp_path / "made").exists()
