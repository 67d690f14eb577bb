"""What marks test images, masks or classes is used or named, whatever else lies beside it."""

import numpy as np
import pytest

from p2pgan.errors import DataError
from tests.images.reading.layouts import (
    CONDITIONAL,
    POINTER,
    PRIVATE,
    Read,
    blob,
    fill,
    photo,
    save,
    scene,
    text,
)


@pytest.fixture(autouse=True)
def root(tmp_path, monkeypatch):
    monkeypatch.setattr("p2pgan.paths.usual_store", lambda: tmp_path / "store")
    return tmp_path / "site"


@pytest.fixture
def rng():
    return np.random.default_rng(0)


NAMES = [f"x{n}.png" for n in range(20)]


@pytest.fixture
def tests(root, rng):
    """Fills a folder with `NAMES`, and returns five of them."""
    fill(root, rng, "x{}.png", count=len(NAMES))
    return rng.permutation(NAMES)[:5].tolist()


@pytest.mark.parametrize(
    ("name", "lines"),
    [
        ("test.png", []),
        ("metadata.csv", ["file,label", "x1.png,a,more"]),
        ("labels.csv", ["name,value", "width,32"]),
        ("logs/{}.csv", ["a,b"]),
    ],
)
def test_no_other_file_costs_a_list_of_test_images(root, rng, tests, name, lines):
    text(root / "test.txt", *tests)
    for number in range(201 if "{" in name else 1):
        text(root / name.format(number), *lines) if lines else save(root / name, photo(rng))
    assert Read(root).counts[1] == 5


@pytest.mark.parametrize("fault", ["x0.png,a,more", 'x0.png,"a'])
def test_a_faulty_table_that_was_only_found_is_named(root, tests, fault):
    text(root / "findings.csv", "file,label", *(f"{name},a" for name in NAMES), fault)
    assert "findings.csv" in Read(root).warnings
    text(root / "test.csv", "file,label", *(f"{name},a" for name in tests), fault)
    with pytest.raises(DataError, match=r"test\.csv.*`site\.skip"):
        Read(root)
    assert sum(Read(root, **{"site.split": "none"}).counts) == 20


def test_a_table_of_a_few_images_gives_their_split_or_is_named(root, tests):
    text(root / "seen.csv", "file,label", *(f"{name},a" for name in tests))
    assert "seen.csv" in Read(root).warnings
    text(root / "chosen.csv", "file,split", *(f"{name},test" for name in tests))
    assert Read(root).counts == (15, 5)


def test_a_list_of_ambiguous_names_needs_a_choice(root, rng):
    text(fill(root, rng, "a", "b") / "test.txt", "1.png", "2.png", "3.png")
    with pytest.raises(DataError, match=r"matches several.*`site\.split=none`"):
        Read(root)
    assert Read(root, **{"site.skip": ["b"]}).counts == (7, 3)


def test_a_list_of_valid_images_is_not_taken_for_a_split(root, tests):
    text(root / "valid_images.txt", *({*NAMES} - {*tests}))
    with pytest.raises(DataError, match=r"valid_images\.txt.*`site\.split=none`"):
        Read(root)


@pytest.mark.parametrize("name", ["metadata.csv", "folds.csv"])
def test_a_table_does_not_silently_train_on_a_test_folder(root, rng, name):
    fill(root, rng, "train/x{}.png", "test/y{}.png")
    rows = (f"{x}{n}.png,{'train' if n > 1 else 'test'}" for x in "xy" for n in range(10))
    text(root / name, "file,usage", *rows)
    with pytest.raises(DataError, match=r"`site\.split=usage`"):
        Read(root)
    assert Read(root, **{"site.split": "usage"}).counts == (16, 4)
    assert Read(root, **{"site.split": "test"}).counts == (10, 10)


