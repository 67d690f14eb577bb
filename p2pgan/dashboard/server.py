"""The dashboard's addresses, and what they answer. It only ever reads."""

import asyncio
import hmac
import ipaddress
import secrets
import socket
import time
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, get_args

import uvicorn
from starlette.applications import Starlette
from starlette.datastructures import Headers, MutableHeaders, QueryParams
from starlette.exceptions import HTTPException
from starlette.requests import HTTPConnection, Request
from starlette.responses import FileResponse, PlainTextResponse, Response, StreamingResponse
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from p2pgan.dashboard.nodes import matrix_of, node_of
from p2pgan.dashboard.proxy import Proxy
from p2pgan.dashboard.watched import FRAME_S, Player, WatchedRun
from p2pgan.errors import P2PGanError, TransportError
from p2pgan.inspect.exchanges import What
from p2pgan.record.rundir import open_log
from p2pgan.record.schema import encode

# --------------------------------------------------------------------------------------------------
# Who may ask the dashboard, and what browsers are told to allow it.
#
# A run's log and pictures are nobody else's business. The server listens on this machine only
# unless told otherwise, and asks for a token: in the address that the command prints, then as a
# cookie that no other site can use. A page elsewhere that lets its name point here is turned away
# by the `Host` that it has to send.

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
"""On every answer."""

OPEN: Final = "/healthz"
"""Says that the server is there, to anybody."""


class Guard:
    """Lets through who has the token.

    Args:
        app: what is guarded.
        token: the secret.
        names: names by which this machine may be asked; its addresses always may.
    """

    def __init__(self, app: ASGIApp, token: str, names: frozenset[str]) -> None:
        self._app, self._token = app, token
        self._names = names | {"localhost"}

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
                    # No `Path`: a browser takes that of the page, and sends the cookie to nothing
                    # else behind the same proxy.
                    value = f"{cookie}={self._token}; HttpOnly; SameSite=Strict"
                    headers.append("Set-Cookie", value)
            await send(message)

        refusal = self._refusal(scope, asked.headers, given or asked.cookies.get(cookie, ""))
        await (refusal or self._app)(scope, receive, send_safely)

    def _refusal(self, scope: Scope, headers: Headers, token: str) -> PlainTextResponse | None:
        if scope["method"] not in ("GET", "HEAD"):
            return _say(405, f"expected GET, got {scope['method'][:20]}", {"Allow": "GET, HEAD"})
        if not self._is_ours(headers.get("host", "")):
            return _say(
                421,
                "expected an address of this machine, or `localhost`, as host (hint: behind a "
                "proxy, start `p2pgan dashboard` with `--url` and the address in your browser)",
            )
        if scope["path"] != OPEN and not self._is_token(token):
            return _say(403, "expected the token: open the address that `p2pgan dashboard` printed")
        return None

    def _is_token(self, given: str) -> bool:
        return hmac.compare_digest(given.encode(errors="replace"), self._token.encode())

    def _is_ours(self, host: str) -> bool:
        """Whether a browser that was sent here by somebody else's name would not say this: names
        can be pointed anywhere, addresses cannot."""
        name = host.rpartition("]")[0].removeprefix("[") or host.partition(":")[0]
        if name.lower() in self._names:
            return True
        try:
            ipaddress.ip_address(name)
        except ValueError:
            return False
        return True


def _say(status: int, line: str, headers: dict[str, str] | None = None) -> PlainTextResponse:
    return PlainTextResponse(f"{line}\n", status, headers)


PAGE: Final = Path(__file__).parent / "static"

THEME: Final = Path(__file__).parents[1] / "inspect" / "static" / "theme.css"

AWAKE_S: Final = 15.0
"""A stream that says nothing for so long would be cut by what lies between."""

SPEED_MAX: Final = 1e6

DIGITS_MAX: Final = 16
"""Of a number of records that a page sends back."""


class Json(Response):
    """Numbers that are not finite become `null`."""

    media_type = "application/json"

    def render(self, content: Any) -> bytes:
        return encode(content)


