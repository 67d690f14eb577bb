"""Encodes a network as bytes, with a number format per part and feedback of rounding errors.

Shape letters: N vectors, E values of a network as it is exchanged, B bytes of it, T trained values.
"""

import builtins
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import ClassVar, Final, Literal, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.compression.formats import (
    BLOCK_VALUES,
    Absent,
    Bfloat16,
    Exact,
    Factored,
    Format,
    Linear,
    Logarithmic,
    numbers,
    words,
)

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
    ) -> "Codec":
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


# --------------------------------------------------------------------------------------------------
# Error feedback: each node remembers the rounding error of the networks that it has sent.
#
# Error feedback is from Seide et al. 2014 (section 3.1) and Karimireddy et al. 2019 (algorithm 2),
# who send gradients or steps and add one message's error to the next. We send all weights each
# time, and a receiver mixes in a fraction of them. Stochastic rounding is unbiased only in
# expectation. With feedback, the sum of a node's sent vectors equals the sum of its true vectors,
# up to one rounding error.
#
# Shape letters: N nodes, E values of a network as it is exchanged, B bytes of it, T trained
# values.


class Sender:
    """Encodes the network that each of several nodes sends every round, with error feedback.

    Error feedback means that a node's rounding error is remembered and added to its next message.
    """

    STATE: ClassVar = {"left": "_left_NT"}

    def __init__(self, codec: Codec, trained: int = 0) -> None:
        """Creates a sender that applies error feedback only to the first `trained` values of a row.

        Those are the trainable weights. Adam's moments get none, since it could make them negative.
        """
        self.codec = codec
        self._trained = 0 if codec.is_exact else trained
        self._left_NT = torch.empty(0)
        """Each node's rounding residual; empty before the first message."""

    @property
    def has_feedback(self) -> bool:
        return self._trained > 0

    def encode(self, values_NE: Tensor) -> Tensor:
        """Encodes one network per node as a row of bytes, and remembers each rounding error."""
        if not self.has_feedback:
            return self.codec.encode(values_NE)
        wanted_NE = values_NE.clone()
        self._add_left(wanted_NE)
        coded_NB = self.codec.encode(wanted_NE)
        self._subtract_told(self.codec.decode(coded_NB))
        return coded_NB

    def round_(self, values_NE: Tensor, sending: Collection[int] | None = None) -> None:
        """Simulates transmission in place: each node's row becomes what a receiver would decode.

        Only the nodes whose row indices are in `sending` (default: all) update the rounding error
        that they carry over to their next message.
        """
        if self.codec.is_exact:
            return
        if not self.has_feedback:
            self.codec.round_(values_NE)
            return
        silent = [] if sending is None else sorted({*range(len(values_NE))} - {*sending})
        former_KT = self._add_left(values_NE)[silent]
        self.codec.round_(values_NE)
        self._subtract_told(values_NE)
        self._left_NT[silent] = former_KT

    def _add_left(self, values_NE: Tensor) -> Tensor:
        """Adds the last message's rounding errors to `values_NE` in place, and returns them.

        The sums are also saved, so that `_subtract_told` can compute the new rounding errors.
        """
        head_NT = values_NE[:, : self._trained]
        if not len(self._left_NT):
            self._left_NT = torch.zeros_like(head_NT)
        former_NT = self._left_NT.clone()
        head_NT += former_NT
        self._left_NT.copy_(head_NT)
        return former_NT

    def _subtract_told(self, told_NE: Tensor) -> None:
        """Computes the new rounding errors: the intended values minus the decoded ones, `told_NE`.

        NaN and infinite errors are set to 0, because a diverged node may recover.
        """
        self._left_NT -= told_NE[:, : self._trained]
        self._left_NT.nan_to_num_(0.0, 0.0, 0.0)
