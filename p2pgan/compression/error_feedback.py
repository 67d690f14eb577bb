"""Error feedback: each node remembers the rounding error of the networks that it has sent.

Error feedback is from Seide et al. 2014 (section 3.1) and Karimireddy et al. 2019 (algorithm 2),
who send gradients or steps and add one message's error to the next. We send all weights each
time, and a receiver mixes in a fraction of them. Stochastic rounding is unbiased only in
expectation. With feedback, the sum of a node's sent vectors equals the sum of its true vectors,
up to one rounding error.

Shape letters: N nodes, E values of a network as it is exchanged, B bytes of it, T trained
values.
"""

from collections.abc import Collection
from typing import ClassVar

import torch
from torch import Tensor

from p2pgan.compression.formats import Codec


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
