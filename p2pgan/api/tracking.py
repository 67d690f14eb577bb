"""Sends a run's log to experiment trackers.

Each tracker reads the log in its own process, so that a client that hangs, crashes or prints cannot
disturb the training or its stdout.

Trackers are not settings: only an option or an argument names one, never a file or a peer.
"""

import json
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, Self

from p2pgan.views.exports.trackers import PATIENCE_S, Target, targets_of, to_stderr

Track = str | list[str] | tuple[str, ...] | None

_PROGRAM: Final = (
    "import json, sys; sys.path[:], target = json.loads(sys.argv[1]); "
    "from p2pgan.views.exports.trackers import serve; serve(*target)"
)

_QUIET_S: Final = 5.0
"""Seconds of waiting for a tracker after which the user is told about the wait."""

_LATER: Final = "`p2pgan logs track` sends the run later"


class Trackers:
    """Streams the logs of a command's runs to experiment trackers, such as TensorBoard.

    The trackers' processes start at the first call of `follow`.

    Args:
        track: the trackers that the user named.
        at: the option or the argument, for errors.
        resumed: the directory of a resumed run. In virtual time the run is replayed in another
            directory, and its log is then moved here.
    Raises:
        ConfigError: for a tracker that is unknown or not installed.
    """

    def __init__(self, track: Track, at: str = "track", resumed: Path | None = None) -> None:
        self._targets, self._resumed = targets_of(track, at), resumed
        self._senders: list[_Sender] = []
        self._run: Path | None = None

    def follow(self, run: Path, node: str = "") -> None:
        """Switches the trackers to the run directory `run`, or to the log of one `node` in it.

        Calling it again for the same run does nothing.
        """
        if self._run is not None and (run == self._run or run.resolve() == self._run.resolve()):
            return
        self._run = run
        while self._targets:
            target = self._targets.pop(0)
            try:
                self._senders.append(_Sender(target))
            except OSError as error:
                to_stderr(f"warning: cannot start the tracker {target.name}: {error}; {_LATER}")
        paths = [str(path.absolute()) for path in (run, self._resumed or run)]
        for sender in self._senders:
            sender.order(json.dumps([*paths, node]))

    @contextmanager
    def of_node(self, run: Path, node: str) -> Iterator[None]:
        """Streams one node's log to the trackers within this context, and closes them on exit."""
        with self:
            self.follow(run, node)
            yield

    def close(self) -> None:
        """Waits until everything is sent, for at most `PATIENCE_S` or until Ctrl-C."""
        senders, self._senders = self._senders, []
        for sender in senders:
            sender.order("")
        end_s = time.monotonic() + PATIENCE_S
        with suppress(KeyboardInterrupt, subprocess.TimeoutExpired):
            for sender in senders:
                sender.wait(end_s)
        for sender in senders:
            sender.end()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if self._resumed is not None and (kind is None or self._run is not None):
            self.follow(self._resumed)
        self.close()


class _Sender:
    """The subprocess that sends logs to one tracker. Its output is forwarded to stderr."""

    def __init__(self, target: Target) -> None:
        self._name = target.name
        self.process = subprocess.Popen(
            [sys.executable, "-P", "-c", _PROGRAM, json.dumps([[*map(str, sys.path)], target])],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            bufsize=0,
            start_new_session=True,  # ignore Ctrl-C, so that the last records are still sent
        )
        self._relay = threading.Thread(target=self._pass_on, name="p2pgan-tracker", daemon=True)
        self._relay.start()

    def order(self, line: str) -> None:
        assert self.process.stdin is not None
        with suppress(OSError):  # the process has died, which `end` reports
            self.process.stdin.write(f"{line}\n".encode())

    def wait(self, end_s: float) -> None:
        try:
            self.process.wait(min(_QUIET_S, end_s - time.monotonic()))
        except subprocess.TimeoutExpired:
            to_stderr(f"{self._name}: sending the rest; Ctrl-C skips it")
            self.process.wait(end_s - time.monotonic())

    def end(self) -> None:
        assert self.process.stdin is not None
        self.process.kill()
        self.process.stdin.close()
        self._relay.join(_QUIET_S)  # a client's own children may hold the pipe
        if self.process.wait():
            to_stderr(f"warning: {self._name} did not finish; {_LATER}")

    def _pass_on(self) -> None:
        assert self.process.stdout is not None
        with self.process.stdout as lines:
            for line in lines:
                to_stderr(line.decode(errors="replace").rstrip())
