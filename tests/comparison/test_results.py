"""What a comparison leaves, from run directories alone, and the same each time."""

import re
import shutil
from pathlib import Path

import pytest

from p2pgan.comparison.directory import ComparisonDirectory
from p2pgan.comparison.grid import Grid
from p2pgan.comparison.play import compare
from p2pgan.comparison.results import write_results
from p2pgan.config.run import RunConfig
from p2pgan.config.training import ScoreConfig
from p2pgan.images.release.gate import sampler_for_figure
from p2pgan.record.rundir import skimmed_gulps
from p2pgan.views import summary as reading_of_logs
from tests.comparison.summaries import summary

pytestmark = pytest.mark.slow

BASE = RunConfig(
    iterations=4, exchange_every=2, device="cpu", score=ScoreConfig(samples=20, every=0)
)
GRID = Grid(algorithms=("gossip", "centralised"), nodes=(2,), seeds=(0, 1))
TABLES = ("md", "csv", "json")


class Silent:
    """Is told everything, and says nothing."""

    def __getattr__(self, name):
        return lambda *told: None


def made(path):
    directory = ComparisonDirectory(path)
    compare(BASE, GRID, directory, Path("no-data-needed"), Silent())  # type: ignore[arg-type]
    return directory


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    return made(tmp_path_factory.mktemp("comparison"))


@pytest.fixture(scope="module")
def results(directory):
    return write_results(directory, sampler_for_figure)


def test_tables_and_figures_are_written_and_named(directory, results):
    names = {str(path.relative_to(directory.path)) for path in results.paths}
    figures = {f"figures/{name}.png" for name in ("scores", "nodes", "traffic", "consensus")}
    assert names == {*(f"table.{suffix}" for suffix in TABLES), *figures, "figures/samples-n2.png"}
    assert all(path.is_file() for path in results.paths)
    assert results.json == directory.table("json").read_text()
    written = directory.table("md").read_text()
    assert results.overview.partition("|\n\n")[2] in written
    assert "sent per node | processor seconds" in results.overview
    assert "processor seconds" not in written  # equal runs give equal files


@pytest.mark.usefixtures("unrendered")
def test_each_log_is_read_once(directory, monkeypatch):
    """Of a long run, that takes longer than the drawing."""
    was_read = []

    def reading(log):
        was_read.append(str(log))
        return skimmed_gulps(log)

    monkeypatch.setattr(reading_of_logs, "skimmed_gulps", reading)
    write_results(directory, sampler_for_figure)
    assert sorted(was_read) == sorted(str(directory.run(c)) for c in directory.read().cells)


def test_the_same_grid_twice_gives_the_same_tables_byte_for_byte(directory, tmp_path, results):
    again = made(tmp_path / "again")
    write_results(again, sampler_for_figure)
    for suffix in TABLES:
        assert directory.table(suffix).read_bytes() == again.table(suffix).read_bytes()
    figures = sorted(path.name for path in again.figures.iterdir())
    for name in figures:
        assert (directory.figures / name).read_bytes() == (again.figures / name).read_bytes()


@pytest.fixture
def damaged(directory, tmp_path, monkeypatch):
    """A copy, whose samples alone are drawn, and not rendered."""
    monkeypatch.setattr("p2pgan.comparison.pictures.draw", lambda *drawn: [])
    monkeypatch.setattr("p2pgan.comparison.results.publish", lambda figure, path: None)
    there = ComparisonDirectory(tmp_path / "damaged")
    shutil.copytree(directory.path, there.path)
    shutil.rmtree(there.figures, ignore_errors=True)
    return there


def test_a_generator_that_is_not_released_has_a_blank_row(damaged, monkeypatch):
    def released(run, nodes, seed):
        return sampler_for_figure(run, nodes, seed) if run.config.nodes == 1 else None

    rows = {}
    monkeypatch.setattr("p2pgan.views.pictures.samples_figure", lambda one, _: rows.update(one))
    write_results(damaged, released)
    assert (rows.pop("gossip, not shown: it copies training images") == 1).all()
    assert [len(images) for images in rows.values()] == [12]


