"""A node's own images: what is read, how they are cut, and what is kept."""

import os
import shutil
import sys
from pathlib import Path

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from PIL import Image

from p2pgan.data.datasets import TEST_MIN
from p2pgan.errors import DataError
from p2pgan.images.reading.held_out import ImageOrigin, ImageSpec, chosen_for_tests
from p2pgan.images.reading.own import read_folders, read_own
from p2pgan.images.reading.tree import images_below

WANTED = ImageSpec(shape=(1, 8, 8))


def paint(path, grey):
    path.parent.mkdir(parents=True, exist_ok=True)
    Image.new("L", (8, 8), grey).save(path)


@pytest.fixture
def scans(tmp_path):
    """Forty images, each of a grey of its own, in two classes."""
    for number in range(40):
        paint(tmp_path / "scans" / ("covid", "normal")[number % 2] / f"{number}.png", 5 * number)
    return tmp_path / "scans"


def read(path, wanted=WANTED, store=None):
    return read_own(path, wanted, store=store, say=lambda line: None)


def told(path, wanted=WANTED, store=None):
    lines = []
    read_own(path, wanted, store=store, say=lines.append)
    return "\n".join(lines)


def greys(images):
    return {int(image[0, 0, 0]) // 5 for image in images}


def test_every_image_is_in_one_part(scans):
    own = read(scans)
    data = own.dataset
    assert (data.name, own.classes, data.classes) == ("own", ("covid", "normal"), 2)
    assert len(data.images) + len(data.test_images) == 40
    assert greys(data.images) | greys(data.test_images) == set(range(40))
    for images, labels in ((data.images, data.labels), (data.test_images, data.test_labels)):
        assert (images[:, 0, 0, 0] // 5 % 2 == labels).all()


def test_a_label_is_the_place_of_an_agreed_name(scans):
    agreed = ("unclear", "normal", "covid")
    own = read(scans, ImageSpec(shape=(1, 8, 8), classes=agreed))
    assert own.classes == agreed
    assert set(own.dataset.labels.tolist()) == {1, 2}
    with pytest.raises(DataError, match="got `covid`"):
        read(scans, ImageSpec(shape=(1, 8, 8), classes=("normal", "Covid")))


@pytest.mark.parametrize("is_kept", [False, True])
def test_added_and_withdrawn_images_move_no_others(scans, is_kept):
    store = scans.parent / "store" if is_kept else None
    tests = greys(read(scans, store=store).dataset.test_images)
    for number in range(40, 50):
        paint(scans / "covid" / f"{number}.png", 5 * number)
    (scans / "normal" / "1.png").unlink()
    data = read(scans, store=store).dataset
    assert greys(data.images) | greys(data.test_images) == set(range(50)) - {1}
    assert not tests & greys(data.images)


def test_each_subfolder_is_a_node(scans):
    for number in range(9, 13):
        paint(scans.parent / "scans10" / f"{number}.png", number)
    scans.rename(scans.parent / "scans2")
    sites = read_folders(scans.parent, WANTED, store=None, say=lambda line: None)
    assert list(sites) == ["scans2", "scans10"]
    assert [own.classes for own in sites.values()] == [("covid", "normal"), ()]


def test_the_cut_is_the_same_whatever_the_images_are_fitted_to(scans):
    small, large = (read(scans, ImageSpec(shape=shape)) for shape in ((1, 4, 4), (3, 8, 8)))
    assert greys(small.dataset.test_images) == greys(large.dataset.test_images)


@pytest.mark.parametrize("count", [0, 1, 3])
def test_too_few_images_are_refused(tmp_path, count):
    for number in range(count):
        paint(tmp_path / f"{number}.png", number)
    (tmp_path / "0.dcm").touch()
    with pytest.raises(DataError, match=rf"at least 4 images, got {count or 'none'}; .*1 \.dcm"):
        read(tmp_path)


def test_few_damaged_images_are_left_out_and_named(scans):
    lines = []
    (scans / "covid" / "0.png").write_bytes(b"no image")
    own = read_own(scans, WANTED, store=None, say=lines.append)
    assert greys(own.dataset.images) | greys(own.dataset.test_images) == set(range(1, 40))
    assert f"left out: {scans / 'covid' / '0.png'}: a damaged file" in lines
    for number in (2, 4):
        (scans / "covid" / f"{number}.png").write_bytes(b"no image")
    with pytest.raises(DataError, match="3 of 40"):
        read(scans)


def test_a_folder_that_goes_away_is_told_of(scans, monkeypatch):
    """Such as a disk that is pulled out after the files were listed."""

    def listed(rules, root):
        tree = images_below(rules, root)
        shutil.rmtree(root)
        return tree

    monkeypatch.setattr("p2pgan.images.reading.own.images_at", listed)
    with pytest.raises(DataError, match="disappeared"):
        read(scans)


def test_a_store_that_cannot_be_written_is_no_reason_to_stop(scans):
    lines = []
    read_own(scans, WANTED, store=Path("/dev/null/store"), say=lines.append)
    assert "/dev/null/store" in lines[0]


def test_what_is_not_read_is_told(scans):
    lines = []
    (scans / "IM0.dcm").touch()
    read_own(scans, WANTED, store=None, say=lines.append)
    assert any("1 .dcm" in line for line in lines)
    assert any("`covid` 20, `normal` 20" in line for line in lines)


def test_sites_may_be_files_of_arrays_and_share_their_classes(scans):
    images = np.arange(40, dtype=np.uint8)[:, None, None].repeat(8, 1).repeat(8, 2)
    np.savez(scans.parent / "arrays.npz", images=images, labels=["a", "normal"] * 20)
    sites = read_folders(scans.parent, WANTED, store=None, say=lambda line: None)
    assert {own.classes for own in sites.values()} == {("a", "covid", "normal")}
    assert [set(own.dataset.labels.tolist()) for own in sites.values()] == [{0, 2}, {1, 2}]
    assert {own.dataset.classes for own in sites.values()} == {3}


def test_images_beside_the_folders_of_nodes_are_refused(scans):
    paint(scans.parent / "0.png", 0)
    with pytest.raises(DataError, match=r"loose image `0\.png`"):
        read_folders(scans.parent, WANTED, store=None, say=lambda line: None)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::UserWarning")
def test_a_stack_that_is_cut_off_is_a_damaged_image(scans):
    page, stack = Image.new("L", (8, 8), 250), scans / "covid" / "stack.tif"
    page.save(stack, save_all=True, append_images=[page, page])
    whole = stack.read_bytes()
    for size in range(16, len(whole) // 2, 16):
        stack.write_bytes(whole[:size])
        assert f"left out: {stack}: a damaged file" in told(scans)


@pytest.mark.skipif(sys.platform != "linux", reason="other systems refuse such names")
def test_names_in_another_encoding_are_read(scans):
    paint(scans / "covid" / os.fsdecode(b"M\xfcller_1.png"), 250)
    for _ in range(2):
        wanted = ImageSpec(shape=(1, 8, 8), together="name:_")
        assert "`covid` 21" in told(scans, wanted, scans.parent / "store")


@pytest.mark.parametrize("name", ["Covid", "cövid"])
def test_sites_that_write_a_class_in_two_ways_are_refused(scans, name):
    shutil.copytree(scans / "covid", scans.parent / "other" / name)
    with pytest.raises(DataError, match=f"`{name}`"):
        read_folders(scans.parent, WANTED, store=None, say=lambda line: None)


def test_the_folder_to_rename_is_that_of_the_class(tmp_path):
    paint(tmp_path / "p7" / "Covid" / "0.png", 0)
    with pytest.raises(DataError, match=r"got `Covid` - at .*p7.Covid .*`covid`"):
        read(tmp_path, ImageSpec(shape=(1, 8, 8), classes=("covid",)))


def test_a_class_on_a_disk_that_is_gone_is_named(scans):
    (scans / "flu").symlink_to(scans.parent / "unmounted")
    assert "link that leads nowhere, `flu`" in told(scans)


def test_withdrawn_images_leave_the_cache_though_the_start_fails(scans):
    store = scans.parent / "store"
    read(scans, store=store)
    assert list(store.rglob("*.images"))
    for image in list(scans.rglob("*.png")):
        image.unlink()
    with pytest.raises(DataError, match="got none"):
        read(scans, store=store)
    assert not list(store.rglob("*.images"))


def test_one_stack_is_enough(tmp_path):
    slices = [Image.new("L", (8, 8), grey) for grey in range(10)]
    slices[0].save(tmp_path / "0.tif", save_all=True, append_images=slices[1:])
    data = read(tmp_path).dataset
    assert len(data.images) + len(data.test_images) == 10


@pytest.mark.parametrize("together", ["folder", "name:_"])
def test_a_rule_that_keeps_nothing_together_is_told_of(scans, together):
    assert "no two images belong" in told(scans, ImageSpec(shape=(1, 8, 8), together=together))
    assert "warning" not in told(scans)


def test_another_share_counts_for_images_that_were_read_before(scans):
    store, more = scans.parent / "store", ImageSpec(shape=(1, 8, 8), test_share=0.4)
    read(scans, store=store)
    assert "chosen anew" in told(scans, more, store)
    kept, fresh = (read(scans, more, each).dataset for each in (store, None))
    assert greys(kept.test_images) == greys(fresh.test_images)


contents = st.binary(min_size=3, max_size=3)


def alone(keys):
    return [ImageOrigin(key, key) for key in keys]


def for_tests(origins, known):
    is_test = chosen_for_tests(origins, 0.1, known)
    return {origin.key for origin, each in zip(origins, is_test, strict=True) if each}


def ledger(origins, tests):
    return {origin.key: origin.key in tests for origin in origins}


@given(st.lists(contents, min_size=4, max_size=80, unique=True))
def test_there_are_images_of_both_kinds_and_the_order_does_not_matter(keys):
    tests = for_tests(alone(keys), {})
    assert TEST_MIN <= len(tests) <= len(keys) / 2
    assert tests == for_tests(alone(keys[::-1]), {})


@pytest.mark.always
@given(
    st.lists(contents, min_size=4, max_size=40, unique=True),
    st.lists(contents, max_size=40),
    st.data(),
)
def test_no_image_moves_from_the_tests_into_training(keys, added, data):
    origins = alone(keys)
    tests = for_tests(origins, {})
    stay = data.draw(st.lists(st.sampled_from(keys), min_size=2, unique=True))
    later = alone(list(dict.fromkeys([*stay, *added])))
    assert tests & set(stay) <= for_tests(later, ledger(origins, tests))


def test_about_the_asked_share_is_for_tests():
    keys = [number.to_bytes(4) for number in range(10_000)]
    assert 900 < len(for_tests(alone(keys), {})) < 1100


@pytest.mark.slow
def test_copies_are_in_one_part_and_do_not_change_how_likely_it_is():
    """A blank page that is there a hundred times is no likelier for tests than any other image."""
    shares = []
    for blank in range(300):
        copies = [ImageOrigin(bytes([blank % 256, blank // 256, n]), b"blank") for n in range(100)]
        is_test = chosen_for_tests([*copies, *alone([b"%d" % n for n in range(300)])], 0.1, {})[
            :100
        ]
        assert len(set(is_test.tolist())) == 1
        shares.append(is_test[0])
    assert 0.04 < np.mean(shares) < 0.17


def test_images_of_a_group_stay_together():
    origins = [ImageOrigin(b"%d" % n, b"%d" % n, group=f"patient{n % 30}") for n in range(600)]
    is_test = chosen_for_tests(origins, 0.1, {})
    by_group = is_test.reshape(20, 30)
    assert (by_group == by_group[0]).all()
    assert 0 < is_test.sum() <= 300
    later = [*origins, ImageOrigin(b"new", b"new", group="patient7")]
    assert chosen_for_tests(later, 0.1, {})[-1] == by_group[0, 7]


def test_a_group_that_is_most_images_is_not_for_tests():
    large = [ImageOrigin(b"%d" % n, b"%d" % n, group="large") for n in range(90)]
    small = [ImageOrigin(b"s%d" % n, b"s%d" % n, group="small") for n in range(10)]
    assert chosen_for_tests([*large, *small], 0.1, {}).tolist() == [False] * 90 + [True] * 10
