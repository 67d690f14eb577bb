"""Paired daemons pace their rounds and weigh their networks as `docs/methods/gossip.md` says.

The expected values follow from that page's rules, and are compared with what the nodes log.
"""

import math
from collections import defaultdict

import networkx as nx
import numpy as np
import pytest

from p2pgan.record.schema import RoundFinished, VectorMixed
from p2pgan.sim.virtual.faults import Outage
from tools.reliability.agreement import PERIOD, ROUND_S, play

SLACK = 1.1
"""A round may outlast that of the fastest machine by a tenth."""


def lengths(played, node):
    """Returns the iterations of each of a node's rounds, by the round's number."""
    rounds = played.of(node, RoundFinished)
    counts = np.diff([0, *(one.iterations for one in rounds)]).tolist()
    return dict(zip((one.round for one in rounds), counts, strict=True))


def timed_lengths(speeds, transfer):
    """Returns each machine's iterations in a round, if the fastest has the speed 1.

    A transfer takes `transfer` times as long as that machine's `PERIOD` iterations.
    """
    for_links = min(3 * transfer * PERIOD, 4 * PERIOD)
    for_neighbors = [need for speed in speeds if (need := 1 / speed / SLACK) <= 2 * PERIOD]
    longest = math.ceil(max(PERIOD, for_links, *for_neighbors))
    return [max(1, min(longest, math.floor(SLACK * longest * speed))) for speed in speeds]


def weights_in_pairs(rounds, partners, *, needs_second_claim):
    """Returns the partner's weight in each merge, by node and round, for rounds of `PERIOD`."""
    progress, missed, weights = defaultdict(float), defaultdict(int), {}
    claims = defaultdict(dict)
    for number in sorted({number for own in rounds.values() for number in own}):
        for node in (node for node in rounds if number in rounds[node]):
            gain = min(1, rounds[node][number] / (PERIOD / 2))
            progress[node] += gain if missed[node] < 3 else gain / 2
            missed[node] += 1
        sent = dict(progress)
        for node in (node for node in rounds if (node, number) in partners):
            own, other = sent[node], sent[partners[node, number]]
            heard = claims[node]
            heard.pop(partners[node, number], None)
            confirmed = [claim + min(2, number - when) for claim, when in heard.values()]
            heard[partners[node, number]] = other, number
            if needs_second_claim:
                other = min(other, max([own, *confirmed]))
            of_own, of_other = (1 / (1 + max(own, other) - one) ** 2 for one in (own, other))
            weights[node, number] = weight = of_other / (of_own + of_other)
            progress[node], missed[node] = (1 - weight) * own + weight * other, 0
    return weights


@pytest.mark.parametrize(
    ("speeds", "transfer"),
    [
        ((1, 0.95, 0.7, 0.3), 0.01),
        ((1, 0.08), 0.01),  # the round grows for the slow machine
        ((1, 0.05), 0.01),  # but not beyond twice its length
        ((1, 0.5), 0.45),  # it grows to three transfers
        ((1, 1), 2),  # but not beyond four times its length
    ],
    ids=str,
)
def test_a_timed_round_has_the_iterations_that_fit_into_the_fastest_machines(speeds, transfer):
    graph = nx.complete_graph(len(speeds))
    nx.set_edge_attributes(graph, transfer, "transfer")
    wanted = timed_lengths(speeds, transfer)
    limit_s = 9 * wanted[0] * ROUND_S / PERIOD
    played = play(graph, {str(node): one for node, one in enumerate(speeds)}, minutes=limit_s / 60)
    for node, length in enumerate(wanted):
        first, *others, last = lengths(played, str(node)).values()
        assert first == 1  # it measures the machine
        assert others[-2:] == [length] * 2
        assert last <= length
        ended_s = max(at_s for at_s, one in played.records[str(node)] if type(one) is RoundFinished)
        assert ended_s <= limit_s + 10 + ROUND_S / PERIOD / speeds[node]


@pytest.mark.parametrize(
    ("graph", "speeds", "frozen_s"),
    [
        (nx.path_graph(2), {"1": 0.2}, 0),
        (nx.cycle_graph(4), {"1": 0.4, "2": 0.25}, 0),
        (nx.path_graph(2), {}, 24),  # one node trains alone, and the other returns far behind
    ],
    ids=["a slow machine", "a ring of unequal machines", "an absence"],
)
def test_networks_count_by_their_progress(graph, speeds, frozen_s):
    outage = Outage(kind="freeze", nodes=frozenset("1"), from_s=5, to_s=5 + frozen_s)
    outages, minutes = [outage] if frozen_s else [], (18 + frozen_s) / 60
    played = play(graph, speeds, outages, minutes=minutes)
    rounds = {node: lengths(played, node) for node in played.generators}
    merges = {
        (node, one.round): one
        for node in rounds
        for one in played.of(node, VectorMixed)
        if one.round in rounds[node]
    }
    partners = {key: one.peer for key, one in merges.items()}
    wanted = weights_in_pairs(rounds, partners, needs_second_claim=len(graph) > 2)
    assert {key: one.weight for key, one in merges.items()} == pytest.approx(wanted, abs=0.002)
    assert len(wanted) >= 5 * len(rounds)
    assert min(wanted.values()) < 0.35


def test_once_a_node_is_known_to_be_dead_the_others_pair_without_it():
    crash = Outage(kind="crash", nodes=frozenset("2"), from_s=3, to_s=math.inf)
    played = play(nx.complete_graph(3), {}, [crash], minutes=0.7, membership={"preset": "lan"})
    merged = {one.round for one in played.of("0", VectorMixed) if one.peer == "1"}
    assert merged.issuperset([*lengths(played, "0")][-6:-2])
