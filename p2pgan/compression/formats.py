"""Number formats for the wire: float32, or rounded to two bytes or to one.

Every format takes many vectors at once, so that a simulation rounds all nodes' networks with the
same code by which a daemon writes its own. A decoded value is NaN only if the original was, or if
the bytes are forged.

A value between two steps is rounded up or down by chance, more often to the nearer one, and so is
right in the mean, as in QSGD (Alistarh et al. 2017). To the nearest, what an iteration changes
would be lost if it is less than half a step, time and again. The dice are the value's own bits: no
state, no seed, and what has not changed is written as before.

Shape letters: N vectors, V values of each, B bytes of each, K blocks of values.
"""

from dataclasses import dataclass
from typing import Final, Protocol

import numpy as np
import torch
from torch import Tensor
from torch.nn.functional import pad

WORD_BYTES: Final = 4
"""All formats fill whole words of so many bytes, as chunks of a vector do."""

BLOCK_VALUES: Final = 128
"""Values that share a scale: 4 bytes in 132. Fewer cost more, and of more one large value takes
all others their precision."""

LEVELS: Final = 127
"""Steps of an 8-bit number on either side of 0."""

FLOAT32: Final = torch.finfo(torch.float32)
BFLOAT16_MAX: Final = torch.finfo(torch.bfloat16).max

SCALE_MAX: Final = FLOAT32.max / LEVELS * (1 - FLOAT32.eps)
"""Times `LEVELS` it is finite, however that is rounded."""

STEP_BITS: Final = 20
"""The bits of a positive float32, read as a whole number, grow by 2^23 when it doubles: steps of
2^20 are eighths of an octave."""

MAGNITUDE: Final = 0x7FFFFFFF
"""All bits of a float32 but the sign."""

DICE_BITS: Final = 16
"""Random bits of stochastic rounding."""

GOLDEN: Final = 0x9E3779B1 - 2**32
"""2^32 times the golden section, as an int32: the upper bits of its multiples lie evenly, and any
bit of the other factor changes them (Knuth, *The art of computer programming* 3, section 6.4)."""


class Format(Protocol):
    """Encodes float32 values as bytes, and decodes them."""

    def bytes_of(self, values: int) -> int:
        """B for any so many values; a multiple of `WORD_BYTES`."""

    def encode(self, values_NV: Tensor) -> Tensor:
        """float32 to uint8 `(N, B)`, on the same device."""

    def decode(self, coded_NB: Tensor, values: int) -> Tensor:
        """uint8 `(N, B)` to float32 `(N, V)`."""


@dataclass(frozen=True)
class Exact:
    """float32 as it is."""

    def bytes_of(self, values: int) -> int:
        return WORD_BYTES * values

    def encode(self, values_NV: Tensor) -> Tensor:
        return values_NV.contiguous().view(torch.uint8)

    def decode(self, coded_NB: Tensor, values: int) -> Tensor:
        del values
        return coded_NB.contiguous().view(torch.float32)


@dataclass(frozen=True)
class Absent:
    """Nothing: the receiver does not need these numbers, and takes 0."""

    def bytes_of(self, values: int) -> int:
        del values
        return 0

    def encode(self, values_NV: Tensor) -> Tensor:
        return values_NV.new_empty((len(values_NV), 0), dtype=torch.uint8)

    def decode(self, coded_NB: Tensor, values: int) -> Tensor:
        return coded_NB.new_zeros((len(coded_NB), values), dtype=torch.float32)


