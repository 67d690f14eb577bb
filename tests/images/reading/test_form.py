"""A new run keeps its images whole, finds their units, and leaves gray scans gray."""

import io

import numpy as np
import pytest
import tifffile
from PIL import Image, ImageDraw

from p2pgan.config.image_form import aspect_text, is_aspect, sample_size, units_of
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import with_settings
from p2pgan.errors import ConfigError
from p2pgan.gan.models import model
from p2pgan.gan.sampler import stretched
from p2pgan.images.loading import own_images
from p2pgan.images.reading.units import encoded, in_units
from p2pgan.pixels import to_float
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
from tools.defaults import best_settings


@pytest.fixture(autouse=True)
def store(tmp_path, monkeypatch):
    monkeypatch.setattr("p2pgan.paths.usual_store", lambda: tmp_path / "store")


@pytest.fixture
def rng():
    return np.random.default_rng(0)


def new_run(*paths, **given):
    given |= {"dataset": "sites:" + "".join(f"{path}|" for path in paths)}
    config = with_settings(RunConfig(), given)
    return with_settings(config, best_settings(config, given, "all nodes", paths[0]))


def ideal_samples(config, side):
    """The samples of a generator that makes exactly the images that the run reads."""
    data = own_images(config, (1, side, side), lambda _: None).dataset
    return stretched(to_float(np.concatenate([data.images, data.test_images])), config.site.aspect)


def test_samples_get_the_exact_size_of_images_that_the_model_fits(rng):
    for short in rng.integers(8, 129, 300).tolist():
        height, width = rng.permutation([short, rng.integers(short, 3.5 * short)]).tolist()
        assert sample_size((1, short, short), aspect_text(width / height)) == (height, width)
    assert is_aspect(aspect_text(1e-4))


@pytest.mark.parametrize("seed", range(4))
def test_padded_images_of_mixed_shapes_stay_whole_and_undistorted(tmp_path, seed):
    rng = np.random.default_rng(seed)
    for number, (height, width) in enumerate(rng.integers(60, 140, (9, 2))):
        pixels = rng.integers(0, 20, (height, width), "u1")
        pixels[:24, :24] = 255  # any crop would cut this square
        picture(tmp_path / "scans" / f"{number}.png", pixels)
    for (bright,) in ideal_samples(new_run(tmp_path / "scans", **{"site.fit": "pad"}), 96) > 0:
        assert bright.any(0).sum() == pytest.approx(bright.any(1).sum(), abs=3)


@pytest.mark.sampled
@pytest.mark.parametrize("way", ["jpg", "png", "tif", "dpi", "dicom", "nifti"])
def test_proportions_are_those_in_which_images_are_shown(tmp_path, rng, way):
    (folder := tmp_path / "scans").mkdir()
    turned = Image.Exif()
    turned[274] = 6
    for number, values in enumerate(rng.integers(100, 250, (5, 20, 40), "u1")):
        if way == "dicom":
            dicom(folder / f"{number}.dcm", values.astype("u2"), "MR", PixelSpacing=[4, 1])
        elif way == "nifti":
            volume(folder / f"{number}.nii", np.stack([values.T] * 2), (1, 4, 9))
        elif way == "dpi":
            Image.fromarray(values).save(folder / f"{number}.png", dpi=(400, 100))
        else:
            Image.fromarray(values).save(folder / f"{number}.{way}", exif=turned)
    config = new_run(folder)
    assert config.site.aspect == "1:2"
    assert ideal_samples(config, 20).max(axis=2).min() > -0.9  # no borders


@pytest.mark.parametrize(
    ("given", "fit", "aspect"),
    [
        ({}, "auto", "2:1"),
        ({"site.fit": "crop"}, "crop", "1:1"),
        ({"site.fit": "crop", "site.aspect": "3:4"}, "crop", "3:4"),
        ({"model": "classifier-digits"}, "pad", None),
        ({"privacy.epsilon": 1.0}, "auto", "2:1"),
        ({"privacy.epsilon": 1.0, "size": 8}, "auto", "1:1"),
    ],
)
def test_settings_decide_before_the_images(tmp_path, rng, given, fit, aspect):
    np.save(tmp_path / "scans.npy", rng.integers(256, size=(20, 8, 16), dtype="u1"))
    site = new_run(tmp_path / "scans.npy", **given).site
    assert (site.fit, site.aspect) == (fit, aspect)


