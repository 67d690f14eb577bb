"""Transfers logs over the network: the server in a node, and the client that mirrors a run.

The server reads and compresses in its own thread, so neither a slow disk nor an eager reader delays
the node. Readers name an offset; the server only caches the latest few positions.
"""

import math
import os
import queue
import threading
import time
import zlib
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from p2pgan.config.toml import RUN_TABLE
from p2pgan.daemon import joining
from p2pgan.daemon.network.client import conversation
from p2pgan.daemon.network.keys import Keyring
from p2pgan.errors import P2PGanError, RecordError, RemoteProtocolError
from p2pgan.files import entries_of, make_private
from p2pgan.overlay.files import read, to_node_link
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.group_file import dials_out, history_of
from p2pgan.protocol.instructions import Reply, Send
from p2pgan.protocol.links.charter import Charter
from p2pgan.protocol.messages import MAX_LOG_BYTES, LogPart, Message, ReadLog, Refuse
from p2pgan.record.parts import LogLines
from p2pgan.record.rundir import RunDirectory, check_node_id, to_json, write_text_atomic
from p2pgan.stored.settings import FORMAT
from p2pgan.system import locks

# The client mirrors the logs of remote nodes into an ordinary run directory.
#
# One member of a gossip run is enough, since it names the others. Each node is read at its peer
# address with the run's keys, if `daemon.readers` allows it. A site that only dials out is read
# through a neighbor, which must be among its readers too, and is the reader's own node if possible.

ANSWER_S: Final = 5.0

AGAIN_S: Final = 0.5
"""Pause after a node had nothing new."""

LOOK_S: Final = 3.0
"""Pause before retrying an absent node, and between checks for new members."""

PLAIN_MAX: Final = 1_048_576
"""Maximum decompressed size of one answer; an honest node sends a thirtieth of that."""

MARK: Final = "copied-from.txt"
"""A file that marks a run directory as a copy and lists the addresses asked."""

_ELSEWHERE: Final = "choose another directory with `--out`"

_ANOTHER_LOG: Final = (
    "the node's log is shorter than the earlier copy, or begins otherwise: it is of another "
    "edition, has begun anew, or has lost its older parts"
)


Ask = Callable[[Message], Message]


class _Source(NamedTuple):
    """Where a log is read."""

    address: str
    behind: str | None = None
    """The node whose log it is, if the node at `address` only passes it on."""


