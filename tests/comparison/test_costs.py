"""What methods cost until they are nearly as good as a GAN with all the data."""

from collections.abc import Callable
from typing import Any

import pytest

from p2pgan.comparison.costs import costs_document, costs_of, costs_text, goal_of
from p2pgan.comparison.curves import Curve, Point
from p2pgan.comparison.directory import Cell, ComparisonDirectory
from p2pgan.comparison.read import GridResults, read

Add = Callable[..., Cell]


def curve(*fids: float | None) -> Curve:
    """Scored every 10 iterations, with 1 kB a time."""
    points = tuple(
        Point(round=n, iterations=10 * n, bytes_per_node=1000.0 * n, fid=fid)
        for n, fid in enumerate(fids, 1)
    )
    return Curve(points=points, at_end={"fid": {}, "ms": {}})


def test_costs_are_those_of_the_first_scores_that_are_low_enough() -> None:
    double, near = costs_of([curve(900, None, 200, 300, 120), curve(900, 150)], 100.0)
    assert (double.factor, double.fid, double.runs) == (2, 200, 2)
    assert (double.bytes_per_node, double.iterations) == ((3000, 2000), (30, 20))
    assert (near.bytes_per_node, near.iterations) == ((5000,), (50,))


@pytest.fixture
def several(comparison: ComparisonDirectory, add: Add) -> GridResults:
    """`gossip` with three seeds, beside a GAN with all the data."""
    add("centralised", 1, summary={})
    for seed in range(3):
        add("gossip", 2, seed, summary={})
    return read(comparison)


def curves_of(comparison: GridResults, gossip: list[Curve]) -> dict[str, Any]:
    keys = {group.name: group.key for group in comparison.groups}
    return {keys["centralised"]: [curve(500, 100)], keys["gossip"]: gossip}


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("gossip", "row"),
    [
        (
            [curve(100), curve(300, 100), curve(300, 300, 100)],
            "| gossip | 2 | 2.0 kB (1.0 kB to 3.0 kB) | 20 (10 to 30) | 2.0 kB",
        ),
        ([curve(100), curve(100), curve(900)], "| 1.0 kB, 2 of 3 seeds | 10, 2 of 3 seeds |"),
        ([curve(100), curve(900), curve(900)], "| not reached (1 of 3 seeds did) |"),
        ([curve(900)] * 3, "| gossip | 2 | not reached | not reached | not reached |"),
    ],
)
def test_who_never_comes_so_far_is_infinitely_dear(
    several: GridResults, gossip: list[Curve], row: str
) -> None:
    text = costs_text(several, curves_of(several, gossip))
    assert row in text
    assert "multiple of 100," in text
    assert "| centralised" not in text


def test_json_says_what_each_seed_has_cost(several: GridResults) -> None:
    [row] = costs_document(several, curves_of(several, [curve(900, 100)]))
    assert (row["method"], row["nodes"], row["centralised_fid"]) == ("gossip", 2, 100)
    assert list(row["costs"][0]["bytes_per_node"]) == [2000]


def test_without_a_gan_with_all_the_data_there_is_nothing_to_hold_others_against(
    several: GridResults,
) -> None:
    curves = curves_of(several, [curve(100)])
    curves = {key: [] if "centralised" in key else found for key, found in curves.items()}
    assert goal_of(several.groups, curves) is None
    assert costs_text(several, curves) == ""
    assert costs_document(several, curves) == []


def test_the_goal_is_the_median_of_the_last_finite_centralized_scores(several):
    curves = curves_of(several, [curve(1)])
    curves[several.groups[0].key] = [curve(5, 100, None), curve(5, 110), curve(5, 900)]
    assert goal_of(several.groups, curves) == 110


def test_a_method_is_held_against_the_centralized_run_of_its_own_setting(comparison, add):
    for size in (8, 16):
        add("centralised", 1, size=size)
        add("gossip", 2, size=size)
    found = read(comparison)
    curves = {group.key: [curve(10 * group.vary["size"])] for group in found.groups}
    assert [row["centralised_fid"] for row in costs_document(found, curves)] == [80, 160]
