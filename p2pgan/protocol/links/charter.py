"""The charter: the settings, overlay and members that a newcomer needs to join a run.

Any caller that can reach a member may read it, part by part. Members keep no state per caller.
"""

import hashlib
from collections.abc import Callable, Sequence
from typing import Annotated, Final

import msgspec

from p2pgan.errors import RemoteProtocolError
from p2pgan.protocol.core import Core
from p2pgan.protocol.messages import (
    MAX_INVITATION_BYTES,
    PROTOCOL_VERSION,
    TABLE_DIGEST_BYTES,
    Inquire,
    Invitation,
    Member,
    Name,
    Refuse,
)

MAX_CHARTER_BYTES: Final = 2**24
"""The size limit of a charter: twenty times that of a run with thousands of nodes."""

MAX_CHARTER_MEMBERS: Final = 65_536
"""The largest overlay that fits into a charter."""

AT: Final = "what a member says of its run"


class Charter(msgspec.Struct, frozen=True, kw_only=True):
    """The description of a run that a member sends to a newcomer."""

    run: Name
    config: str
    """The shared settings, TOML."""
    overlay: str
    """The initial overlay, node-link JSON. With partial views, a star of `members`."""
    members: Annotated[tuple[Member, ...], msgspec.Meta(max_length=MAX_CHARTER_MEMBERS)]
    """All members, past and present. With partial views, the one asked and those it knows."""

    def encode(self) -> bytes:
        return msgspec.msgpack.encode(self)


def closed(core: Core, why: str = "") -> Refuse:
    """Returns the refusal that a node sends if it admits no newcomers."""
    text = f"run `{core.us.run}` admits nobody{why and f': {why}'}"
    return Refuse(clock=core.tick(), node=core.us.node, code="closed", text=text)


_decoder: msgspec.msgpack.Decoder[Charter] = msgspec.msgpack.Decoder(Charter)


def answer(inquire: Inquire, charter: bytes, clock: int) -> Invitation:
    """Returns the requested part of the charter, or the last part if it does not exist."""
    parts = max(1, -(-len(charter) // MAX_INVITATION_BYTES))
    part = min(inquire.part, parts - 1)
    begin = part * MAX_INVITATION_BYTES
    return Invitation(
        clock=clock,
        protocol=PROTOCOL_VERSION,
        digest=hashlib.blake2b(charter, digest_size=TABLE_DIGEST_BYTES).digest(),
        part=part,
        parts=parts,
        data=charter[begin : begin + MAX_INVITATION_BYTES],
    )


def read(ask: Callable[[Inquire], Invitation]) -> Charter:
    """Fetches all parts from one member through `ask`.

    Raises:
        RemoteProtocolError: if the answer is of another version, malformed, or keeps changing.
    """
    for _ in range(_TRIES):
        parts = _parts(ask)
        if parts is not None:
            return _decoded(b"".join(parts))
    raise RemoteProtocolError(
        message=f"the run's description changed while it was being read, {_TRIES} times in a row",
        at=AT,
        hint="try again when fewer nodes are joining or leaving",
    )


_TRIES: Final = 5


def _parts(ask: Callable[[Inquire], Invitation]) -> Sequence[bytes] | None:
    """Returns all parts of the charter, or `None` if it changed while they were fetched."""
    first = _asked(ask, 0)
    if first.parts * MAX_INVITATION_BYTES > MAX_CHARTER_BYTES:
        raise RemoteProtocolError(
            expected=f"at most {MAX_CHARTER_BYTES} bytes", got=f"{first.parts} parts", at=AT
        )
    parts = [first.data]
    for part in range(1, first.parts):
        invitation = _asked(ask, part)
        if (invitation.digest, invitation.part) != (first.digest, part):
            return None
        parts.append(invitation.data)
    return parts


def _asked(ask: Callable[[Inquire], Invitation], part: int) -> Invitation:
    invitation = ask(Inquire(clock=0, protocol=PROTOCOL_VERSION, part=part))
    if invitation.protocol != PROTOCOL_VERSION:
        raise RemoteProtocolError(
            expected=f"protocol version {PROTOCOL_VERSION}", got=f"{invitation.protocol}", at=AT,
            hint="install the same version of p2pgan on both sides",
        )  # fmt: skip
    return invitation


def _decoded(data: bytes) -> Charter:
    try:
        return _decoder.decode(data)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
        raise RemoteProtocolError(
            message="the member sent an invalid description of its run", at=AT
        ) from None
