"""Returns a daemon's freed memory to the operating system.

PyTorch asks for aligned blocks, and glibc often cannot reuse a freed one for the next request. Such
holes lie inside the heap, where glibc keeps them, so a daemon would grow with its rounds.
"""

import ctypes
import platform
import time
from typing import Final

TRIM_EVERY_S: Final = 30.0
"""Trims are rare, because they also release what `keep_freed_memory` holds for the next step."""


class HeapTrimmer:
    """Releases the heap's unused pages from time to time. It does nothing without glibc."""

    def __init__(self) -> None:
        self._libc = ctypes.CDLL(None) if platform.libc_ver()[0] == "glibc" else None
        self._trimmed_s = time.monotonic()

    def trim_if_due(self) -> None:
        if self._libc is not None and time.monotonic() - self._trimmed_s >= TRIM_EVERY_S:
            self._libc.malloc_trim(ctypes.c_size_t(0))
            self._trimmed_s = time.monotonic()