@pytest.mark.parametrize("key", ["site.aspect", "site.units"])
@pytest.mark.parametrize("value", ["", "0:1", "1:17", "1.5", "lung", "3..3", "0..inf", "1...0"])
def test_malformed_values_are_refused(key, value):
    with pytest.raises(ConfigError, match=key):
        with_settings(RunConfig(), {key: value})


@pytest.mark.parametrize(
    "text", ["0..1e300", "-3e38..3e38", "0\r\n..5", "0.. 5", "0..1  floats", "0..1_0"]
)
def test_units_are_plain_numbers_that_float32_holds(text):
    assert units_of(text) is None


def test_all_accepted_units_give_finite_values(rng):
    for black, white in rng.choice([-1, 1], (200, 2)) * 10 ** rng.uniform(36, 39, (200, 2)):
        if units := units_of(f"{black}..{white}"):
            assert np.isfinite(in_units(np.float32([-1, 0, 1]), units)).all()


@pytest.mark.parametrize("offset", [0, 2**15])
def test_a_private_run_takes_no_offset_from_the_pixels_but_tells_of_it(tmp_path, rng, offset):
    values = rng.integers(100, size=(20, 8, 8))
    values[:, :2] = -1000
    np.save(tmp_path / "ct.npy", (values + offset).astype("u2" if offset else "i2"))
    given, right = (
        {"privacy.epsilon": 8.0, "site.window": "soft-tissue"},
        f"{offset - 160}..{offset + 240}",
    )
    config, said = new_run(tmp_path / "ct.npy", **given), []
    assert config.site.units == "-160..240"
    own_images(with_settings(config, {"site.units": right}), (1, 8, 8), said.append)
    assert "site.units" not in str(said)
    own_images(config, (1, 8, 8), said.append)
    assert (f"site.units={right}" in str(said)) == bool(offset)


def assert_values_return(config, real):
    units = units_of(config.site.units)
    files = [encoded(image) for image in in_units(ideal_samples(config, SIDE), units)]
    readers = {".png": Image.open, ".tif": tifffile.imread}
    back = np.stack([readers[suffix](io.BytesIO(content)) for suffix, content in files])
    assert back.itemsize == (4 if real.max() <= 1 else 2)
    errors = np.sort(back, axis=None).astype(float) - np.sort(real, axis=None)
    assert np.abs(errors).max() <= abs(units.white - units.black) / 255


@pytest.mark.sampled
@pytest.mark.parametrize("name", sorted(FORMATS.keys() - {"8-bit PNG", "ImageJ channels"}))
def test_files_in_source_units_have_the_values_of_the_real_ones(tmp_path, rng, name):
    groups = [stored(name, organs(rng, 2)) for _ in range(4)]
    place, given = write(name, tmp_path / "scans", groups), {}
    if name == "MRI in NIfTI":
        assert new_run(place).site.units is None
        given = {"site.window": "0..9000"}
    assert_values_return(new_run(place, **given), np.stack(groups))


@pytest.mark.parametrize("shades", ["MONOCHROME1", "MONOCHROME2"])
def test_dicom_has_units_while_its_files_name_one_window(tmp_path, rng, shades):
    real, scans = stored("16-bit PNG", organs(rng, 6)), tmp_path / "scans"
    tags = {"PhotometricInterpretation": shades, "WindowWidth": 1000}
    for number, values in enumerate(real):
        dicom(scans / f"{number}.dcm", values, "DX", WindowCenter=500, **tags)
    assert_values_return(new_run(scans), real)
    dicom(scans / "other.dcm", real[0], "DX", WindowCenter=700, **tags)
    assert new_run(scans).site.units is None


