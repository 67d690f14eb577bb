"""The example that draws figure 5.2, against the sizes of the networks."""

import math
import runpy
from pathlib import Path

import pytest

from p2pgan.config.toml import config_from
from p2pgan.request.traffic_formulas import communication

EXAMPLE = runpy.run_path(str(Path(__file__).parents[2] / "examples/thesis/traffic_by_batch.py"))
G, D = 716_560, 670_219
"""Values of `mlp-mnist`."""


def test_the_crossings_are_those_of_the_formulas():
    """A worker gets `2b(d + 1) + θ` values against `θ + λ`; the server `bd` from each."""
    assert EXAMPLE["crossing"]("mlp-mnist", "md-gan", "worker") == math.ceil(G / (2 * 785))
    assert EXAMPLE["crossing"]("mlp-mnist", "md-gan", "server") == math.ceil((G + D) / 784)
    assert EXAMPLE["inbound"]("mlp-mnist", "fl-gan", "server", 7) == 10 * 4 * (G + D)


METHODS = {
    "fl-gan": {"algorithm": "fl-gan", "exchange": {"moments": "stay"}},
    "md-gan": {"algorithm": "md-gan", "md": {"moments": "reset"}},
    "md-gan in bytes": {"algorithm": "md-gan", "md": {"moments": "reset", "images": "bytes"}},
}


@pytest.mark.parametrize("method", METHODS)
@pytest.mark.parametrize("model", EXAMPLE["SIZES"])
def test_its_bytes_are_those_that_the_package_predicts(model, method):
    settings = {"model": model, "nodes": 10, "batch_size": 7, "train": {"conditional": True}}
    each = communication(config_from(settings | METHODS[method], at=method))
    worker, server = (EXAMPLE["inbound"](model, method, side, 7) for side in EXAMPLE["SIDES"])
    assert worker == each.worker_receives + (each.between_workers or 0)
    assert server == each.coordinator_receives


@pytest.mark.slow
def test_it_draws_and_tells_the_crossings(tmp_path, capsys):
    EXAMPLE["main"](tmp_path / "figure.png")
    assert (tmp_path / "figure.png").read_bytes().startswith(b"\x89PNG")
    assert "MNIST: worker 457 " in capsys.readouterr().out
