"""How child processes start. A user's program decides that, as it does for PyTorch's."""

import multiprocessing
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

_PATIENCE_S: Final = 2.0


def may_fork() -> bool:
    """Returns whether this process may start children as forks, which need no pickles.

    A program that has chosen `spawn` may hold what no fork survives. `forkserver` tells nothing,
    since Python sets it by itself once any library makes a lock or a queue.
    """
    has_chosen_spawn = multiprocessing.get_start_method(allow_none=True) == "spawn"
    is_free = not (has_chosen_spawn or multiprocessing.current_process().daemon)
    return sys.platform == "linux" and is_free


@contextmanager
def with_children() -> Iterator[None]:
    """Lets a node's daemonic process start children, such as a loader's workers, and ends them.

    They hold copies of the node's sockets and locks, which its next start needs.
    """
    multiprocessing.current_process().daemon = False  # the parent keeps its own flag
    try:
        yield
    finally:
        for child in multiprocessing.active_children():
            child.terminate()  # PyTorch takes any other signal for a failure
            child.join(_PATIENCE_S)
            child.kill()
