"""Splits, masks and label tables are recognized by their structure."""

import json

import numpy as np
import pytest
from typer.testing import CliRunner

from p2pgan.cli.app import app
from p2pgan.config.toml import config_from, without_places
from p2pgan.errors import DataError
from tests.images.reading.layouts import (
    CLASSES,
    CONDITIONAL,
    LAYOUTS,
    POINTER,
    PRIVATE,
    SIDE,
    Read,
    blob,
    drawing,
    fill,
    items_of,
    photo,
    save,
    scene,
    text,
)


@pytest.fixture(autouse=True)
def root(tmp_path, monkeypatch):
    monkeypatch.setattr("p2pgan.paths.usual_store", lambda: tmp_path / "store")
    monkeypatch.chdir(tmp_path)
    return tmp_path / "site"


@pytest.fixture
def rng():
    return np.random.default_rng(0)


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.thinned
def test_every_layout_gives_the_same_images_classes_and_split(root, layout, seed):
    items = items_of(np.random.default_rng(seed))
    path = LAYOUTS[layout](root, items) or root
    # A run stores the classes that it found, and reads the images with them when it resumes.
    for settings in (CONDITIONAL, {}, {"classes": list(CLASSES)}):
        read = Read(path, **settings)
        for is_test in (False, True):
            wanted = [
                (i.pixels.tobytes(), i.label) for i in items if (i.part != "train") == is_test
            ]
            assert read.side(is_test) == sorted(wanted)


@pytest.mark.sampled
@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_private_run_reads_every_layout_alike_or_names_a_setting(root, rng, layout):
    items = items_of(rng)
    path = LAYOUTS[layout](root, items) or root
    try:
        read = Read(path, **PRIVATE, **CONDITIONAL)
    except DataError as error:
        pattern = error.hint.partition("`site.skip=")[2].partition("`")[0]
        if layout == "Plant Pathology":  # its file names give the split
            with pytest.raises(DataError, match=r"site\.split=none"):
                Read(path, **PRIVATE, **CONDITIONAL, **{"site.skip": [pattern]})
            return
        read = Read(path, **PRIVATE, **CONDITIONAL, **{"site.skip": [pattern]})
    wanted = [(item.pixels.tobytes(), item.label) for item in items if item.part == "train"]
    # `IMAGES` does not name a side, so more of its images may be held out.
    assert read.side(False) == sorted(wanted) or (
        layout == "NEU" and {*read.side(False)} < {*wanted}
    )


@pytest.mark.sampled
@pytest.mark.parametrize(
    "names",
    [
        "valid invalid",
        "valid expired forged",
        "control test",
        "valid not_valid",
        "car train",
        "bullet_train cup test_tube vase",
        "test_negative test_positive",
        "playing training",
        "mask no_mask",
        "dev ops",
    ],
)
@pytest.mark.parametrize("form", ["{}", "all/{}", "train/{} test/{}", "{}/train {}/val"])
@pytest.mark.thinned
def test_classes_may_be_named_like_splits_and_masks(root, rng, names, form):
    folders = [one.format(name) for name in names.split() for one in form.split()]
    for settings in (CONDITIONAL, {"classes": names.split()}):
        read = Read(fill(root, rng, *folders, count=5), **settings)
        assert ({*read.classes}, sum(read.counts)) == ({*names.split()}, 5 * len(folders))
        assert " " not in form or read.counts[0] == read.counts[1]


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("folders", "counts", "classes"),
    [
        ("a b test/a test/b", (20, 20), "a b"),
        ("a a/test b b/test", (20, 20), "a b"),
        ("a a_test b b_test", (20, 20), "a b"),
        ("data/a data/b valid/a valid/b", (20, 20), "a b"),
        ("scans/a scans/b holdout/a holdout/b", (20, 20), "a b"),
        ("dev/a dev/b test/a test/b", (20, 20), "a b"),
        ("scans test_images", (10, 10), ""),
        ("trainA trainB testA testB", (20, 20), "A B"),
        ("train/train/a train/train/b train/val/a test/b", (20, 20), "a b"),
        ("Training/a Training/b PublicTest/a PrivateTest/b", (20, 20), "a b"),
        ("train/a train_extra/b val/a", (20, 10), "a b"),
        ("2021/train 2021/test 2022/train", (20, 10), "2021 2022"),
        (
            "train_test_split/train/a train_test_split/train/b train_test_split/test/a",
            (20, 10),
            "a b",
        ),
        ("covid/train covid/test", (10, 10), "covid"),
        ("train/ulm train/bonn val/lindau val/mainz", (20, 20), ""),
    ],
)
def test_a_split_is_found_at_any_depth(root, rng, folders, counts, classes):
    read = Read(fill(root, rng, *folders.split()))
    assert (read.counts, read.classes) == (counts, tuple(classes.split()))


