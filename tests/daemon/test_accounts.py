import random

import networkx as nx
import pytest
from msgspec.structs import replace

from p2pgan.daemon.accounts import Accounts
from p2pgan.protocol.frames import decode, encode
from p2pgan.record import schema
from p2pgan.record.presence import Presence


class Group:
    """Sites on a graph, whose messages arrive at once."""

    def __init__(self, graph):
        self.graph, self.messages = nx.relabel_nodes(graph, str), 0
        nodes = [*self.graph]
        self.sites = {n: Accounts(n, nodes, lambda n=n: [*self.graph[n]]) for n in nodes}
        self.seen = {node: Presence() for node in nodes}

    def write(self, site, body, now):
        queue = [(site, order) for order in self.sites[site].follow(body, now)]
        for sender, order in queue:
            self.messages += 1
            told, _ = decode(encode(order.message))
            account, onward = self.sites[order.peer].hear(sender, told, now)
            queue += [(order.peer, one) for one in onward]
            if account:
                self.seen[order.peer].add(order.peer, account, now)


def told_by(site, members, now=0.0):
    (order,) = Accounts(site, members, lambda: ["a"]).due(now)
    return order.message


@pytest.mark.parametrize("seed", range(10))
def test_every_site_learns_when_each_other_one_has_paused(seed):
    rng = random.Random(seed)
    group = Group(nx.connected_watts_strogatz_graph(rng.randint(4, 9), 3, 0.5, seed=seed))
    spans = {site: (rng.randrange(1, 50), rng.randrange(50, 99)) for site in group.sites}
    changes = [(a, site, "paused") for site, (a, _) in spans.items()]
    changes += [(b, site, "up") for site, (_, b) in spans.items()]
    for now, site, state in sorted(changes):
        group.write(site, schema.StateChanged(state=state), now)
    for site, seen in group.seen.items():
        others = {one: [span] for one, span in spans.items() if one != site}
        assert {one: seen.spans(one, "paused") for one in others} == others


def test_on_a_complete_overlay_an_account_crosses_each_link_once():
    group = Group(nx.complete_graph(8))
    group.write("0", schema.StateChanged(state="paused"), 1)
    assert group.messages == 7


def test_a_site_that_returns_hears_what_it_has_missed():
    group = Group(nx.path_graph(3))
    group.graph.remove_edge("1", "2")
    group.write("0", schema.StateChanged(state="paused"), 10)
    group.graph.add_edge("1", "2")
    group.write("1", schema.PeerJoined(peer="2"), 25)
    assert group.seen["2"].changes("0") == [(10, "paused")]


def test_a_restarted_site_tells_only_the_training_that_it_has_kept():
    accounts = Accounts("b", "ab", lambda: ["a"])
    accounts.note(schema.RoundFinished(round=11, iterations=220), 0)
    accounts.rewind(100)
    assert accounts.due(1)[0].message.account.iterations == 100


def test_accounts_of_strangers_are_dropped_and_a_flood_is_cut_short():
    ours, told = Accounts("a", "abc", list), told_by("b", "abc")
    assert ours.hear("b", told_by("z", "az"), 0) == (None, [])
    assert ours.hear("b", told_by("a", "ab"), 0) == (None, [])
    taken = [ours.hear("b", replace(told, number=number), 0)[0] for number in range(1000)]
    assert 0 < sum(map(bool, taken)) <= 32


def test_a_high_number_from_another_member_does_not_silence_a_site():
    ours, told = Accounts("a", "abc", list), told_by("b", "abc")
    ours.hear("c", replace(told, number=2**60), 0)
    assert ours.hear("b", told, 1)[0] == told.account


def test_an_account_of_a_large_group_with_long_names_fits_a_message():
    names = [f"{number:0100}" for number in range(256)]
    accounts = Accounts(names[0], names, lambda: names[1:])
    for name in names[1:]:
        accounts.note(schema.VectorSent(peer=name, round=1, nets=[], exchange="e", bytes=9), 0)
        accounts.note(schema.PeerLost(peer=name, reason="silent"), 0)
    assert decode(encode(accounts.due(1)[0].message))[0].account.links
