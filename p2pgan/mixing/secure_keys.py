"""Primitives of secure aggregation: fixed-point words, secret sharing, keys and masks.

X25519 (RFC 7748) and AES-128 come from PyCryptodome, which has no dependencies; its AES-CTR makes
masks six times as fast as its ChaCha20. BLAKE2b (RFC 7693) is Python's own.
"""

from collections.abc import Callable, Mapping, Sequence
from hashlib import blake2b
from typing import Final

import numpy as np
from Crypto.Cipher import AES
from Crypto.Protocol.DH import import_x25519_private_key, import_x25519_public_key, key_agreement

from p2pgan.errors import RemoteProtocolError

# --------------------------------------------------------------------------------------------------
# Weighted networks as whole numbers modulo 2³², whose sum is the weighted mean.
#
# Masks cancel to the last bit in whole numbers alone, so what is masked is in fixed point. A
# worker multiplies its values by its own share in the mean, and bounds them by the same share of
# the range: shares add up to 1 at most, so that no sum ever leaves the range, however many
# workers there are.
#
# Shape letter: P values.

WORD: Final = np.dtype("<u4")
"""A masked number, as large as the float32 number in whose place it is sent."""

MOST: Final = 2**31 - 1
"""The largest sum, either side of 0."""


def step(limit: float) -> float:
    """The value of one unit; each worker's rounding error is at most half of it."""
    return limit / (MOST + 1)


def _whole(vector_P: np.ndarray, weight: float, limit: float) -> np.ndarray:
    """The vector's share in the mean in whole steps, float64; NaN stays."""
    most = np.floor(MOST * weight)
    values_P = np.rint(vector_P.astype(np.float64) * (weight / step(limit)))
    clipped_P: np.ndarray = np.clip(values_P, -most, most, out=values_P)
    return clipped_P


def clipped(vector_P: np.ndarray, limit: float) -> int:
    """How many values are beyond the limit."""
    return int(np.count_nonzero(np.abs(vector_P) > limit))


def encode(vector_P: np.ndarray, weight: float, limit: float) -> np.ndarray:
    """A vector's share in the mean, `(P,)` words.

    Args:
        vector_P: float32, finite.
        weight: in (0, 1]; those of all that are added up must not exceed 1 together.
        limit: the largest absolute value; what is beyond it is clipped, and never wraps.
    """
    whole_P: np.ndarray = _whole(vector_P, weight, limit).astype(np.int64).astype(WORD)
    return whole_P


def decode(sum_P: np.ndarray, weight: float, limit: float) -> np.ndarray:
    """The mean, float32 `(P,)`, of what was added up modulo 2³².

    Args:
        sum_P: words.
        weight: those of all that were added up, together.
        limit: as in `encode`.
    """
    mean_P: np.ndarray = (sum_P.view("<i4") * (step(limit) / weight)).astype(np.float32)
    return mean_P


def rounded(vector_P: np.ndarray, weight: float, limit: float) -> np.ndarray:
    """A vector as it counts in a mean in fixed point, float32; NaN stays.

    The mean of such vectors is that of `encode` and `decode`, up to float32's own rounding.
    """
    values_P: np.ndarray = (_whole(vector_P, weight, limit) * (step(limit) / weight)).astype(
        np.float32
    )
    return values_P


# --------------------------------------------------------------------------------------------------
# Shamir's secret sharing: so many shares tell a secret, and one less tells nothing of it.
#
# Source: Shamir 1979, "How to share a secret". A secret is the value at 0 of a random polynomial,
# and a share its value elsewhere. It is arithmetic, and the only part of cryptography here that
# no library does for us: those that there are take 40 to 60 ms to put one secret together from 14
# shares, and 20 workers need 20 of them in every round. Weights that all secrets have in common
# are computed once here, and a secret takes some microseconds.

PRIME: Final = 2**128 - 159
"""The largest below 2¹²⁸."""

SECRET_BYTES: Final = 16
"""Size of a secret, and of a share."""

Random = Callable[[int], bytes]
"""So many random bytes."""


def draw(random: Random) -> int:
    """A secret: a number below `PRIME`, each as likely as the others."""
    while (number := int.from_bytes(random(SECRET_BYTES))) >= PRIME:
        pass  # once in 2¹²⁰
    return number