@pytest.mark.parametrize("words", ["Training PublicTest", "train_set held-out", "train2 HoldOut"])
def test_a_column_and_a_folder_name_a_split_alike(root, rng, tests, words):
    rows = (f"{name},{words.split()[name in tests]}" for name in NAMES)
    text(root / "metadata.csv", "file,group", *rows)
    assert Read(root).counts == (15, 5)
    assert Read(fill(root / "other", rng, *words.split())).counts == (10, 10)


def test_a_stray_picture_does_not_cost_the_split_in_file_names(root, rng):
    save(fill(root, rng, "Train_{}.png", "Test_{}.png") / "preview.png", photo(rng))
    assert Read(root).counts == (11, 10)


@pytest.mark.parametrize("name", ["control", "latest", "contest"])
def test_no_class_name_hides_a_test_folder(root, rng, name):
    read = Read(fill(root, rng, name, "ill", f"test/{name}", "test/ill"))
    assert (read.counts, {*read.classes}) == ((20, 20), {name, "ill"})
    with pytest.raises(DataError, match=r"`site\.split=test`"):
        Read(fill(root / "other", rng, name, "ill", "test"))


@pytest.mark.parametrize("form", ["{}", "train/{} test/{}"])
def test_stored_classes_keep_a_wrapper_that_is_named_like_one(root, rng, form):
    fill(root, rng, *(one.format(f"tumor/{n}") for n in ("tumor", "well") for one in form.split()))
    first = Read(root, **CONDITIONAL)
    again = Read(root, classes=list(first.classes))
    assert first.classes == ("tumor", "well")
    assert (again.side(False), again.side(True)) == (first.side(False), first.side(True))


@pytest.mark.parametrize("codes", [(10, 20), (0.5, 1.5), ("1-2", "3-4")])
def test_a_column_of_a_few_odd_values_is_named(root, tests, codes):
    rows = (f"{name},p{n // 2},{codes[n % 2]}" for n, name in enumerate(NAMES))
    text(root / "metadata.csv", "file,patient,finding", *rows)
    warnings = Read(root).warnings
    assert "finding" in warnings
    assert "site.label_column" in warnings


@pytest.mark.slow
@pytest.mark.parametrize("mask", ["{}.png", "{}_m.jpg"])
def test_masks_are_found_among_hashed_names(root, rng, mask):
    for _ in range(250):
        name = rng.bytes(12).hex()
        save(root / f"{name}.jpg", photo(rng))
        save(root / mask.format(name), blob(rng))
    assert sum(Read(root).counts) == 250


@pytest.mark.slow
def test_masks_are_found_in_many_classes(root, rng):
    classes = [f"{first}{second}" for first in "klmnopqr" for second in "stuvwxyz"]
    folders = [f"{part}/{name}" for part in ("train", "test") for name in classes]
    fill(root, rng, *(f"{folder}/{{}}.jpg" for folder in folders), count=1)
    fill(root, rng, *(f"{folder}/{{}}.png" for folder in folders), count=1, make=blob)
    assert Read(root).counts == (64, 64)


def soft(rng):
    y, x = np.mgrid[:64, :64] - rng.uniform(28, 36, (2, 1, 1))
    return np.uint8(255 * np.clip(rng.uniform(16, 22) - np.hypot(x, y), 0, 1))


def test_soft_masks_with_a_name_for_it_need_no_pair(root, rng):
    fill(fill(root, rng, "images/{}.png"), rng, "masks/7{}.png", make=soft)
    assert sum(Read(root).counts) == 10
    with pytest.raises(DataError, match=r"`site\.skip=masks`"):
        Read(root, **PRIVATE)


def test_arrays_say_that_nothing_is_skipped(tmp_path, rng):
    np.save(tmp_path / "all.npy", [photo(rng) for _ in range(20)])
    assert "`site.skip`" in Read(tmp_path / "all.npy", **{"site.skip": ["old"]}).warnings


def test_a_class_that_the_test_folder_repeats_is_no_split(root, rng):
    names = ["bus", "car", "train"]
    fill(root, rng, *names, *(f"test/{name}" for name in names), count=4)
    for settings in ({}, {"site.split": "test"}, {"classes": names}):
        read = Read(root, **settings)
        assert (read.counts, [*read.classes]) == ((12, 12), names)


