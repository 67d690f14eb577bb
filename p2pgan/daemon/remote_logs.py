"""Reading logs over the network: the server in a node, and the client that mirrors a run.

The server reads and compresses in its own thread, so neither a slow disk nor an eager reader delays
the node. Readers name an offset; the server only caches the latest few positions.
"""

import os
import queue
import threading
import zlib
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from p2pgan.config.toml import RUN_TABLE
from p2pgan.daemon import joining
from p2pgan.daemon.network.client import conversation
from p2pgan.daemon.network.keys import Keyring
from p2pgan.errors import P2PGanError, RecordError, RemoteProtocolError
from p2pgan.protocol.links.charter import Charter
from p2pgan.protocol.messages import MAX_LOG_BYTES, LogPart, Message, ReadLog, Refuse
from p2pgan.record.parts import Lines
from p2pgan.record.rundir import RunDirectory, check_node_id, to_json, write_text_atomic

# The client mirrors the logs of remote nodes into an ordinary run directory.
#
# One member of a gossip run is enough, since it names the others. Each node is read at its peer
# address with the run's keys, if `daemon.readers` allows it.

ANSWER_S: Final = 5.0

AGAIN_S: Final = 0.5
"""Pause after a node had nothing new."""

LOOK_S: Final = 3.0
"""Pause before retrying an absent node, and between checks for new members."""

PLAIN_MAX: Final = 1_048_576
"""Bytes that one answer may unpack to; a node sends a thirtieth."""

MARK: Final = "copied-from.txt"
"""A file that marks a run directory as a copy and lists the addresses asked."""

try:
    import fcntl
except ImportError:  # Windows: there it is up to the user
    fcntl = None  # type: ignore[assignment]

Ask = Callable[[Message], Message]


class Mirror:
    """Copies the logs of one run, given the addresses of one or more members.

    Args:
        keys: ours, and those of the members; `None`: the run has none.
    """

    def __init__(
        self, addresses: Iterable[str], keys: Keyring | None, tell: Callable[[str], None]
    ) -> None:
        self._named = list(dict.fromkeys(addresses))
        self._keys, self._tell = keys, tell
        self._nodes: dict[str, str] = {}
        """Node ids by address, from the charter."""
        self._followed: set[str] = set()
        self._closing = threading.Event()

    def copy(self, out: Path | None) -> RunDirectory:
        """Copies the logs as they are now.

        Args:
            out: run directory, new or of an earlier copy; `None`: `runs/NAME-copy`.
        Raises:
            P2PGanError: if a named node is absent or refuses, the folder is no copy, or a write
                fails. Other absent nodes only cause warnings.
        """
        charter = self._charter()
        with self._conversation(self._named[0]) as say:
            run = _part(say, 0, self._named[0]).run
        if out is None:
            check_node_id(run, at="the run's name, as a member says it; see `--out`")
        self._run, self._directory = run, RunDirectory(out or Path("runs") / f"{run}-copy")
        self._check_ours()
        self._surround(charter)
        for address in self._named:
            self._read(address, is_followed=False)
        for address in self._others(charter):
            try:
                self._read(address, is_followed=False)
            except P2PGanError as error:
                self._tell(f"warning: {error}")
        return self._directory

    def follow(self) -> None:
        """Keeps copying, new members included, until `close`."""
        while not self._closing.is_set():
            for address in [*self._named, *self._others(self._charter())]:
                if address not in self._followed:
                    self._followed.add(address)
                    reading = threading.Thread(target=self._keep_reading, args=(address,))
                    reading.daemon = True
                    reading.start()
            self._closing.wait(LOOK_S)

    def close(self) -> None:
        """Ends `follow`. Any thread may call it."""
        self._closing.set()

    def _charter(self) -> Charter | None:
        """The charter of the first named member that gives one."""
        for address in self._named:
            try:
                charter = joining.ask(address, ANSWER_S, self._keys)
            except P2PGanError:
                continue
            self._nodes = {row.address: row.node for row in charter.members}
            return charter
        return None

    def _conversation(self, address: str) -> AbstractContextManager[Ask]:
        return conversation(address, ANSWER_S, self._keys, self._nodes.get(address))

    def _others(self, charter: Charter | None) -> list[str]:
        there = [] if charter is None else charter.members
        known = [row.address for row in there if row.address and row.state in ("alive", "suspect")]
        return [address for address in known if address not in self._named]

    def _check_ours(self) -> None:
        """Refuses a folder that is no copy: appending could corrupt a local node's log."""
        path = self._directory.path
        if path.exists() and not (path / MARK).is_file() and any(path.iterdir()):
            raise RecordError(
                expected="a new folder, or an earlier copy",
                got="one with something else in it",
                at=str(path),
                hint="choose another place with `--out`",
            )
        write_text_atomic(path / MARK, "".join(f"{address}\n" for address in self._named))

    def _surround(self, charter: Charter | None) -> None:
        """Writes `run.toml` and the overlay beside the logs."""
        directory, about = self._directory, f"[{RUN_TABLE}]\nname = {to_json(self._run)}"
        settings = "" if charter is None else charter.config
        if not directory.run_toml.exists():
            write_text_atomic(directory.run_toml, f"{settings}\n{about}")
        if charter is not None and not directory.overlay_json.exists():
            write_text_atomic(directory.overlay_json, charter.overlay)

    def _keep_reading(self, address: str) -> None:
        told = ""
        while not self._closing.is_set():
            try:
                self._read(address, is_followed=True)
            except P2PGanError as error:
                if str(error) != told:
                    told = str(error)
                    self._tell(f"warning: {told}")
                self._closing.wait(LOOK_S)

    def _read(self, address: str, *, is_followed: bool) -> None:
        """Appends the missing part of a node's log; if followed, until `close`."""
        with self._conversation(address) as say:
            first = _part(say, 0, address)
            if first.run != self._run:
                raise _unlike(f"a node of run `{self._run}`", f"one of `{first.run}`", address)
            known = self._nodes.get(address, first.node)
            if first.node != known:  # it would write into the log of another
                raise _unlike(f"node `{known}`", f"one that says it is `{first.node}`", address)
            log = self._directory.node_events(first.node)
            while not self._closing.is_set():
                begin = log.stat().st_size if log.exists() else 0
                part = _part(say, begin, address)
                if part.begin != begin:
                    raise _unlike("the log that was copied before", "a shorter one", address)
                if part.data:
                    _append(log, begin, _unpacked(part, address))
                elif is_followed:
                    self._closing.wait(AGAIN_S)
                else:
                    return


