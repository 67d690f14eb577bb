"""Formats the time of a record for display."""

from datetime import UTC, datetime, time

from p2pgan.record.schema import Record, RunStarted


class RecordClock:
    """Converts the timestamps of log records to times for display.

    Real runs show the time of day (UTC), and simulations with a virtual clock show simulated
    seconds. Call `see` with the log's first record before anything else.
    """

    def __init__(self) -> None:
        self.is_virtual = False
        self._first: datetime | None = None

    def see(self, record: Record) -> None:
        if self._first is None:
            self._first = record.wall
        if isinstance(record.body, RunStarted):
            self.is_virtual |= record.body.time == "virtual"

    def since_s(self, record: Record) -> float:
        """Returns the seconds from the start of the run to `record`."""
        if self.is_virtual:
            return record.time_s
        return (record.wall - self._first).total_seconds() if self._first else 0.0

    def on_first_day(self, of_day: time) -> datetime:
        """Combines a time of day (UTC) with the date on which the run began."""
        assert self._first is not None, "it has seen no record yet"
        return datetime.combine(self._first.astimezone(UTC).date(), of_day, UTC)

    def text(self, record: Record) -> str:
        """Returns a record's time, at least twelve characters wide."""
        if self.is_virtual:
            return f"{record.time_s:>10.3f} s"
        return record.wall.astimezone(UTC).strftime("%H:%M:%S.%f")[:-3]
