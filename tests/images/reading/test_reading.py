"""What a run makes of real folders: contrast, shapes, masks, patients, tables and memory."""

import errno
import io
import json
import mmap
import struct
import zipfile

import nibabel
import numpy as np
import pytest
from PIL import Image
from pydicom import Dataset, uid
from typer.testing import CliRunner

from p2pgan.cli.app import app
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import config_from, without_places
from p2pgan.errors import ConfigError, DataError
from p2pgan.images.loading import own_images
from p2pgan.images.reading import rules
from p2pgan.images.reading.decode import read_image
from p2pgan.images.reading.rules import Rules
from p2pgan.images.reading.sources import survey_sites
from p2pgan.plan.images import shared_images
from p2pgan.results.export import folder_names

SHAPE = (1, 16, 16)
CONDITIONAL = {"train": {"conditional": True}}


@pytest.fixture(autouse=True)
def scans(tmp_path, monkeypatch):
    monkeypatch.setattr("p2pgan.paths.usual_store", lambda: tmp_path / "store")
    (tmp_path / "scans").mkdir()
    return tmp_path / "scans"


def noise(seed, *shape):
    return np.random.default_rng(seed).integers(0, 256, shape or (16, 16), dtype=np.uint8)


def save(path, values, **options):
    path.parent.mkdir(parents=True, exist_ok=True)
    Image.fromarray(values).save(path, **options)
    return path


def fill(folder, names):
    """Each image has its number in its first pixel."""
    for number, name in enumerate(names):
        values = noise(number)
        values[0, 0] = number
        save(folder / name, values)


def scan(path, values, **tags):
    one = Dataset()
    one.SOPClassUID = uid.CTImageStorage
    one.set_pixel_data(values, "MONOCHROME2", 8 * values.itemsize)
    one.update(tags)
    one.save_as(path, enforce_file_format=True)
    return path


def read(path, **tables):
    said = []
    found = own_images(config_from({"data": str(path), **tables}, at="test"), SHAPE, said.append)
    return found, "\n".join(said)


def numbers(images):
    return images[:, 0, 0, 0].tolist()


def count(found):
    return len(found.dataset.images) + len(found.dataset.test_images)


def classes(found):
    """The class of each image, by its number."""
    data = found.dataset
    pairs = zip(
        numbers(data.images) + numbers(data.test_images),
        [*data.labels, *data.test_labels],
        strict=True,
    )
    return [found.classes[label] for _, label in sorted(pairs)]


def shown(path):
    return read_image(Rules(), path, SHAPE).pages[0].pixels[0].astype(int)


@pytest.mark.parametrize("padding", [0, 32768 - 3024, 32768 - 1024])
def test_ct_with_an_offset_keeps_its_contrast(scans, padding):
    values = np.full((16, 16), 32768 - 1000, np.uint16)
    values[4:12, 4:12], values[0] = 32768, padding
    assert shown(save(scans / "a.png", values))[[0, 2, 8], 8].tolist() == [0, 3, 128]


@pytest.mark.parametrize(("used", "declared"), [(12, 16), (12, 8), (8, 16), (16, 8), (10, 10)])
def test_a_lookup_table_has_the_width_of_its_entries(scans, used, declared):
    table = Dataset()
    table.add_new("LUTDescriptor", "US", [256, 0, declared])
    table.add_new("LUTData", "OW", np.linspace(0, 2**used - 1, 256).astype("<u2").tobytes())
    ramp = np.arange(256, dtype=np.uint16).reshape(16, 16)
    assert np.abs(shown(scan(scans / "a.dcm", ramp, VOILUTSequence=[table])) - ramp).max() <= 1


@pytest.mark.parametrize("most", [0, 200])
def test_a_fourth_channel_that_is_no_transparency_is_left_out(scans, most):
    for number in range(20):
        values = np.stack([noise(number)] * 3 + [noise(99) % (most + 1)], axis=-1)
        save(scans / f"{number}.tif", values)
    assert (shown(scans / "0.tif") == noise(0)).all()
    assert "not transparency" in read(scans)[1]


def test_pixels_that_are_not_square_are_made_square(scans):
    values = np.zeros((16, 32), np.uint8)
    values[4:12, 8:24] = 255
    for path in (
        scan(scans / "a.dcm", values, ImagerPixelSpacing=[0.4, 0.2]),
        save(scans / "a.tif", values, dpi=(200, 100)),
        save(scans / "a.png", values.T, dpi=(100, 200)),
    ):
        bright = shown(path) > 127
        assert (bright.any(0).sum(), bright.any(1).sum()) == (8, 8)


