"""The run directory: where a run keeps its configuration, logs, checkpoints and results.

RUN/run.toml                            resolved configuration
RUN/overlay.json                        networkx node-link JSON
RUN/events.jsonl                        the simulator's log
RUN/nodes/<id>/events.jsonl             a daemon's log; old parts lie beside it (`parts.py`)
RUN/nodes/<id>/checkpoint.safetensors   saved networks
RUN/nodes/<id>/best.safetensors         the networks with the lowest FID so far
RUN/nodes/<id>/personal.safetensors     the networks made by `p2pgan personalise`
RUN/nodes/<id>/samples/<iterations>.png images generated during training
RUN/nodes/<id>/local.json               the own settings of a daemon that was started by hand
RUN/nodes/<id>/machine.tape             inputs and outputs of a daemon's state machine (optional)
RUN/keys/                               key pairs made for the run (`daemon/network/keys.py`)
RUN/start.safetensors                   the initial networks, if any were given
RUN/state.zip                           the state from which a lockstep simulation resumes
RUN/summary.json                        the result, as `--json` prints it
RUN/withdrawn.json                      the nodes that `p2pgan withdraw` has erased
RUN/earlier/<name>/                     a result from before the daemons trained further
RUN/.lock, RUN/nodes/<id>/.lock         locked while a simulation or a daemon runs
RUN/pictures/                           samples and curves
"""

import math
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from copy import deepcopy
from functools import lru_cache
from itertools import chain
from pathlib import Path
from typing import Any, Final, Self

import msgspec

from p2pgan.config.run import RunConfig
from p2pgan.config.scorers import worded
from p2pgan.config.toml import RUN_TABLE, tables_of
from p2pgan.errors import ConfigError, RecordError
from p2pgan.files import entries_of, natural, write_atomic
from p2pgan.record import reader
from p2pgan.record.order import Gulps, LogMerger
from p2pgan.record.parts import is_there
from p2pgan.record.schema import Record, encode
from p2pgan.system.locks import is_abandoned, is_in_use
from p2pgan.text.decoding import decode
from p2pgan.text.escaping import shell_word
from p2pgan.text.reading import BYTES_MAX, check_size, limited_depth, read_json, read_text, shallow

_ID_BYTES_MAX = 128
"""Well below the 255 bytes that file systems allow a name."""

_tables_of: Final = lru_cache(maxsize=4)(tables_of)
"""One command asks for the settings of a run many times."""


