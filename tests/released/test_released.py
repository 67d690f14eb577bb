"""What a released version stored opens whole, and trains further.

`tools/make_released.py` writes the archives. `readings.json` holds what version 0.7.0, or a later
one that wrote the archive, read from each run in them. The simulations of 0.1.0 cannot resume.
"""

import json
import math
import re
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from safetensors.numpy import load_file
from typer.testing import CliRunner

import p2pgan
from p2pgan.cli.app import app
from p2pgan.config.toml import read_settings, read_tables
from p2pgan.record.reader import merged
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import NodeStopped
from p2pgan.results.saved import Run
from p2pgan.stored.settings import revision_of
from tests.ports import free_ports
from tests.released.archives import unpack
from tools import make_released

HERE = Path(__file__).parent
READINGS = json.loads((HERE / "readings.json").read_text("utf-8"))
VERSIONS = ["8c608cf2", *sorted(name for name in READINGS if re.fullmatch(r"[\d.]+", name))]
LATER = [version for version in VERSIONS if version != "0.1.0"]


def unpacked(version: str, folder: Path) -> Path:
    unpack(version, folder)
    return folder


@pytest.fixture(scope="module", params=VERSIONS)
def stored(request, tmp_path_factory):
    """A folder with runs of a released version."""
    return unpacked(request.param, tmp_path_factory.mktemp("released"))


@pytest.fixture(scope="module", params=LATER)
def later(request, tmp_path_factory):
    """The same for a version after 0.1.0. Tests change only copies of these runs."""
    return unpacked(request.param, tmp_path_factory.mktemp("released"))


def expected(folder: Path) -> dict[str, Any]:
    return json.loads((folder / "expected.json").read_text("utf-8"))


def changes(old: Any, new: Any, at: str, tolerance: float = 1e-6) -> Iterator[str]:
    """Yields the old values that are gone or different. Tables may have new fields."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key, value in old.items():
            if key in new:
                yield from changes(value, new[key], f"{at}/{key}", tolerance)
            else:
                yield f"{at}/{key} is missing"
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for index, (before, after) in enumerate(zip(old, new, strict=True)):
            yield from changes(before, after, f"{at}/{index}", tolerance)
    elif isinstance(old, float) and isinstance(new, float):
        is_close = math.isclose(old, new, rel_tol=tolerance, abs_tol=tolerance)
        if not is_close and not (math.isnan(old) and math.isnan(new)):
            yield f"{at} was {old} and is {new}"
    elif old != new:
        yield f"{at} was {old!r} and is {new!r}"


def without_fid(figures: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in figures.items() if name != "fid"}


def contents(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def test_every_archive_with_a_run_has_its_readings():
    archives = {path.name.removesuffix(".tar.xz") for path in HERE.glob("*.tar.xz")}
    assert archives >= READINGS.keys() >= {f"0.{minor}.0" for minor in range(1, 9)}


@pytest.mark.sampled
@pytest.mark.full_size
@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("archive", READINGS)
def test_stored_runs_give_the_same_figures_images_and_guarantees(archive, tmp_path):
    before = contents(unpacked(archive, tmp_path))
    read = make_released.readings(tmp_path)
    assert list(changes(READINGS[archive], read, archive, tolerance=2e-3)) == []
    assert contents(tmp_path) == before


@pytest.mark.slow
@pytest.mark.full_size
@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("archive", READINGS)
def test_stored_generators_export(archive, tmp_path):
    unpack(archive, tmp_path / "stored")
    for number, (name, read) in enumerate(READINGS[archive].items()):
        if "samples" in read:
            run, out = p2pgan.open(tmp_path / "stored" / name), tmp_path / f"{number}.safetensors"
            run.export(out, node=run.nodes[-1])
            assert load_file(out)


@pytest.mark.always
def test_settings_and_networks_of_stored_runs_open(stored):
    assert read_settings(stored / "mine.toml")["train"] == {"loss": "hinge"}
    for name in ("lockstep", "daemons"):
        run = Run.open(stored / name)
        assert run.saved_nodes == ["0", "1"]
        assert run.images("1", 3, 0).shape == (3, 1, 8, 8)


@pytest.mark.slow
def test_the_best_checkpoints_of_a_stored_run_open(later):
    best = p2pgan.open(later / "lockstep").at_checkpoint("best")
    assert best.nodes == ["0", "1"]
    assert best.sample(3, node="1").shape == (3, 1, 8, 8)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["lockstep", "virtual"])
def test_a_stored_simulation_resumes_with_its_own_settings(later, tmp_path, name):
    run = shutil.copytree(later / name, tmp_path / name)
    settings = read_settings(run / "run.toml") | {"iterations": make_released.RESUMED_ITERATIONS}
    last = make_released.resumed(run)
    assert list(changes(settings, read_settings(run / "run.toml"), "run.toml")) == []
    assert {node["iterations"] for node in last.values()} == {make_released.RESUMED_ITERATIONS}
    if name == "lockstep":  # virtual time trains from the start, which amplifies rounding
        recorded = expected(later)["resumed"]
        if revision_of(read_tables(run / "run.toml")) < 8:  # it scored on other latents
            recorded = {node: without_fid(one) for node, one in recorded.items()}
        assert list(changes(recorded, last, "nodes", tolerance=1e-3)) == []


@pytest.mark.slow
def test_a_stored_daemon_goes_on(stored):
    """Its settings, log, keys and checkpoint are those of the old version."""
    run = stored / "daemons"
    overlay = run / "overlay.json"  # somebody else may have the ports of that day
    ports = free_ports(2)
    fresh = iter(ports)
    overlay.write_text(
        re.sub(r"(?<=127\.0\.0\.1:)\d+", lambda _: str(next(fresh)), overlay.read_text())
    )
    result = CliRunner().invoke(app, ["up", "--resume", str(run), "--no-pictures"])
    assert result.exit_code == 0, result.output
    log = merged(RunDirectory(run).event_files())
    stops = [record.body for record in log if isinstance(record.body, NodeStopped)]
    assert len(stops) == 4  # of both starts
    assert max(stop.iterations for stop in stops) == Run.open(run).config.iterations
