"""Limits the size of a message, and that of a signed statement."""

from typing import Final

from p2pgan.errors import RemoteProtocolError
from p2pgan.study.signing import Signed

WORDS_BYTES: Final = 2_000_000
"""The size limit of a message, not counting its vectors."""

STATEMENT_BYTES: Final = 4096
"""The size limit of what an ordinary member signs. A status that lists 64 voters takes 3,300."""


def check_size(signed: Signed, at: str) -> None:
    """Refuses a padded statement, which would make the messages that pass it on too long."""
    if len(signed.body) > STATEMENT_BYTES:
        message = f"a signed statement has more than {STATEMENT_BYTES:,} bytes"
        raise RemoteProtocolError(message=message, at=at)
