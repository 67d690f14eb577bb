"""Transfers logs over the network: the server in a node, and the client that mirrors a run.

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
from p2pgan.files import entries_of, make_private
from p2pgan.protocol.links.charter import Charter
from p2pgan.protocol.messages import MAX_LOG_BYTES, LogPart, Message, ReadLog, Refuse
from p2pgan.record.parts import Lines
from p2pgan.record.rundir import RunDirectory, check_node_id, to_json, write_text_atomic
from p2pgan.stored.settings import FORMAT
from p2pgan.system import locks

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
"""Maximum decompressed size of one answer; an honest node sends a thirtieth of that."""

MARK: Final = "copied-from.txt"
"""A file that marks a run directory as a copy and lists the addresses asked."""


Ask = Callable[[Message], Message]


class Mirror:
    """Copies the logs of a run's nodes over the network into a local run directory.

    Args:
        addresses: the addresses of one or more running nodes; the other nodes are found through
            them.
        keys: our key pair and the nodes' public keys; `None` if the run uses no keys.
        tell: receives warnings for the user.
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
        """Downloads the current logs of all reachable nodes, and returns the local directory.

        Args:
            out: a new directory or an earlier copy; `None` uses `runs/NAME-copy`.
        Raises:
            P2PGanError: if a named node is unreachable or refuses, the folder holds something other
                than a copy, or a write fails. Other unreachable nodes only cause warnings.

        """
        charter = self._charter()
        with self._conversation(self._named[0]) as say:
            run = _part(say, 0, self._named[0]).run
        if out is None:
            check_node_id(
                run, at="the run name that the member sent; choose a directory with `--out`"
            )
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
        """Keeps copying the logs, including those of new members, until `close` is called."""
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
        """Fetches the run's settings, overlay and members; `None` if no node sends them."""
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
        """Marks the output folder as a copy of remote logs.

        Raises `RecordError` if it is neither empty nor an earlier copy, so that the logs of a local
        run are never changed.
        """
        path = self._directory.path
        if path.exists() and not (path / MARK).is_file() and entries_of(path):
            raise RecordError(
                message="cannot copy the logs into this folder: it already holds other files",
                at=str(path),
                hint="choose another directory with `--out`",
            )
        write_text_atomic(path / MARK, "".join(f"{address}\n" for address in self._named))
        with suppress(OSError):  # whoever owns the folder decides who may read it
            make_private(path)

    def _surround(self, charter: Charter | None) -> None:
        """Writes `run.toml` and the overlay beside the logs."""
        directory = self._directory
        about = f"[{RUN_TABLE}]\nformat = {FORMAT}\nname = {to_json(self._run)}"
        settings = "" if charter is None else charter.config
        if not directory.run_toml.exists():
            write_text_atomic(directory.run_toml, f"{settings}\n{about}")
        if charter is not None and not directory.overlay_json.exists():
            write_text_atomic(directory.overlay_json, charter.overlay)

    def _keep_reading(self, address: str) -> None:
        last_error = ""
        while not self._closing.is_set():
            try:
                self._read(address, is_followed=True)
            except P2PGanError as error:
                if str(error) != last_error:
                    last_error = str(error)
                    self._tell(f"warning: {last_error}")
                self._closing.wait(LOOK_S)

    def _read(self, address: str, *, is_followed: bool) -> None:
        """Appends to the local copy what it lacks of the log of the node at `address`.

        With `is_followed`, it keeps fetching new lines until `close` is called.
        """
        with self._conversation(address) as say:
            first = _part(say, 0, address)
            if first.run != self._run:
                raise _unlike(f"the node belongs to run `{first.run}`, not `{self._run}`", address)
            known = self._nodes.get(address, first.node)
            if first.node != known:  # otherwise it could write into another node's log
                raise _unlike(f"node `{known}` claims to be `{first.node}`", address)
            log = self._directory.node_events(first.node)
            while not self._closing.is_set():
                begin = log.stat().st_size if log.exists() else 0
                part = _part(say, begin, address)
                if part.begin != begin:
                    raise _unlike("the node's log is shorter than the earlier copy", address)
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
    reason = answer.text if isinstance(answer, Refuse) else f"`{type(answer).__name__}`"
    raise _unlike(f"the node did not send its log: {reason}", address)


def _unpacked(part: LogPart, address: str) -> bytes:
    """Decompresses a piece of a remote log; raises if it is corrupt or too large."""
    unpacking = zlib.decompressobj()
    try:
        data = unpacking.decompress(part.data, PLAIN_MAX)
    except zlib.error:
        data = b""
    if not data or not unpacking.eof:
        raise _unlike("the node sent log data that is corrupt or too large", address)
    return data


