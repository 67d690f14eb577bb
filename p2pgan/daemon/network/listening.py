"""The addresses to bind for a host name."""

import socket
from typing import NamedTuple

from p2pgan.daemon.network.names import SILENT, is_loopback, look_up, name_in
from p2pgan.errors import TransportError
from p2pgan.overlay.addresses import with_host


class Places(NamedTuple):
    """The addresses to bind."""

    addresses: tuple[str, ...]
    """Numeric; those that this machine has are bound."""
    remark: str = ""
    """A warning, if they are not what the name suggests."""


def places_of(address: str, *, may_be_open: bool) -> Places:
    """Where to listen so that peers who call an address get through.

    Args:
        may_be_open: whether other machines may call the node: it has keys, or is `--insecure`.
    Raises:
        TransportError: if the name does not resolve.
    """
    name = name_in(address)
    if name is None or name in (interface for _, interface in socket.if_nameindex()):
        return Places((address,))
    found = look_up(address)
    everywhere = (with_host(address, "*"),)
    if found.problem == SILENT and may_be_open:
        return Places(everywhere, f"{SILENT} for `{name}`: listening on all interfaces")
    if found.problem:
        raise TransportError(
            expected="an address of this machine",
            got=f"`{name}`: {found.problem}",
            at=f"`{address}`",
            hint="`--address tcp://0.0.0.0:PORT` listens on all interfaces",
        )
    is_meant_local = "localhost" in name.lower() or name == "ip6-loopback"
    if is_meant_local or not all(map(is_loopback, found.addresses)):
        return Places(found.addresses)
    # Debian's /etc/hosts has a machine's own name at 127.0.1.1.
    hidden = f"`{name}` is a loopback address here, which other machines cannot reach"
    if may_be_open:
        return Places(everywhere, f"{hidden}: listening on all interfaces")
    return Places(found.addresses, f"{hidden} (hint: with `--keys` it listens on all interfaces)")
