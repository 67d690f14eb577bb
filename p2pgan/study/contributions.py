"""Represents a study's shared networks as the sum of each site's contribution.

A site's contribution is the sum of its weighted changes, and only that site adds to it. Sites that
hold the same contributions therefore hold the same networks, whatever the order and delay of the
changes. The founder's contribution includes the initial weights.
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
from p2pgan.run._guarantee import Guarantee
from p2pgan.study.signing import Count, Digest, Signed, digest_of

_CHANGES_KEPT: Final = 3
"""The number of recent changes kept. A site that is further behind gets the whole sum, which is as
large as four int8 changes."""

WEIGHT_MAX: Final = 1e4


class Share(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """What a site signs about the sum of its weight changes: its round, iterations and hash."""

    round: Count
    iterations: Count
    digest: Digest
    guarantee: Guarantee | None = None
    """The differential privacy under which the site has trained."""


class Parcel(msgspec.Struct, frozen=True):
    """A message part that brings another site's copy of one site's summed weight changes up to
    date.

    It carries either the latest few changes or the whole sum.
    """

    share: Signed
    changes: Annotated[list[bytes], msgspec.Meta(max_length=_CHANGES_KEPT)] = []
    whole: bytes = b""


class Contribution:
    """The sum of all weight changes that one site has made to the shared networks.

    The latest few changes are also kept separately, to send to sites that are only a little behind.
    """

    def __init__(self, signed: Signed, share: Share, sum_P: Tensor, changes: list[bytes]) -> None:
        self.signed, self.share, self.sum_P = signed, share, sum_P
        self.changes = deque(changes, _CHANGES_KEPT)

    def parcel(self, held_round: int = -1) -> Parcel:
        """Returns the data that brings another site's copy of this contribution up to date.

        `held_round` is the last round in that copy, or -1 if it has none. A site that is only a few
        rounds behind gets the missing changes, and any other gets the whole sum.
        """
        behind = self.share.round - held_round
        if held_round >= 0 and 0 < behind <= len(self.changes):
            return Parcel(self.signed, list(self.changes)[-behind:])
        return Parcel(self.signed, whole=words(self.sum_P))


def added(sum_P: Tensor, changes: list[bytes], codec: Codec) -> Tensor:
    """Decodes each weight change in `changes`, and returns the flat tensor `sum_P` plus all of
    them."""
    for change in changes:
        sum_P = sum_P + codec.from_bytes(change)
    return sum_P


def is_sound(values: Tensor, limit: float = WEIGHT_MAX) -> bool:
    """Returns whether all values are plausible weights: finite and below `limit` in size."""
    return bool(np.all(np.abs(values.numpy()) < limit))


def unpacked(
    parcel: Parcel, share: Share, held: Contribution | None, codec: Codec, limit: float = WEIGHT_MAX
) -> Contribution:
    """Returns one site's summed weight changes, brought up to date with a received `parcel`.

    `held` is the copy that this site has so far, if any. `share` is the signed description that the
    new sum must match.

    Raises:
        RemoteProtocolError: if the new sum does not match the signed hash, or has implausibly large
            values.
    """
    sum_P, changes = torch.zeros(0), []
    if len(parcel.whole) == 4 * codec.values:
        sum_P = numbers(parcel.whole)
    elif held is not None and all(len(change) == codec.bytes for change in parcel.changes):
        missing = parcel.changes[held.share.round - share.round :]
        sum_P, changes = added(held.sum_P, missing, codec), [*held.changes, *missing]
    if not len(sum_P) or digest_of(words(sum_P)) != share.digest or not is_sound(sum_P, limit):
        message = "a site's weights do not match their signed checksum, or are implausibly large"
        raise RemoteProtocolError(message=message, at="contribution")
    return Contribution(parcel.share, share, sum_P, changes)
