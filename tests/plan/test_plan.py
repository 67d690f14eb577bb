"""What a run is, its data and its networks apart: rounds, who scores, and on what overlay."""

import math
from dataclasses import replace
from pathlib import Path

import networkx as nx
import pytest

from p2pgan.config.exchange import ExchangeConfig, FederatedConfig, SplitConfig, SwapConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import with_settings
from p2pgan.config.training import ScoreConfig
from p2pgan.errors import OverlayError
from p2pgan.mixing.algorithms import algorithm
from p2pgan.node.vectors import rounds_max
from p2pgan.overlay import files
from p2pgan.overlay.graph import Overlay
from p2pgan.plan.plan import classes_of, overlay_of
from p2pgan.plan.prepare import prepare
from p2pgan.sim.virtual.standin import stand_in
from p2pgan.types import NETS
from tests.plan.experiments import unchecked


def made_up(**settings):
    return stand_in(RunConfig(**{"nodes": 4, "device": "cpu", **settings}))


def real(name, **settings):
    config = RunConfig(algorithm=name, **{"nodes": 4, "device": "cpu", **settings})
    return prepare(config, Path("no-data-needed"))


@pytest.mark.parametrize(
    ("iterations", "every", "rounds"), [(40, 10, 4), (41, 10, 5), (9, 10, 1), (10, 10, 1)]
)
def test_the_last_round_may_be_shorter(iterations, every, rounds):
    design = made_up(iterations=iterations, exchange_every=every)
    assert (design.exchange_every, design.length.rounds) == (every, rounds)


@pytest.mark.parametrize(
    ("every", "rounds", "scored"),
    [
        (0, 6, [6]),
        (1, 4, [1, 2, 3, 4]),
        (4, 6, [4, 6]),
        (None, 5, [1, 2, 3, 4, 5]),
        (None, 100, [10 * n for n in range(1, 11)]),
    ],
)
def test_scores_are_due_now_and_then_and_at_the_end(every, rounds, scored):
    design = made_up(iterations=10 * rounds, exchange_every=10, score=ScoreConfig(every=every))
    assert [r for r in range(1, rounds + 1) if design.length.is_scored(r)] == scored
    assert design.length.is_scored(rounds + 1), "rounds of a last step count on"


@pytest.mark.parametrize(
    ("design", "count"),
    [
        (made_up(), 4),
        (real("fl-gan", fl=FederatedConfig(fraction=0.5)), 2),
        (real("md-gan"), 4),
        (real("md-gan", md=SplitConfig(discriminators=3)), 3),
    ],
    ids=["gossip", "fl-gan", "md-gan", "md-gan with 3"],
)
def test_so_many_train_in_a_round(design, count):
    assert design.round_nodes == count


def test_a_generator_is_everybody_s_or_the_coordinator_s():
    assert made_up().generators == ("0", "1", "2", "3")
    assert real("fl-gan").generators == ("0", "1", "2", "3")
    assert real("md-gan").generators == ("coordinator",)


def test_moments_stay_where_nothing_is_exchanged():
    exchange = ExchangeConfig(moments="travel")
    assert real("gossip", exchange=exchange).moments("G") == "travel"
    assert real("standalone", exchange=exchange).moments("G") == "stay"
    asking = real("gossip-feedback", exchange=exchange)
    assert (asking.moments("G"), asking.moments("D")) == ("travel", "stay")


def test_networks_that_change_places_have_periods_of_their_own():
    swap = SwapConfig(every=2, average_every=3, moments="reset")
    design = real("gossip-swap", swap=swap)
    assert [design.exchanged(round_) for round_ in range(5)] == [NETS, (), ("D",), ("G",), ("D",)]
    assert [design.forgotten(round_) for round_ in range(5)] == [("D",), (), ("D",), (), ("D",)]
    assert real("gossip", swap=swap).exchanged(1) == NETS


# -- overlays --------------------------------------------------------------------------------------


def overlay(name, **settings):
    return overlay_of(RunConfig(algorithm=name, **settings), algorithm(name))


def test_all_in_one_place_is_one_node():
    assert overlay("centralised", nodes=7, overlay="ring").nodes == ("0",)


def test_the_overlay_comes_from_the_seed():
    one, again, other = (
        overlay("gossip", nodes=30, overlay="small-world", seed=seed) for seed in (1, 1, 2)
    )
    assert one.neighbor_indices() == again.neighbor_indices() != other.neighbor_indices()


