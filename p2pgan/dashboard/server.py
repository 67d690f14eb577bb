"""The dashboard's read-only HTTP routes, and the server that runs them."""

import asyncio
import ipaddress
import socket
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final, TypeVar, get_args

import uvicorn
from starlette.applications import Starlette
from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import FileResponse, PlainTextResponse, Response, StreamingResponse
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles

from p2pgan.config.sites import node_of as node_of_site
from p2pgan.config.toml import flat
from p2pgan.dashboard.access import OPEN, Access, Guard, Proxy, prefix_of
from p2pgan.dashboard.answers import Json, number
from p2pgan.dashboard.cards import saving
from p2pgan.dashboard.cards.glance import get_diagnosis, get_glance
from p2pgan.dashboard.cards.nodes import get_mix, link_of, matrix_of, node_of
from p2pgan.dashboard.cards.samples import get_film, get_real, get_sheet, thumbnail_of
from p2pgan.dashboard.catalog import Catalog, edition_of
from p2pgan.dashboard.run_list import Overview
from p2pgan.dashboard.state.watched import FRAME_S, Playback, WatchedRun
from p2pgan.errors import P2PGanError, TransportError
from p2pgan.record.schema import encode
from p2pgan.views.vectors.exchanges import What

T = TypeVar("T")
CardRoute = Callable[[WatchedRun, Request], Awaitable[Response]]

PAGE: Final = Path(__file__).parent / "static"

THEME: Final = Path(__file__).parents[1] / "views" / "static" / "theme.css"

AWAKE_S: Final = 15.0
"""Keep-alive interval of event streams; proxies close idle ones."""

SPEED_MAX: Final = 1e6

DIGITS_MAX: Final = 16
"""Length limit of a `Last-Event-ID`."""


