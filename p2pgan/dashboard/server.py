"""The dashboard's read-only HTTP routes, and the server that runs them."""

import asyncio
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from inspect import isawaitable
from pathlib import Path
from typing import Any, Final, get_args

import uvicorn
from starlette.applications import Starlette
from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import FileResponse, PlainTextResponse, Response, StreamingResponse
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles

from p2pgan.config.scorers import TRAINED
from p2pgan.config.sites import node_of as node_of_site
from p2pgan.config.toml import flat
from p2pgan.config.training import SAMPLED_MAX
from p2pgan.dashboard.access import (
    OPEN,
    Access,
    AccessGuard,
    Proxy,
    listen,
    listen_as_usual,
    own_names,
    place_of,
    prefix_of,
)
from p2pgan.dashboard.cards import saving
from p2pgan.dashboard.cards.glance import diagnosis_of, glance
from p2pgan.dashboard.cards.nodes import link_of, matrix_of, mix_of, node_of
from p2pgan.dashboard.cards.samples import film_of, real_sheet, sheet_of
from p2pgan.dashboard.run_list import Catalog, Overview, thumbnail_of
from p2pgan.dashboard.state.watched import FRAME_S, Playback, WatchedRun, edition_of
from p2pgan.errors import P2PGanError
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import encode
from p2pgan.views.vectors.exchanges import What

