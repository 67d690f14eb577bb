"""Sends a network's change from a remembered copy: top-k values or low-rank factors, coded.

A *change* holds the differences of the trained values, followed by the buffers' new values. Its
encoding is:

    float32 (M + T + F)   a step for each piece, an error for each tensor, the buffers
    uint32                G, the length of the gaps
    deflate (G + K)       the gaps between the K integers that are not 0, then those integers

A piece is a tensor, or one of its two factors. A gap of 255 or more takes further bytes of 255.
The errors are 0 in an update for a coordinator, which does not read them.

Shape letters: P values of a network, T its trained tensors, F buffers, M pieces.
"""

import math
import zlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from hashlib import blake2b
from itertools import pairwise
from typing import ClassVar, Final, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.compression.formats import FLOAT32, WORD_BYTES, Codec

ESCAPE: Final = 255

_SAMPLE_STRIDE: Final = 61
"""The distance between sampled values. It is prime, so that a sample covers all columns."""


class Change(NamedTuple):
    """A decoded update to a network's flat weights, with an error estimate for each value."""

    values_P: Tensor
    error_P: Tensor
    """The typical error of each decoded value, caused by what the encoder left out."""


class _Quantized(NamedTuple):
    """The pieces of a change as integers, which stand for multiples of their piece's step."""

    steps_M: np.ndarray
    places_K: np.ndarray
    """The ascending indices of the integers that are not 0, among the values of all pieces."""
    integers_K: np.ndarray


