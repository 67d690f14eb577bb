"""Reports a node's health to systemd (sd_notify(3)) and to the optional HTTP server.

Notifications are datagrams to `NOTIFY_SOCKET`, if it is set. The loop feeds the watchdog only while
the node is healthy, so systemd also restarts a node whose training hangs.

A node never sends `STOPPING=1`. systemd would kill it `TimeoutStopSec` later, although it may still
be relaying for others or waiting for room to save.
"""

import os
import socket
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from typing import Final

from p2pgan.daemon.health import Health, Watcher

ABSTRACT: Final = "@"
"""Prefix of an abstract socket's name."""


class Notifier:
    """Reports a node's state to systemd, through the `sd_notify` protocol.

    Pass its `tell` method to `NodeLoop.watch`, so that it receives the node's health snapshots.
    It sends no watchdog pings if `WATCHDOG_PID` names another process.
    """

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._address = environment["NOTIFY_SOCKET"]
        own = str(os.getpid())
        interval_us = environment.get("WATCHDOG_USEC", "")
        is_ours = environment.get("WATCHDOG_PID", own) == own
        self._alive_every_s: float | None = None
        """Half the watchdog's timeout, as systemd advises."""
        if is_ours and interval_us.isascii() and interval_us.isdigit() and int(interval_us):
            self._alive_every_s = int(interval_us) / 2e6
        self._alive_s = float("-inf")
        self._is_ready = False
        self._status = ""

    def tell(self, health: Health) -> None:
        """Sends systemd the node's state changes, and watchdog pings while it is healthy."""
        # A node is ready as soon as it listens, since its peers may be started after it.
        lines = [*([] if self._is_ready else ["READY=1"]), *self._alive(health)]
        self._is_ready = True
        status = _status(health)
        if status != self._status:
            self._status = status
            lines.append(f"STATUS={status}")
        if lines:
            self._send("\n".join(lines))

    def _alive(self, health: Health) -> list[str]:
        is_due = (
            self._alive_every_s is not None and health.at_s >= self._alive_s + self._alive_every_s
        )
        if not is_due or health.problem(health.at_s):
            return []
        self._alive_s = health.at_s
        return ["WATCHDOG=1"]

    def _send(self, text: str) -> None:
        """Sends a notification to systemd's socket without blocking, and ignores errors."""
        address = self._address
        if address.startswith(ABSTRACT):
            address = "\0" + address[1:]
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sending:
            sending.setblocking(False)
            with suppress(OSError):
                sending.sendto(text.encode(), address)


def _status(health: Health) -> str:
    stats = health.statistics
    ready = sum(peer.state == "ready" for peer in stats.peers)
    degraded = ", degraded" if stats.is_degraded else ""
    progress = f"{stats.iterations} of {stats.iterations_total} iterations"
    if stats.left_s is not None:
        progress = f"{stats.iterations} iterations, {stats.left_s:.0f} s left"
    return (
        f"{stats.phase}{degraded}: round {stats.round}, {progress}, "
        f"{ready} of {len(stats.peers)} peers"
    )


@contextmanager
def watchers(
    http: str, environment: Mapping[str, str], say: Callable[[str], None]
) -> Iterator[list[Watcher]]:
    """Yields the callbacks that publish a node's health: to systemd and over HTTP, where enabled.

    On exit, it stops the HTTP server.

    Args:
        http: the address of the HTTP server; if it is empty, no server is started.
    """
    systemd: list[Watcher] = (
        [Notifier(environment).tell] if environment.get("NOTIFY_SOCKET") else []
    )
    if not http:
        yield systemd
        return
    from p2pgan.daemon.http import HealthServer  # Prometheus loads only if it is asked for

    with closing(HealthServer(http)) as server:
        say(f"health and metrics at {server.url}")
        yield [*systemd, server.tell]