@pytest.mark.parametrize(
    ("folders", "setting", "counts", "classes"),
    [
        ("a b test", "site.split=test", None, "a b"),
        ("a b test", "site.split=none", None, "a b test"),
        ("train/a train/b later/a later/b", "site.split=later", (20, 20), "a b"),
        ("train/a train/b test/a more/a more/b", "site.skip=/more", (20, 10), "a b"),
        ("train/a train/b predict", "site.skip=/predict", None, "a b"),
        ("real/a real/b valid/a valid/b", "site.split=valid", (20, 20), "a b"),
    ],
)
@pytest.mark.sampled
def test_two_readings_need_the_setting_that_is_named(root, rng, folders, setting, counts, classes):
    with pytest.raises(DataError, match=f"`{setting}`"):
        Read(fill(root, rng, *folders.split()))
    key, value = setting.split("=")
    read = Read(root, **CONDITIONAL, **{key: [value] if key == "site.skip" else value})
    assert (read.counts, read.classes) == (counts or read.counts, tuple(classes.split()))


@pytest.mark.parametrize("folder", ["covid", "images/covid", "covid/p1 covid/p2", "covid/images"])
def test_the_only_class_of_a_site_is_no_wrapper(root, rng, folder):
    assert Read(fill(root, rng, *folder.split()), **CONDITIONAL).classes == ("covid",)


@pytest.mark.slow
def test_a_stray_picture_costs_no_classes_and_gives_no_color(root, rng):
    fill(root, rng, "images/a", "images/b", count=20)
    for name in ("docs/figure.png", "images/preview.png"):
        save(root / name, rng.integers(0, 255, (SIDE, SIDE, 3), dtype=np.uint8))
    report = json.loads(CliRunner().invoke(app, ["data", "check", "site", "--json"]).stdout)
    assert (report["uses_classes"], [*report["classes"]]) == (True, ["a", "b"])
    assert (report["skipped"], report["shape"][0]) == ({"stray images": 2}, 1)


def test_skipped_paths_are_counted_and_stay_out_of_the_log(root, rng):
    fill(root, rng, "a", "b", "b/old", "a/{}_edges.png", "old")
    read = Read(root, **{"site.skip": ["/b/old/", "*_edges.png", "older"]})
    assert (sum(read.counts), "20 that `site.skip`" in read.said) == (30, True)
    assert "`older`" in read.warnings
    config = config_from({"dataset": "own", "site": {"skip": ["Jane Doe"]}}, at="test")
    assert without_places(config).site.skip == ()


def labels(rng):
    """A map of many regions, as in instance segmentation."""
    return rng.permutation(64).astype(np.uint8).reshape(8, 8).repeat(16, 0).repeat(16, 1)


