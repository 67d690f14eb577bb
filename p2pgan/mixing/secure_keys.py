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
# Fixed-point encoding: weighted networks become integers modulo 2³², whose sum is the mean.
#
# Masks cancel exactly only in integer arithmetic, so values are masked in fixed point. A worker
# multiplies its values by its weight in the mean, and clips them to the same fraction of the range.
# The weights add up to at most 1, so the sum never overflows, however many workers there are.
#
# Shape letter: P values.

WORD: Final = np.dtype("<u4")
"""The type of a masked value, which has the same size as the float32 that it replaces."""

MOST: Final = 2**31 - 1
"""The largest absolute value of a sum."""


def step(limit: float) -> float:
    """Returns the resolution of the 32-bit fixed-point encoding of values in `[-limit, limit]`."""
    return limit / (MOST + 1)


def _whole(vector_P: np.ndarray, weight: float, limit: float) -> np.ndarray:
    """Returns `weight * vector_P` in whole fixed-point units, as float64.

    Values of `vector_P` beyond `±limit` are clipped. NaN is preserved.
    """
    most = np.floor(MOST * weight)
    values_P = np.rint(vector_P.astype(np.float64) * (weight / step(limit)))
    clipped_P: np.ndarray = np.clip(values_P, -most, most, out=values_P)
    return clipped_P


def clipped(vector_P: np.ndarray, limit: float) -> int:
    """Returns the number of values whose magnitude exceeds `limit`."""
    return int(np.count_nonzero(np.abs(vector_P) > limit))


def encode(vector_P: np.ndarray, weight: float, limit: float) -> np.ndarray:
    """Encodes `weight * vector_P` as 32-bit fixed-point integers, to be masked and summed.

    Args:
        vector_P: float32, finite.
        weight: in (0, 1]. The weights of all summed vectors must add up to at most 1.
        limit: the largest absolute value. Larger values are clipped, so they never wrap around.
    """
    whole_P: np.ndarray = _whole(vector_P, weight, limit).astype(np.int64).astype(WORD)
    return whole_P


def decode(sum_P: np.ndarray, weight: float, limit: float) -> np.ndarray:
    """Converts a sum (modulo 2³²) of vectors from `encode` into their weighted mean, as float32.

    Args:
        sum_P: the sum of the encoded vectors.
        weight: the total of the weights that they were encoded with.
        limit: the largest absolute value, as passed to `encode`.
    """
    mean_P: np.ndarray = (sum_P.view("<i4") * (step(limit) / weight)).astype(np.float32)
    return mean_P


def rounded(vector_P: np.ndarray, weight: float, limit: float) -> np.ndarray:
    """Returns the vector with the rounding and clipping of `encode` applied; float32, NaN kept.

    Averaging such vectors matches `encode` and `decode`, up to float32 rounding.
    """
    values_P: np.ndarray = (_whole(vector_P, weight, limit) * (step(limit) / weight)).astype(
        np.float32
    )
    return values_P


# --------------------------------------------------------------------------------------------------
# Shamir's secret sharing: a threshold of shares recovers a secret, and fewer reveal nothing.
#
# Source: Shamir 1979, "How to share a secret". A secret is the value of a random polynomial at 0,
# and a share is its value elsewhere. This is the only cryptography that we implement ourselves:
# existing libraries take 40 to 60 ms to recover one secret from 14 shares, and 20 workers need 20
# secrets per round. Here the Lagrange weights are computed once for all secrets, and each secret
# takes microseconds.

PRIME: Final = 2**128 - 159
"""The largest prime below 2¹²⁸."""

SECRET_BYTES: Final = 16
"""Size of a secret, and of a share."""

Random = Callable[[int], bytes]
"""A function that returns the given number of random bytes."""


def draw(random: Random) -> int:
    """Returns a uniformly random secret below `PRIME`."""
    while (number := int.from_bytes(random(SECRET_BYTES))) >= PRIME:
        pass  # once in 2¹²⁰
    return number


