"""Lists, replaces and protects files in the ways that differ between operating systems."""

import ctypes
import os
import re
import sys
import time
from pathlib import Path
from typing import Any, Final

from p2pgan.system.locks import LOCK_FILE
from p2pgan.system.shell import quoted

_LEFT_THERE: Final = ("lost+found", ".new.*.part", LOCK_FILE)
"""What every new ext4 volume has, the hidden folder from which `made_whole` fills another, and a
lock, which counts only while it is held."""


def entries_of(folder: Path) -> list[Path]:
    """Returns the files and folders because of which a folder is not empty."""
    return [path for path in folder.iterdir() if not any(map(path.match, _LEFT_THERE))]


_ATTEMPTS: Final = 200
_AGAIN_S: Final = 0.05


def replace_file(source: Path, target: Path) -> None:
    """Renames `source` to `target` in one step, whether or not that exists.

    Windows refuses while a reader, such as the dashboard or a virus scanner, has either file open.
    It gets ten seconds to close it.

    Raises:
        OSError: if the file cannot be replaced.
    """
    for _ in range(_ATTEMPTS if sys.platform == "win32" else 0):
        try:
            source.replace(target)
        except PermissionError:
            time.sleep(_AGAIN_S)
        else:
            return
    source.replace(target)


_WINDOWS: Final[Any] = getattr(ctypes, "windll", None)

_ACCESS_LIST: Final = 4
"""`DACL_SECURITY_INFORMATION`, the part of a security descriptor that says who has access."""

_OWNER_ONLY: Final = "D:P(A;OICI;FA;;;OW)(A;OICI;FA;;;SY)(A;OICI;FA;;;BA)"
"""Admits the owner, the system and administrators, and inherits nothing from the parent folder."""

_GROUPS: Final = {
    "WD": "Everyone",
    "AU": "Authenticated Users",
    "BU": "Users",
    "DU": "Domain Users",
    "IU": "Interactive",
    "BG": "Guests",
    "AN": "Anonymous",
}
"""The groups of Windows that hold other users, by their names in an access list."""


def keep_secret(path: Path) -> None:
    """Closes a file or folder to other users. Raises `OSError` if that fails."""
    if _WINDOWS is None:
        path.chmod(0o700 if path.is_dir() else 0o600)
        return
    api, descriptor = _WINDOWS.advapi32, ctypes.c_void_p()
    parse = api.ConvertStringSecurityDescriptorToSecurityDescriptorW
    _check(parse(_OWNER_ONLY, 1, ctypes.byref(descriptor), None))
    try:
        _check(api.SetFileSecurityW(str(path), _ACCESS_LIST, descriptor))
    finally:
        _WINDOWS.kernel32.LocalFree(descriptor)


def is_ours(status: os.stat_result) -> bool:
    """Returns whether this user owns a file. Windows does not tell, and relies on access lists."""
    return not hasattr(os, "getuid") or status.st_uid == os.getuid()


def exposure(path: Path) -> str:
    """Returns what lets other users access a file, such as `mode 0644`, or else an empty string.

    Raises:
        OSError: if the file is missing or cannot be examined.
    """
    status = path.stat()
    if _WINDOWS is None:
        # As in ssh, a file that another user mounts, as Kubernetes does, may be group-readable.
        others = status.st_mode & (0o077 if is_ours(status) else 0o007)
        return f"mode {status.st_mode & 0o777:04o}" if others else ""
    admitted = re.findall(r"\(A;[^)]*;([^;)]+)\)", _access_list(path))
    return ", ".join(f"group {name}" for group, name in _GROUPS.items() if group in admitted)


def closing_command(path: Path) -> str:
    """Returns the command with which a user closes a file to the others."""
    if _WINDOWS is None:
        return f"chmod 600 {quoted(str(path))}"
    return f"icacls {quoted(str(path))} /inheritance:r /grant:r *S-1-3-4:F"


def _access_list(path: Path) -> str:
    api, size, text = _WINDOWS.advapi32, ctypes.c_ulong(), ctypes.c_wchar_p()
    api.GetFileSecurityW(str(path), _ACCESS_LIST, None, 0, ctypes.byref(size))
    descriptor = ctypes.create_string_buffer(size.value)
    _check(api.GetFileSecurityW(str(path), _ACCESS_LIST, descriptor, size, ctypes.byref(size)))
    spell = api.ConvertSecurityDescriptorToStringSecurityDescriptorW
    _check(spell(descriptor, 1, _ACCESS_LIST, ctypes.byref(text), None))
    try:
        return text.value or ""
    finally:
        _WINDOWS.kernel32.LocalFree(text)


def _check(has_worked: int) -> None:
    if not has_worked:
        raise vars(ctypes)["WinError"]()
