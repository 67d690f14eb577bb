"""Users say what the values in their masks mean, and stray values mean nothing."""

from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from p2pgan.config._inherited import carried_config, carried_settings
from p2pgan.config._mask_labels import MASK_KEYS, VOID, Meaning
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import common_settings, told_settings
from p2pgan.data._mask_pictures import overlaid
from p2pgan.data.images._mask_fitting import mask_reader
from p2pgan.data.images._mask_pixels import packed
from p2pgan.data.images._mask_survey import of_arrays
from p2pgan.data.images._pages import Geometry
from p2pgan.data.images._rules import changed_rules
from p2pgan.errors import ConfigError, DataError
from p2pgan.run._inheritance import inherited
from p2pgan.run.defaults import with_settings
from tests.data.masks import COLORS, blurred, drawn, paletted, read, save, site


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("p2pgan.data.images.cache.usual_store", lambda: tmp_path / "store")


def numbered(values, side=None, *, tolerates=True, **meaning):
    """Returns the label numbers of some masks' values, and all that the user is told."""
    values, said = np.asarray(values, np.int32), []
    with changed_rules(mask_meaning=Meaning(**meaning), tolerates_masks=tolerates):
        reader = mask_reader(of_arrays([values], "a"), said.append)
    sides = (side, side) if side else values.shape[1:]
    masks, notes = zip(
        *(reader.of_array(one, Geometry(), sides, "a") for one in values), strict=True
    )
    return np.stack(masks), " ".join([*said, *(note for own in notes for note in own)])


def masks_of(rng, count=20, labels=2):
    return np.stack([drawn(rng, (48, 48), labels)[1] for _ in range(count)])


@pytest.mark.parametrize("seed", range(10))
def test_each_value_gets_the_meaning_that_the_settings_give_it(seed):
    rng = np.random.default_rng(seed)
    values = rng.permutation([0, 255, *rng.choice(np.arange(1, 255), 28, replace=False)])
    places = rng.integers(30, size=(6, 6, 6)).repeat(4, 1).repeat(4, 2)
    first, joined, second, void, ground = map(str, values[:5])
    meaning = {"labels": (f"{first}|{joined}", second), "void": (void,)}
    masks, said = numbered(values[places], **meaning, background=(ground, "rest"))
    assert np.array_equal(masks, np.array([1, 1, 2, VOID, *[0] * 26])[places])
    assert not said
    with pytest.raises(DataError, match="`rest`"):
        numbered(values[places], **meaning, background=(ground,))
    written = Meaning(**meaning, background=("rest",)).written_values()
    assert len({*written}) == 3


WHITE_GROUND = np.uint8([(255, 255, 255), *COLORS[1:]])


@pytest.mark.parametrize(
    ("encode", "given", "labels", "written"),
    [
        (lambda mask: 255 - 255 * mask, {"mask_background": ["255"]}, ["0"], [255, 0]),
        (lambda mask: 255 - 255 * mask, {"mask_labels": ["0"]}, ["0"], [255, 0]),
        (lambda mask: blurred(255 - 255 * mask), {"mask_background": ["255"]}, ["0"], [255, 0]),
        (lambda mask: 2 - mask, {"mask_background": ["2"]}, ["1|255"], [2, 1]),
        (lambda mask: paletted(1 - mask), {"mask_background": ["#0000ff"]}, ["0"], None),
        (
            lambda mask: WHITE_GROUND[mask],
            {"mask_background": ["#ffffff"]},
            ["#0000ff"],
            [(255, 255, 255), (0, 0, 255)],
        ),
    ],
)
def test_the_background_may_have_any_value_and_samples_have_it_too(encode, given, labels, written):
    for name, values in {"usual": lambda mask: mask, "a": encode}.items():
        site(np.random.default_rng(0), name, 6, values, labels=1)
    config, _, masks = read("a", said=(said := []), **given)
    assert (masks != read("usual")[2]).mean() < 0.002
    assert [*config.mask_labels] == labels
    assert written in (None, config._mask_meaning.written_values())
    assert "in doubt" not in "".join(said)


@pytest.mark.parametrize(
    ("values", "advice"),
    [
        ([255, 0, 0, 0], "mask_background=255"),
        ([2, 1, 3, 3], "mask_background=2"),
        ([0, 1, 2, 255], "mask_void=255"),
    ],
)
def test_a_doubt_names_the_setting_that_ends_it(values, advice):
    site(np.random.default_rng(0), values=lambda mask: np.uint8(values)[mask])
    read("a", said=(said := []))
    assert advice in "".join(said)
    key, value = advice.split("=")
    read("a", said=(said := []), **{key: [value]})
    assert not [line for line in said if "warning" in line and "mask_" in line]


