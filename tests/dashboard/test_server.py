"""The dashboard's addresses."""

import asyncio
import io
import os
import shutil
import socket
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock

import httpx
import msgspec
import numpy as np
import pytest
from PIL import Image
from starlette.exceptions import HTTPException
from starlette.requests import Request

from p2pgan.dashboard.access import is_loopback, listen
from p2pgan.dashboard.run_list import Catalog
from p2pgan.dashboard.server import Dashboard, Json, number, serve
from p2pgan.data.sheets import png_sheet
from p2pgan.errors import TransportError
from p2pgan.record.schema import (
    NodeStarted,
    RunStarted,
    SamplesSaved,
    Scores,
    VectorReceived,
    VectorSent,
)
from tests.dashboard.conftest import train

RUN = "/api/runs/demo"


class Asked:
    """A dashboard of one run that is over, and its answers."""

    def __init__(self, run):
        run.write("a", NodeStarted(), 1)
        run.write("a", Scores(round=1, iterations=1, fid=None, ms=1, samples=5), 2)
        run.write("a", SamplesSaved(path="a.png", iterations=20, count=4, columns=2), 3)
        (run.directory.path / "a.png").write_bytes(b"\x89PNG")
        run.finish()
        os.utime(run.directory.summary)
        self.app = Dashboard(Catalog([run.directory.path])).app("t")

    def __call__(self, path, **headers):
        async def asked():
            transport = httpx.ASGITransport(self.app)
            cookies = {"p2pgan_8765": "t"}
            async with httpx.AsyncClient(
                transport=transport, base_url="http://127.0.0.1:8765", cookies=cookies
            ) as client:
                return await client.get(path, headers=headers)

        # In a thread of its own: a browser that other tests drive has a loop in this one.
        with ThreadPoolExecutor(1) as pool:
            return pool.submit(asyncio.run, asked()).result()


@pytest.fixture
def ask(run):
    return Asked(run)


def events(answer):
    """Kind, id and data of each event."""
    assert answer.headers["content-type"].startswith("text/event-stream")
    found = []
    for block in answer.text.split("\n\n"):
        fields = dict(line.split(": ", 1) for line in block.splitlines())
        if "event" in fields:
            data = msgspec.json.decode(fields["data"])
            found.append((fields["event"], int(fields["id"]), data))
    return found


@pytest.mark.slow
@pytest.mark.parametrize(("headers", "status"), [({}, 200), ({"x-forwarded-for": "10.1.1.1"}, 204)])
def test_a_users_real_images_pass_no_proxy(ask, monkeypatch, headers, status):
    monkeypatch.setattr("p2pgan.dashboard.server.real_sheet", lambda *_: b"\x89PNG")
    assert ask(f"{RUN}/real.png", **headers).status_code == status


def test_runs_and_their_state(ask):
    assert ask("/api/runs").json() == [{"name": "demo", "nodes": 2, "is_live": False}]
    state = ask(f"{RUN}/state").json()
    assert state["nodes"]["status"] == ["unknown", "unknown"]  # the log is old
    assert state["nodes"]["fid"] == [None, None], "a number that is not finite is null"
    assert ask(f"{RUN}/state?at_s=0.5").json()["nodes"]["status"] == ["unknown", "unknown"]


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("path", "status"),
    [
        ("/api/runs/other/state", 404),
        (f"{RUN}/state?at_s=soon", 400),
        (f"{RUN}/state?at_s=nan", 400),
        (f"{RUN}/state?at_s=inf", 400),
        (f"{RUN}/matrix?what=all", 400),
        (f"{RUN}/events?speed=0", 400),
        (f"{RUN}/events?speed=1e9", 400),
        (f"{RUN}/nodes/z", 404),
        ("/static/../server.py", 404),
        ("/static/%2e%2e/server.py", 404),
        ("/static//etc/passwd", 404),
        ("/run.toml", 404),
    ],
)
def test_nothing_else_is_served(ask, path, status):
    answer = ask(path)
    assert answer.status_code == status
    assert "p2pgan" not in answer.text


