"""Number formats for the wire, and the codec that encodes a network's parts in them.

Every format takes many vectors at once, so a simulation rounds all nodes' networks with the same
code that a daemon uses. A decoded value is NaN only if the original was, or if the bytes are
forged.

Rounding is stochastic and unbiased, as in QSGD (Alistarh et al. 2017). Rounding to the nearest step
would lose every update that is smaller than half a step. The random bits are a hash of the value
itself, so there is no state or seed, and an unchanged value is always encoded the same way.

Shape letters: N vectors, V values of each, B bytes of each, K blocks of values.
"""

import builtins
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final, Literal, NamedTuple, Protocol

import numpy as np
import torch
from torch import Tensor
from torch.nn.functional import pad

from p2pgan.devices import beside_float64

WORD_BYTES: Final = 4
"""The word size. Every format pads its output to whole words, like the chunks of a vector."""

BLOCK_VALUES: Final = 128
"""The number of values that share a scale, which takes 4 of 132 bytes. Smaller blocks cost more
bytes, and in larger ones one outlier reduces the precision of more values."""

LEVELS: Final = 127
"""Steps of an 8-bit number on either side of 0."""

FLOAT32: Final = torch.finfo(torch.float32)
BFLOAT16_MAX: Final = torch.finfo(torch.bfloat16).max

SCALE_MAX: Final = FLOAT32.max / LEVELS * (1 - FLOAT32.eps)
"""The largest scale whose product with `LEVELS` stays finite after rounding."""

STEP_BITS: Final = 20
"""The step of the logarithmic format is 2^20, an eighth of an octave: the bits of a positive
float32, read as an integer, grow by 2^23 when it doubles."""

MAGNITUDE: Final = 0x7FFFFFFF
"""All bits of a float32 but the sign."""

DICE_BITS: Final = 16
"""Random bits of stochastic rounding."""

GOLDEN: Final = 0x9E3779B1 - 2**32
"""The multiplier for Fibonacci hashing: 2^32 times the golden section, as an int32. The upper bits
of its multiples are evenly spread, and depend on every bit of the other factor (Knuth, *The art of
computer programming* 3, section 6.4)."""


class Format(Protocol):
    """Encodes float32 values as bytes, and decodes them."""

    def bytes_of(self, values: int) -> int:
        """Returns the number of bytes that this many values take, a multiple of `WORD_BYTES`."""

    def encode(self, values_NV: Tensor) -> Tensor:
        """Encodes each row of float32 values as a row of bytes, on the same device."""

    def decode(self, coded_NB: Tensor, values: int) -> Tensor:
        """Decodes each row of bytes into a row of `values` float32 numbers."""


@dataclass(frozen=True)
class Exact:
    """Stores float32 values unchanged."""

    def bytes_of(self, values: int) -> int:
        return WORD_BYTES * values

    def encode(self, values_NV: Tensor) -> Tensor:
        return values_NV.contiguous().view(torch.uint8)

    def decode(self, coded_NB: Tensor, values: int) -> Tensor:
        del values
        return coded_NB.contiguous().view(torch.float32)


@dataclass(frozen=True)
class Absent:
    """Omits values that the receiver does not need. They decode as 0."""

    def bytes_of(self, values: int) -> int:
        del values
        return 0

    def encode(self, values_NV: Tensor) -> Tensor:
        return values_NV.new_empty((len(values_NV), 0), dtype=torch.uint8)

    def decode(self, coded_NB: Tensor, values: int) -> Tensor:
        return coded_NB.new_zeros((len(coded_NB), values), dtype=torch.float32)


@dataclass(frozen=True)
class Bfloat16:
    """Rounds to bfloat16 (float32's range, 8 significant bits), with an error below 0.8 %."""

    def bytes_of(self, values: int) -> int:
        return _whole_words(2 * values)

    def encode(self, values_NV: Tensor) -> Tensor:
        raised_NV = values_NV.contiguous().view(torch.int32)
        raised_NV = _dice(raised_NV, 16).add_(raised_NV).bitwise_and_(~0xFFFF).view(torch.float32)
        low, high = torch.aminmax(values_NV) if values_NV.numel() else (0.0, 0.0)
        if not (low >= -BFLOAT16_MAX and high <= BFLOAT16_MAX):
            # Clamp the largest finite values, which would overflow. Infinities are preserved.
            clamped_NV = values_NV.clamp(-BFLOAT16_MAX, BFLOAT16_MAX)
            raised_NV = raised_NV.where(values_NV.abs() <= BFLOAT16_MAX, clamped_NV)
            raised_NV = raised_NV.where(values_NV.isfinite(), values_NV)
        values_NV = raised_NV
        return _filled(values_NV.to(torch.bfloat16).view(torch.uint8))

    def decode(self, coded_NB: Tensor, values: int) -> Tensor:
        return coded_NB[:, : 2 * values].contiguous().view(torch.bfloat16).float()