def test_void_pixels_are_no_label_and_yield_to_one():
    rng = np.random.default_rng(0)
    for n in range(6):
        image, mask = drawn(rng, labels=2)
        save(f"a/{n}.png", image)
        save(f"a/{n}_mask.png", np.uint8([0, 255, 255])[mask])
        save(f"a/{n}_mask_1.png", np.uint8(mask == 1))
    config, _, masks = read("a", mask_void=["255"])
    assert config.mask_labels == ("1",)
    assert np.unique(masks).tolist() == [0, 1, VOID]


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ({"mask_labels": ["1|255"], "mask_void": ["#ffffff"]}, "`255` is given two meanings"),
        ({"mask_background": ["3"], "mask_void": ["3"]}, "two meanings"),
        ({"mask_background": ["rest"]}, "needs the values that are labels"),
        ({"mask_background": ["white"]}, "such as `255`"),
        ({"mask_void": ["rest"]}, "such as `255`"),
    ],
)
def test_settings_that_leave_a_value_unclear_are_refused(given, message):
    with pytest.raises(ConfigError, match=message):
        with_settings(RunConfig(), given)


def test_sites_and_later_runs_share_the_meaning_and_other_runs_do_not_mention_it():
    given = dict(zip(MASK_KEYS, (["7"], ["rest"], ["255"], "learned"), strict=True))
    config = with_settings(RunConfig(), given)
    earlier = carried_config(carried_settings(config), "checkpoint")
    assert inherited(earlier, RunConfig(), ()).items() >= given.items()
    for shared in (common_settings, told_settings):
        assert all(key in shared(config) and key not in shared(RunConfig()) for key in given)


@pytest.mark.parametrize("values", [np.array([0, 128, 255]), packed(COLORS[:3])])
@pytest.mark.parametrize("seed", range(5))
def test_specks_of_nearly_the_same_shade_are_no_labels(seed, values):
    rng = np.random.default_rng(seed)
    wanted = masks_of(rng)
    spoiled = values[wanted]
    for mask in spoiled[:5]:
        for y, x in rng.integers(47, size=(2, 2)):
            mask[y, x] += (-1 if mask[y, x] % 256 else 1) * rng.integers(1, 20)
    masks, said = numbered(spoiled)
    assert np.array_equal(masks, wanted)
    assert "only as specks" in said


@pytest.mark.parametrize("seed", range(5))
def test_a_few_masks_with_soft_edges_add_no_labels(seed):
    wanted = masks_of(np.random.default_rng(seed))
    values = np.uint8([0, 128, 255])[wanted]
    values[:4] = [*map(blurred, values[:4])]
    assert np.array_equal(numbered(values)[0], wanted)


@pytest.mark.parametrize(
    ("values", "showing"),
    [([0, 1, 2, 3], 2), ([0, 128, 255, 64], 2), ([0, 128, 255, 5], 12), ([0, 0, 0, 1], 1)],
)
@pytest.mark.parametrize("seed", range(3))
def test_a_label_of_one_pixel_survives(seed, values, showing):
    places = masks_of(np.random.default_rng(seed))
    places[:showing, 0, 0] = 3
    masks, said = numbered(np.array(values)[places])
    assert np.array_equal(masks == masks[0, 0, 0], places == 3)
    assert not said


def test_a_speck_is_a_label_if_the_run_has_it_and_in_earlier_revisions():
    values = masks_of(np.random.default_rng(0))
    values[0, 0, 0] = 7
    assert numbered(values)[0].max() == 2
    for given in ({"labels": ("1", "2", "7")}, {"tolerates": False}):
        masks, said = numbered(values, **given)
        assert (masks[0, 0, 0], said) == (3, "")


@pytest.mark.parametrize(("width", "is_broken"), [(2.2, True), (8, False)])
@pytest.mark.parametrize("seed", range(3))
def test_a_line_that_resizing_breaks_gets_a_warning(seed, width, is_broken):
    rng, (y, x) = np.random.default_rng(seed), np.mgrid[:128, :128]
    line = np.abs(y - 40 - rng.uniform(0.2, 0.4) * x) < width / 2
    masks, said = numbered([line], 32)
    assert 32 * masks.sum() > line.sum()  # over half of its area is left
    assert ("thin" in said) == is_broken


def test_masks_that_are_mostly_soft_edges_are_no_images():
    rng = np.random.default_rng(0)
    for n in range(8):
        field = np.asarray(Image.fromarray(rng.normal(size=(24, 24)).astype("f")).resize((96, 96)))
        grains = np.dstack([4 * field - 1, 0 * field, -4 * field - 2]).clip(0, 1)
        save(Path(f"a/train/x{n}.png"), rng.integers(60, 200, (96, 96), "u1"))
        save(Path(f"a/train_annot/x{n}_mask.png"), np.uint8(255 * grains))
    assert [len(read("a", masks=False, revision=one)[1]) for one in (8, 9)] == [16, 8]


def test_masks_in_color_are_drawn_in_their_own_colors():
    meaning = Meaning(("#0000ff", "#00c800"), void=("255",))
    shown = overlaid(np.zeros((1, 1, 1, 4)), np.uint8([[[0, 1, 2, VOID]]]), meaning)
    wanted = [[127.5] * 3, COLORS[1], COLORS[2], [127.5] * 3]
    np.testing.assert_allclose(127.5 * (shown[0, :, 0].T + 1), wanted, atol=0.01)
