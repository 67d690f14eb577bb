"""Draws the batches of a shard: in passes over it, or by Poisson sampling for DP-SGD."""

import numpy as np

from p2pgan.errors import DataError
from p2pgan.pixels import Indices
from p2pgan.seeds import NoiseSource, go_to, position


class BatchSampler:
    """Draws batches endlessly from a node's share of the images (its shard), reshuffled each pass.

    The order depends only on `rng`, not on how many batches are taken at a time. A real node that
    takes one batch therefore sees the same images as a simulator that takes a thousand. A batch may
    straddle two passes, so no image is left out of a pass.

    Args:
        indices: the positions of the node's images among the data set's training images.
        batch_size: images per batch.
        rng: the random generator that shuffles; nothing else may draw from it.
        repeats: whether a batch may be larger than the shard, and so repeat images.
    Raises:
        DataError: if the shard is empty, or smaller than a batch without `repeats`.
    """

    def __init__(
        self,
        indices: Indices,
        batch_size: int,
        rng: np.random.Generator,
        *,
        repeats: bool = False,
    ) -> None:
        if batch_size < 1 or len(indices) < (1 if repeats else batch_size):
            raise DataError(
                expected=f"a batch size from 1 to {len(indices)}, the node's number of images",
                got=f"`{batch_size}`",
                at="batch_size",
                hint="use a smaller batch size or fewer nodes",
            )
        self._indices = np.asarray(indices, dtype=np.int64)
        self._batch_size = batch_size
        self._rng = rng
        self._left = self._indices[:0]
        self._pass_at = ""
        """The generator's state before the latest shuffle."""

    def take(self, count: int) -> Indices:
        """Returns the image indices of the next `count` batches, as int64 `[count, batch_size]`."""
        needed = count * self._batch_size
        passes_missing = -(-max(needed - len(self._left), 0) // len(self._indices))
        passes = [self._next_pass() for _ in range(passes_missing)]
        stream = np.concatenate([self._left, *passes])
        self._left = stream[needed:]
        return stream[:needed].reshape(count, self._batch_size)

    @property
    def position(self) -> str:
        """The sampler's state as text, for `go_to`."""
        left = len(self._left)
        return f"{left} {self._pass_at if left else position(self._rng)}"

    def go_to(self, position: str) -> None:
        """Restores a state that was saved from the `position` of a sampler with the same indices.

        Raises:
            ValueError: if the text is not a valid `position`.
        """
        left, _, where = position.partition(" ")
        go_to(self._rng, where)
        whole = self._next_pass() if int(left) else self._indices[:0]
        self._left = whole[len(whole) - int(left) :]

    def _next_pass(self) -> Indices:
        self._pass_at = position(self._rng)
        return self._rng.permutation(self._indices)


class PoissonSampler:
    """Draws batches by Poisson sampling: each image joins each batch independently of the others.

    `batch_size` is the mean size; a batch may be empty. The differential privacy guarantee assumes
    this sampling, and an `rng` that is secret and used for nothing else.
    """

    def __init__(
        self, indices: Indices, batch_size: int, rng: NoiseSource, patients: Indices | None = None
    ) -> None:
        """If `patients` gives the patient of each image, the sampler draws patients instead of
        images, and then picks one image of each drawn patient."""
        patients = np.arange(len(indices)) if patients is None else patients
        self._indices = np.asarray(indices, dtype=np.int64)[np.argsort(patients, kind="stable")]
        self._counts = np.unique(patients, return_counts=True)[1]
        self._firsts = self._counts.cumsum() - self._counts
        self._rate, self._rng = batch_size / len(self._counts), rng

    def next(self) -> Indices:
        """Returns the image indices of the next batch, as int64. They are not shuffled."""
        draws = self._rng.random(len(self._counts)) / self._rate
        drawn = np.flatnonzero(draws < 1)  # a draw below 1 is still uniform, and picks the image
        places = self._firsts[drawn] + (draws[drawn] * self._counts[drawn]).astype(np.int64)
        batch: Indices = self._indices[places]
        return batch

    @property
    def position(self) -> str:
        """Always an empty string: unlike `BatchSampler`, this sampler never saves its state."""
        return ""

    def go_to(self, position: str) -> None:
        """Does nothing, since this sampler's state is never restored.

        Privacy requires fresh random batches after a restart, not a repeat of the earlier ones.
        """
