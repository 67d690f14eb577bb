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
    """Creates and removes one node's masks.

    Masks differ from one `boot` (start of the process) to the next, because the words may differ.
    With the same `secret`, a restarted node can still reveal the key of an earlier boot.
    """

    def __init__(
        self,
        node: str,
        boot: str,
        secret: bytes,
        public_of: Callable[[str], bytes | None] | None = None,
    ) -> None:
        """Derives the key pair of this boot.

        If `public_of` gives the members' long-term keys, masks depend on those too. A member that
        forges a roster entry in another's name then cannot remove that entry's mask.
        """
        self._node, self._boot, self._secret, self._public_of = node, boot, secret, public_of
        self._pair = KeyPair(derive(self._of(boot), b"sum keys", PRIVATE_BYTES))

    @property
    def public(self) -> bytes:
        """The public key. Its last bit, which X25519 ignores, is set if long-term keys are used."""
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
        """Returns `words` with this node's masks for `roster` added.

        Args:
            words: must be the same in every call, because a roster always gives the same masks.
            roster: at least `SUMMANDS_MIN` nodes, this one among them.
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
        """Returns the key of the node's own mask, for the current or an earlier `boot`.

        The caller must reveal the key for one roster only.
        """
        return self._own(digest_of(roster), boot or self._boot)

    @staticmethod
    def total(masked: Sequence[tuple[bytes, bytes]]) -> bytes:
        """Returns the unmasked sum, given each member's masked words and own-mask key."""
        sum_P = np.zeros(len(masked[0][0]) // WORD.itemsize, WORD)
        for words, key in masked:
            sum_P += np.frombuffer(words, WORD)
            add_mask(key, sum_P, sign=-1)
        return sum_P.tobytes()

    @staticmethod
    def learn(total: bytes) -> bytes:
        """Accepts a sum that another node has computed."""
        return total

    def _of(self, boot: str) -> bytes:
        """Derives the secret for one boot of the node."""
        return derive(self._secret + boot.encode(), b"sum life", PRIVATE_BYTES)

    def _own(self, digest: bytes, boot: str) -> bytes:
        return derive(self._of(boot) + digest, b"own mask", KEY_BYTES)


def digest_of(roster: Roster) -> bytes:
    """Returns the hash of a roster, which goes into the keys of all its masks."""
    digest = blake2b()
    for node, public in sorted(roster.items()):
        name = node.encode()
        digest.update(len(name).to_bytes(4) + name + public)
    return digest.digest()