class RunDirectory:
    """The paths of one run directory. `create` makes a new one, and `open` an existing one."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def __str__(self) -> str:
        return str(self.path)

    @classmethod
    def create(cls, path: Path | None, *, name: str, base: Path = Path("runs")) -> Self:
        """Creates a run directory.

        Args:
            path: the directory; `None` picks the first free one of `base/name`, `base/name-2`, ...
            name: name of the run, when `path` is `None`.
            base: folder of runs, when `path` is `None`.
        Raises:
            RecordError: if `path` is a file or a non-empty directory, or cannot be created.
        """
        try:
            return cls(_make_free(base, name) if path is None else _make_empty(path))
        except OSError as error:
            raise RecordError(
                message=f"cannot create the run directory: {error.strerror or error}",
                got=error.strerror or str(error),
                at=str(base / name if path is None else path),
                hint="choose another place with `--out`",
            ) from None

    @classmethod
    def open(cls, path: Path) -> Self:
        """Opens an existing run directory.

        Raises:
            RecordError: if it has no `run.toml`.
        """
        if not (path / "run.toml").is_file():
            if notes := waiting_in(path):
                raise RecordError(message=f"no run has begun: {'; '.join(notes)}", at=str(path))
            is_packed = (path.is_file() and reader.is_archive(path)) or (
                path / "run.toml.gz"
            ).is_file()
            other = "this is a file" if path.is_file() else "no such folder"
            hint = "list your runs with `p2pgan runs`"
            if (events := cls(path).events).is_file():
                hint = f"to read the log in this folder, pass `{events}` to a `logs` command"
            raise RecordError(
                message="not a run directory: "
                + ("the folder has no `run.toml`" if path.is_dir() else other),
                at=str(path),
                hint="it is compressed: unpack it first" if is_packed else hint,
            )
        return cls(path)

    @property
    def run_toml(self) -> Path:
        """The path of the run's complete configuration, with all defaults filled in."""
        return self.path / "run.toml"

    @property
    def keys(self) -> Path:
        """The folder of the key pairs made for the run, secret keys included."""
        return self.path / "keys"

    @property
    def overlay_json(self) -> Path:
        """The path of the file with the graph of connections between nodes when the run began."""
        return self.path / "overlay.json"

    @property
    def events(self) -> Path:
        """The path of the log that a simulation writes for all of its nodes."""
        return self.path / "events.jsonl"

    @property
    def summary(self) -> Path:
        """The file with the run's result."""
        return self.path / "summary.json"

    @property
    def state(self) -> Path:
        """The path of the saved state from which a synchronous (lockstep) simulation resumes."""
        return self.path / "state.zip"

    @property
    def start(self) -> Path:
        """The path of the run's copy of its initial network weights, if the user supplied any."""
        return self.path / "start.safetensors"

    @property
    def pictures(self) -> Path:
        """The folder of pictures, which may not exist yet."""
        return self.path / "pictures"

    def node_events(self, node: str) -> Path:
        """Returns the path of the log that `node` writes when it runs as its own process."""
        return self._node(node) / "events.jsonl"

    def checkpoint(self, node: str) -> Path:
        """Returns the path of a node's saved networks."""
        return self._node(node) / "checkpoint.safetensors"

    def event_files(self) -> list[Path]:
        """Returns the existing logs: the simulator's first, then the daemons' sorted by node id."""
        nodes = sorted(folder / "events.jsonl" for folder in self.path.glob("nodes/*"))
        return [log for log in (self.events, *nodes) if is_there(log)]

    def read_run_toml(self) -> dict[str, Any]:
        """Reads `run.toml`, the run's complete configuration, into nested dictionaries.

        Raises:
            ConfigError: if the file cannot be read or is not TOML.
        """
        return deepcopy(_tables_of(read_text(self.run_toml, ConfigError), str(self.run_toml)))

    def made_by(self) -> dict[str, str]:
        """Returns the commit and the package versions that made the run; empty if not recorded.

        Raises:
            ConfigError: if `run.toml` cannot be read or is not TOML.
        """
        about = self.read_run_toml().get(RUN_TABLE, {})
        return {"commit": about.get("commit", ""), **about.get("versions", {})} if about else {}

    def write_summary(self, summary: Mapping[str, Any]) -> None:
        """Writes `summary.json` atomically. Non-finite numbers become `null`.

        Raises:
            RecordError: if it cannot be written.
        """
        write_text_atomic(self.summary, to_json(worded(dict(summary))))

    def read_summary(self) -> dict[str, Any]:
        """Reads `summary.json`.

        Raises:
            RecordError: if it is missing or not a JSON object.
        """
        try:
            check_size(self.summary.stat().st_size, self.summary, RecordError, 4 * BYTES_MAX)
            text = decode(self.summary.read_bytes(), str(self.summary), RecordError)
            with limited_depth(self.summary, RecordError):
                summary = shallow(msgspec.json.decode(text, type=dict[str, Any]))
            return dict(worded(summary, back=True))
        except OSError as error:
            raise RecordError(
                message=f"cannot read the run's summary: {error.strerror or error}",
                at=str(self.summary),
                hint="the summary is written when the run ends, so let it finish or resume it",
            ) from None
        except msgspec.DecodeError as error:
            raise RecordError(
                message=f"the run's summary is not a valid JSON object: {error}",
                at=str(self.summary),
            ) from None

    def _node(self, node: str) -> Path:
        check_node_id(node, at="node id")
        return self.path / "nodes" / node


Log = RunDirectory | Path
"""The input of inspection commands: a run directory, or a single `events.jsonl`."""


def open_log(path: Path) -> Log:
    """Returns a `RunDirectory` or the path of a single log file, depending on what `path` is.

    A zip or tar archive is first unpacked into a temporary folder.

    Raises:
        RecordError: if `path` holds neither a run directory nor a readable log.
    """
    if path.is_file() and reader.is_archive(path):
        path = reader.unpacked(path)
    return reader.in_order(path) if path.is_file() else RunDirectory.open(path)


def event_files(log: Log) -> list[Path]:
    """Returns all log files of `log` if it is a run directory, or `[log]` if it is a file."""
    return log.event_files() if isinstance(log, RunDirectory) else [log]


def records_of(log: Log) -> Iterator[Record]:
    """Returns all records of a run directory or log file, merged in time order.

    Raises:
        RecordError: if there is no log, or it cannot be read.
    """
    return retold(log, reader.merged(_present(log)))


