"""One plan reads a data set: seeded properties for every format, and what the plan decides."""

import json
from collections import Counter
from pathlib import Path

import numpy as np
import pytest
import tifffile
from typer.testing import CliRunner

from p2pgan.api.data import settings_of
from p2pgan.cli.app import app
from p2pgan.config.image_form import COMMON_READING
from p2pgan.config.toml import config_from, value_of, with_settings
from p2pgan.errors import ConfigError, DataError
from p2pgan.files import exposure
from p2pgan.images.loading import own_images
from p2pgan.images.reading import tiff
from p2pgan.images.reading.rules import Rules
from p2pgan.images.reading.sources import findings_of, images_at, survey_sites
from p2pgan.images.reading.survey import ImageFacts
from p2pgan.views.pictures import rows_figure
from tests.images.reading.formats import (
    FORMATS,
    SIDE,
    dicom,
    organs,
    picture,
    stored,
    volume,
    write,
)

SEEDS = range(1)
PRIVATE = {"privacy.epsilon": 1.0}


@pytest.fixture(autouse=True)
def store(tmp_path, monkeypatch):
    monkeypatch.setattr("p2pgan.paths.usual_store", lambda: tmp_path / "store")
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def rng():
    return np.random.default_rng(0)


class Read:
    """The images at one path, or at those of several sites, as a run reads them."""

    def __init__(self, *paths, channels=1, **settings):
        place = {"data": str(paths[0])} if paths else {}
        if len(paths) > 1:
            place = {"dataset": "sites:" + "".join(f"{path}|" for path in paths)}
        self.config, lines = with_settings(config_from({}, at="test"), place | settings), []
        self.images = own_images(self.config, (channels, SIDE, SIDE), lines.append)
        self.data, self.said = self.images.dataset, "\n".join(lines)
        self.all = np.concatenate([self.data.images, self.data.test_images]).astype(int)
        self.warnings = "\n".join(line for line in lines if "warning: " in line)


def unmatched(before, after):
    """The number of images in `before` that no image in `after` is within 2 gray levels of."""
    return sum(np.abs(after.all - image).max(axis=(1, 2, 3)).min() > 2 for image in before.all)


def groups_of(name, rng, count=6):
    return [stored(name, organs(rng, 3)) for _ in range(count)]


def extreme(values, rng):
    """A value that is as unusual as the number type allows."""
    if values.dtype.kind == "f":
        return rng.choice([-0.004, -900, 30_000])
    return rng.choice([np.iinfo(values.dtype).min, np.iinfo(values.dtype).max])


@pytest.mark.sampled
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("name", FORMATS)
def test_a_pixel_a_file_or_the_order_changes_no_other_image(tmp_path, name, seed):
    rng = np.random.default_rng(seed)
    groups = groups_of(name, rng)
    before = Read(write(name, tmp_path / "before", groups))
    assert (len(before.all), before.all.min() < 30, before.all.max() > 100) == (18, True, True)

    shuffled = [groups[place] for place in rng.permutation(len(groups))]
    assert unmatched(before, Read(write(name, tmp_path / "shuffled", shuffled))) == 0

    odd = stored(name, organs(rng, 1))
    odd[0, 4:12, 4:12] = extreme(odd, rng)
    assert unmatched(before, Read(write(name, tmp_path / "added", [*groups, odd]))) == 0

    groups[2][1, rng.integers(SIDE), rng.integers(SIDE)] = extreme(odd, rng)
    assert unmatched(before, Read(write(name, tmp_path / "changed", groups))) <= 1


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("name", FORMATS)
def test_images_are_read_alike_however_they_are_split_among_sites(tmp_path, name, seed):
    rng = np.random.default_rng(seed)
    gains = np.sort(rng.uniform(0.15, 1, 7))  # so that the first site is the darkest
    groups = [stored(name, gain * organs(rng, 3)) for gain in gains]
    cut = rng.integers(2, 6)
    north = write(name, tmp_path / "north", groups[:cut])
    south = write(name, tmp_path / "south", groups[cut:])
    settings = {"site.together": "none"}
    whole = Read(write(name, tmp_path / "whole", groups), **settings)
    parts = Read(north, south, **settings)
    assert sorted(map(bytes, whole.all)) == sorted(map(bytes, parts.all))
    # A site that is given the plan reads its part alike on its own.
    alone = Read(north, **settings, **told_by(parts))
    assert {*map(bytes, alone.all)} <= {*map(bytes, whole.all)}


