"""Names a generator by its weights alone, so that two sites can compare their results."""

import hashlib
from typing import Final

from torch import Tensor

from p2pgan.compression.formats import words

_DIGITS: Final = 16


def digest_of(generator_P: Tensor) -> str:
    """Returns the SHA-256 of a generator's flat weights, which identifies it in reports."""
    return hashlib.sha256(words(generator_P)).hexdigest()


def fingerprint_of(generator_P: Tensor) -> str:
    """Returns the start of the digest, which is short enough to compare by eye."""
    return digest_of(generator_P)[:_DIGITS]
