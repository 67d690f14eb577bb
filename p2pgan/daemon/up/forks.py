"""Starts the fork server, which imports torch once (1 to 3 s) for all nodes.

It holds no sockets or threads, so forking it is safe. If it is killed all nodes end, and restarts
use a new one. This module is light, so that the server's imports run beside the supervisor's.
"""

import multiprocessing as mp
import os
import signal
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from multiprocessing import util
from typing import Final

from p2pgan.errors import ConfigError

if sys.platform == "win32":
    raise ConfigError(
        message="`p2pgan up` needs Linux, macOS or WSL",
        at="Windows",
        hint="use WSL, or start each daemon with `p2pgan node start`, or use `p2pgan simulate`",
    )

from multiprocessing import forkserver, resource_tracker
from multiprocessing.context import ForkServerContext

_TEMPORARY_BYTES_MAX: Final = 64
"""Maximum length of the temporary folder's path.

A socket path has at most 104 bytes, and the fork server's socket adds up to 40.
"""

PRELOADED: Final = ["p2pgan.daemon.up.supervisor"]
"""Modules imported once for all children, which then start ten times faster and share memory."""

UNHEARD: Final = frozenset({signal.SIGINT, signal.SIGTERM, signal.SIGHUP})
"""Signals that a terminal or service manager sends to a whole group. Only the supervisor may act on
them, since the fork server's death would kill all nodes."""


def warm_up() -> ForkServerContext:
    """Starts the fork server if needed, and returns the context in which to start children.

    The server may still be importing when this returns.
    """
    context = mp.get_context("forkserver")
    context.set_forkserver_preload(PRELOADED)
    if len(os.fsencode(tempfile.gettempdir())) > _TEMPORARY_BYTES_MAX:
        usual, tempfile.tempdir = tempfile.tempdir, "/tmp"
        util.get_temp_dir()  # caches the folder that will hold the server's socket
        tempfile.tempdir = usual
    resource_tracker.ensure_running()  # start it first, since it unblocks signals on starting
    with _deaf_children():
        forkserver.ensure_running()
    return context


@contextmanager
def _deaf_children() -> Iterator[None]:
    """Blocks the stop signals, so that the fork server and its children inherit the block.

    Unlike an ignored signal, a blocked one stays pending until the child calls `listen`.
    """
    before = signal.pthread_sigmask(signal.SIG_BLOCK, UNHEARD)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def listen() -> None:
    """Unblocks the stop signals in a child, so that they end it unless it installs handlers."""
    for number in UNHEARD:
        signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, UNHEARD)
