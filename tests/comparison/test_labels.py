"""Tables and figures show short names where those are unambiguous, and data files the stored."""

import json
from types import SimpleNamespace

import pytest

from p2pgan.comparison.directory import Cell, Manifest
from p2pgan.comparison.labels import labeled
from p2pgan.comparison.read import GridResults, read
from p2pgan.comparison.results import write_results
from tests.comparison.summaries import summary

HALF, OTHER_HALF = "own-half-0123abcd", "own-half-ffffffff"


@pytest.mark.parametrize(
    ("stored", "shown"),
    [
        (["gossip", HALF], ["gossip", "half"]),
        ([HALF, OTHER_HALF, "own-age-0123abcd"], [HALF, OTHER_HALF, "age"]),
        (["own-gossip-0123abcd"], ["own-gossip-0123abcd"]),
    ],
)
def test_an_own_rule_has_its_label_unless_another_method_has_it(comparison, add, stored, shown):
    for name in stored:
        add(name, 2)
    assert [group.name for group in labeled(read(comparison)).groups] == shown


@pytest.mark.parametrize(
    ("key", "stored", "shown"),
    [
        ("train.loss", ["hinge", HALF], ["hinge", "half"]),
        ("overlay", ["a/net.gml", "b/net.gml", "b/map.gml"], ["a/net.gml", "b/net.gml", "map.gml"]),
        ("overlay", ["graph:west-0123456789", "grid:2,3"], ["west", "grid:2,3"]),
        ("virtual.scenario", [[], ["1 split 0", "2 heal"]], ["none", "1 split 0; 2 heal"]),
    ],
)
def test_varied_values_are_shortened(key, stored, shown):
    cells = tuple(
        Cell(run=str(number), algorithm="gossip", nodes=2, seed=0, vary={key: value})
        for number, value in enumerate(stored)
    )
    results = GridResults(manifest=Manifest(vary=(key,), cells=cells), rows=())
    assert labeled(results).values(key) == shown


def test_people_read_the_label_and_programs_the_stored_name(comparison, add, monkeypatch):
    legends = []

    def publish(figure, path):
        legends.extend(text.get_text() for legend in figure.legends for text in legend.texts)

    monkeypatch.setattr("p2pgan.comparison.panels.publish", publish)
    monkeypatch.setattr(
        "p2pgan.comparison.results.Run.open", lambda path: SimpleNamespace(is_single=True)
    )
    for name in ("gossip", HALF):
        add(name, 2, summary=summary(20.0))
    results = write_results(comparison)
    assert "half" in legends
    assert "| half " in results.overview
    assert HALF not in results.overview + "".join(legends)
    assert [cell["algorithm"] for cell in json.loads(results.json)["cells"]] == ["gossip", HALF]
    assert f",{HALF}," in comparison.table("csv").read_text()
