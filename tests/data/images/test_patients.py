"""Which images count as one patient's."""

import numpy as np
import pytest

from p2pgan.data.images._patients import grouped
from p2pgan.data.images.decode import APART
from p2pgan.data.images.fitting import FittedImages, silent
from p2pgan.data.images.tree import ImageEntry


def groups(tags, together):
    """Returns the groups of images, given the patient ids in their DICOM tags."""
    files = [ImageEntry((f"{n}.dcm",), (0, 0, 0), "", None, (), "") for n in range(len(tags))]
    found = FittedImages(np.zeros((len(tags), 1, 1, 1)), files, [], [], [], patients=tags)
    return grouped("scans", found, together, silent)


@pytest.fixture
def private():
    token = APART.set(True)
    yield
    APART.reset(token)


@pytest.mark.usefixtures("private")
@pytest.mark.parametrize("together", ["auto", "patient"])
def test_with_privacy_one_more_patient_changes_no_other_image_s_group(together):
    tags = ["a"] * 12 + ["b"] * 12 + ["c"] * 12
    whole = groups(tags, together)
    for count in (12, 24):
        fewer = groups(tags[:count], together)
        assert (fewer.names, fewer.unit) == (whole.names[:count], whole.unit)


def test_without_privacy_an_id_that_all_images_share_names_no_patient():
    assert {*groups(["anonymous"] * 12, "auto").sources} == {""}
    assert {*groups(["a", "b"] * 12, "auto").sources} == {"DICOM tags"}
