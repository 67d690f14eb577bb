"""Workers that come while the run is on."""

import pytest

from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.coordinator import roster
from p2pgan.protocol.messages import Inquire, Invitation, Refuse, Rumors

OPEN = {"arrivals": {}}
BUSY = {do.Criticise: 0.2, do.Train: 0.2}
"""Time passes, so that who has to wait a second is not too late."""
LONG = {**OPEN, "iterations": 60, "exchange_every": 2, "work_s": BUSY}


def moved_to(star, node):
    return [f for name, f in star.logged("vector_mixed") if (name, f["purpose"]) == (node, "move")]


def updates_of(star, node):
    """Rounds that a worker's updates went into."""
    told = star.coordinator.kinds("vector_mixed")
    return [fields["round"] for fields in told if fields["peer"] == node]


def asked(star, node="coordinator"):
    """What somebody is told who asks what run this is."""
    inquire = ev.Received(route=b"stranger", message=Inquire(clock=0, protocol=6))
    told = star.members[node].machine.handle(inquire, star.now)
    (answer,) = [i.message for i in told if isinstance(i, do.Reply)]
    return answer


def test_who_comes_takes_part_in_the_next_round(star_of):
    star = star_of(2, "fl", **LONG)
    star.start()
    star.settle(until=lambda: len(star.coordinator.kinds("round_finished")) == 3)
    star.join("new")
    star.settle()
    star.check_closed()
    star.check_accounts()
    assert updates_of(star, "new")[0] <= 6
    assert updates_of(star, "new")[-1] == 30
    assert updates_of(star, "w0") == [*range(1, 31)], "nobody is disturbed"
    assert {"nodes": 4, "edges": 3} in star.coordinator.kinds("overlay_changed")


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("system", ["sync", "async"])
def test_with_who_comes_there_is_a_discriminator_more(star_of, system, seed):
    """It begins as a copy of a live one, and moves from then on as the others do."""
    star = star_of(3, system, **LONG, seed=seed)
    star.start()
    star.settle(until=lambda: len(star.coordinator.learned) > 10)
    star.join("new")
    star.settle()
    star.check_closed()
    star.check_accounts()
    served = {slot for slots in star.coordinator.served[-12:] for slot in slots}
    assert served == {0, 1, 2, 3}
    first, *later = moved_to(star, "new")
    assert first["peer"] in ("w0", "w1", "w2")
    assert later, "discriminators of others come"
    assert [f for node in star.founders for f in moved_to(star, node) if f["peer"] == "new"]
    assert star.now <= 61 * 0.2 + 0.01, "nobody waits"


def test_where_their_number_is_set_who_comes_gets_its_turn(star_of):
    star = star_of(3, "sync", slots=2, **LONG)
    star.start()
    star.settle(until=lambda: len(star.coordinator.learned) > 10)
    star.join("new")
    star.settle()
    star.check_closed()
    assert {slot for slots in star.coordinator.served for slot in slots} == {0, 1}
    assert moved_to(star, "new")


def test_two_that_come_know_each_other(star_of):
    star = star_of(2, "sync", **LONG)
    star.start()
    star.settle(until=lambda: len(star.coordinator.learned) > 10)
    star.join("x")
    star.join("y")
    star.settle(until=lambda: len(star.coordinator.learned) > 30)
    assert star.members["x"].machine.is_ready("y")
    assert star.members["y"].machine.is_ready("x")
    star.settle()
    star.check_closed()
    assert star.coordinator.learned[-1][1] == (0, 1, 2, 3)


@pytest.mark.slow
def test_who_cannot_reach_a_worker_waits_and_disturbs_nobody(star_of):
    """Its key is not known there yet, say."""
    star = star_of(3, "sync", **{**LONG, "iterations": 300})
    is_started, apart = star._is_started, {"w0", "new"}
    star._is_started = lambda a, b: is_started(a, b) and {a, b} != apart
    star.start()
    star.join("new")
    star.settle(until=lambda: len(star.coordinator.learned) > 100)
    assert not moved_to(star, "new")
    assert {slots for _, slots in star.coordinator.learned} == {(0, 1, 2)}
    assert not star.logged("vector_dropped")
    star.kill("w0")
    star.settle(until=lambda: len(star.coordinator.learned) > 200)
    assert moved_to(star, "new"), "who is gone need not be met"
    star._is_started = is_started
    star.restart("w0")
    star.settle()
    star.check_closed()
    assert star.coordinator.learned[-1][1] == (0, 1, 2, 3)


@pytest.mark.slow
@pytest.mark.parametrize("system", ["fl", "sync"])
def test_who_came_can_go_and_come_back(star_of, system):
    star = star_of(2, system, **{**LONG, "iterations": 200})
    star.start()
    star.join("new")
    star.settle(until=lambda: star.coordinator.machine._round > 10)
    star.tell("new", ev.StopRequested())
    star.settle(until=lambda: star.members["new"].close is not None)
    star.settle(until=lambda: star.coordinator.machine._round > 20)
    star.restart("new")
    star.settle(until=lambda: star.coordinator.machine._round > 40)
    assert star.members["new"].machine._iterations > 0
    assert not star.members["new"].kinds("peer_refused"), "others may call it before it knows them"
    star.settle()
    star.check_closed()
    assert star.coordinator.close.reason == "finished"


