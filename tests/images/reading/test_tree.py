"""What subfolders mean, and what is said of the rest."""

import pytest

from p2pgan.errors import DataError
from p2pgan.images.reading.rules import Rules
from p2pgan.images.reading.sources import with_classes
from p2pgan.images.reading.tree import images_below


def tree(root, *files, **rules):
    for file in files:
        path = root / file
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
    return images_below(Rules(**rules), root)


def classified(tree, agreed=()):
    return with_classes(tree, agreed, [])


def classes(tree):
    return {"/".join(file.inside): file.label for file in tree.files}


def complaint(root, *files, agreed=()):
    with pytest.raises(DataError) as caught:
        classified(tree(root, *files), agreed)
    return str(caught.value)


def test_the_topmost_folders_are_classes_however_deep_the_images_lie(tmp_path):
    found = classified(tree(tmp_path, "covid/p1/0.png", "covid/p2/a/0.png", "normal/0.png"))
    assert found.names == ("covid", "normal")
    assert [file.others for file in found.files] == [("p1",), ("p2", "a"), ()]


def test_classes_are_in_natural_order(tmp_path):
    assert classified(tree(tmp_path, "c10/0.png", "c2/0.png")).names == ("c2", "c10")


def test_train_and_val_are_parts(tmp_path):
    found = classified(tree(tmp_path, "train/cat/0.png", "val/cat/0.png", "val/dog/0.png"))
    assert found.names == ("cat", "dog")
    assert [file.is_test for file in found.files] == [False, True, True]


def test_a_train_among_vehicles_is_a_class(tmp_path):
    assert classified(tree(tmp_path, "car/0.png", "train/0.png")).names == ("car", "train")


def test_agreed_names_are_found_at_any_depth(tmp_path):
    files = ("p1/covid/0.png", "p1/normal/0.png", "2021/normal/p2/0.png", "test/0.png")
    found = classified(tree(tmp_path, *files), ("normal", "covid", "test"))
    assert classes(found) == {file: file.split("/")[-2] for file in files} | {
        "2021/normal/p2/0.png": "normal"
    }
    assert {file.others for file in found.files} == {("p1",), ("2021", "p2"), ()}


def test_accents_may_be_composed_or_not(tmp_path):
    found = classified(tree(tmp_path, "Fie\u0300vre/0.png"), ("Fi\u00e8vre",))
    assert found.names == ("Fi\u00e8vre",)


@pytest.mark.parametrize("name", ["Covid", "co vid", "CÓVID", "co-vid"])
def test_a_class_that_differs_by_its_writing_is_told_which_is_meant(tmp_path, name):
    told = complaint(tmp_path, f"{name}/0.png", agreed=("covid", "normal"))
    assert f"got `{name}`" in told
    assert "`covid`?" in told


def test_a_class_that_nobody_has_named_is_an_error(tmp_path):
    told = complaint(tmp_path, "covid/0.png", "unclear/p1/0.png", agreed=("covid", "normal"))
    assert f"at {tmp_path / 'unclear'}" in told
    assert "`0.png`" in complaint(tmp_path, "0.png", agreed=("covid",))


@pytest.mark.parametrize(
    ("files", "named"),
    [
        (("0.png", "cat/0.png"), ("0.png", "`cat`")),
        (("train/cat/0.png", "val/cat/0.png", "more/cat/0.png"), ("`train`", "`val`", "`more`")),
        (("Cat/0.png", "cat/0.png"), ("`Cat`", "`cat`")),
    ],
)
def test_what_can_be_meant_in_two_ways_names_the_folders(tmp_path, files, named):
    told = complaint(tmp_path, *files)
    assert all(name in told for name in named)


def test_an_image_of_two_classes_is_refused(tmp_path):
    told = complaint(tmp_path, "covid/normal/0.png", agreed=("covid", "normal"))
    assert "`covid` and `normal`" in told


