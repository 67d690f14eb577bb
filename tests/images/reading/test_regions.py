"""Scans that often show text get a warning, and are cropped to the region that they declare."""

import numpy as np
import pytest
from pydicom import Dataset, uid

from p2pgan.images.reading.fitting import fitted
from p2pgan.images.reading.rules import Rules
from p2pgan.images.reading.tree import images_below
from tests.images.reading.formats import dicom

SHAPE = (1, 16, 16)
SCAN = np.random.default_rng(0).integers(0, 200, (16, 16), dtype=np.uint16)


def region(left, top, right, bottom, spatial=1, kind=1):
    one = Dataset()
    one.RegionSpatialFormat, one.RegionDataType = spatial, kind
    one.RegionLocationMinX0, one.RegionLocationMinY0 = left, top
    one.RegionLocationMaxX1, one.RegionLocationMaxY1 = right, bottom
    return one


def screen(folder, modality="US", **tags):
    """Writes two frames with a scan in a white frame, and returns their pixels and notes."""
    values = np.full((2, 24, 24), 255, np.uint16)
    values[:, 6:22, 4:20] = SCAN
    dicom(folder / "a.dcm", values, modality, WindowCenter=128, WindowWidth=256, **tags)
    found = fitted(images_below(Rules(), folder), SHAPE)
    return found.pixels, found.notes[0]


SHUTTER = {
    "ShutterShape": ["RECTANGULAR", "CIRCULAR"],
    "ShutterLeftVerticalEdge": 5,
    "ShutterRightVerticalEdge": 20,
    "ShutterUpperHorizontalEdge": 7,
    "ShutterLowerHorizontalEdge": 22,
}


@pytest.mark.parametrize(
    "tags",
    [
        {"SequenceOfUltrasoundRegions": [region(4, 6, 19, 21)]},
        {"SequenceOfUltrasoundRegions": [region(4, 6, 11, 21), region(12, 6, 19, 21, kind=2)]},
        {"SequenceOfUltrasoundRegions": [region(0, 0, 23, 5, 3, 3), region(4, 6, 19, 21)]},
        {"modality": "XA", **SHUTTER},
    ],
)
def test_a_declared_region_is_all_that_is_kept(tmp_path, tags):
    pixels, notes = screen(tmp_path, **tags)
    assert (pixels == SCAN).all()
    assert "text" in notes


@pytest.mark.parametrize(
    "tags",
    [
        {},
        {"modality": "ES"},
        {"modality": "OT", "SOPClassUID": uid.UltrasoundMultiFrameImageStorage},
        {"SequenceOfUltrasoundRegions": [region(8, 12, 39, 43)]},
        {"SequenceOfUltrasoundRegions": [region(9, 9, 3, 3), Dataset()]},
    ],
)
def test_without_a_usable_region_the_scan_is_whole_and_may_show_text(tmp_path, tags):
    pixels, notes = screen(tmp_path, **tags)
    assert (pixels[0, 0, 0, 0], "text" in notes) == (255, True)


def test_a_region_that_runs_over_one_edge_still_drops_the_banner(tmp_path):
    pixels, _ = screen(tmp_path, SequenceOfUltrasoundRegions=[region(4, 8, 19, 60)])
    assert (pixels[..., :14, :] == SCAN[2:]).all()


@pytest.mark.parametrize("tags", [{"modality": "MR", **SHUTTER}, {"BurnedInAnnotation": "NO"}])
def test_other_scans_are_left_alone(tmp_path, tags):
    pixels, notes = screen(tmp_path, **tags)
    assert (pixels[0, 0, 0, 0], "text" in notes) == (255, False)
