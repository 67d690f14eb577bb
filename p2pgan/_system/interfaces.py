"""The network interfaces of this machine."""

import socket


def interface_names() -> list[str]:
    """Returns names such as `eth0`, or none where the system refuses to list them."""
    try:
        return [name for _, name in socket.if_nameindex()]
    except OSError:
        return []
