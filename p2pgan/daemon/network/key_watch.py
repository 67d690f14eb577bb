"""Rereads a node's key files while it runs, without letting a slow disk block it."""

import math
import threading
from collections.abc import Callable, Collection
from concurrent.futures import Future, wait
from typing import Final

from p2pgan.daemon.network.keys import Keyring

KEYS_S: Final = 0.5
"""Interval between checks of the key files; most rounds take longer."""

KEYS_WAIT_S: Final = 0.1
"""The longest that a poll waits for the key files; a healthy disk takes under a millisecond."""

EARLY_CHECKS: Final = 4
"""Maximum extra checks of the key files per interval, triggered by callers with unknown keys."""


class KeyWatch:
    """Calls `on_change` with the nodes whose keys have been added, replaced or revoked."""

    def __init__(self, keys: Keyring, on_change: Callable[[Collection[str]], None]) -> None:
        self._keys, self._on_change = keys, on_change
        self.due_s = -math.inf
        """When `follow` next has something to do."""
        self._early_checks = 0
        self._looking: Future[Collection[str]] | None = None

    def follow(self, now_s: float) -> None:
        if now_s >= self.due_s:
            self.due_s, self._early_checks = now_s + KEYS_S, EARLY_CHECKS
            self._check()

    def check_early(self) -> None:
        """Rereads the key files ahead of schedule, a limited number of times per interval.

        It is called when an unknown key connects, since that key's file may just have been added.
        """
        if self._early_checks:
            self._early_checks -= 1
            self._check()

    def _check(self) -> None:
        """Rereads the files. If that takes over `KEYS_WAIT_S`, a later call acts on the result."""
        if self._looking is None:
            self._looking = _in_thread(self._keys.look)
            wait([self._looking], KEYS_WAIT_S)
        if not self._looking.done():
            return
        changed, self._looking = self._looking.result(), None
        if changed:
            self._on_change(changed)


def _in_thread(look: Callable[[], Collection[str]]) -> Future[Collection[str]]:
    """Calls `look` in a thread. An executor's would keep the process from ending if it hangs."""
    found = Future[Collection[str]]()

    def run() -> None:
        try:
            found.set_result(look())
        except Exception as error:  # noqa: BLE001 - the loop raises it
            found.set_exception(error)

    threading.Thread(target=run, name="keys", daemon=True).start()
    return found
