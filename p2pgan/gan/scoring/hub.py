"""Downloads a pinned file from the model hub into the cache of the hub's client.

The client supplies the address, the credentials, the proxies, the cache and its locks, the
timeouts, and the retries at a busy hub. Its whole download is not used, because it retries for
minutes behind a firewall that drops packets, and shows no sign of life that would tell a slow
connection from a dead one.
"""

import hashlib
import logging
import os
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

from p2pgan.text.wording import bytes_text

_TIMEOUTS: Final = 2.2
"""For how many of the client's timeouts the hub may send nothing. That allows for one retry."""

_REMEMBERED_S: Final = 300.0
"""How long a silent hub is not asked again, so that a command waits for it only once."""

_BUSY_S: Final = 330.0
"""For how long the client may pause for a busy hub. The hub's rate limits last five minutes."""

_PROGRESS_S, _POLL_S = 20.0, 0.05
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

    cache, folder = Path(constants.HF_HUB_CACHE), f"models--{repository.replace('/', '--')}"
    path = cache / folder / "snapshots" / revision / name
    if os.path.isfile(path):
        return path
    if constants.HF_HUB_OFFLINE:
        raise UnavailableError("they are not in the cache, and `HF_HUB_OFFLINE` is set")
    download = _Download(
        hf_hub_url(repository, name, revision=revision),
        path,
        lock=cache / ".locks" / folder / f"{sha256}.lock",
        sha256=sha256,
        timeout_s=max(constants.HF_HUB_DOWNLOAD_TIMEOUT, constants.HF_HUB_ETAG_TIMEOUT),
    )
    try:
        download.complete(repository)
    except OSError as error:
        variable = "HF_HOME" if cache.is_relative_to(constants.HF_HOME) else "HF_HUB_CACHE"
        reason = f"cannot write to {cache}: {error.strerror or error}"
        raise UnavailableError(reason, f"set `{variable}` to a folder that you can write") from None
    return path


