"""Blurs a site's number of images before other nodes learn it."""

import math


def rounded_up(images: int) -> int:
    """Rounds a number of images up to a quarter octave, so that no site seems too small."""
    return int(2 ** (math.ceil(4 * math.log2(max(1, images))) / 4))