def test_cropping_much_is_warned_of_and_padding_keeps_all(scans):
    for number in range(20):
        save(scans / f"{number}.png", 128 | noise(number, 8, 16))
    assert "site.fit=pad" in read(scans)[1]
    found, said = read(scans, site={"fit": "pad"})
    assert found.dataset.images[:, 0, 4:12].min() >= 128
    assert not found.dataset.images[:, 0, :4].any()
    assert "black borders" in said
    assert "warning" not in read(scans, site={"fit": "pad", "aspect": "2:1"})[1]


def test_odd_exif_does_not_stop_the_turn(scans):
    tags = struct.pack("<HHIIHHIi", 0x112, 3, 1, 3, 0x213, 9, 1, -5)
    exif = b"Exif\0\0II*\0" + struct.pack("<IH", 8, 2) + tags + bytes(4)
    assert (shown(save(scans / "a.png", noise(0), exif=exif)) == noise(0)[::-1, ::-1]).all()


def test_faces_with_masks_are_no_masks(scans):
    fill(scans, [f"{kind}_mask/{n}.png" for kind in ("with", "without") for n in range(10)])
    assert count(read(scans)[0]) == 20


def test_saved_screens_and_runs_are_left_out(scans):
    fill(scans, [*(f"{number}.png" for number in range(20)), "out/nodes/0/samples/1.png"])
    for name in ("run.toml", "overlay.json"):
        (scans / "out" / name).touch()
    scan(scans / "a.dcm", noise(0), SeriesDescription="Patient Protocol")
    found, said = read(scans)
    assert (count(found), "saved screen" in said, "run directories" in said) == (20, True, True)


@pytest.mark.always
def test_dicom_names_its_patients_and_nothing_keeps_their_ids(scans):
    for number in range(40):
        values = noise(number)
        values[0, 0] = number // 4
        scan(scans / f"case_{number}.dcm", values, PatientID=f"SECRET{number // 4}")
    found, said = read(scans)
    assert {*numbers(found.dataset.images)}.isdisjoint(numbers(found.dataset.test_images))
    kept = b"".join(path.read_bytes() for path in scans.parent.glob("store/*/*"))
    assert b"SECRET" not in kept + said.encode()
    assert read(scans, privacy={"noise": 1})[0].dataset.unit == "patient"


def test_storage_folders_are_no_classes_unasked(scans):
    fill(scans, [f"images_00{number % 2}/{number}.png" for number in range(20)])
    assert not survey_sites(Rules(), [scans])[0].labels
    assert "warning: subfolders such as `images_000`" in read(scans, **CONDITIONAL)[1]


def test_folder_and_data_read_alike(scans):
    fill(scans, [f"{(2, 10)[number % 2]}/{number}.png" for number in range(60)])
    (scans / "2" / "broken.png").write_text("no image")
    config = config_from({"dataset": f"folder:{scans}", "site": {"test_share": 0.3}}, at="test")
    shared = shared_images(config, SHAPE, scans).dataset
    own = read(scans, site={"test_share": 0.3})[0]
    assert numbers(shared.test_images) == numbers(own.dataset.test_images)
    assert shared.class_names == own.classes == ("2", "10")


def test_labels_that_are_not_used_stop_no_run(scans):
    np.savez(scans / "a.npz", images=noise(0, 30, 16, 16), labels=np.linspace(0, 1, 30))
    assert "read without classes" in read(scans / "a.npz")[1]
    with pytest.raises(DataError, match="whole numbers"):
        read(scans / "a.npz", **CONDITIONAL)


KINDS = ["gesund", "Ödem"] * 6


