"""DICOM files show what a viewer shows, and nothing of their patient gets out."""

import io
import math
import shutil

import numpy as np
import pytest
from PIL import Image

from p2pgan.errors import DataError
from p2pgan.images.reading import dicom
from p2pgan.images.reading.decode import read_image
from p2pgan.images.reading.held_out import ImageSpec
from p2pgan.images.reading.own import read_own
from p2pgan.images.reading.rules import Rules
from tests.images.reading.formats import folder_data

pydicom = pytest.importorskip("pydicom", reason="needs the extra `dicom`")
uid = pydicom.uid

SHAPE = (1, 8, 8)
RAMP = np.arange(64, dtype=np.uint16).reshape(8, 8) * 65
LEVELS = np.linspace(0, 255, 64)


def item(**tags):
    made = pydicom.Dataset()
    made.update(tags)
    return made


def scan(pixels=RAMP, kind="MONOCHROME2", **tags):
    made = item(PatientName="Lovelace^Ada", SOPClassUID=uid.CTImageStorage)
    made.set_pixel_data(pixels, kind, 8 * pixels.itemsize)
    made.update(tags)
    return made


def save(path, made):
    path.parent.mkdir(parents=True, exist_ok=True)
    made.save_as(path, enforce_file_format=True)
    return path


def series(folder, name="IM{}", **tags):
    for number in range(6):
        save(folder / name.format(number), scan(np.roll(RAMP, number), **tags))


def count(data):
    return len(data.images) + len(data.test_images)


def encapsulated(syntax, content):
    made = scan(PixelData=pydicom.encaps.encapsulate([content]))
    made.file_meta.TransferSyntaxUID = syntax
    return made


@pytest.fixture
def shown(tmp_path):
    def read(made, shape=SHAPE):
        pages = read_image(Rules(), save(tmp_path / "scan.dcm", made), shape).pages
        return np.ravel([page.pixels for page in pages]).astype(int)

    return read


def windowed(x, center, width, function="LINEAR"):
    """As PS3.3 C.11.2.1.2 and C.11.2.1.3 write it."""
    if function == "SIGMOID":
        return 255 / (1 + math.exp(-4 * (x - center) / width))
    if function == "LINEAR":
        center, width = center - 0.5, width - 1
    return min(255, max(0, ((x - center) / width + 0.5) * 255))


@pytest.mark.parametrize("function", ["LINEAR", "LINEAR_EXACT", "SIGMOID"])
@pytest.mark.parametrize("kind", ["MONOCHROME1", "MONOCHROME2"])
def test_values_are_rescaled_and_the_first_window_is_shown(shown, kind, function):
    made = scan(kind=kind, RescaleSlope=0.02, RescaleIntercept=-30, VOILUTFunction=function)
    made.update({"WindowCenter": [10, -600], "WindowWidth": [40, 1500]})
    right = np.array([windowed(0.02 * x - 30, 10, 40, function) for x in RAMP.ravel().tolist()])
    assert shown(made) == pytest.approx(255 - right if kind == "MONOCHROME1" else right, abs=0.51)


def test_each_frame_is_an_image_with_its_own_window(shown):
    made = scan(np.stack([RAMP] * 3))
    scale = item(RescaleSlope=1, RescaleIntercept=-1024)
    made.SharedFunctionalGroupsSequence = [item(PixelValueTransformationSequence=[scale])]
    centers = (0, 500, 900)
    made.PerFrameFunctionalGroupsSequence = [
        item(FrameVOILUTSequence=[item(WindowCenter=c, WindowWidth=800)]) for c in centers
    ]
    right = [windowed(x - 1024, c, 800) for c in centers for x in RAMP.ravel().tolist()]
    assert shown(made) == pytest.approx(right, abs=0.51)


@pytest.mark.parametrize("sequence", ["VOILUTSequence", "ModalityLUTSequence"])
def test_a_table_is_applied(shown, sequence):
    table = item()
    table.add_new("LUTDescriptor", "US", [4096, 0, 16])
    table.add_new("LUTData", "OW", np.linspace(65535, 0, 4096).astype("<u2").tobytes())
    assert shown(scan(**{sequence: [table]})) == pytest.approx(LEVELS[::-1], abs=1)


