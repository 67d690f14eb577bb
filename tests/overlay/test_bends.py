"""The course of edges."""

import numpy as np
import pytest

from p2pgan.overlay.bends import NODE_SHARE, along, bends, curves, gap
from p2pgan.overlay.generate import generate
from p2pgan.overlay.layout import form_of, positions


@pytest.mark.parametrize("family", ["ring", "watts-strogatz", "complete", "torus", "star", "grid"])
def test_no_edge_passes_under_a_third_node(family):
    overlay = generate(family, 50, np.random.default_rng(0))
    form, where = form_of(overlay), positions(overlay)
    pairs = np.array(list(overlay.graph.edges), dtype=int)
    radius = NODE_SHARE[form] * gap(where)
    for pair, bend in zip(pairs, bends(form, where, where[pairs]), strict=True):
        points = np.vstack([along(curve, 60) for curve in curves(where[pair], bend)])
        others = np.delete(where, pair, axis=0)
        assert np.abs(points[:, None] - others).max(axis=2).min() > radius


def test_an_edge_bends_only_around_a_node_in_its_way():
    where = np.array([[0.0, 0.0], [1.0, 0.0], [2.0, 0.0]])
    short, long = bends("free", where, where[[[0, 1], [0, 2]]])
    assert short == []
    assert abs(along(curves(where[[0, 2]], long)[0], 3)[1, 1]) > NODE_SHARE["free"]


def test_the_gap_is_that_of_the_nearest_pair():
    where = np.random.default_rng(0).random((20, 2))
    assert gap(where) == min(np.abs(a - b).max() for i, a in enumerate(where) for b in where[:i])