class Mirror:
    """Copies the logs of a run's nodes over the network into a local run directory.

    Args:
        addresses: the addresses of one or more running nodes; the other nodes are found through
            them.
        keys: our key pair and the nodes' public keys; `None` if the run uses no keys.
        tell: receives warnings for the user.
        group: the run's group file, which then lists the nodes.
    """

    def __init__(
        self,
        addresses: Iterable[str],
        keys: Keyring | None,
        tell: Callable[[str], None],
        group: Overlay | None = None,
    ) -> None:
        self._named = list(dict.fromkeys(addresses))
        self._keys, self._tell = keys, tell
        self._group = group
        self._nodes = (
            {at: node for node in group.nodes if (at := group.address(node))} if group else {}
        )
        """Node ids by address, from the group file or the charter."""
        self.is_whole = True
        """Whether `copy` has got the log of every node that it knows of."""
        self._followed: set[_Source] = set()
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
        run = self._run_name()
        if out is None:
            check_node_id(
                run, at="the run name that the member sent; choose a directory with `--out`"
            )
        edition = history_of(self._group).number if self._group else 1
        name = f"{run}-edition-{edition}-copy" if edition > 1 else f"{run}-copy"
        self._run, self._directory = run, RunDirectory(out or Path("runs") / name)
        self._check_edition(edition)
        self._check_ours()
        self._surround(charter)
        for address in self._named:
            self._read(_Source(address), is_followed=False)
        for source in self._others(charter):
            try:
                self._read(source, is_followed=False)
            except P2PGanError as error:
                self.is_whole = False
                self._tell(f"warning: {error}")
        return self._directory

    def follow(self) -> None:
        """Keeps copying the logs, including those of new members, until `close` is called."""
        while not self._closing.is_set():
            for source in [*map(_Source, self._named), *self._others(self._charter())]:
                if source not in self._followed:
                    self._followed.add(source)
                    reading = threading.Thread(target=self._keep_reading, args=(source,))
                    reading.daemon = True
                    reading.start()
            self._closing.wait(LOOK_S)

    def close(self) -> None:
        """Ends `follow`. Any thread may call it."""
        self._closing.set()

    def _run_name(self) -> str:
        """Asks the first named node for the run's name, or else the first site that answers."""
        *others, last = self._named[:1] or [at for at in self._nodes if not dials_out(at)]
        for address in others:
            with suppress(P2PGanError), self._conversation(address) as say:
                return _part(say, 0, _Source(address)).run
        with self._conversation(last) as say:
            return _part(say, 0, _Source(last)).run

    def _charter(self) -> Charter | None:
        """Fetches the run's settings, overlay and members; `None` if no node sends them."""
        for address in () if self._group else self._named:
            try:
                charter = joining.ask(address, ANSWER_S, self._keys)
            except P2PGanError:
                continue
            self._nodes = {row.address: row.node for row in charter.members}
            return charter
        return None

    def _conversation(self, address: str) -> AbstractContextManager[Ask]:
        return conversation(address, ANSWER_S, self._keys, self._nodes.get(address))

    def _others(self, charter: Charter | None) -> list[_Source]:
        there = [] if charter is None else charter.members
        known = [row.address for row in there if row.address and row.state in ("alive", "suspect")]
        others = [at for at in (self._nodes if self._group else known) if at not in self._named]
        return [self._behind(self._nodes[at]) if dials_out(at) else _Source(at) for at in others]

    def _behind(self, node: str) -> _Source:
        """Returns the way to a site that takes no calls."""
        group, own = self._group, self._keys and self._keys.node_of(self._keys.own.public)
        ways = [
            at
            for at, peer in self._nodes.items()
            if not dials_out(at) and (group is None or peer in group.neighbors(node))
        ]
        ways.sort(key=lambda at: (self._nodes[at] != own, at not in self._named))
        return _Source([*ways, *self._named, *self._nodes][0], node)

    def _check_edition(self, edition: int) -> None:
        """Raises a `RecordError` if the output folder is of another edition of the group."""
        overlay = self._directory.overlay_json
        held = history_of(read(overlay)).number if self._group and overlay.is_file() else edition
        if held != edition:
            message = f"cannot copy the logs of edition {edition} to those of edition {held}"
            raise RecordError(message=message, at=str(self._directory), hint=_ELSEWHERE)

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
                hint=_ELSEWHERE,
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
        overlay = to_json(to_node_link(self._group)) if self._group else charter and charter.overlay
        if overlay and not directory.overlay_json.exists():
            write_text_atomic(directory.overlay_json, overlay)

    def _keep_reading(self, source: _Source) -> None:
        last_error = ""
        while not self._closing.is_set():
            try:
                self._read(source, is_followed=True)
            except P2PGanError as error:
                if str(error) != last_error:
                    last_error = str(error)
                    self._tell(f"warning: {last_error}")
                self._closing.wait(LOOK_S)

    def _read(self, source: _Source, *, is_followed: bool) -> None:
        """Appends to the local copy what it lacks of a node's log.

        With `is_followed`, it keeps fetching new lines until `close` is called.
        """
        address = source.address
        with self._conversation(address) as say:
            first = _part(say, 0, source)
            if first.run != self._run:
                raise _unlike(f"the node belongs to run `{first.run}`, not `{self._run}`", address)
            known = source.behind or self._nodes.get(address, first.node)
            if first.node != known:  # otherwise it could write into another node's log
                raise _unlike(f"node `{known}` claims to be `{first.node}`", address)
            log = self._directory.node_events(first.node)
            if first.data and not _begins_like(log, _unpacked(first, address)):
                raise _unlike(_ANOTHER_LOG, address, _ELSEWHERE)
            while not self._closing.is_set():
                begin = log.stat().st_size if log.exists() else 0
                part = _part(say, begin, source)
                if part.begin != begin:
                    raise _unlike(_ANOTHER_LOG, address, _ELSEWHERE)
                if part.data:
                    _append(log, begin, _unpacked(part, address))
                elif is_followed:
                    self._closing.wait(AGAIN_S)
                else:
                    return


def _part(say: Ask, begin: int, source: _Source) -> LogPart:
    answer = say(ReadLog(clock=0, begin=begin, node=source.behind))
    if isinstance(answer, LogPart):
        return answer
    reason = answer.text if isinstance(answer, Refuse) else f"`{type(answer).__name__}`"
    if not source.behind:
        raise _unlike(f"the node did not send its log: {reason}", source.address)
    hint = (
        "it only dials out, so its log passes through the node at this address, which can read it: "
        "list both you and that node in its `daemon.readers`, or copy its `events.jsonl` by hand"
    )
    raise _unlike(f"`{source.behind}` did not send its log: {reason}", source.address, hint)


def _begins_like(log: Path, head: bytes) -> bool:
    """Returns whether any copy so far agrees with the `head` of a remote log."""
    with suppress(OSError), log.open("rb") as file:
        return head.startswith(file.read(len(head)))
    return True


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


def _unlike(message: str, address: str, hint: str = "") -> RemoteProtocolError:
    return RemoteProtocolError(message=message, at=f"`{address}`", hint=hint)