def _part(say: Ask, begin: int, address: str) -> LogPart:
    answer = say(ReadLog(clock=0, begin=begin))
    if isinstance(answer, LogPart):
        return answer
    told = answer.text if isinstance(answer, Refuse) else f"`{type(answer).__name__}`"
    raise _unlike("some of the node's log", told, address)


def _unpacked(part: LogPart, address: str) -> bytes:
    """Decompresses an untrusted part, up to `PLAIN_MAX`."""
    unpacking = zlib.decompressobj()
    try:
        data = unpacking.decompress(part.data, PLAIN_MAX)
    except zlib.error:
        data = b""
    if not data or not unpacking.eof:
        raise _unlike("some of the node's log", "other bytes", address)
    return data


def _append(log: Path, begin: int, data: bytes) -> None:
    """Appends at `begin`, unless another reader has: a node may have two addresses, and a dashboard
    may follow a run that `logs fetch` copies."""
    try:
        log.parent.mkdir(parents=True, exist_ok=True)
        with log.open("ab") as file:
            if fcntl is not None:
                with suppress(OSError):  # a file system without locks
                    fcntl.flock(file, fcntl.LOCK_EX)
            if file.seek(0, os.SEEK_END) == begin:
                file.write(data)
    except OSError as error:
        raise RecordError(
            expected="a log that can be written", got=error.strerror or str(error), at=str(log)
        ) from None


def _unlike(expected: str, got: str, address: str) -> RemoteProtocolError:
    return RemoteProtocolError(expected=expected, got=got, at=f"`{address}`")


EVERYBODY: Final = "*"

WAITING_MAX: Final = 16
"""Queued requests; a reader without an answer asks again."""

READERS_MAX: Final = 16
"""Cached positions; other readers cost a scan from the start."""

