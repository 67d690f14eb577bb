"""The measurement of rules against hostile members."""

from pathlib import Path
from typing import Any

import pytest

from tools.studies.rules import play, table

BASE: dict[str, Any] = {
    "algorithm": "md-gan",
    "nodes": 4,
    "iterations": 2,
    "seed": 1,
    "device": "cpu",
    "md": {"batches": 1},
    "score": {"every": 0, "samples": 20},
}


@pytest.mark.slow
def test_a_run_is_played_once(tmp_path: Path) -> None:
    summary = play(tmp_path, "noise", "trimmed-mean:1", 1, BASE)
    assert len(summary["hostile"]) == 1
    (run,) = tmp_path.iterdir()
    (run / "summary.json").write_text('{"was": "there"}')
    assert play(tmp_path, "noise", "trimmed-mean:1", 1, BASE) == {"was": "there"}


def test_a_table_has_medians_and_ranges() -> None:
    fids = {("none", "mean"): [3.0, 1.0, 2.0], ("noise", "mean"): [9.0], ("none", "median"): [4.0]}
    assert list(table(fids)) == [
        "| rule | none | noise |",
        "| --- | --- | --- |",
        "| `mean` | 2 (1 to 3) | 9 |",
        "| `median` | 4 | – |",
    ]