def split(secret: int, places: Sequence[int], threshold: int, random: Random) -> dict[int, int]:
    """Each holder's share of a secret.

    Args:
        secret: below `PRIME`.
        places: numbers of those who get one, from 1, all different.
        threshold: how many of them can tell the secret.
        random: secret source of the polynomial.
    """
    assert 0 < threshold <= len(places)
    assert 0 not in places, "the secret itself is there"
    coefficients = [draw(random) for _ in range(threshold - 1)]
    shares = {}
    for place in places:
        value = 0
        for coefficient in coefficients:
            value = (value + coefficient) * place % PRIME
        shares[place] = (value + secret) % PRIME
    return shares


def weights(places: Sequence[int]) -> dict[int, int]:
    """Lagrange's polynomials at 0, for at least a threshold of places."""
    found = {}
    for place in places:
        above = below = 1
        for other in places:
            if other != place:
                above = above * other % PRIME
                below = below * (other - place) % PRIME
        found[place] = above * pow(below, -1, PRIME) % PRIME
    return found


def join(shares: Mapping[int, int], weights: Mapping[int, int]) -> int:
    """The secret, from the shares at the places of the `weights`."""
    return sum(shares[place] * weight for place, weight in weights.items()) % PRIME


PRIVATE_BYTES: Final = 32
PUBLIC_BYTES: Final = 32
KEY_BYTES: Final = 16
"""Of AES-128."""

TAG_BYTES: Final = 16
"""Size of the authentication tag of a sealed message."""

_NONCE: Final = bytes(12)
"""Every key seals one message, or grows into one mask."""

_WORDS_AT_ONCE: Final = 65_536
"""Words of a mask added at a time: 256 KiB, in the cache. Whole masks of 5.5 MB take several times
as long, since their memory comes fresh from the system."""


def derive(secret: bytes, purpose: bytes, size: int = KEY_BYTES) -> bytes:
    """Derives an independent key from a secret for each purpose.

    Args:
        secret: at least 16 unpredictable bytes, and the context to bind the key to.
        purpose: at most 16 bytes.
        size: at most 64.
    """
    return blake2b(secret, digest_size=size, person=purpose).digest()


class KeyPair:
    """An X25519 key pair from 32 random bytes."""

    def __init__(self, private: bytes) -> None:
        self._private = import_x25519_private_key(private)
        self.public = bytes(self._private.public_key().export_key(format="raw"))

    def agree(self, other: bytes) -> bytes:
        """The secret shared with the owner of a public key; `RemoteProtocolError` if that is
        invalid."""
        try:
            key = import_x25519_public_key(other)
            return bytes(key_agreement(static_priv=self._private, static_pub=key, kdf=bytes))
        except ValueError:
            raise _wrong("a public key") from None


def seal(key: bytes, data: bytes) -> bytes:
    """Encrypts and authenticates data. The key must never be used again."""
    sealed, tag = AES.new(key, AES.MODE_GCM, nonce=_NONCE).encrypt_and_digest(data)
    return sealed + tag


def unseal(key: bytes, sealed: bytes) -> bytes:
    """Decrypts what `seal` has made.

    Raises:
        RemoteProtocolError: it was sealed with another key, or changed.
    """
    data, tag = sealed[:-TAG_BYTES], sealed[-TAG_BYTES:]
    try:
        return AES.new(key, AES.MODE_GCM, nonce=_NONCE).decrypt_and_verify(data, tag)
    except ValueError:
        raise _wrong("what was sealed for us") from None


def add_mask(key: bytes, sum_P: np.ndarray, *, sign: int = 1) -> None:
    """Adds (`sign=-1`: subtracts) the pseudorandom words of a one-time key, modulo 2³² or 2⁶⁴."""
    stream = AES.new(key, AES.MODE_CTR, nonce=_NONCE)
    zeros = bytes(sum_P.itemsize * min(_WORDS_AT_ONCE, len(sum_P)))
    part = bytearray(zeros)
    mask_W = np.frombuffer(part, dtype=sum_P.dtype)
    change = np.add if sign > 0 else np.subtract
    for start in range(0, len(sum_P), _WORDS_AT_ONCE):
        sum_W = sum_P[start : start + _WORDS_AT_ONCE]
        stream.encrypt(zeros, output=part)
        change(sum_W, mask_W[: len(sum_W)], out=sum_W)


def _wrong(expected: str) -> RemoteProtocolError:
    return RemoteProtocolError(expected=expected, got="something else", at="masks of a round")
