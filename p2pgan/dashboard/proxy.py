"""ASGI middleware: the token and host guard, and the path prefix of a reverse proxy.

The token comes in the printed URL, then in a same-site cookie. The `Host` check defeats DNS
rebinding.

The page's links are relative, which suffices for a proxy (JupyterHub, Open OnDemand, nginx) that
strips its path and host name. If it passes either on, the server must know it.
"""

from contextlib import suppress
from dataclasses import dataclass
from urllib.parse import quote, unquote, urlsplit

from starlette.responses import RedirectResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from p2pgan.errors import ConfigError


def prefix_of(path: str) -> str:
    """A path without its last slash; raises `ConfigError` for anything else."""
    parts = path.removesuffix("/").split("/")
    if parts[0] or {"", ".", ".."} & {*parts[1:]} or {*"?#\\"} & {*path}:
        raise ConfigError(
            expected="a path that begins with `/`",
            got=f"`{path}`",
            at="--prefix",
            hint="such as `/node/gpu7/8765`; a whole address goes into `--url`",
        )
    return quote(unquote("/".join(parts)), safe="/@")


@dataclass(frozen=True)
class Proxy:
    """Where browsers find the page; neither `url` nor `path` ends in a slash."""

    url: str
    host: str
    path: str

    @classmethod
    def from_url(cls, url: str) -> "Proxy":
        """Raises `ConfigError` for anything but an HTTP address without a query."""
        with suppress(ValueError):
            parts = urlsplit(url)
            if parts.scheme in ("http", "https") and parts.hostname and not {*"?#"} & {*url}:
                return cls(url.rstrip("/"), parts.hostname, unquote(parts.path).rstrip("/"))
        raise ConfigError(
            expected="the address of the page in a browser",
            got=f"`{url}`",
            at="--url",
            hint="such as `https://hub.example/proxy/8765/`",
        )

    def before(self, app: ASGIApp) -> ASGIApp:
        """Wraps `app` so that the proxy's path is stripped from requests."""

        async def answer(scope: Scope, receive: Receive, send: Send) -> None:
            if scope["path"] == self.path:  # relative links need the slash
                page = f"{quote(self.path)}/?{scope['query_string'].decode('latin-1')}"
                await RedirectResponse(page)(scope, receive, send)
                return
            if scope["path"].startswith(f"{self.path}/"):
                scope = {**scope, "path": scope["path"].removeprefix(self.path)}
            await app(scope, receive, send)

        return answer