def test_ct_without_a_window_spans_air_to_bone_and_its_padding_is_dark(shown):
    values = np.stack([RAMP, RAMP // 2]).astype(np.int16) - 1000
    values[1, 0, 0] = -30_000
    made = scan(values, Modality="CT")
    made.add_new("PixelPaddingValue", "SS", -30_000)
    right = ((values.clip(-1000, 1023) + 1024) * (255 / 2047)).ravel()
    assert shown(made) == pytest.approx(right, abs=5)


def test_monochrome1_without_a_window_is_turned(tmp_path):
    save(tmp_path / "xray.dcm", scan(np.stack([RAMP] * 4), "MONOCHROME1"))
    assert folder_data(tmp_path).images[0].ravel() == pytest.approx(LEVELS[::-1], abs=1)


@pytest.mark.parametrize(("kind", "red"), [("RGB", (255, 0, 0)), ("YBR_FULL", (76, 85, 255))])
def test_colours(shown, kind, red):
    made = scan(np.full((8, 8, 3), red, np.uint8), kind)
    assert shown(made, (3, 1, 1)) == pytest.approx([255, 0, 0], abs=1)


def test_a_palette(shown):
    made = scan(np.ones((8, 8), np.uint8), "PALETTE COLOR")
    for colour, level in (("Red", 10), ("Green", 200), ("Blue", 90)):
        made.add_new(f"{colour}PaletteColorLookupTableDescriptor", "US", [2, 0, 16])
        made.add_new(f"{colour}PaletteColorLookupTableData", "OW", bytes([0, 0, level, level]))
    assert shown(made, (3, 1, 1)).tolist() == [10, 200, 90]


def test_compressed_files_show_the_same(shown):
    runs, deflated, content = scan(), scan(), io.BytesIO()
    runs.compress(uid.RLELossless, encoding_plugin="pydicom")
    deflated.file_meta.TransferSyntaxUID = uid.DeflatedExplicitVRLittleEndian
    Image.fromarray(RAMP).save(content, "JPEG2000", no_jp2=True)
    for made in (runs, deflated, encapsulated(uid.JPEG2000Lossless, content.getvalue())):
        assert shown(made) == pytest.approx(LEVELS, abs=1)


def test_a_compression_without_a_decoder_is_named(shown, monkeypatch):
    with pytest.raises(DataError, match=r"MPEG2.*without compression"):
        shown(encapsulated(uid.MPEG2MPML, b"film"))
    monkeypatch.setattr(pydicom.pixels.get_decoder(uid.JPEGLSLossless), "_available", {})
    with pytest.raises(DataError, match=r"JPEG-LS.*pip install"):
        shown(encapsulated(uid.JPEGLSLossless, b"scan"))


@pytest.mark.parametrize("is_implicit", [True, False])
def test_an_old_file_without_a_preamble(tmp_path, is_implicit):
    made = scan(np.stack([RAMP] * 4))
    del made.file_meta
    made.save_as(tmp_path / "old", implicit_vr=is_implicit, little_endian=True)
    assert folder_data(tmp_path).images[0].ravel() == pytest.approx(LEVELS, abs=1)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["IM{}", "1.2.840.{}", "{}.DCM", "{}.img"])
@pytest.mark.parametrize("packing", ["zip", "gztar"])
def test_any_name_will_do_also_in_an_archive(tmp_path, name, packing):
    series(tmp_path / "scans", name)
    packed = shutil.make_archive(tmp_path / "scans", packing, tmp_path, "scans")
    assert count(folder_data(tmp_path / "scans")) == count(folder_data(tmp_path / packed)) == 6


@pytest.mark.parametrize("named", [".", "DICOMDIR"])
def test_patients_of_a_disc_are_no_classes_and_its_icons_no_scans(tmp_path, named):
    for patient in ("LOVELACE", "BABBAGE"):
        series(tmp_path / "DICOM" / patient)
    (tmp_path / "DICOMDIR").write_bytes(bytes(128) + b"DICM")
    Image.new("L", (8, 8)).save(tmp_path / "viewer.png")
    data = folder_data(tmp_path / named)
    assert (count(data), data.class_names) == (12, ())
    assert "1 .png beside a DICOMDIR" in data.note


def test_reports_masks_and_names_in_pixels_are_counted(tmp_path):
    series(tmp_path)
    report = scan(SOPClassUID=uid.BasicTextSRStorage)
    del report.PixelData
    for number, made in enumerate([report, scan(Modality="SEG"), scan(BurnedInAnnotation="YES")]):
        save(tmp_path / f"{number}.dcm", made)
    data = folder_data(tmp_path)
    assert (count(data), data.note.count("1 .dcm")) == (6, 3)


@pytest.mark.parametrize("lost", [10, 140, 200])
def test_a_file_that_ends_early_is_an_error(tmp_path, lost):
    content = save(tmp_path / "a.dcm", scan()).read_bytes()
    with pytest.raises(DataError, match="DICOM file"):
        read_image(Rules(), tmp_path / "a.dcm", SHAPE, content[:-lost])


@pytest.mark.parametrize("tags", [{"NumberOfFrames": 10**6}, {"Rows": 60_000, "Columns": 60_000}])
def test_limits(shown, tags):
    with pytest.raises(DataError, match="more than"):
        shown(scan(**tags))


def test_no_tag_is_said_or_kept(tmp_path, recwarn):
    series(tmp_path / "scans")
    odd = save(tmp_path / "scans" / "odd", scan(NumberOfFrames="00000001"))
    odd.write_bytes(odd.read_bytes().replace(b"00000001", b"Lovelace"))
    lines = []
    read_own(odd.parent, ImageSpec(shape=SHAPE), store=tmp_path / "store", say=lines.append)
    kept = [path.read_bytes() for path in (tmp_path / "store").glob("*/*")]
    assert kept
    assert f"left out: {odd}: a damaged DICOM file" in lines
    assert "Lovelace" not in repr([lines, kept, [str(each.message) for each in recwarn]])


def test_without_the_extra_it_is_named(tmp_path, monkeypatch):
    series(tmp_path)
    monkeypatch.setattr(dicom, "is_installed", lambda: False)
    with pytest.raises(DataError, match=r"6 \.dcm \(`pip install 'p2pgan\[dicom\]'`"):
        folder_data(tmp_path)


def frames_of(made):
    made.save_as(file := io.BytesIO(), enforce_file_format=True)
    file.seek(0)
    return [*dicom.frames(Rules(), file)]


@pytest.mark.parametrize(
    "tags",
    [
        {"ImageType": ["DERIVED", "SCREEN SAVE"]},
        {"SeriesDescription": "Dose Report"},
        {"SeriesDescription": "Patient Protocol"},
        {"Modality": "DOC"},
        {"Modality": "RTDOSE"},
    ],
    ids=str,
)
def test_screens_documents_and_doses_are_passed_over(tags):
    with pytest.raises(dicom.PassedOverError):
        frames_of(scan(**tags))


def test_a_patient_is_known_by_a_digest_of_the_id_or_else_only_by_the_study():
    cases = ("ada", "1.1"), ("ada", "1.2"), ("bob", "1.1"), ("", "1.1"), ("", "")
    ada, again, bob, study, nobody = (
        frames_of(scan(PatientID=name, StudyInstanceUID=study))[0].patient for name, study in cases
    )
    assert ada == again != bob
    assert "bob" not in bob
    assert (study.startswith("study "), ada.startswith("study"), nobody) == (True, False, "")


def test_a_slice_has_the_plane_of_its_orientation_and_the_proportions_of_its_pixels():
    tags = {"ImageOrientationPatient": [1, 0, 0, 0, 0, -1], "PixelSpacing": [3, 2]}
    (frame,) = frames_of(scan(Modality="MR", ImageType=["LOCALIZER"], **tags))
    assert {"coronal", "localizer"} <= {*frame.notes}
    assert frame.aspect == 1.5
