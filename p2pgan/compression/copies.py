"""Gossip by differences: both ends of a link remember a copy of the sender's networks.

A message carries the change from the last copy that the receiver confirmed, and names that copy. So
a lost message does not corrupt later ones, and whatever one message omits is part of the next
difference, as in CHOCO-SGD (Koloskova et al. 2019). A neighbor without a copy gets whole networks.

Shape letter: P values of a network.
"""

from collections.abc import Sequence
from hashlib import blake2b
from typing import ClassVar, Final, NamedTuple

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
