"""Gossip by differences: both ends of a link remember a copy of the sender's networks.

A message carries the change from the last copy that the receiver confirmed, and names that copy. So
a lost message does not corrupt later ones, and whatever one message omits is part of the next
difference, as in CHOCO-SGD (Koloskova et al. 2019). A neighbor without a copy gets whole networks.

Shape letter: P values of a network.
"""

from collections.abc import Sequence
from hashlib import blake2b
from typing import Final, NamedTuple

import torch
from torch import Tensor

from p2pgan.compression.codec import Codec
from p2pgan.compression.formats import WORD_BYTES
from p2pgan.compression.sparse import SparseCodec, change_of, changed, joined, parted

ID_BYTES: Final = 8

FIRST: Final = "00" * ID_BYTES
ONLY: Final = "ff" * ID_BYTES
"""Special base ids that mark whole networks. The sender keeps a copy for `FIRST`, not for
`ONLY`."""

UNCONFIRMED_MAX: Final = 3
"""The most unconfirmed copies kept per neighbor, for messages that are still in transit."""


class Decoded(NamedTuple):
    """A decoded message, with a vector and an error estimate for each of its networks."""

    id: str
    base: str
    vectors: Sequence[Tensor]
    errors: Sequence[Tensor]

    def nearest(self, own: Sequence[Tensor]) -> list[Tensor]:
        """Returns the vectors to mix in: the receiver's own, clamped to the copy ± its error.

        The copy itself is outdated in values that were not sent, and would undo the receiver's
        progress there.
        """
        parts = zip(own, self.vectors, self.errors, strict=True)
        return [own_P.cpu().clamp(copy - error, copy + error) for own_P, copy, error in parts]


class Copies:
    """Stores a node's copies of one group of networks, for up to `most` neighbors per direction."""

    STATE = ("_sent", "_confirmed", "_received")

    def __init__(self, codecs: Sequence[tuple[Codec, SparseCodec]], most: int) -> None:
        """Takes two codecs per network: one for the whole network and one for its changes."""
        self._codecs, self._most = codecs, most
        self._sent: dict[str, dict[str, Sequence[Tensor]]] = {}
        """The copies of sent networks, by neighbor and message id."""
        self._confirmed: dict[str, str] = {}
        self._received: dict[str, dict[str, Sequence[Tensor]]] = {}

    @property
    def most_bytes(self) -> int:
        """The upper bound on the size of a message."""
        sizes = (max(whole.bytes, sparse.most_bytes) for whole, sparse in self._codecs)
        return ID_BYTES + sum(WORD_BYTES + size for size in sizes)

    def encode(self, peer: str, own: Sequence[Tensor]) -> bytes:
        """Encodes the next message to a neighbor, as a difference if it has confirmed a copy."""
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
        """Handles a neighbor's acknowledgment, which says whether it kept the message's copy."""
        copies = self._sent.get(peer, {})
        if id in copies and is_kept:
            self._confirmed[peer] = id
            for older in list(copies)[: list(copies).index(id)]:
                del copies[older]
        elif id in copies:
            self.begin_anew(peer)

    def begin_anew(self, peer: str) -> None:
        """Drops the copies sent to a neighbor, so that it gets whole networks next."""
        self._sent.pop(peer, None)
        self._confirmed.pop(peer, None)

    def forget(self, peer: str) -> None:
        """Drops all copies for a neighbor that has left."""
        self.begin_anew(peer)
        self._received.pop(peer, None)

    def decode(self, peer: str, data: bytes) -> Decoded:
        """Decodes a neighbor's message without changing any state.

        Raises:
            KeyError: if the message's base copy is not stored here.
            ValueError: for malformed bytes.
        """
        return self._read(self._received.get(peer, {}), data)

    def keep(self, peer: str, message: Decoded) -> bool:
        """Remembers an accepted message if there is room, and returns whether it did."""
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
    """Stores a message's copy, and drops all others except its base and the most recent few."""
    ids = list(copies)
    since = ids[ids.index(message.base) + 1 :] if message.base in copies else ids
    for id in {*ids} - {message.base, *since[1 - UNCONFIRMED_MAX :]}:
        del copies[id]
    copies[message.id] = message.vectors
