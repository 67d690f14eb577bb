"""The line with which a site asks to be in a group, and the list that an organizer makes of them.

    north 10.0.0.3:5550 public-…
    west (dials-out) public-…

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
from p2pgan.overlay.addresses import address_at, is_ipv6, is_public_key
from p2pgan.overlay.graph import RawNode, composed
from p2pgan.overlay.group_file import caller_address, dials_out
from p2pgan.text.reading import read_text

_LABEL: Final = "public-"
_KEY_BYTES, _CHECK_BYTES = 32, 3

_DIALS_OUT: Final = "(dials-out)"
_RETYPED_DIALS_OUT: Final = re.compile(r"(?<!\S)[(\[-]*dials?[ _-]?out[)\]]?(?=\s+public-)", re.I)

_SWAPPED: Final = re.compile(r"(?:\S+:\d+|dials-out\)) (?!\(dials-out\))[^:]+")
"""Matches an address that is followed by a name."""

_BEFORE: Final = re.compile(
    r"""^(?:
        \[[ xX]\] | \[[\d:.,/ APM-]{1,30}\]    # a checkbox, a number or a time in brackets
      | (?:\d{1,3}(?:\.\d{1,3})*|[a-z]|[ivx]{2,4})(?:[.)]+\s|\))  # the number of a list item
      | \d{1,3}(?:\.(?=[^\W\d])|\s[-–]\s)
      | o\s(?=\S+\s\S+\s\S)                     # the bullet of a word processor
      | &gt; | _ | [^\w\#]                     # any other bullet, quote mark or emphasis
    )++""",
    re.VERBOSE,
)
_AFTER: Final = re.compile(r"[\W_]{1,80}$")
_CLOSING: Final = "`*_~:,;\"'“”‘’«» "
_LINK: Final = re.compile(r"\[(?P<text>[^\[\] ]+)\]\(https?://[^ ()]+\)|<https?://[^ <>]+>")
"""These match what a mail or a chat puts around a line, around a word, and beside an address."""

_SPLIT_ADDRESS: Final = re.compile(
    r" (?:[a-z0-9\[-]*[.:][a-z0-9.:\]-]* \S+|[0-9a-f]{4} ::\S*|(?!::)[.:]\S*|\d+)$"
)
"""Matches a name and a host if the name's last word is a part of an address, or the host is one."""

_INVISIBLE: Final = dict.fromkeys(map(ord, "\u00ad\u200b\u200e\u200f\u2060\ufeff"))

_REMARKS: Final = ("#", "send this line to", "the old key is now")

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


def place_text(address: str) -> str:
    """Returns an address as a site's line has it."""
    return _DIALS_OUT if dials_out(address) else address.removeprefix("tcp://")


def check_site_name(node: str) -> None:
    """Raises `OverlayError` if a list of sites would skip or change a line with this name."""
    if _SPLIT_ADDRESS.search(f"{node} host"):
        raise OverlayError(
            message=f"a list of sites would take the end of `{node}` for a part of its address",
            at="the site's name",
            hint="leave out the space before its last word, or that word's dots and colons",
        )
    if _name_in(_bare(f"{node} host").removesuffix(" host")) != node or node.startswith(_REMARKS):
        raise OverlayError(
            message=f"a list of sites would take a part of `{node}` for a comment or for markup",
            at="the site's name",
            hint="begin it with a letter, and leave out colons and quotes",
        )


def site_line(node: str, address: str, public_key: str) -> str:
    """Returns the line that a site sends to the organizer of its group."""
    return f"{node} {place_text(address)} {key_word(public_key)}"


def key_word(public_key: str) -> str:
    """Returns a key as a site's line has it."""
    key = bytes(z85.decode(public_key))
    return _LABEL + base64.b32encode(key + _checksum(key)).decode().lower()


def read_sites(path: Path) -> list[RawNode]:
    """Reads a file with a line for each site. Empty lines and `#` comments are skipped.

    Raises:
        OverlayError: if the file cannot be read, has a secret key, or has any other line.
    """
    text = read_text(path, OverlayError)
    lines = {f"{path}: line {n}": line for n, line in _unwrapped(text).items()}
    for at, line in lines.items():
        if re.search(r"secret-key\s*=", line):
            raise OverlayError(message="this is a secret key", at=at, hint=_REPLACE)
    bare = {at: _bare(line) for at, line in lines.items()}
    return [_site(lines[at], at) for at in lines if bare[at] and not bare[at].startswith(_REMARKS)]


def _unwrapped(text: str) -> dict[int, str]:
    """Returns the lines by number. A key that a mail has moved to the next line is put back."""
    lines = dict(enumerate(text.translate(_INVISIBLE).splitlines(), 1))
    for number, line in [*lines.items()]:
        is_lone_key = re.fullmatch(rf"{_LABEL}\w+", _bare(line)) is not None
        if is_lone_key and _LABEL not in lines.get(number - 1, _LABEL):
            lines[number - 1] += f" {_bare(lines.pop(number))}"
    return lines


def _bare(line: str) -> str:
    """Returns a line without what a mail or a chat has put around it. A comment stays one."""
    return _AFTER.sub("", _BEFORE.sub("", " ".join(line.replace("|", " ").split())))


def _name_in(words: str) -> str:
    """Returns the name in the words before an address, which may begin with a chat's sender."""
    return _BEFORE.sub("", words.rpartition(": ")[2]).rstrip(_CLOSING)


def _site(line: str, at: str) -> RawNode:
    if any(is_public_key(word.strip("\"'")) and not _is_host(word) for word in line.split()):
        raise OverlayError(
            message=f"this key does not begin with `{_LABEL}`, so it may be a secret one",
            at=at,
            hint=f"{_AGAIN}; if the key came from a `.key_secret` file, {_REPLACE}",
        )
    line = _RETYPED_DIALS_OUT.sub(_DIALS_OUT, _LINK.sub(lambda link: link["text"] or "", line))
    words = _bare(line).rsplit(maxsplit=2)
    words[1:] = map(_unmarked, words[1:])
    if len(words) < 3 or not words[2].startswith(_LABEL) or f" {_LABEL}" in words[0]:
        message = f"the line does not have the form `NAME HOST:PORT {_LABEL}KEY`"
        raise OverlayError(message=message, at=at, hint=_AGAIN)
    node, host, word = words
    key = _key_in(word, at)
    if _SPLIT_ADDRESS.search(f"{_name_in(node)} {host}"):
        message = "the address seems to have a space in it"
        raise OverlayError(message=message, at=at, hint=f"write it as HOST:PORT; {_AGAIN}")
    if _SWAPPED.fullmatch(f"{node} {host}"):
        raise OverlayError(message="the address stands before the name", at=at, hint=_AGAIN)
    address = caller_address(key) if host == _DIALS_OUT else site_address(host, at)
    return RawNode(composed(_name_in(node)), {"address": address, "public_key": key}, at)


def _unmarked(word: str) -> str:
    """Returns a word without the marks around it. The colons of `::1` are none."""
    address = word.strip(_CLOSING.replace(":", ""))
    return address if is_ipv6(address) else word.strip(_CLOSING)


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
