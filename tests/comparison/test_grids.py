"""The base settings and the axes of a comparison."""

import pytest

from p2pgan.comparison.directory import ComparisonDirectory
from p2pgan.comparison.grid import Grid
from p2pgan.comparison.grids import GivenAxes, base_of, grid_from
from p2pgan.request.sources import Sources

RECIPE = Grid(algorithms=("gossip",), nodes=(2, 4), seeds=(0, 1), vary={"train.loss": ("hinge",)})


@pytest.mark.parametrize(
    ("given", "axes", "name", "values"),
    [
        ({}, {}, "nodes", (2, 4)),
        ({"nodes": 3}, {}, "nodes", (3,)),
        ({"nodes": 3}, {"nodes": [5, 6]}, "nodes", (5, 6)),
        ({"algorithm": "md-gan"}, {}, "algorithms", ("md-gan",)),
        ({"algorithm": "md-gan"}, {"algorithms": ["fl-gan"]}, "algorithms", ("fl-gan",)),
        ({"seed": 7}, {}, "seeds", (7, 8)),
        ({"seed": 7}, {"seeds": 3}, "seeds", (7, 8, 9)),
        ({"seed": 7}, {"seeds": [4]}, "seeds", (4,)),
        ({"train": {"loss": "lsgan"}}, {}, "vary", {}),
        ({}, {"vary": {"train.loss": ["lsgan"]}}, "vary", {"train.loss": ("lsgan",)}),
        ({}, {"vary": {"batch_size": [8]}}, "vary", {**RECIPE.vary, "batch_size": (8,)}),
    ],
)
def test_an_axis_overrides_a_setting_and_a_setting_overrides_the_recipe(given, axes, name, values):
    base, asked = Sources(given).config(), GivenAxes(None, None, None, {})._replace(**axes)
    assert getattr(grid_from(base, given, RECIPE, asked), name) == values


@pytest.mark.parametrize(
    ("given", "samples"),
    [
        ({}, 10_000),
        ({"dataset": "folder:scans"}, 500),
        ({"model": "classifier-digits"}, 0),
        ({"score": {"final_samples": 7}}, 7),
    ],
)
def test_the_final_samples_of_a_comparison_suit_its_data_and_model(tmp_path, given, samples):
    base, _ = base_of(Sources(given), None, ComparisonDirectory(tmp_path / "new"))
    assert base.score.final_samples == samples
