"""Runs a supervisor's child processes: the nodes, and a guard that briefly outlives it.

No process may be left behind, however the supervisor ends. Three mechanisms ensure that:

- Every node watches the supervisor from a thread. When the supervisor ends, the node stops
  gracefully, and kills itself if that takes too long.
- A node that is frozen, or hangs while holding the GIL, cannot do that. So a guard process also
  watches the supervisor, gives the nodes a little more than that time, and kills the fork server.
- On Linux, the kernel kills every node, even a frozen one, when its parent, the fork server, ends
  (`PR_SET_PDEATHSIG`). Other systems have only the first mechanism, so a frozen node ends as soon
  as it runs again.
"""

import ctypes
import gc
import multiprocessing as mp
import os
import signal
import sys
import threading
import traceback
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from multiprocessing import connection
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Final

from p2pgan.daemon.process import run_node
from p2pgan.daemon.startup import Launch
from p2pgan.daemon.up.forks import listen
from p2pgan.errors import P2PGanError, out_of_memory
from p2pgan.plan.own_code.loading import admit
from p2pgan.system.children import with_children

STOP_EXTRA_S: Final = 10.0
"""Time beyond `daemon.drain_s` for a node to finish a training slice and save before a kill."""

GUARD_EXTRA_S: Final = 2.0
"""Time that the guard waits beyond the nodes' own deadline."""

PR_SET_PDEATHSIG: Final = 1
"""The `prctl` option that sets the parent-death signal, from `linux/prctl.h`."""


@dataclass(frozen=True, kw_only=True)
class ChildPlan:
    """The arguments that the supervisor passes to the process of one node."""

    launch: Launch
    stderr: Path
    """The file that receives the child's stdout and stderr."""
    lifeline: Connection
    """An unused pipe end; the guard sees when all nodes have closed theirs."""
    code: tuple[tuple[str, str], ...] = ()
    """The key and source of each piece of custom code that the user named for this run."""
    environment: Mapping[str, str] = field(default_factory=os.environ.copy, repr=False)
    """The supervisor's variables. The fork server keeps those that its process had at first."""


def grace_s(drain_s: float) -> float:
    """Returns the seconds that a node gets for stopping gracefully before it is killed.

    `drain_s` is the part of that time in which it may finish its pending transfers.
    """
    return drain_s + STOP_EXTRA_S


def run_child(post: ChildPlan) -> None:
    """Runs one node, with its output redirected to a file."""
    gc.freeze()  # a collection would touch, and so copy, all pages of the imported modules
    # In its own process group, a terminal's Ctrl-C reaches only the supervisor, which forwards it.
    os.setpgid(0, 0)
    os.environ.clear()
    os.environ.update(post.environment)
    _die_with_fork_server()
    file = post.stderr.open("a", buffering=1)
    os.dup2(file.fileno(), 1)
    os.dup2(file.fileno(), 2)
    _stop_with_parent(grace_s(post.launch.config.daemon.drain_s))
    listen()  # until the node's loop takes over, a stop simply ends the process
    try:
        for key, source in post.code:
            admit(key, source)
        with with_children():
            status = run_node(post.launch, lambda line: print(line, file=file))
    except P2PGanError as error:
        print(f"p2pgan: {error}", file=file)
        status = 1
    except BaseException as error:
        if (worded := out_of_memory(error)) is None:
            traceback.print_exc(file=file)
            raise
        print(f"p2pgan: {worded}", file=file)
        status = 1
    sys.exit(status)


def guard(lifelines: Connection, patience_s: float) -> None:
    """Runs a watchdog process that kills the nodes if they keep running after the supervisor ends.

    It kills the fork server, their parent process, upon which Linux kills the nodes.

    Args:
        lifelines: the read end of a pipe that every node holds open; it closes when all have ended.
        patience_s: the seconds that nodes get to stop by themselves.
    """
    os.setpgid(0, 0)
    listen()
    _die_with_fork_server()
    fork_server = os.getppid()
    connection.wait([_parent_sentinel()])
    if connection.wait([lifelines], timeout=patience_s + GUARD_EXTRA_S):
        return  # all nodes have ended
    with suppress(ProcessLookupError):
        os.kill(fork_server, signal.SIGKILL)


def _parent_sentinel() -> int:
    parent = mp.parent_process()
    assert parent is not None, "a child has a parent"
    return parent.sentinel


def _stop_with_parent(patience_s: float) -> None:
    """Stops this node gracefully when the supervisor dies."""
    sentinel = _parent_sentinel()

    def wait_for_end() -> None:
        connection.wait([sentinel])
        os.kill(os.getpid(), signal.SIGTERM)
        threading.Event().wait(patience_s)
        os.kill(os.getpid(), signal.SIGKILL)

    threading.Thread(target=wait_for_end, name="parent", daemon=True).start()


def _die_with_fork_server() -> None:
    """Asks the kernel to kill this process when the one that it was forked from ends."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
