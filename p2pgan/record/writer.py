"""Writes a log: appends records in a thread, rotates and compresses parts, and rewinds."""

import io
import os
import sys
import threading
import zlib
from collections import Counter, deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import copy_context
from datetime import UTC, datetime
from itertools import chain
from pathlib import Path
from types import TracebackType
from typing import Final, Self

import msgspec

from p2pgan.config.daemon import LogConfig
from p2pgan.errors import RecordError
from p2pgan.files import NO_ROOM, inherit_privacy, made_whole, with_room, write_atomic
from p2pgan.record.parts import (
    GZIP,
    HEAD_BYTES,
    LogLines,
    is_plain,
    latest_part,
    old_part,
    old_parts,
    packed,
)
from p2pgan.record.reader import skimmed, skimmed_on
from p2pgan.record.schema import LESSER, SCHEMA, Body, Envelope, RecordsDropped, encode, kind_of
from p2pgan.system.locks import alone_in


def rewind(log: Path, records: int) -> None:
    """Truncates a log to its first `records` records.

    Raises:
        RecordError: if the log has fewer records or cannot be written.
    """
    latest = latest_part(log)
    with made_whole(log, RecordError) as new, new.open("wb") as file:
        part, size = _end_of(log, records)
        lines = LogLines(log, after=part)
        while (left := size - file.tell()) and (chunk := lines.take()):
            file.write(chunk.lines[:left])
    while later := [path for number, path in old_parts(log).items() if number > part]:
        later[-1].unlink()
    if latest != log:
        latest.unlink()


def _end_of(log: Path, records: int) -> tuple[int, int]:
    """Returns the position in a log at which its first `records` records end.

    The position is (number of the last rotated file that lies wholly before it, byte offset in the
    following file). Raises `RecordError` if the log has fewer records.
    """
    lines, left = LogLines(log), records
    numbers = {path: number for number, path in old_parts(log).items()}
    for chunk in iter(lines.take, None):
        if left <= chunk.number:
            part = numbers.get(chunk.path, max(numbers.values(), default=0) + 1) - 1
            return part, lines.offset - len(chunk.lines.split(b"\n", left)[-1])
        left -= chunk.number
    raise RecordError(
        message=f"cannot resume: the log has only {records - left:,} of the {records:,} "
        "records that the run wrote",
        at=str(log),
        hint="start a new run from the saved weights with `--from CHECKPOINT`",
    )


@contextmanager
def exclusive(run: Path) -> Iterator[None]:
    """Locks a run directory, so that no second simulation can write to it meanwhile.

    It does nothing on systems without file locks.

    Raises:
        RecordError: if another simulation holds the lock.
    """
    refusal = RecordError(
        message="a simulation is already running in this run directory",
        at=str(run),
        hint="stop it first, with Ctrl-C or SIGTERM; in a shared folder, it may be on another host",
    )
    with alone_in(run, lambda: refusal):
        yield


PATIENCE_S: Final = 0.5
"""The longest wait for a write; a healthy disk takes under a millisecond."""

WAITING_MAX: Final = 10_000
"""The queue length at which `LESSER` lines are dropped: 3 MB, or minutes of a node's log."""

KEPT_MAX: Final = 1_000_000
"""The queue length at which the caller blocks: 300 MB, or hours of a node's log."""


class EncodedRecord(msgspec.Struct, frozen=True, gc=False):
    """One encoded record."""

    data: bytes
    kind: str
    is_lesser: bool
    """Whether it may be left out."""


