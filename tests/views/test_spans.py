"""Spans of time behave like sets of moments."""

import random

from p2pgan.views.diagnosis.timings import common, without


def moments(spans):
    return {moment for span in spans for moment in range(*span)}


def test_spans_intersect_and_subtract_like_sets():
    rng = random.Random(0)

    def drawn():
        starts = rng.sample(range(30), rng.randrange(8))
        return [(start, start + rng.randrange(-1, 8)) for start in starts]

    for _ in range(300):
        some, others = drawn(), drawn()
        assert moments(common(some, others)) == moments(some) & moments(others)
        assert moments(without(some, others)) == moments(some) - moments(others)
