"""A dashboard's server that makes its answers up, for tests and measurements of the page alone.

python -m tools.page_server --nodes 1000 --edges 4000 --exchanges 1000

It speaks the interface of `p2pgan dashboard` without a run, a log or a clock of its own: a test
says what happens next (`MadeUp.say`), a measurement lets it go on by itself.
"""

import asyncio
import contextlib
import json
import threading
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated, Any

import numpy as np
import typer
import uvicorn
from starlette.applications import Starlette
from starlette.datastructures import MutableHeaders
from starlette.requests import Request
from starlette.responses import FileResponse, JSONResponse, Response, StreamingResponse
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp, Message, Receive, Scope, Send

import p2pgan
from p2pgan.dashboard.access import HEADERS, Access, listen
from p2pgan.dashboard.cards.glance import Glance
from p2pgan.dashboard.run_list import Catalog
from p2pgan.dashboard.server import Dashboard, Json
from p2pgan.dashboard.state.watched import drawing_of
from p2pgan.record.verdict import Ranked

PACKAGE = Path(p2pgan.__file__).parent
STATIC = PACKAGE / "dashboard" / "static"
THEME = PACKAGE / "views" / "static" / "theme.css"
STARTED = {
    "id": 1,
    "at_s": 0.0,
    "node": "0",
    "kind": "node_started",
    "weight": "news",
    "text": "started",
}

POLICY = HEADERS["Content-Security-Policy"]
"""What the page has to do with."""

FRAMES_PER_S = 10
"""Of a stream that goes on by itself; the most that the interface allows."""

_PNG = bytes.fromhex(
    "89504e470d0a1a0a0000000d4948445200000001000000010802000000907753de"
    "0000000c4944415478da63a8afaf0700037e017f4b3e4a5b0000000049454e44ae426082"
)
"""One gray pixel."""