def told_by(site):
    """Returns the settings by which other sites read their images as this one does."""
    return common_reading(with_settings(site.config, {"site.plan": site.images.plan}))


def changed_units(one, other):
    first, second = (Counter(map(bytes, each.data.images)) for each in (one, other))
    return ((first - second) + (second - first)).total()


@pytest.mark.sampled
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("name", FORMATS)
def test_one_private_image_changes_at_most_one_training_image(tmp_path, name, seed):
    rng = np.random.default_rng(seed)
    groups = [stored(name, rng.uniform(0.2, 1) * organs(rng, 5)) for _ in range(2)]
    settings = PRIVATE | {"site.together": "none"}
    before = Read(write(name, tmp_path / "before", groups), **settings)
    groups[0] = np.concatenate([stored(name, organs(rng, 1)), groups[0]])
    groups[0][0, 2:14, 2:14] = extreme(groups[0], rng) if FORMATS[name][0] else groups[0].max()
    after = Read(write(name, tmp_path / "after", groups), **settings)
    assert changed_units(before, after) <= 1
    assert before.images.plan is None


@pytest.mark.sampled
@pytest.mark.parametrize("name", [name for name in FORMATS if "array" not in name])
def test_one_private_file_changes_no_training_image_of_another(tmp_path, rng, name):
    groups = [stored(name, rng.uniform(0.2, 1) * organs(rng, 3)) for _ in range(7)]
    groups[6][0, 2:14, 2:14] = extreme(groups[6], rng) if FORMATS[name][0] else groups[6].max()
    settings = PRIVATE | {"site.test_share": 0.6}
    before = Read(write(name, tmp_path / "before", groups[:6]), **settings)
    after = Read(write(name, tmp_path / "after", groups), **settings)
    assert changed_units(before, after) <= 3


def test_one_private_image_in_memory_does_not_rescale_the_others(rng):
    images = organs(rng, 21)
    images[20] = 2 * images[20] - 1
    (first, _a), (second, _b) = (settings_of(images[:n], is_own=True) for n in (20, 21))
    assert changed_units(Read(**first, **PRIVATE), Read(**second, **PRIVATE)) <= 1


def test_one_private_file_does_not_switch_the_layout(tmp_path, rng):
    images = stored("8-bit PNG", organs(rng, 32))
    for number in range(30):
        picture(tmp_path / "scans" / "train" / f"{number}.png", images[number])
    before = Read(tmp_path / "scans", **PRIVATE)
    for image, name in zip(images[30:], ("test/0.png", "loose.png"), strict=True):
        picture(tmp_path / "scans" / name, image)
        before, after = Read(tmp_path / "scans", **PRIVATE), before
        assert changed_units(before, after) <= 1


@pytest.mark.parametrize(
    ("names", "together", "unit"),
    [
        (["patient{}/a", "patient{}/b"], "patient", "patient"),
        (["patient{}/a", "other/{}"], "patient", "file"),
        (["{}_a", "{}_b"], "name:_", "patient"),
        (["{}_a", "{}"], "name:_", "file"),
        (["{}_a", "{}_b"], "file", "file"),
        (["patient{}/a", "patient{}/b"], "auto", "patient"),
    ],
)
def test_the_unit_is_the_patient_only_if_every_image_has_an_id(
    tmp_path, rng, names, together, unit
):
    for name in (form.format(number) for form in names for number in range(5)):
        picture(tmp_path / "scans" / f"{name}.png", stored("8-bit PNG", organs(rng, 1))[0])
    assert Read(tmp_path / "scans", **PRIVATE, **{"site.together": together}).data.unit == unit


def ct_series(folder, rng, count=6, **tags):
    for number in range(count):
        units = np.where(organs(rng, 1)[0] > 0.3, 40, -1000).astype("i2")
        units[0, number] = 2000 * (number % 2)
        dicom(folder / f"{number}.dcm", units, **tags)
    return folder


def tissue(read):
    return {*read.all[:, 0, 8, 8].tolist()}


