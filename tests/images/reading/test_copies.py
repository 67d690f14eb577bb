"""Copies of an image do not lie on both sides of the split, and similar images may."""

import numpy as np
import pytest

from p2pgan.images.reading.copies import copied_tests, with_copies_joined, with_near_copies
from p2pgan.images.reading.fitting import FittedImages
from p2pgan.images.reading.rules import Rules
from p2pgan.images.reading.tree import ImageEntry
from p2pgan.text.notes import unheard

IMAGES = np.random.default_rng(0).integers(20, 230, (6, 3, 32, 32), dtype=np.uint8)
CHECKERS = np.indices((32, 32)).sum(0) % 2 * 2 - 1


def found_of(images, tests=0, **rules):
    """The first `tests` images are marked as test images."""
    files = [ImageEntry((f"{n}.png",), (0, 0, 0), "", n < tests) for n in range(len(images))]
    pixels = np.array(images, np.uint8)
    return FittedImages(pixels, files, [], [one.tobytes() for one in pixels], [], Rules(**rules))


@pytest.mark.parametrize(
    ("change", "side", "is_copy"),
    [
        (0, 8, True),
        (2 * CHECKERS, 32, True),
        (2 * CHECKERS, 27, False),
        (20 * CHECKERS, 32, False),
        (np.array([0, 0, 6])[:, None, None], 32, False),
        (np.pad(np.full((4, 4), 9), (0, 28)), 32, False),
    ],
    ids=["exact", "recompressed", "too small to tell", "other detail", "tinted", "a lesion"],
)
def test_only_an_image_that_agrees_in_its_detail_follows_its_original(change, side, is_copy):
    found = found_of(np.stack([*IMAGES, IMAGES[0] + change])[..., :side, :side])
    is_test = with_near_copies(found, np.arange(7) == 0, unheard)
    assert is_test.tolist() == [True] + [False] * 5 + [is_copy]


@pytest.mark.parametrize(("copies", "tests"), [(2, 3), (3, 1)])
def test_copies_are_held_out_up_to_half_of_the_images_and_cause_a_warning_beyond(copies, tests):
    found, said = found_of([IMAGES[0]] * copies + [*IMAGES[: 6 - copies]]), []
    assert with_near_copies(found, np.arange(6) == 0, said.append).sum() == tests
    assert ["too good" in line for line in said] == [tests == 1]


@pytest.mark.parametrize(
    ("rules", "groups", "left_out"),
    [
        ({}, "aaa", [1]),
        ({"split": "none"}, "abc", []),
        ({"is_private": True}, "abc", [1]),
        ({"is_private": True}, "aba", []),
    ],
)
def test_a_marked_test_image_that_is_trained_on_is_left_out_unless_privacy_needs_it(
    rules, groups, left_out
):
    found = found_of(IMAGES[[0, 1, 2, 3, 1, 4]], tests=3, **rules)
    assert copied_tests("scans", found, groups, unheard) == left_out


@pytest.mark.parametrize("shape", [(3, 32, 32), (1, 28, 28), (3, 30, 30), (1, 32, 80), (3, 67, 32)])
def test_mirrored_and_turned_copies_count_as_one_patient(shape):
    one, *others = np.random.default_rng(1).integers(0, 256, (4, *shape), dtype=np.uint8)
    turned = [np.rot90(seen, n, (1, 2)) for seen in (one, one[..., ::-1]) for n in range(4)]
    images = [*others, *(seen for seen in turned if seen.shape == shape)]
    names = with_copies_joined(found_of(images, least=16), [""] * len(images), unheard)
    assert names[:3] == [""] * 3
    assert names[3]
    assert {*names[3:]} == {names[3]}
