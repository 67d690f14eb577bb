"""An archive gives what its unpacked folder gives."""

import os
import shutil
import zipfile
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from p2pgan.data import archive
from p2pgan.data.archive import Archive
from p2pgan.errors import DataError
from p2pgan.images.reading.held_out import ImageSpec
from p2pgan.images.reading.own import read_folders, read_own
from tests.images.reading.formats import folder_data

WANTED = ImageSpec(shape=(1, 8, 8))


@pytest.fixture
def pets(tmp_path):
    for number in range(12):
        path = tmp_path / "pets" / ("cat", "dog", "dog/old")[number % 3] / f"{number}.png"
        path.parent.mkdir(parents=True, exist_ok=True)
        Image.new("L", (8, 8), 20 * number).save(path)
    os.link(path, path.with_name("again.png"))
    (tmp_path / "pets" / "notes.txt").write_text("pets")
    return tmp_path / "pets"


def packed(folder, kind="zip", *, wrapped=True):
    places = (folder.parent, folder.name) if wrapped else (folder,)
    return Path(shutil.make_archive(folder, kind, *places))


def read(path):
    data = folder_data(path, WANTED.shape)
    return data.images.tolist(), data.labels.tolist(), data.class_names, data.note.split("\n")[-1]


@pytest.mark.parametrize("wrapped", [True, False])
@pytest.mark.parametrize("kind", ["zip", "tar", "gztar", "bztar", "xztar"])
def test_the_same_as_unpacked(pets, kind, wrapped):
    assert read(packed(pets, kind, wrapped=wrapped)) == read(pets)


def test_a_path_may_lead_into_it(pets):
    assert read(packed(pets) / "pets" / "cat") == read(pets / "cat")
    with pytest.raises(DataError, match="pets/cat`"):
        read(packed(pets) / "pets" / "cats")


def test_the_zipped_folder_may_be_an_agreed_class(pets):
    wanted = ImageSpec(shape=WANTED.shape, classes=("cat", "dog"))
    assert {*read_own(packed(pets / "dog"), wanted, store=None, say=print).dataset.labels} == {1}


def test_each_site_may_be_one(pets):
    packed(pets / "cat", "gztar").rename(pets / "lab.tar.gz")
    packed(pets / "cat")
    shutil.rmtree(pets / "dog")
    sites = read_folders(pets, WANTED, store=None, say=print)
    assert list(sites) == ["cat", "lab"]
    assert np.array_equal(sites["cat"].dataset.images, sites["lab"].dataset.images)


def test_a_changed_member_is_read_anew(pets, tmp_path):
    for grey in (251, 252):
        Image.new("L", (8, 8), grey).save(pets / "cat" / "new.bmp")
        data = read_own(packed(pets), WANTED, store=tmp_path / "store", say=print).dataset
        assert max(data.images.max(), data.test_images.max()) == grey


def test_names_as_windows_and_macos_write_them(tmp_path):
    path = tmp_path / "a.ZIP"
    with zipfile.ZipFile(path, "w") as written:
        for name in ("a\\b.png", "bXXnin/c.png", "../d.png"):
            written.writestr(name, b"")
    path.write_bytes(path.read_bytes().replace(b"bXXnin", "bénin".encode()))
    with Archive(path) as opened:
        assert list(opened.members) == [("a", "b.png"), ("bénin", "c.png"), ("d.png",)]


@pytest.mark.parametrize("kind", ["zip", "tar", "gztar"])
def test_one_that_ends_early_is_refused_wherever_it_ends(pets, kind):
    path = packed(pets, kind)
    whole = path.read_bytes().rstrip(b"\0")
    for length in range(0, len(whole) - 1, 256):
        path.write_bytes(whole[:length])
        with pytest.raises(DataError, match="damaged or incomplete"):
            Archive(path)


@pytest.mark.parametrize(("offset", "value", "cause"), [(8, 1, "password"), (10, 9, "Deflate")])
def test_what_python_does_not_unpack_is_named(pets, offset, value, cause):
    path = packed(pets)
    content = bytearray(path.read_bytes())
    content[content.rindex(b"PK\1\2") + offset] = value
    path.write_bytes(content)
    with pytest.raises(DataError, match=cause):
        Archive(path)


@pytest.mark.parametrize("kind", ["zip", "gztar"])
@pytest.mark.parametrize(("most", "cause"), [(10**5, "100,000 bytes"), (2 * 10**6, "200 times")])
def test_limits_hold_at_opening(pets, monkeypatch, kind, most, cause):
    (pets / "zeros.png").write_bytes(bytes(2 * 10**6))
    monkeypatch.setattr(archive, "MEMBER_BYTES_MAX", most)
    with pytest.raises(DataError, match=cause):
        Archive(packed(pets, kind))


def test_two_files_of_one_name_are_refused(tmp_path):
    with zipfile.ZipFile(tmp_path / "pets.zip", "w") as zipped:
        zipped.writestr("0.png", "cat")
        zipped.writestr("./0.png", "dog")
    with pytest.raises(DataError, match="twice"):
        Archive(tmp_path / "pets.zip")
