"""Number formats for the wire: float32, or rounded to two bytes or to one.

Every format takes many vectors at once, so a simulation rounds all nodes' networks with the same
code that a daemon uses. A decoded value is NaN only if the original was, or if the bytes are
forged.

Rounding is stochastic and unbiased, as in QSGD (Alistarh et al. 2017). Rounding to the nearest step
would lose every update that is smaller than half a step. The random bits are a hash of the value
itself, so there is no state or seed, and an unchanged value is always encoded the same way.

Shape letters: N vectors, V values of each, B bytes of each, K blocks of values.
"""

from dataclasses import dataclass
from typing import Final, Protocol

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
