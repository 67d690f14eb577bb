"""The page on the real server: a record in a log is on the screen soon after."""

import subprocess
import sys
from contextlib import contextmanager
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import expect

from p2pgan.record.schema import NodeStarted, PeerLost, RoundFinished, RunStarted
from tools.page_server import dashboard

pytestmark = pytest.mark.slow


def test_the_diagnosis_follows_a_live_log(show, run):
    run.write("", RunStarted(config={}, versions={}, time="virtual"), 0.0)
    for node in ("a", "b"):
        run.write(node, NodeStarted(), 0.0)
    with dashboard(run.directory.path) as url:
        page = show(url)
        expect(page.get_by_test_id("legend")).to_contain_text("2 up")
        expect(page.get_by_test_id("diagnosis")).to_be_hidden()
        for number in range(1, 5):
            for node, train_s in (("a", 1.0), ("b", 5.0)):
                body = RoundFinished(round=number, iterations=number, train_s=train_s)
                run.write(node, body, 5.0 * number)
        expect(page.get_by_test_id("diagnosis")).to_contain_text("Node b is 5.0 times slower")
        expect(page.get_by_test_id("sites")).to_contain_text("20.0 s")


def test_the_legend_explains_marked_links(show, run):
    for node in ("a", "b"):
        run.write(node, NodeStarted(), 0.0)
    with dashboard(run.directory.path) as url:
        page = show(url)
        expect(page.get_by_test_id("legend")).not_to_contain_text("link")
        answer = {"links": [["a", "b", "poor"]]}
        page.route(
            lambda asked: urlsplit(asked).path.endswith("/diagnosis"),
            lambda route: route.fulfill(json=answer),
        )
        page.reload()
        expect(page.get_by_test_id("legend")).to_contain_text("dashes: poor link")


BELOW_A_PATH = """
import sys
from pathlib import Path
from p2pgan.dashboard import server
listening = server.listen("127.0.0.1", 0)
server.listen_as_usual = lambda host: listening
url = f"http://hub.localhost:{listening.getsockname()[1]}/user/ada/proxy/"
server.serve([Path(sys.argv[1])], "127.0.0.1", 0, lambda url: print(url, flush=True), url)
"""


def test_below_a_path_neither_requests_nor_the_token_leave_it(show, run):
    """As behind a proxy that passes on its name and its path; the last slash is left out."""
    for node in ("a", "b"):
        run.write(node, NodeStarted(), 0.0)
    command = [sys.executable, "-c", BELOW_A_PATH, str(run.directory.path)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            page = show(process.stdout.readline().strip().replace("/?", "?"))
            run.write("a", PeerLost(peer="b", reason="silent"), 5.0)
            expect(page.get_by_test_id("legend")).to_contain_text("1 suspect")
            asked = page.evaluate("performance.getEntriesByType('resource').map((r) => r.name)")
            below = {urlsplit(url).path.removeprefix("/user/ada/proxy/") for url in asked}
            assert {path.partition("/")[0] for path in below} == {"static", "api"}
            assert [cookie["path"] for cookie in page.context.cookies()] == ["/user/ada/proxy"]
        finally:
            process.terminate()


@contextmanager
def started(*options):
    command = [sys.executable, "-m", "p2pgan", "dashboard", *options]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process.stdout.readline().strip()
        finally:
            process.terminate()


def test_a_lost_server_is_said_and_only_a_new_link_opens_the_next(show, folder):
    run = folder.add("demo")
    with started(str(run.directory.path), "--prefix", "/node/1") as url:
        assert urlsplit(url).path == "/node/1/"
        page = show(f"{url}#demo/b?at=10")
    expect(page.get_by_test_id("trouble")).to_contain_text("does not answer")
    with started(str(folder.path), "--prefix", "/node/1") as again:
        assert again != url
        expect(page.get_by_test_id("trouble")).to_contain_text("token")
        fresh = show(f"{again}#demo/b?at=10")
        expect(fresh.get_by_test_id("node")).to_contain_text("Node b")
        expect(fresh.get_by_test_id("clock")).to_contain_text("10.0 s of 20.0 s")
