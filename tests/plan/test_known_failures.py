"""A run that is known to fail says so before it trains, and names a remedy that works."""

import re
from unittest.mock import Mock

import pytest

import p2pgan
from p2pgan.request.planning import Request, plan_run
from p2pgan.request.sources import Sources

ONE_CLASS = {"partition": "by-class", "nodes": 10}


def warnings_of(clock="lockstep", **settings):
    lines, sources = [], Sources(options=settings)
    plan_run(Request.of(sources, clock), lines.append)
    return [line for line in lines if "will probably fail" in line]


@pytest.mark.parametrize("clock", ["lockstep", "virtual", "daemons"])
@pytest.mark.parametrize("algorithm", ["gossip", "fl-gan"])
def test_averaging_with_one_class_a_node_is_warned_of_and_its_remedy_is_not(clock, algorithm):
    (line,) = warnings_of(clock, algorithm=algorithm, **ONE_CLASS)
    remedies = re.findall(r"`([\w-]+)`", line.partition("use the algorithm")[2])
    assert "gossip-swap" in remedies
    for remedy in remedies:
        assert not warnings_of(clock, algorithm=remedy, **ONE_CLASS)


@pytest.mark.parametrize(
    "settings",
    [
        {"partition": "iid"},
        {"partition": "dirichlet:2"},
        {"partition": "quantity:5"},
        {"algorithm": "standalone"},
        {"algorithm": "md-gan"},
        {"algorithm": "fl-gan", "train": {"tracking": True}},
    ],
)
def test_runs_that_are_not_known_to_fail_are_left_alone(settings):
    assert not warnings_of(**ONE_CLASS | settings)


def test_small_shards_hide_no_skew_and_feign_none():
    assert warnings_of(**ONE_CLASS | {"nodes": 64, "partition": "by-class:5"})
    assert not warnings_of(**ONE_CLASS | {"nodes": 64, "partition": "dirichlet:100"})


def test_a_comparison_warns_once_for_each_method(tmp_path, monkeypatch):
    monkeypatch.setattr("p2pgan.comparison.play.compare", Mock(side_effect=InterruptedError))
    ways = {"algorithms": ["gossip", "gossip-swap"], "seeds": 2, "partition": "by-class"}
    with pytest.warns(UserWarning, match="probably fail") as said, pytest.raises(InterruptedError):
        p2pgan.compare(out=tmp_path / "grid", progress=False, **ways)
    assert ["algorithm `gossip-swap`" in str(one.message) for one in said] == [True]