class WriteBehind:
    """Writes log lines in a background thread, so that a stalled disk does not stall the node.

    `add` queues lines, and `settle` waits until they are written. If the disk stalls, `settle`
    gives up after `PATIENCE_S`, and later calls return at once until the disk has caught up. Once
    `WAITING_MAX` lines are queued, unimportant ones are dropped; at `KEPT_MAX`, `add` blocks.

    Args:
        append: writes lines, or raises `OSError` or `RecordError`; called in the thread.
    """

    def __init__(self, append: Callable[[bytes], None]) -> None:
        self._append = append
        self._turn = threading.Condition()
        self._thread: threading.Thread | None = None
        self._waiting: deque[EncodedRecord] = deque()
        self._in_hand = 0
        """Lines that are being written."""
        self._is_closing = False
        self._is_failing = False
        self._error: OSError | RecordError | None = None
        """The first failure since the last success, until `settle` raises it."""
        self.is_late = False
        """Whether the disk hangs."""
        self.taken = 0
        """Lines that were added and not left out."""
        self.lost = 0
        """Lines that the disk has refused."""
        self._dropped: Counter[str] = Counter()
        """Lesser lines that were left out, by kind."""

    def add(self, lines: list[EncodedRecord]) -> None:
        """Queues lines to be written after all earlier ones."""
        with self._turn:
            if self._thread is None:
                self._thread = threading.Thread(target=self._write, name="log", daemon=True)
                self._thread.start()
            self._turn.wait_for(lambda: len(self._waiting) < KEPT_MAX)
            if len(self._waiting) >= WAITING_MAX:
                self._dropped.update(line.kind for line in lines if line.is_lesser)
                lines = [line for line in lines if not line.is_lesser]
            self._waiting.extend(lines)
            self.taken += len(lines)
            self._turn.notify_all()

    def settle(self, patience_s: float | None = PATIENCE_S) -> None:
        """Waits until all queued lines are written, or the timeout passes.

        Args:
            patience_s: the timeout; `None` waits indefinitely.
        Raises:
            OSError, RecordError: once, for the first failure after a successful write.
        """
        with self._turn:
            if self.is_late and patience_s is not None:
                patience_s = 0.0
            self.is_late = not self._turn.wait_for(self._is_idle, patience_s)
            error, self._error = self._error, None
        if error is not None:
            raise error

    def take_dropped(self) -> dict[str, int]:
        """Returns how many lines of each record kind were dropped, and resets these counts.

        While the disk is still stalled, it returns nothing and keeps counting.
        """
        with self._turn:
            if self.is_late or not self._dropped:
                return {}
            dropped, self._dropped = dict(self._dropped), Counter()
            return dropped

    def close(self) -> None:
        """Writes all queued lines and ends the thread."""
        with self._turn:
            self._is_closing = True
            self._turn.notify_all()
            thread = self._thread
        if thread is not None:
            thread.join()

    def _is_idle(self) -> bool:
        return not self._waiting and not self._in_hand

    def _write(self) -> None:
        try:
            while lines := self._take():
                try:
                    self._append(b"".join([line.data for line in lines]))
                except (OSError, RecordError) as error:
                    self._note(error, len(lines))
                else:
                    self._is_failing = False
        finally:  # after a bug here, callers must not block, and the next line starts a thread
            with self._turn:
                self.lost += self._in_hand + len(self._waiting)
                self._waiting.clear()
                self._in_hand = 0
                self._thread = None
                self._turn.notify_all()

    def _take(self) -> list[EncodedRecord]:
        """Marks the previous batch of lines as written, then waits for the next and returns it.

        An empty list means that the writer is closing and nothing is left to write.
        """
        with self._turn:
            self._in_hand = 0
            self._turn.notify_all()
            self._turn.wait_for(lambda: self._waiting or self._is_closing)
            lines = list(self._waiting)
            self._waiting.clear()
            self._in_hand = len(lines)
            return lines

    def _note(self, error: OSError | RecordError, lost: int) -> None:
        with self._turn:
            self.lost += lost
            if not self._is_failing:
                self._is_failing, self._error = True, error


PACKED_AT_ONCE_BYTES: Final = 1_048_576
"""Bytes compressed between two checks for a stop."""

LAST: Final = 19
"""The lowest priority that a thread can have."""


