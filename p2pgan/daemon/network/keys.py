"""Key files: a node's own pair, the public keys that it accepts, and which node they make it.

    KEYS/ID.key_secret             the key pair of node ID, readable only by its owner
    KEYS/authorized_keys/ID.key    the public key of node ID, for its peers

Both are pyzmq certificates. A file's name says whose key it is, except that a node finds its own
pair by the public key in the overlay too. Users distribute the keys themselves; nodes never send
them.
"""

import os
import re
import secrets
import socket
import tempfile
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import zmq
from filelock import FileLock
from platformdirs import user_state_path
from zmq.auth import create_certificates
from zmq.utils import z85

from p2pgan.daemon.network.names import is_loopback, look_up
from p2pgan.errors import ConfigError
from p2pgan.files import closing_command, exposure, keep_secret, replace_file
from p2pgan.overlay.addresses import KEY_CHARS, is_public_key
from p2pgan.overlay.graph import ID_LENGTH_MAX, Overlay, is_id
from p2pgan.overlay.group_file import is_group
from p2pgan.text.decoding import decode
from p2pgan.text.escaping import shell_word
from p2pgan.text.reading import BYTES_MAX, check_size
from p2pgan.text.wording import names_text

AUTHORIZED: Final = "authorized_keys"
SECRET: Final = ".key_secret"
PUBLIC: Final = ".key"

_KEY_LINE: Final = re.compile(r"""^[ \t]*(public|secret)-key[ \t]*=[ \t'"]*([^\s'"]*)""", re.M)

Stamp = tuple[int, int, int]
"""A file's modification time, size and inode, which change with its content."""


@dataclass(frozen=True, slots=True)
class KeyPair:
    """A node's public and secret CURVE key, as text in ZeroMQ's Z85 encoding."""

    public: str
    secret: str = field(repr=False)


def any_name() -> str:
    """Returns a new node id: the host name plus some random characters."""
    host = re.sub(r"[^A-Za-z0-9.-]", "-", socket.gethostname())[:64] or "node"
    return f"{host}-{secrets.token_hex(2)}"


def check_new(folder: Path, node: str) -> None:
    """Checks that a key pair can be made for a node.

    Raises:
        ConfigError: if one exists, or the id is invalid.
    """
    if not is_id(node):
        raise ConfigError(
            expected=f"the id of a node, 1 to {ID_LENGTH_MAX} characters without a slash",
            got=f"`{node}`",
            at="keys",
        )
    for path in (_secret(folder, node), _public(folder, node)):
        if path.exists():
            raise ConfigError(
                message=f"node `{node}` already has a key",
                at=str(path),
                hint="choose another folder with `--out`, or add `--replace` and give the new "
                "public key to the other nodes",
            )


def create(folder: Path, node: str) -> KeyPair:
    """Makes a key pair for a node, and writes both files.

    Raises:
        ConfigError: if a key exists, the id is invalid, or the files cannot be written.
    """
    check_new(folder, node)
    secret, public = _secret(folder, node), _public(folder, node)
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        public.parent.mkdir(exist_ok=True)
        # The temporary folder is private, so the secret is never exposed.
        with tempfile.TemporaryDirectory(dir=folder, prefix=".new-") as temporary:
            keep_secret(Path(temporary))
            written_public, written_secret = create_certificates(temporary, node)
            keep_secret(Path(written_secret))
            replace_file(Path(written_secret), secret)
            replace_file(Path(written_public), public)
    except OSError as error:
        raise ConfigError(
            message=f"cannot write the key files: {error.strerror or error}",
            got=error.strerror or str(error),
            at=str(folder),
        ) from None
    return own_pair(folder, node)


def own_pair(folder: Path, node: str) -> KeyPair:
    """Reads the key pair of a node.

    Raises:
        ConfigError: if the file is missing, malformed or readable by other users.
    """
    path = _secret(folder, node)
    try:
        others = exposure(path)
        pair = None if others else _read(path)
    except OSError as error:
        is_missing = isinstance(error, FileNotFoundError)
        raise ConfigError(
            message=f"node `{node}` has no key pair"
            if is_missing
            else f"cannot read the key pair of node `{node}`: {error.strerror or error}",
            at=str(path),
            hint=f"run `p2pgan keys new {shell_word(node)} --out {shell_word(folder)}`"
            if is_missing
            else "",
        ) from None
    if others:
        raise ConfigError(
            message=f"other users can access the secret key ({others})",
            at=str(path),
            hint=f"run `{closing_command(path)}`; "
            "if somebody may have read the key, create a new one",
        )
    if pair is None or not pair.secret:
        raise ConfigError(
            message="the file does not hold a valid key pair",
            at=str(path),
            hint="create one with `p2pgan keys new`",
        )
    return pair


