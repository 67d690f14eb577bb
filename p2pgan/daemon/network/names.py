"""Resolves host names for calling and listening, outside ZeroMQ and a node's loop.

libzmq resolves names in its only I/O thread, where a silent name server would block every
connection, so it is given only IP addresses. The system's lookup cannot be interrupted, so each one
runs in its own thread and callers wait only until a deadline.
"""

import ipaddress
import socket
import threading
import time
from collections.abc import Iterable
from typing import Final, NamedTuple

from p2pgan.config.sites import DIALS_OUT
from p2pgan.errors import TransportError
from p2pgan.overlay.addresses import host_of, with_host

LOOKUP_S: Final = 5.0
"""Time after which a name server counts as not answering. A later answer is still used."""

LOOKUPS_MAX: Final = 256
"""Maximum number of concurrent lookups; each needs a thread."""

ONLY_DIALS_OUT: Final = "it only dials out"
"""Why a site that takes no calls is not called."""

SILENT: Final = "no name server answers"


class LookupResult(NamedTuple):
    """The result of a DNS lookup: the IP addresses found, or the reason why there are none."""

    addresses: tuple[str, ...] = ()
    """The addresses with numeric hosts, IPv4 first."""
    problem: str = ""
    """The reason why the latest lookup found no address."""


class Lookup(threading.Thread):
    """A thread that resolves one host name. It starts when it is created."""

    def __init__(self, host: str) -> None:
        super().__init__(name="lookup", daemon=True)
        self.host, self.begun_s = host, time.monotonic()
        self.numbers: list[str] = []
        self.problem = SILENT
        self.start()

    def run(self) -> None:
        if self.host.endswith(DIALS_OUT):
            self.problem = ONLY_DIALS_OUT
            return
        try:
            infos = socket.getaddrinfo(self.host, None)
        except (OSError, UnicodeError) as error:
            if not isinstance(error, OSError) or error.errno != socket.EAI_AGAIN:
                self.problem = "the name is not known"
            return
        numbers = dict.fromkeys(str(info[4][0]) for info in infos)
        self.numbers, self.problem = sorted(numbers, key=lambda number: ":" in number), ""


class Resolver:
    """A DNS cache that never blocks: it returns cached results and refreshes them in threads.

    If a lookup fails, the previous result is kept, so peers stay reachable while the name server is
    down.
    """

    def __init__(self) -> None:
        self._lookups: dict[str, Lookup] = {}
        self._numbers: dict[str, list[str]] = {}
        self._problems: dict[str, str] = {}

    def find(self, address: str) -> LookupResult:
        """Returns the cached result for an address, and starts a lookup to refresh it."""
        host = name_in(address)
        if host is None:
            return LookupResult((address,))
        self._collect()
        if host not in self._lookups and len(self._lookups) < LOOKUPS_MAX:
            self._lookups[host] = Lookup(host)
        return _found(address, self._numbers.get(host, ()), self._problems.get(host, ""))

    def keep(self, addresses: Iterable[str]) -> None:
        """Drops all cached names except those in `addresses`."""
        if self._problems:
            for host in self._problems.keys() - map(host_of, addresses):
                del self._problems[host]
                self._numbers.pop(host, None)

    def _collect(self) -> None:
        for host, lookup in list(self._lookups.items()):
            if not lookup.is_alive():
                del self._lookups[host]
                self._problems[host] = lookup.problem
                self._numbers[host] = lookup.numbers or self._numbers.get(host, [])
            elif time.monotonic() >= lookup.begun_s + LOOKUP_S:
                self._problems[host] = SILENT


def look_up(address: str, timeout_s: float | None = None) -> LookupResult:
    """Resolves an address, blocking for `timeout_s` or `LOOKUP_S` at most."""
    host = name_in(address)
    if host is None:
        return LookupResult((address,))
    lookup = Lookup(host)
    lookup.join(LOOKUP_S if timeout_s is None else timeout_s)
    if lookup.is_alive():
        return LookupResult(problem=SILENT)
    return _found(address, lookup.numbers, lookup.problem)


def interface_names() -> list[str]:
    """Returns names such as `eth0`, or none where the system refuses to list them."""
    try:
        return [name for _, name in socket.if_nameindex()]
    except OSError:
        return []


def name_in(address: str) -> str | None:
    """Returns the host of an address if it is a name, and `None` otherwise."""
    host = host_of(address)
    return host if host not in (None, "*") and _number_in(address) is None else None


def is_loopback(address: str) -> bool:
    """Returns whether a numeric address can only be reached from this machine."""
    number = _number_in(address)
    return host_of(address) is None if number is None else number.is_loopback


def is_wildcard(address: str) -> bool:
    """Returns whether an address means "all interfaces", so that peers cannot connect to it."""
    number = _number_in(address)
    return host_of(address) == "*" if number is None else number.is_unspecified


def _number_in(address: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(host_of(address) or "")
    except ValueError:
        return None


def _found(address: str, numbers: Iterable[str], problem: str) -> LookupResult:
    return LookupResult(tuple(with_host(address, number) for number in numbers), problem)


class Places(NamedTuple):
    """The IP addresses at which a node should listen, with an optional warning for the user."""

    addresses: tuple[str, ...]
    """Numeric addresses; only those that belong to this machine are bound."""
    remark: str = ""
    """A warning for the user if the addresses are not what the name suggests."""


def places_of(address: str, *, may_be_open: bool) -> Places:
    """Returns the local addresses to listen at, so that peers can reach this node at `address`.

    Args:
        may_be_open: whether the node may fall back to listening on all interfaces, which is the
            case if it has keys or runs with `--insecure`.
    """
    name = name_in(address)
    if name is None or name in interface_names():
        return Places((address,))
    resolved = look_up(address)
    everywhere = (with_host(address, "*"),)
    if resolved.problem == SILENT and may_be_open:
        return Places(everywhere, f"{SILENT} for `{name}`: listening on all interfaces")
    if resolved.problem:
        raise TransportError(
            message=f"cannot listen at `{name}`: {resolved.problem}",
            at=f"`{address}`",
            hint="check the host name, or listen on all interfaces with `--address tcp://0.0.0.0:PORT`",
        )
    is_meant_local = "localhost" in name.lower() or name == "ip6-loopback"
    if is_meant_local or not all(map(is_loopback, resolved.addresses)):
        return Places(resolved.addresses)
    # Debian's /etc/hosts maps a machine's own name to 127.0.1.1.
    hidden = f"`{name}` is a loopback address here, which other machines cannot reach"
    if may_be_open:
        return Places(everywhere, f"{hidden}: listening on all interfaces")
    return Places(
        resolved.addresses, f"{hidden} (hint: with `--keys` it listens on all interfaces)"
    )
