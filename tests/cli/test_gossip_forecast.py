"""The figures of `overlay stats` are those of a run."""

import networkx as nx
import pytest

from p2pgan.cli.gossip_forecast import forecast
from p2pgan.overlay.graph import Overlay
from tools.check_forecast import TOLERANCE, compared


@pytest.mark.slow
@pytest.mark.parametrize("name", ["pair-2", "complete-5", "ring-10", "two-clusters-10"])
def test_a_simulated_run_mixes_and_sends_as_predicted(name, tmp_path):
    for predicted, simulated in compared(name, 3, tmp_path).values():
        assert predicted == pytest.approx(simulated, rel=TOLERANCE)


def test_parts_never_mix_and_one_node_has_mixed():
    assert forecast(Overlay("parts", nx.Graph([(0, 1), (2, 3)])), 0).mixing_rounds is None
    assert forecast(Overlay("none", nx.empty_graph(3)), 0).busiest_transfers == 0
    assert forecast(Overlay("one", nx.empty_graph(1)), 0).mixing_rounds == 0


def test_a_hub_gets_every_push_of_a_run_too_large_for_pairs():
    found = forecast(Overlay("star", nx.star_graph(1000)), 0)
    assert (found.exchange, found.busiest_node, found.busiest_transfers) == ("push", "0", 1001)


def test_the_gap_continues_a_play_that_would_take_too_long(monkeypatch):
    ring = Overlay("ring", nx.cycle_graph(60))
    played = forecast(ring, 0).mixing_rounds
    monkeypatch.setattr("p2pgan.cli.gossip_forecast.ROUNDS_MAX", 40)
    assert forecast(ring, 0).mixing_rounds == pytest.approx(played, rel=0.1)
