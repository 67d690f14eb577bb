"""Tells from its key pair which node of an overlay a machine is."""

import secrets
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Final

from p2pgan.daemon.network.keys import (
    AUTHORIZED,
    PUBLIC,
    SECRET,
    KeyPair,
    Keyring,
    only_owner,
    own_pair,
)
from p2pgan.errors import ConfigError
from p2pgan.overlay.addresses import KEY_CHARS
from p2pgan.overlay.graph import Overlay, is_id
from p2pgan.overlay.group_file import is_group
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


def earlier_key_files(
    folder: Path, group: Overlay, node: str, readers: Collection[str]
) -> dict[str, int]:
    """Returns when each key file was written that would admit a key which the group file lacks.

    The file of a named reader of the log still counts, as does that of a member without a listed
    key. So does an empty file, which shuts a member out.
    """
    keys, listed = Keyring(folder, node, group.public_keys), group.public_keys
    needed = {node, *readers, *group.nodes} - (listed.keys() - {node})
    found = {}
    for path in keys.folder.glob(f"*{PUBLIC}"):
        name, status = path.name.removesuffix(PUBLIC), path.stat() if path.exists() else None
        is_as_listed = name in listed and keys.key_of(name) == listed[name]
        is_own = (folder / f"{name}{SECRET}").exists() and keys.key_of(name) is None
        if status and status.st_size > KEY_CHARS and not (name in needed or is_as_listed or is_own):
            found[name] = status.st_mtime_ns
    return found


def retire(folder: Path, node: str) -> Path:
    """Moves a node's key files into a new folder, where no node looks for them, and returns that.

    Raises:
        ConfigError: if it has no key pair, or the files cannot be moved.
    """
    secret = folder / f"{node}{SECRET}"
    if not (is_id(node) and secret.is_file()):
        message, hint = f"`{node}` has no key to replace", "name its folder with `--out`"
        raise ConfigError(message=message, at=str(folder), hint=hint)
    try:
        kept = folder / f"replaced-{secrets.token_hex(4)}"
        kept.mkdir(mode=0o700)
        for path in filter(Path.exists, (folder / AUTHORIZED / f"{node}{PUBLIC}", secret)):
            path.replace(kept / path.name)
    except OSError as error:
        message = f"cannot move the old key away: {error.strerror or error}"
        raise ConfigError(message=message, at=str(secret)) from None
    return kept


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
