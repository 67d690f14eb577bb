"""`dashboard --member`: real daemons of a group, watched over the network until they finish."""

import json
from contextlib import ExitStack
from pathlib import Path
from urllib.request import HTTPCookieProcessor, ProxyHandler, build_opener

import pytest

from p2pgan.record.rundir import RunDirectory
from p2pgan.views.summary import summarise
from tests.daemon.forked import Forked, node_start
from tests.docs.terminal import done, wait_until
from tests.ports import free_ports

pytestmark = pytest.mark.slow

BRIEF = "--set dataset=digits --set score.samples=20 --set score.final_samples=0 --minutes 0.3"


def test_two_sites_that_are_watched_to_their_end_have_finished(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    *ports, page_port = free_ports(3)
    sites = dict(zip("ab", ports, strict=True))
    lines = [done(f"keys new {n} --host 127.0.0.1:{port} --out {n}") for n, port in sites.items()]
    Path("sites.txt").write_text("".join(lines))
    done(f"overlay new --sites sites.txt --out group.json {BRIEF}")
    group = "--overlay", "group.json", "--keys"
    with ExitStack() as running:
        nodes = [
            running.enter_context(
                node_start(*group, name, "--out", f"run-{name}", "--set", 'daemon.readers=["a"]')
            )
            for name in sites
        ]
        wait_until(lambda: all("joined" in node.output for node in nodes), *nodes)
        member = "--member", f"tcp://127.0.0.1:{sites['b']}", "--port", page_port
        server = running.enter_context(Forked("-m", "p2pgan", "dashboard", *member, *group, "a"))
        wait_until(lambda: "?token=" in server.output, server)
        assert [node.wait() for node in nodes] == [0, 0]

        browser = build_opener(ProxyHandler({}), HTTPCookieProcessor())
        browser.open(next(word for word in server.output.split() if "?token=" in word)).close()
        (copy,) = Path("runs").iterdir()
        with browser.open(f"http://127.0.0.1:{page_port}/api/runs/{copy.name}/glance") as answer:
            seen = json.load(answer)
    assert (seen["title"], seen["troubles"], seen["unlogged"]) == ("Finished", {}, [])
    outcomes = [summarise(RunDirectory(Path(f"run-{name}"))).outcome for name in sites]
    assert {one.iterations for one in outcomes} == {seen["iterations"]}