@pytest.mark.parametrize("other", ["8-bit PNG", "CT in DICOM"])
def test_sites_on_different_scales_have_no_units(tmp_path, rng, other):
    names = ("16-bit PNG", other)
    sites = [write(name, tmp_path / name, [stored(name, organs(rng, 6))]) for name in names]
    assert new_run(*sites).site.units is None


def test_color_keeps_its_16_bits(rng):
    values = rng.integers(2**16, size=(3, 5, 7), dtype="u2")
    assert (tifffile.imread(io.BytesIO(encoded(values)[1])) == values.transpose(1, 2, 0)).all()


def scan(rng, kind):
    image = Image.fromarray(stored("8-bit PNG", organs(rng, 1))[0]).resize((96, 96)).convert("RGB")
    x, y = rng.integers(10, 60, 2).tolist()
    if kind == "marked":
        ImageDraw.Draw(image).line((x, y, x + 25, y + 10), "yellow")
        ImageDraw.Draw(image).rectangle((2, 2, 14, 7), "cyan")
    elif kind == "object":
        image = Image.fromarray(rng.integers(40, 220, (96, 96), "u1")).convert("RGB")
        side = int(rng.integers(15, 30))
        ImageDraw.Draw(image).ellipse((x, y, x + side, y + side), ["red", "green"][x % 2])
    elif kind == "cell":
        image = Image.fromarray(rng.integers(9, size=(96, 96), dtype="u1")).convert("RGB")
        ImageDraw.Draw(image).ellipse((x, y, x + 9, y + 9), "green")
    return np.uint8(np.asarray(image) * ([1, 0.9, 0.95] if kind == "pale" else 1))


@pytest.mark.sampled
@pytest.mark.parametrize("suffix", ["png", "jpg", "npy"])
@pytest.mark.parametrize(
    ("sites", "channels"),
    [
        ([{"marked": 8}], 1),
        ([{"pale": 2, "gray": 6}, {"gray": 12}], 1),
        ([{"pale": 3, "gray": 7}], 3),
        ([{"pale": 2}, {"gray": 18}], 3),
        ([{"cell": 8}], 3),
        ([{"object": 2, "gray": 8}], 3),
    ],
)
def test_a_run_has_color_only_if_it_is_more_than_a_little(tmp_path, rng, suffix, sites, channels):
    places = []
    for name, kinds in zip("ab", sites, strict=False):
        images = [scan(rng, kind) for kind, count in kinds.items() for _ in range(count)]
        places.append(tmp_path / (f"{name}.npy" if suffix == "npy" else name))
        if suffix == "npy":
            np.save(places[-1], images)
            continue
        for number, image in enumerate(images):
            picture(places[-1] / f"{name}{number}.{suffix}", image)
    assert model(new_run(*places, size=8).model).image_shape[0] == channels


def plan_text(path):
    said = []
    own_images(new_run(path), (1, 8, 8), said.append)
    return "\n".join(said)


@pytest.mark.parametrize("negatives", [0, 2, 6])
def test_the_plan_counts_the_files_whose_black_is_white(tmp_path, rng, negatives):
    for number, values in enumerate(stored("16-bit PNG", organs(rng, 6))):
        shades = "MONOCHROME1" if number < negatives else "MONOCHROME2"
        dicom(tmp_path / "scans" / f"{number}.dcm", values, "DX", PhotometricInterpretation=shades)
    assert (f"swapped in {negatives} negatives" in plan_text(tmp_path / "scans")) == bool(negatives)


@pytest.mark.parametrize(
    ("size", "words"),
    [((8, 400), "beyond 16:1"), ((400, 8), "beyond 1:16"), ((8, 120), "median aspect is 15:1")],
)
def test_the_plan_does_not_call_the_limit_of_proportions_their_median(tmp_path, rng, size, words):
    for number in range(6):
        picture(tmp_path / "scans" / f"{number}.png", rng.integers(256, size=size, dtype="u1"))
    assert words in plan_text(tmp_path / "scans")
