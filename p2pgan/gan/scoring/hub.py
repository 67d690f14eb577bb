"""Files of pretrained networks: fetched once from a model hub, and known by their contents.

They lie in the cache of the hub's own client, whose variables hold here as well: `HF_HOME` names
another folder, and with `HF_HUB_OFFLINE=1` nothing is asked of a network.
"""

import hashlib
from dataclasses import dataclass
from pathlib import Path

from p2pgan.errors import CheckpointError, ConfigError

INSTEAD = "`score.scorer=random` needs no file"
"""The hint for a machine without the weights."""


@dataclass(frozen=True, kw_only=True)
class HubFile:
    """One file of a hub, as it was when it was chosen."""

    repository: str
    """`OWNER/NAME` at huggingface.co."""
    name: str
    revision: str
    """Commit of the repository."""
    sha256: str


def fetched(file: HubFile, scorer: str) -> Path:
    """The path of a file, downloaded if need be; `scorer` also names the extra to install.

    Raises:
        ConfigError: without the extra, or where neither cache nor hub has the file.
        CheckpointError: if its contents are not those of the pinned one.
    """
    try:
        from huggingface_hub import hf_hub_download
    except ImportError:
        raise ConfigError(
            expected=f"the optional extra for `{scorer}`",
            got="no module `huggingface_hub`",
            at="score.scorer",
            hint=f"`pip install 'p2pgan[{scorer}]'`; {INSTEAD}",
        ) from None
    try:
        found = hf_hub_download(file.repository, file.name, revision=file.revision)
    except Exception as error:  # noqa: BLE001 - the client passes on those of what it rests on
        command = f"hf download {file.repository} {file.name} --revision {file.revision}"
        raise ConfigError(
            expected=f"`{file.name}` of {file.repository}, from huggingface.co or its cache",
            got=_reason(error),
            at="score.scorer",
            hint=f"`{command}` fetches it, and `HF_HOME` names a folder from elsewhere; {INSTEAD}",
        ) from None
    path = Path(found)
    _check(path, file.sha256)
    return path


def _reason(error: Exception) -> str:
    """The first sentence of what the client says, which may fill a page."""
    lines = str(error).strip().splitlines()
    return f"`{lines[0].split('. ')[0].rstrip('.') if lines else type(error).__name__}`"


def _check(path: Path, sha256: str) -> None:
    try:
        with path.open("rb") as opened:
            found = hashlib.file_digest(opened, "sha256").hexdigest()
    except OSError as error:
        found = error.strerror or str(error)
    if found != sha256:
        raise CheckpointError(
            expected=f"the SHA-256 `{sha256[:12]}…`",
            got=f"`{found[:12]}…`" if len(found) == len(sha256) else found,
            at=str(path),
            hint="without the file, it is fetched again",
        )
