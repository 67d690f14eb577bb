"""Vectors in doubt: repeated until somebody decides, and then never more."""

from itertools import pairwise

import pytest

from p2pgan.mixing.averaging import SumWeights
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.messages import VectorAck, Welcome
from p2pgan.protocol.vectors.exchanges import (
    ANSWERS,
    RESEND_FIRST_S,
    RESEND_MAX_S,
    RESEND_MIN_S,
    RESEND_TIMER,
    Parcel,
    Retransmitter,
)
from tests.protocol.cores import Node
from tests.protocol.party import Party


@pytest.fixture
def party():
    """B takes what A sends, and its answers are lost."""
    rules = {node: {"weighting": SumWeights(conserves=True)} for node in "AB"}
    party = Party([("A", "B")], exchange="mass", overrides=rules, iterations=400)
    party.work_s[do.Train] = 1.0
    party.start()
    party.settle(until=lambda: bool(doubts_of(party).by_peer))
    party.frozen.add("B")
    return party


def doubts_of(party):
    machine = party.members["A"].machine
    return machine._trade._doubts


def test_waits_double_up_to_a_limit(party):
    machine, sent_s = party.members["A"].machine, [party.now]
    (doubt,) = doubts_of(party).by_peer.values()
    for _ in range(8):
        told = machine.handle(ev.TimerFired(name=RESEND_TIMER), doubt.due_s)
        assert [one.exchange for one in told if isinstance(one, do.Resend)] == [doubt.out.exchange]
        sent_s.append(doubt.due_s - doubt.wait_s)
    waits = [b - a for a, b in pairwise(sent_s)]
    assert waits[0] == RESEND_FIRST_S
    assert waits == sorted(waits)
    assert waits[-1] == RESEND_MAX_S


def test_an_answer_ends_it_and_the_vector_is_forgotten(party):
    machine = party.members["A"].machine
    (exchange,) = [doubt.out.exchange for doubt in doubts_of(party).by_peer.values()]
    ack = VectorAck(clock=9, exchange=exchange, accepted=True)
    told = machine.handle(ev.Answered(peer="B", message=ack), party.now + 1)
    assert [one.exchange for one in told if isinstance(one, do.Forget)] == [exchange]
    assert not doubts_of(party).by_peer


def test_another_life_of_its_receiver_knows_nothing_of_it(party):
    machine = party.members["A"].machine
    machine.handle(ev.LinkDown(peer="B"), party.now)
    assert doubts_of(party).by_peer
    machine.handle(ev.LinkUp(peer="B"), party.now)
    welcome = Welcome(clock=9, node="B", boot="another", round=0)
    told = machine.handle(ev.Answered(peer="B", message=welcome), party.now)
    dropped = [one for one in told if isinstance(one, do.Record) and one.kind == "vector_dropped"]
    assert [one.fields["reason"] for one in dropped] == ["restarted"]
    assert not doubts_of(party).by_peer


@pytest.mark.parametrize(
    ("took_s", "wait_s"),
    [(0.01, RESEND_MIN_S), (2.0, ANSWERS * 2.0), (RESEND_FIRST_S + 1, RESEND_FIRST_S)],
    ids=["fast", "slow", "after a repetition"],
)
def test_the_wait_follows_the_answers_to_vectors_that_were_sent_once(took_s, wait_s):
    node = Node()
    doubts = Retransmitter(node.core, node.neighborhood, node.exchanges)

    def send():
        doubts.begin(node.exchanges.send("B", ("G",), round=1, parcel=Parcel(purpose="mass")))
        doubts.set_timer()

    send()
    node.core.now = took_s
    doubts.fired(RESEND_TIMER)
    doubts.accepted(node.answer(*node.sent()))
    send()
    assert node.timer(RESEND_TIMER) == took_s + wait_s
