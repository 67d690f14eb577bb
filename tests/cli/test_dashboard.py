"""`p2pgan dashboard` as a user runs it."""

import signal
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest

from p2pgan.cli.dashboard import dashboard, mirror_of
from p2pgan.daemon.network.keys import create
from p2pgan.errors import ConfigError


def make_run(path):
    path.mkdir()
    (path / "run.toml").write_text("nodes = 1\n")
    (path / "events.jsonl").write_bytes(b"")
    return path


@pytest.mark.slow
def test_it_prints_where_it_is_answers_and_ends_with_ctrl_c(tmp_path):
    run = make_run(tmp_path / "demo")
    command = [sys.executable, "-m", "p2pgan", "dashboard", str(run)]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        try:
            assert process.stdout is not None
            url = process.stdout.readline().split()[-1]
            assert url.startswith("http://127.0.0.1:")
            with urllib.request.urlopen(url, timeout=60) as answer:
                page, cookie = answer.read(), answer.headers["set-cookie"]
            assert b"<html" in page
            place = url.partition("?")[0]
            asked = urllib.request.Request(
                f"{place}api/runs/demo/events", headers={"cookie": cookie}
            )
            with urllib.request.urlopen(asked, timeout=60) as stream:
                assert stream.readline() == b"retry: 1000\n"
                # An open page does not hold it up.
                process.send_signal(signal.SIGINT)
                stream.read()
            assert process.wait(60) == 130
            assert process.stderr is not None
            assert "Traceback" not in process.stderr.read()
        finally:
            process.kill()


def test_a_missing_package_is_named(tmp_path, monkeypatch):
    monkeypatch.setattr("p2pgan.cli.dashboard.find_spec", lambda name: None)
    with pytest.raises(ConfigError, match="starlette") as refused:
        dashboard([make_run(tmp_path / "demo")])
    assert "p2pgan[ui]" in refused.value.hint


def test_without_anything_it_shows_the_folder_of_runs(tmp_path, monkeypatch):
    served = []
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("p2pgan.dashboard.server.serve", lambda *given: served.append(given))
    dashboard()
    dashboard()
    assert served[0][0] == served[1][0] == [Path("runs")]
    assert served[0][-1].token != served[1][-1].token, "the folder may hold other runs by now"


def test_a_path_is_given_once():
    with pytest.raises(ConfigError, match="`--url` and `--prefix`"):
        dashboard(url="http://localhost/a", prefix="/b")


@pytest.mark.parametrize("owners", [(), ("watcher", "other")])
def test_a_reader_has_one_key_pair(tmp_path, owners):
    for owner in owners:
        create(tmp_path, owner)
    with pytest.raises(ConfigError, match="one key pair") as refused:
        mirror_of(["tcp://127.0.0.1:1"], tmp_path)
    assert "p2pgan keys new watcher" in refused.value.hint


def test_members_without_keys_are_asked_without(tmp_path):
    assert mirror_of(["tcp://127.0.0.1:1"], None) is not None
    create(tmp_path, "watcher")
    assert mirror_of(["tcp://127.0.0.1:1"], tmp_path) is not None