@dataclass(frozen=True)
class Bfloat16:
    """The upper half of a float32, rounded: its range, with 8 significant bits. Values are off by
    less than 0.8 %."""

    def bytes_of(self, values: int) -> int:
        return _whole_words(2 * values)

    def encode(self, values_NV: Tensor) -> Tensor:
        raised_NV = values_NV.contiguous().view(torch.int32)
        raised_NV = _dice(raised_NV, 16).add_(raised_NV).bitwise_and_(~0xFFFF).view(torch.float32)
        low, high = torch.aminmax(values_NV) if values_NV.numel() else (0.0, 0.0)
        if not (low >= -BFLOAT16_MAX and high <= BFLOAT16_MAX):
            # The largest numbers of all would become infinite; what is infinite already stays so.
            clamped_NV = values_NV.clamp(-BFLOAT16_MAX, BFLOAT16_MAX)
            raised_NV = raised_NV.where(values_NV.abs() <= BFLOAT16_MAX, clamped_NV)
            raised_NV = raised_NV.where(values_NV.isfinite(), values_NV)
        values_NV = raised_NV
        return _filled(values_NV.to(torch.bfloat16).view(torch.uint8))

    def decode(self, coded_NB: Tensor, values: int) -> Tensor:
        return coded_NB[:, : 2 * values].contiguous().view(torch.bfloat16).float()


@dataclass(frozen=True)
class Linear:
    """8-bit whole numbers, each block with a scale by which its largest is `LEVELS`.

    A value is off by less than a step, 0.8 % of the largest of its block.
    """

    def bytes_of(self, values: int) -> int:
        return _bytes_in_blocks(values)

    def encode(self, values_NV: Tensor) -> Tensor:
        values_NKV = _in_blocks(values_NV)
        top_NK = torch.maximum(values_NKV.amax(-1), -values_NKV.amin(-1))
        # Numbers below the least normal one have few bits themselves, and infinite inverses.
        scale_NK = (top_NK / LEVELS).clamp_(FLOAT32.tiny, SCALE_MAX)
        scale_NK = scale_NK.where(top_NK.isfinite(), torch.nan)
        told_NKV = values_NKV / scale_NK[..., None]
        told_NKV.add_(_dice(values_NKV.view(torch.int32), DICE_BITS), alpha=2.0**-DICE_BITS)
        steps_NKV = told_NKV.floor_().clamp_(-LEVELS, LEVELS).to(torch.int8)
        return _joined(scale_NK, steps_NKV, values_NV.shape[1])

    def decode(self, coded_NB: Tensor, values: int) -> Tensor:
        heads_NK4, steps_NKV = _parted(coded_NB, values)
        numbers_NKV = steps_NKV.view(torch.int8) * heads_NK4.view(torch.float32)
        return numbers_NKV.flatten(1)[:, :values]


@dataclass(frozen=True)
class Logarithmic:
    """For numbers that are never negative and differ by powers of ten, as Adam's second moments
    do: the largest of a block, and in a byte how many eighths of an octave each is below it.

    Only 0 becomes 0: Adam divides by the root, and a weight whose moment was rounded away would
    jump. What is more than 31 octaves below the largest is told larger than it is, which does no
    harm. The bits of a float32 serve as its logarithm (Mitchell 1962), so that none is computed;
    values are off by less than 13 %. What is right in the mean is the logarithm, so moments that
    travel time and again settle about 5 % too high.
    """

    def bytes_of(self, values: int) -> int:
        return _bytes_in_blocks(values)

    def encode(self, values_NV: Tensor) -> Tensor:
        bits_NKV = _in_blocks(values_NV).view(torch.int32) & MAGNITUDE
        top_NK = bits_NKV.amax(-1)
        # The last byte is for the largest.
        told_NKV = bits_NKV - (top_NK - (255 << STEP_BITS))[..., None]
        told_NKV += _dice(bits_NKV, STEP_BITS)
        told_NKV.bitwise_right_shift_(STEP_BITS).clamp_(min=1).mul_(bits_NKV > 0)
        return _joined(top_NK, told_NKV, values_NV.shape[1])

    def decode(self, coded_NB: Tensor, values: int) -> Tensor:
        heads_NK4, told_NKV = _parted(coded_NB, values)
        top_NK1 = heads_NK4.view(torch.int32) & MAGNITUDE
        bits_NKV = (told_NKV.int() << STEP_BITS) + (top_NK1 - (255 << STEP_BITS))
        bits_NKV.clamp_(min=1).mul_(told_NKV > 0)
        return bits_NKV.view(torch.float32).flatten(1)[:, :values]


