"""Masks are read as their owners keep them, and lie exactly on their images."""

import json
import shutil
from pathlib import Path

import nibabel
import numpy as np
import pydicom
import pytest
import tifffile
from PIL import Image

from p2pgan.api.data import settings_of
from p2pgan.data.sheets import overlaid
from p2pgan.errors import DataError
from p2pgan.images.reading.mask_fitting import mask_reader
from p2pgan.images.reading.mask_survey import agreed_labels, of_arrays, shortened
from p2pgan.images.reading.nifti import label_volume
from p2pgan.images.reading.rules import Rules
from tests.images.reading.formats import dicom, volume
from tests.images.reading.masks import COLORS, GRAYS, blurred, drawn, paletted, read, save, site

LAYOUTS = [
    ("images/{n}.png", "masks/{n}"),
    ("{n}.png", "{n}_mask"),
    ("image_{n:03}.png", "mask_{n}"),
    ("{kind}/images/a{n}.png", "{kind}/labels/a{n}"),
    ("images/{kind}/{half}.png", "annotations/{kind}/{half}"),
    ("images/{kind}/x{n}.png", "gt/x{n}_seg"),
    ("{split}/img/{half}.png", "{split}/ann/{half}"),
    ("{split}/{half}.png", "{split}_masks/{half}.png"),
    ("set_with_GT/{kind}/{kind} ({half}).png", "set_with_GT/{kind}/{kind} ({half})_mask"),
    ("patient{n}/image.png", "patient{n}/mask"),
    ("images/{n}.png", "masks/{n}/0"),
    ("c{n}/images/c{n}.png", "c{n}/masks/{n:020x}"),
    ("imagesTr/case_{n:03}_0000.png", "labelsTr/case_{n:03}"),
    ("leftImg8bit/ulm_{n}_leftImg8bit.png", "gtFine/ulm_{n}_gtFine_labelIds"),
    ("ISIC_1-2_Input/ISIC_{n}.png", "ISIC_1_GroundTruth/ISIC_{n}_segmentation"),
    ("train/{n}.png", "trainannot/{n}"),
    ("Image_{n}L.png", "Image_{n}L_1stHO"),
]


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("p2pgan.paths.usual_store", lambda: tmp_path / "store")


@pytest.fixture
def rng():
    return np.random.default_rng(0)


HEXES = ("#0000ff", "#00c800", "#ff0000")
CONVENTIONS = [
    (".png", lambda mask, _: mask, ("1", "2", "3")),
    (".png", lambda mask, _: mask, ("1|255",)),
    (".png", lambda mask, _: mask > 0, ("255|1",)),
    (".bmp", lambda mask, _: mask * 85, ("85", "170", "255")),
    (".png", lambda mask, _: np.uint16(mask) * 1000, ("1000", "2000", "3000")),
    (".tif", lambda mask, _: np.float32(mask), ("1", "2", "3")),
    (".png", lambda mask, _: COLORS[mask], HEXES),
    (".png", lambda mask, _: np.dstack([0 * COLORS[mask], mask * 255]), ("255|1",)),
    (".png", lambda mask, _: paletted(mask), ("1", "2", "3")),
    (".png", lambda mask, rng: paletted(mask, rng.permutation(4)), HEXES),
    (".jpg", lambda mask, _: mask * 255, ("255|1",)),
    (".png", lambda mask, _: blurred(mask * 255), ("255|1",)),
    (".png", lambda mask, _: blurred(np.uint8([0, 128, 255])[mask]), ("128", "255")),
    (".png", lambda mask, _: blurred(np.uint8([0, 38, 75])[mask]), ("38", "75")),
    (".png", lambda mask, _: np.dstack([COLORS[mask], np.uint8([0, 255, 90, 255])[mask]]), HEXES),
]


def misplaced(images, masks):
    """The largest share of a mask's pixels whose label the image does not show."""
    shown = np.abs(images[..., None] - GRAYS[: masks.max() + 1]).argmin(axis=3)
    padded = np.pad(masks, ((0, 0), (1, 1), (1, 1)), mode="edge")
    around = np.lib.stride_tricks.sliding_window_view(padded, (3, 3), axis=(1, 2))
    is_inner = np.ptp(around, axis=(3, 4)) == 0
    return ((shown != masks) & is_inner).mean(axis=(1, 2)).max()