def test_the_past_is_played_to_its_end(ask):
    told = events(ask(f"{RUN}/events?from_s=0.5&speed=1000"))
    assert [kind for kind, _, _ in told][-2:] == ["frame", "end"]
    changed = {}
    for _, _, data in told[:-1]:
        changed |= data["nodes"].get("0", {})
    assert changed == {
        "status": "up",
        "ms": 1.0,
        "scored": 1,
        "diverged": True,
        "sampled": True,
        "pictured": 4,
    }
    assert told[-1][1] == 4


def test_a_broken_connection_goes_on_and_a_finished_one_ends(ask):
    told = events(ask(f"{RUN}/events?from_s=0&speed=1000", **{"last-event-id": "2"}))
    assert [news["id"] for _, _, data in told[:-1] for news in data["news"]] == [2]  # a divergence
    assert ask(f"{RUN}/events", **{"last-event-id": "4"}).status_code == 204
    assert ask(f"{RUN}/events", **{"last-event-id": "9" * 99}).status_code == 204


def test_a_log_that_cannot_be_read_is_said(run, ask):
    run.directory.events.write_text("no record\n")
    answer = ask(f"{RUN}/state")
    assert answer.status_code == 500
    assert "line 1" in answer.text


def test_small_answers_are_sent_without_delay():
    with (
        listen("127.0.0.1", 0) as listening,
        socket.create_connection(listening.getsockname()),
        listening.accept()[0] as accepted,
    ):
        assert accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)


@pytest.mark.slow
def test_every_run_has_a_name_of_its_own(run, tmp_path):
    other = tmp_path / "elsewhere" / "demo"
    shutil.copytree(run.directory.path, other)
    paths = [run.directory.path, other, other / "events.jsonl", other / ".." / "demo"]
    assert list(Catalog(paths)) == ["demo", "demo-2", "demo-3", "demo-4"]


@pytest.mark.parametrize(
    ("host", "is_own"),
    [
        *((host, True) for host in ("127.0.0.1", "127.9.9.9", "::1", "localhost")),
        *((host, False) for host in ("0.0.0.0", "10.0.0.1", "::", "box")),
    ],
)
def test_only_this_machine_reaches_its_loopback(host, is_own):
    assert is_loopback(host) == is_own


def test_a_taken_port_is_refused_in_words(run):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        with pytest.raises(TransportError, match="--port") as refused:
            serve([run.directory.path], "127.0.0.1", port, ready=print)
    assert "--port" in refused.value.hint


@pytest.mark.slow
def test_too_many_nodes_get_a_note_for_a_matrix(ask, monkeypatch):
    monkeypatch.setattr("p2pgan.dashboard.cards.nodes.DENSE_NODES_MAX", 1)
    told = ask(f"{RUN}/matrix").json()
    assert (told["values"], told["note"]) == ([], "The matrix is shown for up to 1 nodes.")


def test_the_card_of_a_node_respects_the_playback_time(ask):
    def seen(query):
        node = ask(f"{RUN}/nodes/a{query}").json()
        return len(node["curves"]["scored"])

    assert [seen(query) for query in ("?at_s=1.5", "?at_s=2.5", "")] == [0, 1, 1]
    assert ask(f"{RUN}/nodes/b").json()["id"] == "b"
    assert ask(f"{RUN}/nodes/z").status_code == 404


def test_the_status_strip_respects_the_playback_time(run, ask):
    train(run, "a", 2, 5, 80.0)
    train(run, "a", 3, 9, 30.0)
    queries = "?at_s=6", "?at_s=6&live", ""
    spent_s = [ask(f"{RUN}/glance{query}").json()["spent_s"] for query in queries]
    assert spent_s == pytest.approx([6, 6, 9])


def test_only_a_live_strip_counts_the_time_since_the_last_record(ask, monkeypatch):
    monkeypatch.setattr("p2pgan.dashboard.server.glance", lambda _, at_s: [at_s])
    assert ask(f"{RUN}/glance?at_s=3").json() == [3]
    assert ask(f"{RUN}/glance?at_s=3&live").json() == [None]


