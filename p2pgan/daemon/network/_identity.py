"""Tells from its key pair which node of an overlay a machine is."""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from p2pgan.daemon.network.keys import SECRET, KeyPair, Keyring, only_owner, own_pair
from p2pgan.errors import ConfigError
from p2pgan.overlay._group import is_group
from p2pgan.overlay.graph import Overlay
from p2pgan.text.escaping import shell_word
from p2pgan.text.wording import names_text

KEYS_FOLDER: Final = "keys"
"""Where `p2pgan keys new` puts a key pair unless it is told otherwise."""


def id_by_key(folder: Path, overlay: Overlay | None) -> str | None:
    """Returns the one node whose key pair is in `folder`, by the overlay's keys or else by name."""
    listed = overlay.public_keys if overlay else {}
    owners = _owners(_pairs(folder), listed) if listed else []
    return owners[0] if len(owners) == 1 else only_owner(folder)


def check_member(folder: Path, overlay: Overlay, node: str | None, at: str) -> None:
    """Checks that `folder` has the key pair of `node`, if the overlay `at` is a group with keys.

    Raises:
        ConfigError: if it has not, or the group lists one of its secret keys.
    """
    listed = overlay.public_keys
    if not (is_group(overlay) and listed):
        return
    pairs = _pairs(folder)
    if exposed := [name for name, pair in pairs.items() if pair.secret in listed.values()]:
        raise ConfigError(
            message=f"the group file has the secret key of `{exposed[0]}` in place of a public one",
            at=at,
            hint="delete that key pair, make a new one, and send its line to the organizer",
        )
    owners = _owners(pairs, listed)
    if node in owners:
        return
    if not pairs:
        raise ConfigError(
            message="this site has no key pair here",
            at=f"--keys {folder}",
            hint="start the node where you ran `p2pgan keys new`, or name its folder with `--keys`",
        )
    if not owners:
        line = f"p2pgan keys new {shell_word(min(pairs))} --host HOST --out {shell_word(folder)}"
        raise ConfigError(
            message=f"the key of {names_text(pairs)} in `{folder}` is not in the group, whose "
            f"sites are {names_text(listed)}",
            at=at,
            hint=f"send the organizer the line that `{line}` prints, and ask for a new file",
        )
    raise ConfigError(
        message=f"`{folder}` has the key of {names_text(owners)}"
        + (f", and not that of `{node}`" if node else ""),
        at="--id",
        hint="say which node this is with `--id`" if owners[1:] else "leave `--id` out",
    )


def overridden(keys: Keyring, overlay: Overlay) -> list[str]:
    """Returns the nodes for which a key file has another key than the overlay."""
    listed = overlay.public_keys.items()
    return [node for node, key in listed if keys.key_of(node) not in (None, key)]


def _pairs(folder: Path) -> dict[str, KeyPair]:
    """Returns the usable key pairs in `folder` by name. If none is usable, it raises the reason."""
    pairs, errors = {}, []
    for path in sorted(folder.glob(f"[!.]*{SECRET}")):
        name = path.name.removesuffix(SECRET)
        try:
            pairs[name] = own_pair(folder, name)
        except ConfigError as error:  # it may be another user's
            errors.append(error)
    if errors and not pairs:
        raise errors[0]
    return pairs


def _owners(pairs: Mapping[str, KeyPair], listed: Mapping[str, str]) -> list[str]:
    held = {pair.public for pair in pairs.values()}
    return [node for node, key in listed.items() if key in held]
