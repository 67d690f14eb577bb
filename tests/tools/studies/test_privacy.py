"""FID against ε: what is asked for, and what is read from summaries."""

from pathlib import Path

import msgspec
import pytest

from tools.studies.privacy import EPSILONS, Point, config_of, draw, play, rows, write_table


@pytest.mark.slow
def test_a_run_is_played_once_and_drawn(tmp_path: Path) -> None:
    config = msgspec.structs.replace(
        config_of("gossip", 10.0, 1), nodes=2, images=80, iterations=2, exchange_every=1
    )
    point = play(config, "gossip", tmp_path)
    assert point.epsilon is not None
    assert 9 < point.epsilon <= 10
    before = (tmp_path / "gossip-10-s1" / "summary.json").stat().st_mtime_ns
    assert play(config, "gossip", tmp_path) == point
    assert (tmp_path / "gossip-10-s1" / "summary.json").stat().st_mtime_ns == before
    write_table([point], tmp_path)
    assert "| gossip | 10 |" in (tmp_path / "privacy.md").read_text()
    draw([point], tmp_path / "privacy.png")
    assert (tmp_path / "privacy.png").read_bytes()[:4] == b"\x89PNG"


def test_rows_have_medians_over_seeds() -> None:
    points = [
        Point(setting="gossip", asked=asked, seed=seed, fid=fid, noise=1.5, epsilon=asked)
        for asked in (None, EPSILONS[0])
        for seed, fid in enumerate((10.0, 30.0, 11.0))
    ]
    assert list(rows(points))[1:] == [
        ["gossip", "∞", "1.50", "3", "11", "10 to 30"],
        ["gossip", f"{EPSILONS[0]:g}", "1.50", "3", "11", "10 to 30"],
    ]
