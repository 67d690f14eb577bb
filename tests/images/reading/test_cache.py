"""Fitted images that are kept: read once, private, never believed when damaged."""

import os
import random
import stat
from functools import partial

import numpy as np
import pytest
from PIL import Image

from p2pgan.config.run import RunConfig
from p2pgan.errors import DataError
from p2pgan.images.reading import fitting
from p2pgan.images.reading.cache import (
    Cache,
    FileEntry,
    PageEntry,
    digest_of,
    forget_deleted,
    forget_withdrawn,
    private_folder,
    shape_name,
    write_cache,
)
from p2pgan.images.reading.decode import read_image
from p2pgan.images.reading.held_out import ImageSpec
from p2pgan.images.reading.own import read_own
from p2pgan.images.reading.rules import Rules
from p2pgan.plan.images import shared_images
from p2pgan.text.notes import reading_progress


@pytest.fixture
def photos(tmp_path):
    """Thirty pictures, each of its own."""
    rng = np.random.default_rng(5)
    (tmp_path / "photos").mkdir()
    for number in range(30):
        pixels = rng.integers(0, 255, (12, 12, 3), dtype=np.uint8)
        Image.fromarray(pixels).save(tmp_path / "photos" / f"{number}.png")
    return tmp_path / "photos"


@pytest.fixture
def decoded(monkeypatch):
    """Names of the files that are decoded from now on."""
    names = []

    def counted(rules, path, shape, _):
        names.append(path.name)
        return read_image(rules, path, shape)

    monkeypatch.setattr(fitting, "read_image", counted)
    return names


def read(photos, size=8):
    wanted = ImageSpec(shape=(3, size, size))
    return read_own(photos, wanted, store=photos.parent / "store", say=lambda line: None)


def same(one, other):
    pairs = (
        (one.dataset.images, other.dataset.images),
        (one.dataset.test_images, other.dataset.test_images),
    )
    return all(np.array_equal(a, b) for a, b in pairs)


def caches(photos):
    return sorted((photos.parent / "store").rglob("*.images"))


def test_images_are_decoded_once(photos, decoded):
    first = read(photos)
    assert len(decoded) == 30
    assert same(first, read(photos))
    assert len(decoded) == 30


def test_only_the_owner_can_read_what_is_kept(photos):
    read(photos)
    store = photos.parent / "store"
    modes = {path: stat.S_IMODE(path.stat().st_mode) for path in (store, *store.rglob("*"))}
    assert {modes[path] for path in modes if path.is_dir()} == {0o700}
    assert {modes[path] for path in modes if path.is_file()} == {0o600}


def test_changed_images_are_read_anew(photos, decoded):
    read(photos)
    decoded.clear()
    Image.new("RGB", (12, 12), (1, 2, 3)).save(photos / "7.png")
    Image.new("RGB", (12, 12), (4, 5, 6)).save(photos / "new.png")
    data = read(photos).dataset
    assert sorted(decoded) == ["7.png", "new.png"]
    colors = {tuple(image[:, 0, 0]) for image in (*data.images, *data.test_images)}
    assert {(1, 2, 3), (4, 5, 6)} <= colors


def test_withdrawn_images_leave_every_cache(photos):
    read(photos, 12)
    read(photos)
    assert len(caches(photos)) == 2
    (photos / "7.png").unlink()
    data = read(photos).dataset
    assert len(data.images) + len(data.test_images) == 29
    (cache,) = caches(photos)
    assert 29 * 192 < cache.stat().st_size < 30 * 192 + 2000


@pytest.mark.slow
@pytest.mark.parametrize("place", [0.1, 0.5, 0.9, 0.999])
def test_a_damaged_cache_is_made_anew(photos, decoded, place):
    first = read(photos)
    (cache,) = caches(photos)
    whole = cache.read_bytes()
    for damaged in (bytearray(whole), bytearray(whole[: int(place * len(whole))])):
        if len(damaged) == len(whole):
            damaged[int(place * len(whole))] ^= 1
        cache.write_bytes(damaged)
        decoded.clear()
        assert same(first, read(photos))
        assert decoded
        assert cache.read_bytes() == whole


def test_a_start_that_is_broken_off_is_gone_on_with(photos, decoded, monkeypatch):
    def interrupted(*arguments):
        if len(decoded) == 20:
            raise KeyboardInterrupt
        return decode(*arguments)  # type: ignore[arg-type]

    decode = fitting._decode
    monkeypatch.setattr(fitting, "CORES", 1)
    monkeypatch.setattr(fitting, "_decode", interrupted)
    with pytest.raises(KeyboardInterrupt):
        read(photos)
    monkeypatch.setattr(fitting, "_decode", decode)
    read(photos)
    assert len(decoded) == len(set(decoded)) == 30