def folder_of(keys: str, run: Path) -> Path | None:
    """Returns the folder with the key files, or `None` if the run uses no keys.

    Args:
        keys: the value of the setting `keys`: "auto", "none" or the path of a folder.
        run: the key folder inside the run directory, which "auto" selects if it exists.
    """
    if keys == "auto":
        return run if run.is_dir() else None
    return None if keys == "none" else Path(keys)


def provide(keys: str, run: Path, nodes: Iterable[str]) -> None:
    """Checks that each of `nodes` has a usable key pair, unless the run uses no keys.

    Args:
        keys: the value of the setting `keys`: "auto", "none" or the path of a folder.
        run: the key folder inside the run directory; with "auto", missing keys are created in it.
    """
    if keys == "auto":
        for node in nodes:
            if not _secret(run, node).exists():
                _public(run, node).unlink(missing_ok=True)
                create(run, node)
    folder = folder_of(keys, run)
    if folder is not None:
        for node in nodes:
            own_pair(folder, node)


def only_owner(folder: Path) -> str | None:
    """Returns the id of the node whose secret key is in `folder`.

    Returns `None` if the folder holds no secret key, or several.
    """
    owners = [path.name.removesuffix(SECRET) for path in folder.glob(f"[!.]*{SECRET}")]
    return owners[0] if len(owners) == 1 else None


class Keyring:
    """A node's key pair and its peers' public keys, reloaded from the key files by `look`.

    A key file in `authorized_keys` takes precedence over a key listed in the overlay. A node whose
    file is empty or malformed cannot connect, nor can two peers that have the same key.

    Args:
        folder: holds the node's key pair and the `authorized_keys` folder.
        listed: the public keys listed in the overlay file, by node id.
        say: receives warnings about key files.
        old: the modification times of key files that do not count until they are written again.
    """

    def __init__(
        self,
        folder: Path,
        node: str,
        listed: Mapping[str, str] | None = None,
        say: Callable[[str], None] = lambda line: None,
        *,
        old: Mapping[str, int] | None = None,
    ) -> None:
        self._old = {(f"{node}{PUBLIC}", written) for node, written in (old or {}).items()}
        self._own_name = _name_of_pair(folder, node, (listed or {}).get(node))
        self.own = own_pair(folder, self._own_name)
        self.folder = folder / AUTHORIZED
        self._node, self._listed, self._say = node, dict(listed or {}), say
        self._stamps: dict[str, Stamp] = {}
        self._files: dict[str, str] = {}
        """The key in each node's file; empty if the file is malformed."""
        self._keys: dict[str, str] = {}
        self._nodes: dict[str, str] = {}
        self._settle()
        self.look()

    def key_of(self, node: str) -> str | None:
        """Returns a node's public key, if it is known."""
        return self._keys.get(node)

    def bytes_of(self, node: str) -> bytes | None:
        """Returns a node's public key as 32 bytes, if it is known. This method is thread-safe."""
        key = self.key_of(node)
        return None if key is None else bytes(z85.decode(key))

    @property
    def secret_bytes(self) -> bytes:
        """The node's own secret key, 32 bytes."""
        return bytes(z85.decode(self.own.secret))

    def node_of(self, key: str) -> str | None:
        """Returns the node with this public key, or `None` if the key is not authorized."""
        return self._nodes.get(key)

    def nodes(self) -> Collection[str]:
        """Returns all nodes with a known key, including this one."""
        return self._keys.keys()

    def look(self) -> Collection[str]:
        """Rereads changed files and returns the nodes whose key was added, removed or replaced.

        Keys that cannot be read at the moment stay as they were.
        """
        try:
            stamps = _stamps(self.folder)
        except OSError:
            return ()
        stamps = {name: one for name, one in stamps.items() if (name, one[0]) not in self._old}
        if stamps == self._stamps:
            return ()
        for name in self._stamps.keys() - stamps.keys():
            self._files.pop(name.removesuffix(PUBLIC), None)
        for name in sorted(name for name in stamps if stamps[name] != self._stamps.get(name)):
            node, suffix = os.path.splitext(name)
            if suffix == PUBLIC and is_id(node) and not self._is_alias(node):
                self._read(node)
        self._stamps = stamps
        return self._settle()

    def _is_alias(self, name: str) -> bool:
        """Returns whether the node's own key files have this name, and its id is another."""
        return name == self._own_name != self._node

    def _read(self, node: str) -> None:
        path = self.folder / f"{node}{PUBLIC}"
        try:
            pair = _read(path)
        except OSError as error:
            self._say(f"warning: cannot read a public key - at {path}: {error.strerror}")
            return
        if pair is None:
            self._say(f"warning: `{node}` is shut out: its key file is not valid - at {path}")
        self._files[node] = "" if pair is None else pair.public

    def _settle(self) -> Collection[str]:
        """Rebuilds the node-to-key lookup tables, and returns the nodes whose key changed."""
        before = self._keys
        keys = {**self._listed, **self._files, self._node: self.own.public}
        owners: dict[str, list[str]] = {}
        for node, key in keys.items():
            owners.setdefault(key, []).append(node)
        owners.pop("", None)
        for key, nodes in owners.items():
            if len(nodes) > 1 and any(key != before.get(node) for node in nodes):
                names = " and ".join(f"`{node}`" for node in nodes)
                self._say(f"warning: {names} share the same key, so they are shut out")
        self._nodes = {
            key: self._node if self._node in nodes else nodes[0]
            for key, nodes in owners.items()
            if len(nodes) == 1 or self._node in nodes
        }
        self._keys = {node: key for key, node in self._nodes.items()}
        known = self._keys.keys() | before.keys()
        return {node for node in known if self._keys.get(node) != before.get(node)}