class Dashboard:
    """The dashboard's HTTP request handlers, for the runs in `runs`.

    Server-sent event streams end once `is_stopping()` returns true.
    """

    def __init__(self, runs: Catalog, is_stopping: Callable[[], bool] = lambda: False) -> None:
        self._runs = runs
        self._overview, self._is_stopping = Overview(self._runs), is_stopping
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._searching = asyncio.Lock()

    def app(self, token: str, names: frozenset[str] = frozenset()) -> Guard:
        """Returns the ASGI app, which requires `token` and accepts the host names `names`."""
        run = "/api/runs/{run}"
        node = run + "/nodes/{node}"
        routes = [
            Route(OPEN, lambda _: PlainTextResponse("ok\n")),
            Route("/", lambda _: FileResponse(PAGE / "index.html")),
            Route("/static/theme.css", lambda _: FileResponse(THEME)),
            Mount("/static", StaticFiles(directory=PAGE, check_dir=False)),
            Route("/api/runs", self._list),
            Route(saving.PATH, saving.answer, methods=["POST"]),
            Route("/api/overview", self._all),
            Route("/api/comparisons/{name}", self._comparison),
            Route(f"{run}/settings", self._settings),
            Route(f"{run}/state", self._state),
            Route(f"{run}/events", self._events),
            Route(f"{run}/matrix", self._matrix),
            Route(f"{run}/link", self._link),
            Route(f"{run}/glance", partial(self._card, get_glance)),
            Route(f"{run}/diagnosis", partial(self._card, get_diagnosis)),
            Route(f"{run}/mix", partial(self._card, get_mix)),
            Route(f"{run}/real.png", partial(self._card, get_real)),
            Route(f"{run}/thumbnail.png", self._thumbnail),
            Route(f"{node}/film", partial(self._card, get_film)),
            Route(f"{node}/sheet.png", partial(self._card, get_sheet)),
            Route(node, self._node),
        ]
        return Guard(
            Starlette(routes=routes, exception_handlers={P2PGanError: _broken}), token, names
        )

    async def _list(self, _: Request) -> Response:
        rows = await self._searched(self._overview.rows)
        return Json(
            [{"name": r.name, "nodes": r.nodes, "is_live": r.state == "running"} for r in rows]
        )

    async def _all(self, _: Request) -> Response:
        return Json(await self._searched(self._overview.everything))

    async def _comparison(self, request: Request) -> Response:
        comparison = await self._searched(
            partial(self._overview.comparison, request.path_params["name"])
        )
        if comparison is None:
            raise HTTPException(404, "no such comparison; `/api/overview` lists them")
        return Json(comparison)

    async def _searched(self, then: Callable[[], T]) -> T:
        """Rescans the folders for runs, then calls `then` and returns its result.

        Both run in a worker thread, because network file systems can be slow.
        """
        async with self._searching:
            await run_in_threadpool(self._runs.search)
            return await run_in_threadpool(then)

    async def _settings(self, request: Request) -> Response:
        return Json(flat((await self._run(request)).settings()))

    async def _card(self, answer: CardRoute, request: Request) -> Response:
        return await answer(await self._run(request), request)

    async def _state(self, request: Request) -> Response:
        run = await self._run(request)
        return Json(run.state(number(request, "at_s")))

    async def _matrix(self, request: Request) -> Response:
        run = await self._run(request)
        asked = request.query_params.get("what", "count")
        for what in get_args(What):
            if what == asked:
                return Json(matrix_of(run.timeline, what))
        raise HTTPException(400, f"expected one of {', '.join(get_args(What))} as `what`")

    async def _link(self, request: Request) -> Response:
        run, ends = await self._run(request), request.query_params
        lines = link_of(run, ends.get("one", ""), ends.get("other", ""), number(request, "at_s"))
        if lines is None:
            raise HTTPException(404, "expected two nodes of the run as `one` and `other`")
        return Json(lines)

    async def _node(self, request: Request) -> Response:
        run = await self._run(request)
        about = node_of(run, request.path_params["node"], number(request, "at_s"))
        if about is None:
            raise HTTPException(404, "the run has no such node")
        return Json(about)

    async def _thumbnail(self, request: Request) -> Response:
        log = self._runs.logs.get(request.path_params["run"])
        if log is None or (picture := thumbnail_of(log)) is None:
            raise HTTPException(404, "no such run, or it has saved no samples")
        return FileResponse(picture, media_type="image/png")

    async def _events(self, request: Request) -> Response:
        run = await self._run(request)
        speed = number(request, "speed")
        if speed is None:
            speed = 1.0
        if not 0 < speed <= SPEED_MAX:
            raise HTTPException(400, f"expected a speed above 0, and at most {SPEED_MAX:g}")
        from_s, last = number(request, "from_s"), request.headers.get("last-event-id", "")
        timeline = run.timeline
        record = timeline.count if from_s is None else timeline.number_at(from_s)
        if last.isdecimal() and len(last) < DIGITS_MAX:
            record = int(last)
        player = Playback(run, record, speed, time.monotonic())
        if last and player.is_over:
            return Response(status_code=204)  # tells browsers to stop reconnecting
        unbuffered = {"X-Accel-Buffering": "no"}  # nginx would hold frames back
        return StreamingResponse(self._stream(run, player), 200, unbuffered, "text/event-stream")

    async def _stream(self, run: WatchedRun, player: Playback) -> AsyncIterator[bytes]:
        yield b"retry: 1000\n\n"
        sent_s, edition = time.monotonic(), edition_of(run.log)
        while not self._is_stopping():
            if edition != edition_of(run.log):
                yield _event("replaced", 0, {})
                return
            try:
                await self._look(run)
            except P2PGanError:
                yield _event("replaced", 0, {})  # the page reloads and then sees the error
                return
            now_s = time.monotonic()
            frame = player.frame(now_s)
            if frame is not None:
                yield _event("frame", player.record, frame)
                sent_s = now_s
            elif player.is_over:
                yield _event("end", player.record, {"end_s": run.timeline.end_s})
                return
            elif now_s - sent_s > AWAKE_S:
                yield b": .\n\n"
                sent_s = now_s
            await asyncio.sleep(FRAME_S)

    async def _run(self, request: Request) -> WatchedRun:
        """Returns the requested run, after reading its new records."""
        name = request.path_params["run"]
        if name not in self._runs.logs:
            await self._searched(lambda: None)
        run = self._runs.get(name)
        if run is None:
            raise HTTPException(404, "no such run; `/api/runs` lists them")
        await self._look(run)
        if "node" in request.path_params:  # a site's name may stand for its node
            request.path_params["node"] = node_of_site(run.sites, request.path_params["node"])
        return run

    async def _look(self, run: WatchedRun) -> None:
        async with self._locks[run.name]:
            for _ in run.look():
                await asyncio.sleep(0)


