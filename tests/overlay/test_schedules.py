"""Schedules from names, files and functions, and how fast they average."""

import math

import networkx as nx
import numpy as np
import pytest

from p2pgan.errors import ConfigError, OverlayError
from p2pgan.overlay import files, schedules
from p2pgan.overlay.generate import generate
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.resolve import overlay_of_graph
from p2pgan.overlay.schedules import LEFT, consensus, schedule_of


def made(spec, nodes):
    return generate(spec, nodes, np.random.default_rng(0))


def measured(overlay):
    return consensus(schedule_of(overlay, 0), len(overlay.nodes), np.random.default_rng(0))


def written(schedule):
    return Overlay("mine", nx.Graph([("a", "b"), ("b", "c")], schedule=schedule))


def test_exact_schedules_end_with_their_period():
    assert measured(made("one-peer-exponential", 16)) == (4, True, 1.0)
    assert not measured(made("one-peer-exponential", 20)).is_exact
    base = made("base:2", 20)
    assert measured(base)[:2] == (schedule_of(base, 0).period, True)
    assert schedule_of(made("ring", 5), 0) is None


@pytest.mark.parametrize("spec", ["matchings:6", "epidemic:2,6"])
def test_random_schedules_follow_seed_and_round_along_edges(spec):
    overlay = made(spec, 30)
    one, again, other = (schedule_of(overlay, seed) for seed in (0, 0, 1))
    assert one.at(2) != one.at(1) == again.at(1) != other.at(1)
    for sender, receivers in one.at(3).items():
        assert {*receivers} <= {*overlay.neighbor_indices()[sender]}
        if spec.startswith("epidemic"):
            assert len(receivers) == 2
        else:
            assert [[*one.at(3)[receiver]] for receiver in receivers] == [[sender]]
    assert 8 < measured(overlay).rounds < 60


@pytest.mark.slow
def test_a_slow_schedule_is_extrapolated_and_a_split_one_never_ends(monkeypatch):
    ring = overlay_of_graph([nx.cycle_graph(30)])
    by_gap = math.log(LEFT) / math.log((1 + 2 * math.cos(2 * math.pi / 30)) / 3)
    played = measured(ring).rounds
    assert 0.7 * by_gap < played <= by_gap
    monkeypatch.setattr(schedules, "MESSAGES_MAX", 12_000)
    assert measured(ring).rounds == pytest.approx(played, rel=0.03)
    assert measured(written([[["a", "b"], ["b", "a"]]])).rounds is None


@pytest.mark.slow
def test_functions_and_directed_graphs_with_shares(tmp_path):
    def rounds():
        yield nx.DiGraph([(0, 1, {"share": 0.25})])
        yield nx.Graph([(1, 2, {"share": 0.5})])

    files.write(overlay_of_graph(rounds), tmp_path / "mine.json")
    schedule = schedule_of(files.read(tmp_path / "mine.json"), 0)
    assert [schedule.at(r) for r in (2, 3)] == [{1: {2: 0.5}, 2: {1: 0.5}}, {0: {1: 0.25}}]
    with pytest.raises(OverlayError, match=r"GEXF.*schedule"):
        files.write(overlay_of_graph(rounds), tmp_path / "mine.gexf")
    with pytest.raises(ConfigError, match="ZeroDivision"):
        overlay_of_graph(lambda: 1 / 0)
    with pytest.raises(OverlayError, match="10,000 rounds"):
        overlay_of_graph(lambda: iter(lambda: nx.path_graph(2), None))


@pytest.mark.parametrize(
    ("schedule", "expected"),
    [
        ("daily", "a list of rounds"),
        ("base:0", "a list of rounds"),
        ("one-peer-exponential", "are neighbors"),
        ([], "rounds"),
        ([["a", "b"]], "SENDER"),
        ([[["a", "z"]]], "SENDER"),
        ([[["a", "b", 2]]], "weight in"),
        ([[], [["a", "c"]]], "are neighbors.*round 2"),
        ([[["a", "b"], ["a", "b"]]], "once per round"),
        ([[["a", "b", 0.6], ["c", "b", 0.6]]], "at most 1"),
        ([[["a", "b", 0.6], ["c", "b"]]], "all messages"),
    ],
)
def test_a_wrong_schedule_is_refused(schedule, expected):
    with pytest.raises(OverlayError, match=expected):
        schedule_of(written(schedule), 0)


def test_a_list_of_graphs_repeats_with_its_directions_and_shares():
    rounds = [nx.DiGraph([(0, 1, {"share": 0.25})]), nx.Graph([(1, 2, {"share": 0.5})])]
    schedule = schedule_of(overlay_of_graph(lambda: iter(rounds)), 0)
    assert (schedule.period, schedule.has_shares) == (2, True)
    assert [schedule.at(r) for r in (2, 3)] == [{1: {2: 0.5}, 2: {1: 0.5}}, {0: {1: 0.25}}]


@pytest.mark.parametrize(("share", "rounds"), [(0.1, 31), (1.0, None)])
def test_rounds_beyond_the_simulated_ones_follow_from_the_rate(monkeypatch, share, rounds):
    """The difference of a pair shrinks by `|1 - 2 share|` in a round, and 0.8 ** 31 < 0.001."""
    monkeypatch.setattr(schedules, "MESSAGES_MAX", 10)
    pair = overlay_of_graph([nx.Graph([(0, 1, {"share": share})])])
    assert measured(pair) == (rounds, False, 1.0)