@pytest.mark.parametrize(
    ("head", "row", "encoding"),
    [
        ("file_name,label", "{n:03}.png,{kind}", "utf-8"),
        ("Befunde 2024;;\r\n;;\r\nDiagnosis;Age;Image ID", "{kind};61,5;{n}\r\n;;", "cp1252"),
        ("\tPath\tClass", "{m}\tC:\\scans\\{n:03}.PNG\t{kind} ", "utf-16"),
        ("", "{n:03}.dcm {kind}", "utf-8-sig"),
        ("Bild;Befund", "{n:03};{kind}", "utf-8"),
    ],
)
def test_a_table_gives_the_classes(scans, head, row, encoding):
    fill(scans, [f"{number:03}.png" for number in range(12)])
    rows = [row.format(n=n, m=11 - n, kind=kind) for n, kind in enumerate(KINDS)]
    (scans / "Metadata.csv").write_bytes("\n".join([head, *rows]).encode(encoding))
    assert classes(read(scans, **CONDITIONAL)[0]) == KINDS


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("file,label,diagnosis\n0.png,a,b", "`diagnosis` and `label`"),
        ("file,age,sex\n0.png,61,f", "site.label_column"),
        ("file,label\n0.png,a\n0.png,b", "listed twice.* - at .*line 3"),
        ("file,label\n0.png,a,b", "more cells than the header"),
        ("file,label\n0.png,Covid\n1.png,covid", "`Covid` and `covid`"),
        ("file,label\nother.png,a", "no column of the table holds"),
        ("0,1\n1,0", "`column 1` and `column 2`"),
    ],
)
def test_an_ambiguous_table_is_refused_with_its_cause(scans, text, cause):
    fill(scans, [f"{number}.png" for number in range(12)])
    (scans / "metadata.csv").write_text(text)
    with pytest.raises(DataError, match=cause):
        read(scans, **CONDITIONAL)
    assert "warning: the images are read without classes" in read(scans)[1]


def test_stylegan_labels_win_over_its_folders(scans):
    names = [f"{number // 4:05}/img{number:08}.png" for number in range(12)]
    fill(scans, names)
    with zipfile.ZipFile(scans.parent / "set.zip", "w") as archive:
        for name in names:
            archive.write(scans / name, name)
        labels = [[name, number % 2] for number, name in enumerate(names)]
        archive.writestr("dataset.json", json.dumps({"labels": labels}))
    assert classes(read(scans.parent / "set.zip", **CONDITIONAL)[0]) == ["0", "1"] * 6


def test_others_are_not_told_where_the_table_lies():
    config = config_from({"dataset": "own", "site": {"labels": "/ward/a.csv"}}, at="test")
    assert without_places(config).site.labels == "a.csv"


def test_volumes_are_slices_that_stay_together(scans):
    for number in range(6):
        volume = np.full((16, 16, 5), -1024, np.int16)
        volume[:, :, 1:] = 100 * number + noise(number, 16, 16, 4).astype(np.int16) - 200
        volume[-1, -1, 1:] = 8 * number - 1024  # at the patient's right and front
        image = nibabel.Nifti1Image(volume, np.eye(4))
        if number % 2:
            image = image.as_reoriented([[2, -1], [0, -1], [1, 1]])
        image.to_filename(scans / (f"{number}.nii.gz" if number < 3 else f"{number}.nii"))
    nibabel.Nifti1Image((volume > 400).astype(np.uint8), np.eye(4)).to_filename(
        scans / "5_seg.nii.gz"
    )
    data = read(scans)[0].dataset
    assert sorted(numbers(data.images) + numbers(data.test_images)) == sorted([*range(6)] * 4)
    assert {*numbers(data.images)}.isdisjoint(numbers(data.test_images))


def mapped(array):
    while isinstance(array, np.ndarray):
        array = array.base
    return isinstance(getattr(array, "obj", None), mmap.mmap)


def test_many_images_lie_on_the_disk(scans, monkeypatch):
    fill(scans, [f"{site}/{number}.png" for site in "ab" for number in range(20)])
    config = RunConfig(dataset=f"sites:{scans}")
    held = own_images(config, SHAPE, print).dataset.images
    monkeypatch.setattr(rules, "_IN_MEMORY_BYTES", 1000)
    paged = own_images(config, SHAPE, print).dataset.images
    assert (mapped(held), mapped(paged), (held == paged).all()) == (False, True, True)


@pytest.mark.parametrize(("number", "word"), [(errno.ENOMEM, "memory"), (errno.ENOSPC, "disk")])
def test_no_room_is_one_line(scans, monkeypatch, number, word):
    def refuse(*_):
        raise OSError(number, "refused")

    fill(scans, [f"{number}.png" for number in range(20)])
    monkeypatch.setattr(rules, "_IN_MEMORY_BYTES", 1000)
    monkeypatch.setattr(mmap, "mmap", refuse)
    with pytest.raises(DataError, match=f"20 images need 5.1 kB.*{word}"):
        read(scans)


def test_sample_folders_keep_the_names_that_they_can():
    assert folder_names(("1", "2", ">2", "a", "A", "..")) == (
        "1",
        "2",
        "%3E2~2",
        "a~3",
        "A~4",
        "~5",
    )


