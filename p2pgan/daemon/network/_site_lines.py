"""The line with which a site asks to be in a group, and the list that an organizer makes of them.

    north 10.0.0.3:5550 public-…

A public and a secret key look alike in ZeroMQ's notation, whose signs also suffer in mail and chat.
A line therefore has the key in letters and digits, with a label and a checksum. No error repeats a
line, since it may hold a secret.
"""

import base64
import hashlib
import re
from pathlib import Path
from typing import Final

from zmq.utils import z85

from p2pgan.daemon.network.names import is_wildcard
from p2pgan.errors import OverlayError
from p2pgan.overlay.addresses import address_at, is_public_key
from p2pgan.overlay.graph import RawNode, composed
from p2pgan.text.decoding import decode

_LABEL: Final = "public-"
_KEY_BYTES, _CHECK_BYTES = 32, 3

_MARKUP: Final = re.compile(r"^([>*-]+\s|[\s`\u200b])+|[\s`.\u200b]{1,80}$")
"""Matches what a mail or a chat puts around a line."""

_REMARKS: Final = ("#", "send this line to")

_AGAIN: Final = "`p2pgan keys new NAME --host HOST` at that site prints its line again"
_REPLACE: Final = "delete that key pair at its site and make a new one, since others have seen it"


def site_address(host: str, at: str) -> str:
    """Returns the full address of a site that others reach at `HOST` or `HOST:PORT`.

    Raises:
        OverlayError: if it is malformed, or names no particular machine.
    """
    address = address_at(host, at)
    if is_wildcard(address):
        raise OverlayError(
            expected="the name or address at which the other sites reach this machine",
            got=f"`{host}`",
            at=at,
        )
    return address.lower() if address.startswith("tcp://") else address


def check_site_name(node: str) -> None:
    """Raises `OverlayError` if a list of sites would skip or change a line with this name."""
    if _MARKUP.match(f"{node} host") or node.startswith(_REMARKS):
        raise OverlayError(
            message=f"a list of sites would take the start of `{node}` for a comment or for markup",
            at="the site's name",
            hint="begin it with a letter or a digit",
        )


def site_line(node: str, address: str, public_key: str) -> str:
    """Returns the line that a site sends to the organizer of its group."""
    key = bytes(z85.decode(public_key))
    word = base64.b32encode(key + _checksum(key)).decode().lower()
    return f"{node} {address.removeprefix('tcp://')} {_LABEL}{word}"


def read_sites(path: Path) -> list[RawNode]:
    """Reads a file with a line for each site. Empty lines and `#` comments are skipped.

    Raises:
        OverlayError: if the file cannot be read, has a secret key, or has any other line.
    """
    try:
        text = decode(path.read_bytes(), str(path), OverlayError)
    except OSError as error:
        message = f"cannot read the list of sites: {error.strerror or error}"
        raise OverlayError(message=message, at=str(path)) from None
    lines = {
        f"{path}: line {n}": _MARKUP.sub("", line) for n, line in enumerate(text.splitlines(), 1)
    }
    for at, line in lines.items():
        if re.search(r"secret-key\s*=", line):
            raise OverlayError(message="this is a secret key", at=at, hint=_REPLACE)
    return [_site(line, at) for at, line in lines.items() if line and not line.startswith(_REMARKS)]


def _site(line: str, at: str) -> RawNode:
    if any(is_public_key(word.strip("\"'")) and not _is_host(word) for word in line.split()):
        raise OverlayError(
            message=f"this key does not begin with `{_LABEL}`, so it may be a secret one",
            at=at,
            hint=f"{_AGAIN}; if the key came from a `.key_secret` file, {_REPLACE}",
        )
    words = line.rsplit(maxsplit=2)
    if len(words) < 3 or not words[2].startswith(_LABEL) or f" {_LABEL}" in words[0]:
        message = f"the line does not have the form `NAME HOST:PORT {_LABEL}KEY`"
        raise OverlayError(message=message, at=at, hint=_AGAIN)
    node, host, word = words
    attributes = {"address": site_address(host, at), "public_key": _key_in(word, at)}
    return RawNode(composed(node), attributes, at)


def _is_host(word: str) -> bool:
    """Returns whether a word is a plain name or address, which may be as long as a key."""
    return re.fullmatch(r"[a-z0-9.:\[\]-]+", word) is not None


def _key_in(word: str, at: str) -> str:
    try:
        content = base64.b32decode(word.removeprefix(_LABEL), casefold=True)
    except ValueError:
        content = b""
    key, checksum = content[:_KEY_BYTES], content[_KEY_BYTES:]
    if checksum != _checksum(key):
        message = "the key is incomplete, or was changed on its way"
        raise OverlayError(message=message, at=at, hint=_AGAIN)
    return str(z85.encode(key).decode())


def _checksum(key: bytes) -> bytes:
    return hashlib.blake2b(key, digest_size=_CHECK_BYTES).digest()
