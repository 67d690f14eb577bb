"""Downloads a pinned file from the model hub into the cache of the hub's client.

The client supplies the address, the credentials, the proxies and the cache's folder. Its own
download is not used, because it retries for minutes behind a firewall that drops packets, and shows
no sign of life that would tell a slow connection from a dead one.
"""

import hashlib
import logging
import os
import queue
import threading
import time
import uuid
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final
from urllib.parse import urlsplit

from p2pgan.text.wording import bytes_text

SILENCE_S: Final = 12.0
"""How long the hub may send nothing before a download is given up."""

_REMEMBERED_S: Final = 300.0
"""How long a silent hub is not asked again, so that a command waits for it only once."""

_PROGRESS_S: Final = 20.0
_ATTEMPTS: Final = 5
_BYTES_MAX: Final = 2**30

_silent_at_s: dict[str, float] = {}
"""When each host was last given up."""

_say: Final = logging.getLogger("p2pgan").warning


class UnavailableError(Exception):
    """The file cannot be had. The message says why, and `remedy` what else would help."""

    def __init__(self, reason: str, remedy: str = "") -> None:
        super().__init__(reason)
        self.remedy = remedy


def cached(repository: str, name: str, revision: str, sha256: str) -> Path:
    """Returns the path of a file in the cache, after downloading it if it is missing.

    Raises:
        UnavailableError: if it is missing, and cannot be downloaded or stored.
    """
    from huggingface_hub import constants, hf_hub_url

    cache = Path(constants.HF_HUB_CACHE)
    path = cache / f"models--{repository.replace('/', '--')}" / "snapshots" / revision / name
    if os.path.isfile(path):
        return path
    if constants.HF_HUB_OFFLINE:
        raise UnavailableError("they are not in the cache, and `HF_HUB_OFFLINE` is set")
    url = hf_hub_url(repository, name, revision=revision)
    host = urlsplit(url).hostname or url
    if time.monotonic() < _silent_at_s.get(host, -_REMEMBERED_S) + _REMEMBERED_S:
        raise _silent(host)
    part = path.with_name(f"{uuid.uuid4().hex}.incomplete")
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        with part.open("wb") as file:
            _say("fetching the pretrained weights %s from %s, once", repository, host)
            if _download(url, host, file) != sha256:
                raise UnavailableError(f"{host} has sent something else; a proxy may be in the way")
        part.replace(path)
    except OSError as error:
        variable = "HF_HOME" if cache.is_relative_to(constants.HF_HOME) else "HF_HUB_CACHE"
        reason = f"cannot write to {cache}: {error.strerror or error}"
        raise UnavailableError(reason, f"set `{variable}` to a folder that you can write") from None
    finally:
        with suppress(OSError):
            part.unlink()
    return path


def _silent(host: str) -> UnavailableError:
    return UnavailableError(f"{host} has sent nothing for {SILENCE_S:g} s, as behind a firewall")


def _download(url: str, host: str, file: BinaryIO) -> str:
    """Writes what is at `url` to `file`, and returns its SHA-256.

    A thread reads from the network, because no timeout bounds the look-up of a name, and that of a
    connection applies to each of the host's addresses anew.
    """
    news = queue.SimpleQueue[bytes | Exception]()

    def read() -> None:
        try:
            for chunk in _chunks(url):
                news.put(chunk)
            news.put(b"")
        except Exception as error:  # noqa: BLE001 - the client passes on those of what it rests on
            news.put(error)

    threading.Thread(target=read, name="p2pgan-download", daemon=True).start()
    digest, told_s = hashlib.sha256(), time.monotonic()
    try:
        while chunk := news.get(timeout=SILENCE_S):
            if isinstance(chunk, Exception):
                raise UnavailableError(_first_sentence(chunk))
            file.write(chunk)
            digest.update(chunk)
            if time.monotonic() > told_s + _PROGRESS_S:
                told_s = time.monotonic()
                _say("%s so far", bytes_text(file.tell()))
    except queue.Empty:
        _silent_at_s[host] = time.monotonic()
        raise _silent(host) from None
    return digest.hexdigest()


def _chunks(url: str) -> Iterator[bytes]:
    """Yields the bytes at `url` as they arrive, and resumes if the connection breaks midway."""
    from huggingface_hub import get_session
    from huggingface_hub.utils import build_hf_headers  # type: ignore[attr-defined]

    done = 0
    for attempt in range(1, _ATTEMPTS + 1):
        before, headers = done, {**build_hf_headers(), "Accept-Encoding": "identity"}
        headers |= {"Range": f"bytes={done}-"} if done else {}
        try:
            with get_session().stream(
                "GET", url, headers=headers, follow_redirects=True, timeout=2 * SILENCE_S
            ) as response:
                response.raise_for_status()
                if done and response.status_code != 206:
                    raise ConnectionError("the connection broke, and the download cannot resume")
                for chunk in filter(None, response.iter_bytes()):
                    yield chunk
                    if (done := done + len(chunk)) > _BYTES_MAX:
                        return
                return
        except Exception:
            if done == before or attempt == _ATTEMPTS:
                raise


def _first_sentence(error: Exception) -> str:
    """Returns the first sentence of the client's error, which may fill a page."""
    lines = str(error).strip().splitlines()
    return f"`{lines[0].split('. ')[0].rstrip('.') if lines else type(error).__name__}`"
