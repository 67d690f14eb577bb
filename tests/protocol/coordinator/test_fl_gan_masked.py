"""FL-GAN's coordinator where updates are masked, with workers that drop out of a round anywhere."""

import pytest

from p2pgan.errors import LocalProtocolError
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import VectorError, split
from p2pgan.protocol.timers import DeadlineSettings
from p2pgan.protocol.vectors.exchanges import Parcel

LIMITS = {"deadline": DeadlineSettings(first_s=4.0, min_s=1.0), "lost_after_s": 10.0}


def slot_of(star):
    """The question that the coordinator asks."""
    return int(star.coordinator.machine._slot)


def asks(star, slot):
    """Whether it waits for answers to a question."""
    return lambda: star.coordinator.phase == "collecting" and slot_of(star) == slot


@pytest.mark.always
@pytest.mark.parametrize("seed", range(4))
def test_every_round_has_its_sum(masked_star_of, seed):
    star = masked_star_of(4, seed=seed)
    star.start()
    star.settle()
    star.check_closed()
    star.check_accounts()
    assert star.sums == [(1, 10), (2, 10), (3, 10)]
    mixed = star.coordinator.kinds("vector_mixed")
    assert [f["peer"] for f in mixed] == star.names * 3
    assert {f["purpose"] for f in mixed} == {"masked"}
    assert not star.logged("sum_failed")
    assert not star.logged("vector_dropped")


@pytest.mark.parametrize("slot", [0, 1, 2, 3])
@pytest.mark.parametrize("seed", range(3))
def test_a_worker_that_dies_in_any_question_spoils_nothing(masked_star_of, slot, seed):
    """Its update counts if it has come, and the others' sum is right."""
    star = masked_star_of(4, seed=seed, alone_s=99.0)
    star.start()
    star.settle(until=asks(star, slot))
    star.kill("w1")
    star.settle()
    star.check_accounts()
    assert star.coordinator.close.reason == "finished"
    assert star.now == 0.0, "nobody is waited for whose connection is gone"
    assert star.sums == [(1, 10 if slot == 3 else 8), (2, 8), (3, 8)]


@pytest.mark.slow
@pytest.mark.parametrize("slot", [1, 2, 3])
def test_a_worker_that_hangs_costs_the_deadline(masked_star_of, slot):
    star = masked_star_of(4, **LIMITS, alone_s=99.0)
    star.start()
    star.settle(until=asks(star, slot))
    star.frozen.add("w2")
    star.settle(until=lambda: star.sums != [])
    assert star.now == 4.0
    assert star.sums == [(1, 10 if slot == 3 else 7)]
    star.frozen.clear()
    star.settle()
    star.check_closed()
    star.check_accounts()
    assert star.sums[-1] == (3, 10), "it is back"


@pytest.mark.slow
@pytest.mark.parametrize("slot", [1, 2, 3])
def test_a_round_with_too_few_left_is_played_again(masked_star_of, slot):
    star = masked_star_of(4, alone_s=99.0)
    star.start()
    star.settle(until=asks(star, slot))
    for name in ("w0", "w3"):
        star.kill(name)
    star.settle(until=lambda: star.coordinator.kinds("sum_failed") != [])
    assert not star.sums
    star.restart("w0")
    star.killed.clear()
    star.settle()
    star.killed |= {"w0", "w3"}
    star.check_accounts()
    assert star.coordinator.close.reason == "finished"
    assert star.sums == [(1, 6), (2, 6), (3, 6)]
    (failed,) = star.coordinator.kinds("sum_failed")
    assert failed["round"] == 1


def test_with_too_few_workers_it_saves_and_ends(masked_star_of):
    star = masked_star_of(4, alone_s=7.0, wait_s=1.0)
    star.start()
    star.settle(until=lambda: len(star.sums) == 1)
    for name in ("w0", "w3"):
        star.kill(name)
    star.settle()
    assert star.coordinator.close.reason == "alone"
    assert "3 workers" in star.coordinator.close.failure
    assert star.coordinator.kinds("checkpoint_saved")
    assert len(star.sums) == 1


