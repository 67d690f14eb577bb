"""Serves `/healthz`, `/readyz` and `/metrics` over HTTP.

Separate threads serve the latest `Health`, so a slow client never delays the loop. There is no
authentication: the server is off by default and reveals no more than the log.
"""

import socket
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from socketserver import TCPServer, ThreadingMixIn
from typing import Any, Final
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from prometheus_client import CollectorRegistry, make_wsgi_app
from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from p2pgan.config.daemon import http_place
from p2pgan.config.scorers import titles_of
from p2pgan.daemon.health import VECTOR, Health
from p2pgan.errors import TransportError

READERS_MAX: Final = 8
"""Maximum number of concurrent requests; further ones are rejected."""

REQUEST_S: Final = 5.0
"""Deadline for a whole request and its answer."""

STOP_S: Final = 0.1
"""Interval at which the server checks for shutdown."""

TEXT: Final = ("Content-Type", "text/plain; charset=utf-8")


class HealthServer:
    """Serves a node's `/healthz`, `/readyz` and `/metrics` endpoints over HTTP.

    Pass its `tell` method to `NodeLoop.watch`, so that it receives the node's health snapshots.

    Args:
        address: `HOST:PORT`, or just `PORT` to serve this machine only. Port 0 picks a free port.
    Raises:
        ConfigError: if the address is malformed.
        TransportError: if it cannot be bound.
    """

    def __init__(self, address: str, clock: Callable[[], float] = time.monotonic) -> None:
        host, port = http_place(address)
        self._clock = clock
        self._health: Health | None = None
        registry = CollectorRegistry(auto_describe=False)
        registry.register(_Metrics(lambda: self._health))
        self._metrics: WSGIApplication = make_wsgi_app(registry)
        try:
            self._server = _Server((host, port), self._answer, clock)
        except OSError as error:
            raise TransportError(
                message=f"cannot start the HTTP server: {error.strerror or error}",
                hint="choose a free port and an address of this machine",
                at=f"daemon.http, `{address}`",
            ) from None
        self._thread = threading.Thread(
            target=self._server.serve_forever, args=(STOP_S,), name="http", daemon=True
        )
        self._thread.start()

    @property
    def url(self) -> str:
        """The base URL, with the port that was bound."""
        host, port = self._server.host, self._server.server_port
        return f"http://[{host}]:{port}" if ":" in host else f"http://{host}:{port}"

    def tell(self, health: Health) -> None:
        self._health = health

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()

    def _answer(self, asked: WSGIEnvironment, start: StartResponse) -> Iterable[bytes]:
        health, path = self._health, asked.get("PATH_INFO", "")
        if asked["REQUEST_METHOD"] not in ("GET", "HEAD"):
            return _say(start, "405 Method Not Allowed", "expected GET")
        match path:
            case "/metrics":
                return self._metrics(asked, start)
            case "/healthz":
                return _verdict(start, self._problem(health))
            case "/readyz":
                gaps = () if health is None else health.gaps
                problem = _unready(health) or self._problem(health)
                return _verdict(start, problem, [gap.text for gap in gaps])
        return _say(start, "404 Not Found", "expected /healthz, /readyz or /metrics")

    def _problem(self, health: Health | None) -> str:
        return "not up yet" if health is None else health.problem(self._clock())


def _unready(health: Health | None) -> str:
    """Returns the reason why the node is not ready, or an empty string.

    A link that works in only one direction makes a node unready; an absent neighbor does not.
    """
    if health is None:
        return ""
    if health.standing == "taking part":
        return "a link goes one way only" if any(gap.is_one_way for gap in health.gaps) else ""
    return f"the node is {health.statistics.phase}"


def _verdict(start: StartResponse, problem: str, notes: Iterable[str] = ()) -> Iterable[bytes]:
    status = "503 Service Unavailable" if problem else "200 OK"
    return _say(start, status, "\n".join([problem or "ok", *notes]))


def _say(start: StartResponse, status: str, line: str) -> Iterable[bytes]:
    start(status, [TEXT])
    return [f"{line}\n".encode()]


class _Metrics(Collector):
    """A Prometheus collector for the latest health snapshot."""

    def __init__(self, latest: Callable[[], Health | None]) -> None:
        self._latest = latest

    def collect(self) -> Iterator[Metric]:
        health = self._latest()
        if health is not None:
            yield from _gauges(health)
            yield from _counters(health)


