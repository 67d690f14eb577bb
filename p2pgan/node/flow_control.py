"""Limits the bytes that a sender has in flight on one connection.

A message has to wait behind all bytes that its connection has already accepted. So unconfirmed
bytes are limited to a window of about half a second. The receiver confirms bytes by acknowledging
a vector, or by sending a `Credit` for a chunk that requests one. A chunk does that after each
half window, so small vectors need no credit and large ones two per window.

The bytes confirmed between a chunk and its credit give the rate. The window doubles while the
rate allows, and shrinks to the rate when a chunk takes over half a second. A link with a longer
latency stays at the least window.

Bytes unconfirmed after a multiple of the usual time are written off, and the window is halved. A
lost chunk or credit therefore only pauses the link.
"""

from dataclasses import dataclass, field
from typing import Final

import msgspec

from p2pgan.protocol.messages import Chunk, Credit, VectorAck

WINDOW_S: Final = 0.5
"""Target time in flight. Probes queue behind this data, and time out after a second or more."""

START_WINDOW: Final = 1_048_576
"""Initial window in bytes: two of the largest chunks, since most links are fast."""

LEAST_WINDOW: Final = 65_536
"""Minimum window in bytes. It fills a 128 KB/s link; smaller ones are mostly overhead."""

MOST_WINDOW: Final = 4_194_304
"""Maximum window in bytes. It takes 4 ms at 1 GB/s, far longer than one loop iteration."""

PIECES: Final = 2
"""Minimum number of chunks per window, so that one arrives while another is in flight."""

PATIENCE_S: Final = 15.0
"""Initial timeout for credit, equal to the timeout of a silent connection."""

LEAST_PATIENCE_S: Final = 2.0
PATIENCE: Final = 4
"""The timeout for credit is this multiple of the last delay, and at least `LEAST_PATIENCE_S`."""

MARKS_MAX: Final = 1024
"""Maximum number of unconfirmed chunks tracked; answers to later chunks confirm older ones."""


class Mark(msgspec.Struct, frozen=True):
    """A sent chunk whose receipt the peer has yet to confirm, with the time of sending."""

    chunk: Chunk
    sent: int
    """Total vector bytes sent on the connection, up to the end of this chunk."""
    sent_s: float
    credited: int
    """Total bytes that had been confirmed when this chunk was sent."""

    def is_meant(self, answer: Credit | VectorAck) -> bool:
        """Returns whether the peer's `answer` confirms this chunk.

        A `Credit` names a chunk by its end offset. A `VectorAck` confirms a payload's last chunk.
        """
        chunk = self.chunk
        if chunk.exchange != answer.exchange:
            return False
        return chunk.end == answer.bytes if isinstance(answer, Credit) else chunk.is_last


@dataclass(slots=True)
class FlowControl:
    """The flow control of one connection: an adaptive limit (window) on unconfirmed bytes.

    The receiver confirms bytes with `Credit` and `VectorAck` messages. The window stays between
    `LEAST_WINDOW` and `MOST_WINDOW`.
    """

    window: int = START_WINDOW
    _sent: int = 0
    _credited: int = 0
    _asked: int = 0
    """Total bytes sent up to the end of the latest chunk that requested credit."""
    _marks: list[Mark] = field(default_factory=list)
    _latest_s: float = 0.0
    """The time of the latest send or credit."""
    _patience_s: float = PATIENCE_S

    @property
    def on_the_way(self) -> int:
        """The number of bytes that were sent and that the receiver has not confirmed yet."""
        return self._sent - self._credited

    def size(self, most: int) -> int:
        """Returns the next chunk's size in bytes: `most`, or less if the send window is small."""
        return min(most, self.window // PIECES)

    def has_room(self, size: int, now: float) -> bool:
        """Returns whether the send window allows `size` more bytes now.

        If the window is full and a confirmation is overdue, the unconfirmed bytes are assumed lost,
        the window is halved, and sending may go on.
        """
        if not self.on_the_way or self.on_the_way + size <= self.window:
            return True
        if now < self.resumes_s:
            return False
        self._credited = self._asked = self._sent
        self.window = max(LEAST_WINDOW, self.window // 2)
        return True

    @property
    def resumes_s(self) -> float:
        """The time at which unconfirmed bytes are assumed lost, so that sending can go on."""
        return self._latest_s + self._patience_s

    def asks(self, size: int) -> bool:
        """Returns whether the next chunk, of `size` bytes, should request a confirmation."""
        heard = max(self._credited, self._asked)
        return self._sent + size - heard >= self.window // 2

    def send(self, chunk: Chunk, now: float) -> None:
        self._sent += chunk.end - chunk.begin
        self._latest_s = now
        if chunk.asks:
            self._asked = self._sent
        if chunk.asks or chunk.is_last:
            self._marks.append(Mark(chunk, self._sent, now, self._credited))
            del self._marks[:-MARKS_MAX]

    def credit(self, answer: Credit | VectorAck, now: float) -> None:
        """Handles the receiver's confirmation of a chunk, which also covers all bytes sent before.

        It frees space in the send window and adapts the window's size. A confirmation that matches
        no outstanding chunk is ignored.
        """
        for place, mark in enumerate(self._marks):
            if mark.is_meant(answer):
                del self._marks[: place + 1]
                self._credited, self._latest_s = max(self._credited, mark.sent), now
                self._adapt(mark, now)
                return

    def _adapt(self, mark: Mark, now: float) -> None:
        took_s = now - mark.sent_s
        usual_s = min(PATIENCE_S, PATIENCE * took_s)
        self._patience_s = max(LEAST_PATIENCE_S, usual_s)
        confirmed = mark.sent - mark.credited
        fitting = confirmed * WINDOW_S / took_s if took_s > 0 else MOST_WINDOW
        if took_s > WINDOW_S:
            self.window = int(min(self.window, max(LEAST_WINDOW, fitting)))
        elif fitting > self.window:
            self.window = int(min(fitting, 2 * self.window, MOST_WINDOW))
