"""The fork server, which imports torch once (1 to 3 s) for all nodes.

It holds no sockets or threads, so forking it is safe. If it is killed all nodes end, and restarts
use a new one. This module is light, so that the server's imports run beside the supervisor's.
"""

import multiprocessing as mp
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from multiprocessing import forkserver, resource_tracker
from multiprocessing.context import ForkServerContext
from typing import Final

PRELOADED: Final = ["p2pgan.daemon.up.supervisor"]
"""Imported once for all children, which then start in a tenth of the time and share the memory."""

UNHEARD: Final = frozenset({signal.SIGINT, signal.SIGTERM, signal.SIGHUP})
"""Signals that a terminal or service manager sends to a whole group. Only the supervisor may act on
them, since the fork server's death would kill all nodes."""


def warm_up() -> ForkServerContext:
    """The context to start children in; its server is running (and busy importing) afterwards."""
    context = mp.get_context("forkserver")
    context.set_forkserver_preload(PRELOADED)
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