def test_a_full_disk_is_no_reason_to_stop(photos, monkeypatch):
    def full(*_):
        raise DataError(expected="room", got="No space left on device", at="the cache")

    monkeypatch.setattr(fitting, "write_cache", full)
    lines = []
    read_own(photos, ImageSpec(shape=(3, 8, 8)), store=photos.parent / "store", say=lines.append)
    assert any("cannot cache" in line for line in lines)


def test_the_nodes_of_a_machine_decode_a_shared_folder_once(photos, decoded, monkeypatch):
    monkeypatch.setattr("p2pgan.images.reading.rules.PROGRESS_S", 0)
    config, lines = RunConfig(dataset=f"folder:{photos}"), []
    with reading_progress(lines.append):
        first, second = (shared_images(config, (3, 8, 8), photos).dataset for _ in range(2))
    assert np.array_equal(first.images, second.images)
    assert len(decoded) == 30
    assert sum(line.startswith("read 1 of 30 images") for line in lines) == 1


PAGES = np.arange(12, dtype=np.uint8).reshape(3, 1, 2, 2)
STAMPS = {("a.tif",): (1, 2, 3), ("b.png",): (4, 5, 6)}


@pytest.fixture
def stored(tmp_path):
    """A cache of a file with two pages, and of one with a single page."""
    pages = [PageEntry(digest_of(page)) for page in PAGES]
    files = zip(STAMPS.items(), (pages[:2], pages[2:]), strict=True)
    entries = [FileEntry(inside, stamp, b"digest", (*own,)) for (inside, stamp), own in files]
    write_cache(tmp_path / "one.images", PAGES, entries)
    return tmp_path / "one.images"


@pytest.mark.parametrize(
    ("damage", "size", "intact"),
    [
        (None, 4, [True, True]),
        (5, 4, [False, True]),
        (b"digest", 4, []),
        (-1, 4, []),
        (None, 3, []),
    ],
    ids=["whole", "a pixel", "an entry", "the layout", "another size"],
)
def test_a_cache_gives_only_images_that_are_intact(stored, damage, size, intact):
    content = bytearray(stored.read_bytes())
    if damage:
        content[content.index(damage) if isinstance(damage, bytes) else damage] ^= 1
    stored.write_bytes(content)
    with Cache.opened(stored, size) as cache:
        entries = filter(None, (cache.read(*one) for one in STAMPS.items()))
        assert [cache.pixels(one, PAGES[: len(one.pages)].copy()) for one in entries] == intact


@pytest.mark.parametrize(
    ("change", "stays"), [({("new.png",): (7, 8, 9)}, True), ({("b.png",): (4, 0, 6)}, False)]
)
def test_a_cache_is_deleted_if_it_is_unreadable_or_one_of_its_files_has_changed(
    stored, change, stays
):
    stored.with_name("unreadable.images").write_bytes(PAGES.tobytes())
    forget_withdrawn(stored.parent, STAMPS | change)
    assert [*stored.parent.iterdir()] == [stored] * stays


def test_every_rule_that_changes_the_pixels_has_a_cache_of_its_own():
    changes = {"fit": "pad", "aspect": "4:3", "window": "lung", "axis": "coronal", "channels": (1,)}
    changes |= {"is_private": True}
    names = {shape_name(Rules(), (1, 8, 8)), shape_name(Rules(), (3, 8, 8))}
    for name, value in changes.items():
        own = shape_name(Rules(**{name: value}), (1, 8, 8))
        assert own not in names, name
        names.add(own)


def test_two_processes_may_forget_the_same_images_side_by_side(tmp_path, monkeypatch):
    """As nodes that start together do: the other deletes between any of our looks."""
    rng, steps = random.Random(0), []

    def preempted(look, *arguments, **named):
        if steps and rng.random() < 0.25:
            steps.pop(0)()
        return look(*arguments, **named)

    for name in ("stat", "scandir"):
        monkeypatch.setattr(os, name, partial(preempted, getattr(os, name)))
    for number in range(50):
        store = tmp_path / str(number)
        folder = private_folder(store, tmp_path / "deleted")
        (folder / "source").unlink()  # the other has begun
        steps[:] = [folder.rmdir]
        forget_deleted(store)
        steps.clear()
        assert not [*store.glob("*/*")]
