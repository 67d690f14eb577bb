"""Encodes a network as bytes, with a number format per part and feedback of rounding errors.

Shape letters: N vectors, E values of a network as it is exchanged, B bytes of it, T trained values.
"""

import builtins
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final, Literal, NamedTuple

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
    """Consecutive values of a network that are written in one format."""

    values: int
    format: Format

    @property
    def at_once(self) -> int:
        """The number of values encoded at a time: the whole part if factored, else whole blocks."""
        return self.values if isinstance(self.format, Factored) else VALUES_AT_ONCE


@dataclass(frozen=True)
class Codec:
    """Encodes exchanged networks as bytes, and decodes them."""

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
            name: the format of all values that may be rounded.
            trained: T, the number of trained values, which come first.
            size: P, the number of trained values and buffers. Running statistics are few and are
                sent exactly, because a variance rounded to 0 would cause a division by 0.
            has_first: whether the receiver needs Adam's first moments, or `None` if no moments are
                sent. Each moment has the layout of the network.
            matrices: rows and columns of all trained tensors, if second moments are factored.
            has_movement: whether the movement for gradient tracking follows. It is sent exactly,
                because rounding errors would accumulate in the corrections.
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
        """B, the encoded size, which does not depend on the values."""
        return sum(part.format.bytes_of(part.values) for part in self.parts)

    @cached_property
    def values(self) -> int:
        """E, the number of values."""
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
        """Encodes float32 `(N, E)` as uint8 `(N, B)`, on the same device."""
        assert values_NE.shape[1] == self.values, (values_NE.shape, self.values)
        written: list[Tensor] = []
        for part, part_NV in zip(self.parts, self._split(values_NE), strict=True):
            written += map(part.format.encode, torch.split(part_NV, part.at_once, 1))
        return torch.cat(written, 1)

    def decode(self, coded_NB: Tensor) -> Tensor:
        """Decodes uint8 `(N, B)` into a new float32 tensor `(N, E)`."""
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
        return self.encode(values_E.detach()[None]).cpu().numpy().tobytes() if self.parts else b""

    def from_bytes(self, data: builtins.bytes | memoryview) -> Tensor:
        """Decodes a single network. Raises `ValueError` if the data has the wrong length."""
        coded_1B = np.frombuffer(data, np.uint8).reshape(1, self.bytes)
        return self.decode(torch.from_numpy(coded_1B.copy()))[0] if self.parts else torch.zeros(0)

    def round_(self, values_NE: Tensor) -> None:
        """Replaces values by what a receiver would decode, piece by piece."""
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
    """Encodes one network of some nodes round after round, with error feedback."""

    STATE = ("_left_NT",)

    def __init__(self, codec: Codec, trained: int = 0) -> None:
        """Applies feedback to the first `trained` values. It could make moments negative."""
        self.codec = codec
        self._trained = 0 if codec.is_exact else trained
        self._left_NT = torch.empty(0)
        """Each node's rounding residual; empty before the first message."""

    @property
    def has_feedback(self) -> bool:
        return self._trained > 0

    def encode(self, values_NE: Tensor) -> Tensor:
        """Encodes all nodes' networks as uint8 `(N, B)`, and updates their residuals."""
        if not self.has_feedback:
            return self.codec.encode(values_NE)
        wanted_NE = values_NE.clone()
        self._add_left(wanted_NE)
        coded_NB = self.codec.encode(wanted_NE)
        self._subtract_told(self.codec.decode(coded_NB))
        return coded_NB

    def round_(self, values_NE: Tensor, sending: Collection[int] | None = None) -> None:
        """Replaces all nodes' networks by what a receiver would decode.

        Only the rows in `sending` (default: all) update their residuals.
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
        """Adds the residuals and stores the sums in their place; returns the old residuals."""
        head_NT = values_NE[:, : self._trained]
        if not len(self._left_NT):
            self._left_NT = torch.zeros_like(head_NT)
        former_NT = self._left_NT.clone()
        head_NT += former_NT
        self._left_NT.copy_(head_NT)
        return former_NT

    def _subtract_told(self, told_NE: Tensor) -> None:
        """Computes the new residuals, and keeps them finite, since a diverged node may recover."""
        self._left_NT -= told_NE[:, : self._trained]
        self._left_NT.nan_to_num_(0.0, 0.0, 0.0)