def _name_of_pair(folder: Path, node: str, public: str | None) -> str:
    """Returns the name of the key files in `folder` with the key `public`, or else `node`."""
    if public is not None and not _secret(folder, node).exists():
        for path in sorted(folder.glob(f"[!.]*{SECRET}")):
            with suppress(OSError):
                if (pair := _read(path)) is not None and pair.public == public:
                    return path.name.removesuffix(SECRET)
    return node


def _secret(folder: Path, node: str) -> Path:
    return folder / f"{node}{SECRET}"


def _public(folder: Path, node: str) -> Path:
    return folder / AUTHORIZED / f"{node}{PUBLIC}"


def _stamps(folder: Path) -> dict[str, Stamp]:
    """Returns the modification time, size and inode of each public key file, by file name.

    The result is empty if the folder is missing. This runs twice a second to detect changes, so it
    does not open the files.
    """
    stamps: dict[str, Stamp] = {}
    with suppress(FileNotFoundError), os.scandir(folder) as entries:
        for entry in entries:
            if entry.name.endswith(PUBLIC):
                try:
                    status = entry.stat()
                except FileNotFoundError:  # the file was just removed
                    continue
                stamps[entry.name] = status.st_mtime_ns, status.st_size, status.st_ino
    return stamps


def _read(path: Path) -> KeyPair | None:
    """Reads a key file, in any common text encoding; returns `None` if it is malformed.

    Raises:
        OSError: if the file cannot be read.
    """
    try:
        check_size(path.stat().st_size, path, ConfigError, BYTES_MAX)
        text = decode(path.read_bytes(), str(path), ConfigError)
    except ConfigError:
        return None
    fields = dict(_KEY_LINE.findall(text))
    pair = KeyPair(fields.get("public", ""), fields.get("secret", ""))
    if not is_public_key(pair.public) or not is_public_key(pair.secret or pair.public):
        return None
    if pair.secret and zmq.curve_public(pair.secret.encode()).decode() != pair.public:
        return None
    return pair


# -- exposure to other machines --------------------------------------------------------------------


def check_exposure(address: str, *, has_keys: bool, is_insecure: bool) -> None:
    """Checks that a node is not opened to other machines by accident.

    Raises:
        ConfigError: for a public address with neither keys nor `--insecure`.
    """
    if has_keys or is_insecure or is_local(address):
        return
    raise ConfigError(
        message="refusing to listen without authentication keys where other machines can connect",
        at=f"address `{address}`",
        hint="create keys with `p2pgan keys new` and pass `--keys FOLDER`, or use `--insecure` to "
        "admit anyone who can reach this machine",
    )


def is_local(address: str) -> bool:
    """Returns whether only this machine can reach an address.

    A name that cannot be resolved, such as that of a network interface, counts as public.
    """
    resolved = look_up(address).addresses
    return bool(resolved) and all(map(is_loopback, resolved))


# -- keys that are made unasked --------------------------------------------------------------------
#
# Any user can connect to a loopback port. So a daemon on private images that is given no keys takes
# them from a folder that only its own user can read.

VISITOR: Final = "(visitor)"
"""The name of the key with which the user's commands call such daemons, as to join their run."""


def local_keys(nodes: Iterable[str]) -> Path:
    """Returns the user's key folder, after making the key pairs of `nodes` that it lacks.

    Raises:
        ConfigError: if the folder cannot be written, or a key pair in it is not usable.
    """
    folder = _user_folder()
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        keep_secret(folder)
        with FileLock(folder / ".lock"):
            provide("auto", folder, [*nodes, VISITOR])
    except OSError as error:
        raise ConfigError(
            message=f"cannot make the keys that keep other users out: {error.strerror or error}",
            at=str(folder),
            hint="make keys in another folder with `p2pgan keys new`, and name it with `--keys`",
        ) from None
    return folder


def visitor_keys(address: str) -> Keyring | None:
    """Returns the keys for calling the user's own daemon at `address`, if there can be one."""
    if not (_user_folder().is_dir() and is_local(address)):
        return None
    return Keyring(local_keys([]), VISITOR)


def _user_folder() -> Path:
    return user_state_path() / "p2pgan" / "keys"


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
