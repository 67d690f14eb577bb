"""`p2pgan doctor` as a user runs it."""

import json
import os
import shutil
import socket
from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from p2pgan.cli.app import app
from p2pgan.daemon.network.keys import create
from p2pgan.daemon.network.transport import Transport
from p2pgan.errors import ConfigError, P2PGanError
from p2pgan.overlay import files
from tests.cli.overlays import overlay_file


@pytest.fixture(autouse=True)
def no_data_to_verify(tmp_path, monkeypatch):
    monkeypatch.setenv("P2PGAN_DATA_DIR", str(tmp_path / "data"))


def run_doctor(tmp_path, *words):
    return CliRunner().invoke(app, ["doctor", "--out", str(tmp_path), *words])


def test_a_machine_that_is_fit(tmp_path):
    result = run_doctor(tmp_path)
    assert result.exit_code == 0, result.output
    assert "libzmq" in result.stdout
    assert "failed" not in result.stdout


def test_ports_of_a_node_and_its_neighbor(tmp_path):
    """A neighbor that is not there may not have started yet; a port that is taken is a failure."""
    there, own = (Transport("tcp://127.0.0.1:*", {}) for _ in range(2))
    address = own.address
    own.close(0)
    path = overlay_file(tmp_path, {"A": address, "B": there.address})
    words = ("--overlay", str(path), "--id", "A", "--json")
    good = run_doctor(tmp_path, *words)
    there.close(0)
    alone = run_doctor(tmp_path, *words, "--listen", "0.01")
    assert (good.exit_code, alone.exit_code) == (0, 0), good.output
    assert findings(good)["neighbor B"]["verdict"] == "ok"
    found = findings(alone)
    assert found["address of A"]["verdict"] == "ok"
    assert found["neighbor B"]["verdict"] == "warning"
    assert "refused" in found["neighbor B"]["found"]
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", int(address.rpartition(":")[2])))
        bad = run_doctor(tmp_path, *words)
    assert bad.exit_code == 1
    assert findings(bad)["address of A"]["verdict"] == "failed"


def findings(result):
    return {one["check"]: one for one in json.loads(result.stdout)["findings"]}


def test_who_listens_needs_a_place(tmp_path):
    result = run_doctor(tmp_path, "--listen", "3")
    assert isinstance(result.exception, P2PGanError)
    assert "`--overlay FILE` and `--id NODE`" in str(result.exception)


@pytest.mark.parametrize("words", [("--id", "A"), ("--overlay", str(files.ready()["torus-36"]))])
def test_a_place_is_an_overlay_and_an_id(tmp_path, words):
    result = run_doctor(tmp_path, *words)
    assert isinstance(result.exception, P2PGanError)
    assert "together" in str(result.exception)


def test_a_key_that_was_copied_under_a_second_name(tmp_path):
    """It is there, and yet lets nobody in: without the reason one would look for a missing file."""
    keys = tmp_path / "keys"
    for node in ("A", "B"):
        create(keys, node)
    shutil.copy(keys / "authorized_keys" / "B.key", keys / "authorized_keys" / "C.key")
    path = overlay_file(tmp_path, {node: f"ipc://@absent-{os.getpid()}-{node}" for node in "AB"})
    result = run_doctor(
        tmp_path, "--overlay", str(path), "--id", "A", "--keys", str(keys), "--json"
    )
    assert findings(result)["keys"]["verdict"] == "warning"
    assert "warning: `B` and `C`" in result.stderr


@pytest.mark.parametrize(("agreement", "status"), [(0.95, 0), (0.94, 1), (float("nan"), 1)])
def test_a_device_that_disagrees_with_the_cpu_fails(tmp_path, monkeypatch, agreement, status):
    trial = SimpleNamespace(name="steps", agreement=agreement, per_s=2.0, cpu_per_s=1.0, fault="")
    monkeypatch.setattr("p2pgan.daemon.doctor.machine", lambda *_: [])
    monkeypatch.setattr("p2pgan.gan.scoring.hub.fetched", lambda *_: None)
    monkeypatch.setattr("p2pgan.plan.device_check.trials", lambda *_, **__: [trial])
    result = run_doctor(tmp_path, "--device", "cuda", "--json")
    assert result.exit_code == status
    assert findings(result)["steps"]["verdict"] == ("failed" if status else "ok")


@pytest.mark.parametrize(
    ("lacking", "needed_by"), [("resnet", "model"), ("dino", "model"), ("efficientnet", "scorer")]
)
def test_weights_that_cannot_be_had_are_a_warning(tmp_path, monkeypatch, lacking, needed_by):
    def fetched(file, name):
        if lacking in file.repository:
            raise ConfigError(message=f"no {lacking}", at=name)

    monkeypatch.setattr("p2pgan.daemon.doctor.machine", lambda *_: [])
    monkeypatch.setattr("p2pgan.gan.scoring.hub.fetched", fetched)
    monkeypatch.setattr("p2pgan.plan.device_check.trials", lambda *_, **__: [])
    found = findings(run_doctor(tmp_path, "--device", "cpu", "--json"))
    assert found.keys() == {"keys", f"the {needed_by} for own images"}