def test_the_hint_for_folders_beside_the_splits_works_at_once(root, rng):
    fill(root, rng, *(f"set/{top}/{x}" for top in ("train", "test", "set", "old") for x in "ab"))
    with pytest.raises(DataError, match=r"`site\.skip=/set/old,/set/set`") as caught:
        Read(root)
    assert "site.split" not in caught.value.hint
    assert Read(root, **{"site.skip": ["/set/old", "/set/set"]}).counts == (20, 20)
    with pytest.raises(DataError, match="holds out all images"):
        Read(root, **{"site.split": "set"})


@pytest.mark.slow
def test_flat_pictures_that_may_be_a_class_are_not_dropped_silently(root, rng):
    fill(fill(root, rng, "photo/dog", "photo/cat"), rng, "sketch/dog", "sketch/cat", make=blob)
    assert "`site.keep_masks=true`" in Read(root).warnings
    with pytest.raises(DataError, match=r"lists `sketch`.*`site\.keep_masks=true`"):
        Read(root, classes=["photo", "sketch"])


def test_near_copies_stay_on_one_side_of_a_split_by_content(root, rng):
    root.mkdir()
    for number in range(40):
        image = scene(rng)
        for suffix in ("png", "jpg"):
            image.save(root / f"{number}.{suffix}")
    data = (read := Read(root)).data
    errors = np.abs(data.images[:, None].astype(int) - data.test_images).mean(axis=(2, 3, 4))
    assert (errors.min() > 10, sum(read.counts)) == (True, 80)
    assert np.array_equal(Read(root).data.test_images, data.test_images)


def test_the_folders_of_several_folds_need_a_choice(root, rng):
    for number in range(12):
        pixels = photo(rng)
        for fold in range(3):
            part = "test" if number % 3 == fold else "train"
            save(root / f"fold{fold}" / part / "ab"[number % 2] / f"{number}.png", pixels)
    with pytest.raises(DataError, match=r"choose one fold.*fold0"):
        Read(root)
    assert Read(root / "fold0").counts == (8, 4)


def test_a_split_of_numbers_is_no_class_and_can_be_named(root, tests):
    rows = (f"{name},{1 + n % 2 if name in tests else 0}" for n, name in enumerate(NAMES))
    text(root / "list_eval_partition.csv", "image_id,partition", *rows)
    with pytest.raises(DataError, match=r"`site\.split=partition`"):
        Read(root)
    assert Read(root, **{"site.split": "none"}).classes == ()
    assert Read(root, **{"site.split": "partition"}).counts == (15, 5)


@pytest.mark.parametrize("name", ["train_test_split.txt", "splits.json", "test.txt"])
def test_a_file_of_a_split_that_is_not_understood_is_named(root, tests, name):
    text(root / name, "1 0", "2 1")
    with pytest.raises(DataError, match=name):
        Read(root)
    assert name not in Read(root, **{"site.split": "none"}).warnings


def test_a_table_names_its_groups_and_a_folder_of_copies(root, rng):
    fill(root, rng, "all_part_1/x{}.png", "all_part_2/y{}.png")
    rows = (f"{x}{n // 2},{x}{n},{'ab'[n % 2]}" for x in "xy" for n in range(10))
    text(root / "about.csv", "plant_id,image_id,dx", *rows)
    with pytest.raises(DataError, match=r"site\.patient_column=plant_id"):
        Read(root)
    assert "are patients" not in Read(root, **{"site.patient_column": "plant_id"}).said
    fill(root, rng, "copy_part_1/x{}.png", "copy_part_2/y{}.png")
    assert "`site.skip` leaves out copies" in Read(root, **{"site.together": "file"}).warnings


def test_a_test_folder_that_cannot_be_read_is_named(root, rng):
    fill(root, rng, "train", count=40)
    for number in range(2):
        text(root / "test" / f"{number}.png", POINTER)
    assert "git lfs pull" in Read(root).warnings
