"""The fork server, which imports torch once (1 to 3 s) for all nodes.

It holds no sockets or threads, so forking it is safe. If it is killed all nodes end, and restarts
use a new one. This module is light, so that the server's imports run beside the supervisor's.
"""

import multiprocessing as mp
import os
import signal
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from multiprocessing import util
from typing import Final

from p2pgan.daemon.system import require_unix

require_unix()

from multiprocessing import forkserver, resource_tracker  # noqa: E402
from multiprocessing.context import ForkServerContext  # noqa: E402

_TEMPORARY_BYTES_MAX: Final = 64
"""The path of a socket has at most 104 bytes, and that of the server adds up to 40."""

PRELOADED: Final = ["p2pgan.daemon.up.supervisor"]
"""Imported once for all children, which then start in a tenth of the time and share the memory."""

UNHEARD: Final = frozenset({signal.SIGINT, signal.SIGTERM, signal.SIGHUP})
"""Signals that a terminal or service manager sends to a whole group. Only the supervisor may act on
them, since the fork server's death would kill all nodes."""


def warm_up() -> ForkServerContext:
    """The context to start children in; its server is running (and busy importing) afterwards."""
    context = mp.get_context("forkserver")
    context.set_forkserver_preload(PRELOADED)
    if len(os.fsencode(tempfile.gettempdir())) > _TEMPORARY_BYTES_MAX:
        usual, tempfile.tempdir = tempfile.tempdir, "/tmp"
        util.get_temp_dir()  # it keeps this folder, in which the server's socket will lie
        tempfile.tempdir = usual
    resource_tracker.ensure_running()  # which unblocks what it has blocked for itself
    with _deaf_children():
        forkserver.ensure_running()
    return context


@contextmanager
def _deaf_children() -> Iterator[None]:
    """Blocks the stop signals, which the server and its children inherit. Unlike an ignored signal,
    a blocked one waits until the child calls `listen`."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, UNHEARD)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def listen() -> None:
    """Called by a child: from here on, signals end it unless it sets handlers."""
    for number in UNHEARD:
        signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, UNHEARD)
