"""The measurement of sites of different sizes."""

from pathlib import Path

import numpy as np
import pytest

from p2pgan.data.datasets import load
from tools.studies import sites as measure_sites
from tools.studies.sites import CLASSES, NAMES, Figures, line, write_sites


def test_each_site_has_images_of_its_digits(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(measure_sites, "mnist", lambda: load("digits", tmp_path))
    sites = write_sites(tmp_path, CLASSES["differ"], 60)
    parts = [np.load(sites / f"{name}.npz") for name in NAMES]
    assert len(parts[-1]["images"]) == 67
    for part, digits in zip(parts, CLASSES["differ"], strict=True):
        assert {*part["labels"]} == {f"digit-{digit}" for digit in digits}


def test_a_line_has_means_over_seeds() -> None:
    figures = [Figures(1.0, 2.0, 3.0, 0.5), Figures(3.0, 2.0, 5.0, 0.75)]
    assert line("a", figures) == "| a | 2 | 2 | 4 | 0.62 |"
