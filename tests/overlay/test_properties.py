"""The speeds and losses that an overlay states for its links and machines."""

import math

import networkx as nx
import pytest

from p2pgan.errors import OverlayError
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.properties import Routed, is_stated, link_values


def pair(**attributes):
    return Overlay("pair", nx.Graph([("a", "b", attributes)]))


@pytest.mark.parametrize(
    ("attributes", "latency_s"),
    [
        ({"latency_ms": 20}, 0.02),
        ({"latency_ms": 20, "latency_s": 0}, 0),
        ({"latency_s": " 2 "}, 2),
    ],
)
def test_a_latency_holds_both_ways_and_seconds_overrule_milliseconds(attributes, latency_s):
    wanted = {("a", "b"): latency_s, ("b", "a"): latency_s}
    assert link_values(pair(**attributes), "latency_s") == wanted
    assert is_stated(pair(**attributes), "latency_s") == (latency_s > 0)


@pytest.mark.parametrize(
    ("name", "value"), [("latency_s", -1), ("bandwidth_mbps", 0), ("loss", 1.5), ("loss", True)]
)
def test_a_property_out_of_its_range_is_refused(name, value):
    with pytest.raises(OverlayError, match=name):
        link_values(pair(**{name: value}), name)


@pytest.mark.parametrize(
    ("name", "worst", "ideal"), [("latency_s", 5, 0), ("bandwidth_mbps", 2, math.inf)]
)
def test_nodes_without_an_edge_get_the_worst_edge_between_them(name, worst, ideal):
    path = nx.Graph([("a", "b", {name: 2}), ("b", "c", {name: 5})])
    routed = Routed(link_values(Overlay("path", path), name), name)
    assert (routed["a", "c"], routed["c", "a"], routed["a", "z"]) == (worst, worst, ideal)
