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
    """What a node needs to join a run in progress: the run's settings, overlay and members."""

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
    """Returns the message that tells a node it cannot join this run. `why` is
    an optional reason."""
    text = f"run `{core.us.run}` admits nobody{why and f': {why}'}"
    return Refuse(clock=core.tick(), node=core.us.node, code="closed", text=text)


_decoder: msgspec.msgpack.Decoder[Charter] = msgspec.msgpack.Decoder(Charter)


def answer(inquire: Inquire, charter: bytes, clock: int) -> Invitation:
    """Returns the part of the encoded run description (`charter`) that a joining node asked for.

    If the requested part number is too high, the last part is returned.
    """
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
    """Downloads the description of a run, part by part, from a node that is in the run.

    `ask` sends one request to that node and returns its reply.

    Raises:
        RemoteProtocolError: if the node has another protocol version, or the description is
            malformed or keeps changing.
    """
    for _ in range(_TRIES):
        parts = _parts(ask)
        if parts is not None:
            return _decoded(b"".join(parts))
    raise RemoteProtocolError(
        message=f"cannot join: the run's member list changed during all {_TRIES} tries to fetch it",
        at=AT,
        hint="try again when fewer nodes are joining or leaving",
    )


_TRIES: Final = 5


def _parts(ask: Callable[[Inquire], Invitation]) -> Sequence[bytes] | None:
    """Fetches all parts of a run's description. Returns `None` if it changed in the meantime."""
    first = _asked(ask, 0)
    if first.parts * MAX_INVITATION_BYTES > MAX_CHARTER_BYTES:
        raise RemoteProtocolError(
            message=f"the run's description exceeds p2pgan's limit of {MAX_CHARTER_BYTES} bytes",
            at=AT,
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
        behind = "that" if invitation.protocol < PROTOCOL_VERSION else "this"
        raise RemoteProtocolError(
            message=f"the contacted node uses protocol version {invitation.protocol}, "
            f"but this one uses {PROTOCOL_VERSION}", at=AT,
            hint=f"upgrade p2pgan at {behind} node",
        )  # fmt: skip
    return invitation


def _decoded(data: bytes) -> Charter:
    try:
        return _decoder.decode(data)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
        raise RemoteProtocolError(
            message="cannot join: the contacted node sent an invalid description of its run", at=AT
        ) from None
