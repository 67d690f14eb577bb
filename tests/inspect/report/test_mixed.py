"""Mixing as a report shows it."""

import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from p2pgan.inspect.report.mixed import mixed
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import (
    Body,
    Consensus,
    RoundFinished,
    RunStarted,
    VectorMixed,
    VectorReceived,
    VectorSent,
)

CONFIG = {"algorithm": "gossip", "nodes": 2}


@pytest.fixture
def pair(tmp_path: Path, write: Callable[[Path, list[tuple[str, Body]]], None]) -> RunDirectory:
    """A run in which `0` sends its networks to `1`, and hears nothing."""
    run = RunDirectory.create(tmp_path / "pair", name="")
    run.run_toml.write_text("")
    lines: list[tuple[str, Body]] = [("", RunStarted(config=CONFIG, versions={}))]
    for number in (1, 2):
        way: dict[str, Any] = {"round": number, "exchange": f"{number}.GD.0>1"}
        lines += [
            ("0", VectorSent(peer="1", nets=["G", "D"], bytes=8, **way)),
            ("1", VectorReceived(peer="0", nets=["G", "D"], bytes=8, **way)),
            ("1", VectorMixed(peer="0", nets=["G", "D"], weight=0.5, staleness_rounds=0, **way)),
            *((node, RoundFinished(round=number, iterations=number)) for node in "01"),
            ("", Consensus(round=number, g=1.0, d=2.0)),
        ]
    write(run.events, lines)
    return run


def test_a_group_has_its_figures_and_its_picture(pair: RunDirectory) -> None:
    (found,) = mixed(pair, CONFIG)
    assert found.title == "generators and discriminators"
    facts = dict(found.facts)
    assert facts["nodes whose training did not reach everybody"] == "`1`"
    assert facts["most influence on the others"].startswith("node `0`")
    assert found.influence is not None
    assert ">100</text>" in found.influence.svg
    assert [title for title, _ in found.distances] == [
        "Distance of generators",
        "Distance of discriminators",
    ]


@pytest.mark.parametrize(
    "config", [{}, {"algorithm": "gossip"}, CONFIG | {"nodes": "2"}, CONFIG | {"virtual": 7}]
)
def test_a_configuration_that_is_none_has_no_mixing(
    pair: RunDirectory, config: dict[str, object]
) -> None:
    assert mixed(pair, config) == []


def test_one_log_of_several_does_not_say(pair: RunDirectory) -> None:
    assert mixed(pair.events, CONFIG) == []


def test_too_many_nodes_get_a_note(pair: RunDirectory) -> None:
    (found,) = mixed(pair, CONFIG | {"nodes": 2001})
    assert found.notes == ["Mixing is analyzed for up to 2,000 nodes."]


def test_influence_has_the_giver_in_the_column_and_the_taker_in_the_row(pair: RunDirectory) -> None:
    (found,) = mixed(pair, CONFIG)
    assert found.influence is not None
    cells = re.findall(r"M(\d) (\d)h1v1h-1z", found.influence.svg)
    assert {(int(column), int(row)) for column, row in cells} == {(0, 0), (0, 1), (1, 1)}