def write(rng, layout, convention, sizes):
    ending, encode, labels = convention
    masks = []
    for n, sides in enumerate(sizes):
        image, mask = drawn(rng, sides, len(labels))
        words = {"n": n, "half": n // 2, "kind": ("cat", "dog")[n % 2]}
        words["split"] = ("train", "test")[n % 2]
        save(Path("a", layout[0].format(**words)), image)
        save(Path("a", layout[1].format(**words) + ending), encode(mask, rng))
        masks.append(mask)
    return masks


@pytest.mark.parametrize("seed", range(len(LAYOUTS)))
def test_the_mask_that_is_read_is_the_drawn_one(seed):
    rng, convention = np.random.default_rng(seed), CONVENTIONS[seed % len(CONVENTIONS)]
    wanted = write(rng, LAYOUTS[seed], convention, [(48, 48)] * 8)
    config, images, masks = read("a")
    assert config.mask_labels == convention[2]
    assert config.model == f"joint-48-gray-masks{len(convention[2])}"
    assert sorted(mask.tobytes() for mask in masks) == sorted(mask.tobytes() for mask in wanted)
    assert misplaced(images, masks) == 0


@pytest.mark.parametrize("seed", range(12))
@pytest.mark.sampled
def test_a_mask_lies_on_its_image_in_any_layout_size_and_fit(seed):
    rng = np.random.default_rng(100 + seed)
    layout, convention = (some[rng.integers(len(some))] for some in (LAYOUTS, CONVENTIONS))
    write(rng, layout, convention, rng.integers(40, 110, (8, 2)).tolist())
    fit, size = ("auto", "crop", "pad", "stretch")[seed % 4], int(rng.integers(24, 64))
    config, images, masks = read("a", **{"site.fit": fit, "size": size})
    assert config.mask_labels == convention[2]
    assert masks.shape == (8, size, size)
    assert misplaced(images, masks) < 0.002
    assert np.array_equal(read("a", **{"site.fit": fit, "size": size})[2], masks)  # cached


@pytest.mark.parametrize("orientation", range(2, 9))
@pytest.mark.parametrize("way", ["stored", "tagged", "upright"])
@pytest.mark.sampled
def test_a_mask_is_turned_with_its_image(rng, orientation, way):
    exif = Image.Exif()
    exif[274] = orientation
    turn = {
        5: np.transpose,
        6: lambda m: np.rot90(m, -1),
        7: lambda m: m[::-1, ::-1].T,
        8: np.rot90,
    }
    for n in range(5):
        image, mask = drawn(rng, (131, 203))
        save(f"a/images/{n}.jpg", image, exif=exif)
        mask = turn[orientation](mask) if way == "upright" and orientation in turn else mask
        save(f"a/masks/{n}.png", mask, **({"exif": exif} if way == "tagged" else {}))
    assert misplaced(*read("a", size=24)[1:]) == 0


def test_masks_in_an_archive_and_masks_without_a_telling_name(rng):
    site(rng)
    wanted = read("a")[2]
    assert np.array_equal(read(shutil.make_archive("packed", "zip", ".", "a"))[2], wanted)
    Path("a/masks").rename("a/outlines")
    assert np.array_equal(read("a")[2], wanted)


def test_the_numbered_masks_of_an_image_are_joined(rng):
    for n in range(6):
        image, mask = drawn(rng)
        save(f"a/{n}.png", image)
        for label, name in enumerate(("mask", "mask_1", "mask_2"), 1):
            save(f"a/{n}_{name}.png", mask * (mask == label))
    config, images, masks = read("a", said=(said := []))
    assert "which are joined" in "".join(said)
    assert config.mask_labels == ("1", "2", "3")
    assert misplaced(images, masks) == 0


@pytest.mark.parametrize(
    "names",
    [
        ("{}.png", "{}_mask_class1.png", "{}_mask_class2.png"),
        ("images/{}_training.png", "mask/{}_training_mask.png", "1st_manual/{}_manual1.png"),
    ],
)
def test_one_kind_of_mask_is_neither_joined_with_another_nor_preferred(rng, names):
    for n in range(21, 27):
        image, mask = drawn(rng, labels=2)
        for name, pixels in zip(names, (image, mask == 1, mask == 2), strict=True):
            save(Path("a", name.format(n)), pixels)
    with pytest.raises(DataError, match="different kinds"):
        read("a")


def test_masks_beside_their_images_and_lone_ones_of_another_split_are_no_rivals(rng):
    for n in range(8):
        image, mask = drawn(rng)
        for name in (f"a/{('manual', 'auto')[n % 2]}/{n // 2}", f"b/train/{n}"):
            save(f"{name}.png", image)
            save(f"{name.replace('train', 'train_masks')}_mask.png", mask)
    save("b/val_masks/x1.png", mask)
    assert [len(read(path)[2]) for path in "ab"] == [8, 8]


def test_a_word_for_masks_within_a_random_id_means_nothing(rng):
    site(rng)
    for kind in ("images", "masks"):
        Path("a", kind, "3.png").rename(Path("a", kind, "cju2gt7x.png"))
    _, images, masks = read("a")
    assert (len(masks), misplaced(images, masks)) == (8, 0)


@pytest.mark.parametrize("seed", range(10))
def test_a_few_values_never_become_one_label_without_a_word(seed):
    rng = np.random.default_rng(seed)
    for _ in range(10):
        most, lacking = rng.integers(2, 25), rng.random(12) < rng.random()
        ends = most - lacking * rng.integers(most, size=12)
        survey = of_arrays(
            Rules(), [np.arange(1, 26).reshape(5, 5).clip(max=ends[:, None, None])], "a"
        )
        if "any" in survey.marks:
            mask_reader(Rules(), survey, (said := []).append)
            assert "taken for objects" in said[0]
            assert np.median(ends) < ends.max()
        elif ends.min() == ends.max():
            with pytest.raises(DataError, match="number their objects"):
                agreed_labels({"any", *survey.marks})


def test_a_missing_mask_is_not_empty_while_another_has_no_image(rng):
    site(rng)
    Path("a/masks/3.png").rename("a/masks/99.png")
    with pytest.raises(DataError, match="and no image for 1 mask"):
        read("a", **{"site.missing_masks": "empty"})


def test_an_identity_that_puts_a_mask_onto_its_image_is_believed():
    labels, mirrored = np.arange(24, dtype="u1").reshape(4, 3, 2), np.diag([-1.0, 1, 1, 1])
    mirrored[0, 3] = 3
    mask = nibabel.Nifti1Image(labels, np.eye(4)).to_bytes()
    image = nibabel.Nifti1Image(labels[::-1], mirrored).to_bytes()
    assert np.array_equal(label_volume(mask, image), label_volume(image))


def test_sites_with_one_sequence_each_are_told_that_they_differ(rng):
    for n in range(4):
        save(f"a/{n}_T1WI.png", drawn(rng)[0])
        save(f"b/{n}_flair.png", drawn(rng)[0])
    read("a", "b", said=(said := []), masks=False)
    assert "channels `FLAIR` and `T1WI`" in "".join(said)


@pytest.mark.parametrize("most", [9, 40])
def test_numbered_objects_are_one_label(rng, most):
    for n in range(6):
        cells = np.where(np.arange(64) < most - n, np.arange(64) + 1, 0)
        mask = np.kron(rng.permutation(cells).reshape(8, 8), np.ones((4, 4), int))
        save(f"a/images/{n}.png", np.uint8(GRAYS[np.sign(mask)] + rng.integers(9, size=(32, 32))))
        save(f"a/masks/{n}.png", np.uint16(mask))
    site(rng, "b", labels=1)
    config, images, masks = read("a", "b")
    assert (config.mask_labels, masks.max(), misplaced(images, masks)) == (("any",), 1, 0)


def test_jpeg_masks_in_color_get_one_value_for_each_label(rng):
    write(rng, LAYOUTS[0], (".jpg", lambda mask, _: COLORS[mask], HEXES), [(160, 160)] * 6)
    config, images, masks = read("a", size=64)
    assert len(config.mask_labels) == 3
    assert misplaced(images, masks) == 0


def test_sites_with_1_and_with_255_have_one_label(rng):
    site(rng, "a", labels=1)
    site(rng, "b", labels=1, values=lambda mask: mask * 255)
    site(rng, "c", labels=0)
    config, _, masks = read("a", "b", "c")
    assert config.mask_labels == ("255|1",)
    assert masks.any(axis=(1, 2)).sum() == 16


def volumes(rng, name, names, mask_affine=None):
    affine = np.diag([-1.0, -1.5, 4, 1])
    for kind in ("imagesTr", "labelsTr", "imagesTs"):
        Path(name, kind).mkdir(parents=True)
    for n in range(3):
        image, mask = (
            np.dstack(one) for one in zip(*(drawn(rng, (30, 24)) for _ in range(5)), strict=True)
        )
        image[:, :, 1], mask[:, :, 1], image[:2, :2] = 0, 0, 0
        image[-3:, -3:, [0, 2, 3, 4]], mask[-3:, -3:, [0, 2, 3, 4]] = 255, 3
        for path in (f"imagesTr/c_{n}_0000", f"imagesTs/d_{n}_0000"):
            nibabel.save(nibabel.Nifti1Image(image, affine), f"{name}/{path}.nii.gz")
        own = affine if mask_affine is None else mask_affine
        mask = mask[::-1] if own[0, 3] else mask
        nibabel.save(nibabel.Nifti1Image(mask, own), f"{name}/labelsTr/c_{n}.nii.gz")
    labels = {"background": 0} | {one: n for n, one in enumerate(names, 1)}
    Path(name, "dataset.json").write_text(json.dumps({"labels": labels}))


@pytest.mark.parametrize(
    ("images", "mask"),
    [
        (["B_{n}/B_{n}_t1", "B_{n}/B_{n}_t1ce", "B_{n}/B_{n}_flair"], "B_{n}/B_{n}_seg"),
        (["imagesTr/c_{n}_0000", "imagesTr/c_{n}_0001"], "labelsTr/c_{n}"),
        (["case_{n}/imaging"], "case_{n}/segmentation"),
        (["volume-{n}"], "segmentation-{n}"),
    ],
)
@pytest.mark.sampled
def test_the_channels_of_a_scan_share_its_mask(rng, images, mask):
    for n in range(4):
        pixels, labels = map(np.stack, zip(drawn(rng), drawn(rng), strict=True))
        volume(Path("a", mask.format(n=n) + ".nii"), labels)
        for shade, name in enumerate(images):
            volume(Path("a", name.format(n=n) + ".nii"), pixels + shade)
    _, fitted, masks = read("a", **{"site.window": "0..255"})
    assert (len(masks), misplaced(fitted, masks)) == (8 * len(images), 0)


def test_an_inverted_site_is_a_question_and_one_with_other_values_gets_a_warning(rng):
    site(rng, "a", labels=1)
    site(rng, "b", labels=1, values=lambda mask: 1 - mask)
    with pytest.raises(DataError, match="background is in doubt"):
        read("a", "b")
    site(rng, "b", labels=1, values=lambda mask: 2 * mask)
    read("a", "b", said=(said := []))
    assert "no label in common" in "".join(said)


MIRRORED = np.array([[1.0, 0, 0, -29], [0, -1.5, 0, 0], [0, 0, 4, 0], [0, 0, 0, 1]])


@pytest.mark.parametrize("affine", [None, np.eye(4), MIRRORED])
def test_volumes_are_cut_with_their_masks(rng, affine):
    volumes(rng, "a", ["liver", "tumor", "vessel"], affine)
    _, images, masks = read("a", said=(said := []), **{"site.window": "0..255"})
    assert len(masks) == 12
    assert misplaced(images, masks) < 0.005
    assert "2 `tumor` in 12" in "".join(said)
    assert "without a mask: 3 images, such as `imagesTs/d_0_0000.nii.gz`" in "".join(said)


@pytest.mark.parametrize("given", [{}, {"mask_labels": ["1", "2", "3"]}])
def test_sites_must_name_their_values_alike(rng, given):
    volumes(rng, "a", ["liver", "tumor", "vessel"])
    volumes(rng, "b", ["Liver", "spleen", "vessel"])
    with pytest.raises(DataError, match="the value 2 is `spleen` and `tumor`"):
        read("a", "b", **given)


def test_a_mask_is_cropped_to_the_region_of_its_scan(rng):
    region = pydicom.Dataset()
    region.RegionLocationMinX0, region.RegionLocationMinY0 = 14, 2
    region.RegionLocationMaxX1, region.RegionLocationMaxY1 = 61, 49
    for n in range(6):
        image, mask = drawn(rng, (64, 64))
        save(f"a/masks/{n}.png", mask)
        dicom(Path(f"a/{n}.dcm"), np.uint16(image), "US", SequenceOfUltrasoundRegions=[region])
    _, images, masks = read("a", **{"site.window": "0..255", "site.burned_in_text": "keep"})
    assert (masks.shape, misplaced(images, masks)) == ((6, 48, 48), 0)


@pytest.mark.parametrize("kind", ["uint8", "int64"])
def test_each_page_has_its_own_mask(rng, kind):
    Path("a").mkdir()
    for n in range(3):
        images, masks = map(np.stack, zip(*(drawn(rng) for _ in range(5)), strict=True))
        tifffile.imwrite(f"a/{n}.tif", images)
        tifffile.imwrite(f"a/{n}_mask.tif", masks.astype(kind))
    _, images, masks = read("a")
    assert (len(masks), misplaced(images, masks)) == (15, 0)


@pytest.mark.parametrize(
    "encode",
    [
        lambda masks: masks,
        lambda masks: np.float32(masks[:, None]),
        lambda masks: COLORS[masks],
        lambda masks: np.eye(4)[masks],
        lambda masks: np.eye(4)[masks][..., 1:].transpose(0, 3, 1, 2),
    ],
)
@pytest.mark.sampled
def test_arrays_in_a_file_and_in_python(rng, encode):
    images, masks = map(np.stack, zip(*(drawn(rng, (40, 60)) for _ in range(8)), strict=True))
    np.savez("a.npz", images=images, masks=encode(masks))
    given = {"size": 32, "site.aspect": "1:1", "site.fit": "crop"}
    _, fitted, wanted = read("a.npz", **given)
    assert (wanted.max(), misplaced(fitted, wanted)) == (3, 0)
    for data in ((images, encode(masks)), (images, np.zeros(8), encode(masks))):
        settings, _held = settings_of([data], is_own=False)
        assert np.array_equal(read(**settings, **given)[2], wanted)


def test_the_items_of_a_data_set_may_have_masks(rng):
    import torch

    pairs = [drawn(rng) for _ in range(8)]
    for items in (pairs, [{"image": image, "mask": mask, "label": 0} for image, mask in pairs]):
        settings, _held = settings_of([torch.utils.data.Subset(items, range(8))], is_own=False)
        _, images, masks = read(**settings)
        assert (masks.max(), misplaced(images, masks)) == (3, 0)


def test_masks_in_the_place_of_labels_are_refused_without_the_option(rng):
    data = tuple(map(np.stack, zip(*(drawn(rng) for _ in range(8)), strict=True)))
    settings, _held = settings_of([data], is_own=False)
    with pytest.raises(DataError, match=r"one for each image.*`masks=True`"):
        read(**settings, masks=False)


def polygons(ending):
    shutil.rmtree("a/masks")
    Path(f"a/annotations{ending}").write_text("{}")


@pytest.mark.parametrize(
    ("spoil", "message"),
    [
        (lambda: Path("a/masks/3.png").unlink(), "no mask for 1 image, such as `images/3.png`"),
        (lambda: Path("a/masks/3.png").rename("a/masks/99.png"), "and no image for 1 mask"),
        (lambda: Path("a/masks/3.png").write_bytes(b"\x89PNG"), "cannot read the mask"),
        (lambda: save("a/masks/3.png", np.zeros((16, 16), "u1")), "has 16 x 16 pixels"),
        (lambda: save("a/masks/3.png", np.full((32, 32), 9, "u1")), "the mask has `9`"),
        (lambda: shutil.copy("a/masks/4.png", "a/masks/3_old.png"), "different kinds"),
        (lambda: shutil.copy("a/images/4.png", "a/images/3.jpg"), "cannot tell whether the mask"),
        (lambda: shutil.rmtree("a/masks"), "found no masks"),
        (lambda: polygons(".json"), "COCO or YOLO"),
        (lambda: polygons(".txt"), "COCO or YOLO"),
    ],
)
@pytest.mark.sampled
def test_a_faulty_mask_is_never_taken_for_an_empty_one(rng, spoil, message):
    site(rng)
    read("a")  # the cache must not hide the change
    spoil()
    with pytest.raises(DataError, match=message):
        read("a", mask_labels=["1", "2", "3"])


@pytest.mark.parametrize(("way", "count", "empty"), [("skip", 7, 0), ("empty", 8, 1)])
def test_the_user_may_say_what_a_missing_mask_means(rng, way, count, empty):
    site(rng)
    Path("a/masks/3.png").unlink()
    masks = read("a", said=(said := []), **{"site.missing_masks": way})[2]
    assert (len(masks), (~masks.any(axis=(1, 2))).sum()) == (count, empty)
    assert "1 image, such as `images/3.png`" in "".join(said)


def test_a_label_that_is_smaller_than_a_pixel_is_kept(rng):
    for n in range(5):
        image, mask = drawn(rng, (128, 128), 1)
        mask[2, 2] = 2
        save(f"a/{n}.png", image)
        save(f"a/{n}_mask.png", mask)
    config, _, masks = read("a", said=(said := []), size=16)
    assert config.model == "joint-16-gray-masks2"
    assert (masks[:, 0, 0] == 2).all()
    assert "so thin" in "".join(said)


@pytest.mark.parametrize(
    ("marks", "message"),
    [
        ({"1", "2", "255"}, "whether 1 and 255 are one label"),
        ({"1", "255", "both", "binary"}, "whether 1 and 255 are one label"),
        ({"1", "#ff0000"}, "numbers and colors"),
        ({"any", "1", "3", "labeled"}, "number their objects"),
        ({*map(str, range(1, 18))}, "over 16 values"),
        (shortened({"1=adrenal gland left", "1=adrenal gland right"}), "differently"),
    ],
)
def test_values_that_do_not_fit_together_are_refused(marks, message):
    with pytest.raises(DataError, match=message):
        agreed_labels(marks)


def test_a_run_without_masks_mentions_the_option(rng):
    site(rng)
    np.savez("b.npz", images=np.stack([drawn(rng)[0] for _ in range(8)]), masks=np.ones((8, 2)))
    for path in ("a", "b.npz"):
        assert len(read(path, said=(said := []), masks=False)[1]) == 8
        assert "`--masks` generates" in "".join(said)


@pytest.mark.parametrize(("given", "has_bars"), [({}, False), ({"site.fit": "pad"}, True)])
def test_a_new_run_puts_no_bars_into_images_of_other_proportions(rng, given, has_bars):
    for n in range(6):
        save(f"a/{n}.png", drawn(rng, (40, 60))[0])
        save(f"b/{n}.png", drawn(rng, (40, 50))[0])
    images = read("a", "b", masks=False, **given)[1]
    assert (images.max(axis=1) == 0).any() == has_bars


def test_an_image_on_black_keeps_its_shape(rng):
    for n in range(6):
        save(f"a/{n}.png", np.pad(rng.integers(100, 250, (16, 16), "u1"), ((24, 24), (8, 8))))
    is_bright = read("a", masks=False, **{"site.aspect": "1:1"})[1][0] > 50
    assert is_bright.any(axis=0).sum() == is_bright.any(axis=1).sum() == 8


def test_an_overlay_colors_only_the_labels(rng):
    image, mask = drawn(rng)
    gray = np.float32(image[None, None] / 127.5 - 1)
    assert np.array_equal((overlaid(gray, mask[None]) != gray).any(axis=1)[0], mask > 0)


@pytest.mark.parametrize("seed", range(8))
def test_labels_that_some_masks_spread_over_the_grays_raise_a_question(seed):
    rng = np.random.default_rng(seed)
    numbers = np.arange(1, rng.integers(3, 6))
    grays = np.round(numbers * rng.uniform(160, 254) / len(numbers)).astype(int)
    with pytest.raises(DataError, match="same labels as grays"):
        agreed_labels({*map(str, numbers), *map(str, grays)})
    for values in (numbers, grays, [*numbers, *grays[1:]]):
        assert agreed_labels({*map(str, values)}) == [*map(str, values)]