def split(secret: int, places: Sequence[int], threshold: int, random: Random) -> dict[int, int]:
    """Splits a secret with Shamir's scheme, and returns each holder's share, by holder number.

    Args:
        secret: below `PRIME`.
        places: the holders' distinct numbers, counted from 1.
        threshold: the number of shares needed to recover the secret.
        random: the secret source of the polynomial's coefficients.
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
    """Returns the Lagrange coefficients that recover a Shamir secret from some holders' shares.

    `places` are the holders' numbers. There must be at least as many as the sharing threshold.
    """
    lagrange = {}
    for place in places:
        above = below = 1
        for other in places:
            if other != place:
                above = above * other % PRIME
                below = below * (other - place) % PRIME
        lagrange[place] = above * pow(below, -1, PRIME) % PRIME
    return lagrange


def join(shares: Mapping[int, int], weights: Mapping[int, int]) -> int:
    """Recovers a Shamir secret from `shares` and their Lagrange coefficients `weights`.

    Both are keyed by holder number. Only the holders in `weights` are used.
    """
    return sum(shares[place] * weight for place, weight in weights.items()) % PRIME


PRIVATE_BYTES: Final = 32
PUBLIC_BYTES: Final = 32
KEY_BYTES: Final = 16
"""The size of an AES-128 key."""

TAG_BYTES: Final = 16
"""Size of the authentication tag of a sealed message."""

_NONCE: Final = bytes(12)
"""A fixed nonce is safe, because each key encrypts one message or generates one mask."""

_WORDS_AT_ONCE: Final = 65_536
"""The number of mask words added at a time: 256 KiB, which fit the cache. Whole masks of 5.5 MB
take several times as long, because their memory is newly allocated each time."""


def derive(secret: bytes, purpose: bytes, size: int = KEY_BYTES) -> bytes:
    """Derives an independent key from a secret for each purpose.

    Args:
        secret: at least 16 unpredictable bytes, and the context to bind the key to.
        purpose: at most 16 bytes.
        size: at most 64.
    """
    return blake2b(secret, digest_size=size, person=purpose).digest()


class AgreementKeys:
    """An X25519 key pair from 32 random bytes."""

    def __init__(self, private: bytes) -> None:
        self._private = import_x25519_private_key(private)
        self.public = bytes(self._private.public_key().export_key(format="raw"))

    def agree(self, other: bytes) -> bytes:
        """Returns the Diffie-Hellman secret shared with the owner of the public key `other`.

        Raises:
            RemoteProtocolError: if that key is invalid.
        """
        try:
            key = import_x25519_public_key(other)
            return bytes(key_agreement(static_priv=self._private, static_pub=key, kdf=bytes))
        except ValueError:
            raise _wrong("a peer sent an invalid public key for secure aggregation") from None


def seal(key: bytes, data: bytes) -> bytes:
    """Encrypts and authenticates data. The key must never be used again."""
    sealed, tag = AES.new(key, AES.MODE_GCM, nonce=_NONCE).encrypt_and_digest(data)
    return sealed + tag


def unseal(key: bytes, sealed: bytes) -> bytes:
    """Verifies and decrypts the output of `seal`.

    Raises:
        RemoteProtocolError: if the data was sealed with another key, or was modified.
    """
    data, tag = sealed[:-TAG_BYTES], sealed[-TAG_BYTES:]
    try:
        return AES.new(key, AES.MODE_GCM, nonce=_NONCE).decrypt_and_verify(data, tag)
    except ValueError:
        raise _wrong("cannot decrypt a peer's secret shares: wrong key or modified data") from None


def add_mask(key: bytes, sum_P: np.ndarray, *, sign: int = 1) -> None:
    """Adds a pseudorandom mask, generated from `key`, to the integer array `sum_P` in place.

    With `sign=-1` it subtracts the mask. The integers wrap around on overflow.
    """
    stream = AES.new(key, AES.MODE_CTR, nonce=_NONCE)
    zeros = bytes(sum_P.itemsize * min(_WORDS_AT_ONCE, len(sum_P)))
    part = bytearray(zeros)
    mask_W = np.frombuffer(part, dtype=sum_P.dtype)
    change = np.add if sign > 0 else np.subtract
    for start in range(0, len(sum_P), _WORDS_AT_ONCE):
        sum_W = sum_P[start : start + _WORDS_AT_ONCE]
        stream.encrypt(zeros, output=part)
        change(sum_W, mask_W[: len(sum_W)], out=sum_W)


def _wrong(message: str) -> RemoteProtocolError:
    return RemoteProtocolError(message=message, at="secure aggregation")
