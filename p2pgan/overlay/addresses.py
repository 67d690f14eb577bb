"""Validates node addresses and public keys in ZeroMQ's notation."""

import re
from collections.abc import Iterable
from ipaddress import IPv4Address, IPv6Address
from typing import Final

from p2pgan.errors import OverlayError

PORT_MAX = 65535

USUAL_PORT: Final = 5550
"""The default listening port."""

_Z85: Final = (
    "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ.-:+=^!/*?&<>()[]{}@%$#"
)
"""The digits of the Z85 encoding (ZeroMQ RFC 32), in which five digits encode four bytes."""

KEY_CHARS: Final = 40

_IPV6: Final = r"[0-9A-Fa-f:.]+(%[A-Za-z0-9_.-]+)?"
_TCP = re.compile(rf"(?P<host>tcp://(\[{_IPV6}\]|[A-Za-z0-9_.-]+)):(?P<port>[0-9]{{1,5}})")
_IPC = re.compile(r"ipc://\S+")
_ANY_HOST = re.compile(r"tcp://\*(?=:)")
_PORT = re.compile(r"(?<!:):[0-9]+$|\]:[0-9]+$")
_ANY_PORT = re.compile(r":[*0]$")
_NUMERIC = re.compile(r"([^:]*\.)?[0-9]+\.?")
"""Matches a host whose last part is a number. No name has one, so it must be an IPv4 address."""


def check_address(address: object, at: str) -> str:
    """Returns `address` if it is a well-formed address to connect to; no connection is made.

    Raises:
        OverlayError: if it is neither `tcp://HOST:PORT` nor `ipc://PATH`.
    """
    if isinstance(address, str) and _is_reachable(address):
        return address
    raise OverlayError(
        expected=f"an address `tcp://HOST:PORT` (port 1 to {PORT_MAX}) or `ipc://PATH`",
        got=f"`{address}`",
        at=at,
        hint="write it like `tcp://10.0.0.3:5550` or `tcp://[fd00::3]:5550`",
    )


def check_place(address: str, at: str) -> str:
    """Returns `address` if it is a well-formed address to listen on.

    The host `*` means any interface, and the port `*` or 0 any free port. The port is checked here
    because ZeroMQ would silently reduce it modulo 65536.

    Raises:
        OverlayError: for any other address.
    """
    if _is_reachable(_ANY_PORT.sub(f":{PORT_MAX}", _ANY_HOST.sub("tcp://0.0.0.0", address))):
        return address
    raise OverlayError(
        expected=f"an address to listen on, `tcp://HOST:PORT` (port up to {PORT_MAX})",
        got=f"`{address}`",
        at=at,
        hint="write it like `tcp://0.0.0.0:5550`, or `tcp://127.0.0.1:*` for any free port",
    )


def _is_reachable(address: str) -> bool:
    tcp = _TCP.fullmatch(address)
    if tcp is None:
        return _IPC.fullmatch(address) is not None
    return 1 <= int(tcp["port"]) <= PORT_MAX


def host_of(address: str) -> str | None:
    """Returns the host of a `tcp://` address without brackets, or `None` for other transports."""
    if not address.startswith("tcp://"):
        return None
    return address.removeprefix("tcp://").rpartition(":")[0].strip("[]")


def with_host(address: str, host: str) -> str:
    """Returns the address with its host replaced."""
    port = address.rpartition(":")[2]
    return f"tcp://[{host}]:{port}" if ":" in host else f"tcp://{host}:{port}"


def is_public_key(text: str) -> bool:
    """Returns whether `text` is a valid ZeroMQ CURVE key: 32 bytes in the Z85 text encoding."""
    if len(text) != KEY_CHARS or not {*text} <= {*_Z85}:
        return False
    digits = [_Z85.index(letter) for letter in text]
    groups = (digits[begin : begin + 5] for begin in range(0, KEY_CHARS, 5))
    return all(
        sum(digit * 85**power for power, digit in enumerate(reversed(group))) < 2**32
        for group in groups
    )


def check_public_key(key: object, at: str) -> str:
    """Returns the key if it is a valid CURVE public key.

    Raises:
        OverlayError: for any other value.
    """
    if isinstance(key, str) and is_public_key(key):
        return key
    raise OverlayError(
        expected=f"a public key of {KEY_CHARS} characters, as printed by `p2pgan keys new`",
        got=f"`{str(key)[:KEY_CHARS]}`",
        at=at,
    )


def address_at(host: str, at: str) -> str:
    """Completes `HOST` or `HOST:PORT` to a full address, with the default port if needed.

    Raises:
        OverlayError: if the result is invalid.
    """
    address = host if host.startswith(("tcp://", "ipc://")) else f"tcp://{_with_port(host)}"
    if _is_reachable(address) and not _is_mistyped(host_of(address) or ""):
        return address
    raise OverlayError(
        expected=f"a host name or IP address, and perhaps `:PORT` (1 to {PORT_MAX})",
        got=f"`{host}`",
        at=at,
        hint="write it like `10.0.0.3:5550`, `lab.example.org` or `[fd00::3]:5550`",
    )


def is_ipv6(text: str) -> bool:
    """Returns whether a text is an IPv6 address without brackets."""
    try:
        IPv6Address(text)
    except ValueError:
        return False
    return True


def _with_port(host: str) -> str:
    before, _, last = host.rpartition(":")
    may_have_port = last.isdecimal() and len(last) > 3 and is_ipv6(before)  # as `::1:5550` does
    if is_ipv6(host) and not may_have_port:
        host = f"[{host}]"
    return host if _PORT.search(host) else f"{host}:{USUAL_PORT}"


def _is_mistyped(host: str) -> bool:
    """Returns whether a host is a wrong IPv4 address, such as `10.0.3` or `10.0.0.3.5550`."""
    try:
        IPv4Address(host)
    except ValueError:
        return _NUMERIC.fullmatch(host) is not None
    return False


def numbered_addresses(base: str, nodes: Iterable[str], at: str) -> dict[str, str]:
    """Returns an address for each node, with ports counting up from that of `base`.

    Raises:
        OverlayError: if `base` is not `tcp://HOST:PORT`, or a port would exceed 65535.
    """
    nodes = list(nodes)
    tcp = _TCP.fullmatch(base)
    first = int(tcp["port"]) if tcp else 0
    last = first + len(nodes) - 1
    if tcp is None or first < 1 or last > PORT_MAX:
        raise OverlayError(
            expected="an address `tcp://HOST:PORT` with PORT from 1 to "
            f"{PORT_MAX + 1 - len(nodes)}, since the {len(nodes)} nodes get consecutive ports",
            got=f"`{base}`",
            at=at,
        )
    return {node: f"{tcp['host']}:{first + index}" for index, node in enumerate(nodes)}