class LogFile:
    """Appends lines to one log file, and rotates it when it gets too large. Not thread-safe.

    An existing log is continued: a truncated last line is removed, and each node's sequence numbers
    (`seq`) go on from their last value. A partial line left by a failed write is removed before the
    next write, so that the log stays readable.

    Args:
        path: the file to append to. Its folder is created if it is missing.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self.part_bytes = LogConfig().part_bytes
        """The size at which the log is rotated; 0 disables rotation."""
        self._file: io.FileIO | None = None
        self._end = 0
        """Where the next line begins."""
        self._is_torn = False
        """Whether half a line may follow the last whole one."""
        self._line_end = b""
        """The newline that the last record of a continued log lacks, if any."""
        self._next_seq: dict[str, int] = {}
        self._unseen: list[Path] = []
        """Rotated parts not yet searched for `seq`, the newest last."""
        self._last_part = 0
        """The last part rotated here, which a listing may miss while it is being compressed."""
        self._packer = Packer(path)

    def next_seq(self, node: str) -> int:
        """Returns the sequence number (`seq`) for a node's next record, and advances the counter.

        Raises:
            RecordError: if an older, rotated file must be searched for the node's last number and
                is corrupt.
        """
        while node not in self._next_seq and self._unseen:
            older = {record.node: record.seq + 1 for record in skimmed([self._unseen.pop()])}
            self._next_seq = {**older, **self._next_seq}
        seq = self._next_seq.get(node, 0)
        self._next_seq[node] = seq + 1
        return seq

    def open(self) -> io.FileIO:
        """Opens the file, and continues the log that it already holds.

        Raises:
            OSError: if the file cannot be opened.
            RecordError: if the file is not a log.
        """
        self._retire_converted()
        file = self._make()
        try:
            self._continue(file)
        except RecordError:
            file.close()
            raise
        self._file = file
        return file

    def _retire_converted(self) -> None:
        """Rotates the log if it was compressed or re-encoded, which prevents appending to it."""
        latest = latest_part(self._path)
        if not latest.is_file():
            return
        with latest.open("rb") as file:
            head = file.read(HEAD_BYTES)
        if not is_plain(head):
            next(skimmed([latest]), None)  # raises if it is no log
            part = old_part(self._path, max(old_parts(self._path), default=0) + 1)
            latest.rename(part.with_name(part.name + latest.name.removeprefix(self._path.name)))

    def _make(self) -> io.FileIO:
        self._path.parent.mkdir(parents=True, exist_ok=True)
        file = self._path.open("ab", buffering=0)
        inherit_privacy(self._path)
        return file

    def append(self, lines: bytes) -> None:
        """Appends whole lines. Either all of them reach the operating system, or none.

        Raises:
            OSError: if the write fails.
            RecordError: if the file is opened only now, and is not a log.
        """
        file = self._file or self.open()
        if self._is_torn:
            self._cut(file)
        self._is_torn = True
        lines = self._line_end + lines
        rest = memoryview(lines)
        try:
            while rest:
                rest = rest[file.write(rest) :]  # the system may take less than it was given
        except OSError:
            with suppress(OSError):
                self._cut(file)
            raise
        self._is_torn, self._line_end = False, b""
        self._end += len(lines)
        if 0 < self.part_bytes <= self._end:
            self._begin_part(file)

    def sync(self) -> None:
        """Flushes the file to disk, ignoring errors."""
        if self._file is not None:
            with suppress(OSError):
                os.fsync(self._file.fileno())

    def close(self) -> None:
        """Closes the file; a second call does nothing."""
        self._packer.stop()
        if self._file is not None:
            self._file.close()

    def _begin_part(self, file: io.FileIO) -> None:
        """Renames the log file to its next rotated name and opens a new, empty one.

        If the renaming fails, writing continues in the old file.
        """
        file.close()  # Windows renames no open file
        self._file = None
        with suppress(OSError):
            number = max([self._last_part, *old_parts(self._path)]) + 1
            self._path.rename(old_part(self._path, number))
            self._end, self._last_part = 0, number
        with suppress(OSError):  # the next write retries and reports the error
            self._file = self._make()
        if not self._end:
            self._packer.start()

    def _cut(self, file: io.FileIO) -> None:
        """Removes the partial line that a failed write has left."""
        os.ftruncate(file.fileno(), self._end)
        self._is_torn = False

    def _continue(self, file: io.FileIO) -> None:
        """Prepares to append to an existing log: reads its sequence numbers and finds its end.

        An incomplete last line is removed now or, if that fails, before the first write.
        """
        if not self._path.is_file():
            return
        old = old_parts(self._path)
        self._unseen = list(old.values())
        lines = LogLines(self._path, after=max(old, default=0))
        for record in chain.from_iterable(skimmed_on(lines)):
            self._next_seq[record.node] = record.seq + 1
        self._end, self._is_torn = lines.offset, True
        with self._path.open("rb") as log:
            log.seek(max(0, self._end - 1))
            self._line_end = b"\n" if self._end and log.read(1) != b"\n" else b""
        with suppress(OSError):
            self._cut(file)


class Packer:
    """Compresses rotated log files with gzip, in a low-priority background thread.

    A file is deleted only after its compressed copy is on disk, so both exist for a moment. Files
    that are still uncompressed when the thread stops are handled after the next rotation.
    """

    def __init__(self, log: Path) -> None:
        self._log = log
        self._thread: threading.Thread | None = None
        self._is_wanted = True

    def start(self) -> None:
        """Starts the thread, unless it is running."""
        if self._thread is None or not self._thread.is_alive():
            self._thread = threading.Thread(target=self._pack_all, name="packer", daemon=True)
            self._thread.start()

    def stop(self) -> None:
        """Stops the thread, abandoning any unfinished compression."""
        self._is_wanted = False
        if self._thread is not None:
            self._thread.join()

    def _pack_all(self) -> None:
        if sys.platform == "linux":  # elsewhere the priority is that of a process
            os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), LAST)
        tried: set[Path] = set()
        while self._is_wanted:
            old = old_parts(self._log).values()  # by now there may be one more
            part = next(
                (one for one in old if one.suffix == self._log.suffix and one not in tried), None
            )
            if part is None:
                return
            tried.add(part)
            with suppress(OSError, RecordError):  # the part stays uncompressed
                self._pack(part)

    def _pack(self, part: Path) -> None:
        compressor = zlib.compressobj(wbits=GZIP)
        data = []
        with part.open("rb") as file:
            while lines := file.read(PACKED_AT_ONCE_BYTES):
                if not self._is_wanted:
                    return
                data.append(compressor.compress(lines))
        data.append(compressor.flush())
        write_atomic(packed(part), b"".join(data), RecordError)
        part.unlink()


_TAG = b'{"kind":""'
"""The prefix of an encoded body, without its kind. It is cut off: the envelope has the kind."""


class RecordWriter:
    """Appends records to a new or existing log. Not thread-safe.

    A line has reached the operating system when `write` returns, unless `flush_every` batches lines
    or the disk stalls (see `WriteBehind`). If the process is killed before then, those records are
    lost.

    On a full or read-only disk, only the first failing write raises. Later failures are counted in
    `lost`, so that the node can keep training. The file is created as soon as there is room.

    Args:
        node: the node id for records that are written without one.
        time_s: returns the seconds on the run's clock, which is monotonic or simulated.
        flush_every: how many records to buffer before they are written.

    Raises:
        RecordError: if the file is not a log, or cannot be opened though the disk has room.
    """

    def __init__(
        self,
        path: Path,
        run: str,
        node: str,
        *,
        wall: Callable[[], datetime],
        time_s: Callable[[], float],
        flush_every: int = 1,
    ) -> None:
        assert flush_every >= 1
        self._path, self._run, self._node = path, run, node
        self._wall, self._time_s = wall, time_s
        self._flush_every = flush_every
        self._waiting: list[EncodedRecord] = []
        self._file = LogFile(path)
        context = copy_context()  # so the thread knows whether to wait for disk space
        self._behind = WriteBehind(
            lambda lines: context.run(with_room, lambda: self._file.append(lines))
        )
        try:
            self._file.open()
        except OSError as error:
            if error.errno not in NO_ROOM:
                raise self._error(error) from None

    @property
    def lost(self) -> int:
        """The number of records that could not be written."""
        return self._behind.lost

    def part_at(self, part_bytes: int) -> None:
        """Sets the size at which the log is rotated; 0 disables rotation."""
        self._file.part_bytes = part_bytes

    def write(self, body: Body, *, node: str | None = None, clock: int = 0) -> None:
        """Appends a record with the fields of `body`.

        `node` is the node that the record belongs to, by default the writer's own. `clock` is that
        node's Lamport clock.

        Raises:
            RecordError: in the same cases as `flush`.
        """
        node = self._node if node is None else node
        kind = kind_of(type(body))
        head = Envelope(
            schema=SCHEMA,
            kind=kind,
            run=self._run,
            node=node,
            seq=self._file.next_seq(node),
            wall=self._wall().astimezone(UTC),
            time_s=self._time_s(),
            clock=clock,
        )
        fields = encode(body)[len(_TAG) + len(kind) :]
        self._waiting.append(
            EncodedRecord(encode(head)[:-1] + fields + b"\n", kind, kind in LESSER)
        )
        if len(self._waiting) >= self._flush_every:
            self.flush()

    def flush(self, patience_s: float = PATIENCE_S) -> None:
        """Hands the buffered records to the operating system, waiting at most `patience_s`.

        Raises:
            RecordError: once, for the first failure after a successful write.
        """
        lines, self._waiting = self._waiting, []
        if lines:
            self._behind.add(lines)
            self._settle(patience_s)

    def mark(self) -> int:
        """Forces the records to disk, and returns how many this writer has written so far.

        If the disk is stalled, it does not wait, and the count includes records that are still
        queued.
        """
        self.flush()
        if not self._behind.is_late:
            self._file.sync()
        return self._behind.taken - self._behind.lost

    def close(self) -> None:
        """Writes all buffered records, without a timeout, and closes the file. It is idempotent.

        Raises:
            RecordError: in the same cases as `flush`.
        """
        try:
            self.flush()
            self._settle(None)
        finally:
            self._behind.close()
            self._file.close()

    def _settle(self, patience_s: float | None) -> None:
        """Waits up to `patience_s` seconds (`None`: forever) until the queued lines are written.

        If records were dropped while the disk was stalled, it then logs how many.
        """
        try:
            self._behind.settle(patience_s)
        except OSError as error:
            raise self._error(error) from None
        if dropped := self._behind.take_dropped():
            self.write(RecordsDropped(kinds=dropped))
            self.flush()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()

    def _error(self, error: OSError) -> RecordError:
        return RecordError(
            message=f"cannot write the log: {error.strerror or error}",
            got=error.strerror or str(error),
            at=str(self._path),
            hint="free some disk space, or choose a writable folder with `--out`",
        )
