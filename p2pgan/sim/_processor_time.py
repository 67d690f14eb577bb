"""Measures the processor time of a simulation, whose nodes may train in worker processes."""

import multiprocessing
import os
import time
from contextlib import suppress
from pathlib import Path


def processor_s() -> float:
    """Returns the processor seconds that this process and its child processes have used."""
    total_s = time.process_time()
    for child in multiprocessing.active_children():
        with suppress(OSError):  # it has just ended, or this is not Linux, where workers fork
            fields = Path(f"/proc/{child.pid}/stat").read_text().rpartition(")")[2].split()
            user_ticks, system_ticks = map(int, fields[11:13])
            total_s += (user_ticks + system_ticks) / os.sysconf("SC_CLK_TCK")
    ended = os.times()
    return total_s + ended.children_user + ended.children_system