@pytest.mark.slow
def test_ct_gets_one_window_from_the_setting_or_the_headers(tmp_path, rng):
    soft = ct_series(tmp_path / "soft", rng, 8, WindowCenter=40, WindowWidth=400)
    lung = ct_series(tmp_path / "lung", rng, WindowCenter=-600, WindowWidth=1500)
    both = Read(soft, lung)
    assert (tissue(both), both.images.plan) == ({128}, "ct=-160..240")
    assert "lung: warning: 6 of 6 images" in both.warnings
    assert tissue(Read(soft, lung, **{"site.window": "each"})) == {128, 236}
    assert tissue(Read(soft, **{"site.window": "lung"})) == {236}
    assert tissue(Read(soft, **{"site.window": "0..50"})) == {204}
    assert tissue(Read(ct_series(tmp_path / "bare", rng))) == {133}


@pytest.mark.parametrize("window", ["lungs", "5..5", "1..", "0...5", "0..inf", "40,400"])
def test_a_malformed_window_is_refused(window):
    with pytest.raises(ConfigError, match=r"site\.window"):
        config_from({"site": {"window": window}}, at="test")


def test_two_scales_need_a_choice(tmp_path, rng):
    sites = [
        write("16-bit PNG", tmp_path / str(white), [(white * organs(rng, 6)).astype("u2")])
        for white in (4000, 64_000)
    ]
    with pytest.raises(DataError, match=r"site\.window=each"):
        Read(*sites)
    assert Read(*sites, **{"site.window": "each"}).all.max(axis=(1, 2, 3)).min() > 200


def test_a_site_is_told_how_it_differs_from_the_plan(tmp_path, rng):
    place = write("16-bit PNG", tmp_path / "scans", groups_of("16-bit PNG", rng))
    told = Read(place, **{"site.plan": "integers=0..4095"})
    assert (told.all.max() < 64, "0..1023" in told.warnings) == (True, True)
    assert "another kind" in Read(place, **{"site.plan": ""}).warnings
    assert not Read(place, **{"site.plan": "integers=0..1023"}).warnings


def test_volumes_are_cut_in_one_plane_or_the_user_chooses(tmp_path, rng):
    for number, sizes in enumerate([(0.7, 0.7, 1.25), (0.7, 0.7, 0.6), (1.2, 1, 1), (1, 1, 1)]):
        volume(tmp_path / "scans" / f"{number}.nii", 500 * organs(rng, 5), sizes)
    assert len(Read(tmp_path / "scans").all) == 20
    for number in (4, 5):
        volume(tmp_path / "scans" / f"{number}.nii", 500 * organs(rng, 5), (4, 1, 1))
    with pytest.raises(DataError, match=r"site\.axis=axial"):
        Read(tmp_path / "scans")
    chosen = Read(tmp_path / "scans", **{"site.axis": "axial"})
    assert (len(chosen.all), "10 of 30 images" in chosen.warnings) == (30, True)


def test_dicom_slices_of_another_plane_are_counted(tmp_path, rng):
    ct_series(tmp_path / "scans" / "a", rng, ImageOrientationPatient=[1, 0, 0, 0, 1, 0])
    ct_series(tmp_path / "scans" / "b", rng, 2, ImageOrientationPatient=[1, 0, 0, 0, 0, -1])
    assert "2 coronal, 6 axial" in Read(tmp_path / "scans").warnings
    chosen = Read(tmp_path / "scans", **{"site.axis": "axial"})
    assert (len(chosen.all), "2 coronal slices" in chosen.said) == (6, True)


def test_blank_slices_and_label_maps_are_counted(tmp_path, rng):
    for number in range(4):
        slices = 500 * organs(rng, 6) * (np.arange(6) < 4)[:, None, None]
        volume(tmp_path / "scans" / f"{number}.nii", slices + rng.uniform(0, 9, slices.shape))
    regions = np.arange(6 * 64, dtype="i2").reshape(6, 4, SIDE).repeat(4, axis=1)
    volume(tmp_path / "scans" / "aparc+aseg.nii", regions)
    read = Read(tmp_path / "scans")
    assert (len(read.all), "8 blank slices, 1 masks" in read.said) == (16, True)
    assert len(Read(tmp_path / "scans", **{"site.keep_blank": True}).all) == 24


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "patients"),
    [
        ("sub-site{0}x/anat/sub-site{0}x_T{1}w.nii", 6),
        ("imagesTr/liver_{0}_000{1}.nii", 6),
        ("scan{0}{1}.nii", None),
    ],
)
def test_patients_are_claimed_only_if_their_ids_are_certain(tmp_path, rng, name, patients):
    for number in range(12):
        volume(tmp_path / "scans" / name.format(*divmod(number, 2)), 500 * organs(rng, 3))
    read = Read(tmp_path / "scans")
    assert {*read.data.patients}.isdisjoint(read.data.test_patients)
    assert len({*read.data.patients, *read.data.test_patients}) == (patients or 12)
    assert ("stay together" in read.said, "no patient id" in read.warnings) == (
        bool(patients),
        not patients,
    )


