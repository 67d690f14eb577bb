"""What lets a browser reach the dashboard: its port, token and host names, and a proxy's path.

The token comes in the printed URL, then in a same-site cookie. The `Host` check defeats DNS
rebinding.

The page's links are relative, which suffices for a proxy (JupyterHub, Open OnDemand, nginx) that
strips its path and host name. If it passes either on, the server must know it.
"""

import hmac
import ipaddress
import re
import secrets
import socket
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Final
from urllib.parse import quote, unquote, urlsplit

from starlette.datastructures import Headers, MutableHeaders, QueryParams
from starlette.requests import HTTPConnection
from starlette.responses import PlainTextResponse, RedirectResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from p2pgan.dashboard.cards import saving
from p2pgan.errors import ConfigError, TransportError

_NAME: Final = re.compile(r"(\*\.)?[a-z0-9_-]+(\.[a-z0-9_-]+)*")


@dataclass(frozen=True, kw_only=True)
class Access:
    """The token and host names of one start of the dashboard.

    The token is stored nowhere, so a link never opens what a later dashboard shows.
    """

    token: str = field(default_factory=lambda: secrets.token_urlsafe(24))
    names: frozenset[str] = frozenset()
    """Further allowed host names. `*.example.org` matches all subdomains."""
    prefix: str | None = None
    """Path below which a proxy shows the page."""
    say: Callable[[str], None] = lambda line: None


def host_names(given: Iterable[str]) -> frozenset[str]:
    """Validates and normalizes the values of `--allow-host`.

    Raises:
        ConfigError: for anything but a host name, or `*.` and a domain.
    """
    names = [name.lower().removesuffix(".") for name in given]
    for name in names:
        if not _NAME.fullmatch(name):
            raise ConfigError(
                expected="a host name, without scheme, port or path",
                got=f"`{name}`",
                at="--allow-host",
                hint="write a name such as `gpu7.example.org` or `*.example.org`",
            )
    return frozenset(names)


HEADERS: Final = {
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data: blob:; "
        "font-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; "
        "frame-ancestors 'none'"
    ),
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
}
"""Security headers of every response."""

OPEN: Final = "/healthz"
"""The health check, the only path that needs no token."""


