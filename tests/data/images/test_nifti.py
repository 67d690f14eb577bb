"""A volume is cut along its coarsest axis, and a damaged file is refused."""

import gzip

import nibabel
import numpy as np
import pytest

from p2pgan.data.images import _nifti
from p2pgan.data.images.dicom import UnreadableError

VALUES = np.random.default_rng(0).uniform(0, 500, (8, 9, 10)).astype(np.float32)


def content(values, sizes=(1, 1, 1)):
    return nibabel.Nifti1Image(values, np.diag([*sizes, 1])).to_bytes()


@pytest.mark.parametrize(("sizes", "count"), [((1, 1, 1), 10), ((5, 1, 1), 8), ((1, 5, 1), 9)])
def test_slices_follow_the_largest_spacing(sizes, count):
    frames = [*_nifti.slices(gzip.compress(content(VALUES, sizes)))]
    assert len(frames) == count
    assert {10: "axial", 8: "sagittal", 9: "coronal"}[count] in frames[0].notes


def test_few_shades_make_a_mask():
    assert _nifti.is_mask(lambda: content((VALUES > 250).astype(np.uint8)))
    assert not _nifti.is_mask(lambda: content(VALUES))


@pytest.mark.parametrize("kept", [0, 100, 1000])
def test_a_truncated_file_is_refused(kept):
    with pytest.raises(UnreadableError):
        next(_nifti.slices(content(VALUES)[:kept]))