@pytest.mark.parametrize("words", [["train"], ["data", "check"], ["simulate", "--data"]])
def test_an_empty_path_is_refused(words):
    assert isinstance(CliRunner().invoke(app, [*words, ""]).exception, ConfigError)


@pytest.mark.slow
def test_check_counts_and_draws(scans, monkeypatch):
    monkeypatch.chdir(scans)
    fill(scans, [f"{number}.png" for number in range(42)])
    rows = [f"{n}.png,{'ab'[n // 20]},{n // 2}" for n in range(40)]
    (scans.parent / "t.csv").write_text("\n".join(["file,label,Patient ID", *rows]))
    for _ in range(2):  # the second time, the sheet lies among the images
        result = CliRunner().invoke(app, ["data", "check", ".", "--labels", "../t.csv", "--json"])
        report = json.loads(result.stdout)
        assert [one["training"] + one["tests"] for one in report["classes"].values()] == [20, 20]
        assert report["all"]["patients_in_training"] + report["all"]["patients_in_tests"] == 20
        assert "warning: 2 images, such as `40.png`, have no class" in result.stderr
    assert Image.open(io.BytesIO((scans / "contact-sheet.png").read_bytes())).width > 160


def table(path, *rows):
    path.write_text("\n".join(rows))
    return {"labels": str(path)}


def test_a_table_for_several_sites_gives_each_its_own_rows(scans, tmp_path):
    fill(scans, [f"{n}.png" for n in range(8)])
    rows = [f"{site}/{n}.png,{site}{n % 2}" for site in ("other", "scans") for n in range(8)]
    found, _ = read(scans, site=table(tmp_path / "all.csv", "file,label", *rows))
    assert classes(found) == ["scans0", "scans1"] * 4
    _, said = read(scans, site=table(tmp_path / "all.csv", "file,label", *rows[:8]))
    assert "warning: the table's paths lead through `other`" in said


def test_contradicting_classes_that_the_run_does_not_use_leave_the_patients(scans):
    fill(scans, [f"{n}.png" for n in range(12)])
    rows = [f"{n}.png,a,{n // 3}" for n in range(12)]
    table(scans / "metadata.csv", "file,label,person_id", *rows, "0.png,b,0")
    found, said = read(scans)
    assert found.classes == ()
    assert "each of 4 patients" in said
    assert "without classes" in said


def test_an_unrelated_table_leaves_the_class_folders(scans):
    fill(scans, [f"{'ab'[n % 2]}/{n}.png" for n in range(8)])
    table(scans / "metadata.csv", "key,value", "scanner,old")
    found, said = read(scans, **CONDITIONAL)
    assert classes(found) == ["a", "b"] * 4
    assert "the table is ignored" in said


def test_volumes_are_masks_by_their_values_and_stay_with_their_patient(scans):
    for n in range(4):
        (folder := scans / "segmentation" / f"B20_00{n}").mkdir(parents=True)
        for k, kind in enumerate(("t1", "t2", "seg")):
            values = noise(3 * n + k, 16, 16, 2) // (100 if kind == "seg" else 1)
            nibabel.save(nibabel.Nifti1Image(values, np.eye(4)), folder / f"B20_00{n}_{kind}.nii")
    found, said = read(scans / "segmentation")
    assert count(found) == 16
    assert "each of 4 patients" in said
    assert "4 masks" in said
    assert count(read(scans)[0]) == 16


def test_spellings_of_one_patient_are_one_group(scans):
    fill(scans, [f"{form.format(n)}.png" for n in range(1, 5) for form in ("sub-0{}", "Sub_{}_b")])
    assert "each of 4 patients" in read(scans)[1]


def test_files_named_as_masks_with_many_shades_are_a_question(scans):
    fill(scans, [f"{n}{end}.png" for n in range(4) for end in ("", "_mask")])
    with pytest.raises(DataError, match=r"named as masks.*`site\.skip=\*_mask\.png`"):
        read(scans)


def test_large_images_stay_in_memory_without_a_cache(tmp_path, monkeypatch):
    (tmp_path / "file").touch()
    monkeypatch.setattr(rules, "_IN_MEMORY_BYTES", 0)
    assert rules.room_for((2, 1, 4, 4), tmp_path / "file" / "store").flags.owndata


def test_a_second_table_is_refused(scans):
    result = CliRunner().invoke(app, ["train", str(scans), "--labels", "a", "--labels=b"])
    assert (result.exit_code, "--labels takes one table" in result.output) == (2, True)