def fill(folder, rng, names):
    for name, image in zip(names, stored("8-bit PNG", organs(rng, len(names))), strict=True):
        picture(folder / name, image)
    return folder


def counts(read):
    return len(read.data.images), len(read.data.test_images)


def test_the_test_folder_of_nnunet_is_not_trained_on(tmp_path, rng):
    names = [f"images{'Tr' if n < 7 else 'Ts'}/case{n}_0000.png" for n in range(12)]
    assert counts(Read(fill(tmp_path / "scans", rng, names))) == (7, 5)


@pytest.mark.parametrize(
    ("column", "words"),
    [("split", ("train", "Test")), ("Gruppe", ("train", "val")), ("is_valid", (False, True))],
)
@pytest.mark.parametrize("kind", ["csv", "jsonl"])
def test_a_table_gives_the_split(tmp_path, rng, kind, column, words):
    scans = fill(tmp_path / "scans", rng, [f"{n}.png" for n in range(20)])
    rows = [{"file_name": f"{n}.png", "label": n % 2, column: words[n >= 12]} for n in range(20)]
    lines = [",".join(rows[0]), *(",".join(map(str, row.values())) for row in rows)]
    (scans / f"metadata.{kind}").write_text(
        "\n".join(lines if kind == "csv" else map(json.dumps, rows))
    )
    read = Read(scans, **{"train.conditional": True})
    assert (counts(read), read.images.classes) == ((12, 8), ("0", "1"))
    assert counts(Read(scans, **{"site.split": "none"}))[0] > 12


@pytest.mark.parametrize(
    ("name", "text", "cause"),
    [
        ("metadata.csv", "file,split\n0.png,train\n1.png,later", "`later`"),
        ("metadata.csv", "file,split\n0.png,train\n0.png,test", "line 3"),
        ("metadata.jsonl", '{"file_name": "0.png"}\n[1]', "line 2"),
    ],
)
def test_a_doubtful_table_is_refused(tmp_path, rng, name, text, cause):
    (fill(tmp_path / "scans", rng, [f"{n}.png" for n in range(6)]) / name).write_text(text)
    with pytest.raises(DataError, match=cause):
        Read(tmp_path / "scans", **{"train.conditional": True})


@pytest.mark.parametrize("tests", ["test/{}.png", "test1/unknown/{}.png"])
def test_unlabeled_test_images_are_counted_and_replaced(tmp_path, rng, tests):
    names = [f"train/{'ab'[n % 2]}/{n}.png" for n in range(20)] + [*map(tests.format, range(5))]
    read = Read(fill(tmp_path / "scans", rng, names), **{"train.conditional": True})
    assert (len(read.all), read.images.classes) == (20, ("a", "b"))
    assert "warning: 5 images, such as `test" in read.warnings


def test_classes_that_a_run_drops_are_counted(tmp_path, rng):
    north = fill(tmp_path / "north", rng, [f"{'ab'[n % 2]}/{n}.png" for n in range(8)])
    south = fill(tmp_path / "south", rng, [f"{n}.png" for n in range(8)])
    assert "2 labels" in (warnings := Read(north, south).warnings)
    assert "`south`" in warnings


def test_color_is_found_in_any_file_but_not_in_one_pixel(tmp_path, rng):
    images = stored("8-bit PNG", organs(rng, 70))[..., None].repeat(3, axis=3)
    images[0, 8, 8] = 255, 0, 0
    for number, image in enumerate(images):
        picture(tmp_path / "scans" / f"{number:02}.png", image)
    assert survey_sites(Rules(), [tmp_path / "scans"])[0].shape[0] == 1
    picture(tmp_path / "scans" / "41.png", images[41] * np.uint8([1, 0, 1]))
    assert "1 of 70 files lose their color" in Read(tmp_path / "scans").warnings


