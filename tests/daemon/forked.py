"""Real processes that start in milliseconds: forks of the server that has imported torch."""

import gc
import os
import runpy
import signal
import sys
import tempfile
from pathlib import Path

from p2pgan.daemon import process
from p2pgan.daemon.up.forks import listen, warm_up
from tests.tiny import TINY, are_models_tiny, patched

DEADLINE_S = 240


class Forked:
    """`python -m MODULE ...` or `python -c CODE ...`, in a session of its own.

    A fork skips the interpreter's shutdown, so tests of that need a real interpreter. Daemons that
    share a `barrier` open their sockets together, however long each has taken to get ready.
    """

    def __init__(self, *words, cwd=".", barrier=None):
        descriptor, path = tempfile.mkstemp(prefix="p2pgan-output-")
        os.close(descriptor)
        self._path, self._output = Path(path), None
        self._barrier = barrier  # its semaphores vanish with the last reference
        arguments = [*map(str, words)], os.path.abspath(cwd), dict(os.environ), path, barrier
        self._process = warm_up().Process(target=_run, args=(*arguments, are_models_tiny()))
        self._process.start()
        self.pid = self._process.pid
        self.terminate, self.kill = self._process.terminate, self._process.kill

    def __enter__(self):
        return self

    def __exit__(self, *raised):
        self.kill()
        self._process.join()
        self._output = self.output
        self._path.unlink()

    @property
    def output(self):
        """Stdout and stderr so far."""
        return self._path.read_text() if self._output is None else self._output

    def poll(self):
        return self._process.exitcode

    def wait(self, timeout_s=DEADLINE_S):
        self._process.join(timeout_s)
        assert self.poll() is not None, f"still running: {self.output}"
        return self.poll()


def node_start(*words, cwd="."):
    return Forked("-m", "p2pgan", "node", "start", *words, cwd=cwd)


def barrier_of(count):
    return warm_up().Barrier(count, timeout=DEADLINE_S)


def _run(words, cwd, environment, output, barrier, is_tiny):
    gc.freeze()
    os.setsid()
    os.chdir(cwd)
    os.environ.clear()
    os.environ.update(environment)
    with open(output, "ab") as file:
        os.dup2(file.fileno(), 1)
        os.dup2(file.fileno(), 2)
    listen()
    signal.signal(signal.SIGINT, signal.default_int_handler)
    if barrier:
        opened = process.open_transport
        process.open_transport = lambda *given: (barrier.wait(), opened(*given))[1]
    option, program, *arguments = words
    sys.argv = [option, *arguments]
    with patched(TINY if is_tiny else {}):
        if option == "-m":
            runpy.run_module(program, run_name="__main__")
        else:
            exec(program, {"__name__": "__main__"})
