"""What a released version offered works in this one, and what it stored opens, whole.

`tools/make_released.py` records the first; the archive holds runs that the version wrote.
"""

import importlib
import json
import re
import tarfile
from pathlib import Path
from typing import Any

import pytest
import typer
from typer.testing import CliRunner

from p2pgan.cli.app import app
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import config_from, flat, read_settings, tables_of, told_settings
from p2pgan.daemon.directory import run_name
from p2pgan.daemon.up.supervisor import reserve_ports
from p2pgan.gan.models import model
from p2pgan.record.reader import merged
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import KINDS, NodeStopped
from p2pgan.run.prepare import prepare
from p2pgan.run.results.saved import Run
from tools import make_released

HERE = Path(__file__).parent
VERSIONS = sorted(path.stem for path in HERE.glob("*.json"))
RELEASED: dict[str, Any] = {
    version: json.loads((HERE / f"{version}.json").read_text("utf-8")) for version in VERSIONS
}


@pytest.fixture(scope="module", params=VERSIONS)
def stored(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with runs of a released version."""
    folder = tmp_path_factory.mktemp("released")
    with tarfile.open(HERE / f"{request.param}.tar.xz") as archive:
        archive.extractall(folder, filter="data")
    return folder


@pytest.mark.filterwarnings("ignore:.* is in .* now:DeprecationWarning")
@pytest.mark.parametrize("version", VERSIONS)
def test_modules_are_found_with_all_their_names(version: str) -> None:
    missing = []
    for name, public in RELEASED[version]["modules"].items():
        module = importlib.import_module(name)
        missing += [f"{name}.{each}" for each in public if not hasattr(module, each)]
    assert missing == []


@pytest.mark.parametrize("version", VERSIONS)
def test_commands_keys_and_records_are_all_there(version: str) -> None:
    released = RELEASED[version]
    options = set(make_released.options(typer.main.get_command(app)))
    assert set(released["options"]) <= options
    keys = set(make_released.keys(RunConfig))
    assert set(released["keys"]) <= keys
    fields = {tag: set(kind.__struct_fields__) for tag, kind in KINDS.items()}
    assert {tag for tag, old in released["records"].items() if set(old) - fields[tag]} == set()


@pytest.mark.parametrize("version", VERSIONS)
def test_networks_and_handshakes_are_the_same(version: str) -> None:
    released = RELEASED[version]
    digests = {name: model(name).digest() for name in released["models"]}
    assert digests == released["models"]
    for name, tables in released["settings"].items():
        experiment = prepare(config_from({"device": "cpu", **tables}, at=name), Path("nowhere"))
        found = {"architecture": experiment.architecture, "run_name": run_name(experiment)}
        assert found == released["experiments"][name], name


def test_settings_and_networks_of_stored_runs_open(stored: Path) -> None:
    assert read_settings(stored / "mine.toml")["train"] == {"loss": "hinge"}
    for name in ("lockstep", "daemons"):
        run = Run.open(stored / name)
        assert run.saved_nodes == ["0", "1"]
        assert run.images("1", 3, 0).shape == (3, 1, 8, 8)


def test_a_stored_virtual_run_plays_again(stored: Path, tmp_path: Path) -> None:
    asked = ["simulate", "--replay", str(stored / "virtual"), "--out", str(tmp_path / "again")]
    result = CliRunner().invoke(app, [*asked, "--no-pictures"])
    assert result.exit_code == 0, result.output
    assert "the same as" in result.output


def test_a_stored_daemon_goes_on(stored: Path) -> None:
    """Its settings, log, keys and checkpoint are those of the old version."""
    run = stored / "daemons"
    overlay = run / "overlay.json"  # somebody else may have the ports of that day
    held, ports = reserve_ports(2)
    fresh = iter(ports)
    overlay.write_text(
        re.sub(r"(?<=127\.0\.0\.1:)\d+", lambda _: str(next(fresh)), overlay.read_text())
    )
    for reserved in held:
        reserved.close()
    result = CliRunner().invoke(app, ["up", "--resume", str(run), "--no-pictures"])
    assert result.exit_code == 0, result.output
    log = merged(RunDirectory(run).event_files())
    stops = [record.body for record in log if isinstance(record.body, NodeStopped)]
    assert len(stops) == 4  # of both starts
    assert max(stop.iterations for stop in stops) == Run.open(run).config.iterations


def test_a_released_newcomer_knows_every_key_that_it_takes_over():
    told = flat(tables_of(told_settings(RunConfig()), "charter"))
    passed_over = ("daemon.", "engine.", "samples.", "score.")
    assert {key for key in told if not key.startswith(passed_over)} <= {*RELEASED["0.1.0"]["keys"]}
