"""Comparisons with known answers, made without training."""

from collections.abc import Callable, Iterable
from pathlib import Path

import pytest

from p2pgan.comparison.directory import Cell, ComparisonDirectory, Manifest
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import Body, Consensus, RunStarted, Scores, VectorSent
from tests.views.conftest import lines as lines
from tests.views.conftest import run as run

Line = tuple[str, Body]
Write = Callable[[Path, Iterable[Line]], None]
Add = Callable[..., Cell]
GD = ["G", "D"]


@pytest.fixture
def comparison(tmp_path):
    """A place for a comparison."""
    return ComparisonDirectory(tmp_path / "comparison")


@pytest.fixture
def unrendered(monkeypatch):
    """Figures are laid out and named, but no file is made of them."""
    for module in ("panels", "results"):
        monkeypatch.setattr(f"p2pgan.comparison.{module}.publish", lambda figure, path: None)


@pytest.fixture
def add(comparison, write):
    """Adds a cell to the comparison: its run's summary, if it has one, and a log of two rounds."""

    def to(algorithm, nodes, seed=0, *, summary=None, **vary):
        run = "-".join(
            [algorithm, f"n{nodes}", *(str(value) for value in vary.values()), f"s{seed}"]
        )
        cell = Cell(run=run, algorithm=algorithm, nodes=nodes, seed=seed, vary=vary)
        before = comparison.read() if comparison.compare_toml.exists() else Manifest()
        cells, keys = (*before.cells, cell), tuple(dict.fromkeys([*before.vary, *vary]))
        comparison.write(
            Manifest(vary=keys, cells=cells, base={"overlay": "ring", "iterations": 40})
        )
        if summary is not None:
            directory = RunDirectory.create(comparison.run(cell).path, name=run)
            directory.run_toml.write_text("")
            directory.write_summary(summary)
            write(directory.events, _of_a_cell(nodes))
        return cell

    return to


def _of_a_cell(nodes):
    """Scores after rounds 2 and 4; the first node sends 2 MiB in each round, if there are more."""
    yield "", RunStarted(config={}, versions={})
    for number in (1, 2, 3, 4):
        if nodes > 1:
            sent = VectorSent(peer="1", round=number, nets=GD, bytes=2**21, exchange=f"x{number}")
            yield "0", sent
        if number % 2:
            continue
        for node in range(nodes):
            fid = 100.0 / number + node
            body = Scores(round=number, iterations=10 * number, fid=fid, ms=5.0, samples=50)
            yield str(node), body
        yield "", Consensus(round=number, iterations=10 * number, g=0.1 * number, d=0.0)