@pytest.mark.parametrize("make", [blob, drawing, labels, lambda rng: blob(rng) // 128])
@pytest.mark.parametrize(
    ("image", "mask"),
    [
        ("{}.jpg", "{}.png"),
        ("img_{}.png", "lab_{}.png"),
        ("{}_0.png", "{}_1.png"),
        ("images/{}.jpg", "anything/{}.png"),
        ("p{}/photo.jpg", "p{}/photo.png"),
        ("case_{}/image.png", "case_{}/kidney.png"),
    ],
)
@pytest.mark.sampled
def test_a_mask_is_known_by_its_pair_and_its_content(root, rng, image, mask, make):
    fill(fill(root, rng, image), rng, mask, make=make)
    assert (sum(Read(root).counts), sum(Read(root, **{"site.keep_masks": True}).counts)) == (10, 20)


def test_photographs_among_the_masks_are_kept(root, rng):
    fill(fill(root, rng, "{}.jpg"), rng, "{}.png", make=blob)
    assert sum(Read(fill(root, rng, "10{}.png", count=2)).counts) == 12


@pytest.mark.parametrize(
    ("photos", "drawings"),
    [("", "cat mask"), ("", "{}.png {}.bmp"), ("cat dog", "sketch"), ("cat_{}.png", "qr_{}.png")],
)
def test_drawings_are_no_masks(root, rng, photos, drawings):
    fill(fill(root, rng, *photos.split()), rng, *drawings.split(), make=drawing)
    assert sum(Read(root).counts) == 10 * len(f"{photos} {drawings}".split())


def test_drawings_that_may_be_masks_name_the_setting(root, rng):
    fill(fill(root / "a", rng, "fundus"), rng, "vessels", make=drawing)
    assert "`site.skip=vessels`" in Read(root / "a").warnings
    fill(root / "b", rng, "fundus/id{0}_7{0}.png")
    fill(root / "b", rng, "vessels/id{0}_7{0}.png", make=drawing)
    with pytest.raises(DataError, match=r"`site\.skip=vessels`.*`site\.keep_masks=true`"):
        Read(root / "b")


def table(root, rng, name, header, row, count=24):
    fill(root, rng, "x{}.png", count=count)
    cells = [{"n": n, "p": n // 2, "ab": "ab"[n % 2], "xyz": "xyz"[n % 3]} for n in range(count)]
    text(root / name, header, *(row.format(**one, bit=one["n"] % 2) for one in cells))
    return root


@pytest.mark.parametrize("name", ["metadata.csv", "Data_Entry_2017.csv"])
@pytest.mark.parametrize(
    ("header", "row"),
    [
        ("patient,age,finding,file", "p{p},{p}7,{ab},x{n}.png"),
        ("Bild;Geschlecht (sex);Befund;Datum", "x{n};{xyz};{ab};2021-03-0{bit}"),
        ("file,label,label_name", "x{n}.png,{bit},{ab}"),
        ("file,code,note,score,kind", "x{n}.png,{bit},text {n},0.{bit}5,{ab}"),
    ],
)
def test_a_column_of_classes_is_known_by_its_values(root, rng, name, header, row):
    assert Read(table(root, rng, name, header, row), **CONDITIONAL).classes == ("a", "b")


@pytest.mark.parametrize(
    ("header", "row"),
    [("file,patient,finding,stage", "x{n},{p},{ab},{xyz}"), ("file,patient,sex", "x{n},{p},{ab}")],
)
def test_a_doubtful_column_names_the_setting_and_keeps_the_patients(root, rng, header, row):
    read = Read(table(root, rng, "t.csv", header, row), **{"site.labels": "t.csv"})
    assert (read.classes, "site.label_column" in read.warnings) == ((), True)
    assert "each of 12 patients" in read.said
    assert Read(root, **{"site.label_column": header.split(",")[2]}).classes == ("a", "b")


@pytest.mark.parametrize(
    ("name", "header", "row"),
    [
        ("sample_submission.csv", "file,label", "x{n}.png,{bit}"),
        ("history.csv", "epoch,label", "{n},{ab}"),
        ("notes.csv", "file,label", "x{n}.png,{ab},more"),
    ],
)
def test_other_tables_give_no_classes(root, rng, name, header, row):
    fill(root, rng, "{}.png", count=30)
    assert Read(table(root, rng, name, header, row)).classes == ()


def test_class_folders_win_over_a_table_that_was_only_found(root, rng):
    fill(root, rng, "a/a{}.png", "b/b{}.png")
    rows = (f"{kind}{n}.png,{'xy'[n % 2]}" for kind in "ab" for n in range(10))
    text(root / "grades.csv", "file,label", *rows)
    read = Read(root, **CONDITIONAL)
    assert (read.classes, "site.label_column=label" in read.warnings) == (("a", "b"), True)
    assert Read(root, **{"site.label_column": "label"}).classes == ("x", "y")


def test_tables_that_disagree_need_a_choice(root, rng):
    table(root, rng, "first.csv", "file,label", "x{n}.png,{ab}")
    table(root, rng, "second.csv", "file,diagnosis", "x{n}.png,{xyz}")
    with pytest.raises(DataError, match="--labels"):
        Read(root, **CONDITIONAL)
    assert Read(root, **{"site.labels": "second.csv"}).classes == ("x", "y", "z")


@pytest.mark.parametrize(
    ("layout", "name"), [("Roboflow", "train/_classes.csv"), ("CheXpert", "small/train.csv")]
)
def test_the_table_of_one_split_brings_those_of_the_others(root, rng, layout, name):
    LAYOUTS[layout](root, items_of(rng))
    assert Read(root, **{"site.labels": name}).side(True) == Read(root, **CONDITIONAL).side(True)


def test_a_wrapping_folder_is_no_patient(root, rng):
    LAYOUTS["CheXpert"](root, items := items_of(rng))
    data = Read(root, **{"site.together": "folder"}).data
    assert len({*data.patients, *data.test_patients}) == len(items)


def test_the_lists_of_several_folds_need_a_choice(root, rng):
    names = [f"my image {n}.png" for n in range(10)]
    fill(root, rng, "my image {}.png")
    for fold, (training, tests) in enumerate([(names[:6], names[6:]), (names[6:], names[:6])]):
        text(root / f"train{fold}.txt", *training)
        text(root / f"test{fold}.txt", *tests)
    with pytest.raises(DataError, match=r"site\.skip"):
        Read(root)
    assert Read(root, **{"site.skip": ["*1.txt"]}).counts == (6, 4)


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("settings", [{}, PRIVATE])
def test_copies_of_training_images_leave_the_test_set(root, seed, settings):
    rng = np.random.default_rng(seed)
    scenes = [scene(rng) for _ in range(20)]
    for number, image in enumerate(scenes):
        save(root / ("train" if number < 14 else "test") / f"{number}.png", np.asarray(image))
    before = Read(root, **settings)
    same, packed, small, marked = (scenes[n] for n in rng.permutation(14)[:4])
    same.save(root / "test" / "same.bmp")
    packed.save(root / "test" / "packed.jpg", quality=80)
    small.resize((3 * SIDE, 3 * SIDE)).save(root / "test" / "small.png")
    after = Read(root, **settings)
    assert (after.data.images == before.data.images).all()
    assert (after.data.test_images == before.data.test_images).all()
    assert "3 of 9 test images" in after.warnings
    marked.paste(255 - marked.getpixel((40, 40)) // 128 * 255, (36, 36, 44, 44))
    marked.save(root / "test" / "defect.png")
    assert Read(root, **settings).counts == (14, 7)


def test_a_test_folder_of_only_copies_is_replaced(root, rng):
    for number in range(20):
        for part in ("train", "test"):
            save(root / part / f"{number}.png", photo(np.random.default_rng(number)))
    read = Read(root)
    assert sum(read.counts) == 20
    assert {*map(bytes, read.data.images)}.isdisjoint(map(bytes, read.data.test_images))
    assert Read(root, **PRIVATE).counts == (20, 20)


@pytest.mark.parametrize("name", ["a.png", "a.dcm", "a.nii.gz", "a.tif", "IM1", "a.npz", "a.zip"])
def test_a_git_lfs_pointer_is_named(root, name):
    for number in range(5):
        text(root / f"{number}{name}", POINTER)
    with pytest.raises(DataError, match=r"Git LFS pointer.*git lfs pull"):
        Read(root / f"0{name}" if name.endswith((".npz", ".zip")) else root)


@pytest.mark.parametrize("name", ["labels.csv", "findings.csv", "11.png"])
def test_a_git_lfs_pointer_among_images_is_named(root, rng, name):
    text(fill(root, rng, "{}.png") / name, POINTER)
    assert "Git LFS pointer" in Read(root).said


def test_a_private_run_needs_its_classes_if_they_are_named_like_splits(root, rng):
    fill(root, rng, "train", "valid", "invalid", count=20)
    with pytest.raises(DataError, match="`classes`"):
        Read(root, **PRIVATE)
    read = Read(root, **PRIVATE, classes=["invalid", "train", "valid"])
    assert np.bincount(read.data.labels).min() > 10


@pytest.mark.parametrize("seed", range(3))
def test_one_private_file_changes_at_most_one_training_image(root, seed):
    rng = np.random.default_rng(seed)
    before = Read(fill(root, rng, "all/a/train", "all/b/train", "all/b/val", "all/c"), **PRIVATE)
    for name in rng.permutation(["0.png", "all/0.png", "all/a/test/0.png", "all/b/0.png"]):
        save(root / name, photo(rng))
        before, after = Read(root, **PRIVATE), before
        assert len({*map(bytes, before.data.images)} ^ {*map(bytes, after.data.images)}) <= 1
