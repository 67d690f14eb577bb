"""Compresses a network's change: top-k values or low-rank factors, quantized and entropy-coded.

A *change* holds the differences of the trained values, followed by the buffers' new values. Its
encoding is:

    float32 (M + T + F)   a step for each piece, an error for each tensor, the buffers
    uint32                G, the length of the gaps
    deflate (G + K)       the gaps between the K integers that are not 0, then those integers

A piece is a tensor, or one of its two factors. A gap of 255 or more takes further bytes of 255.

Shape letters: P values of a network, T its trained tensors, F buffers, M pieces, C their values.
"""

import math
import zlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.compression.formats import WORD_BYTES

ESCAPE: Final = 255


class Change(NamedTuple):
    """A decoded update to a network's flat weights, with an error estimate for each value."""

    values_P: Tensor
    error_P: Tensor
    """The typical error of each decoded value, caused by what the encoder left out."""


def change_of(vector_P: Tensor, base_P: Tensor, trained: int) -> Tensor:
    """Returns the update that turns the flat weights `base_P` into `vector_P`.

    The first `trained` values are differences. The rest, which are buffers such as batch-norm
    statistics, are the new values themselves.
    """
    return torch.cat([vector_P[:trained] - base_P[:trained], vector_P[trained:]])


def changed(base_P: Tensor, change_P: Tensor, trained: int) -> Tensor:
    """Returns the flat weights `base_P` after applying an update made by `change_of`."""
    return torch.cat([base_P[:trained] + change_P[:trained], change_P[trained:]])


@dataclass(frozen=True)
class SparseCodec:
    """Compresses updates to a network's weights by top-k sparsification or low-rank factors."""

    matrices: tuple[tuple[int, int], ...]
    """Rows and columns of the trained tensors."""
    buffers: int
    bits: int
    """The number of bits per value, including the sign."""
    share: float = 1.0
    """The fraction of each tensor's values that is sent, largest first (thesis, section 3.2)."""
    rank: int = 0
    """Above 0, a matrix is sent as its best approximation of this rank, where that is smaller."""

    @property
    def trained(self) -> int:
        return sum(rows * columns for rows, columns in self.matrices)

    @property
    def most_bytes(self) -> int:
        """The largest number of bytes that an encoded weight update can take."""
        return WORD_BYTES * (self._floats + 32) + 3 * sum(self._sizes)

    def encode(self, change_P: Tensor) -> bytes:
        """Compresses a weight update. If it has a NaN or infinity, the weights decode as NaN."""
        values_P = change_P.detach().cpu().numpy()
        is_finite = bool(np.isfinite(values_P).all())
        steps, errors, integers = [], [], [np.zeros(0, np.int8)]
        for matrix in self._tensors(values_P if is_finite else np.zeros_like(values_P)):
            pieces = [self._rounded(piece) for piece in self._pieces(matrix)]
            sent = _product(pieces, matrix.shape)
            left = (matrix - sent)[sent == 0] if len(pieces) == 1 else matrix - sent
            errors.append(math.sqrt(np.square(left, dtype=np.float64).sum() / max(1, left.size)))
            steps += [step if is_finite else math.nan for step, _ in pieces]
            integers += [piece.ravel() for _, piece in pieces]
        floats = np.concatenate([steps, errors, values_P[self.trained :]]).astype("<f4")
        return floats.tobytes() + _entropy_coded(np.concatenate(integers))

    def decode(self, data: bytes) -> Change:
        """Decodes a compressed weight update. Raises `ValueError` if the data is malformed."""
        floats, sizes = np.frombuffer(data, "<f4", self._floats), self._sizes
        integers_C = _entropy_decoded(data[floats.nbytes :], sum(sizes))
        pieces = zip(floats, np.split(integers_C, np.cumsum(sizes)[:-1]), strict=False)
        values_P, error_P = np.zeros((2, self.trained + self.buffers), np.float32)
        errors_T, values_P[self.trained :] = np.split(floats[len(sizes) :], [len(self.matrices)])
        both = zip(self._tensors(values_P), self._tensors(error_P), errors_T, strict=True)
        for matrix, errors, error in both:
            count = 2 if self._is_factored(*matrix.shape) else 1
            matrix[:] = _product([next(pieces) for _ in range(count)], matrix.shape)
            errors[:] = np.where((matrix == 0) | (count == 2), abs(error), 0)
        return Change(torch.from_numpy(values_P), torch.from_numpy(error_P))

    @property
    def _sizes(self) -> list[int]:
        """The length of each array to quantize: a weight tensor, or a low-rank factor of one."""
        return [
            size
            for m, n in self.matrices
            for size in ((m * self.rank, n * self.rank) if self._is_factored(m, n) else (m * n,))
        ]

    @property
    def _floats(self) -> int:
        return len(self._sizes) + len(self.matrices) + self.buffers

    def _is_factored(self, rows: int, columns: int) -> bool:
        return 0 < self.rank * (rows + columns) < rows * columns

    def _tensors(self, values_P: np.ndarray) -> Iterator[np.ndarray]:
        begin = 0
        for rows, columns in self.matrices:
            yield values_P[begin : begin + rows * columns].reshape(rows, columns)
            begin += rows * columns

    def _pieces(self, matrix: np.ndarray) -> Sequence[np.ndarray]:
        if self._is_factored(*matrix.shape):
            return _factors(matrix, self.rank)
        return [_largest(matrix.ravel(), self.share)]

    def _rounded(self, piece: np.ndarray) -> tuple[np.float32, np.ndarray]:
        """Quantizes an array, and returns `(step, integers)` with `piece ≈ step * integers`."""
        step = np.float32(np.abs(piece).max() / (2 ** (self.bits - 1) - 1))
        if step < np.finfo(np.float32).tiny:
            return np.float32(0), np.zeros(piece.shape, np.int8)
        return step, np.rint(piece / step).astype(np.int8)


