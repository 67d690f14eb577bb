"""Swaps between machines: whatever happens, each network is somewhere, once."""

from functools import partial

import numpy as np
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from p2pgan.mixing.peer_selection import stops
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.gossip.swaps import ASK_AGAIN_S, BOND_TIMER, Swaps
from p2pgan.protocol.messages import Readiness
from p2pgan.protocol.settings import SwapSettings
from tests.protocol.cores import Node, arrival_from
from tests.protocol.party import Party

PAIR = [("A", "B")]
RING = [("A", "B"), ("B", "C"), ("C", "D"), ("D", "A")]
COMPLETE = [("A", "B"), ("A", "C"), ("A", "D"), ("B", "C"), ("B", "D"), ("C", "D")]

ENDS = ("saving", "leaving", "closed")

WAIT_S = 50.0


class Swapping(Party):
    """A party whose discriminators say which one they are; messages vanish and come twice."""

    def __init__(self, edges, **common):
        choices = {"iterations": 40, "exchange_every": 1, **common}
        super().__init__(edges, bundles=(("G",),), exchange="swap", swap=self._swap(), **choices)
        self.work_s[do.Train] = 1.0
        self.born = {}
        """By the life that each discriminator began with, the number in it."""
        for number, member in enumerate(self.members.values()):
            self.bear(member, float(number))

    def _swap(self):
        return SwapSettings(
            nets=("D",),
            every=1,
            average_every=2,
            wait_s=WAIT_S,
            order=lambda trail, around: stops(trail, around, self.rng),
        )

    def bear(self, member, number):
        member.vector["D"] = np.full(3, number, np.float32)
        machine = member.machine
        self.born[machine._trade.held[0]] = number

    def _merge(self, member, order):
        for arrival in order.arrivals:
            if arrival.purpose == "swap":
                data = arrival.data or order.kept[arrival.exchange]
                member.vector["D"] = np.frombuffer(data, np.float32).copy()
        return super()._merge(member, order)

    def take(self, step):
        super().take(step)
        self.check_held()

    def living(self):
        found = {node: member.machine for node, member in self.members.items()}
        return {node: machine for node, machine in found.items() if machine.phase.value not in ENDS}

    def check_held(self):
        """Who is certain of its discriminator has it alone."""
        held = [machine._trade.held for machine in self.living().values()]
        certain = [one.origin for one in held if one.is_certain]
        assert len(certain) == len({*certain}), f"a discriminator is doubled: {held}"

    def check_settled(self):
        """All that live hold one each, and it is the one that they think it is."""
        held = {node: machine._trade.held[0] for node, machine in self.living().items()}
        assert len({*held.values()}) == len(held), f"a discriminator is doubled: {held}"
        for node, origin in held.items():
            if self.living()[node]._trade._next is None and self.members[node].work is None:
                assert self.members[node].vector["D"][0] == self.born[origin]

    def is_settled(self):
        """Whether no swap is under way."""
        return all(machine._trade._bond is None for machine in self.living().values())

    def disturb(self, data, *, kills):
        """One thing that goes wrong."""
        caller, callee = data.draw(st.sampled_from(sorted(self.connections)))
        connection = self.connections[caller, callee]
        whats = ["down", "vanish", "vanish", "repeat", "timer", *(["kill"] if kills else [])]
        what = data.draw(st.sampled_from(whats))
        queue = connection.back if data.draw(st.booleans()) else connection.forward
        if what == "down" and connection.is_up:
            self.take(("down", caller, callee))
        elif what == "vanish" and queue:
            queue.popleft()
        elif what == "repeat" and queue:
            queue.appendleft(queue[0])
        elif what == "timer" and (timers := [t for t in self.timers() if t[2] != BOND_TIMER]):
            self.take(timers[0])
        elif what == "kill" and len(self.living()) > 1:
            self.tell(caller, ev.Abort())


QUICK = settings(max_examples=60, deadline=None, suppress_health_check=[HealthCheck.too_slow])


@pytest.mark.slow
@QUICK
@given(data=st.data())
def test_no_discriminator_is_lost_or_doubled(data):
    """After every step: messages and acknowledgments that are lost or repeated, connections that
    break and come back, nodes that die amid a swap."""
    edges = data.draw(st.sampled_from([PAIR, RING, COMPLETE]))
    party = Swapping(edges, seed=data.draw(st.integers(0, 2**32 - 1)), wait_s=1.0)
    party.start()
    for _ in range(data.draw(st.integers(0, 25), label="disturbances")):
        quiet = iter(range(data.draw(st.integers(0, 40))))
        party.settle(until=partial(ran_out, quiet))
        party.disturb(data, kills=True)
    party.settle(until=lambda: party.is_settled() or len(party.living()) < 2)
    party.check_settled()
    party.settle()
    party.check_closed()


