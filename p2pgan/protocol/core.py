"""What all parts of a machine share: who we are, the Lamport clock, instructions in the making."""

from typing import Any

from p2pgan.protocol.instructions import Instruction, Record
from p2pgan.protocol.links.links import Identity
from p2pgan.protocol.settings import MAX_CLOCK_JUMP, NodeSettings, View
from p2pgan.record.schema import Body


class Core:
    """Settings, clock and the instructions of the event at hand."""

    __slots__ = ("_instructions", "clock", "now", "settings", "view")

    def __init__(self, settings: NodeSettings) -> None:
        self.settings = settings
        self.clock = 0
        self.now = 0.0
        self.view: View | None = None
        """The overlay of the members that are there; `None`: they do not watch each other."""
        self._instructions: list[Instruction] = []

    @property
    def us(self) -> Identity:
        """Who we are."""
        return self.settings.identity

    def tick(self) -> int:
        """The clock of the message or record that is about to be written."""
        self.clock += 1
        return self.clock

    def observe(self, clock: int) -> None:
        """Follows a message's clock, by `MAX_CLOCK_JUMP` at most.

        A clock that is further ahead is no fault: its sender may be an honest peer that was pushed
        by somebody else.
        """
        self.clock = max(self.clock, min(clock, self.clock + MAX_CLOCK_JUMP)) + 1

    def emit(self, instruction: Instruction) -> None:
        """Adds an instruction to those of this event."""
        self._instructions.append(instruction)

    def log(self, body: Body) -> None:
        """Emits a record."""
        self.emit(Record.of(body, self.tick()))

    def record(self, kind: str, **fields: Any) -> None:
        """The untyped form of `log`, for programs written for 0.1.0."""
        self.emit(Record(kind=kind, fields=fields, clock=self.tick()))

    def take(self) -> list[Instruction]:
        """The instructions of this event; the next one begins with none."""
        taken, self._instructions = self._instructions, []
        return taken
