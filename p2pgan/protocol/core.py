"""The state that all parts of a machine share."""

from typing import Any

from p2pgan.protocol.instructions import Instruction, Record
from p2pgan.protocol.links.handshake import Identity
from p2pgan.protocol.settings import MAX_CLOCK_JUMP, NodeSettings, OverlayView
from p2pgan.record.schema import Body


class Core:
    """Settings, time, the Lamport clock, and the instructions for the current event."""

    __slots__ = ("_instructions", "clock", "now", "settings", "view")

    def __init__(self, settings: NodeSettings) -> None:
        self.settings = settings
        self.clock = 0
        self.now = 0.0
        self.view: OverlayView | None = None
        """The overlay of the live members; `None` without membership."""
        self._instructions: list[Instruction] = []

    @property
    def us(self) -> Identity:
        return self.settings.identity

    def tick(self) -> int:
        """Advances the clock for a new message or record, and returns it."""
        self.clock += 1
        return self.clock

    def observe(self, clock: int) -> None:
        """Advances the clock past a message's, by at most `MAX_CLOCK_JUMP`.

        A clock further ahead is not a fault: a hostile node may have pushed an honest sender's
        clock.
        """
        self.clock = max(self.clock, min(clock, self.clock + MAX_CLOCK_JUMP)) + 1

    def emit(self, instruction: Instruction) -> None:
        self._instructions.append(instruction)

    def log(self, body: Body) -> None:
        """Emits a record."""
        self._instructions.append(Record.of(body, self.tick()))

    def record(self, kind: str, **fields: Any) -> None:
        """Emits a log record from untyped fields. Programs written for 0.1.0 use this."""
        self.emit(Record(kind=kind, fields=fields, clock=self.tick()))

    def take(self) -> list[Instruction]:
        """Returns and clears the instructions for the current event."""
        taken, self._instructions = self._instructions, []
        return taken
