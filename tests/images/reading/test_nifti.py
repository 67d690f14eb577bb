"""A volume is cut along its coarsest axis, and a damaged file is refused."""

import gzip

import nibabel
import numpy as np
import pytest

from p2pgan.images.reading import nifti
from p2pgan.images.reading.dicom import UnreadableError
from p2pgan.images.reading.rules import Rules

VALUES = np.random.default_rng(0).uniform(0, 500, (8, 9, 10)).astype(np.float32)


def content(values, sizes=(1, 1, 1)):
    return nibabel.Nifti1Image(values, np.diag([*sizes, 1])).to_bytes()


@pytest.mark.parametrize(("sizes", "count"), [((1, 1, 1), 10), ((5, 1, 1), 8), ((1, 5, 1), 9)])
def test_slices_follow_the_largest_spacing(sizes, count):
    frames = [*nifti.slices(Rules(), gzip.compress(content(VALUES, sizes)))]
    assert len(frames) == count
    assert {10: "axial", 8: "sagittal", 9: "coronal"}[count] in frames[0].notes


def test_few_shades_make_a_mask():
    assert nifti.is_mask(lambda: content((VALUES > 250).astype(np.uint8)))
    assert not nifti.is_mask(lambda: content(VALUES))


@pytest.mark.parametrize("kept", [0, 100, 1000])
def test_a_truncated_file_is_refused(kept):
    with pytest.raises(UnreadableError):
        next(nifti.slices(Rules(), content(VALUES)[:kept]))


@pytest.mark.parametrize("flipped", [(), (0,), (1,)])
def test_the_patients_right_front_is_at_the_top_left_however_the_volume_is_stored(flipped):
    volume = VALUES / 2
    volume[-1, -1] = 500
    sizes = [-size if axis in flipped else size for axis, size in enumerate((1, 1.25, 1))]
    frame = next(nifti.slices(Rules(), content(np.flip(volume, flipped), sizes)))
    assert (frame.values.shape, frame.values.argmax(), frame.aspect) == ((9, 8), 0, 1.25)


@pytest.mark.parametrize(("has_whole_files", "is_alike"), [(False, True), (True, False)])
def test_with_privacy_for_single_images_no_slice_sets_the_grays_of_another(
    has_whole_files, is_alike
):
    rules = Rules(is_private=True, has_whole_files=has_whole_files)
    one, other = (
        next(nifti.slices(rules, content(VALUES * np.float32([1] + [gain] * 9)))) for gain in (1, 3)
    )
    assert np.array_equal(one.values, other.values) == is_alike


def test_a_chosen_axis_overrules_the_plane_of_the_scan_with_a_note():
    frames = [*nifti.slices(Rules(axis="coronal"), content(VALUES, (1, 1, 5)))]
    assert len(frames) == 9
    assert {"coronal", "recut"} <= {*frames[0].notes}


def test_only_the_first_of_several_volumes_is_read_with_a_note():
    frames = [*nifti.slices(Rules(), content(np.stack([VALUES, 500 - VALUES], 3)))]
    assert np.array_equal(frames[3].values, [*nifti.slices(Rules(), content(VALUES))][3].values)
    assert "volumes" in frames[3].notes


def test_a_slice_has_the_proportions_of_its_voxels():
    frames = [*nifti.slices(Rules(), content(VALUES, (1, 6, 2)))]
    assert (len(frames), frames[0].values.shape, frames[0].aspect) == (9, (10, 8), 2)