def test_of_more_than_are_needed_the_late_send_no_update(masked_star_of):
    star = masked_star_of(5, most=3, seed=2, rule={"select": lambda ready, round_: (ready, 3)})
    star.start()
    star.settle()
    star.check_closed()
    star.check_accounts()
    assert len(star.sums) == 3
    sent = [f for _, f in star.logged("vector_sent") if f["purpose"] == "masked"]
    assert len(sent) == 9


def test_the_deadline_follows_trainings_and_not_what_is_said_about_masks(masked_star_of):
    star = masked_star_of(3, **LIMITS, alone_s=999.0, work_s={do.Train: 50.0})
    star.start()
    star.settle()
    assert len(star.sums) == 3
    assert not star.coordinator.kinds("peer_suspected")
    assert star.coordinator.machine._deadline.limit_s >= 75.0


def test_slow_workers_are_waited_for_where_the_others_are_too_few(masked_star_of):
    star = masked_star_of(
        3, **LIMITS, alone_s=999.0, iterations=8, work_s={do.Train: 2.0}, slower={"w2": 1.0}
    )
    star.start()
    star.settle(until=lambda: len(star.sums) == 3)
    star.slower["w2"] = 4.0
    star.settle()
    assert star.sums[-1] == (4, 6)
    assert not star.logged("sum_failed")


def test_who_has_diverged_is_left_out(masked_star_of):
    star = masked_star_of(4)
    star.diverged.add("w1")
    star.start()
    star.settle()
    star.check_closed()
    assert star.sums == [(1, 8), (2, 8), (3, 8)]
    dropped = star.coordinator.kinds("vector_dropped")
    assert {(f["peer"], f["reason"]) for f in dropped} == {("w1", "not_finite")}


@pytest.mark.parametrize("slot", [1, 3])
def test_it_can_be_stopped_amid_a_round_and_goes_on(masked_star_of, slot):
    star = masked_star_of(3)
    star.start()
    star.settle(until=lambda: len(star.sums) == 1)
    star.settle(until=asks(star, slot))
    member = star.coordinator
    star.tell("coordinator", ev.StopRequested())
    star.settle(until=lambda: member.close is not None)
    star.restart("coordinator", member.states[-1])
    star.settle()
    star.check_closed()
    star.check_accounts()
    assert star.sums == [(1, 6), (2, 6), (3, 6)]


@pytest.mark.parametrize(
    ("slot", "change"),
    [
        (0, {"purpose": "update", "nets": ("G", "D")}),
        (1, {"purpose": "masked", "nets": ("G", "D")}),
        (2, {"purpose": "shares"}),
        (1, {"purpose": "shares", "slot": 2}),
        (1, {"purpose": "shares", "origin": "w1"}),
        (3, {"purpose": "shares", "slot": 7}),
    ],
)
def test_what_was_not_asked_for_is_refused(masked_star_of, slot, change):
    star = masked_star_of(3)
    star.start()
    star.settle(until=asks(star, slot))
    machine = star.coordinator.machine
    link = machine._neighborhood.links["w0"]
    given = {"nets": (), "slot": slot, "peer": "coordinator", "exchange": "x", "clock": 1}
    order = do.SendVector(**{**given, "round": 1, **change})
    ((chunk, _),) = split(bytes(32), order, chunk_bytes=64)
    with pytest.raises(VectorError):
        machine.admit(link, chunk)


def question(star, worker, slot, data):
    """The coordinator asks something out of turn."""
    machine = star.coordinator.machine
    sent = [i for i in _send(machine, worker, slot, data) if isinstance(i, do.SendVector)]
    for order in sent:
        star._send_vector("coordinator", order, order.data)


def _send(machine, worker, slot, data):
    parcel = Parcel(purpose="relay", slot=slot, data=data)
    machine._exchanges.send(worker, (), round=machine._round + 1, parcel=parcel)
    return machine._core.take()