@pytest.fixture
def star(tmp_path):
    """A file of a coordinator with three workers."""
    path = tmp_path / "star.json"
    files.write(Overlay("three", nx.empty_graph(["a", "b", "c"])).with_hub("coordinator"), path)
    return str(path)


def test_a_coordinator_in_a_file_is_no_worker(star):
    assert overlay("fl-gan", nodes=None, overlay=star).nodes == ("a", "b", "c")
    assert overlay("fl-gan", nodes=2, overlay=star).nodes == ("a", "b")


def test_without_a_coordinator_it_is_a_node_as_any_other(star):
    assert "coordinator" in overlay("gossip", nodes=None, overlay=star).nodes


def test_an_overlay_that_is_not_there_is_named():
    with pytest.raises(OverlayError):
        overlay("gossip", nodes=3, overlay="none.json")


def changed(settings):
    plan = unchecked()
    config = with_settings(plan.config, settings)
    return replace(plan, config=config, algorithm=algorithm(config.algorithm))


def test_a_time_limit_bounds_the_rounds_that_a_peer_can_claim():
    timed, counted = (
        unchecked(minutes=2, exchange_every=10),
        unchecked(iterations=41, exchange_every=10),
    )
    assert (timed.limit_s, rounds_max(timed)) == (120, 120 * 1000 / 10)
    assert (counted.limit_s, rounds_max(counted)) == (math.inf, 5)


@pytest.mark.parametrize(
    ("minutes", "every", "times"), [(2, None, 7), (2, 3, 0), (2, 0, 0), (None, None, 0)]
)
def test_a_timed_run_scores_by_the_clock_unless_rounds_are_given(minutes, every, times):
    assert unchecked(minutes=minutes, score=ScoreConfig(every=every, times=7)).timed_scores == times


@pytest.mark.parametrize(
    ("settings", "counts"),
    [
        ({}, False),
        ({"exchange.weighting": "samples"}, True),
        ({"dataset": "own"}, True),
        ({"dataset": "sites:scans"}, True),
        ({"dataset": "folder:scans"}, False),
        ({"dataset": "own", "exchange.weighting": "uniform"}, False),
        ({"dataset": "own", "robust.discriminator": "median"}, False),
        ({"dataset": "own", "robust.score_gate": 3}, False),
        ({"dataset": "own", "algorithm": "standalone"}, False),
    ],
)
def test_sites_count_by_their_images_unless_peers_are_distrusted(settings, counts):
    assert changed(settings).counts_samples is counts


@pytest.mark.parametrize(
    ("name", "kind", "hostile", "idle"),
    [
        ("gossip", "noise", "1", ""),
        ("gossip", "free-rider", "1", "1"),
        ("standalone", "noise", "", ""),
    ],
)
def test_attackers_need_exchanges_and_only_free_riders_are_idle(name, kind, hostile, idle):
    plan = changed({"algorithm": name, "attack.kind": kind, "attack.members": ["1"]})
    assert (plan.attackers, plan.idle) == ({*hostile}, {*idle})
    assert {*plan.nodes} - {*plan.honest} == {n for n in plan.nodes if plan.liar(n)} == {*hostile}


def test_peers_compare_the_order_of_classes_only_if_they_train_on_labels():
    def told(classes, conditional):
        return changed({"classes": classes, "train.conditional": conditional}).classes_told

    assert told("a,b", True) == told("a,b", True) != told("b,a", True)
    assert told("a,b", False) == told("", True) == ""


@pytest.mark.parametrize("classes", [["a", "a"], ["a", ""], ["a", 1], "ab"])
def test_an_overlay_file_must_list_distinct_class_names(tmp_path, classes):
    def declared(names):
        graph = nx.Graph([("0", "1")], classes=names)
        files.write(Overlay("pair", graph), tmp_path / "pair.json")
        return classes_of(str(tmp_path / "pair.json"))

    assert declared(["b", "a"]) == ("b", "a")
    with pytest.raises(OverlayError, match="distinct class names"):
        declared(classes)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ({}, {"exchange.draw": "pairs"}),
        ({"exchange.draw": "pairs"}, {"exchange.draw": "pairs", "seed": 1}),
        ({}, {"exchange.weighting": "samples"}),
        ({}, {"codec.sparse": "top:0.1"}),
        ({}, {"train.projection": True}),
        ({"algorithm": "gossip-samples"}, {"algorithm": "gossip-samples", "replay.images": 7}),
    ],
)
def test_peers_that_would_mix_differently_do_not_connect(first, second):
    assert changed(first).architecture != changed(second).architecture
