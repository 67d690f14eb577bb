"""Health and metrics, asked for over real sockets."""

import dataclasses
import http.client
import socket
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from functools import partial
from urllib.parse import urlsplit

import pytest
from prometheus_client.parser import text_string_to_metric_families

from p2pgan.daemon.health import LOOP_SILENCE_S, LinkOutage
from p2pgan.daemon.http import READERS_MAX, REQUEST_S, HealthServer
from p2pgan.errors import TransportError
from tests.daemon.statistics import health_of


class Clock:
    """Time that passes when a test says so."""

    def __init__(self):
        self.now = 100.0

    def __call__(self):
        return self.now


@pytest.fixture
def clock():
    return Clock()


@pytest.fixture
def server(clock):
    made = HealthServer("0", clock)
    yield made
    made.close()


def get(server, path, method="GET"):
    with closing(http.client.HTTPConnection(urlsplit(server.url).netloc, timeout=30)) as asking:
        asking.request(method, path)
        answer = asking.getresponse()
        return answer.status, answer.read().decode()


def test_a_port_alone_is_for_this_machine_only(server):
    assert server.url.startswith("http://127.0.0.1:")


def test_before_the_loop_turns_nothing_is_well(server):
    assert get(server, "/healthz") == (503, "not up yet\n")
    assert get(server, "/readyz")[0] == 503
    assert get(server, "/metrics") == (200, "")


def test_a_node_that_trains_is_well_and_ready(server):
    server.tell(health_of())
    assert get(server, "/healthz") == (200, "ok\n")
    assert get(server, "/readyz") == (200, "ok\n")
    assert get(server, "/readyz?verbose", "HEAD") == (200, "")


@pytest.mark.parametrize("phase", ["gathering", "leaving"])
def test_who_starts_or_ends_lives_but_is_not_ready(server, phase):
    server.tell(health_of(phase=phase))
    assert get(server, "/healthz")[0] == 200
    assert get(server, "/readyz") == (503, f"the node is {phase}\n")


def test_a_loop_that_does_not_turn_is_told_by_the_clock_alone(server, clock):
    server.tell(health_of())
    clock.now += LOOP_SILENCE_S + 1
    for path in ("/healthz", "/readyz"):
        status, line = get(server, path)
        assert status == 503
        assert "11 s" in line


def test_a_training_that_hangs_is_told(server):
    server.tell(health_of(is_degraded=True))
    assert get(server, "/healthz") == (503, "the training hangs\n")


@pytest.mark.parametrize(
    ("path", "method", "status"), [("/", "GET", 404), ("/metrics", "POST", 405)]
)
def test_other_questions_are_none(server, path, method, status):
    assert get(server, path, method)[0] == status


def samples(server):
    """What a Prometheus server would read: values by name and label."""
    families = text_string_to_metric_families(get(server, "/metrics")[1])
    return {
        (sample.name, "".join(sample.labels.values())): sample.value
        for family in families
        for sample in family.samples
    }


def test_metrics_are_what_prometheus_reads(server):
    server.tell(health_of())
    told = samples(server)
    assert told["p2pgan_round", ""] == 3
    assert told["p2pgan_iterations", ""] == 60
    assert told["p2pgan_peers", "ready"] == told["p2pgan_peers", "left"] == 1
    assert told["p2pgan_phase", "training"] == 1
    assert told["p2pgan_fid", ""] == 9.5
    assert told["p2pgan_degraded", ""] == 0
    assert told["p2pgan_vectors_total", "sent"] == 0
    assert told["p2pgan_save_failures_total", ""] == 0
    assert told["p2pgan_uptime_seconds", ""] == 60
    assert told["p2pgan_refusals_total", "run"] == 2
    assert ("p2pgan_saved_age_seconds", "") not in told, "it has not saved yet"


def test_before_a_score_there_is_none(server):
    server.tell(health_of(scores=None))
    assert ("p2pgan_fid", "") not in samples(server)


@pytest.mark.slow
@pytest.mark.parametrize("slow", [READERS_MAX - 1, READERS_MAX])
def test_a_few_may_dawdle_and_with_more_others_are_turned_away(server, slow):
    """Callers are taken in their order, so all who dawdle have their places by then."""
    server.tell(health_of())
    place = ("127.0.0.1", int(server.url.rpartition(":")[2]))
    with ExitStack() as stack:
        for _ in range(slow):
            stack.enter_context(socket.create_connection(place))
        if slow < READERS_MAX:
            assert get(server, "/healthz")[0] == 200
        else:
            with pytest.raises(ConnectionError):
                get(server, "/healthz")


@pytest.mark.slow
def test_who_says_a_byte_now_and_then_keeps_nobody_out_for_long(server, clock, until):
    """The deadline is for a whole request: every byte would begin one of a single read anew."""
    server.tell(health_of())
    place = ("127.0.0.1", int(server.url.rpartition(":")[2]))
    with ExitStack() as stack:
        slow = [stack.enter_context(socket.create_connection(place)) for _ in range(READERS_MAX)]
        with pytest.raises(ConnectionError):
            get(server, "/healthz")  # by now all of them have their places
        clock.now += REQUEST_S
        for reader in slow:
            until(partial(is_cut, reader))
        assert until(lambda: answered(server)) == (200, "ok\n")


def is_cut(reader):
    """Whether another byte of it is wanted no more."""
    try:
        reader.sendall(b"G")
    except ConnectionError:
        return True
    return False


def answered(server):
    """The answer, unless we are turned away."""
    with suppress(ConnectionError):
        return get(server, "/healthz")
    return None


def test_a_port_in_use_is_one_line(server):
    with pytest.raises(TransportError, match="in use"):
        HealthServer(server.url.removeprefix("http://"))


@pytest.mark.parametrize(("is_one_way", "status"), [(True, 503), (False, 200)])
def test_a_missing_way_is_named(server, is_one_way, status):
    server.tell(replace(health_of(), gaps=(LinkOutage(is_one_way=is_one_way, text="peer `b`"),)))
    found, text = get(server, "/readyz")
    assert (found, text.splitlines()[1:]) == (status, ["peer `b`"])
    assert get(server, "/healthz") == (200, "ok\n")


def test_a_single_network_has_a_loss(server):
    server.tell(dataclasses.replace(health_of(), scorer="loss"))
    told = samples(server)
    assert told["p2pgan_loss", ""] == 9.5
    assert ("p2pgan_fid", "") not in told