def _event(kind: str, record: int, data: Any) -> bytes:
    return b"event: %s\nid: %d\ndata: %s\n\n" % (kind.encode(), record, encode(data))


async def _broken(_: Request, error: Exception) -> Response:
    """Turns a p2pgan error, such as an unreadable log, into an HTTP 500 with its message."""
    return PlainTextResponse(f"{error}\n", 500)


# --------------------------------------------------------------------------------------------------
# Listening and serving

USUAL_PORTS: Final = range(8765, 8781)
"""The ports to try first, so that a tunnel to one of them outlasts a restart."""

READERS_MAX = 400
"""The most concurrent connections. An HTTP/2 proxy opens one for each file of the page."""


def serve(
    paths: Iterable[Path],
    host: str,
    port: int,
    ready: Callable[[str], None],
    url: str | None = None,
    access: Access | None = None,
) -> None:
    """Serves the dashboard until interrupted.

    Args:
        paths: runs, single logs, archives, comparisons, or folders of them.
        host: address or name of this machine to listen on.
        port: the port; 0 picks the first free one of `USUAL_PORTS`, or else any.
        ready: a callback that gets the URL once it can be opened.
        url: the address at which a proxy shows the page, if there is one.
        access: token, host names and prefix.
    Raises:
        ConfigError: if `url` or the prefix is invalid.
        RecordError: if there is no such run.
        TransportError: if the address cannot be bound.
    """
    access = access or Access()
    proxy = None if url is None else Proxy.from_url(url)
    prefix = prefix_of(access.prefix or "/")
    runs = Catalog(paths)
    if not runs and not runs.comparisons:
        access.say("there is no run yet; the page will show runs as they start")
    listening = listen(host, port) if port else _listen_as_usual(host)
    page = f"http://{_place(host, listening)}"
    if prefix:
        proxy = proxy or Proxy.from_url(page + prefix)
    server: uvicorn.Server

    def is_stopping() -> bool:
        return server.should_exit

    names = _own_names(host) | access.names | ({proxy.host} if proxy else set())
    app = Dashboard(runs, is_stopping).app(access.token, names)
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
    ready(f"{proxy.url if proxy else page}/?token={access.token}")
    server.run(sockets=[listening])


def _own_names(host: str) -> frozenset[str]:
    """Returns the host names under which browsers may address this machine.

    The slow lookup of its fully qualified name is skipped if `host` is a loopback address.
    """
    name = socket.gethostname()
    short = name.partition(".")[0]
    full = name if is_loopback(host) else socket.getfqdn()
    return frozenset(map(str.lower, (host, name, short, f"{short}.local", full)))


def _listen_as_usual(host: str) -> socket.socket:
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


def _place(host: str, listening: socket.socket) -> str:
    """Returns `host:port` for the dashboard's URL, with the machine's name replacing `0.0.0.0`."""
    address, port = listening.getsockname()[:2]
    if ipaddress.ip_address(address).is_unspecified:
        host = socket.gethostname()
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
