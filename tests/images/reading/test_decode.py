"""One image file: every mode and depth shows what a viewer shows."""

import numpy as np
import pytest
from PIL import Image

from p2pgan.images.reading.decode import read_image
from p2pgan.images.reading.fitting import fitted
from p2pgan.images.reading.plan import planned
from p2pgan.images.reading.rules import Rules
from p2pgan.images.reading.tree import images_below

GREY = (1, 8, 16)
COLOR = (3, 8, 16)


def ramp(white, kind=np.uint16):
    """From black on the left to white on the right, 16 wide."""
    return np.broadcast_to(np.linspace(0, white, 16), (8, 16)).astype(kind)


def read_row(path, shape=GREY):
    """The first row of the one image in a file."""
    (page,) = read_image(Rules(), path, shape).pages
    assert page.pixels.shape == shape
    return page.pixels[0, 0].tolist()


@pytest.mark.parametrize("suffix", ["png", "tif"])
@pytest.mark.parametrize("white", [255, 1023, 4095, 65535])
def test_greys_of_any_depth_go_from_dark_to_bright(tmp_path, suffix, white):
    Image.fromarray(ramp(white)).save(tmp_path / f"scan.{suffix}")
    for shape in (GREY, COLOR):
        row = read_row(tmp_path / f"scan.{suffix}", shape)
        assert np.abs(np.array(row) - np.linspace(0, 255, 16)).max() <= 1


def test_floats_from_0_to_1_are_greys(tmp_path):
    Image.fromarray(ramp(1, np.float32)).save(tmp_path / "scan.tif")
    assert np.abs(np.array(read_row(tmp_path / "scan.tif")) - np.linspace(0, 255, 16)).max() <= 1


def test_all_images_of_a_folder_get_the_same_white(tmp_path):
    """A dark scan stays darker than a bright one."""
    assert read(tmp_path, 1000, 4000)[0] == [62, 249]


def test_a_scan_whose_zero_is_white_is_turned(tmp_path):
    Image.fromarray(ramp(65535)).save(tmp_path / "scan.tif", tiffinfo={262: 0})
    assert read_row(tmp_path / "scan.tif") == pytest.approx(np.linspace(255, 0, 16), abs=1)


@pytest.mark.parametrize("mode", ["RGBA", "LA", "P"])
@pytest.mark.parametrize("shape", [GREY, COLOR])
def test_what_is_transparent_is_white(tmp_path, mode, shape):
    """A black shape on nothing."""
    image = Image.new("RGBA", (16, 8), (0, 0, 0, 0))
    image.paste((0, 0, 0, 255), (0, 0, 8, 8))
    image.convert(mode).save(tmp_path / "shape.png")
    row = read_row(tmp_path / "shape.png", shape)
    assert row[:7] == [0] * 7
    assert row[9:] == [255] * 7


def test_every_page_of_a_tiff_file_is_an_image(tmp_path):
    slices = [Image.new("L", (16, 8), grey) for grey in (10, 20, 30)]
    slices[0].save(tmp_path / "volume.tif", save_all=True, append_images=slices[1:])
    pages = read_image(Rules(), tmp_path / "volume.tif", GREY).pages
    assert [page.pixels[0, 0, 0] for page in pages] == [10, 20, 30]


@pytest.mark.parametrize(("subfile", "grays"), [(1, [10, 30]), (2, [10, 20, 30]), (4, [10, 30])])
def test_a_thumbnail_or_a_mask_in_a_tiff_file_is_no_page(tmp_path, subfile, grays):
    first, second, third = (Image.new("L", (16, 8), gray) for gray in (10, 20, 30))
    second.encoderinfo = {"tiffinfo": {254: subfile}}
    first.save(tmp_path / "slide.tif", save_all=True, append_images=[second, third])
    assert [
        page.pixels[0, 0, 0] for page in read_image(Rules(), tmp_path / "slide.tif", GREY).pages
    ] == grays


@pytest.mark.parametrize("suffix", ["gif", "webp", "png"])
def test_an_animation_is_its_first_picture(tmp_path, suffix):
    pictures = [Image.new("RGB", (16, 8), (grey,) * 3) for grey in (0, 255)]
    path = tmp_path / f"moving.{suffix}"
    pictures[0].save(path, save_all=True, append_images=pictures[1:])
    assert read_row(path) == [0] * 16


@pytest.mark.slow
def test_a_large_photo_is_much_like_itself_decoded_whole(tmp_path):
    rng = np.random.default_rng(0)
    small = Image.fromarray(rng.integers(0, 255, (12, 16, 3), dtype=np.uint8))
    large = small.resize((1600, 1200), Image.Resampling.BICUBIC)
    large.save(tmp_path / "photo.jpg", quality=95)
    large.save(tmp_path / "photo.png")
    read = [
        read_image(Rules(), tmp_path / f"photo.{suffix}", (3, 32, 32)).pages[0].pixels.astype(int)
        for suffix in ("jpg", "png")
    ]
    assert np.abs(read[0] - read[1]).mean() < 2


def test_files_with_the_same_bytes_have_the_same_digest(tmp_path):
    for name, grey in (("a", 1), ("b", 1), ("c", 2)):
        Image.new("L", (8, 8), grey).save(tmp_path / f"{name}.png")
    a, b, c = (read_image(Rules(), tmp_path / f"{name}.png", GREY).digest for name in "abc")
    assert a == b != c


def read(folder, *highest, lowest=0):
    """The brightest level of ramps up to each value, as floats or whole numbers; the remarks."""
    for number, value in enumerate(highest):
        kind = np.float32 if isinstance(value, float) else np.uint16
        ramp = np.linspace(lowest, value, 64).reshape(8, 8).astype(kind)
        Image.fromarray(ramp).save(folder / f"{number}.tif")
    rules = planned(Rules(), [folder], None, (1, 8, 8)).rules
    found = fitted(images_below(rules, folder), (1, 8, 8))
    return found.pixels.max(axis=(1, 2, 3)).tolist(), " ".join(found.remarks)


@pytest.mark.parametrize("white", [1.0, 255.0])
def test_floats_a_little_outside_their_range_are_cut_off(tmp_path, white):
    levels, _ = read(tmp_path, white, 0.4 * white, 1.03 * white, lowest=-0.02 * white)
    assert levels == [255, 102, 255]


@pytest.mark.parametrize("kind", [int, float])
def test_a_nearly_black_image_stays_so(tmp_path, kind):
    assert read(tmp_path, *map(kind, [255] * 5 + [1]))[0] == [255] * 5 + [1]


def test_the_pages_of_a_file_belong_together(tmp_path):
    first, second = (Image.new("L", (4, 4), gray) for gray in (1, 2))
    first.save(path := tmp_path / "a.tif", save_all=True, append_images=[second])
    one, other = read_image(Rules(), path, GREY).pages
    assert one.patient == other.patient != ""


def test_ct_that_is_stored_with_an_offset_goes_from_air_to_bone(tmp_path):
    Image.fromarray(ramp(2047) + (32768 - 1024)).save(tmp_path / "scan.png")
    assert read_row(tmp_path / "scan.png") == pytest.approx(np.linspace(0, 255, 16), abs=1)