def change_of(vector_P: Tensor, base_P: Tensor, trained: int) -> Tensor:
    """Returns the update that turns the flat weights `base_P` into `vector_P`.

    The first `trained` values are differences. The rest, which are buffers such as batch-norm
    statistics, are the new values themselves.
    """
    change_P = vector_P - base_P
    if trained < change_P.numel():
        change_P[trained:] = vector_P[trained:]
    return change_P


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

    @cached_property
    def trained(self) -> int:
        return sum(rows * columns for rows, columns in self.matrices)

    @property
    def most_bytes(self) -> int:
        """The largest number of bytes that an encoded weight update can take."""
        return WORD_BYTES * (self._floats + 32) + 3 * sum(self._sizes)

    def encode(self, change_P: Tensor) -> bytes:
        """Compresses a weight update. If it has a NaN or infinity, the weights decode as NaN."""
        return self._encoded(change_P, with_errors=True)

    def decode(self, data: bytes) -> Change:
        """Decodes a compressed weight update. Raises `ValueError` if the data is malformed."""
        values_P = self._values(data)
        error_P = np.zeros_like(values_P)
        errors_T = np.frombuffer(data, "<f4", len(self.matrices), WORD_BYTES * len(self._sizes))
        both = zip(self._tensors(values_P), self._tensors(error_P), errors_T, strict=True)
        for matrix, errors, error in both:
            errors[:] = np.where((matrix == 0) | self._is_factored(*matrix.shape), abs(error), 0)
        return Change(torch.from_numpy(values_P), torch.from_numpy(error_P))

    def _encoded(self, change_P: Tensor, *, with_errors: bool) -> bytes:
        """Compresses a weight update. Without `with_errors`, all errors are sent as 0."""
        values_P = change_P.numpy(force=True)
        sizes_P = np.abs(values_P)
        largest = sizes_P.max(initial=0)
        errors_T = np.zeros(len(self.matrices))
        if largest == 0 or not math.isfinite(largest):
            steps_M = np.full(len(self._sizes), math.nan if largest else 0)
            coded = _NO_INTEGERS
        else:
            quantized = self._quantized(values_P, sizes_P)
            steps_M, coded = quantized.steps_M, _entropy_coded(*quantized[1:])
            if with_errors:
                errors_T[:] = self._errors(values_P, self._dequantized(quantized))
        floats = np.concatenate([steps_M, errors_T, values_P[self.trained :]])
        return floats.astype("<f4").tobytes() + coded

    def _values(self, data: bytes) -> np.ndarray:
        """Decodes a weight update without its errors."""
        floats = np.frombuffer(data, "<f4", self._floats)
        steps_M, coded = floats[: len(self._sizes)], data[floats.nbytes :]
        if coded == _NO_INTEGERS and not steps_M.any():
            values_P = np.zeros(self.trained + self.buffers, np.float32)
        else:
            places_K, integers_K = _entropy_decoded(coded, self._starts[-1])
            values_P = self._dequantized(_Quantized(steps_M, places_K, integers_K))
        values_P[self.trained :] = floats[self._floats - self.buffers :]
        return values_P

    @cached_property
    def _starts(self) -> np.ndarray:
        """Where each piece starts among the values of all pieces, and where the last one ends."""
        return np.cumsum([0, *self._sizes])

    @cached_property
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

    def _kept(self, matrix: np.ndarray, sizes: np.ndarray) -> list[tuple[np.ndarray, np.ndarray]]:
        """Returns the ascending indices and the values to send of each piece of a tensor."""
        if self._is_factored(*matrix.shape):
            return [(np.arange(one.size), one.ravel()) for one in _factors(matrix, self.rank)]
        places = _largest(sizes.ravel(), self.share)
        return [(places, matrix.ravel()[places])]

    def _quantized(self, values_P: np.ndarray, sizes_P: np.ndarray) -> _Quantized:
        """Selects and rounds the values to send. `sizes_P` holds their magnitudes."""
        pieces = []
        for matrix, sizes in zip(self._tensors(values_P), self._tensors(sizes_P), strict=True):
            pieces += self._kept(matrix, sizes)
        steps_M = np.zeros(len(pieces), np.float32)
        places = [np.zeros(0, np.int64)]
        multiples: list[np.ndarray] = [np.zeros(0, np.float32)]
        for number, (indices, values) in enumerate(pieces):
            step = np.float32(np.abs(values).max() / (2 ** (self.bits - 1) - 1))
            if step >= FLOAT32.tiny:
                steps_M[number] = step
                places.append(indices + self._starts[number])
                multiples.append(values / step)
        integers = np.rint(np.concatenate(multiples)).astype(np.int8)
        is_sent = integers != 0
        return _Quantized(steps_M, np.concatenate(places)[is_sent], integers[is_sent])

    def _dequantized(self, quantized: _Quantized) -> np.ndarray:
        """Returns the change that the integers stand for, with 0 for the buffers.

        Factors are multiplied before scaling. That is exact, so all computers get the same result.
        """
        steps_M, places_K, integers_K = quantized
        cuts = pairwise(places_K.searchsorted(self._starts).tolist())
        pieces = (
            (step, places_K[begin:end] - start, integers_K[begin:end])
            for step, start, (begin, end) in zip(steps_M, self._starts, cuts, strict=False)
        )
        values_P = np.zeros(self.trained + self.buffers, np.float32)
        with np.errstate(all="ignore"):
            for matrix in self._tensors(values_P):
                step, places, integers = next(pieces)
                if self._is_factored(*matrix.shape):
                    left, right = (np.zeros((side, self.rank), np.float32) for side in matrix.shape)
                    left.put(places, integers)
                    other_step, places, integers = next(pieces)
                    right.put(places, integers)
                    matrix[:] = left @ right.T * (step * other_step)
                elif math.isfinite(step):
                    matrix.put(places, integers * step)
                else:
                    matrix[:] = math.nan
        return values_P

    def _errors(self, values_P: np.ndarray, sent_P: np.ndarray) -> list[float]:
        """Returns for each tensor the root mean square of what compression has left out."""
        errors = []
        for matrix, sent in zip(self._tensors(values_P), self._tensors(sent_P), strict=True):
            left = matrix - sent if self._is_factored(*matrix.shape) else matrix[sent == 0]
            errors.append(math.sqrt(np.square(left, dtype=np.float64).sum() / max(1, left.size)))
        return errors


def _largest(sizes: np.ndarray, share: float) -> np.ndarray:
    """Returns the ascending indices of the largest fraction `share` of `sizes`.

    Among equal sizes, those with lower indices are kept.
    """
    count = max(1, math.ceil(round(share * len(sizes), 6)))
    if count == 1:
        return np.array([sizes.argmax()])
    places = _candidates(sizes, count)
    sizes = sizes[places]
    least = np.sort(sizes)[-count]  # faster than a partition where most values are 0
    is_kept = sizes >= least
    if excess := np.count_nonzero(is_kept) - count:
        is_kept[(sizes == least).nonzero()[0][-excess:]] = False
    kept: np.ndarray = places[is_kept]
    return kept


