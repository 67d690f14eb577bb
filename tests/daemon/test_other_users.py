"""Other users of the machine can neither read nor join a run on a user's own images."""

import os
import random

import pytest
from typer.testing import CliRunner

from p2pgan.cli.app import app
from p2pgan.config.run import RunConfig
from p2pgan.daemon import doctor, joining
from p2pgan.daemon.startup import key_folder
from p2pgan.errors import RecordError, TransportError
from p2pgan.files import made_whole, write_atomic
from p2pgan.plan.start import keep_private
from p2pgan.record.rundir import RunDirectory
from tests.daemon.forked import node_start
from tests.daemon.plans import pair
from tests.ports import free_ports
from tests.sites import write_sites

QUICK = "--model mlp-digits --set score.scorer=random --set score.samples=16 --set score.times=1"


@pytest.fixture(autouse=True)
def usual_user(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    before = os.umask(0o022)
    yield
    os.umask(before)


def open_to_others(folder):
    return [path for path in (folder, *folder.rglob("*")) if path.stat().st_mode & 0o077]


@pytest.mark.parametrize("seed", range(20))
def test_whatever_is_written_into_a_private_run_is_private(tmp_path, seed):
    rng, run, outside = random.Random(seed), tmp_path / "run", tmp_path / "export.json"
    config = rng.choice([RunConfig(), RunConfig(data="scans"), RunConfig(dataset="sites:scans")])
    write_atomic(run / "run.toml", b"", RecordError)
    outside.touch()
    closing = rng.randrange(6)
    for step in range(6):
        if step == closing:
            (run / "link").symlink_to(outside)
            keep_private(config, RunDirectory(run))
            (run / "link").unlink()
        path = run.joinpath(*rng.choices("abc", k=rng.randrange(3)), str(step))
        if rng.random() < 0.5:
            write_atomic(path, b"", RecordError)
        else:
            with made_whole(path, RecordError) as folder:
                (folder / "inner").mkdir(parents=True)
                (folder / "inner" / "image.png").touch()
    assert len(open_to_others(run)) == (1 + len([*run.rglob("*")])) * (config == RunConfig())
    assert open_to_others(outside)


@pytest.mark.parametrize(
    ("settings", "address", "is_insecure", "has_keys"),
    [
        ({"data": "scans"}, None, False, True),
        ({"dataset": "own"}, None, False, True),
        ({"dataset": "folder:scans"}, "tcp://localhost:1", False, True),
        ({}, None, False, False),
        ({"data": "scans", "keys": "none"}, None, False, False),
        ({"data": "scans"}, None, True, False),
        ({"data": "scans"}, "tcp://0.0.0.0:1", False, False),  # it must be given keys
    ],
)
def test_who_makes_keys_unasked(tmp_path, settings, address, is_insecure, has_keys):
    overlay, config = pair(tmp_path / "two.json", [1, 2]), RunConfig(**settings)
    folder = key_folder(config, None, overlay, "a", address=address, is_insecure=is_insecure)
    assert (folder is not None) == has_keys
    assert folder is None or folder.stat().st_mode & 0o777 == 0o700


@pytest.mark.slow
def test_only_their_own_user_can_join_daemons_on_own_images(tmp_path, monkeypatch, until):
    write_sites(tmp_path, {"a": (0, 1), "b": (0, 1), "late": (0, 1)})
    ports = free_ports(2)
    pair(tmp_path / "two.json", ports)
    address = f"tcp://127.0.0.1:{ports[0]}"
    words = f"--id {{0}} --data {{0}} --out run-{{0}} --overlay two.json -i 100000000 {QUICK}"
    a, b = (node_start(*words.format(node).split(), cwd=tmp_path) for node in "ab")
    with a, b:
        until(lambda: "joined" in a.output)
        words = f"--join {address} --data late --out run-late"
        with node_start(*words.split(), cwd=tmp_path) as late:
            until(lambda: "node a joined" in late.output or late.poll())
            assert late.poll() is None, late.output
        place = doctor.CheckedNode(node="b", address=None, neighbors={"a": address})
        assert doctor.neighbor(place, "a", 30.0).verdict == "ok"
        monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "another user"))
        with pytest.raises(TransportError, match="requires keys"):
            joining.ask(address)
        a.terminate()
        a.wait()
    assert "public key" not in a.output
    assert open_to_others(tmp_path / "run-a") == []


@pytest.mark.slow
@pytest.mark.parametrize("command", ["train", "simulate --data", "up --data"])
def test_every_way_to_train_leaves_a_private_folder(tmp_path, monkeypatch, command):
    monkeypatch.chdir(tmp_path)
    write_sites(tmp_path / "sites", {"a": (0, 1), "b": (0, 1)})
    first, *option = command.split()
    sites = [word for site in "ab" for word in (*option, f"sites/{site}")]
    words = [first, *sites, "-i", "2", "--out", "run", *QUICK.split()]
    done = CliRunner().invoke(app, words)
    assert done.exit_code == 0, done.output
    assert [*tmp_path.glob("run/**/*.png")]
    assert open_to_others(tmp_path / "run") == []
