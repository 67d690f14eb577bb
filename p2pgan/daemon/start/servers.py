"""What a daemon does differently if the other nodes of its run are on other servers."""

import socket
from collections.abc import Collection, Iterable
from contextlib import suppress
from typing import Any, Final

from p2pgan.config.run import RunConfig
from p2pgan.daemon.network.names import interface_names, is_loopback, look_up, name_in
from p2pgan.mixing.algorithms import algorithm
from p2pgan.overlay.addresses import host_of, with_host
from p2pgan.overlay.group_file import dials_out, is_group, listed_in

START_WAIT_S: Final = 4_200.0
"""Sites may start an hour apart, and the last one has ten more minutes to get ready."""

WHY: Final = "the nodes are on separate servers"

_SLOW_LINKS: Final = {"membership.preset": "wan"}


def server_defaults(config: RunConfig, given: Collection[str]) -> dict[str, Any]:
    """Returns the defaults of a new daemon whose overlay is a group file, or has several hosts."""
    if (overlay := listed_in(config.overlay)) is None:
        return {}
    if not (is_group(overlay) or _are_apart(map(overlay.address, overlay.nodes))):
        return {}
    chosen = algorithm(config.algorithm)
    works_together = (chosen.bundles or chosen.has_coordinator) and not config.allow_disconnected
    may_wait = works_together and "daemon.wait_s" not in given
    values = _SLOW_LINKS | ({"daemon.start_wait_s": START_WAIT_S} if may_wait else {})
    return _open(values, config, given)


def newcomer_defaults(config: RunConfig, given: Collection[str], member: str) -> dict[str, Any]:
    """Returns the defaults of a new daemon that joins a run at the address `member`."""
    return _open(_SLOW_LINKS, config, given) if machine_of(member) else {}


def _open(values: dict[str, Any], config: RunConfig, given: Collection[str]) -> dict[str, Any]:
    is_tuned = config.defaults == "best"
    return {key: value for key, value in values.items() if is_tuned and key not in given}


def _are_apart(addresses: Iterable[str | None]) -> bool:
    return len({machine_of(address) for address in addresses if address}) > 1


def machine_of(address: str) -> str:
    """Returns the host of an address, or "" if that stands for the caller's own machine."""
    host = host_of(address) or ""
    return "" if is_loopback(address) or host == "localhost" else host


def behind_router(address: str) -> str | None:
    """Returns the address to listen at if `address` belongs to another machine, and else `None`.

    The public address of a cloud server is usually that of a router, which passes calls on. A
    site that only dials out opens no port to other machines.
    """
    if dials_out(address):
        return "tcp://127.0.0.1:*"
    if not machine_of(address) or name_in(address) in interface_names():
        return None
    numbers = [host_of(one) or "" for one in look_up(address).addresses]
    if not numbers or any(map(_is_own, numbers)):
        return None
    return with_host(address, "::" if ":" in numbers[0] else "0.0.0.0")


def _is_own(number: str) -> bool:
    family = socket.AF_INET6 if ":" in number else socket.AF_INET
    with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.bind((number, 0))
        return True
    return False
