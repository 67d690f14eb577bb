"""Signed statements (Ed25519, RFC 8032), and the ticket that invites a site."""

import base64
import hashlib
import re
from functools import lru_cache
from typing import Annotated, Final, TypeVar

import msgspec
from Crypto.Signature import eddsa

from p2pgan.errors import ConfigError, RemoteProtocolError

Body = TypeVar("Body")

COUNT_MAX: Final = 2**40

Key = Annotated[bytes, msgspec.Meta(min_length=32, max_length=32)]
Digest = Annotated[str, msgspec.Meta(pattern=r"\A([0-9a-f]{64})?\Z")]
Count = Annotated[int, msgspec.Meta(ge=0, le=COUNT_MAX)]
Name = Annotated[str, msgspec.Meta(pattern=r"\A[^\W_][\w.-]{0,31}\Z")]
Address = Annotated[str, msgspec.Meta(pattern=r"\A(tcp://[\w.:\[\]-]{3,300})?\Z")]


_PREFIX: Final = "p2pgan1"


def digest_of(data: bytes) -> str:
    """Returns the SHA-256 of some bytes."""
    return hashlib.sha256(data).hexdigest()


def decoded(data: bytes, kind: type[Body], at: str) -> Body:
    """Decodes what another site has sent, or raises a `RemoteProtocolError`."""
    try:
        return msgspec.msgpack.decode(data, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise RemoteProtocolError(message=f"a message is malformed: {error}", at=at) from None


class Signed(msgspec.Struct, frozen=True):
    """An encoded message with its author's public key and signature, so any site can relay it."""

    body: Annotated[bytes, msgspec.Meta(max_length=65_536)]
    key: Key
    signature: Annotated[bytes, msgspec.Meta(max_length=64)]

    @property
    def id(self) -> str:
        return digest_of(self.key + self.body)

    def opened(self, kind: type[Body], study: str) -> Body:
        """Verifies the signature, and returns the signed content decoded as type `kind`.

        Raises:
            RemoteProtocolError: if the content is malformed, or the signature is not valid for the
                study with the id `study`.
        """
        if not _is_genuine(self, study):
            raise RemoteProtocolError(
                message="a message's digital signature is not valid for this study",
                at=kind.__name__.lower(),
            )
        return decoded(self.body, kind, kind.__name__.lower())


@lru_cache(maxsize=4096)
def _is_genuine(signed: Signed, study: str) -> bool:
    try:
        checker = eddsa.new(eddsa.import_public_key(signed.key), "rfc8032")
        checker.verify(study.encode() + signed.body, signed.signature)
    except ValueError:
        return False
    return True


class Signer:
    """Signs messages with a site's Ed25519 key.

    That key is derived from the site's secret connection (ZeroMQ CURVE) key, so that a site needs
    only one key file.
    """

    def __init__(self, secret: bytes) -> None:
        self._pair = eddsa.import_private_key(hashlib.sha256(b"p2pgan study" + secret).digest())
        self.key = self._pair.public_key().export_key(format="raw")

    def sign(self, statement: msgspec.Struct, study: str) -> Signed:
        """Encodes and signs `statement`. The signature is valid only in the study with the id
        `study`."""
        body = msgspec.msgpack.encode(statement)
        return Signed(body, self.key, eddsa.new(self._pair, "rfc8032").sign(study.encode() + body))


class Ticket(msgspec.Struct, frozen=True, array_like=True):
    """An invitation that lets one site join a study. `str(ticket)` is the text sent to that site.

    The expiry time is not part of the ticket; the inviting site stores it.
    """

    study: Key
    """The digest of the study's terms, which hold its settings."""
    inviter: Key
    """The inviter's public CURVE key."""
    address: Address
    name: Name
    secret: Key
    """The secret CURVE key with which the site connects until it is admitted."""

    def __str__(self) -> str:
        data = msgspec.msgpack.encode(self)
        text = base64.b32encode(data + hashlib.sha256(data).digest()[:5]).decode()
        return _PREFIX + text.lower().rstrip("=")

    @classmethod
    def of(cls, text: str) -> "Ticket":
        """Parses a ticket, ignoring the line breaks and punctuation that mail programs add."""
        word = re.sub(r"[\W_]", "", text, flags=re.ASCII).lower()
        letters = word.removeprefix(_PREFIX).upper()
        try:
            data = base64.b32decode(letters + "=" * (-len(letters) % 8))
            ticket = msgspec.msgpack.decode(data[:-5], type=cls)
        except (ValueError, msgspec.DecodeError):
            ticket = None
        if ticket is None or str(ticket) != word:
            hint = "copy all of the ticket that `p2pgan study invite` printed"
            raise ConfigError(
                message="the invitation ticket is incomplete or altered", at="TICKET", hint=hint
            )
        return ticket