def ran_out(steps):
    return next(steps, None) is None


@pytest.mark.parametrize("edges", [PAIR, RING, COMPLETE])
@pytest.mark.parametrize("seed", range(3))
def test_every_discriminator_goes_round(edges, seed):
    """Undisturbed, all swap in nearly every round, and each discriminator sees every node."""
    party = Swapping(edges, seed=seed, iterations=30)
    seen = {origin: set() for origin in party.born}

    def look():
        for node, machine in party.living().items():
            seen[machine._trade.held[0]].add(node)
        return False

    party.start()
    party.settle(until=look)
    party.check_closed()
    party.check_accounts()
    assert all(nodes == {*party.members} for nodes in seen.values())
    swaps = [fields for _, fields in party.logged("vector_mixed") if "purpose" in fields]
    assert len(swaps) > 0.8 * 29 * len(party.members)
    assert all(fields["bytes"] == 12 for fields in swaps)


def test_who_is_slow_ends_with_the_others():
    """Alone it would forget what it has learned."""
    party = Swapping(COMPLETE, seed=1, iterations=30)
    party.slower["D"] = 10.0
    party.start()
    party.settle()
    party.check_closed()
    stops = {node: member.kinds("node_stopped")[0] for node, member in party.members.items()}
    assert {fields["reason"] for fields in stops.values()} == {"finished"}
    assert stops["D"]["iterations"] < 30
    assert max(fields["iterations"] for fields in stops.values()) == 30
    assert party.members["D"].machine.statistics().lonely_rounds <= 1


def test_late_nodes_make_half_and_end_with_the_others():
    """Among each other they would forget what the others have. But a liar must not end a run that
    has just begun."""
    party = Swapping(COMPLETE, seed=1, iterations=30)
    party.slower |= {"C": 10.0, "D": 10.0}
    party.start()
    party.settle()
    party.check_closed()
    stops = {node: member.kinds("node_stopped")[0] for node, member in party.members.items()}
    assert {fields["reason"] for fields in stops.values()} == {"finished"}
    assert {stops[node]["iterations"] for node in "CD"} <= {15, 16}


def test_who_ends_while_it_is_scored_tells_its_neighbors():
    """They would wait for it otherwise, and not count it."""
    party = Swapping(COMPLETE, seed=1, iterations=30, is_scored=lambda round: round == 28)
    party.slower["D"] = 2.0
    party.work_s[do.Score] = 50.0
    party.start()
    party.settle()
    party.check_closed()
    stops = {node: member.kinds("node_stopped")[0] for node, member in party.members.items()}
    assert stops["D"]["iterations"] < 30
    machines = [member.machine for member in party.members.values()]
    assert all(machine._trade._is_done for machine in machines)


def test_who_has_ended_stays_so():
    """Though one of those that were done is met anew while it scores."""
    party = Swapping(COMPLETE, seed=1, iterations=30)
    party.slower["D"] = 3.0
    party.work_s[do.Score] = 50.0
    party.start()
    late = party.members["D"]
    party.settle(until=lambda: late.phase == "scoring")
    ended = late.machine.statistics().iterations
    party.take(("down", "D", "A"))
    party.settle(until=lambda: late.machine.is_ready("A"))
    late.done_s = party.now
    party.settle()
    party.check_closed()
    assert late.kinds("node_stopped")[0]["iterations"] == ended < 30


def test_nobody_waits_for_who_is_paused():
    party = Swapping(PAIR, iterations=40)
    a, b = (party.members[node].machine for node in "AB")
    party.start()
    party.settle(until=lambda: a.statistics().round >= 3)
    party.tell("B", ev.PauseRequested())
    begun_s, begun = party.now, a.statistics().round
    party.settle(until=lambda: a.statistics().round >= begun + 10)
    assert party.now < begun_s + 2 * ASK_AGAIN_S + 11
    assert b.statistics().phase == "paused"
    lonely = a.statistics().lonely_rounds
    assert lonely >= 8
    party.tell("B", ev.ResumeRequested())
    party.settle()
    assert a.statistics().lonely_rounds <= lonely + 2
    party.check_closed()


