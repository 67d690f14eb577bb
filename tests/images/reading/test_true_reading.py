"""Palettes, void pixels, empty parts of maps and misnamed files give no wrong result."""

import logging
import re
import shutil
from pathlib import Path

import numpy as np
import pytest
import tifffile
from PIL import Image

from p2pgan.errors import DataError
from p2pgan.images.reading import tiff
from p2pgan.images.reading.decode import read_image
from p2pgan.images.reading.rules import Rules
from tests.images.reading import masks
from tests.images.reading.formats import picture
from tests.images.reading.layouts import SIDE, Read, fill, text

COLORS = np.uint8([[0, 0, 0], [255, 0, 0], [0, 255, 0], [0, 0, 255]])


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("p2pgan.paths.usual_store", lambda: tmp_path / "store")


def paletted(indices, colors):
    image = Image.fromarray(np.uint8(indices))
    image.putpalette(colors.tobytes())
    return image


def answers(error):
    """Returns the settings that a question offers."""
    pairs = re.findall(r"--set '?(\w+)=([^`']+)", str(error))
    return [{key: values.split(",")} for key, values in pairs]


@pytest.mark.parametrize("seed", range(4))
def test_swapped_palettes_are_a_question_whose_answers_give_both_readings(seed):
    rng, order = np.random.default_rng(seed), [[0, 2, 1, 3], [0, 3, 1, 2]][seed // 2]
    sites, truth = ["a", "b"][: 1 + seed % 2], []
    for n in range(8):
        image, mask = masks.drawn(rng)
        site, colors = sites[n % len(sites)], order if n % 2 else [0, 1, 2, 3]
        masks.save(f"{site}/images/{n}.png", image)
        Path(site, "masks").mkdir(exist_ok=True)
        paletted(mask, COLORS[colors]).save(f"{site}/masks/{n}.png")
        truth.append((mask, np.uint8([0, 3, 2, 1])[colors][mask]))  # colors are listed from blue on
    with pytest.raises(DataError, match="palettes") as question:
        masks.read(*sites)
    for answer, right in zip(answers(question.value), zip(*truth, strict=True), strict=True):
        found = masks.read(*sites, **answer)[2]
        shares = [np.bincount(np.ravel(one)) / np.size(one) for one in (found, right)]
        assert shares[0] == pytest.approx(shares[1], abs=0.004)


def test_palettes_that_were_made_for_each_file_are_read_by_color():
    rng = np.random.default_rng(0)
    Path("a/masks").mkdir(parents=True)
    for n in range(8):
        image, mask = masks.drawn(rng)
        used, indices = np.unique(np.where(mask == n % 3, 0, mask), return_inverse=True)
        masks.save(f"a/images/{n}.png", image)
        paletted(indices.reshape(mask.shape), COLORS[used]).save(f"a/masks/{n}.png")
    assert masks.read("a")[0].mask_labels == ("#0000ff", "#00ff00", "#ff0000")


@pytest.mark.parametrize("values", [[0, 1, 2, 255], [0, 1, 1, 255], [0, 7, 7, 255]], ids=str)
def test_255_beside_small_numbers_is_a_question(values):
    masks.site(np.random.default_rng(0), values=lambda mask: np.uint8(values)[mask])
    with pytest.raises(DataError, match="whether 255 is a label") as question:
        masks.read("a")
    void, label = (masks.read("a", **answer) for answer in answers(question.value))
    assert np.array_equal(void[2] == 255, label[2] == len(label[0].mask_labels))


@pytest.mark.parametrize(
    ("kind", "low", "high", "empty", "tag"),
    [
        ("float32", 0.05, 0.4, -999, "-999"),
        ("float32", 0.05, 0.4, np.nan, "nan"),
        ("float32", 0.05, 0.4, np.finfo("f").min, "-3.40282e+38"),
        ("float64", 100, 900, -1000, "-1000.0"),
        ("int16", 100, 3000, -1024, "-1024"),
        ("uint16", 100, 3000, 65535, "65535"),
    ],
)
@pytest.mark.parametrize("bands", [1, 3])
def test_pixels_without_data_are_black_and_change_no_others(bands, kind, low, high, empty, tag):
    rng, side = np.random.default_rng(bands), SIDE
    for n in range(10):
        chip = rng.uniform(low, high, (side, side, bands)).astype(kind)
        chip[:] = chip[..., :1]
        for name in ("whole", "edge"):
            chip[:, : side // 3 * (name == "edge" and n % 2)] = empty
            Path(name).mkdir(exist_ok=True)
            options = {"extratags": [(42113, "s", 0, tag, True)]}
            options["photometric"] = "rgb" if bands == 3 else "minisblack"
            tifffile.imwrite(f"{name}/{n}.tif", chip.squeeze(), **options)
    whole, edge = (Read(name) for name in ("whole", "edge"))
    both = [np.concatenate([one.data.images, one.data.test_images]) for one in (whole, edge)]
    assert sorted(map(bytes, both[0][..., side // 3 :])) == sorted(
        map(bytes, both[1][..., side // 3 :])
    )
    assert (~both[1][..., : side // 3].any(axis=(1, 2, 3))).sum() == 5
    assert not edge.warnings


@pytest.mark.parametrize(
    ("head", "named"),
    [
        (b"\0\0\0\x18ftypheic\0\0\0\0mif1heic", "HEIC"),
        (b"\0\0\0\x18ftypmif1\0\0\0\0mif1heic", "HEIC"),
        (b"\0\0\0\x1cftypavif\0\0\0\0avifmif1", "AVIF"),
        (b"\0\0\0\x1cftypmif1\0\0\0\0mif1avif", "AVIF"),
        (b"\0\0\0\x18ftypisom", "a video"),
        (b"\xff\x0a", "JPEG XL"),
        (b"%PDF-1.4", "PDF"),
        (b"\x1f\x8b\x08", "a compressed file"),
        (b"PK\x03\x04", "a compressed file"),
        (b"\n<!DOCTYPE html>", "a web page"),
        (b"", "an empty file"),
        (b"\xff\xd8\xff\xe0", "a damaged file"),
    ],
)
def test_a_file_of_another_format_is_named_for_what_it_is(monkeypatch, head, named):
    Image.init()
    monkeypatch.setattr(Image, "ID", [one for one in Image.ID if one != "AVIF"])
    monkeypatch.delitem(Image.OPEN, "AVIF", raising=False)
    with pytest.raises(DataError, match=named):
        read_image(Rules(), Path("a.jpg"), (1, 8, 8), head + bytes(200 * bool(head)))


@pytest.mark.parametrize("has_tifffile", [False, True])
def test_tiff_files_of_many_bands_print_nothing_of_pillows(monkeypatch, capsys, has_tifffile):
    monkeypatch.setattr(tiff, "is_installed", lambda: has_tifffile)
    monkeypatch.setattr(logging.getLogger("PIL"), "propagate", False)  # as without pytest's handler
    Path("a").mkdir()
    for n in range(6):
        bands = np.full((32, 32, 13), n, np.uint16)
        tifffile.imwrite(f"a/{n}.tif", bands, photometric="minisblack", planarconfig="contig")
    with pytest.raises(DataError, match="13 channels" if has_tifffile else "tifffile"):
        Read("a")
    assert not capsys.readouterr().err


@pytest.mark.parametrize(
    "stray", ["cat\t", "\tcat", '"cat\t"', "cat\u00a0", "cat\u200b", "cat\t\t"]
)
@pytest.mark.parametrize("separator", [",", ";"])
def test_a_label_with_an_unseen_character_is_no_class_of_its_own(stray, separator):
    fill(Path("a"), np.random.default_rng(0), "{}.png", count=12)
    labels = ["cat", "dog"] * 5 + [stray, "dog"]
    rows = (f"{n}.png{separator}{label}" for n, label in enumerate(labels))
    text(Path("a/labels.csv"), f"file{separator}label", *rows)
    found = Read("a", **{"train.conditional": True})
    assert (found.classes, sum(found.counts)) == (("cat", "dog"), 12)


def test_a_tab_within_a_label_is_named():
    fill(Path("a"), np.random.default_rng(0), "{}.png", count=12)
    rows = (f"{n}.png,{label}" for n, label in enumerate(["cat"] * 11 + ["cat\t?"]))
    text(Path("a/labels.csv"), "file,label", *rows)
    with pytest.raises(DataError, match=r"has a tab.*line 13"):
        Read("a", **{"train.conditional": True})


def cached(pixels):
    return any(pixels.tobytes() in path.read_bytes() for path in Path("store").glob("*/*"))


@pytest.mark.parametrize("loss", ["a file", "a class", "the folder", "the archive", "a member"])
def test_the_cache_forgets_deleted_images_when_any_others_are_read(loss):
    rng, side = np.random.default_rng(0), SIDE
    lost, kept = rng.integers(256, size=(2, side, side), dtype=np.uint8)
    for site, pixels in (("a", lost), ("b", kept)):
        picture(fill(Path(site), rng, "x", "y") / "x" / "marked.png", pixels)
    is_packed = loss in ("the archive", "a member")
    for place in (shutil.make_archive("a", "zip", "a") if is_packed else "a", "b"):
        Read(place)
    assert cached(lost)
    Path("a/x/marked.png").unlink()
    if loss == "a member":
        shutil.make_archive("a", "zip", "a")
    elif loss == "the archive":
        Path("a.zip").unlink()
    elif loss != "a file":
        shutil.rmtree("a/x" if loss == "a class" else "a")
    Read(fill(Path("c"), rng, "x"))
    assert (cached(lost), cached(kept)) == (False, True)


@pytest.mark.parametrize("written", ["11.0", "1.100000000000000000e+01", '"1,10E+01"'])
def test_a_number_in_another_notation_is_the_same_class_and_patient(written):
    fill(Path("a"), np.random.default_rng(0), "{}.png", count=12)
    cells = [written, "11", *"2233445566"]
    rows = (f"{n}.png,{cell},{cell}" for n, cell in enumerate(cells))
    text(Path("a/labels.csv"), "file,label,patient", *rows)
    found = Read("a", **{"train.conditional": True, "site.min_patients": 1})
    assert found.classes == (*"23456", "11")
    assert len({*found.data.patients, *found.data.test_patients}) == 6