EVERYBODY: Final = "*"

WAITING_MAX: Final = 16
"""Maximum number of queued requests; a reader whose request is dropped asks again."""

READERS_MAX: Final = 16
"""Maximum number of cached read positions; any other reader costs a scan from the start."""

PLAIN_BYTES: Final = 32_768
"""Uncompressed log bytes per answer; they compress to about a tenth."""


LINGER_S, LINGER_MAX_S = 2.0, 15.0
"""A node that has ended stays until its readers have got nothing new for the first of these
times, and at most for the second."""


@dataclass(frozen=True)
class Question:
    """A remote reader's request for this node's log, starting at the byte offset `begin`."""

    route: bytes
    begin: int
    clock: int


def is_of_log(message: Message) -> bool:
    """Returns whether a message answers a `ReadLog`."""
    return isinstance(message, LogPart) or (isinstance(message, Refuse) and message.code == "log")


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
        self._orders: queue.SimpleQueue[Send | Reply] = queue.SimpleQueue()
        self._places: list[_Cursor] = []
        """Cached positions, most recent last."""
        self._passed: dict[tuple[str, int], bytes] = {}
        """The reader's route for each request that was passed on, by neighbor and number."""
        self._count = 0
        self._asked_s = self._given_s = -math.inf
        self._thread = threading.Thread(target=self._work, name="librarian", daemon=True)

    def ask(self, route: bytes, caller: str | None, asked: ReadLog) -> None:
        """Queues a request for a piece of the log, or drops it if the queue is full.

        `caller` is the authenticated reader, who gets a refusal unless it is allowed to read.
        `route` identifies the connection to reply on.
        """
        if not (self._may_read(caller) and self._may_read(asked.reader or caller)):
            whose = (
                f"the key of `{caller}`"
                if asked.reader and self._may_read(asked.reader)
                else "your key"
            )
            text = f"{whose} is not listed in its setting `daemon.readers`"
            refusal = Refuse(clock=asked.clock, node=self._node, code="log", text=text)
            self._orders.put(Reply(route=route, message=refusal))
            return
        self._asked_s = time.monotonic()
        if asked.node in (None, self._node):
            if self._thread.ident is None:
                self._thread.start()
            with suppress(queue.Full):
                self._asked.put_nowait(Question(route, asked.begin, asked.clock))
        elif asked.node and not asked.reader:
            self._count += 1
            self._passed = dict([*self._passed.items()][1 - WAITING_MAX :])
            self._passed[asked.node, self._count] = route
            onward = ReadLog(clock=self._count, begin=asked.begin, reader=caller)
            self._orders.put(Send(peer=asked.node, message=onward))

    def pass_back(self, peer: str, answer: Message) -> None:
        """Takes a neighbor's answer to a request that was passed on to it."""
        if (route := self._passed.pop((peer, answer.clock), None)) is not None:
            self._give(route, answer)

    def _give(self, route: bytes, answer: Message) -> None:
        if isinstance(answer, LogPart) and answer.data:
            self._given_s = time.monotonic()
        self._orders.put(Reply(route=route, message=answer))

    def orders(self) -> Iterator[Send | Reply]:
        """Yields each message that is ready."""
        while not self._orders.empty():
            yield self._orders.get()

    def is_read(self, ended_s: float) -> bool:
        """Returns whether a reader may lack records of a node that has ended at that time."""
        until_s = min(max(ended_s, self._given_s) + LINGER_S, ended_s + LINGER_MAX_S)
        return self._asked_s > ended_s - ANSWER_S and time.monotonic() < until_s

    def close(self) -> None:
        self._readers = frozenset()
        try:
            self._asked.put_nowait(None)
        except queue.Full:  # the thread ends with the process
            return

    def _may_read(self, caller: str | None) -> bool:
        return EVERYBODY in self._readers or caller in (self._node, *self._readers)

    def _work(self) -> None:
        while (question := self._asked.get()) is not None:
            try:
                begin, data = self.part(question.begin)
            except OSError, zlib.error:  # the read error may be temporary
                begin, data = question.begin, b""
            part = LogPart(
                clock=question.clock, node=self._node, run=self._run, begin=begin, data=data
            )
            self._give(question.route, part)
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

    def _place_at(self, begin: int) -> _Cursor:
        """Returns a cached position that covers `begin`, or a new one at the start of the log."""
        there = (place for place in self._places if place.begin <= begin <= place.end)
        place = next(there, None) or _Cursor(LogLines(self._log))
        self._places = [other for other in self._places if other is not place][1 - READERS_MAX :]
        self._places.append(place)
        return place


class _Cursor:
    """A read cursor in a log, which keeps the latest bytes in case a reader requests them again."""

    def __init__(self, lines: LogLines) -> None:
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