def _candidates(sizes: np.ndarray, count: int) -> np.ndarray:
    """Returns ascending indices that include those of the `count` largest `sizes` and their ties.

    A sample gives a bound that about twice as many values reach, so that only those need sorting.
    The sample affects the time, but never which values are the largest.
    """
    if len(sizes) < _SAMPLE_STRIDE**2:
        return np.arange(len(sizes))
    sample = np.sort(sizes[::_SAMPLE_STRIDE])
    rank = min(len(sample), 2 * count // _SAMPLE_STRIDE + 4)
    places = (sizes >= sample[-rank]).nonzero()[0]
    return places if len(places) >= count else np.arange(len(sizes))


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


def _entropy_coded(places_K: np.ndarray, integers_K: np.ndarray) -> bytes:
    """Compresses the nonzero int8 values of an array, and the gaps between their indices.

    Gaps and values are deflated as separate blocks, so that each gets its own Huffman table.
    """
    gaps_K = places_K.copy()
    gaps_K[1:] -= places_K[:-1] + 1
    ends_K = (gaps_K // ESCAPE + 1).cumsum()
    gaps = np.full(ends_K[-1] if len(ends_K) else 0, ESCAPE, np.uint8)
    gaps[ends_K - 1] = gaps_K % ESCAPE
    coder = zlib.compressobj(wbits=-zlib.MAX_WBITS, strategy=zlib.Z_RLE)
    coded = coder.compress(gaps.tobytes()) + coder.flush(zlib.Z_BLOCK)
    coded += coder.compress(integers_K.tobytes()) + coder.flush()
    return len(gaps).to_bytes(WORD_BYTES, "little") + coded + bytes(-len(coded) % WORD_BYTES)


_NO_INTEGERS: Final = _entropy_coded(np.zeros(0, np.int64), np.zeros(0, np.int8))
"""The code of an unchanged network, such as the dummy discriminator beside a classifier."""


def _entropy_decoded(data: bytes, size: int) -> tuple[np.ndarray, np.ndarray]:
    """Returns the indices and values that `_entropy_coded` took from an array of length `size`.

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
    return places_K, values_K


def joined(parts: Sequence[bytes]) -> bytes:
    """Concatenates byte strings, each prefixed with its length."""
    return b"".join(
        one for part in parts for one in (len(part).to_bytes(WORD_BYTES, "little"), part)
    )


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


# Gossip by differences: both ends of a link remember a copy of the sender's networks.
#
# A message carries the change from the last copy that the receiver confirmed, and names that copy.
# So a lost message does not corrupt later ones, and whatever one message omits is part of the next
# difference, as in CHOCO-SGD (Koloskova et al. 2019). A neighbor without a copy gets whole
# networks.
#
# Shape letter: P values of a network.

ID_BYTES: Final = 8

FIRST: Final = "00" * ID_BYTES
ONLY: Final = "ff" * ID_BYTES
"""Special base ids that mark whole networks. The sender keeps a copy for `FIRST`, not for
`ONLY`."""

UNCONFIRMED_MAX: Final = 3
"""The most unconfirmed copies kept per neighbor, for messages that are still in transit."""


class Decoded(NamedTuple):
    """A neighbor's decoded message: the reconstructed flat weights of each network in it.

    `errors` estimates how far each weight may be off due to compression. `id` is the message's
    hash, and `base` is the id of the earlier message that it was encoded as a difference from.
    """

    id: str
    base: str
    vectors: Sequence[Tensor]
    errors: Sequence[Tensor]

    def nearest(self, own: Sequence[Tensor]) -> list[Tensor]:
        """Returns the weights to average with: the receiver's `own`, clamped to decoded ± error.

        The decoded weights are not used directly, because those that compression left out are
        outdated and would undo the receiver's progress.
        """
        parts = zip(own, self.vectors, self.errors, strict=True)
        return [own_P.cpu().clamp(copy - error, copy + error) for own_P, copy, error in parts]


class Copies:
    """Lets a node exchange weight differences, by remembering what was last sent and received.

    Both ends of a link keep the same copy of the sender's networks, and a message holds only the
    change from that copy. Copies are kept for at most `most` neighbors in each direction.
    """

    STATE: ClassVar = {"sent": "_sent", "confirmed": "_confirmed", "received": "_received"}

    def __init__(self, codecs: Sequence[tuple[Codec, SparseCodec]], most: int) -> None:
        """Takes two codecs per network, one for full weights and one for differences.

        `most` is the maximum number of neighbors for which weights are remembered.
        """
        self._codecs, self._most = codecs, most
        self._sent: dict[str, dict[str, Sequence[Tensor]]] = {}
        """The copies of sent networks, by neighbor and message id."""
        self._confirmed: dict[str, str] = {}
        self._received: dict[str, dict[str, Sequence[Tensor]]] = {}

    @property
    def most_bytes(self) -> int:
        """The largest number of bytes that a message from `encode` can take."""
        sizes = (max(whole.bytes, sparse.most_bytes) for whole, sparse in self._codecs)
        return ID_BYTES + sum(WORD_BYTES + size for size in sizes)

    def encode(self, peer: str, own: Sequence[Tensor]) -> bytes:
        """Encodes this node's networks (`own`) as a message for the neighbor `peer`.

        The message holds only the difference from the last weights that the neighbor acknowledged,
        or the full weights if it has acknowledged none.
        """
        has_room = peer in self._sent or len(self._sent) < self._most
        base = self._confirmed.get(peer, FIRST if has_room else ONLY)
        parts = []
        for index, ((whole, sparse), own_P) in enumerate(zip(self._codecs, own, strict=True)):
            if base in (FIRST, ONLY):
                parts.append(whole.to_bytes(own_P))
            else:
                copy_P = self._sent[peer][base][index].to(own_P)
                parts.append(sparse.encode(change_of(own_P, copy_P, sparse.trained)))
        data = bytes.fromhex(base) + joined(parts)
        if has_room:
            copies = self._sent.setdefault(peer, {})
            _add(copies, self._read(copies, data))
        return data

    def answered(self, peer: str, id: str, *, is_kept: bool) -> None:
        """Handles a neighbor's acknowledgment of the message `id`.

        If the neighbor stored the decoded weights (`is_kept`), later messages are differences from
        them. Otherwise the next message holds the full weights.
        """
        copies = self._sent.get(peer, {})
        if id in copies and is_kept:
            self._confirmed[peer] = id
            for older in list(copies)[: list(copies).index(id)]:
                del copies[older]
        elif id in copies:
            self.begin_anew(peer)

    def begin_anew(self, peer: str) -> None:
        """Forgets what was sent to a neighbor, so that its next message has the full weights."""
        self._sent.pop(peer, None)
        self._confirmed.pop(peer, None)

    def forget(self, peer: str) -> None:
        """Forgets the weights sent to and received from a neighbor that has left."""
        self.begin_anew(peer)
        self._received.pop(peer, None)

    def decode(self, peer: str, data: bytes) -> Decoded:
        """Decodes a neighbor's message without changing any state.

        Raises:
            KeyError: if the message is a difference from weights that this node has not stored.
            ValueError: for malformed bytes.
        """
        return self._read(self._received.get(peer, {}), data)

    def keep(self, peer: str, message: Decoded) -> bool:
        """Stores a received message's weights, so that later differences can be applied to them.

        Returns `False`, and drops what was stored for this neighbor, if the sender keeps no copy
        itself, the limit on neighbors is reached, or the weights are not finite.
        """
        has_room = peer in self._received or len(self._received) < self._most
        is_finite = all(vector_P.isfinite().all() for vector_P in message.vectors)
        if message.base == ONLY or not has_room or not is_finite:
            self._received.pop(peer, None)
            return False
        _add(self._received.setdefault(peer, {}), message)
        return True

    def _read(self, copies: dict[str, Sequence[Tensor]], data: bytes) -> Decoded:
        base, parts = data[:ID_BYTES].hex(), parted(data[ID_BYTES:], len(self._codecs))
        vectors, errors = [], []
        for index, ((whole, sparse), part) in enumerate(zip(self._codecs, parts, strict=True)):
            if base in (FIRST, ONLY):
                vectors.append(whole.from_bytes(part))
                errors.append(torch.zeros(()))
            else:
                copy_P, change = copies[base][index].cpu(), sparse.decode(part)
                vectors.append(changed(copy_P, change.values_P, sparse.trained))
                errors.append(change.error_P.nan_to_num())
        return Decoded(blake2b(data, digest_size=ID_BYTES).hexdigest(), base, vectors, errors)


def _add(copies: dict[str, Sequence[Tensor]], message: Decoded) -> None:
    """Adds a message's decoded weights to `copies`, by message id, and prunes old entries.

    It keeps the entry that the message was a difference from, and the few newest after that.
    """
    ids = list(copies)
    since = ids[ids.index(message.base) + 1 :] if message.base in copies else ids
    for id in {*ids} - {message.base, *since[1 - UNCONFIRMED_MAX :]}:
        del copies[id]
    copies[message.id] = message.vectors