PLAIN_BYTES: Final = 32_768
"""Log bytes per answer, which compress to a tenth."""


@dataclass(frozen=True)
class Question:
    """A request for the log from an offset."""

    route: bytes
    caller: str | None
    """The authenticated node; `None` without keys."""
    begin: int


class LogServer:
    """Serves one node's log.

    Args:
        readers: the nodes that may read it, or `*`.
        wake: is called when there is an answer, in another thread.
    """

    def __init__(
        self, log: Path, node: str, run: str, readers: Collection[str], wake: Callable[[], None]
    ) -> None:
        self._log, self._node, self._run = log, node, run
        self._readers, self._wake = frozenset(readers), wake
        self._asked: queue.Queue[Question | None] = queue.Queue(WAITING_MAX)
        self._answers: queue.SimpleQueue[tuple[bytes, Message]] = queue.SimpleQueue()
        self._places: list[_Place] = []
        """Cached positions, most recent last."""
        if self._readers:
            threading.Thread(target=self._work, name="librarian", daemon=True).start()

    def ask(self, route: bytes, caller: str | None, asked: ReadLog) -> None:
        """Queues a request, or drops it if the queue is full."""
        if not self._may_read(caller):
            text = "its owner lends its log to others only (`daemon.readers`)"
            refusal = Refuse(clock=0, node=self._node, code="log", text=text)
            self._answers.put((route, refusal))
            return
        try:
            self._asked.put_nowait(Question(route, caller, asked.begin))
        except queue.Full:
            return

    def answers(self) -> Iterator[tuple[bytes, Message]]:
        """The finished answers with their routes."""
        while not self._answers.empty():
            yield self._answers.get()

    def close(self) -> None:
        self._readers = frozenset()
        try:
            self._asked.put_nowait(None)
        except queue.Full:  # the thread ends with the process
            return

    def _may_read(self, caller: str | None) -> bool:
        return EVERYBODY in self._readers or caller in self._readers

    def _work(self) -> None:
        while (question := self._asked.get()) is not None:
            try:
                begin, data = self.part(question.begin)
            except (OSError, zlib.error):  # the disk may come back
                begin, data = question.begin, b""
            part = LogPart(clock=0, node=self._node, run=self._run, begin=begin, data=data)
            self._answers.put((question.route, part))
            self._wake()

    def part(self, begin: int) -> tuple[int, bytes]:
        """An offset and the compressed bytes there; the log's end if `begin` lies beyond it.

        Raises:
            OSError, zlib.error: if it cannot be read.
        """
        place = self._place_at(begin)
        data = place.take(begin)
        if place.end < begin:
            return place.end, b""
        packed = zlib.compress(data)
        while len(packed) > MAX_LOG_BYTES:
            data = data[: len(data) // 2]
            packed = zlib.compress(data)
        return begin, packed if data else b""

    def _place_at(self, begin: int) -> "_Place":
        """A cached position that covers `begin`, or a new one at the start."""
        there = (place for place in self._places if place.begin <= begin <= place.end)
        place = next(there, None) or _Place(Lines(self._log))
        self._places = [other for other in self._places if other is not place][1 - READERS_MAX :]
        self._places.append(place)
        return place


class _Place:
    """A position in a log, with the latest bytes kept for retries."""

    def __init__(self, lines: Lines) -> None:
        self._lines = lines
        self.begin = 0
        """Bytes of the log before those that are held."""
        self._held = b""

    @property
    def end(self) -> int:
        """How much of the log was read."""
        return self.begin + len(self._held)

    def take(self, begin: int) -> bytes:
        """Bytes from there on; empty: there are none yet. `begin` is not before `self.begin`."""
        while self.end < begin + PLAIN_BYTES:
            chunk = self._lines.take()
            if chunk is None:
                break
            self._held += chunk.lines
            self._let_go(begin)
        self._let_go(begin)
        return self._held[begin - self.begin :][:PLAIN_BYTES]

    def _let_go(self, begin: int) -> None:
        """Keeps as much before `begin` as may be asked for again."""
        gone = min(max(0, begin - self.begin - PLAIN_BYTES), len(self._held))
        self._held, self.begin = self._held[gone:], self.begin + gone
