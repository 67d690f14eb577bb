"""The cards' addresses below `/api/runs/{run}`."""

from collections.abc import Awaitable, Callable
from typing import Final

from starlette.requests import Request
from starlette.responses import Response

from p2pgan.dashboard import glance, mix, samples
from p2pgan.dashboard.watched import WatchedRun

Answer = Callable[[WatchedRun, Request], Response | Awaitable[Response]]
"""Gets the run, read up to now. A plain function runs in a thread, a coroutine on the loop."""

ROUTES: Final[dict[str, Answer]] = {
    **glance.ROUTES,
    **mix.ROUTES,
    **samples.ROUTES,
}
