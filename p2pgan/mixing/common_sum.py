"""Secure aggregation without a coordinator: all members learn the sum and nothing else.

A node adds to its words

- a mask for every other one, which that one takes away, so that they cancel in the sum, and
- a mask of its own, whose key it tells once the masked words of all have come.

Masks between two nodes grow out of their keys, so that no secret travels. All masks are bound to
the roster, the names and public keys of all who are in the sum: of another roster come other masks.
So a node may mask its words for one roster after the other, as others come and go. Masked words
tell nothing as long as the key of its own mask is not told, and it tells one only, ever: two sums
that differ by one node would tell that node's words.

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
"""Names of all who are in a sum, and their public keys."""


class Masks:
    """One node's masks.

    They differ from one `boot` to the next, since the words may. With the same `secret`, a
    restarted node can still reveal the key of an earlier boot.
    """

    def __init__(
        self,
        node: str,
        boot: str,
        secret: bytes,
        public_of: Callable[[str], bytes | None] | None = None,
    ) -> None:
        """With `public_of`, which has the members' lasting keys, masks are bound to those too. A
        member that makes up a row in another's name then cannot remove that row's mask."""
        self._node, self._boot, self._secret, self._public_of = node, boot, secret, public_of
        self._pair = KeyPair(derive(self._of(boot), b"sum keys", PRIVATE_BYTES))

    @property
    def public(self) -> bytes:
        """The last bit, which X25519 ignores, says whether masks are bound to lasting keys."""
        public = self._pair.public
        return public[:-1] + bytes([public[-1] | _BOUND * (self._public_of is not None)])

    def _agreed(self, node: str, public: bytes) -> bytes:
        agreed = self._pair.agree(public[:-1] + bytes([public[-1] & ~_BOUND]) if public else public)
        if self._public_of is None:
            return agreed
        return agreed + KeyPair(self._secret).agree(self._public_of(node) or b"")

    def accepts(self, public: bytes, node: str = "") -> bool:
        """Whether masks can be made with a node that has announced this key."""
        if not public or (public[-1] ^ self.public[-1]) & _BOUND:
            return False
        try:
            self._agreed(node, public)
        except RemoteProtocolError:
            return False
        return True

    def mask(self, words: bytes, roster: Roster) -> bytes:
        """The words, under all masks.

        Args:
            words: the same every time, since the masks of one roster are.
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
        """The key of the node's own mask in this `boot` or an earlier one; reveal it for one roster
        only."""
        return self._own(digest_of(roster), boot or self._boot)

    @staticmethod
    def total(masked: Sequence[tuple[bytes, bytes]]) -> bytes:
        """The sum of a roster, from each member's masked words and the key of its own mask."""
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
        """The secret of one boot."""
        return derive(self._secret + boot.encode(), b"sum life", PRIVATE_BYTES)

    def _own(self, digest: bytes, boot: str) -> bytes:
        return derive(self._of(boot) + digest, b"own mask", KEY_BYTES)


def digest_of(roster: Roster) -> bytes:
    """What all masks of a roster are bound to."""
    digest = blake2b()
    for node, public in sorted(roster.items()):
        name = node.encode()
        digest.update(len(name).to_bytes(4) + name + public)
    return digest.digest()