@dataclass(frozen=True)
class Linear:
    """Quantizes to 8-bit integers, with one scale for each block of `BLOCK_VALUES` values.

    A block's largest magnitude maps to 127, so a value's error is below 0.8 % of that magnitude.
    """

    def bytes_of(self, values: int) -> int:
        return _bytes_in_blocks(values)

    def encode(self, values_NV: Tensor) -> Tensor:
        values_NKV = _in_blocks(values_NV)
        top_NK = torch.maximum(values_NKV.amax(-1), -values_NKV.amin(-1))
        # Subnormal scales have few significant bits and infinite inverses, so avoid them.
        scale_NK = (top_NK / LEVELS).clamp_(FLOAT32.tiny, SCALE_MAX)
        scale_NK = scale_NK.where(top_NK.isfinite(), torch.nan)
        codes_NKV = values_NKV / scale_NK[..., None]
        codes_NKV.add_(_dice(values_NKV.view(torch.int32), DICE_BITS), alpha=2.0**-DICE_BITS)
        steps_NKV = codes_NKV.floor_().clamp_(-LEVELS, LEVELS).to(torch.int8)
        return _joined(scale_NK, steps_NKV, values_NV.shape[1])

    def decode(self, coded_NB: Tensor, values: int) -> Tensor:
        heads_NK4, steps_NKV = _parted(coded_NB, values)
        numbers_NKV = steps_NKV.view(torch.int8) * heads_NK4.view(torch.float32)
        return numbers_NKV.flatten(1)[:, :values]


@dataclass(frozen=True)
class Logarithmic:
    """Quantizes non-negative values, such as Adam's second moments, to 8 bits on a log scale.

    Each block stores its largest value, and one byte per value that says how far below the largest
    it lies, in steps of about 2^(1/8). The relative error is below 13 %. Values more than 2^31
    times smaller than the largest decode too large, which is harmless.

    A nonzero value never decodes as 0, because Adam divides by the moment's square root and would
    take a huge step. The bits of a float32 serve as its logarithm (Mitchell 1962). Rounding is
    unbiased in the logarithm, so moments that are sent repeatedly settle about 5 % too high.
    """

    def bytes_of(self, values: int) -> int:
        return _bytes_in_blocks(values)

    def encode(self, values_NV: Tensor) -> Tensor:
        bits_NKV = _in_blocks(values_NV).view(torch.int32) & MAGNITUDE
        top_NK = bits_NKV.amax(-1)
        # Code 255 stands for the block's largest value.
        codes_NKV = bits_NKV - (top_NK - (255 << STEP_BITS))[..., None]
        codes_NKV += _dice(bits_NKV, STEP_BITS)
        codes_NKV.bitwise_right_shift_(STEP_BITS).clamp_(min=1).mul_(bits_NKV > 0)
        return _joined(top_NK, codes_NKV, values_NV.shape[1])

    def decode(self, coded_NB: Tensor, values: int) -> Tensor:
        heads_NK4, codes_NKV = _parted(coded_NB, values)
        top_NK1 = heads_NK4.view(torch.int32) & MAGNITUDE
        bits_NKV = (codes_NKV.int() << STEP_BITS) + (top_NK1 - (255 << STEP_BITS))
        bits_NKV.clamp_(min=1).mul_(codes_NKV > 0)
        return bits_NKV.view(torch.float32).flatten(1)[:, :values]


@dataclass(frozen=True)
class Factored:
    """Sends only a matrix's row and column means, from which the receiver builds a rank-1 matrix.

    Adafactor stores Adam's second moments in this way (Shazeer and Stern 2018, section 3). Values
    must not be negative, and `V = rows * columns`.
    """

    rows: int
    columns: int

    def bytes_of(self, values: int) -> int:
        assert values == self.rows * self.columns, "a part of a matrix"
        return WORD_BYTES * (self.rows + self.columns)

    def encode(self, values_NV: Tensor) -> Tensor:
        matrices = values_NV.unflatten(1, (self.rows, self.columns))  # type: ignore[no-untyped-call]
        means = [beside_float64(matrices).mean(dim, dtype=torch.float64).float() for dim in (2, 1)]
        return torch.cat(means, 1).to(values_NV.device).view(torch.uint8)

    def decode(self, coded_NB: Tensor, values: int) -> Tensor:
        del values
        means = beside_float64(coded_NB).contiguous().view(torch.float32)
        rows_NR, columns_NC = torch.split(means, [self.rows, self.columns], 1)
        mean_N1 = rows_NR.mean(1, keepdim=True, dtype=torch.float64).clamp_(min=FLOAT32.tiny)
        shares_NC = (columns_NC / mean_N1).float()
        products = rows_NR[:, :, None] * shares_NC[:, None]
        return products.clamp_(max=FLOAT32.max).flatten(1).to(coded_NB.device)


