"""A CURVE key signs, and its public key checks that with a library's Ed25519."""

import pytest
import zmq
from zmq.utils import z85

from p2pgan.daemon.network.signatures import is_signed, signature_of


def pair(seed):
    secret = z85.encode(bytes((seed * 37 + 11 * place) % 256 for place in range(32)))
    return zmq.curve_public(secret).decode(), secret.decode()


@pytest.mark.parametrize("seed", range(12))
def test_only_the_owner_signs_and_only_that_message(seed):
    (public, secret), (other, _) = pair(seed), pair(seed + 1)
    signature = signature_of(b"verdict", secret)
    assert is_signed(b"verdict", signature, public)
    assert not is_signed(b"verdict.", signature, public)
    assert not is_signed(b"verdict", signature, other)
    assert not is_signed(b"verdict", signature[:-1], public)