@dataclass(frozen=True)
class Factored:
    """The means of a matrix's rows and columns, of which the other end makes the product that has
    the same means: so Adafactor keeps Adam's second moments (Shazeer and Stern 2018, section 3).

    Numbers are never negative; `V = rows * columns`.
    """

    rows: int
    columns: int

    def bytes_of(self, values: int) -> int:
        assert values == self.rows * self.columns, "a part of a matrix"
        return WORD_BYTES * (self.rows + self.columns)

    def encode(self, values_NV: Tensor) -> Tensor:
        matrices = values_NV.unflatten(1, (self.rows, self.columns))  # type: ignore[no-untyped-call]
        means = [matrices.mean(dim, dtype=torch.float64).float() for dim in (2, 1)]
        return torch.cat(means, 1).view(torch.uint8)

    def decode(self, coded_NB: Tensor, values: int) -> Tensor:
        del values
        means = coded_NB.contiguous().view(torch.float32)
        rows_NR, columns_NC = torch.split(means, [self.rows, self.columns], 1)
        mean_N1 = rows_NR.mean(1, keepdim=True, dtype=torch.float64).clamp_(min=FLOAT32.tiny)
        shares_NC = (columns_NC / mean_N1).float()
        products = rows_NR[:, :, None] * shares_NC[:, None]
        return products.clamp_(max=FLOAT32.max).flatten(1)


def _dice(bits: Tensor, count: int) -> Tensor:
    """Whole numbers in `[0, 2^count)`, as good as random.

    All bits of an int32 take part. The lowest bits of a mean of rounded numbers are 0, and would
    alone round all such means the same way.
    """
    return (bits * GOLDEN).bitwise_right_shift_(32 - count).bitwise_and_((1 << count) - 1)


def _whole_words(size: int) -> int:
    return -(-size // WORD_BYTES) * WORD_BYTES


def _filled(coded_NB: Tensor) -> Tensor:
    """With zeros up to the next whole word."""
    missing = -coded_NB.shape[1] % WORD_BYTES
    return pad(coded_NB, (0, missing)) if missing else coded_NB


def _bytes_in_blocks(values: int) -> int:
    """A word for each block, and a byte for each value."""
    return WORD_BYTES * -(-values // BLOCK_VALUES) + _whole_words(values)


def _in_blocks(values_NV: Tensor) -> Tensor:
    """`(N, K, BLOCK_VALUES)`, the last filled up with zeros."""
    missing = -values_NV.shape[1] % BLOCK_VALUES
    filled = pad(values_NV, (0, missing)) if missing else values_NV
    return filled.view(len(filled), -1, BLOCK_VALUES)


def _joined(heads_NK: Tensor, codes_NKV: Tensor, values: int) -> Tensor:
    """Block after block, its word and then a byte for each of its values."""
    shape = (*heads_NK.shape, WORD_BYTES + BLOCK_VALUES)
    coded = torch.empty(shape, dtype=torch.uint8, device=heads_NK.device)
    coded[..., :WORD_BYTES] = heads_NK[..., None].contiguous().view(torch.uint8)
    coded[..., WORD_BYTES:] = codes_NKV
    return coded.flatten(1)[:, : _bytes_in_blocks(values)]


def _parted(coded_NB: Tensor, values: int) -> tuple[Tensor, Tensor]:
    """The words `(N, K, 4)` and bytes `(N, K, BLOCK_VALUES)` of all blocks."""
    blocks = -(-values // BLOCK_VALUES)
    size = blocks * (WORD_BYTES + BLOCK_VALUES)
    filled = pad(coded_NB, (0, size - coded_NB.shape[1]))
    coded = filled.view(len(filled), blocks, WORD_BYTES + BLOCK_VALUES)
    return coded[..., :WORD_BYTES].contiguous(), coded[..., WORD_BYTES:].contiguous()


def words(values: Tensor) -> bytes:
    """A tensor as little-endian float32 bytes."""
    return values.detach().cpu().numpy().astype("<f4", copy=False).tobytes()


def numbers(data: bytes, device: torch.device | str = "cpu") -> Tensor:
    """A new tensor from little-endian float32 bytes."""
    return torch.from_numpy(np.frombuffer(data, dtype="<f4").copy()).to(device)