def _dice(bits: Tensor, count: int) -> Tensor:
    """Hashes int32 values to pseudorandom integers in `[0, 2^count)`.

    They are the random numbers for stochastic rounding. The hash uses all input bits, because the
    lowest bits are 0 in an average of already rounded weights, so all such averages would otherwise
    round in the same direction.
    """
    return (bits * GOLDEN).bitwise_right_shift_(32 - count).bitwise_and_((1 << count) - 1)


def _whole_words(size: int) -> int:
    return -(-size // WORD_BYTES) * WORD_BYTES


def _filled(coded_NB: Tensor) -> Tensor:
    """Pads each row of bytes with zeros to a multiple of 4 bytes."""
    missing = -coded_NB.shape[1] % WORD_BYTES
    return pad(coded_NB, (0, missing)) if missing else coded_NB


def _bytes_in_blocks(values: int) -> int:
    """Returns the size of 8-bit encoded values: a 4-byte scale per block plus a byte per value."""
    return WORD_BYTES * -(-values // BLOCK_VALUES) + _whole_words(values)


def _in_blocks(values_NV: Tensor) -> Tensor:
    """Reshapes values to `(N, K, BLOCK_VALUES)`, padding the last block with zeros."""
    missing = -values_NV.shape[1] % BLOCK_VALUES
    filled = pad(values_NV, (0, missing)) if missing else values_NV
    return filled.view(len(filled), -1, BLOCK_VALUES)


def _joined(heads_NK: Tensor, codes_NKV: Tensor, values: int) -> Tensor:
    """Lays out quantized blocks as bytes: each block's 4-byte scale, then one byte per value."""
    shape = (*heads_NK.shape, WORD_BYTES + BLOCK_VALUES)
    coded = torch.empty(shape, dtype=torch.uint8, device=heads_NK.device)
    coded[..., :WORD_BYTES] = heads_NK[..., None].contiguous().view(torch.uint8)
    coded[..., WORD_BYTES:] = codes_NKV
    return coded.flatten(1)[:, : _bytes_in_blocks(values)]


def _parted(coded_NB: Tensor, values: int) -> tuple[Tensor, Tensor]:
    """Undoes `_joined`: returns each block's 4-byte scale, and its one-byte quantized values."""
    blocks = -(-values // BLOCK_VALUES)
    size = blocks * (WORD_BYTES + BLOCK_VALUES)
    filled = pad(coded_NB, (0, size - coded_NB.shape[1]))
    coded = filled.view(len(filled), blocks, WORD_BYTES + BLOCK_VALUES)
    return coded[..., :WORD_BYTES].contiguous(), coded[..., WORD_BYTES:].contiguous()


def words(values: Tensor) -> bytes:
    """Returns a tensor as little-endian float32 bytes."""
    return values.detach().cpu().numpy().astype("<f4", copy=False).tobytes()


def numbers(data: bytes | memoryview, device: torch.device | str = "cpu") -> Tensor:
    """Returns a new tensor from little-endian float32 bytes."""
    return torch.from_numpy(np.frombuffer(data, dtype="<f4").copy()).to(device)


# Encodes a network as bytes, with a number format per part and feedback of rounding errors.
#
# Shape letters: N vectors, E values of a network as it is exchanged, B bytes of it, T trained
# values.

Name = Literal["float32", "bfloat16", "int8"]

ANY_SIGN: Final[dict[Name, Format]] = {
    "float32": Exact(),
    "bfloat16": Bfloat16(),
    "int8": Linear(),
}
"""The formats for weights and first moments, by codec name."""

POSITIVE: Final[dict[Name, Format]] = {**ANY_SIGN, "int8": Logarithmic()}
"""The formats for second moments, which are never negative, by codec name."""

VALUES_AT_ONCE: Final = 512 * BLOCK_VALUES
"""The number of values encoded at a time, to stay in the cache. It is a whole number of blocks, so
it does not affect the output."""


class Part(NamedTuple):
    """A run of consecutive values in a flattened network, all encoded in the same number format."""

    values: int
    format: Format

    @property
    def at_once(self) -> int:
        """The number of values to encode in one call.

        A `Factored` matrix must be encoded whole. Other formats take a fixed chunk size.
        """
        return self.values if isinstance(self.format, Factored) else VALUES_AT_ONCE


@dataclass(frozen=True)
class Codec:
    """Converts a flattened network (weights, and optionally optimizer state) to bytes and back."""

    parts: Sequence[Part]

    @classmethod
    def of(
        cls,
        name: Name,
        trained: int,
        size: int,
        has_first: bool | None = None,
        matrices: Sequence[tuple[int, int]] = (),
        *,
        has_movement: bool = False,
    ) -> Codec:
        """Builds the codec for one network.

        Args:
            name: the number format for weights and Adam's moments.
            trained: T, the number of trained values, which come first in the flattened network.
            size: P, the number of trained values and buffers. Running statistics are few and are
                sent exactly, because a variance rounded to 0 would cause a division by 0.
            has_first: whether the receiver needs Adam's first moments, or `None` if no moments are
                sent. Each moment has the layout of the network.
            matrices: rows and columns of all trained tensors, if second moments are factored.
            has_movement: whether the recent change of the weights is appended for gradient
                tracking. It is sent exactly, because rounding errors would accumulate in the
                corrections.
        """
        parts = [Part(trained, ANY_SIGN[name]), Part(size - trained, Exact())]
        if has_first is not None:
            parts.append(Part(size, ANY_SIGN[name] if has_first else Absent()))
            for rows, columns in matrices:
                is_matrix = min(rows, columns) > 1
                factored = Factored(rows, columns) if is_matrix else POSITIVE[name]
                parts.append(Part(rows * columns, factored))
            rest = size - sum(rows * columns for rows, columns in matrices)
            parts.append(Part(rest, POSITIVE[name]))
        if has_movement:
            parts.append(Part(size, Exact()))
        return cls(tuple(part for part in parts if part.values))

    @cached_property
    def bytes(self) -> int:
        """The size of one encoded network in bytes. It is the same whatever the weights are."""
        return sum(part.format.bytes_of(part.values) for part in self.parts)

    @cached_property
    def values(self) -> int:
        """The number of float32 values in one network before encoding, summed over all parts."""
        return sum(part.values for part in self.parts)

    @cached_property
    def is_exact(self) -> bool:
        """Whether every value that the receiver needs is decoded without loss."""
        return all(isinstance(part.format, Exact | Absent) for part in self.parts)

    @cached_property
    def is_plain(self) -> bool:
        """Whether the encoding is just the raw float32 bytes of all values."""
        return all(isinstance(part.format, Exact) for part in self.parts)

    def encode(self, values_NE: Tensor) -> Tensor:
        """Encodes N networks, one float32 row each, as N rows of bytes on the same device."""
        assert values_NE.shape[1] == self.values, (values_NE.shape, self.values)
        written: list[Tensor] = []
        for part, part_NV in zip(self.parts, self._split(values_NE), strict=True):
            written += map(part.format.encode, torch.split(part_NV, part.at_once, 1))
        return torch.cat(written, 1)

    def decode(self, coded_NB: Tensor) -> Tensor:
        """Decodes N rows of bytes into a new float32 tensor with one network per row."""
        assert coded_NB.shape[1] == self.bytes, (coded_NB.shape, self.bytes)
        read, begin = [], 0
        for part in self.parts:
            for start in range(0, part.values, part.at_once):
                values = min(part.at_once, part.values - start)
                end = begin + part.format.bytes_of(values)
                read.append(part.format.decode(coded_NB[:, begin:end], values))
                begin = end
        return torch.cat(read, 1)

    def to_bytes(self, values_E: Tensor) -> builtins.bytes:
        """Encodes a single network as bytes."""
        if self.is_plain:
            assert values_E.shape == (self.values,), (values_E.shape, self.values)
            return words(values_E)
        return self.encode(values_E.detach()[None]).cpu().numpy().tobytes()

    def from_bytes(self, data: builtins.bytes | memoryview) -> Tensor:
        """Decodes a single network. Raises `ValueError` if the data has the wrong length."""
        coded_1B = np.frombuffer(data, np.uint8).reshape(1, self.bytes)
        if self.is_plain:
            return numbers(data)
        return self.decode(torch.from_numpy(coded_1B.copy()))[0]

    def round_(self, values_NE: Tensor) -> None:
        """Simulates lossy transmission in place: encodes and then decodes the values."""
        for part, part_NV in zip(self.parts, self._split(values_NE), strict=True):
            if isinstance(part.format, Exact):
                continue
            for rows_NV in torch.split(part_NV, max(1, VALUES_AT_ONCE // part.values)):
                for piece_NV in torch.split(rows_NV, part.at_once, 1):
                    coded = part.format.encode(piece_NV)
                    piece_NV.copy_(part.format.decode(coded, piece_NV.shape[1]))

    def _split(self, values_NE: Tensor) -> Sequence[Tensor]:
        return torch.split(values_NE, [part.values for part in self.parts], 1)
