"""Signs with a node's CURVE key, so that anyone who has the group file can check the signature.

The key is an X25519 key, and XEdDSA (Perrin 2016) makes an Ed25519 signature with it. Keys are
given as text, as key files and group files have them.
"""

import secrets
from hashlib import sha512
from typing import Any, Final

from Crypto.Signature import eddsa
from zmq.utils import z85

_PRIME: Final = 2**255 - 19
_ORDER: Final = 2**252 + 27742317777372353535851937790883648493

_BASE: Final = eddsa.import_public_key(bytes.fromhex("58" + "66" * 31)).pointQ
_NONCE_PREFIX: Final = b"\xfe" + b"\xff" * 31


def signature_of(message: bytes, secret_key: str) -> bytes:
    """Returns the 64 bytes of a signature."""
    secret = _number(z85.decode(secret_key)) & (2**254 - 8) | 2**254
    if _encoded(_BASE * secret)[-1] & 0x80:  # an X25519 key does not tell the sign, so it is 0
        secret = -secret
    secret %= _ORDER
    nonce = _hashed(_NONCE_PREFIX, _bytes(secret), message, secrets.token_bytes(64))
    commitment = _encoded(_BASE * nonce)
    challenge = _hashed(commitment, _encoded(_BASE * secret), message)
    return commitment + _bytes((nonce + challenge * secret) % _ORDER)


def is_signed(message: bytes, signature: bytes, public_key: str) -> bool:
    """Returns whether the owner of a key has signed this message."""
    u = _number(z85.decode(public_key)) % 2**255
    try:
        key = eddsa.import_public_key(_bytes((u - 1) * pow(u + 1, -1, _PRIME) % _PRIME))
        eddsa.new(key, "rfc8032").verify(message, signature)
    except ValueError:
        return False
    return True


def _encoded(point: Any) -> bytes:
    return _bytes(int(point.y) | (int(point.x) & 1) << 255)


def _hashed(*parts: bytes) -> int:
    return _number(sha512(b"".join(parts)).digest()) % _ORDER


def _number(data: bytes) -> int:
    return int.from_bytes(data, "little")


def _bytes(number: int) -> bytes:
    return number.to_bytes(32, "little")