class AccessGuard:
    """ASGI middleware that rejects requests without the access token or with an unknown `Host`.

    The host must be an IP address or `localhost`, or match one of the patterns in `names`.
    """

    def __init__(self, app: ASGIApp, token: str, names: frozenset[str]) -> None:
        self._app, self._token = app, token
        self._names = names | {"localhost", "*.localhost"}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan":
            await self._app(scope, receive, send)
            return
        if scope["type"] != "http":
            return
        asked = HTTPConnection(scope)
        cookie = f"p2pgan_{(scope.get('server') or ('', 0))[1]}"
        given = QueryParams(scope["query_string"]).get("token", "")

        async def send_safely(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                headers.update(HEADERS)
                headers.setdefault("Cache-Control", "no-store")
                if self._is_token(given):
                    # Without `Path`, a browser uses the page's path, and so sends the cookie to no
                    # other service behind the same proxy.
                    value = f"{cookie}={self._token}; HttpOnly; SameSite=Strict"
                    headers.append("Set-Cookie", value)
            await send(message)

        # A link may hold the token of another start, or that of a proxy.
        token = given if self._is_token(given) else asked.cookies.get(cookie, "")
        refusal = self._refusal(scope, asked.headers, token)
        await (refusal or self._app)(scope, receive, send_safely)

    def _refusal(self, scope: Scope, headers: Headers, token: str) -> PlainTextResponse | None:
        is_saving = (scope["method"], scope["path"]) == ("POST", saving.PATH)  # stores nothing
        if scope["method"] not in ("GET", "HEAD") and not is_saving:
            return _say(405, f"expected GET, got {scope['method'][:20]}", {"Allow": "GET, HEAD"})
        if not self._is_ours(headers.get("host", "")):
            return _say(
                421,
                "this host name is not allowed (hint: open `localhost` or an IP address, or start "
                "`p2pgan dashboard` with `--allow-host NAME`, or behind a proxy with `--url` and "
                "the whole address)",
            )
        if scope["path"] != OPEN and not self._is_token(token):
            return _say(403, "missing or wrong token: open the URL printed by `p2pgan dashboard`")
        return None

    def _is_token(self, given: str) -> bool:
        return hmac.compare_digest(given.encode(errors="replace"), self._token.encode())

    def _is_ours(self, host: str) -> bool:
        """Returns whether a `Host` header is an allowed name or an IP address.

        IP addresses are always allowed, because DNS rebinding attacks need a host name.
        """
        name = host.rpartition("]")[0].removeprefix("[") or host.partition(":")[0]
        if any(fnmatchcase(name.lower().removesuffix("."), ours) for ours in self._names):
            return True
        try:
            ipaddress.ip_address(name)
        except ValueError:
            return False
        return True


def _say(status: int, line: str, headers: dict[str, str] | None = None) -> PlainTextResponse:
    return PlainTextResponse(f"{line}\n", status, headers)


def prefix_of(path: str) -> str:
    """Returns the URL path given as `--prefix`, percent-encoded and without a final slash.

    Raises:
        ConfigError: if it is not a plain absolute path.
    """
    parts = path.removesuffix("/").split("/")
    if parts[0] or {"", ".", ".."} & {*parts[1:]} or {*"?#\\"} & {*path}:
        raise ConfigError(
            expected="a plain URL path that begins with `/`, such as `/node/gpu7/8765`",
            got=f"`{path}`",
            at="--prefix",
            hint="to give a complete URL, use `--url` instead",
        )
    return quote(unquote("/".join(parts)), safe="/@")


@dataclass(frozen=True)
class Proxy:
    """The public address at which a reverse proxy serves the dashboard.

    Neither `url` nor `path` ends in a slash.
    """

    url: str
    host: str
    path: str

    @classmethod
    def from_url(cls, url: str) -> Proxy:
        """Parses an HTTP(S) URL without a query. Raises `ConfigError` for anything else."""
        with suppress(ValueError):
            parts = urlsplit(url)
            if parts.scheme in ("http", "https") and parts.hostname and not {*"?#"} & {*url}:
                return cls(url.rstrip("/"), parts.hostname, unquote(parts.path).rstrip("/"))
        raise ConfigError(
            expected="an http or https URL without a query",
            got=f"`{url}`",
            at="--url",
            hint="write it like `https://hub.example/proxy/8765/`",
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


# --------------------------------------------------------------------------------------------------
# Listening and serving

USUAL_PORTS: Final = range(8765, 8781)
"""The ports to try first, so that a tunnel to one of them outlasts a restart."""


def own_names(host: str) -> frozenset[str]:
    """Returns the host names under which browsers may address this machine.

    The slow lookup of its fully qualified name is skipped if `host` is a loopback address.
    """
    name = socket.gethostname()
    short = name.partition(".")[0]
    full = name if is_loopback(host) else socket.getfqdn()
    return frozenset(map(str.lower, (host, name, short, f"{short}.local", full)))


def listen_as_usual(host: str) -> socket.socket:
    for port in USUAL_PORTS:
        with suppress(TransportError):
            return listen(host, port)
    return listen(host, 0)


def listen(host: str, port: int) -> socket.socket:
    """Returns the server's socket; raises `TransportError` if the address cannot be bound."""
    try:
        kind, _, _, _, place = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0]
        listening = socket.create_server(place[:2], family=kind)
    except OSError as error:
        raise TransportError(
            message=f"cannot listen on this address: {error.strerror or error}",
            got=error.strerror or str(error),
            at=f"`{host}`, port {port}",
            hint="choose another port with `--port`, or omit `--port` to get a free one",
        ) from None
    # Connections inherit this, and asyncio does not set it on such a socket. Without it, the body
    # of each small answer waits 40 ms for the acknowledgement of its headers.
    listening.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return listening


def is_loopback(host: str) -> bool:
    """Returns whether `host` is reachable from this machine only."""
    with suppress(ValueError):
        return ipaddress.ip_address(host).is_loopback
    return host.lower() == "localhost"


def place_of(host: str, listening: socket.socket) -> str:
    """Returns `host:port` for the dashboard's URL, with the machine's name replacing `0.0.0.0`."""
    address, port = listening.getsockname()[:2]
    if ipaddress.ip_address(address).is_unspecified:
        host = socket.gethostname()
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