Card = Callable[[WatchedRun, Request], object]
"""Gives a response, or the data for one in JSON, at once or when it is awaited."""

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

    def app(self, token: str, names: frozenset[str] = frozenset()) -> AccessGuard:
        """Returns the ASGI app, which requires `token` and accepts the host names `names`."""
        run = "/api/runs/{run}"
        routes = [
            Route(OPEN, lambda _: PlainTextResponse("ok\n")),
            Route("/", lambda _: FileResponse(PAGE / "index.html")),
            Route("/static/theme.css", lambda _: FileResponse(THEME)),
            Mount("/static", StaticFiles(directory=PAGE, check_dir=False)),
            Route("/api/runs", self._list),
            Route(saving.PATH, saving.answer, methods=["POST"]),
            Route("/api/overview", self._all),
            Route("/api/comparisons/{name}", self._comparison),
            Route(f"{run}/events", self._events),
            Route(f"{run}/thumbnail.png", self._thumbnail),
            *(Route(f"{run}/{path}", partial(self._card, one)) for path, one in CARDS.items()),
        ]
        return AccessGuard(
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

    async def _searched[T](self, then: Callable[[], T]) -> T:
        """Rescans the folders for runs, then calls `then` and returns its result.

        Both run in a worker thread, because network file systems can be slow.
        """
        async with self._searching:
            await run_in_threadpool(self._runs.search)
            return await run_in_threadpool(then)

    async def _card(self, card: Card, request: Request) -> Response:
        answer = card(await self._run(request), request)
        answer = await answer if isawaitable(answer) else answer
        return answer if isinstance(answer, Response) else Json(answer)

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
    listening = listen(host, port) if port else listen_as_usual(host)
    page = f"http://{place_of(host, listening)}"
    if prefix:
        proxy = proxy or Proxy.from_url(page + prefix)
    server: uvicorn.Server

    def is_stopping() -> bool:
        return server.should_exit

    names = own_names(host) | access.names | ({proxy.host} if proxy else set())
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


# --------------------------------------------------------------------------------------------------
# The routes of one run's cards


class Json(Response):
    """A JSON response in which non-finite numbers become `null`."""

    media_type = "application/json"

    def render(self, content: Any) -> bytes:
        return encode(content)


def number(request: Request, name: str) -> float | None:
    """Returns the query parameter `name` as a finite number, or `None` if it is absent."""
    text = request.query_params.get(name)
    if text is None:
        return None
    with suppress(ValueError):
        value = float(text)
        if abs(value) < float("inf"):
            return value
    raise HTTPException(400, f"expected a number as `{name}`")


def _glance(run: WatchedRun, request: Request) -> object:
    """Serves a run's status for the moment given by the query parameter `at_s`.

    If the query has `live` and `at_s` is the time of the latest record, it serves the current
    status instead, which also counts the time that has passed since that record.
    """
    at_s = number(request, "at_s")
    is_now = "live" in request.query_params and at_s == run.timeline.end_s
    return glance(run, None if is_now else at_s)


_OF_PROXIES: Final = ("x-forwarded", "x-real-ip", "forwarded", "via")


def _asked(run: WatchedRun, request: Request) -> tuple[str, int]:
    """Returns the node id in a request's URL, and how many log records the response may cover.

    That number is the query parameter `record`, and defaults to the whole log.
    """
    node, record = request.path_params["node"], number(request, "record")
    if run.timeline.index(node) is None:
        raise HTTPException(404, "the run has no such node")
    count = run.timeline.count
    return node, count if record is None else int(min(max(record, 0), count))


def _count(request: Request, name: str, usual: int) -> int:
    value = number(request, name)
    if value is not None and value not in range(1, SAMPLED_MAX + 1):
        raise HTTPException(400, f"expected a whole number from 1 to {SAMPLED_MAX} as `{name}`")
    return int(value or usual)


async def _sheet(run: WatchedRun, request: Request) -> Response:
    layout = _count(request, "images", SAMPLED_MAX), _count(request, "columns", 8)
    png = await sheet_of(run, *_asked(run, request), *layout)
    if png is None:
        raise HTTPException(404, "this node had saved no samples or generator by then")
    return Response(png, media_type="image/png")


async def _real(run: WatchedRun, request: Request) -> Response:
    """Serves a PNG with a few of the run's real training images.

    Unless the data set is public, they go only to a browser on this machine or behind an SSH tunnel
    to it, never through a proxy. Other clients get an empty response.
    """
    host = request.client.host if request.client else ""
    is_proxied = any(name.startswith(_OF_PROXIES) for name in request.headers)
    is_here = {host, request.url.hostname} <= {"127.0.0.1", "::1", "localhost"} and not is_proxied
    png, is_public = None, run.timeline.history.settings.get("dataset") in TRAINED
    if isinstance(run.log, RunDirectory) and (is_here or is_public):
        png = await run_in_threadpool(real_sheet, run.log.path, edition_of(run.log))
    return Response(png, 200 if png else 204, {"Cache-Control": "no-store"}, "image/png")


def _matrix(run: WatchedRun, request: Request) -> object:
    asked = request.query_params.get("what", "count")
    for what in get_args(What):
        if what == asked:
            return matrix_of(run.timeline, what)
    raise HTTPException(400, f"expected one of {', '.join(get_args(What))} as `what`")


def _link(run: WatchedRun, request: Request) -> object:
    ends = request.query_params
    lines = link_of(run, ends.get("one", ""), ends.get("other", ""), number(request, "at_s"))
    if lines is None:
        raise HTTPException(404, "expected two nodes of the run as `one` and `other`")
    return lines


def _node(run: WatchedRun, request: Request) -> object:
    return node_of(run, _asked(run, request)[0], number(request, "at_s"))


CARDS: Final[Mapping[str, Card]] = {
    "settings": lambda run, _: flat(run.settings()),
    "state": lambda run, request: run.state(number(request, "at_s")),
    "glance": _glance,
    "diagnosis": lambda run, _: diagnosis_of(run),
    "matrix": _matrix,
    "link": _link,
    "mix": lambda run, _: mix_of(run.timeline),
    "real.png": _real,
    "nodes/{node}/film": lambda run, request: film_of(run, *_asked(run, request)),
    "nodes/{node}/sheet.png": _sheet,
    "nodes/{node}": _node,
}
"""The routes below `/api/runs/RUN/`."""