@dataclass
class MadeUp:
    """One run that never was.

    Nodes stand on a ring, each with the next ones as neighbors. `exchanges_per_s` of 0 keeps the
    run still: its streams then carry what `say` is given, and nothing else.
    """

    name: str = "made-up"
    nodes: int = 8
    degree: int = 4
    exchanges_per_s: int = 0
    is_live: bool = True
    end_s: float = 50.0
    status: int = 200
    """Of every answer below `/api`; 401 stands for a wrong token."""
    asked: list[str] = field(default_factory=list)
    """Paths with queries, in order."""
    _frames: list[tuple[str, dict[str, Any]]] = field(default_factory=list)
    _cut: int = 0
    _is_over: bool = False

    def say(self, event: str = "frame", **frame: Any) -> None:
        """Every stream that is open, and each that opens later, gets this next."""
        self._frames.append((event, {"at_s": self.end_s, "end_s": self.end_s, **frame}))

    def cut(self) -> None:
        """Break all streams that are open."""
        self._cut += 1

    def end(self) -> None:
        """Break them, and let none begin again."""
        self._is_over = True

    def edges(self) -> list[list[int]]:
        steps = range(1, self.degree // 2 + 1)
        return [[i, (i + step) % self.nodes] for i in range(self.nodes) for step in steps]

    def state(self, at_s: float) -> dict[str, Any]:
        """The whole answer for a moment: scores that get better with time."""
        count = self.nodes
        angle_N = 2 * np.pi * np.arange(count) / max(1, count)
        far_N = 0.5 - 0.12 * (np.arange(count) % 5) / 4 * (count > 50)
        moments = np.linspace(0, at_s, 30) if count else np.array([])
        fid = [[t, 300 / (1 + t / 9), 250 / (1 + t / 9), 380 / (1 + t / 9)] for t in moments]
        ms = [
            [t, 9 - 7 / (1 + t / 9), 8.5 - 7 / (1 + t / 9), 9.4 - 7 / (1 + t / 9)] for t in moments
        ]
        down = [[t, 4 / (1 + t / 20)] for t in moments]
        half = [[t, 2 / (1 + t / 20)] for t in moments]
        curves = {"fid": fid, "ms": ms, "consensus_g": down, "consensus_d": half}
        curves |= {
            axis: [[t, int(8 * t)] for t in moments] for axis in ("scored", "trained", "compared")
        }
        x_N, y_N = 0.5 + far_N * np.sin(angle_N), 0.5 - far_N * np.cos(angle_N)
        return {
            "run": self.name,
            "settings": {"algorithm": "gossip", "dataset": "digits", "overlay": "ring"},
            "is_live": self.is_live,
            "end_s": self.end_s,
            "at_s": at_s,
            "nodes": {
                "ids": [str(i) for i in range(count)],
                "x": x_N.tolist(),
                "y": y_N.tolist(),
                "status": ["up"] * count,
                "round": [int(at_s)] * count,
                "fid": [300 / (1 + at_s / 9) + i % 7 for i in range(count)],
                "ms": [None] * count,
                "distance": [i % 11 / 10 for i in range(count)],
                "loss_d": [1.2] * count,
                "loss_g": [0.9] * count,
                "received": [int(at_s)] * count,
                "discarded": [0] * count,
                "dropped": [0] * count,
            },
            "edges": self.edges(),
            "drawing": drawing_of("circle", np.column_stack([x_N, y_N]), self.edges()),
            "totals": {
                "sent": 900,
                "received": 880,
                "mixed": 860,
                "discarded": 20,
                "dropped": 20,
                "bytes": 9e7,
            },
            "curves": {**curves, "loss_d": half, "loss_g": down},
            "news": [STARTED] if count > 0 else [],
        }

    def glance(self) -> Glance:
        return Glance(
            standing="running",
            title="Still running",
            iterations=400,
            total=800,
            share=0.5,
            spent_s=50,
            left_s=50,
            time="About 50 s left",
            time_note="50 s so far",
            trend="learning",
            verdict="It is learning",
            fid=48,
            first_fid=300,
            lowest_fid=48,
            real_fid=9,
            best=Ranked("0", 46),
            worst=Ranked("2", 52),
            is_shared=False,
            nodes=self.nodes,
            troubles={},
            traffic="",
        )

    def mix(self) -> dict[str, Any]:
        shards = [{"id": str(i), "images": 100, "counts": [10] * 10} for i in range(self.nodes)]
        return {"classes": list("0123456789"), "shards": shards, "is_uneven": False}

    def node(self, name: str) -> dict[str, Any]:
        peer = {"id": "1", "sent": 5, "received": 4, "mixed": 4, "discarded": 0, "dropped": 0}
        state = self.state(self.end_s)
        story = [{**state["news"][0], "node": name, "text": "started"}]
        return {"id": name, "story": story, "curves": state["curves"], "peers": [peer]}

    async def stream(self, sent: int) -> AsyncIterator[str]:
        """What is said after the frame of a number; or made-up traffic without an end."""
        cut = self._cut
        yield "retry: 50\n\n"
        while cut == self._cut and not self._is_over:
            if self.exchanges_per_s:
                self.end_s += 1 / FRAMES_PER_S
                sent += 1
                yield _event("frame", sent, self._traffic(sent))
            for event, frame in self._frames[sent:]:
                sent += 1
                yield _event(event, sent, frame)
            await asyncio.sleep(1 / FRAMES_PER_S if self.exchanges_per_s else 0.01)

    def _traffic(self, number: int) -> dict[str, Any]:
        """A tenth of a second: its exchanges, and a new score of every receiver."""
        rng = np.random.Generator(np.random.PCG64(number))
        flown = self.exchanges_per_s // FRAMES_PER_S
        senders = rng.integers(self.nodes, size=min(flown, 200)).tolist()
        steps = rng.integers(1, self.degree // 2 + 1, size=len(senders)).tolist()
        pairs = [(i, (i + step) % self.nodes) for i, step in zip(senders, steps, strict=True)]
        nets = ("G", "D", "GD")
        return {
            "at_s": self.end_s,
            "end_s": self.end_s,
            "nodes": {
                str(to): {"round": int(self.end_s), "fid": float(rng.uniform(20, 60))}
                for _, to in pairs
            },
            "flights": [
                [*pair, nets[i % 3], "dropped" if i % 20 == 0 else "sent"]
                for i, pair in enumerate(pairs)
            ],
            "flown": flown,
            "totals": {"sent": 900 + number * flown},
        }


def _event(event: str, number: int, frame: dict[str, Any]) -> str:
    return f"event: {event}\nid: {number}\ndata: {json.dumps(frame)}\n\n"


def app(*runs: MadeUp) -> ASGIApp:
    """The page and everything that it asks for."""
    by_name = {run.name: run for run in runs}

    def run_of(request: Request) -> MadeUp:
        run = by_name[request.path_params["run"]]
        run.asked.append(f"{request.url.path}?{request.url.query}")
        return run

    async def names(_: Request) -> Response:
        listed = [{"name": r.name, "nodes": r.nodes, "is_live": r.is_live} for r in runs]
        return JSONResponse(listed)

    async def state(request: Request) -> Response:
        run = run_of(request)
        return JSONResponse(run.state(float(request.query_params.get("at_s", run.end_s))))

    async def events(request: Request) -> Response:
        stream = run_of(request).stream(int(request.headers.get("last-event-id", 0)))
        return StreamingResponse(stream, media_type="text/event-stream")

    async def matrix(request: Request) -> Response:
        run = run_of(request)
        count = range(run.nodes)
        near = run.degree // 2
        values = [[7 * (0 < (j - i) % run.nodes <= near) for j in count] for i in count]
        what = request.query_params.get("what", "count")
        return JSONResponse({"what": what, "ids": [str(i) for i in count], "values": values})

    async def node(request: Request) -> Response:
        return JSONResponse(run_of(request).node(request.path_params["id"]))

    async def film(request: Request) -> Response:
        frames = [{"iterations": 400, "count": 1, "record": 1}]
        return JSONResponse({"node": request.path_params["id"], "frames": frames})

    async def samples(_: Request) -> Response:
        return Response(_PNG, media_type="image/png")

    async def page(_: Request) -> Response:
        return FileResponse(STATIC / "index.html")

    async def theme(_: Request) -> Response:
        return FileResponse(THEME)

    below = "/api/runs/{run}"
    routes = Starlette(
        routes=[
            Route("/", page),
            Route("/static/theme.css", theme),
            Mount("/static", StaticFiles(directory=STATIC)),
            Route("/api/runs", names),
            Route(f"{below}/state", state),
            Route(f"{below}/events", events),
            Route(f"{below}/glance", lambda request: Json(run_of(request).glance())),
            Route(f"{below}/diagnosis", lambda _: Json({})),
            Route(f"{below}/mix", lambda request: Json(run_of(request).mix())),
            Route(f"{below}/real.png", lambda request: Response(status_code=204)),
            Route(f"{below}/matrix", matrix),
            Route(f"{below}/nodes/{{id}}", node),
            Route(f"{below}/nodes/{{id}}/film", film),
            Route(f"{below}/nodes/{{id}}/sheet.png", samples),
        ],
    )

    async def guarded(scope: Scope, receive: Receive, send: Send) -> None:
        """With the content policy on every answer, and refusals where a test wants them."""

        async def send_policy(message: Message) -> None:
            if message["type"] == "http.response.start":
                MutableHeaders(scope=message)["Content-Security-Policy"] = POLICY
            await send(message)

        is_api = scope["type"] == "http" and scope["path"].startswith("/api")
        status = max((run.status for run in runs), default=200) if is_api else 200
        answer = routes if status == 200 else Response(status_code=status)
        await answer(scope, receive, send_policy)

    return guarded


@contextlib.contextmanager
def hosted(answers: ASGIApp) -> Iterator[str]:
    """Serve from a thread, at a free port of this machine; gives the address of the page."""
    with listen("127.0.0.1", 0) as listening:
        config = uvicorn.Config(answers, log_level="error", timeout_graceful_shutdown=1)
        server = uvicorn.Server(config)
        thread = threading.Thread(target=server.run, kwargs={"sockets": [listening]}, daemon=True)
        thread.start()
        try:
            yield f"http://127.0.0.1:{listening.getsockname()[1]}/"
        finally:
            server.should_exit = True
            thread.join()


@contextlib.contextmanager
def dashboard(*paths: Path) -> Iterator[str]:
    """The address of the real dashboard of some runs, served from a thread."""
    stopping, token = threading.Event(), Access().token
    with hosted(Dashboard(Catalog(paths), stopping.is_set).app(token)) as url:
        try:
            yield f"{url}?token={token}"
        finally:
            stopping.set()


@contextlib.contextmanager
def served(*runs: MadeUp) -> Iterator[str]:
    """As `hosted`, of made-up runs; the address is that of the first."""
    with hosted(app(*runs)) as url:
        try:
            yield f"{url}#{runs[0].name}" if len(runs) > 1 else url
        finally:
            for run in runs:
                run.end()


def main(
    nodes: Annotated[int, typer.Option(min=0, help="Nodes on a ring.")] = 8,
    edges: Annotated[int, typer.Option(min=0, help="Edges in all.")] = 16,
    exchanges: Annotated[int, typer.Option(min=0, help="Exchanges a second.")] = 20,
) -> None:
    """Serve a made-up run until Ctrl-C."""
    run = MadeUp(nodes=nodes, degree=2 * edges // max(1, nodes), exchanges_per_s=exchanges)
    with served(run) as url:
        print(url, flush=True)
        with contextlib.suppress(KeyboardInterrupt):
            threading.Event().wait()


if __name__ == "__main__":
    typer.run(main)