def _append(log: Path, begin: int, data: bytes) -> None:
    """Appends `data` to a copied log, but only if the file is still `begin` bytes long.

    Otherwise another reader has already appended it. That can happen if a node has two addresses,
    or if a dashboard and `logs fetch` copy the same run.
    """
    try:
        log.parent.mkdir(parents=True, exist_ok=True)
        with log.open("ab") as file:
            locks.wait_for(file.fileno())
            if file.seek(0, os.SEEK_END) == begin:
                file.write(data)
    except OSError as error:
        raise RecordError(
            message=f"cannot write the copied log: {error.strerror or error}",
            got=error.strerror or str(error),
            at=str(log),
        ) from None


def _unlike(message: str, address: str) -> RemoteProtocolError:
    return RemoteProtocolError(message=message, at=f"`{address}`")


EVERYBODY: Final = "*"

WAITING_MAX: Final = 16
"""Maximum number of queued requests; a reader whose request is dropped asks again."""

READERS_MAX: Final = 16
"""Maximum number of cached read positions; any other reader costs a scan from the start."""

PLAIN_BYTES: Final = 32_768
"""Uncompressed log bytes per answer; they compress to about a tenth."""


@dataclass(frozen=True)
class Question:
    """A remote reader's request for this node's log, starting at the byte offset `begin`."""

    route: bytes
    begin: int


class LogServer:
    """Sends a node's log to remote readers, reading and compressing it in a background thread.

    Args:
        readers: the ids of the nodes that may read the log; `*` allows everyone who can connect.
        wake: called from the background thread when an answer is ready.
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
        """Queues a request for a piece of the log, or drops it if the queue is full.

        `caller` is the authenticated reader, who gets a refusal unless it is allowed to read.
        `route` identifies the connection to reply on.
        """
        if not self._may_read(caller):
            text = "your key is not listed in its setting `daemon.readers`"
            refusal = Refuse(clock=0, node=self._node, code="log", text=text)
            self._answers.put((route, refusal))
            return
        try:
            self._asked.put_nowait(Question(route, asked.begin))
        except queue.Full:
            return

    def answers(self) -> Iterator[tuple[bytes, Message]]:
        """Yields each reply that is ready, with the routing id of the connection to send it on."""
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
            except OSError, zlib.error:  # the read error may be temporary
                begin, data = question.begin, b""
            part = LogPart(clock=0, node=self._node, run=self._run, begin=begin, data=data)
            self._answers.put((question.route, part))
            self._wake()

    def part(self, begin: int) -> tuple[int, bytes]:
        """Returns the offset `begin` and a compressed piece of the log that starts at that offset.

        If the log is shorter than `begin`, it returns the log's length and empty bytes.

        Raises:
            OSError, zlib.error: if the log cannot be read.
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

    def _place_at(self, begin: int) -> _Place:
        """Returns a cached position that covers `begin`, or a new one at the start of the log."""
        there = (place for place in self._places if place.begin <= begin <= place.end)
        place = next(there, None) or _Place(Lines(self._log))
        self._places = [other for other in self._places if other is not place][1 - READERS_MAX :]
        self._places.append(place)
        return place


class _Place:
    """A read cursor in a log, which keeps the latest bytes in case a reader requests them again."""

    def __init__(self, lines: Lines) -> None:
        self._lines = lines
        self.begin = 0
        """Offset in the log of the first buffered byte."""
        self._held = b""

    @property
    def end(self) -> int:
        """Offset in the log after the last byte that was read."""
        return self.begin + len(self._held)

    def take(self, begin: int) -> bytes:
        """Returns up to `PLAIN_BYTES` of the log from the offset `begin`.

        The cursor cannot move backward, so `begin` must be at least `self.begin`.
        """
        while self.end < begin + PLAIN_BYTES:
            chunk = self._lines.take()
            if chunk is None:
                break
            self._held += chunk.lines
            self._let_go(begin)
        self._let_go(begin)
        return self._held[begin - self.begin :][:PLAIN_BYTES]

    def _let_go(self, begin: int) -> None:
        """Drops old bytes, but keeps `PLAIN_BYTES` before `begin` in case a reader retries."""
        gone = min(max(0, begin - self.begin - PLAIN_BYTES), len(self._held))
        self._held, self.begin = self._held[gone:], self.begin + gone