def skimmed(log: Log) -> Iterator[Record]:
    """Like `records_of`, but faster: each record is one flat object (see `reader.skimmed`)."""
    return retold(log, reader.skimmed(_present(log)))


def skimmed_gulps(log: Log) -> Gulps:
    """Yields all records of a run directory or log file in batches, decoded the fast way."""
    return (retold(log, iter(gulp)) for gulp in reader.skimmed_gulps(_present(log)))


class GrowingLog:
    """Follows all logs of a run, also those of nodes that start later.

    Args:
        node: the one daemon whose log is read; empty to read all logs.
    """

    def __init__(self, log: Log, node: str = "") -> None:
        self._log, self._node = log, node
        self._followers: dict[Path, reader.Follower] = {}
        self._order = LogMerger(is_growing=True)

    def news(self) -> Iterator[Record]:
        """Returns the records that were written since the last call, in order.

        Raises:
            RecordError: while iterating, if a line is not a record.
        """
        for path in event_files(self._log):
            if self._node in ("", path.parent.name):
                self._followers.setdefault(path, reader.Follower(path))
        news = {path: follower.gulps() for path, follower in self._followers.items()}
        batches = self._order.merge(news) if len(news) > 1 else chain(*news.values())
        return retold(self._log, chain.from_iterable(batches))


def retold(log: Log, records: Iterator[Record]) -> Iterator[Record]:
    """Passes the `records` of `log` through its function `retell`, if it has one."""
    retell: Callable[[Record], Record] | None = getattr(log, "retell", None)
    return records if retell is None else map(retell, records)


def _present(log: Log) -> list[Path]:
    files = event_files(log)
    if not files:
        raise RecordError(
            message="the run has no log: neither `events.jsonl` nor `nodes/<id>/events.jsonl`",
            at=str(log),
        )
    return files


def to_json(value: Any) -> str:
    """Returns indented JSON with a final newline. Non-finite numbers become `null`."""
    return msgspec.json.format(encode(value), indent=2).decode() + "\n"


def check_node_id(node: str, *, at: str) -> None:
    """Checks that a node id is a valid folder name.

    Raises:
        RecordError: if it is empty, too long, `.` or `..`, or holds a slash, a backslash, a NUL
            or invalid UTF-8.
    """
    try:
        size_bytes = len(node.encode())
    except UnicodeEncodeError:
        size_bytes = 0
    if not 0 < size_bytes <= _ID_BYTES_MAX or node in {".", ".."} or set(node) & set("/\\\0"):
        raise RecordError(
            expected=f"an id usable as a folder name (1 to {_ID_BYTES_MAX} bytes, no slashes)",
            got=f"`{ascii(node[:40])[1:-1]}`",
            at=at,
            hint="rename the node in the overlay file",
        )


def write_text_atomic(path: Path, text: str) -> None:
    """Writes a file so that a crash leaves either the old or the new content.

    Raises:
        RecordError: if it cannot be written.
    """
    write_atomic(path, text.encode(), RecordError)


def _make_empty(path: Path) -> Path:
    if path.exists() and (not path.is_dir() or entries_of(path)):
        problem = "the folder is not empty" if path.is_dir() else "the path is a file"
        hint = "choose another folder with `--out`"
        if RunDirectory(path).run_toml.is_file():
            hint += f", or continue that run with `--resume {shell_word(path)}`"
        message = f"cannot start a new run here: {problem}"
        raise RecordError(message=message, at=str(path), hint=hint)
    path.mkdir(parents=True, exist_ok=True)
    return path


def _make_free(base: Path, name: str) -> Path:
    base.mkdir(parents=True, exist_ok=True)
    number = 1
    while True:
        path = base / (name if number == 1 else f"{name}-{number}")
        try:
            path.mkdir()
        except FileExistsError:
            number += 1
        else:
            return path


LAST_WORDS_S: Final = 10.0
"""Records may follow the summary for this long; later ones mean that the run was resumed."""


def is_summed_up(log: Log) -> bool:
    """Returns whether a run has ended by writing `summary.json`, and has not been resumed since."""
    if not isinstance(log, RunDirectory) or not log.summary.is_file():
        return False
    return last_written_s(log) <= log.summary.stat().st_mtime + LAST_WORDS_S


QUIET_S, _QUIET_ROUNDS = 300.0, 3
"""Where no lock tells, a run is over once its log is idle for both this time and so many rounds."""


def quiet_s_of(round_s: float, *, has_finished: bool) -> float:
    """Returns how long a log may be idle and still grow, if a round takes `round_s`."""
    return LAST_WORDS_S if has_finished else max(QUIET_S, _QUIET_ROUNDS * round_s)


