"""What a report gathers beside the summary."""

from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest

from p2pgan.data.sheets import png_sheet
from p2pgan.inspect.report.collected import (
    BYTES_MAX,
    MOMENTS_MAX,
    NODES_MAX,
    NodeSamples,
    ReportData,
    of_the_end,
    over_time,
    picture,
)
from p2pgan.inspect.summary import RunState, summarise
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import Body, Consensus, RunStarted, SamplesSaved


def test_it_reads_along_with_the_summary(run: RunDirectory) -> None:
    collected = ReportData()
    state = RunState.read(run, collected)
    summary, vectors = state.judged(), state.tally
    assert collected.versions == {"p2pgan": "0.1.0"}
    assert sum(edge.sent for edge in vectors.edges()) == summary.sent
    assert collected.staleness == {0: 1, 2: 1}
    assert collected.losses == {
        20: dict.fromkeys("abc", (0.5, 1.0)),
        40: dict.fromkeys("abc", (0.5, 0.5)),
    }
    assert collected.lanes.end_s == summary.wall_s


def test_images_and_distances(
    tmp_path: Path, write: Callable[[Path, list[tuple[str, Body]]], None]
) -> None:
    saved = SamplesSaved(path="a.png", iterations=1, count=1, columns=1)
    lines: list[tuple[str, Body]] = [
        ("", RunStarted(config={}, versions={}, time="virtual")),
        ("a", saved),
        ("", Consensus(round=1, distances={"a": 1.5})),
        ("", Consensus(round=2)),
    ]
    write(tmp_path / "log", lines)
    collected = ReportData()
    summarise(tmp_path / "log", collected)
    assert [(one.node, one.body.path) for one in collected.samples] == [("a", "a.png")]
    assert collected.distances == {"a": 1.5}
    assert collected.clock.is_virtual


PNG = png_sheet(np.zeros((3, 1, 8, 8), dtype=np.float32), 2)


def _saved(folder: Path, node: str, iterations: int, *, columns: int = 2) -> NodeSamples:
    path = folder / f"{node}-{iterations}.png"
    path.write_bytes(PNG)
    body = SamplesSaved(path=path.name, iterations=iterations, count=3, columns=columns)
    return NodeSamples(node=node, body=body)


def test_the_first_and_the_last_are_among_them(tmp_path: Path) -> None:
    saved = [_saved(tmp_path, f"n{n}", 10 * m) for n in range(12) for m in range(1, 31)]
    grid = over_time(tmp_path, saved)
    assert grid is not None
    assert (grid.nodes[0], grid.nodes[-1], len(grid.nodes)) == ("n0", "n11", NODES_MAX)
    assert (grid.rows[0][0], grid.rows[-1][0], len(grid.rows)) == (10, 300, MOMENTS_MAX)
    assert all(image and "data:image/png;base64," in image for _, row in grid.rows for image in row)


def test_a_node_may_lack_a_moment(tmp_path: Path) -> None:
    saved = [_saved(tmp_path, "a", 10), _saved(tmp_path, "a", 20), _saved(tmp_path, "b", 20)]
    grid = over_time(tmp_path, saved)
    assert grid is not None
    assert [[image is not None for image in row] for _, row in grid.rows] == [
        [True, False],
        [True, True],
    ]


def test_there_may_be_none(tmp_path: Path) -> None:
    assert over_time(tmp_path, []) is None
    assert over_time(tmp_path, [_saved(tmp_path, "a", 10, columns=0)]) is None
    assert of_the_end(tmp_path) == []


def test_pictures_of_the_end_are_found(tmp_path: Path) -> None:
    (tmp_path / "pictures").mkdir()
    (tmp_path / "pictures" / "samples.png").write_bytes(PNG)
    assert [(p.width_px, p.height_px) for p in of_the_end(tmp_path)] == [(16, 16)]


@pytest.mark.parametrize("inside", ["../secret.png", "/etc/passwd", "link.png", "a\0b", "", "none"])
def test_a_log_cannot_show_files_outside_its_run(tmp_path: Path, inside: str) -> None:
    run = tmp_path / "run"
    run.mkdir()
    (tmp_path / "secret.png").write_bytes(PNG)
    (run / "link.png").symlink_to(tmp_path / "secret.png")
    assert picture(run, inside, BYTES_MAX) is None


@pytest.mark.parametrize("data", [b"", b"<svg/>" * 9, PNG[:20], PNG + bytes(BYTES_MAX)])
def test_only_png_files_of_some_size_are_shown(tmp_path: Path, data: bytes) -> None:
    (tmp_path / "a.png").write_bytes(data)
    assert picture(tmp_path, "a.png", BYTES_MAX) is None