@pytest.mark.parametrize("compression", [None, "zlib"])
def test_many_bands_need_a_choice(tmp_path, rng, compression):
    bands = stored("TIFF stack", organs(rng, 5)).transpose(1, 2, 0)
    (tmp_path / "scans").mkdir()
    for number in range(6):
        options = {
            "photometric": "minisblack",
            "planarconfig": "contig",
            "compression": compression,
        }
        tifffile.imwrite(tmp_path / "scans" / f"{number}.tif", np.roll(bands, number, 0), **options)
    with pytest.raises(DataError, match=r"5 channels.*site\.channels"):
        Read(tmp_path / "scans")
    read = Read(tmp_path / "scans", channels=3, **{"site.channels": [5, 1, 2]})
    right = bands[..., [4, 0, 1]].transpose(2, 0, 1) * (255 / 4095)
    assert np.abs(read.all - right).max(axis=(1, 2, 3)).min() <= 1


@pytest.mark.parametrize("name", ["float64 stack", "ImageJ channels"])
def test_without_tifffile_the_extra_is_named(tmp_path, rng, monkeypatch, name):
    monkeypatch.setattr(tiff, "is_installed", lambda: False)
    with pytest.raises(DataError, match=r"p2pgan\[tiff\]"):
        Read(write(name, tmp_path / "scans", groups_of(name, rng)))


@pytest.mark.parametrize(
    ("suffix", "name"), [("h5", "HDF5"), ("parquet", "Parquet"), ("hdr", "Analyze"), ("mgz", "MGZ")]
)
def test_an_unread_format_is_named(tmp_path, suffix, name):
    (tmp_path / "scans").mkdir()
    (tmp_path / "scans" / f"a.{suffix}").write_text("some content")
    for path in (tmp_path / "scans", tmp_path / "scans" / f"a.{suffix}"):
        with pytest.raises(DataError, match=name):
            Read(path)


def test_check_shows_each_site_and_class_and_what_is_skipped(tmp_path, rng, monkeypatch):
    rows = {}

    def figure(drawn, title):
        rows.update(drawn)
        return rows_figure(drawn, title)

    monkeypatch.setattr("p2pgan.images.checking.rows_figure", figure)
    for site in ("north", "south"):
        fill(tmp_path / site, rng, [f"{'ab'[n % 2]}/{n}.png" for n in range(10)])
    picture(tmp_path / "south" / "a" / "0_mask.png", np.tri(SIDE, dtype="u1"))
    report = json.loads(
        CliRunner().invoke(app, ["data", "check", "north", "south", "--json"]).stdout
    )
    assert [*rows] == ["north: a", "north: b", "south: a", "south: b", "skipped: masks"]
    assert rows["skipped: masks"].max() == 1
    assert (report["skipped"], [*report["sites"]]) == ({"masks": 1}, ["north", "south"])
    assert len(report["plan"]) == 7
    assert not exposure(tmp_path / "contact-sheet.png")


@pytest.mark.parametrize(
    ("out", "words"),
    [("north/a/0.png", "among the images"), ("north/new.png", "among"), ("x.svg", "`.png`")],
)
def test_check_writes_its_picture_only_as_a_png_apart_from_the_images(tmp_path, rng, out, words):
    fill(tmp_path / "north", rng, [f"a/{n}.png" for n in range(20)])
    before = {path: path.read_bytes() for path in tmp_path.glob("north/**/*.png")}
    result = CliRunner().invoke(app, ["data", "check", "north", "--out", out, "--force"])
    assert words in str(result.exception)
    assert {path: path.read_bytes() for path in tmp_path.glob("north/**/*.png")} == before


def test_a_stored_plan_outlasts_new_images(tmp_path, rng):
    place = write("16-bit PNG", tmp_path / "scans", groups_of("16-bit PNG", rng))
    first = Read(place)
    for number, image in enumerate(1800 * organs(rng, 10)):
        picture(place / f"new{number}.png", image.astype("u2"))
    later = Read(place, **{"site.plan": first.images.plan})
    assert (unmatched(first, later), "10 of 28 images" in later.warnings) == (0, True)


