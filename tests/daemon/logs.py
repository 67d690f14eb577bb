"""What tests of real daemons read from a run's logs."""

import os
import signal
from pathlib import Path

from p2pgan.record.rundir import RunDirectory, records_of
from p2pgan.record.schema import NodeStarted


def bodies(run, kind, node=None):
    """The records of one kind so far, of one node or of all."""
    directory = RunDirectory(run) if isinstance(run, Path) else run
    return [
        record.body
        for record in records_of(directory)
        if isinstance(record.body, kind) and node in (None, record.node)
    ]


def pid_of(run, node):
    return bodies(run, NodeStarted, node)[-1].pid


def kill(run, node):
    os.kill(pid_of(run, node), signal.SIGKILL)


def is_gone(pid):
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return True
    return False
