"""Draws that follow from the round."""

import math

import pytest

from p2pgan.mixing.own import Exchange
from p2pgan.mixing.peer_selection import gathering, rotation


def drawn(draw, nodes, round_, down=()):
    ids = [str(i) for i in range(nodes)]
    overlay = {node: tuple(other for other in ids if other != node) for node in ids}
    ready = {node: tuple(n for n in around if n not in down) for node, around in overlay.items()}
    return {
        node: draw(Exchange(node=node, neighbors=ready[node], overlay=overlay, round=round_))
        for node in ids
    }


@pytest.mark.parametrize("first", [1, 3])
@pytest.mark.parametrize("nodes", [2, 5, 8, 33])
def test_rotation_spreads_every_training_in_log2_n_rounds(nodes, first):
    heard = {str(i): {i} for i in range(nodes)}
    for round_ in range(first, first + math.ceil(math.log2(nodes))):
        assert any(len(known) < nodes for known in heard.values())
        targets = drawn(rotation, nodes, round_)
        heard = {peer: heard[peer] | heard[node] for node, (peer,) in targets.items()}
    assert [len(known) for known in heard.values()] == [nodes] * nodes


def test_rotation_passes_over_a_node_that_is_down():
    assert [drawn(rotation, 8, round_)["0"] for round_ in (1, 2, 3, 4)] == [
        ["1"],
        ["2"],
        ["4"],
        ["1"],
    ]
    assert drawn(rotation, 8, 3, down=("4", "5"))["0"] == ["6"]


def test_all_send_to_one_node_which_changes():
    chosen = set()
    for round_ in range(1, 30):
        targets = drawn(gathering, 4, round_)
        (one,) = (node for node, peers in targets.items() if not peers)
        assert sorted(targets.values()) == [[], [one], [one], [one]]
        chosen.add(one)
    assert len(chosen) == 4