def is_live(log: Log, now_s: float, recorded_s: float = math.inf, quiet_s: float = QUIET_S) -> bool:
    """Returns whether a run's log may still grow at the Unix time `now_s`.

    Its writers' locks tell that at once. Logs that were fetched or copied go by their age.

    Args:
        recorded_s: the time of the latest record, since copying makes a file look recent.
        quiet_s: from `quiet_s_of`.
    """
    if is_summed_up(log):
        return False
    running = processes_of(log)
    if any(running.values()):
        return True
    idle_s = now_s - min(last_written_s(log), recorded_s)
    return idle_s < quiet_s and not running


def processes_of(log: Log) -> dict[str, bool]:
    """Returns whether each daemon of this machine runs or was killed; "" stands for the whole run.

    Those that have ended in order, or that run elsewhere, are left out.
    """
    if not isinstance(log, RunDirectory):
        return {}
    folders = {"": log.path} | {folder.name: folder for folder in log.path.glob("nodes/*")}
    running = {node: is_in_use(folder) for node, folder in folders.items()}
    return {node: runs for node, runs in running.items() if runs or is_abandoned(folders[node])}


def last_written_s(log: Log) -> float:
    """Returns when a run last wrote to its log or, while it has none, to its folder."""
    return max(map(_written_s, event_files(log) or [Path(str(log))]))


def _written_s(log: Path) -> float:
    """Returns a log file's modification time, or its folder's if the file is just being rotated."""
    try:
        return log.stat().st_mtime
    except FileNotFoundError:
        return log.parent.stat().st_mtime


_WAITING: Final = ".new.waiting.part"
"""The note of a node that waits for the others. Such a name leaves a folder empty."""

WAITING_S: Final = 10.0
"""For how long that note holds."""


def note_waiting(folder: Path, text: str) -> None:
    """Tells the views for whom a node waits before its run begins, or that it waits no more."""
    with suppress(OSError, RecordError):
        if text:
            write_text_atomic(folder / _WAITING, text)
        else:
            (folder / _WAITING).unlink()


def waiting_in(folder: Path) -> list[str]:
    """Returns the notes of the nodes that wait in a folder, or in those just below it."""
    notes = []
    for path in (folder / _WAITING, *folder.glob(f"*/{_WAITING}")):
        with suppress(OSError), path.open(errors="replace", encoding="utf-8") as file:
            notes += [file.read(500)] * (time.time() - path.stat().st_mtime < WAITING_S)
    return notes


EARLIER: Final = "earlier"
"""The folder of these results, each of which is a whole run directory."""

_UNTIL: Final = "-until-"


def earlier_name(edition: int, extended: RunConfig | None = None) -> str:
    """Names an edition's last result, or one whose run is then `extended` with `--resume`."""
    length = f"{_UNTIL}{extended.minutes or extended.iterations}" if extended else ""
    return f"edition-{edition}{length}"


def earlier_runs(directory: RunDirectory) -> list[RunDirectory]:
    """Returns the earlier results in a directory, the latest first."""

    def age(name: str) -> tuple[object, ...]:
        edition, _, length = name.partition(_UNTIL)
        return natural(edition), not length, natural(length)

    folders = (path.parent for path in directory.path.glob(f"{EARLIER}/[!.]*/run.toml"))
    return [*map(RunDirectory, sorted(folders, key=lambda path: age(path.name), reverse=True))]


_FILE: Final = "withdrawn.json"


def withdrawn(directory: RunDirectory) -> dict[str, bool]:
    """Returns the nodes that have withdrawn, and for each whether the erasing has finished.

    Raises:
        RecordError: if the list cannot be read.
    """
    return read_json(directory.path / _FILE, dict[str, bool], RecordError) or {}


def note_withdrawal(directory: RunDirectory, node: str, *, is_finished: bool) -> None:
    """Notes that the erasing of a node has begun, or that it `is_finished`."""
    write_text_atomic(directory.path / _FILE, to_json(withdrawn(directory) | {node: is_finished}))


def check_erased(directory: RunDirectory) -> None:
    """Raises a `RecordError` if some checkpoints may still hold a site that has withdrawn."""
    for node, is_finished in withdrawn(directory).items():
        if not is_finished:
            raise RecordError(
                message="the withdrawal of a site from this run was interrupted",
                at=str(directory),
                hint=f"finish it with `p2pgan withdraw {shell_word(directory.path)} "
                f"{shell_word(node)}`",
            )