class Dashboard:
    """Answers about some runs.

    Args:
        runs: by the name in their addresses.
        is_stopping: whether the server is about to end, and streams have to.
    """

    def __init__(
        self, runs: Mapping[str, WatchedRun], is_stopping: Callable[[], bool] = lambda: False
    ) -> None:
        self._runs, self._is_stopping = runs, is_stopping
        self._locks = {name: asyncio.Lock() for name in runs}

    def app(self, token: str, names: frozenset[str] = frozenset()) -> Guard:
        """The whole of it, behind its guard.

        Args:
            token: what everybody has to know.
            names: names of this machine.
        """
        run = "/api/runs/{run}"
        node = run + "/nodes/{node}"
        routes = [
            Route(OPEN, self._health),
            Route("/", self._page),
            Route("/static/theme.css", self._theme),
            Mount("/static", StaticFiles(directory=PAGE, check_dir=False)),
            Route("/api/runs", self._list),
            Route(f"{run}/state", self._state),
            Route(f"{run}/events", self._events),
            Route(f"{run}/matrix", self._matrix),
            Route(node, self._node),
            Route(node + "/samples/{iterations:int}.png", self._samples),
        ]
        return Guard(
            Starlette(routes=routes, exception_handlers={P2PGanError: _broken}), token, names
        )

    async def _health(self, _: Request) -> Response:
        return PlainTextResponse("ok\n")

    async def _page(self, _: Request) -> Response:
        return FileResponse(PAGE / "index.html")

    async def _theme(self, _: Request) -> Response:
        return FileResponse(THEME)

    async def _list(self, _: Request) -> Response:
        rows = []
        for name, run in self._runs.items():
            nodes = len(run.timeline.nodes)
            rows.append({"name": name, "nodes": nodes, "is_live": run.is_live})
        return Json(rows)

    async def _state(self, request: Request) -> Response:
        run = await self._run(request)
        return Json(run.state(_number(request, "at_s")))

    async def _matrix(self, request: Request) -> Response:
        run = await self._run(request)
        asked = request.query_params.get("what", "count")
        for what in get_args(What):
            if what == asked:
                return Json(matrix_of(run.timeline, what))
        raise HTTPException(400, f"expected one of {', '.join(get_args(What))} as `what`")

    async def _node(self, request: Request) -> Response:
        run = await self._run(request)
        about = node_of(run, request.path_params["node"], _number(request, "at_s"))
        if about is None:
            raise HTTPException(404, "expected a node of the run")
        return Json(about)

    async def _samples(self, request: Request) -> Response:
        run, node = await self._run(request), request.path_params["node"]
        picture = run.picture(node, request.path_params["iterations"])
        if picture is None:
            raise HTTPException(404, "expected a picture that the node has saved")
        return FileResponse(picture, media_type="image/png")

    async def _events(self, request: Request) -> Response:
        run = await self._run(request)
        speed = _number(request, "speed")
        if speed is None:
            speed = 1.0
        if not 0 < speed <= SPEED_MAX:
            raise HTTPException(400, f"expected a speed above 0, and at most {SPEED_MAX:g}")
        from_s, last = _number(request, "from_s"), request.headers.get("last-event-id", "")
        timeline = run.timeline
        record = timeline.count if from_s is None else timeline.number_at(from_s)
        if last.isdecimal() and len(last) < DIGITS_MAX:
            record = int(last)
        player = Player(run, record, speed, time.monotonic())
        if last and player.is_over:
            return Response(status_code=204)  # browsers ask no more after it
        unbuffered = {"X-Accel-Buffering": "no"}  # nginx would hold frames back
        return StreamingResponse(self._stream(run, player), 200, unbuffered, "text/event-stream")

    async def _stream(self, run: WatchedRun, player: Player) -> AsyncIterator[bytes]:
        yield b"retry: 1000\n\n"
        said_s = time.monotonic()
        while not self._is_stopping():
            await self._look(run)
            now_s = time.monotonic()
            frame = player.frame(now_s)
            if frame is not None:
                yield _event("frame", player.record, frame)
                said_s = now_s
            elif player.is_over:
                yield _event("end", player.record, {"end_s": run.timeline.end_s})
                return
            elif now_s - said_s > AWAKE_S:
                yield b": .\n\n"
                said_s = now_s
            await asyncio.sleep(FRAME_S)

    async def _run(self, request: Request) -> WatchedRun:
        """The run that is asked for, read up to now."""
        run = self._runs.get(request.path_params["run"])
        if run is None:
            raise HTTPException(404, "expected a run of `/api/runs`")
        await self._look(run)
        return run

    async def _look(self, run: WatchedRun) -> None:
        async with self._locks[run.name]:
            for _ in run.look():
                await asyncio.sleep(0)