class _Download:
    """Fetches one file in a thread, or waits for another process that is fetching it.

    It takes a thread, because no timeout bounds the look-up of a name, and that of a connection
    applies to each of the host's addresses anew. The sign of life is a change of the partial file,
    which all waiting processes can see.
    """

    def __init__(self, url: str, path: Path, *, lock: Path, sha256: str, timeout_s: float) -> None:
        self._url, self._host = url, urlsplit(url).hostname or url
        self._path, self._part = path, lock.with_suffix(".incomplete")
        self._lock, self._sha256, self._timeout_s = lock, sha256, timeout_s
        self._error: Exception | None = None
        self._is_given_up = False
        self._sends_token = True
        """A token raises the hub's rate limit, but an expired one bars even public files."""
        self._is_busy = False
        """Whether the hub has last answered with an error, after which the client pauses."""

    def complete(self, repository: str) -> None:
        """Returns once the file is in the cache, or raises `UnavailableError` or `OSError`."""
        if time.monotonic() < _silent_at_s.get(self._host, -_REMEMBERED_S) + _REMEMBERED_S:
            raise self._silence()
        for file in (self._path, self._lock):
            file.parent.mkdir(parents=True, exist_ok=True)
        _say("fetching the pretrained weights %s from %s, once", repository, self._host)
        thread = threading.Thread(target=self._run, name="p2pgan-download", daemon=True)
        thread.start()
        try:
            self._watch(thread)
        finally:
            self._is_given_up = True
        if self._error is not None:
            raise self._error

    def _watch(self, thread: threading.Thread) -> None:
        heard_s = told_s = now_s = time.monotonic()
        seen, busy_s = None, 0.0
        while thread.is_alive():
            before_s, now_s = now_s, time.monotonic()
            if self._is_busy:
                self._part.touch()
                busy_s += now_s - before_s
                self._check_pause(busy_s)
            with suppress(FileNotFoundError):
                stat = self._part.stat()
                if seen != (stat.st_size, stat.st_mtime_ns):
                    seen, heard_s = (stat.st_size, stat.st_mtime_ns), now_s
                    if now_s > told_s + _PROGRESS_S:
                        told_s = now_s
                        _say("%s so far", bytes_text(stat.st_size))
            if now_s > heard_s + _TIMEOUTS * self._timeout_s:
                _silent_at_s[self._host] = now_s
                raise self._silence()
            thread.join(_POLL_S)

    def _silence(self) -> UnavailableError:
        return UnavailableError(
            f"{self._host} has sent nothing for {_TIMEOUTS * self._timeout_s:.0f} s, as behind a "
            "firewall (`HF_HUB_DOWNLOAD_TIMEOUT` gives a slow proxy more time)"
        )

    def _run(self) -> None:
        from huggingface_hub.utils import WeakFileLock  # type: ignore[attr-defined]

        try:
            with WeakFileLock(self._lock):
                if not (self._is_given_up or self._path.is_file()):
                    self._store()
        except Exception as error:  # noqa: BLE001 - the waiting thread raises it
            self._error = error

    def _store(self) -> None:
        digest = hashlib.sha256()
        self._part.unlink(missing_ok=True)
        try:
            for chunk in self._chunks():
                digest.update(chunk)
                with self._part.open("ab") as file:
                    file.write(chunk)
            if digest.hexdigest() != self._sha256:
                reason = f"{self._host} has sent something else; a proxy may be in the way"
                raise UnavailableError(reason)
            self._part.replace(self._path)
        finally:
            self._part.unlink(missing_ok=True)

    def _chunks(self) -> Iterator[bytes]:
        """Yields the file's bytes as they arrive, and resumes if the connection breaks."""
        done = failures = 0
        while True:
            try:
                for chunk in self._chunks_from(done):
                    yield chunk
                    done, failures = done + len(chunk), 0
                    if done > _BYTES_MAX or self._is_given_up:
                        break
                return
            except UnavailableError:
                raise
            except Exception as error:  # noqa: BLE001 - the client passes on its library's errors
                is_refusal = hasattr(error, "response")
                if self._sends_token and _has_refused_token(error):
                    self._sends_token = False
                    continue
                failures += 1
                if is_refusal or failures == _ATTEMPTS or self._is_given_up:
                    raise UnavailableError(_first_sentence(error)) from None

    def _chunks_from(self, start: int) -> Iterator[bytes]:
        from huggingface_hub import get_session
        from huggingface_hub.utils import (  # type: ignore[attr-defined]
            build_hf_headers,
            http_stream_backoff,
        )

        headers = build_hf_headers(token=None if self._sends_token else False)
        headers["Accept-Encoding"] = "identity"
        headers |= {"Range": f"bytes={start}-"} if start else {}
        with _socks_as_version_5():
            hooks = get_session().event_hooks["response"]
        hooks.append(self._note)
        try:
            with http_stream_backoff(
                "GET",
                self._url,
                headers=headers,
                follow_redirects=True,
                timeout=self._timeout_s,
                retry_on_exceptions=(),  # a machine without a network is told so at once
            ) as response:
                response.raise_for_status()
                if start and response.status_code != 206:
                    raise ConnectionError("the connection broke, and the download cannot resume")
                yield from filter(None, response.iter_bytes())
        finally:
            hooks.remove(self._note)
            self._is_busy = False

    def _note(self, response: Any) -> None:
        self._is_busy = response.is_error
        pause = response.headers.get("Retry-After", "")
        if self._is_busy and pause.isdecimal():  # the client would sleep, and keep the lock
            self._check_pause(float(pause))

    def _check_pause(self, pause_s: float) -> None:
        if pause_s > _BUSY_S:
            raise UnavailableError(f"{self._host} says that it is busy", "try again later")


def _has_refused_token(error: Exception) -> bool:
    response = getattr(error, "response", None)
    if response is None or response.status_code not in (401, 403):
        return False
    return "Authorization" in response.request.headers


@contextmanager
def _socks_as_version_5() -> Iterator[None]:
    """Rewrites the proxies `socks://HOST` that desktops set, a scheme that the client lacks."""
    proxies = {
        name: value
        for name, value in os.environ.items()
        if name.lower().endswith("_proxy") and value.startswith("socks://")
    }
    os.environ.update({name: one.replace("socks", "socks5h", 1) for name, one in proxies.items()})
    try:
        yield
    finally:
        os.environ.update(proxies)


def _first_sentence(error: Exception) -> str:
    """Returns the first sentence of the client's error, which may fill a page."""
    lines = str(error).strip().splitlines()
    return f"`{lines[0].split('. ')[0].rstrip('.') if lines else type(error).__name__}`"
