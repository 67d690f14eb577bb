"""The dashboard below a path of another server: JupyterHub, Open OnDemand, nginx.

The page's links are relative, which is enough for a proxy that takes its path and its name out of
requests. Others pass on either, and the server has to know them.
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
        """An application that answers with the proxy's path in front as `app` does without it."""

        async def answer(scope: Scope, receive: Receive, send: Send) -> None:
            if scope["path"] == self.path:  # relative links need the slash
                page = f"{quote(self.path)}/?{scope['query_string'].decode('latin-1')}"
                await RedirectResponse(page)(scope, receive, send)
                return
            if scope["path"].startswith(f"{self.path}/"):
                scope = {**scope, "path": scope["path"].removeprefix(self.path)}
            await app(scope, receive, send)

        return answer
