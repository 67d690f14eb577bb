"""Users say what the values in their masks mean, and stray values mean nothing."""

from pathlib import Path

import numpy as np
import pytest
from PIL import Image
from scipy import ndimage

from p2pgan.config.image_form import MASK_KEYS, VOID, Meaning
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import common_settings, told_settings, with_settings
from p2pgan.data.sheets import overlaid
from p2pgan.errors import ConfigError, DataError
from p2pgan.images.reading.decode import Geometry
from p2pgan.images.reading.mask_fitting import mask_reader
from p2pgan.images.reading.mask_pixels import packed
from p2pgan.images.reading.mask_survey import of_arrays
from p2pgan.images.reading.rules import Rules
from p2pgan.plan.inheritance import carried_config, carried_settings, inherited
from tests.images.reading.masks import COLORS, blurred, drawn, paletted, read, save, site


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("p2pgan.paths.usual_store", lambda: tmp_path / "store")


def numbered(values, side=None, **meaning):
    """Returns the label numbers of some masks' values, and all that the user is told."""
    values, said = np.asarray(values, np.int32), []
    rules = Rules(mask_meaning=Meaning(**meaning))
    reader = mask_reader(rules, of_arrays(rules, [values], "a"), said.append)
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
    ],
)
def test_a_doubt_names_the_setting_that_ends_it(values, advice):
    site(np.random.default_rng(0), values=lambda mask: np.uint8(values)[mask])
    with pytest.raises(DataError, match=advice):
        read("a")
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


def test_a_speck_is_a_label_if_the_run_has_it():
    values = masks_of(np.random.default_rng(0))
    values[0, 0, 0] = 7
    assert numbered(values)[0].max() == 2
    masks, said = numbered(values, labels=("1", "2", "7"))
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
    assert len(read("a", masks=False)[1]) == 8


def test_masks_in_color_are_drawn_in_their_own_colors():
    meaning = Meaning(("#0000ff", "#00c800"), void=("255",))
    shown = overlaid(np.zeros((1, 1, 1, 4)), np.uint8([[[0, 1, 2, VOID]]]), meaning)
    wanted = [[127.5] * 3, COLORS[1], COLORS[2], [127.5] * 3]
    np.testing.assert_allclose(127.5 * (shown[0, :, 0].T + 1), wanted, atol=0.01)


def warnings_of(*sites, **given):
    read(*sites, said=(said := []), **given)
    return " ".join(line for line in said if "warning" in line and "mask" in line)


def read_encoded(encode, seed=0, **given):
    """Returns the settings and masks of a site with encoded masks, and the plain masks."""
    for name, values in {"plain": lambda mask: mask, "a": encode}.items():
        site(np.random.default_rng(seed), name, 6, values)
    (config, images, masks), (_, same, plain) = read("a", **given), read("plain")
    by_image = {image.tobytes(): mask for image, mask in zip(same, plain, strict=True)}
    return config, masks, np.stack([by_image[image.tobytes()] for image in images])


@pytest.mark.parametrize("seed", range(6))
def test_each_entry_of_a_palette_is_named_by_its_index_or_its_color(seed):
    rng = np.random.default_rng(seed)
    names = [str(rng.choice([str(n), "#" + COLORS[n].tobytes().hex().upper()])) for n in (1, 2, 3)]
    given = {"mask_labels": names[:2], "mask_void": names[2:], "mask_background": ["rest"]}
    _, masks, plain = read_encoded(paletted, seed, **given)
    assert np.array_equal(masks, np.array([0, 1, 2, VOID])[plain])


def test_indices_are_chosen_from_a_palette_whose_void_is_black():
    given = {"mask_labels": ["0", "1"], "mask_void": ["3"], "mask_background": ["rest"]}
    _, masks, plain = read_encoded(lambda mask: paletted(mask, (1, 2, 3, 0)), **given)
    assert np.array_equal(masks, np.array([VOID, 1, 2, 0])[plain])


