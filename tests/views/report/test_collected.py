"""The pace of a run, and the samples that a report embeds."""

import numpy as np
import pytest

from p2pgan.data.sheets import png_sheet
from p2pgan.record.schema import RoundFinished, SamplesSaved
from p2pgan.views.report import collected
from p2pgan.views.summary import summarise

PNG = png_sheet(np.zeros((2, 1, 8, 8), np.float32), 2)


@pytest.fixture
def data_of(tmp_path, write):
    def read(lines):
        write(tmp_path / "log", lines)
        summarise(tmp_path / "log", data := collected.ReportData())
        return data

    return read


def trained(nodes, rounds):
    return [(n, RoundFinished(round=r, iterations=10 * r)) for r in rounds for n in nodes]


def test_the_pace_is_the_mean_of_the_living_nodes_in_both_directions(data_of):
    data = data_of([*trained("abc", [1]), *trained("ab", [2])])  # a second apart
    data.dead = {"c"}
    assert [data.iterations_at(at_s) for at_s in (1, 3, 4, 99)] == [10, 15, 20, 20]
    assert data.time_at(15) == 3


def test_a_coordinator_sets_the_pace(data_of):
    assert (
        data_of([*trained("a", [1, 2, 3]), *trained(["coordinator"], [1])]).iterations_at(9) == 10
    )


def saved(node, iterations, path="a.png"):
    return node, SamplesSaved(path=path, iterations=iterations, count=2, columns=2)


def test_the_first_and_last_nodes_and_moments_are_shown(data_of, tmp_path):
    (tmp_path / "a.png").write_bytes(PNG)
    rows = data_of([saved(n, at) for n in ("2", "3", "10") for at in range(1, 31)]).samples(
        tmp_path
    )
    assert (len(rows), min(rows), max(rows), [*rows[1]]) == (10, 1, 30, ["2", "10"])
    assert rows[30]["10"].startswith("data:image/png;base64,")


def test_nodes_that_save_by_time_show_their_latest_images(data_of, tmp_path):
    (tmp_path / "a.png").write_bytes(PNG)
    rows = data_of([saved("a", 3), saved("b", 4)]).samples(tmp_path)
    assert [[*map(bool, row.values())] for row in rows.values()] == [[True, False], [True, True]]


@pytest.mark.parametrize("path", ["../a.png", "link.png", "text.png", "big.png", "none.png", "\0"])
def test_only_small_png_files_of_the_run_are_embedded(path, data_of, tmp_path, monkeypatch):
    (run := tmp_path / "run").mkdir()
    (tmp_path / "a.png").write_bytes(PNG)
    (run / "link.png").symlink_to(tmp_path / "a.png")
    (run / "text.png").write_text("a secret " * 9)
    (run / "big.png").write_bytes(PNG + bytes(9000))
    monkeypatch.setattr(collected, "BYTES_MAX", 9000)
    assert data_of([saved("a", 1, path)]).samples(run) == {}