@pytest.mark.parametrize(
    ("name", "text", "cause"),
    [
        ("metadata.csv", "file,split\n0.png,test\n1.png,test\n1.png,train", "listed twice"),
        ("metadata.csv", "file,split,patient,subject\n0.png,test,1,2", "patient_column"),
        ("metadata.csv", "file,split\n0.png,test\n5,test", "several images"),
        ("metadata.jsonl", '{"file_name": "0.png", "split": "test"}\n{"file_', "line 2"),
    ],
)
def test_a_run_without_classes_does_not_drop_a_faulty_split(tmp_path, rng, name, text, cause):
    scans = fill(tmp_path / "scans", rng, [*(f"{n}.png" for n in range(6)), "5.bmp"])
    (scans / name).write_text(text)
    with pytest.raises(DataError, match=cause):
        Read(scans)
    if name == "metadata.csv":
        assert cause in Read(scans, **{"site.split": "none", "site.together": "none"}).warnings


@pytest.mark.slow
@pytest.mark.parametrize("name", ["MRI in NIfTI", "TIFF stack"])
def test_one_ct_file_does_not_turn_signed_images_into_ct(tmp_path, rng, name):
    groups = [(900 * organs(rng, 3) - 100).astype("i2") for _ in range(6)]
    before = Read(write(name, tmp_path / "before", groups))
    ct = stored("CT in NIfTI", organs(rng, 3))
    assert unmatched(before, Read(write(name, tmp_path / "after", [*groups, ct]))) == 0


def test_values_far_below_air_are_not_ct(tmp_path, rng):
    centikelvins = (29_800 + 1300 * organs(rng, 6)).astype("u2")
    place = write("16-bit PNG", tmp_path / "thermal", [centikelvins])
    assert np.ptp(Read(place).all) > 200
    assert Read(place, **{"site.window": "29800..31100"}).all.max() > 200


def test_a_ct_window_on_other_units_is_reported(tmp_path, rng):
    shifted = write("16-bit PNG", tmp_path / "shifted", groups_of("16-bit PNG", rng))
    assert "site.window=864..1264" in Read(shifted, **{"site.window": "soft-tissue"}).warnings
    assert "Hounsfield" not in Read(ct_series(tmp_path / "ct", rng), **{"site.window": "lung"}).said


def test_a_site_with_mri_is_told_that_the_plan_is_for_ct(tmp_path, rng):
    place = write("MRI in NIfTI", tmp_path / "scans", groups_of("MRI in NIfTI", rng))
    assert "is for CT" in Read(place, **{"site.plan": "ct=-160..240 slices=axial"}).warnings
    assert "plan" not in Read(place, **{"site.plan": "slices=axial"}).warnings


def test_a_site_with_dicom_slices_of_another_plane_is_told(tmp_path, rng):
    north = ct_series(tmp_path / "north", rng, 8, ImageOrientationPatient=[1, 0, 0, 0, 1, 0])
    south = ct_series(tmp_path / "south", rng, ImageOrientationPatient=[1, 0, 0, 0, 0, -1])
    both, told = Read(north, south), "the slices are 6 coronal, but the run's are axial"
    assert f"south: warning: {told}" in both.warnings
    assert "north: warning: the slices" not in both.warnings
    assert told in Read(south, **{"site.plan": Read(north).images.plan}).warnings


def test_other_sites_get_the_chosen_channels_and_keep_the_same_slices(tmp_path, rng):
    place = write("ImageJ channels", tmp_path / "scans", groups_of("ImageJ channels", rng))
    first = Read(place, **{"site.channels": [2], "site.keep_blank": True})
    other = Read(place, **told_by(first))
    assert (unmatched(first, other), other.config.site.keep_blank) == (0, True)


def test_arrays_on_two_scales_need_a_choice(tmp_path, rng):
    sites = [
        write("integer array", tmp_path / str(white), [(white * organs(rng, 6)).astype("u2")])
        for white in (4000, 64_000)
    ]
    with pytest.raises(DataError, match=r"site\.window=each"):
        Read(*sites)


@pytest.mark.slow
@pytest.mark.parametrize("fill_value", [-9999, np.finfo("f4").min])
@pytest.mark.parametrize("name", ["float TIFF", "MRI in NIfTI"])
def test_a_fill_value_is_black_and_leaves_the_window_alone(tmp_path, rng, name, fill_value):
    groups = groups_of(name, rng)
    for images in groups:
        images[:, :2] = 0
    before = Read(write(name, tmp_path / "before", groups))
    for images in groups:
        images[:, :2] = fill_value
    assert unmatched(before, Read(write(name, tmp_path / "after", groups))) == 0


