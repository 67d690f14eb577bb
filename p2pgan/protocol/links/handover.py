"""Hands the networks that a run starts from to a node that lacks them. It does no I/O.

The node asks all neighbors for the first part of the file, and takes the rest from the first one
that answers. That works on a connection in either direction, and the neighbor keeps no state. Each
site's file may have its own discriminator, so the parts of two files are never joined.
"""

import hashlib
import math
from collections.abc import Callable, Collection, Iterable
from typing import Final

from msgspec import UNSET

from p2pgan.protocol import events as ev
from p2pgan.protocol.instructions import Reply, Send
from p2pgan.protocol.messages import (
    MAX_INVITATION_BYTES,
    TABLE_DIGEST_BYTES,
    AskStart,
    Begun,
    Findings,
    Inquire,
    Message,
    StartPart,
)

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
