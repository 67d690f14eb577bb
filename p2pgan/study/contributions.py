"""The shared networks of a study, as the sum of what each site has contributed.

A site's contribution is the sum of its weighted changes, and only that site adds to it. Sites that
hold the same contributions therefore hold the same networks, in whatever order and however late the
changes came. The founder's contribution includes the initial weights.
"""

from collections import deque
from typing import Annotated, Final

import msgspec
import numpy as np
import torch
from torch import Tensor

from p2pgan.compression.codec import Codec
from p2pgan.compression.formats import numbers, words
from p2pgan.errors import RemoteProtocolError
from p2pgan.study.signing import Count, Digest, Signed, digest_of

_CHANGES_KEPT: Final = 3
"""A site that is further behind gets the whole sum, which is as large as four int8 changes."""

_VALUE_MAX: Final = 1e4


class Share(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """What a site signs of its contribution."""

    round: Count
    iterations: Count
    digest: Digest


class Parcel(msgspec.Struct, frozen=True):
    """A contribution on its way: the latest changes to it, or else all of it."""

    share: Signed
    changes: Annotated[list[bytes], msgspec.Meta(max_length=_CHANGES_KEPT)] = []
    whole: bytes = b""


class Contribution:
    """One site's sum, with its latest changes."""

    def __init__(self, signed: Signed, share: Share, sum_P: Tensor, changes: list[bytes]) -> None:
        self.signed, self.share, self.sum_P = signed, share, sum_P
        self.changes = deque(changes, _CHANGES_KEPT)

    def parcel(self, held_round: int = -1) -> Parcel:
        """Returns what a site needs that holds this contribution as of a round; -1: not at all."""
        behind = self.share.round - held_round
        if held_round >= 0 and 0 < behind <= len(self.changes):
            return Parcel(self.signed, list(self.changes)[-behind:])
        return Parcel(self.signed, whole=words(self.sum_P))


def added(sum_P: Tensor, changes: list[bytes], codec: Codec) -> Tensor:
    """Returns a sum with encoded changes added, one after the other."""
    for change in changes:
        sum_P = sum_P + codec.from_bytes(change)
    return sum_P


def is_sound(values: Tensor) -> bool:
    """Returns whether all values are finite and of a size that weights can have."""
    return bool(np.all(np.abs(values.numpy()) < _VALUE_MAX))


def unpacked(parcel: Parcel, share: Share, held: Contribution | None, codec: Codec) -> Contribution:
    """Returns the contribution that a parcel leads to, if it is the one that its site has signed.

    Raises:
        RemoteProtocolError: otherwise.
    """
    sum_P, changes = torch.zeros(0), []
    if len(parcel.whole) == 4 * codec.values:
        sum_P = numbers(parcel.whole)
    elif held is not None and all(len(change) == codec.bytes for change in parcel.changes):
        missing = parcel.changes[held.share.round - share.round :]
        sum_P, changes = added(held.sum_P, missing, codec), [*held.changes, *missing]
    if not len(sum_P) or digest_of(words(sum_P)) != share.digest or not is_sound(sum_P):
        raise RemoteProtocolError(message="weights are damaged or out of range", at="contribution")
    return Contribution(parcel.share, share, sum_P, changes)