def test_the_matrix_counts_arrivals_unless_asked_for_something_else(run, ask):
    for exchange in "xy":
        run.write("a", VectorSent(peer="b", round=1, nets=["G"], exchange=exchange, bytes=70), 4)
    run.write("b", VectorReceived(peer="a", round=1, nets=["G"], exchange="x", bytes=70), 5)
    for query, value in (("", 1), ("?what=sent", 2), ("?what=bytes", 70)):
        assert ask(f"{RUN}/matrix{query}").json()["values"] == [[0, value], [0, 0]]
    assert ask(f"{RUN}/matrix?what=all").status_code == 400


def test_a_film_ends_at_the_asked_record(ask):
    frame = {"iterations": 20, "count": 4, "record": 4}
    for query, frames in (("", [frame]), ("?record=4", [frame]), ("?record=3", [])):
        assert ask(f"{RUN}/nodes/a/film{query}").json()["frames"] == frames
    assert ask(f"{RUN}/nodes/z/film").status_code == 404


def test_a_sheet_has_the_asked_images_and_columns(run, ask):
    (run.directory.path / "a.png").write_bytes(png_sheet(np.zeros((4, 1, 8, 8), np.float32), 2))

    def shape(query):
        picture = Image.open(io.BytesIO(ask(f"{RUN}/nodes/a/sheet.png{query}").content))
        return picture.width / picture.height

    assert shape("") == pytest.approx(4, rel=0.1)
    assert shape("?images=3&columns=1") == pytest.approx(1 / 3, rel=0.1)
    assert ask(f"{RUN}/nodes/a/sheet.png?record=3").status_code == 404
    assert ask(f"{RUN}/nodes/a/sheet.png?columns=0").status_code == 400


def test_the_thumbnail_is_the_latest_picture(run, ask):
    assert ask(f"{RUN}/thumbnail.png").status_code == 404
    for node, iterations in zip("abab", ("20", "100", "120", "1000"), strict=True):
        (folder := run.directory.path / f"nodes/{node}/samples").mkdir(parents=True, exist_ok=True)
        (folder / f"{iterations}.png").write_text(iterations)
        assert ask(f"{RUN}/thumbnail.png").text == iterations, "whichever node has come furthest"


def test_each_card_is_served_at_its_own_address(ask):
    assert ask(f"{RUN}/settings").json()["algorithm"] == "gossip"
    assert ask(f"{RUN}/mix").json().keys() == {"classes", "shards", "is_uneven"}
    assert ask(f"{RUN}/diagnosis").json().keys() >= {"findings", "table", "links", "outages"}
    assert [row["name"] for row in ask("/api/overview").json()["runs"]] == ["demo"]
    assert ask("/api/comparisons/other").status_code == 404


def test_a_stream_begins_at_the_asked_time_and_plays_at_the_asked_speed(ask, monkeypatch):
    playback = Mock(return_value=Mock(frame=lambda _: None, is_over=True, record=4))
    monkeypatch.setattr("p2pgan.dashboard.server.Playback", playback)
    for query, record_and_speed in (("?from_s=1.5&speed=7", (2, 7)), ("", (4, 1))):
        assert events(ask(f"{RUN}/events{query}")) == [("end", 4, {"end_s": 3})]
        assert playback.call_args.args[1:3] == record_and_speed


@pytest.mark.parametrize(("dataset", "status"), [("digits", 200), ("folder:scans", 204)])
def test_only_public_real_images_pass_a_proxy(run, ask, monkeypatch, dataset, status):
    run.directory.events.unlink()
    run.write("", RunStarted(config={"dataset": dataset}, versions={}), 0)
    monkeypatch.setattr("p2pgan.dashboard.server.real_sheet", lambda *_: b"\x89PNG")
    assert ask(f"{RUN}/real.png").status_code == 200
    assert ask(f"{RUN}/real.png", via="1.1 hub").status_code == status


def test_only_finite_numbers_come_and_go():
    request = Request({"type": "http", "query_string": b"a=1.5&b=nan"})
    assert (number(request, "a"), number(request, "c")) == (1.5, None)
    with pytest.raises(HTTPException, match="`b`"):
        number(request, "b")
    assert Json([float("inf")]).body == b"[null]"
