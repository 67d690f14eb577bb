"""The state that all parts of a machine share."""

from collections.abc import Callable

from p2pgan.protocol.instructions import Instruction, Record
from p2pgan.protocol.links.handshake import Identity
from p2pgan.protocol.settings import MAX_CLOCK_JUMP, NodeSettings, OverlayView
from p2pgan.record.schema import Body


class Core:
    """The state that all parts of a node's state machine share.

    It holds the settings, the current time, the Lamport clock, and the instructions (actions for
    the I/O layer) that handling the current event has produced.
    """

    __slots__ = ("_instructions", "clock", "now", "on_record", "settings", "view")

    def __init__(self, settings: NodeSettings) -> None:
        self.settings = settings
        self.clock = 0
        self.now = 0.0
        self.view: OverlayView | None = None
        """The overlay of the live members; `None` without membership."""
        self.on_record: Callable[[Body], None] | None = None
        """Is told of every record that the machine logs."""
        self._instructions: list[Instruction] = []

    @property
    def us(self) -> Identity:
        return self.settings.identity

    def tick(self) -> int:
        """Increments the Lamport clock for a new message or log record, and returns its value."""
        self.clock += 1
        return self.clock

    def observe(self, clock: int) -> None:
        """Advances the Lamport clock past `clock`, the timestamp of a received message.

        The jump is capped at `MAX_CLOCK_JUMP`. A larger timestamp is not held against the sender,
        whose own clock a hostile node may have pushed ahead.
        """
        self.clock = max(self.clock, min(clock, self.clock + MAX_CLOCK_JUMP)) + 1

    def emit(self, instruction: Instruction) -> None:
        self._instructions.append(instruction)

    def log(self, body: Body) -> None:
        """Queues an instruction to write `body` to the node's log."""
        self._instructions.append(Record.of(body, self.tick()))
        if self.on_record is not None:
            self.on_record(body)

    def take(self) -> list[Instruction]:
        """Returns the instructions queued while handling the current event, and
        empties the queue."""
        taken, self._instructions = self._instructions, []
        return taken