def test_a_question_during_a_training_is_refused(masked_star_of):
    star = masked_star_of(3, work_s={do.Train: 1.0})
    star.start()
    star.settle(until=lambda: star.members["w0"].phase == "training")
    question(star, "w0", 1, bytes(84))
    star.settle()
    star.check_closed()
    dropped = star.members["w0"].kinds("vector_dropped")
    assert [(f["purpose"], f["reason"]) for f in dropped] == [("relay", "late")]
    assert [round_ for round_, _ in star.sums] == [1, 2, 3]


def test_a_worker_that_was_asked_wrongly_says_why_and_nothing_more(masked_star_of):
    """The round goes on without it."""
    star = masked_star_of(4, alone_s=99.0)
    star.start()
    w0 = star.members["w0"]
    star.settle(until=lambda: w0.phase == "waiting" and w0.machine._playing == 1)
    question(star, "w0", 3, bytes(4))
    star.settle()
    told = w0.kinds("sum_failed")
    assert {f["round"] for f in told} == {1}
    assert all("out of order" in f["reason"] for f in told)
    assert star.now == 0.0, "nobody waits for it"
    assert star.sums[0] == (1, 9)
    assert star.sums[-1] == (3, 10)


def test_clipped_values_are_told_at_home_and_nowhere_else(masked_star_of):
    star = masked_star_of(3)
    star.start()
    w0 = star.members["w0"]
    star.settle(until=lambda: isinstance(w0.work, do.Mask) and w0.work.relayed.slot == 2)
    w0.work = None
    told = w0.machine.handle(ev.Packed(data=bytes(32), number=5), star.now)
    (sent,) = [i for i in told if isinstance(i, do.SendVector)]
    assert (sent.purpose, sent.number) == ("masked", 0)
    (record,) = [i for i in told if isinstance(i, do.Record) and i.kind == "update_clipped"]
    assert record.fields == {"round": 1, "values": 5}


@pytest.mark.parametrize("size", [0, 28, 36])
def test_a_masked_update_has_the_size_of_a_model(masked_star_of, size):
    star = masked_star_of(3)
    star.start()
    w0 = star.members["w0"]
    star.settle(until=lambda: isinstance(w0.work, do.Mask) and w0.work.relayed.slot == 2)
    with pytest.raises(LocalProtocolError):
        w0.machine.handle(ev.Packed(data=bytes(size)), star.now)


def test_questions_come_from_the_coordinator_alone(masked_star_of):
    star = masked_star_of(3)
    star.start()
    star.settle(until=lambda: star.members["w0"].phase == "training")
    machine = star.members["w0"].machine
    order = do.SendVector(
        peer="w0", exchange="x", nets=(), round=1, clock=1, purpose="relay", slot=1
    )
    ((chunk, _),) = split(bytes(84), order, chunk_bytes=99)
    links = machine._neighborhood.links
    assert machine.admit(links["coordinator"], chunk) == 84
    with pytest.raises(VectorError):
        machine.admit(links["w1"], chunk)


def test_a_new_coordinator_finds_no_answers_to_the_old_one(masked_star_of):
    star = masked_star_of(3)
    star.start()
    star.settle(until=lambda: len(star.sums) == 1)
    star.settle(until=lambda: star.coordinator.machine._slot == 2)
    member = star.coordinator
    star.kill("coordinator")
    star.restart("coordinator", member.states[-1])
    star.settle()
    star.check_closed()
    assert star.sums == [(1, 6), (2, 6), (3, 6)]


def test_a_sum_that_fails_drops_its_updates_and_the_round_begins_with_the_model(masked_star_of):
    star = masked_star_of(3, iterations=2)
    star.start()
    star.settle(until=lambda: isinstance(star.coordinator.work, do.Unmask))
    star.coordinator.work = None
    star.tell("coordinator", ev.SumFailed(reason="too few shares"))
    assert star.coordinator.kinds("sum_failed") == [{"round": 1, "reason": "too few shares"}]
    assert [f["reason"] for f in star.coordinator.kinds("vector_dropped")] == ["no_sum"] * 3
    sent = [(f["purpose"], f["round"]) for f in star.coordinator.kinds("vector_sent")]
    assert sent == [("model", 1)] * 6
