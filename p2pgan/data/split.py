"""Says which images a site held out, in a form that outlasts changes to the images and the reader.

An image is known by a short digest of its source, never by its name or its patient. Only test
images are listed, since a list of the others would tell whether an image was trained on.
"""

import hashlib
from collections.abc import Sequence
from typing import NamedTuple, Self

import numpy as np
import numpy.typing as npt

Flags = npt.NDArray[np.bool_]


class Split(NamedTuple):
    """The test images of one site."""

    tests: frozenset[str]
    """The digest of each test image."""
    training: str
    """One digest of all other images together; empty if it is not known."""

    @classmethod
    def of(cls, keys: Sequence[bytes], is_test: Flags) -> Self:
        """Returns the split of the images with these source digests."""
        tests = (key for key, each in zip(keys, is_test, strict=True) if each)
        training = sorted(key for key, each in zip(keys, is_test, strict=True) if not each)
        return cls(frozenset(map(_digest, tests)), _digest(b"".join(training)))

    def flags(self, keys: Sequence[bytes]) -> Flags:
        """Returns which of the images with these source digests it holds out."""
        return np.array([_digest(key) in self.tests for key in keys], bool)


def _digest(content: bytes) -> str:
    return hashlib.blake2b(content, digest_size=8).hexdigest()


def restored(stored: Sequence[Split], keys: Sequence[bytes], is_test: Flags) -> Flags:
    """Returns the test images by the stored split that fits these images best.

    `is_test` is how they would be split now. It stands if no stored split knows two of them, as
    with the images of another site.
    """
    now = Split.of(keys, is_test)
    if now in stored:
        return is_test

    def fit(flags: Flags) -> tuple[bool, int]:
        return Split.of(keys, flags) in stored, int(flags.sum())

    best = max((split.flags(keys) for split in stored), key=fit, default=is_test)
    return best if 2 <= best.sum() < len(keys) else is_test