def test_other_files_are_counted(tmp_path):
    found = tree(
        tmp_path, "0.png", "a.txt", "b.txt", "x/IM0.dcm", ".hidden/0.png", "__MACOSX/0.png"
    )
    assert classes(found) == {"0.png": ""}
    assert found.passed_over == {".dcm not in DICOM's format": 1, ".txt": 2}
    assert "2 .txt" in found.passed_over_text


def test_a_folder_that_links_to_itself_is_read_once(tmp_path):
    (tmp_path / "again").symlink_to(tmp_path, target_is_directory=True)
    assert classes(tree(tmp_path, "0.png")) == {"0.png": ""}


@pytest.mark.parametrize(
    ("name", "hint"), [("x.rar", "unpack it first"), ("x.png", "give the folder")]
)
def test_a_file_is_no_folder(tmp_path, name, hint):
    (tmp_path / name).touch()
    with pytest.raises(DataError, match=hint):
        images_below(Rules(), tmp_path / name)


@pytest.mark.parametrize("parts", ["seg_train seg_test", "train2017 val2017", "train eval"])
def test_parts_under_other_names(tmp_path, parts):
    found = classified(tree(tmp_path, *(f"{part}/cat/0.png" for part in parts.split())))
    assert found.names == ("cat",)
    assert [file.inside[0] for file in found.files if file.is_test] == parts.split()[1:]


def test_thumbnails_and_deleted_images_are_no_data(tmp_path):
    found = tree(tmp_path, "cat/0.png", "cat/@eaDir/0.png/small.jpg", "$RECYCLE.BIN/1.png")
    assert classes(classified(found)) == {"cat/0.png": "cat"}


PETS = ("cats/bad1.png", "cats/good.png", "dogs/bad2.png", "dogs/cats/bad3.png")


@pytest.mark.parametrize(
    ("pattern", "skipped"),
    [
        ("cats/bad*.png", [0]),
        ("./cats/good.png", [1]),
        ("*/bad*", [0, 2]),
        ("bad*", [0, 2, 3]),
        ("cats/", [0, 1, 3]),
        ("/cats", [0, 1]),
        ("dogs/cats", [3]),
        ("cats/good.png/more", []),
        ("Cats", []),
    ],
)
def test_a_skip_pattern_with_a_slash_starts_at_the_top_and_others_match_anywhere(
    tmp_path, pattern, skipped
):
    found = tree(tmp_path, *PETS, skip=(pattern,))
    assert [place for place, file in enumerate(PETS) if file not in classes(found)] == skipped
    assert found.passed_over.total() == len(skipped)
    assert any("matches no file" in line for line in found.remarks) == (not skipped)


def test_the_programs_own_pictures_are_no_data(tmp_path):
    run = ("run/run.toml", "run/overlay.json", "run/samples.png")
    found = tree(tmp_path, *run, "contact-sheet.png", "a/run.toml", "a/0.png")
    assert [*classes(found)] == ["a/0.png"]
    assert found.passed_over == {"run directories": 1, "contact sheet": 1, ".toml": 1}


def test_links_that_lead_nowhere_are_counted(tmp_path):
    for name in ("a.png", "cats"):
        (tmp_path / name).symlink_to(tmp_path / "gone")
    expected = {".png link that leads nowhere": 1, "link that leads nowhere, `cats`": 1}
    assert tree(tmp_path).passed_over == expected


@pytest.mark.parametrize("keep_masks", [False, True])
def test_declared_masks_are_left_out_unless_they_are_kept(tmp_path, keep_masks):
    found = tree(tmp_path, "imagesTr/0.png", "labelsTr/0.png", keep_masks=keep_masks)
    assert (len(found.files), len(found.masks)) == ((2, 0) if keep_masks else (1, 1))


def test_a_chain_of_single_folders_is_no_class(tmp_path):
    found = classified(tree(tmp_path, "me/pets/cat/0.png", "me/pets/dog/0.png"))
    assert found.names == ("cat", "dog")