def _event(kind: str, record: int, data: Any) -> bytes:
    return b"event: %s\nid: %d\ndata: %s\n\n" % (kind.encode(), record, encode(data))


def _number(request: Request, name: str) -> float | None:
    text = request.query_params.get(name)
    if text is None:
        return None
    with suppress(ValueError):
        number = float(text)
        if abs(number) < float("inf"):
            return number
    raise HTTPException(400, f"expected a number as `{name}`")


async def _broken(_: Request, error: Exception) -> Response:
    """A log that cannot be read: said in the words of the command line."""
    return PlainTextResponse(f"{error}\n", 500)


# --------------------------------------------------------------------------------------------------
# Runs the server until it is told to end.

READERS_MAX = 100
"""Connections side by side; more are turned away."""


def serve(
    paths: Iterable[Path],
    host: str,
    port: int,
    ready: Callable[[str], None],
    url: str | None = None,
) -> None:
    """Answers about runs until it is interrupted.

    Args:
        paths: run directories, or single logs.
        host: address or name of this machine to listen on.
        port: 0: any that is free.
        ready: is told the URL, once it can be opened.
        url: at which a proxy shows the page, if one does.
    Raises:
        ConfigError: if that is no URL.
        RecordError: if there is no such run.
        TransportError: if the address cannot be bound.
    """
    proxy = None if url is None else Proxy.from_url(url)
    runs = watched(paths)
    listening = _listen(host, port)
    token = secrets.token_urlsafe(24)
    server: uvicorn.Server

    def is_stopping() -> bool:
        return server.should_exit

    names = frozenset({host.lower(), socket.gethostname().lower()})
    app = Dashboard(runs, is_stopping).app(token, names | {proxy.host} if proxy else names)
    config = uvicorn.Config(
        proxy.before(app) if proxy else app,
        log_level="warning",
        access_log=False,
        server_header=False,
        limit_concurrency=READERS_MAX,
        timeout_graceful_shutdown=1,
        ws="none",
        lifespan="off",
    )
    server = uvicorn.Server(config)
    page = proxy.url if proxy else f"http://{_place(host, listening)}"
    ready(f"{page}/?token={token}")
    server.run(sockets=[listening])


def watched(paths: Iterable[Path]) -> dict[str, WatchedRun]:
    """The runs at some paths, by names that are each its own."""
    runs: dict[str, WatchedRun] = {}
    for path in paths:
        log = open_log(path)
        resolved = path.resolve()
        base = resolved.parent.name if path.is_file() else resolved.name
        name, number = base, 1
        while name in runs:
            number += 1
            name = f"{base}-{number}"
        runs[name] = WatchedRun(name, log)
    return runs


def _listen(host: str, port: int) -> socket.socket:
    try:
        kind, _, _, _, place = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0]
        return socket.create_server(place[:2], family=kind)
    except OSError as error:
        raise TransportError(
            expected="an address of this machine that is free",
            got=error.strerror or str(error),
            at=f"`{host}`, port {port}",
            hint="choose another with `--port`, or leave it out",
        ) from None


def is_loopback(host: str) -> bool:
    """Whether only this machine reaches what listens there."""
    with suppress(ValueError):
        return ipaddress.ip_address(host).is_loopback
    return host.lower() == "localhost"


def _place(host: str, listening: socket.socket) -> str:
    """Host and port as a browser takes them; "everywhere" is no place to go to."""
    address, port = listening.getsockname()[:2]
    if ipaddress.ip_address(address).is_unspecified:
        host = socket.gethostname()
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
