"""Envelopes on the wire."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.daemon.network.circuits.sealing import (
    MARK,
    Accept,
    Close,
    Data,
    Open,
    decode,
    encode,
    is_envelope,
)
from p2pgan.errors import RemoteProtocolError
from p2pgan.protocol.frames import sealed

ID = b"12345678"


@pytest.mark.parametrize(
    "envelope", [Open(ID, "é", "b", bytes(32)), Accept(ID), Data(ID), Close(ID, "full")]
)
def test_an_envelope_comes_back_and_no_changed_one_does(envelope):
    frame = encode(envelope)
    assert is_envelope(memoryview(frame))
    assert decode(memoryview(frame)) == envelope
    for place in range(len(frame)):
        with pytest.raises(RemoteProtocolError):
            decode(frame[:place] + bytes([frame[place] ^ 4]) + frame[place + 1 :])


@given(st.binary(max_size=11))
def test_rubbish_with_a_right_checksum_is_refused(body):
    with pytest.raises(RemoteProtocolError):
        decode(sealed(MARK + body))
