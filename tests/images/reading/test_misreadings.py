"""Copies, deep color, narrow ranges, sequences and maps of instances are read for what they are."""

import json
import struct
import zlib
from pathlib import Path

import numpy as np
import pytest
import tifffile
from PIL import Image, ImageFilter

from p2pgan.config.toml import config_from
from p2pgan.images.reading import tiff
from p2pgan.images.reading.settings import read_sites, wanted_shape
from p2pgan.images.small_classes import patients_by_class
from tests.images.reading.formats import dicom, picture, volume

GRAY, COLOR = (1, 32, 32), (3, 16, 16)


@pytest.fixture(autouse=True)
def no_cache(monkeypatch):
    monkeypatch.setattr("p2pgan.paths.usual_store", lambda: None)


def read(path, shape=GRAY, conditional=False, **site):
    """Returns a site's images, its plan, and all that the user is told."""
    given = {"model": "joint-32", "train": {"conditional": conditional}}
    config, said = config_from(given | {"site": site}, at="test"), []
    sites, plan = read_sites(config, wanted_shape(config, shape), said.append, Path(path))
    return sites[""], plan, "\n".join(said)


def all_images(own):
    return np.concatenate([own.dataset.images, own.dataset.test_images])


def photo(rng, side=32):
    noise = Image.fromarray(rng.integers(0, 256, (side, side), dtype=np.uint8))
    return np.asarray(noise.filter(ImageFilter.GaussianBlur(0.6)))