def test_a_window_that_misses_some_files_is_reported(tmp_path, rng):
    images = (1000 * organs(rng, 8)).astype("u2")
    images[:2] += 2000
    place = write("16-bit PNG", tmp_path / "scans", [images])
    assert "2 of 8 files, with values from 2,000" in Read(place, **{"site.window": "0..999"}).said
    assert "outside" not in Read(place, **{"site.window": "0..3000"}).said


@pytest.mark.parametrize(("white", "is_faint"), [(570, True), (30_000, False)])
def test_a_faint_channel_is_reported(tmp_path, rng, white, is_faint):
    planes = np.stack([38_000 * organs(rng, 8), white * organs(rng, 8)], axis=1).astype("u2")
    (tmp_path / "scans").mkdir()
    tifffile.imwrite(tmp_path / "scans" / "a.tif", planes, imagej=True, metadata={"axes": "ZCYX"})
    assert ("nearly black" in Read(tmp_path / "scans", channels=3).warnings) == is_faint


def test_one_hot_columns_are_classes(tmp_path, rng):
    scans = fill(tmp_path / "scans", rng, [f"i{n}.png" for n in range(12)])
    rows = [f"i{n},{n < 2:.1f},{2 <= n < 6:.1f},{n >= 6:.1f}" for n in range(12)]
    (scans / "labels.csv").write_text("\n".join(["image,MEL,NV,BCC", *rows]))
    read = Read(scans, **{"train.conditional": True})
    labels = [read.images.classes[n] for n in (*read.data.labels, *read.data.test_labels)]
    assert Counter(labels) == {"MEL": 2, "NV": 4, "BCC": 6}
    (scans / "labels.csv").write_text("\n".join(["image,MEL,NV,BCC", "i0,1,1,0", *rows[1:]]))
    with pytest.raises(DataError, match="which column"):
        Read(scans, **{"train.conditional": True})


def test_images_along_the_last_axis_are_a_question(tmp_path, rng):
    np.save(tmp_path / "last.npy", np.moveaxis(stored("8-bit PNG", organs(rng, 30)), 0, -1))
    with pytest.raises(DataError, match="moveaxis"):
        Read(tmp_path / "last.npy")
    np.savez(tmp_path / "wide.npz", images=np.load(tmp_path / "last.npy"), labels=np.arange(16) % 2)
    wide = Read(tmp_path / "wide.npz")
    assert (wide.images.classes, "moveaxis" in wide.said) == (("0", "1"), False)


@pytest.mark.parametrize("seed", range(5))
def test_the_median_size_is_that_of_a_real_image_however_the_images_are_turned(seed):
    sizes = np.random.default_rng(seed).integers(8, 300, (21, 2)).tolist()
    _, *median = ImageFacts(Counter(map(tuple, sizes))).shape(Rules())
    assert median in sizes
    assert min(median) == np.median(np.min(sizes, 1))


def surveyed(tmp_path):
    return findings_of(Rules(), images_at(Rules(), tmp_path / "scans"), tmp_path / "store")


def test_an_image_that_is_replaced_under_its_name_is_surveyed_anew(tmp_path):
    for name in "ab":
        picture(tmp_path / f"scans/{name}.png", np.zeros((8, 8), np.uint8))
    assert surveyed(tmp_path).sizes == {(8, 8): 2}
    picture(tmp_path / "scans/b.png", np.full((16, 24, 3), (200, 0, 0), np.uint8))
    found = surveyed(tmp_path)
    assert (found.sizes, found.colored) == ({(8, 8): 1, (16, 24): 1}, 1)


def test_a_second_survey_opens_only_new_images(tmp_path, monkeypatch):
    picture(tmp_path / "scans/a.png", np.zeros((8, 8), np.uint8))
    surveyed(tmp_path)
    picture(tmp_path / "scans/b.png", np.zeros((9, 9), np.uint8))
    opened, open_ = [], Path.open
    monkeypatch.setattr(
        Path, "open", lambda path, *rest, **more: opened.append(path) or open_(path, *rest, **more)
    )
    assert surveyed(tmp_path).sizes == {(8, 8): 1, (9, 9): 1}
    assert [path.name for path in opened if path.suffix == ".png"] == ["b.png"]


def common_reading(config):
    """Returns the settings of a prepared run that make other sites read their images alike."""
    values = {key: value_of(config, key) for key in COMMON_READING}
    if channels := values.pop("site.channels"):  # or else a site with many may choose its own
        values["site.channels"] = list(channels)
    return values | {"site.plan": config.site.plan or ""}
