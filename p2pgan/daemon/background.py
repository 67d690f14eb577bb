"""Runs a daemon in the background of a user's program.

The daemon runs in a forked process, which inherits the program's modules and images without
pickling and has its own interpreter lock, random generators and threads. Neither CUDA nor autograd
survives a fork on a machine with an accelerator, so there the daemon runs in threads, as it does in
a program that has chosen `spawn`. In both cases one pipe carries requests to the daemon and reports
back from it.
"""

import atexit
import multiprocessing
import os
import signal
import threading
import traceback
import warnings
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from multiprocessing.connection import Connection
from multiprocessing.process import BaseProcess
from typing import Final

import torch

from p2pgan.daemon.loop import NodeLoop
from p2pgan.daemon.process import ABORTED, run_node
from p2pgan.daemon.startup import Launch, Say
from p2pgan.errors import P2PGanError
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.protocol import events as ev
from p2pgan.system.children import may_fork, with_children
from p2pgan.temporary import exit_at_once

LOOK_S: Final = 0.1
"""Interval at which the daemon checks that its node and the parent program are still alive."""


def can_fork() -> bool:
    """Returns whether a forked copy of this process would be able to train."""
    return may_fork() and not torch.accelerator.device_count()


class Background:
    """Starts a node in the background of the user's program, and lets the program stop it.

    The node also stops gracefully when the program exits.

    Args:
        say: receives the node's messages for the user; it is called in another thread.
        beside: a context manager that stays active while the node runs. It is entered after the
            node's process is forked, and exited before the `ended` event is set.
    """

    def __init__(
        self,
        launch: Launch,
        plan: LoadedPlan,
        say: Say,
        beside: AbstractContextManager[object] | None = None,
    ) -> None:
        self.address = self.control = ""
        self.error: P2PGanError | None = None
        self.started, self.ended = threading.Event(), threading.Event()
        """`started` is also set if the daemon ends before it listens."""
        self._launch, self._say, self._owner = launch, say, os.getpid()
        self._pipe, theirs = multiprocessing.Pipe()
        side = _Daemon(launch, plan, theirs)
        self._runner: BaseProcess | threading.Thread
        if can_fork():
            self._runner = multiprocessing.get_context("fork").Process(
                target=side.run_forked, args=(self._owner,), name="p2pgan-node", daemon=True
            )
            with warnings.catch_warnings():  # Python warns of forks beside threads
                warnings.simplefilter("ignore", DeprecationWarning)
                self._runner.start()
            theirs.close()
        else:
            torch.get_num_threads()  # fixes this thread's number before the node sets its own
            self._runner = threading.Thread(target=side.run, name="p2pgan-node", daemon=True)
            self._runner.start()
        self._beside = ExitStack()
        if beside is not None:
            self._beside.enter_context(beside)
        atexit.register(self.stop)
        threading.Thread(target=self._listen, name="p2pgan-news", daemon=True).start()

    def stop(self) -> None:
        """Stops the daemon gracefully and waits for it. Ctrl-C during the wait aborts it."""
        if os.getpid() != self._owner:  # a forked child inherits the `atexit` handlers
            return
        try:
            self._order(ev.StopRequested(reason="stopped"))
            self.ended.wait()
        except KeyboardInterrupt:
            self._order(ev.Abort(reason=ABORTED))
            raise

    def _order(self, request: ev.Event) -> None:
        with suppress(OSError):  # the daemon has already ended
            self._pipe.send(request)

    def _listen(self) -> None:
        try:
            while (news := self._pipe.recv()) is not None:
                if isinstance(news, P2PGanError):
                    self.error = news
                elif isinstance(news, str):
                    with suppress(OSError, ValueError):  # a closed stderr must not stop the node
                        self._say(news)
                else:
                    self.address, self.control = news
                    self.started.set()
        except EOFError, OSError:
            self.error = _failure(self._launch, "the node's process died unexpectedly")
        self._runner.join()
        self._pipe.close()
        self._beside.close()
        atexit.unregister(self.stop)
        self.ended.set()
        self.started.set()


class _Daemon:
    """Runs the background node, and reports to the user's program through a pipe.

    The reports are lines of text for the user, the node's addresses once it listens, the error if
    it fails, and finally `None`.
    """

    def __init__(self, launch: Launch, plan: LoadedPlan, pipe: Connection) -> None:
        self._launch, self._plan, self._pipe = launch, plan, pipe
        self._sending, self._steering = threading.Lock(), threading.Lock()
        self._loop: NodeLoop | None = None
        self._requests: list[ev.Event] = []
        self._parent: int | None = None

    def run_forked(self, parent: int) -> None:
        """Runs the daemon in a forked process.

        Ctrl-C is left to the parent program. SIGTERM or the parent's death stops the node.
        """
        self._parent = parent
        signal.set_wakeup_fd(-1)
        for number in signal.valid_signals():
            if callable(signal.getsignal(number)):  # the program's handlers must not run twice
                signal.signal(number, signal.SIG_IGN)
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        signal.signal(signal.SIGTERM, lambda *_: self._terminate())
        with with_children():
            self.run()
        exit_at_once(0)

    def run(self) -> None:
        """Runs the node in a thread, and passes the program's stop requests to it until it ends."""
        # A new thread inherits neither the caller's torch modes nor a pre-fork OpenMP pool.
        node = threading.Thread(target=self._run_node, name="p2pgan-loop", daemon=True)
        node.start()
        while node.is_alive():
            if self._pipe.poll(LOOK_S):
                self._requests.append(self._pipe.recv())
            if self._parent not in (None, os.getppid()):
                self._parent = None
                self._terminate()
            with self._steering:
                while self._requests and self._loop is not None:
                    self._loop.wish(self._requests.pop(0))
        self._send(None)
        self._pipe.close()

    def _terminate(self) -> None:
        self._requests.append(ev.StopRequested(reason="terminated"))

    def _run_node(self) -> None:
        try:
            run_node(self._launch, self._send, self._plan, steering=self._steered)
        except P2PGanError as error:
            self._send(error)
        except Exception as error:  # noqa: BLE001 - the program must learn of every failure
            self._send(traceback.format_exc().rstrip())
            self._send(
                _failure(self._launch, f"the node failed with an internal error: `{error!r}`")
            )

    @contextmanager
    def _steered(self, loop: NodeLoop) -> Iterator[None]:
        self._loop = loop
        self._send(loop.addresses)
        try:
            yield
        finally:
            with self._steering:
                self._loop = None

    def _send(self, news: str | tuple[str, str] | P2PGanError | None) -> None:
        with self._sending, suppress(OSError):
            self._pipe.send(news)


def _failure(launch: Launch, message: str) -> P2PGanError:
    return P2PGanError(
        message=message,
        at=f"node `{launch.node}` of run `{launch.run}`",
        hint="start the node again with `resume=True` to continue from its last checkpoint",
    )
