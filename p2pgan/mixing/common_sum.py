"""Secure aggregation without a coordinator: all members learn the sum and nothing else.

Each node encodes its values as fixed-point integers ("words"), and adds

- a pairwise mask for every other node, which that node subtracts, so they cancel in the sum, and
- a mask of its own, whose key it reveals once all nodes' masked words have arrived.

Pairwise masks come from a key agreement, so no secret is sent. All masks depend on the roster: the
names and public keys of all participants. A node may therefore mask its words for successive
rosters as others join and leave. Masked words leak nothing until the key of the node's own mask is
revealed. A node reveals that key for one roster only, because two sums that differ by one node
would expose that node's words.

Unlike in `secure_sum`, no coordinator settles who has dropped out. The sum is lost if a node leaves
after others have revealed their keys.

Shape letter: P words.
"""

from collections.abc import Callable, Mapping, Sequence
from hashlib import blake2b
from typing import Final

import numpy as np

from p2pgan.errors import RemoteProtocolError
from p2pgan.mixing.secure_keys import KEY_BYTES, PRIVATE_BYTES, KeyPair, add_mask, derive
from p2pgan.types import SUMMANDS_MIN

WORD: Final = np.dtype("<u8")

_BOUND: Final = 0x80

Roster = Mapping[str, bytes]
"""The public key of each participant in a sum, by node name."""


class Masks:
    """One node's side of secure aggregation among peers: hides its values with random masks.

    Each mask is either shared with one other node, so that it cancels in the sum, or private, and
    removed later with a key that the node reveals. Masks change with every start of the process
    (`boot`), because the values may change too. With the same `secret`, a restarted node can still
    reveal the key from an earlier start.
    """

    def __init__(
        self,
        node: str,
        boot: str,
        secret: bytes,
        public_of: Callable[[str], bytes | None] | None = None,
    ) -> None:
        """Derives the node's key pair from its `secret` and `boot`, the id of this process start.

        `public_of`, if given, returns a node's long-term public key, and masks then depend on those
        keys too. A participant that announces a key in another node's name then cannot remove the
        mask that belongs to that name.
        """
        self._node, self._boot, self._secret, self._public_of = node, boot, secret, public_of
        self._pair = KeyPair(derive(self._of(boot), b"sum keys", PRIVATE_BYTES))

    @property
    def public(self) -> bytes:
        """The public key that other nodes need to derive the masks they share with this node.

        Its last bit, which X25519 ignores, is set if masks also depend on long-term keys.
        """
        public = self._pair.public
        return public[:-1] + bytes([public[-1] | _BOUND * (self._public_of is not None)])

    def _agreed(self, node: str, public: bytes) -> bytes:
        agreed = self._pair.agree(public[:-1] + bytes([public[-1] & ~_BOUND]) if public else public)
        if self._public_of is None:
            return agreed
        return agreed + KeyPair(self._secret).agree(self._public_of(node) or b"")

    def accepts(self, public: bytes, node: str = "") -> bool:
        """Returns whether a pairwise mask can be derived from another node's public key."""
        if not public or (public[-1] ^ self.public[-1]) & _BOUND:
            return False
        try:
            self._agreed(node, public)
        except RemoteProtocolError:
            return False
        return True

    def mask(self, words: bytes, roster: Roster) -> bytes:
        """Returns this node's values with its masks added, so that they are safe to send.

        Args:
            words: the values, as 64-bit integers. They must be the same in every call, because the
                same participants always give the same masks.
            roster: the public key of each participant in the sum, by node name. There must be at
                least `SUMMANDS_MIN` participants, this node among them.
        """
        assert len(roster) >= SUMMANDS_MIN, "a sum that would tell a single node's words"
        assert roster[self._node] == self.public, "a roster without us"
        sum_P = np.frombuffer(words, WORD).copy()
        digest = digest_of(roster)
        add_mask(self._own(digest, self._boot), sum_P)
        for other, public in roster.items():
            if other != self._node:
                key = derive(self._agreed(other, public) + digest, b"common mask")
                add_mask(key, sum_P, sign=1 if self._node < other else -1)
        return sum_P.tobytes()

    def key(self, roster: Roster, boot: str = "") -> bytes:
        """Returns the key that removes this node's private mask from a sum.

        `roster` holds the public keys of the sum's participants. `boot` selects an earlier start of
        the process instead of the current one. Reveal a key for only one set of participants,
        because the difference of two sums could expose a single node's values.
        """
        return self._own(digest_of(roster), boot or self._boot)

    @staticmethod
    def total(masked: Sequence[tuple[bytes, bytes]]) -> bytes:
        """Returns the unmasked sum, from each participant's results of `mask` and `key`."""
        sum_P = np.zeros(len(masked[0][0]) // WORD.itemsize, WORD)
        for words, key in masked:
            sum_P += np.frombuffer(words, WORD)
            add_mask(key, sum_P, sign=-1)
        return sum_P.tobytes()

    @staticmethod
    def learn(total: bytes) -> bytes:
        """Returns `total`, a sum that another node has already unmasked, unchanged."""
        return total

    def _of(self, boot: str) -> bytes:
        """Derives the secret that the node uses during the process start with the id `boot`."""
        return derive(self._secret + boot.encode(), b"sum life", PRIVATE_BYTES)

    def _own(self, digest: bytes, boot: str) -> bytes:
        return derive(self._of(boot) + digest, b"own mask", KEY_BYTES)


def digest_of(roster: Roster) -> bytes:
    """Hashes the names and public keys of a sum's participants; all mask keys depend on it."""
    digest = blake2b()
    for node, public in sorted(roster.items()):
        name = node.encode()
        digest.update(len(name).to_bytes(4) + name + public)
    return digest.digest()
