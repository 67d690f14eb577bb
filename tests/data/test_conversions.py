"""Keras's, Kaggle's and Python's versions of the data sets hold the same images."""

import hashlib
import os
import pickle
import struct

import numpy as np
import pytest

from p2pgan.data.catalog import CONTENTS
from p2pgan.data.conversions import idx_of_csv, records_of_pickle
from p2pgan.data.datasets import load
from p2pgan.errors import DataError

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
