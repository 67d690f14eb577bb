"""Paired nodes end with their mean, or say that they could not."""

import math

import pytest

from p2pgan.protocol import events as ev
from tests.protocol.party import Party

PAIR = [("A", "B")]


@pytest.fixture
def party(last_step):
    """Two paired nodes in their only round."""
    party = Party(
        PAIR,
        iterations=2,
        pairing=lambda overlay: lambda node, round_, group: "B" if node == "A" else "A",
        last_step=last_step("average", PAIR, rounds=1),
    )
    party.chunk_bytes = 32
    party.start()
    party.settle(until=lambda: all(one.phase == "training" for one in party.members.values()))
    return party


@pytest.mark.parametrize(("loss_g", "nodes"), [(0.5, 2), (math.inf, 1)], ids=["sound", "diverged"])
def test_both_save_their_training_and_then_take_the_mean_of_the_sound_nodes(party, loss_g, nodes):
    party.members["B"].work = None
    party.tell("B", ev.TrainingDone(iterations=2, loss_g=loss_g))
    party.settle()
    (_, ours), (_, theirs) = party.logged("averaged")
    shares = dict.fromkeys("AB"[:nodes], 1 / nodes)
    assert ours == theirs == {"nodes": nodes, "origin": ours["origin"], "shares": shares}
    for member in party.members.values():
        kinds = [record.kind for record in member.log]
        assert kinds.index("checkpoint_saved") < kinds.index("averaged")
        assert member.kinds("scores")[-1]["after"] == "average"
        assert (member.close.reason, member.close.failure) == ("finished", "")


def test_a_node_whose_only_neighbor_dies_before_the_mean_reports_a_failure(party):
    party.tell("B", ev.Abort())
    party.settle()
    close = party.members["A"].close
    assert "the mean lacks" in close.failure
    assert "--resume" in close.hint
