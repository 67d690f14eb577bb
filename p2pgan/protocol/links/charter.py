"""What a node that arrives needs of a run: its charter, and the networks that it starts from.

Any caller that can reach a member may read the charter, part by part. Members keep no state per
caller.

For the networks, the node asks all neighbors for the first part of their file, and takes the rest
from the first one that answers. That works on a connection in either direction. Each site's file
may have its own discriminator, so the parts of two files are never joined.
"""

import hashlib
import math
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Annotated, Final

import msgspec
from msgspec import UNSET

from p2pgan.errors import RemoteProtocolError
from p2pgan.protocol import events as ev
from p2pgan.protocol.core import Core
from p2pgan.protocol.instructions import Reply, Send
from p2pgan.protocol.messages import (
    MAX_INVITATION_BYTES,
    PROTOCOL_VERSION,
    TABLE_DIGEST_BYTES,
    AskStart,
    Begun,
    Findings,
    Inquire,
    Invitation,
    Member,
    Message,
    Name,
    Refuse,
    StartPart,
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
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        raise RemoteProtocolError(
            message="cannot join: the contacted node sent an invalid description of its run", at=AT
        ) from None


Connection = str | bytes
"""The name of a peer that this node has called, or the route of one that has called it."""

_PART_BYTES: Final = MAX_INVITATION_BYTES

_WINDOW_BYTES: Final = 32 * _PART_BYTES
"""What is asked for in advance. It is half of what ZeroMQ queues before it drops a reply."""

_SEARCH_S, _SILENCE_S = 0.5, 10.0
"""How often all neighbors are asked, and the silence after which the sending one is given up."""


def connection_of(event: ev.Answered | ev.Received) -> Connection:
    return event.peer if isinstance(event, ev.Answered) else event.route


def is_from_member(event: ev.Answered | ev.Received, nodes: Collection[str]) -> bool:
    """Returns whether the sender is one of `nodes`, as far as its key tells."""
    return isinstance(event, ev.Answered) or event.caller is None or event.caller in nodes


def sent_on(connection: Connection, message: Message) -> Send | Reply:
    if isinstance(connection, str):
        return Send(peer=connection, message=message)
    return Reply(route=connection, message=message)


class Giver:
    """Answers the nodes of one edition that ask what their run starts from."""

    def __init__(self, nodes: Collection[str], edition: str, fingerprint: str, file: bytes) -> None:
        self._nodes, self._file = nodes, file
        self.edition, self.fingerprint = edition, fingerprint
        self._digest = hashlib.blake2b(file, digest_size=TABLE_DIGEST_BYTES).digest()

    def part_for(self, event: object) -> list[Send | Reply]:
        """Returns the answer to an event if that is a request for a part of this node's file."""
        match event:
            case (
                ev.Answered(message=AskStart() as asked) | ev.Received(message=AskStart() as asked)
            ):
                is_ours = (asked.edition, asked.fingerprint) == (self.edition, self.fingerprint)
                data = self._file[asked.begin : asked.begin + _PART_BYTES]
                if is_ours and data and is_from_member(event, self._nodes):
                    part = StartPart(
                        clock=0,
                        digest=self._digest,
                        begin=asked.begin,
                        total_bytes=len(self._file),
                        data=data,
                    )
                    return [sent_on(connection_of(event), part)]
        return []

    def while_running(self, event: object) -> list[Send | Reply]:
        """Returns the answer of a node that has begun, to one that is still in the meeting."""
        match event:
            case ev.Received(message=Inquire(findings=Findings() as heard)):
                begun = Begun(clock=0, edition=self.edition, fingerprint=self.fingerprint)
                return [] if heard.edition is UNSET else [sent_on(event.route, begun)]
        return self.part_for(event)


class Taker:
    """Fetches the file with the generator of one fingerprint."""

    def __init__(self, edition: str, fingerprint: str, is_valid: Callable[[bytes], bool]) -> None:
        self._edition, self._fingerprint, self._is_valid = edition, fingerprint, is_valid
        self._source: Connection | None = None
        self._asked: list[Connection] = []
        self._unfit: set[Connection] = set()
        """The connections over which a whole file has come that was not valid."""
        self._digest, self._data, self._due_s = b"", bytearray(), -math.inf
        self.file: bytes | None = None
        """The whole file, once it has arrived and is valid."""

    def search(self, connections: Iterable[Connection], now: float) -> list[Send | Reply]:
        """Returns requests to all neighbors, if none is sending and it is time to ask again."""
        if self.file is not None or now < self._due_s:
            return []
        self._source, self._due_s = None, now + _SEARCH_S
        self._asked = [one for one in connections if one not in self._unfit]
        return [self._request(one, 0) for one in self._asked]

    def handle(self, event: object, now: float) -> list[Send | Reply]:
        """Takes the part that an event brings, if any, and returns the next requests."""
        match event:
            case (
                ev.Answered(message=StartPart() as part) | ev.Received(message=StartPart() as part)
            ):
                return self._take(connection_of(event), part, now)
        return []

    def _take(self, source: Connection, part: StartPart, now: float) -> list[Send | Reply]:
        if self.file is not None or source not in self._asked:
            return []
        held = len(self._data)
        if self._source is None:
            if part.digest != self._digest:
                self._digest, self._data, held = part.digest, bytearray(), 0
            self._source, wanted = source, range(held, held + _WINDOW_BYTES, _PART_BYTES)
        elif (source, part.digest, part.begin) == (self._source, self._digest, held):
            self._data += part.data
            wanted = range(held + _WINDOW_BYTES, held + _WINDOW_BYTES + 1)
        else:
            return []
        self._due_s = now + _SILENCE_S
        if len(self._data) < part.total_bytes:
            return [self._request(source, begin) for begin in wanted if begin < part.total_bytes]
        whole, self._data = bytes(self._data), bytearray()
        if self._is_valid(whole):
            self.file = whole
        else:
            self._unfit.add(source)
            self._asked, self._due_s = [], now
        return []

    def _request(self, connection: Connection, begin: int) -> Send | Reply:
        asked = AskStart(clock=0, edition=self._edition, fingerprint=self._fingerprint, begin=begin)
        return sent_on(connection, asked)