@pytest.mark.parametrize("system", ["fl", "sync"])
def test_a_coordinator_that_comes_back_knows_who_came(star_of, system):
    """By its checkpoint; the address of the newcomer stands nowhere else."""
    star = star_of(2, system, **LONG, alone_s=500.0)
    star.start()
    star.join("new")
    star.settle(until=lambda: star.coordinator.machine._round > 10)
    member = star.coordinator
    star.kill("coordinator")
    star.restart("coordinator", member.states[-1])
    star.settle(until=lambda: star.coordinator.machine._round > 20)
    star.settle()
    star.check_closed()
    assert star.members["new"].close.reason == "finished"
    if system == "fl":
        assert updates_of(star, "new")[-1] == 30
    else:
        assert star.coordinator.learned[-1][1] == (0, 1, 2)


def test_one_that_has_lost_its_checkpoint_lets_them_in_again(star_of):
    star = star_of(2, "fl", **LONG, alone_s=500.0)
    star.start()
    star.join("new")
    star.settle(until=lambda: star.coordinator.machine._round > 10)
    star.kill("coordinator")
    star.restart("coordinator")
    star.settle()
    star.check_closed()
    assert updates_of(star, "new")[-1] == 30


def test_who_is_elsewhere_now_is_called_there(star_of):
    star = star_of(2, "sync", **LONG)
    star.start()
    star.join("new")
    star.settle(until=lambda: len(star.coordinator.learned) > 10)
    star.kill("new")
    star.overrides["new"] = {"address": "tcp://elsewhere:1"}
    for node in ("coordinator", "w0", "w1"):
        del star.connections[node, "new"]  # nobody is there any more
    dialled = []
    obey = star._obey

    def note(node, member, instruction):
        if isinstance(instruction, do.Dial) and instruction.peer == "new":
            dialled.append((node, instruction.address))
        obey(node, member, instruction)

    star._obey = note
    star.restart("new")
    star.settle()
    star.check_closed()
    assert {*dialled} == {(node, "tcp://elsewhere:1") for node in ("coordinator", "w0", "w1")}


@pytest.mark.parametrize(
    ("arrivals", "why"), [("masks are agreed on", "masks"), ({"knows": lambda node: False}, "")]
)
def test_who_may_not_come_is_refused(star_of, arrivals, why):
    star = star_of(2, "fl", arrivals=arrivals, iterations=20)
    star.start()
    star.settle(until=lambda: star.coordinator.machine._round > 2)
    if why:
        refusal = asked(star)
        assert isinstance(refusal, Refuse)
        assert why in refusal.text
    star.join("new")
    star.settle()
    assert star.members["new"].close.reason == "refused"
    assert "new" not in star.coordinator.machine._neighborhood.links
    assert star.coordinator.close.reason == "finished"


def test_a_newcomer_is_told_who_is_there(star_of):
    told = []

    def charter(rows):
        told.append([(row.node, row.state) for row in rows])
        return b"the run"

    star = star_of(2, "fl", arrivals={"charter": charter}, wait_s=0.0, iterations=20)
    star.start("coordinator", "w0")
    star.settle(until=lambda: star.coordinator.machine._round > 2)
    answer = asked(star)
    assert isinstance(answer, Invitation)
    assert answer.data == b"the run"
    assert told == [[("coordinator", "alive"), ("w0", "alive"), ("w1", "left")]]
    refusal = asked(star, "w0")
    assert isinstance(refusal, Refuse)
    assert "`coordinator` lets workers in" in refusal.text


def test_there_is_a_limit(star_of, monkeypatch):
    monkeypatch.setattr(roster, "MOST_WORKERS", 3)
    star = star_of(2, "fl", **LONG)
    star.start()
    star.join("x")
    star.settle(until=lambda: star.coordinator.machine._round > 2)
    refusal = asked(star)
    assert isinstance(refusal, Refuse)
    assert "3 workers, which is the most" in refusal.text
    star.join("y")
    star.settle()
    assert star.members["y"].close.reason == "refused"
    assert star.members["x"].close.reason == "finished"


def test_only_the_coordinator_is_believed(star_of):
    star = star_of(2, "sync", **LONG)
    star.start()
    star.settle(until=lambda: len(star.coordinator.learned) > 3)
    links = star.members["w0"].machine._neighborhood.links
    row = star.coordinator.machine._register.rows["w1"]
    told = Rumors(clock=1, rows=(type(row)(node="liar", address="tcp://liar:1"),))
    star.tell("w0", ev.Received(route=links["w1"].route, message=told))
    assert links.keys() == {"coordinator", "w1"}
    assert links["w1"].faults == 1
