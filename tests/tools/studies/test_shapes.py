"""The study of shapes finds the rules in its drawn masks, and notices when they are broken."""

import numpy as np
import pytest

from tools.studies import shapes


@pytest.mark.parametrize(
    ("kind", "right", "broken", "wrong"),
    [
        ("cells", 1, lambda masks: masks * (masks == 2), 0),
        ("padded", 0, lambda masks: np.roll(masks, 32, 1), 0.75),
        ("rods", 3, np.ones_like, 1),
    ],
)
def test_each_measure_tells_drawn_masks_from_broken_ones(kind, right, broken, wrong):
    masks = shapes.drawn(kind, 20, np.random.default_rng(0)).masks
    assert shapes.measured(kind, masks) == pytest.approx((right, shapes.OBJECTS), rel=0.05)
    assert shapes.measured(kind, broken(masks))[0] == pytest.approx(wrong, abs=0.1)
