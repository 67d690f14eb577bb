"""What the user is told about a plan, and about images that do not suit it."""

from collections import Counter
from dataclasses import replace

import pytest

from p2pgan.config.image_form import Levels, ReadingPlan, Window
from p2pgan.images.reading.plan import Reading, misfits, pixel_lines
from p2pgan.images.reading.rules import Rules
from p2pgan.images.reading.survey import ImageFacts

GRAY, COLOR = (1, 32, 32), (3, 32, 32)
NONE, NARROW, WIDE = (
    ReadingPlan({}),
    *(ReadingPlan({"integers": Window(0, top)}) for top in (1023, 4095)),
)
DEEP = {"levels": [[Levels("integers", 5, 900)]] * 3}


def reading(given=None, derived=NONE, **facts):
    found = ImageFacts(Counter({(20, 30): 100}), ratios=Counter({1.5: 100}), **facts)
    return Reading(found, Rules(), given or derived, given, derived)


@pytest.mark.parametrize(
    ("read", "shape", "rules", "words"),
    [
        (reading(), GRAY, {}, None),
        (reading(colored=2, marked=1), GRAY, {}, "3 of 100 files lose their color"),
        (reading(colored=2), GRAY, {"color": "gray"}, None),
        (reading(colored=5), COLOR, {}, "only 5 of 100 files have color"),
        (reading(colored=6), COLOR, {}, None),
        (reading(NONE), COLOR, {}, "gray, but the run makes color"),
        (reading(), (1, 60, 60), {}, "enlarged from 30 x 20 to 60 x 60"),
        (reading(), GRAY, {"window": "lung"}, "`site.window` has no effect"),
        (reading(), GRAY, {"axis": "axial"}, "`site.axis` has no effect"),
        (reading(), GRAY, {"channels": (1,)}, "`site.channels` has no effect"),
        (reading(with_channels=1), GRAY, {"channels": (1,)}, None),
        (reading(**DEEP), GRAY, {"is_private": True}, "each image on its own"),
        (reading(**DEEP), GRAY, {"window": "900..999"}, "from 5 to 900, lie outside"),
        (reading(**DEEP), GRAY, {"window": "800..999"}, None),
        (reading(**DEEP), GRAY, {"window": "brain"}, "site.window=1024..1104"),
    ],
)
def test_a_setting_that_does_not_suit_the_images_gets_one_warning(read, shape, rules, words):
    read = replace(read, rules=Rules(**rules))
    assert [words in line for line in misfits(read, shape)] == [True] * bool(words)


@pytest.mark.parametrize(
    ("read", "words"),
    [
        (reading(WIDE, NARROW, **DEEP), "window 0..1023, but the run's plan has 0..4095"),
        (reading(NONE, NARROW, **DEEP), "no window for whole numbers"),
        (reading(WIDE), "have 8 bits"),
        (reading(WIDE, levels=[[Levels("volume", 0, 9)]]), "plan is for whole numbers"),
        (
            reading(
                ReadingPlan({}, "axial"), ReadingPlan({}, "coronal"), planes=Counter(coronal=1)
            ),
            "are coronal, but are cut axial",
        ),
    ],
)
def test_images_that_would_get_another_plan_on_their_own_say_so(read, words):
    (line,) = misfits(read, GRAY)
    assert words in line


@pytest.mark.parametrize(
    ("read", "rules", "words"),
    [
        (reading(), {}, "median sides are 30 x 20"),
        (reading(), {"color": "gray"}, "gray, as set"),
        (reading(WIDE, NARROW, **DEEP), {}, "4,095 is white, as the run's plan says"),
        (reading(None, NARROW, **DEEP), {}, "1,023 is white, the narrowest"),
        (reading(**DEEP), {"window": "3..70"}, "3 is black and 70 is white, as set"),
        (reading(planes=Counter(axial=1)), {"axis": "coronal"}, "coronal, as set"),
        (reading(planes=Counter(axial=1)), {"axis": "each"}, "each volume in the plane"),
        (
            reading(None, ReadingPlan({}, "axial"), planes=Counter(axial=4, any=2, coronal=1)),
            {},
            "axial, as 6 of 7 volumes",
        ),
    ],
)
def test_each_line_of_the_plan_gives_its_reason(read, rules, words):
    read = replace(read, rules=Rules(**rules))
    assert words in "\n".join(pixel_lines(read, GRAY))
