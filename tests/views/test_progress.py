"""Whether a run learns, and how long it will take."""

import math

import pytest

from p2pgan.record.scores import mean_fid
from p2pgan.record.verdict import in_steps, trend
from p2pgan.text.wording import left_text, time_left_s


@pytest.mark.parametrize(
    ("fids", "expected"),
    [
        ([], "unknown"),
        ([300], "unknown"),
        ([300, 200], "learning"),
        ([300, 200, 150, 100, 110], "learning"),
        ([300, 100, 50, 52, 51, 50], "plateau"),
        ([300, 310, 295], "flat"),
        ([300, 100, 250], "worse"),
        ([300, 400], "worse"),
        ([300, math.nan], "diverged"),
    ],
)
def test_trends(fids, expected):
    assert trend(fids) == expected


def test_a_run_that_was_good_at_its_first_score_has_learned():
    assert (trend([20, 19], 9), trend([200, 190], 9)) == ("plateau", "flat")


def test_time_left_goes_by_the_pace_so_far():
    assert [time_left_s(done, 100, 10) for done in (0, 20, 120)] == [None, 40, 0]
    assert [left_text(left_s) for left_s in (0.2, 700, 7500)] == ["1 s", "12 min", "2 h 5 min"]


def test_a_diverged_node_is_not_left_out_of_the_mean():
    assert (mean_fid([]), mean_fid([1, 3])) == (None, 2)
    assert math.isnan(mean_fid([1, None]))


def test_a_plateau_far_from_real_images_is_told_apart():
    assert trend([687, 599, 545, 562, 580, 590, 595], 9.4) == "far"
    assert trend([83, 36, 20, 19, 20, 19, 19], 9.4) == "plateau"


def test_a_long_curve_is_averaged_in_steps():
    curve = [(1, 9.0), (11, 6.0), (12, 4.0), (50, 3.0), (100, 2.0)]
    assert (in_steps(curve), in_steps(curve[:1])) == ([9, 5, 3, 2], [9])
