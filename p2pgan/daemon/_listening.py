"""Prepares a daemon's process and address for listening, alike before and during its run."""

from collections.abc import Callable

from p2pgan.daemon.network.names import places_of
from p2pgan.daemon.network.sockets import allow_descriptors


def prepared_address(address: str, say: Callable[[str], None], *, is_open: bool) -> str:
    """Returns the address to give to the transport, and raises the limit on open files.

    A transport without keys takes a name such as Debian's own host name for a local one. A node
    that `is_open` to anyone, by `--insecure`, listens on all interfaces instead.
    """
    if is_open and (places := places_of(address, may_be_open=True)).remark:
        say(f"warning: {places.remark}")
        (address,) = places.addresses
    allow_descriptors()
    return address