def test_samples_have_no_void_value_and_no_indices_as_colors():
    assert Meaning(("0", "1"), ("rest",), ("255",)).written_values() == [254, 0, 1]
    assert Meaning(("1", "2"), ("#ffffff",)).written_values() == [0, 1, 2]


def test_transparent_pixels_are_the_named_background():
    colors = np.uint8([(9, 9, 9, 0), (0, 0, 0, 255), (0, 0, 255, 255), (255, 0, 0, 255)])
    _, masks, plain = read_encoded(lambda mask: colors[mask], mask_background=["255"])
    assert np.array_equal(masks, plain)
    with pytest.raises(DataError, match="black regions are background or a label"):
        read("a")
    assert not warnings_of("a", mask_background=["0"])


def test_the_highest_value_of_16_bits_is_the_same_in_every_mask():
    rng = np.random.default_rng(0)
    for name, labels in {"a": 1, "b": 2}.items():
        site(rng, name, 6, lambda mask: np.uint16([0, 65535, 1000])[mask], labels)
    assert read("a", "b", mask_void=["65535"])[0].mask_labels == ("1000",)
    config, _, masks = read("a")
    assert config._mask_meaning.written_values() == [0, 65535]
    assert np.array_equal(read("a", mask_labels=["255|1"])[2], masks)


def test_the_highest_value_of_16_bits_belongs_to_the_rest_in_every_mask():
    values = np.int32([np.full((8, 8), 65535)] * 2)
    values[0, :4] = 255
    masks, _ = numbered(values, labels=("255",), background=("rest",))
    assert np.array_equal(masks, values == 255)


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("colors", [COLORS, WHITE_GROUND])
def test_a_thin_label_of_soft_masks_is_read_if_named_and_else_reported(seed, colors):
    rng = np.random.default_rng(seed)
    plain = masks_of(rng, 6, labels=1)
    plain[:, :, rng.integers(4, 40) + np.arange(2)] = 2
    values = packed(np.stack([blurred(colors[mask]) for mask in plain]))
    meaning = {"labels": ("#0000ff", "#00c800"), "background": (str(colors[0, 0]),)}
    masks, said = numbered(values, **meaning)
    assert (masks != plain).mean() < 0.003
    assert "foreign" not in said
    assert "foreign" in numbered(values, background=meaning["background"])[1]


@pytest.mark.parametrize("seed", range(3))
def test_jpeg_masks_on_white_get_no_black_and_no_warning(seed):
    rng = np.random.default_rng(seed)
    for n in range(6):
        image, mask = drawn(rng, (64, 64))
        save(f"a/images/{n}.png", image)
        save(f"a/masks/{n}.jpg", WHITE_GROUND[mask])
    assert not warnings_of("a", mask_background=["255"])


@pytest.mark.parametrize(
    ("other", "given", "words"),
    [
        ([0, 255], {"mask_void": ["9"]}, "found no `9`"),
        ([0, 255], {"mask_background": ["9"]}, "found no `9`"),
        ([0, 7], {"mask_labels": ["255|7|9"], "mask_background": ["rest"]}, "found no `9` in"),
        ([0, 7], {"mask_labels": ["255"], "mask_background": ["rest"]}, "no mask at `b`"),
        ([255, 0], {"mask_background": ["0"]}, "in doubt at `b`"),
        ([255, 0], {"mask_background": ["255"]}, "in doubt at `a`"),
    ],
)
def test_settings_that_do_not_fit_the_masks_get_a_warning(other, given, words):
    rng = np.random.default_rng(0)
    for name, values in {"a": [0, 255], "b": other}.items():
        site(rng, name, 6, np.uint8(values).take, labels=1)
    assert words in warnings_of("a", "b", **given)


