"""What is taken of the cryptographic library, against the standards' own examples."""

import numpy as np
import pytest

from p2pgan.errors import RemoteProtocolError
from p2pgan.mixing.secure_keys import TAG_BYTES, WORD, AgreementKeys, add_mask, derive, seal, unseal

KEY = bytes(range(16))

BOB = "5dab087e624a8a4b79e17f8b83800ee66f3bb1292618b6fd1c2f8b27ff88e0eb"
BOB_PUBLIC = "de9edb7d7b7dc1b4d35b61c2ece435373f8343c85b78674dadfc7e146f882b4f"
ALICE_PUBLIC = "8520f0098930a754748b7ddcb43ef75a0dbf3a0d26381af4eba4a98eaa9b4e6a"
AGREED = "4a5d9d5ba4ce2de1728e3bf480350f25e07e21c947d19e3376f09b3c1e161742"
"""RFC 7748, section 6.1."""


def test_keys_are_those_of_the_standard():
    bob = AgreementKeys(bytes.fromhex(BOB))
    assert bob.public.hex() == BOB_PUBLIC
    assert bob.agree(bytes.fromhex(ALICE_PUBLIC)).hex() == AGREED


@pytest.mark.parametrize("other", [bytes(32), b"\1" + bytes(31), bytes(31), b""])
def test_what_is_no_key_is_refused(other):
    """A point of low order would make a secret that everybody knows."""
    with pytest.raises(RemoteProtocolError, match="invalid public key"):
        AgreementKeys(bytes.fromhex(BOB)).agree(other)


def test_what_is_sealed_opens_with_its_key_alone():
    sealed = seal(KEY, b"two shares")
    assert len(sealed) == len(b"two shares") + TAG_BYTES
    assert unseal(KEY, sealed) == b"two shares"
    broken = bytes([sealed[0] ^ 1]) + sealed[1:]
    for key, data in ((KEY[::-1], sealed), (KEY, broken), (KEY, sealed[:5]), (KEY, b"")):
        with pytest.raises(RemoteProtocolError, match="cannot decrypt"):
            unseal(key, data)


@pytest.mark.parametrize("size", [1, 3, 70_000, 131_072])
def test_a_mask_is_taken_away_as_it_was_added(size):
    """Beyond what is made at a time as well, and the head of a longer one is the same."""
    words_P = np.arange(size).astype(WORD)
    sum_P = words_P.copy()
    add_mask(KEY, sum_P)
    assert np.mean(sum_P == words_P) < 0.01 or size < 9
    longer_P = np.zeros(size + 9, WORD)
    add_mask(KEY, longer_P)
    assert np.array_equal(sum_P - words_P, longer_P[:size])
    add_mask(KEY, sum_P, sign=-1)
    assert np.array_equal(sum_P, words_P)


def test_a_mask_never_repeats_itself_and_is_even():
    mask_P = np.zeros(200_000, WORD)
    add_mask(KEY, mask_P)
    assert len(np.unique(mask_P)) > 199_900
    bits = np.unpackbits(mask_P.view(np.uint8))
    assert abs(bits.mean() - 0.5) < 5 * 0.5 / np.sqrt(len(bits))


def test_each_purpose_has_bytes_of_its_own():
    found = {derive(KEY, purpose) for purpose in (b"", b"a", b"b")}
    assert len(found | {derive(KEY + b"a", b"")}) == 4
    assert len(derive(KEY, b"a", 32)) == 32