COPIES = {
    "exact": lambda image, _: image,
    "turned or mirrored": lambda image, n: np.rot90(image[:, :: 1 - n // 4 * 2], n),
    "with noise": lambda image, n: image + (np.indices(image.shape).sum(0) % (n + 2) == 0),
    "in other sizes": lambda image, n: np.asarray(
        Image.fromarray(image).resize((64 + 32 * n,) * 2, Image.Resampling.LANCZOS)
    ),
}


@pytest.mark.parametrize("kind", COPIES)
def test_copies_of_a_picture_count_as_one_patient(tmp_path, kind):
    rng = np.random.default_rng(0)
    for number in range(20):
        picture(tmp_path / "common" / f"{number}.png", photo(rng))
    for number, image in enumerate(photo(rng) for _ in range(4)):
        for copy in range(6):
            values = np.ascontiguousarray(COPIES[kind](image, copy), np.uint8)
            picture(tmp_path / "rare" / f"{number} ({copy}).png", values)
    own, _, said = read(tmp_path, conditional=True)
    common, rare = patients_by_class(own.dataset).values()
    assert common >= 16
    assert rare <= 4
    assert "20 images, such as `rare/0 (1).png`, are copies" in said


def test_a_patient_who_is_stored_twice_counts_once_but_a_shared_image_joins_no_one(tmp_path):
    rng = np.random.default_rng(0)
    logo, scans = photo(rng), [photo(rng) for _ in range(5)]
    for patient, scan in enumerate([*scans, *scans[:2]]):
        picture(tmp_path / f"patient{patient}_logo.png", logo)
        picture(tmp_path / f"patient{patient}_scan.png", scan)
    data = read(tmp_path)[0].dataset
    assert len({*data.patients, *data.test_patients}) == 5


def deep_png(path, values):
    def chunk(kind, data):
        checksum = struct.pack(">I", zlib.crc32(kind + data))
        return struct.pack(">I", len(data)) + kind + data + checksum

    height, width, bands = values.shape
    head = struct.pack(">IIBBBBB", width, height, 16, {2: 4, 3: 2, 4: 6}[bands], 0, 0, 0)
    rows = zlib.compress(b"".join(b"\0" + row.astype(">u2").tobytes() for row in values))
    chunks = chunk(b"IHDR", head) + chunk(b"IDAT", rows) + chunk(b"IEND", b"")
    path.write_bytes(b"\x89PNG\r\n\x1a\n" + chunks)


def opaque(values):
    return np.concatenate([values, np.full_like(values[..., :1], 65_535)], axis=2)


def deep_dicom(path, values):
    tags = {"SamplesPerPixel": 3, "PhotometricInterpretation": "RGB", "PlanarConfiguration": 0}
    dicom(path, values[..., 0], "SM", PixelData=values.astype("<u2").tobytes(), **tags)


DEEP_COLOR = {
    "rgb.png": deep_png,
    "rgba.png": lambda path, values: deep_png(path, opaque(values)),
    "gray with alpha.png": lambda path, values: deep_png(path, opaque(values[..., :1])),
    "rgb.ppm": lambda path, values: path.write_bytes(
        b"P6 16 16 65535\n" + values.astype(">u2").tobytes()
    ),
    "raw.tif": lambda path, values: tifffile.imwrite(path, values, photometric="rgb"),
    "deflated.tif": lambda path, values: tifffile.imwrite(
        path, values, photometric="rgb", compression="zlib"
    ),
    "rgb.dcm": deep_dicom,
}


@pytest.mark.parametrize("name", DEEP_COLOR)
def test_color_of_12_bits_gets_the_window_of_12_bits(tmp_path, name, monkeypatch):
    monkeypatch.setattr(tiff, "is_installed", lambda: False)
    images = np.random.default_rng(0).integers(0, 4096, (4, 16, 16, 3)).astype(np.uint16)
    for number, values in enumerate(images):
        DEEP_COLOR[name](tmp_path / f"{number} {name}", values)
    own, plan, _ = read(tmp_path, COLOR, min_patients=1)
    shown = images[..., [0, 0, 0]] if "gray" in name else images
    wanted = np.rint(shown.astype(np.float32) * (255 / 4095)).astype(np.uint8).transpose(0, 3, 1, 2)
    assert plan == "integers=0..4095"
    assert {one.tobytes() for one in all_images(own)} == {one.tobytes() for one in wanted}


@pytest.mark.parametrize(
    ("low", "high", "kind", "plan"),
    [
        (29_315, 30_650, np.uint16, "integers=29300..30700"),
        (7_420, 8_090, np.uint16, "integers=7400..8100"),
        (31_710, 32_290, np.uint16, "integers=31700..32300"),
        (21.5, 36.5, np.float32, "floats=21..37"),
        (100, 1_200, np.uint16, "integers=0..4095"),
        (100, 130, np.int32, "integers=0..255"),
    ],
)
@pytest.mark.parametrize("as_array", [False, True])
def test_a_narrow_range_on_an_offset_fills_the_gray_levels(
    tmp_path, as_array, low, high, kind, plan
):
    images = np.random.default_rng(0).uniform(low, high, (6, 32, 32)).astype(kind)
    np.save(tmp_path / "all.npy", images)
    for number, values in enumerate(images):
        picture(tmp_path / "files" / f"{number}.tif", values)
    path = tmp_path / ("all.npy" if as_array else "files")
    own, found, _ = read(path, min_patients=1)
    assert found == plan
    assert "=0.." in plan or np.ptp(all_images(own)) > 200


@pytest.mark.parametrize(("border", "step", "site"), [(2, 0, {}), (0, 6000, {"window": "each"})])
def test_borders_and_other_offsets_do_not_flatten_a_narrow_range(tmp_path, border, step, site):
    for number in range(4):
        values = np.random.default_rng(number).integers(7420, 8090, (32, 32)) + number * step
        values[:border] = 0
        picture(tmp_path / f"{number}.tif", values.astype(np.uint16))
    images = all_images(read(tmp_path, min_patients=1, **site)[0])
    assert np.ptp(images[:, 0, border:], axis=(1, 2)).min() > 200


def test_the_slices_with_one_tcga_barcode_are_one_patient(tmp_path):
    for number in range(12):
        picture(
            tmp_path / f"TCGA_CS_494{number % 4}_{number}.png", photo(np.random.default_rng(number))
        )
    assert len({*read(tmp_path, min_patients=1)[0].patient_ids}) == 4


@pytest.mark.parametrize(
    ("names", "told"),
    [
        (("imagesTr/case_{}_0000.png", "imagesTr/case_{}_0001.png"), "`ADC` and `T2`"),
        (("B_{}_t1ce.nii", "B_{}_flair.nii"), "`FLAIR` and `T1CE`"),
        (("sub-{}_T1w.png", "sub-{}_T2w.png"), "`T1W` and `T2W`"),
        (("a{}.dcm", "b{}.dcm"), "`FLAIR` and `T1`"),
        (("cell{}_t1.png", "cell{}_t2.png", "cell{}_t3.png"), ""),
        (("a/{}_t1.png", "b/{}_t2.png"), ""),
    ],
    ids=["nnU-Net", "BraTS", "BIDS", "DICOM", "times", "classes"],
)
def test_mixed_sequences_are_named(tmp_path, names, told):
    rng = np.random.default_rng(0)
    about = {"channel_names": {"0": "T2", "1": "ADC"}, "labels": {"background": 0}}
    (tmp_path / "dataset.json").write_text(json.dumps(about))
    for case in range(3):
        for name, series in zip(names, ("t1_mprage", "Ax T2 FLAIR", ""), strict=False):
            path, values = tmp_path / name.format(case), photo(rng)
            if path.suffix == ".dcm":
                dicom(path, values.astype(np.uint16), "MR", SeriesDescription=series)
            elif path.suffix == ".nii":
                volume(path, np.stack([values, photo(rng)]))
            else:
                picture(path, values)
    said = read(tmp_path, conditional=names[0].startswith("a/"), min_patients=1)[2]
    assert (f"mix the sequences or channels {told}" in said) == bool(told)


def particles(rng, count, side=192):
    numbers, (y, x) = np.zeros((side, side), np.uint16), np.ogrid[:side, :side]
    for number, (row, column) in enumerate(rng.integers(side, size=(count, 2)), 1):
        numbers[(x - column) ** 2 + (y - row) ** 2 < 30] = number
    return numbers


@pytest.mark.parametrize("form", ["16 bits", "8 bits", "colors", "without background"])
@pytest.mark.sampled
def test_maps_of_many_instances_are_masks(tmp_path, form):
    rng = np.random.default_rng(0)
    for number in range(6):
        numbers = particles(rng, 250)
        picture(
            tmp_path / "images" / f"{number}.png",
            photo(rng, 192) // 2 + (numbers > 0) * np.uint8(90),
        )
        values = {
            "16 bits": numbers,
            "8 bits": numbers.astype(np.uint8),
            "colors": rng.integers(256, size=(251, 3), dtype=np.uint8)[numbers],
            "without background": rng.permutation(1024)
            .astype(np.uint16)
            .reshape(32, 32)
            .repeat(6, 0)
            .repeat(6, 1),
        }[form]
        picture(tmp_path / "segmaps" / f"{number}.png", values)
    own = read(tmp_path, min_patients=1)[0]
    assert (len(all_images(own)), own.skipped["masks"]) == (6, 6)


@pytest.mark.parametrize("form", ["enlarged", "a ramp", "on black"])
def test_smooth_images_are_no_maps_of_instances(tmp_path, form):
    rng = np.random.default_rng(0)
    for number in range(6):
        values = {
            "enlarged": rng.integers(4096, size=(40, 40)).repeat(3, 0).repeat(3, 1),
            "a ramp": np.tile(np.arange(120) + 9 * number, (120, 1)),
            "on black": np.pad(rng.integers(4096, size=(40, 40)), 40),
        }[form]
        picture(tmp_path / "images" / f"{number}.png", photo(rng, 120))
        picture(tmp_path / "second" / f"{number}.png", values.astype(np.uint16))
    assert len(all_images(read(tmp_path, min_patients=1)[0])) == 12