@pytest.mark.parametrize(
    ("name", "is_gone"),
    [
        *[("events.jsonl", True), ("events.jsonl", False)],
        *[("run.toml", True), ("run.toml", False), ("overlay.json", False)],
        *[("nodes/?/checkpoint.safetensors", True), ("nodes/?/checkpoint.safetensors", False)],
    ],
)
def test_a_damaged_run_is_in_the_tables_and_in_no_figure_that_needs_it(damaged, name, is_gone):
    for broken in list((damaged.path / "runs/gossip-n2-s0").glob(name)):
        broken.unlink()
        if not is_gone:
            broken.write_bytes(b"\xff garbage\n\n")
    assert not compare(BASE, GRID, damaged, Path("no-data-needed"), Silent())  # type: ignore[arg-type]
    results = write_results(damaged, sampler_for_figure)
    [told] = results.damaged
    assert told.startswith("gossip-n2-s0 is left out of figures: ")
    assert f"remove {damaged.path}/runs/gossip-n2-s0 and run the same command" in told
    assert "\n" not in told
    assert "4 runs: 4 finished" in damaged.table("md").read_text()
    assert damaged.figures / "samples-n2.png" in results.paths


def test_a_damaged_run_is_trained_again_once_it_is_removed(damaged):
    whole = write_results(damaged, sampler_for_figure).json
    there = damaged.path / "runs/gossip-n2-s0"
    (there / "run.toml").unlink()
    assert write_results(damaged, sampler_for_figure).damaged
    shutil.rmtree(there)
    assert not compare(BASE, GRID, damaged, Path("no-data-needed"), Silent())  # type: ignore[arg-type]
    results = write_results(damaged, sampler_for_figure)
    assert (results.damaged, results.json) == ([], whole)


@pytest.mark.parametrize("kept", [0, 0.5])
def test_a_log_that_was_cut_is_a_damaged_one(damaged, kept):
    for cell in damaged.read().cells:
        events = damaged.run(cell).events
        lines = events.read_bytes().splitlines(keepends=True)
        events.write_bytes(b"".join(lines[: int(kept * len(lines))]))
    results = write_results(damaged, sampler_for_figure)
    assert len(results.damaged) == 4
    assert all(" of 4 iterations" in told for told in results.damaged)
    assert {path.parent.name for path in results.paths} == {"damaged"}


def test_single_networks_are_compared_by_loss_and_accuracy(tmp_path):
    directory = ComparisonDirectory(tmp_path / "c")
    base = RunConfig(model="classifier-digits", iterations=4, exchange_every=2, device="cpu")
    grid = Grid(algorithms=("asgd", "centralised"), nodes=(2,))
    compare(base, grid, directory, Path("no-data-needed"), Silent())
    results = write_results(directory, sampler_for_figure)
    assert not results.damaged
    assert not list(directory.figures.glob("samples*"))
    assert results.overview.startswith("## Loss at the end")
    for path in [*map(directory.table, TABLES), directory.figures / "scores.txt"]:
        assert "accuracy" in path.read_text().lower()
        assert not re.search(r"(?i)(\b|_)(fid|ms|gan|real)\b", path.read_text()), path


@pytest.mark.always
def test_a_log_that_ends_before_its_summary_is_named_but_stays_in_the_table(
    comparison, add, monkeypatch
):
    monkeypatch.setattr("p2pgan.comparison.pictures.draw", lambda *drawn: [])
    add("gossip", 2, summary=summary(7.0) | {"iterations": 41})
    results = write_results(comparison, sampler_for_figure)
    [told] = results.damaged
    assert "the log ends after 40 of 41 iterations" in told
    assert "| gossip | 7   |" in results.overview
    assert results.paths == [*map(comparison.table, TABLES)]
