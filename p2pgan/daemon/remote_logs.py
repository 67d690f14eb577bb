"""Mirrors the logs of remote nodes into an ordinary run directory.

One member of a gossip run is enough, since it names the others. Each node is read at its peer
address with the run's keys, if `daemon.readers` allows it. A site that only dials out is read
through a neighbor, which must be among its readers too, and is the reader's own node if possible.
"""

import os
import threading
import zlib
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, suppress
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
from p2pgan.protocol.links.charter import Charter
from p2pgan.protocol.messages import LogPart, Message, ReadLog, Refuse
from p2pgan.record.rundir import RunDirectory, check_node_id, to_json, write_text_atomic
from p2pgan.stored.settings import FORMAT
from p2pgan.system import locks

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