def _gauges(health: Health) -> Iterator[Metric]:
    stats, saved_s = health.statistics, health.saved_s
    saved_age_s = None if saved_s is None else max(0.0, health.at_s - saved_s)
    values: list[tuple[str, str, float | None]] = [
        ("round", "Rounds finished.", stats.round),
        ("iterations", "Iterations finished.", stats.iterations),
        (
            "iterations_wanted",
            "Iterations planned for the whole run.",
            stats.iterations_total or None,
        ),
        ("time_left_seconds", "Seconds left of the time limit.", stats.left_s),
        ("uptime_seconds", "Seconds since the event loop started.", health.uptime_s),
        ("degraded", "1 if the training thread has stalled.", stats.is_degraded),
        ("diverged", "1 if the generator's values are no longer finite.", health.is_diverged),
        ("paused", "1 if the training is paused.", stats.is_paused),
        (
            "encrypted",
            "1 if all connections are encrypted and callers are authenticated.",
            health.entrance.is_encrypted,
        ),
        ("held_bytes", "Bytes of vectors held in memory until mixed.", stats.held_bytes),
        ("waiting_vectors", "Vectors received and not yet mixed.", stats.waiting),
        ("unacknowledged_vectors", "Vectors sent and not yet acknowledged.", stats.unacknowledged),
        ("saved_age_seconds", "Seconds since the last checkpoint, if there is one.", saved_age_s),
        *(
            (title.lower(), f"The latest {title} score.", getattr(stats.scores, name, None))
            for name, title in titles_of(health.scorer).items()
        ),
        (
            "local_health_score",
            "Lifeguard's local health score, from 0 (best) to 8 (worst).",
            stats.members.local_health if stats.members else 0,
        ),
    ]
    for name, text, value in values:
        if value is not None:
            yield GaugeMetricFamily(f"p2pgan_{name}", text, value=float(value))
    gauge = partial(_labeled, GaugeMetricFamily)
    yield gauge("phase", "1 for the node's current phase.", "phase", {stats.phase: 1})
    if stats.members is not None:
        states = ("alive", "suspects", "dead", "left")
        members = {state: getattr(stats.members, state) for state in states}
        yield gauge("members", "Members by state.", "state", members)
    peers = {"ready": 0} | Counter(peer.state for peer in stats.peers)
    yield gauge("peers", "Neighbors by state.", "state", peers)


def _counters(health: Health) -> Iterator[Metric]:
    stats, records = health.statistics, health.records
    events = ("sent", "received", "mixed", "dropped")
    vectors = {event: records.get(VECTOR + event, 0) for event in events}
    sizes = {event: health.vector_bytes.get(VECTOR + event, 0) for event in events}
    counter = partial(_labeled, CounterMetricFamily)
    yield counter("vectors", "Vectors, by event.", "event", vectors)
    yield counter("vector_bytes", "Bytes of vectors, by event.", "event", sizes)
    yield counter("vector_drops", "Vectors dropped, by reason.", "reason", health.dropped)
    yield counter("refusals", "Handshakes refused, by reason.", "reason", stats.refusals)
    strangers = health.entrance.turned_away
    for name, text, value in (
        ("saves", "Checkpoints saved.", records.get("checkpoint_saved", 0)),
        ("save_failures", "Checkpoints that failed.", records.get("checkpoint_failed", 0)),
        ("malformed", "Malformed messages received.", stats.malformed),
        ("turned_away", "Callers rejected because the node does not know their keys.", strangers),
    ):
        yield CounterMetricFamily(f"p2pgan_{name}", text, value=value)


def _labeled(
    kind: type[GaugeMetricFamily | CounterMetricFamily],
    name: str,
    text: str,
    label: str,
    values: Mapping[str, int],
) -> Metric:
    family = kind(f"p2pgan_{name}", text, labels=[label])
    for key, value in values.items():
        family.add_metric([key], value)
    return family


class _Quiet(WSGIRequestHandler):
    """A request handler that does not log requests."""

    def log_message(self, format: str, *args: object) -> None:
        del format, args


class _Server(ThreadingMixIn, WSGIServer):
    """A WSGI server with a bounded number of client threads, each with a deadline."""

    daemon_threads = True
    block_on_close = False
    allow_reuse_address = True

    def __init__(
        self, place: tuple[str, int], answer: WSGIApplication, clock: Callable[[], float]
    ) -> None:
        self._places = threading.BoundedSemaphore(READERS_MAX)
        self._clock = clock
        self._until_s: dict[socket.socket, float] = {}
        """The deadline of each client."""
        self.address_family = socket.AF_INET6 if ":" in place[0] else socket.AF_INET
        super().__init__(place, _Quiet)
        self.set_app(answer)

    def server_bind(self) -> None:
        """Binds without the base class's name lookup."""
        TCPServer.server_bind(self)
        self.host = str(self.server_address[0])
        self.server_name, self.server_port = "p2pgan", self.server_address[1]
        self.setup_environ()

    def process_request(self, request: Any, client_address: Any) -> None:
        if self._places.acquire(blocking=False):
            self._until_s[request] = self._clock() + REQUEST_S
            super().process_request(request, client_address)
        else:
            self.shutdown_request(request)

    def service_actions(self) -> None:
        """Disconnects overdue clients, which ends their threads."""
        now = self._clock()
        for request, until_s in self._until_s.copy().items():
            if until_s <= now:
                with suppress(OSError):  # the client has just disconnected
                    request.shutdown(socket.SHUT_RDWR)

    def process_request_thread(self, request: Any, client_address: Any) -> None:
        try:
            super().process_request_thread(request, client_address)
        finally:
            del self._until_s[request]
            self._places.release()

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Ignores clients that went away."""
        del request, client_address
