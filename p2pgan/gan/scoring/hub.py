"""Pretrained weights, which are downloaded once from a model hub and verified by their hash.

They are kept in the hub client's cache, so its variables apply: `HF_HOME` names another folder, and
`HF_HUB_OFFLINE=1` disables network access. A machine without access to the hub reads them from the
folder that `P2PGAN_WEIGHTS_DIR` names.
"""

import hashlib
import logging
import os
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from p2pgan.errors import CheckpointError, ConfigError

FOLDER_VARIABLE: Final = "P2PGAN_WEIGHTS_DIR"


@dataclass(frozen=True, kw_only=True)
class HubFile:
    """A file on the model hub, pinned to a revision and a hash."""

    repository: str
    """`OWNER/NAME` at huggingface.co."""
    name: str
    revision: str
    """Commit of the repository."""
    sha256: str


def fetched(file: HubFile, network: str) -> Path:
    """Returns the local path of a file, and downloads it if needed. Errors name the `network`.

    Raises:
        ConfigError: if the file is in neither the user's folder, nor the cache, nor the hub.
        CheckpointError: if the file's hash differs from the pinned one.
    """
    folder = os.environ.get(FOLDER_VARIABLE, "").strip()
    try:
        path = Path(folder, file.repository, file.name).expanduser() if folder else _cached(file)
        actual = _sha256(path)
    except Exception as error:  # noqa: BLE001 - the client passes on its libraries' errors
        reason = str(error).strip().partition("\n")[0] or type(error).__name__
        command = f"hf download {file.repository} {file.name} --revision {file.revision}"
        first = f"`{FOLDER_VARIABLE}`" if folder else "the network and the folder `HF_HOME`"
        raise ConfigError(
            message=f"cannot get the pretrained weights {file.repository}: {reason}",
            at=f"`{network}`",
            hint=f"check {first}, or run `{command} --local-dir "
            f"FOLDER/{file.repository}` on another machine and set `{FOLDER_VARIABLE}=FOLDER` here",
        ) from None
    if actual != file.sha256:
        raise CheckpointError(
            message="the pretrained weights file failed its SHA-256 check: "
            f"`{actual[:12]}…` is not `{file.sha256[:12]}…`",
            at=str(path.resolve()),  # the hub's cache would link the damaged file again
            hint="the file is damaged; delete it and download it again",
        )
    return path


def _sha256(path: Path) -> str:
    with path.open("rb") as opened:
        return hashlib.file_digest(opened, "sha256").hexdigest()


def _cached(file: HubFile) -> Path:
    """Returns a file in the client's cache. It sends no token, as an expired one bars all files."""
    import huggingface_hub as client

    place, revision = (file.repository, file.name), file.revision
    if not client.try_to_load_from_cache(*place, revision=revision):
        # The download waits for a hub that is down for as long as that asks, which may be a day.
        url = client.hf_hub_url(*place, revision=revision)
        client.get_hf_file_metadata(url, False, client.constants.HF_HUB_DOWNLOAD_TIMEOUT)
        logging.getLogger("p2pgan").warning("fetching the pretrained weights %s, once", place[0])
    return Path(client.hf_hub_download(*place, revision=revision, token=False))
