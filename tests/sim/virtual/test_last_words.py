"""What nodes say at their end agrees with their files."""

import networkx as nx
import pytest

from p2pgan.record.schema import Confirmed
from tools.reliability.agreement import play
from tools.reliability.last_words import ITERATIONS, check, meddling, outcome_of


@pytest.mark.parametrize("seed", range(12))
@pytest.mark.thinned
def test_after_any_kills_and_full_disks(seed):
    check(seed)


def test_every_node_of_a_long_ring_counts_all_holders():
    played = play(nx.cycle_graph(16), iterations=16)
    assert {played.of(node, Confirmed)[-1].holders for node in played.generators} == {16}


@pytest.mark.parametrize(
    ("saves", "problems"), [(2, ["unconfirmed"]), (3, [])], ids=["has voted", "is sure"]
)
def test_a_node_that_is_killed_after_its_vote_resumes_alone_and_finishes(saves, problems):
    graph, kill = nx.complete_graph(3), {("1", "checkpoint_saved", saves): ("crash", 400.0)}
    played = play(graph, meddle=meddling(kill), iterations=ITERATIONS)
    outcome = outcome_of(played, graph, "1")
    assert played.agree
    assert (outcome.state, [one.code for one in outcome.problems]) == ("finished", problems)


def test_a_node_whose_disk_is_full_for_a_while_votes_once_it_can_save():
    graph, full = nx.complete_graph(3), {("1", "round_finished", 5): ("full_disk", 20.0)}
    played = play(graph, meddle=meddling(full), iterations=ITERATIONS)
    assert {played.of(node, Confirmed)[-1].holders for node in "012"} == {3}
    assert outcome_of(played, graph, "1").state == "finished"