def _largest(values: np.ndarray, share: float) -> np.ndarray:
    """Keeps the fraction `share` of the values with the largest magnitude, and zeroes the rest.

    Among equal magnitudes, the values with lower indices are kept.
    """
    count, sizes = max(1, math.ceil(round(share * len(values), 6))), np.abs(values)
    least = np.sort(sizes)[-count]  # faster than a partition where most values are 0
    is_kept = sizes > least
    is_kept[np.flatnonzero(sizes == least)[: count - np.count_nonzero(is_kept)]] = True
    kept: np.ndarray = values * is_kept
    return kept


def _factors(matrix: np.ndarray, rank: int) -> Sequence[np.ndarray]:
    """Returns the low-rank factors `U √S` and `V √S` of a matrix's SVD, truncated to `rank`.

    For speed, they are computed from the smaller of the two Gram matrices.
    """
    if matrix.shape[0] > matrix.shape[1]:
        return _factors(matrix.T, rank)[::-1]
    wide = torch.from_numpy(matrix).double()
    squares, vectors = torch.linalg.eigh(wide @ wide.T)
    left, roots = vectors[:, -rank:], squares[-rank:].clamp(min=1e-60) ** 0.25
    return [(left * roots).numpy(), (wide.T @ left / roots).numpy()]


def _product(pieces: Sequence[tuple[np.float32, np.ndarray]], shape: Sequence[int]) -> np.ndarray:
    """Dequantizes a matrix from one `(step, integers)` pair, or from two low-rank factors.

    The integers are multiplied before scaling. That is exact, so all computers get the same result.
    """
    integers = [
        piece.reshape(side, -1).astype(np.float32)
        for (_, piece), side in zip(pieces, shape, strict=False)
    ]
    whole: np.ndarray = integers[0] if len(pieces) == 1 else integers[0] @ integers[1].T
    with np.errstate(all="ignore"):
        return whole * math.prod(step for step, _ in pieces)


def _entropy_coded(integers_C: np.ndarray) -> bytes:
    """Compresses a mostly zero int8 array as its nonzero values and the gaps between them.

    Gaps and values are deflated as separate blocks, so that each gets its own Huffman table.
    """
    places_K = np.flatnonzero(integers_C)
    gaps_K = np.diff(places_K, prepend=-1) - 1
    ends_K = np.cumsum(gaps_K // ESCAPE + 1)
    gaps = np.full(ends_K[-1] if len(ends_K) else 0, ESCAPE, np.uint8)
    gaps[ends_K - 1] = gaps_K % ESCAPE
    coder = zlib.compressobj(wbits=-zlib.MAX_WBITS, strategy=zlib.Z_RLE)
    coded = coder.compress(gaps.tobytes()) + coder.flush(zlib.Z_BLOCK)
    coded += coder.compress(integers_C[places_K].tobytes()) + coder.flush()
    return len(gaps).to_bytes(WORD_BYTES, "little") + coded + bytes(-len(coded) % WORD_BYTES)


def _entropy_decoded(data: bytes, size: int) -> np.ndarray:
    """Decodes the output of `_entropy_coded` into an array of `size` integers.

    The decompressed size is capped, so that a malicious message cannot exhaust memory.
    """
    coder, length = zlib.decompressobj(-zlib.MAX_WBITS), int.from_bytes(data[:WORD_BYTES], "little")
    try:
        stream = np.frombuffer(coder.decompress(data[WORD_BYTES:], 2 * size + 1), np.uint8)
    except zlib.error as error:
        raise ValueError(str(error)) from None
    gaps, values_K = stream[:length], stream[length:].view(np.int8)
    is_last = gaps != ESCAPE
    places_K = np.cumsum(gaps + is_last, dtype=np.int64)[is_last] - 1
    if not coder.eof or len(places_K) != len(values_K) or places_K.max(initial=-1) >= size:
        raise ValueError("the encoded positions and values do not fit the network")
    integers_C = np.zeros(size, np.int8)
    integers_C[places_K] = values_K
    return integers_C


def joined(parts: Sequence[bytes]) -> bytes:
    """Concatenates byte strings, each prefixed with its length."""
    return b"".join(len(part).to_bytes(WORD_BYTES, "little") + part for part in parts)


def parted(data: bytes, count: int) -> list[bytes]:
    """Splits the output of `joined`. Raises `ValueError` unless it has exactly `count` parts."""
    parts, end = [], 0
    for _ in range(count):
        begin = end + WORD_BYTES
        end = begin + int.from_bytes(data[end:begin], "little")
        parts.append(data[begin:end])
    if end != len(data):
        raise ValueError(f"the data does not consist of exactly {count} parts")
    return parts