def test_patience_ends():
    """B is frozen with its connections standing: A trains on, and is bound no longer than it is."""
    party = Swapping(PAIR, iterations=20)
    party.start()
    party.settle(until=lambda: party.members["A"].machine.statistics().round >= 3)
    party.frozen.add("B")
    begun_s = party.now
    party.settle(until=lambda: party.members["A"].machine.statistics().lonely_rounds == 2)
    assert begun_s + WAIT_S <= party.now <= begun_s + 2 * WAIT_S + 5
    party.frozen.clear()
    party.settle()
    party.check_closed()
    party.check_accounts()


def test_a_return_that_cannot_be_taken_goes_back():
    """Its numbers are refused: both have their own again."""
    refuses = {node: {"inspect": refuse_returns} for node in "AB"}
    party = Swapping(PAIR, iterations=6, overrides=refuses)
    party.start()
    party.settle(until=lambda: bool(party.logged("vector_returned")) and party.is_settled())
    party.check_settled()
    held = {node: machine.held.origin for node, machine in party.living().items()}
    assert held == {node: f"{node}.{node}-boot-o" for node in "AB"}
    party.settle()
    party.check_closed()


def refuse_returns(arrival, round_):
    del round_
    return "norm" if arrival.answers else ""


def waiting():
    """Returns a node that has offered a swap to `B`, and its strategy."""
    swap = SwapSettings(
        nets=("D",), every=1, average_every=2, wait_s=WAIT_S, order=lambda trail, peers: peers
    )
    node = Node(bundles=(("G",),), exchange="swap", swap=swap)
    swaps = Swaps(*node.parts)
    swaps.send(["B", "C"], 1)
    assert swaps.waits_for() == ["B"]
    return node, swaps


def bound():
    """Returns the same once the node has sent its discriminator to `B`, and that transfer."""
    node, swaps = waiting()
    for state in ("busy", "free"):
        offer = Readiness(clock=0, state=state, round=1)
        swaps.hear(node.neighborhood.links["B"], offer, is_away=False)
    (order,) = node.sent()
    assert swaps.held.partner == "B"
    return node, swaps, order


def test_a_bound_node_takes_only_the_return_of_its_own_swap():
    _, swaps, order = bound()
    assert swaps.unwanted(arrival_from("C", "swap")) == "busy"
    assert swaps.unwanted(arrival_from("C", "swap", answers=order.exchange)) == "late"
    assert swaps.unwanted(arrival_from("B", "swap", answers="A.boot.77")) == "late"
    assert swaps.unwanted(arrival_from("B", "swap", answers=order.exchange)) == ""


@pytest.mark.parametrize(
    ("fate", "reason"), [("dies", "peer_lost"), ("restarts", "restarted"), ("spoils", "late")]
)
def test_a_node_whose_partner_fails_keeps_its_network_and_is_free_again(fate, reason):
    node, swaps, order = bound()
    if fate == "spoils":
        swaps.failed_gate("B", "digest")
    else:
        node.disconnect("B")
        swaps.lost("B")
        assert swaps.held.partner == "B"
    if fate == "dies":
        swaps.fired(BOND_TIMER)
    elif fate == "restarts":
        swaps.welcomed(node.connect("B", boot="another"))
    assert swaps.held == (order.origin, "", True)
    assert [fields["reason"] for fields in node.logged("vector_dropped")] == [reason]
    assert swaps.waits_for() == ["C" if fate == "dies" else "B"]


def test_a_swap_outlasts_a_broken_connection_and_a_slow_partner():
    node, swaps, order = bound()
    node.disconnect("B")
    node.core.now = 7.0
    swaps.lost("B")
    assert node.timer(BOND_TIMER) == 7.0 + WAIT_S
    swaps.welcomed(node.connect("B"))
    assert [one.exchange for one in node.told(do.Resend)] == [order.exchange]
    node.core.now += WAIT_S
    swaps.fired(BOND_TIMER)
    assert (swaps.held.partner, node.timer(BOND_TIMER)) == ("B", 7.0 + 2 * WAIT_S)


def test_the_next_neighbor_is_asked_when_the_asked_one_is_lost():
    node, swaps = waiting()
    node.disconnect("B")
    swaps.lost("B")
    assert swaps.waits_for() == ["C"]
    assert [message.state for message in node.said("C")] == ["free"]


def test_a_hurried_node_withdraws_its_offer_but_awaits_a_network_that_it_is_owed():
    node, swaps = waiting()
    swaps.hurry()
    assert (swaps.is_waiting, node.said("B")[-1].state) == (False, "taken")
    node, swaps, _ = bound()
    swaps.hurry()
    assert (swaps.is_waiting, node.timer("patience")) == (True, node.settings.drain_s)