@pytest.mark.parametrize("seed", range(6))
def test_a_named_line_in_a_colored_jpeg_keeps_its_pixels(seed):
    rng = np.random.default_rng(seed)
    line, area = rng.permutation([1, 2, 3])[:2]
    plain = np.zeros((96, 96), np.uint8)
    plain[8:40, 8:40] = area
    plain[np.arange(50, 90) + rng.integers(4), np.arange(5, 85).reshape(40, 2).T] = line
    for n in range(4):
        save(f"a/images/{n}.png", rng.integers(60, 200, (96, 96), "u1"))
        save(f"a/masks/{n}.jpg", COLORS[plain], quality=int(rng.integers(75, 96)))
    names = ["#" + COLORS[one].tobytes().hex() for one in (line, area)]
    found, true = read("a", mask_labels=names, size=96)[2] == 1, plain == line
    assert (found & true).sum() > 0.7 * (found | true).sum()


def test_a_color_names_its_entry_in_a_palette_that_repeats_another():
    def encode(mask):
        (image := paletted(mask)).putpalette(COLORS[[0, 1, 2, 2]].tobytes())
        return image

    _, masks, plain = read_encoded(encode, mask_labels=["#0000ff"], mask_background=["rest"])
    assert np.array_equal(masks, plain == 1)


def test_a_void_index_is_not_also_the_entry_of_that_gray():
    def encode(mask):
        palette = np.zeros((256, 3), np.uint8)
        palette[[1, 2, 255]] = (255, 0, 0), (255, 255, 255), (224, 224, 192)
        (image := Image.fromarray(np.uint8([0, 1, 2, 255])[mask])).putpalette(palette.tobytes())
        return image

    _, masks, plain = read_encoded(encode, mask_void=["255"])
    assert np.array_equal(masks, np.array([0, 1, 2, VOID])[plain])


def test_binary_masks_of_any_depth_are_one_label_and_never_void():
    ones = masks_of(np.random.default_rng(0), 6, labels=1)
    values = ones * np.array([1, 255, 65535] * 2)[:, None, None]
    assert np.array_equal(numbered(values)[0], ones)
    with pytest.raises(DataError, match="`65535`"):
        numbered(values, labels=("1",), void=("255",))


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(
    ("spoil", "words"),
    [
        (lambda mask, n: 255 * ((mask > 0) | (n < 2)), "fill the edges of 2 of the 12"),
        (
            lambda mask, n: ndimage.uniform_filter(4.0 * (mask > 0), 2),
            "only between a lower and a higher",
        ),
        (lambda mask, n: mask, None),
    ],
)
def test_masks_that_a_tool_has_spoiled_get_a_warning(seed, spoil, words):
    rng = np.random.default_rng(seed)
    for n in range(12):
        image, mask = drawn(rng, (64, 64), labels=2)
        mask[[0, -1]] = mask[:, [0, -1]] = 0
        save(f"a/images/{n}.png", image)
        save(f"a/masks/{n}.png", np.uint8(spoil(mask, n)))
    said = warnings_of("a")
    assert words in said if words else not said


@pytest.mark.parametrize("seed", range(3))
def test_some_inverted_masks_stop_the_run_unless_the_background_is_confirmed(seed):
    rng = np.random.default_rng(seed)
    for n in range(12):
        image, mask = drawn(rng, (64, 64), labels=2)
        mask[:3] = mask[-3:] = mask[:, :3] = mask[:, -3:] = 0
        save(f"a/images/{n}.png", image)
        save(f"a/masks/{n}.png", np.uint8(255 * ((mask > 0) ^ (n < 2 + seed))))
    with pytest.raises(DataError, match=r"inverted.*mask_background=0"):
        warnings_of("a")
    assert "fill the edges" in warnings_of("a", mask_background=["0"])


def test_two_neighboring_grays_are_two_labels_only_if_the_user_says_so():
    site(np.random.default_rng(0), values=np.uint8([0, 127, 128, 255]).take)
    with pytest.raises(DataError, match="127 and 128 are one gray"):
        read("a")
    assert read("a", mask_labels=["127|128", "255"])[2].max() == 2
    assert read("a", mask_labels=["127", "128", "255"])[2].max() == 3
