"""FL-GAN's coordinator, with workers that behave and workers that do not."""

import pytest

from p2pgan.errors import LocalProtocolError
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.coordinator.settings import FlGan, Pacing
from p2pgan.protocol.frames import digest_of, split
from p2pgan.protocol.messages import PROTOCOL_VERSION, Chunk, Hello
from p2pgan.protocol.timers import DeadlineSettings

LIMITS = {"deadline": DeadlineSettings(first_s=4.0, min_s=1.0), "lost_after_s": 10.0}


def mixed_by_round(star):
    found = {}
    for fields in star.coordinator.kinds("vector_mixed"):
        found.setdefault(fields["round"], []).append(fields["peer"])
    return found


def test_everybody_trains_every_round_and_sums_are_in_the_run_s_order(star_of):
    star = star_of(3, "fl", seed=4)
    star.start()
    star.settle()
    assert mixed_by_round(star) == {r: ["w0", "w1", "w2"] for r in (1, 2, 3)}
    for fields in star.coordinator.kinds("vector_mixed"):
        assert fields["purpose"] == "update"
        assert fields["staleness_rounds"] == 0
        assert fields["weight"] == pytest.approx(1 / 3)
    for name in star.names:
        taken = star.members[name].kinds("vector_mixed")
        assert [(f["round"], f["weight"], f["purpose"]) for f in taken] == [
            (r, 1.0, "model") for r in (1, 2, 3)
        ]
        (stopped,) = star.members[name].kinds("node_stopped")
        assert stopped == {"reason": "finished", "iterations": 6, "rounds": 3}


def test_the_last_round_may_be_shorter(star_of):
    star = star_of(2, "fl", iterations=5, exchange_every=3)
    star.start()
    star.settle()
    counts = [f["iterations"] for f in star.coordinator.kinds("round_finished")]
    assert counts == [3, 5]
    assert star.members["w0"].kinds("node_stopped")[0]["iterations"] == 5


def test_of_more_than_are_needed_the_last_is_late(star_of):
    strict = {"coordinator": {"pacing": Pacing(uses_late=False)}}
    rule = {"select": lambda ready, round_: (ready, 2)}
    star = star_of(3, "fl", seed=1, rule=rule, overrides=strict)
    star.start()
    star.settle()
    star.check_accounts()
    assert all(len(workers) == 2 for workers in mixed_by_round(star).values())
    assert star.coordinator.close.reason == "finished"


def test_a_choice_is_of_some(star_of):
    chosen = []

    def select(ready, round_):
        chosen.append(round_)
        return [ready[round_ % len(ready)]], 1

    star = star_of(3, "fl", rule={"select": select})
    star.start()
    star.settle()
    assert chosen == [1, 2, 3]
    assert mixed_by_round(star) == {1: ["w1"], 2: ["w2"], 3: ["w0"]}


def test_a_frozen_worker_costs_the_deadline_and_its_update_is_late(star_of):
    star = star_of(3, "fl", **LIMITS, alone_s=99.0)
    star.start()
    star.settle(until=lambda: star.coordinator.phase == "collecting")
    star.frozen.add("w1")
    star.settle(until=lambda: star.coordinator.kinds("round_finished") != [])
    assert star.now == 4.0, "the first deadline, and no more"
    assert mixed_by_round(star) == {1: ["w0", "w2"]}
    assert star.coordinator.kinds("peer_suspected") == [{"peer": "w1"}]
    star.frozen.clear()
    star.settle()
    star.check_accounts()
    star.check_closed()
    assert star.now == 4.0, "it is asked again, and answers"
    assert star.coordinator.kinds("peer_recovered") == [{"peer": "w1", "state": "suspect"}]


def test_who_stays_silent_is_asked_no_more(star_of):
    star = star_of(2, "fl", **LIMITS, iterations=20, wait_s=1.0)
    star.start()
    star.settle(until=lambda: star.coordinator.phase == "collecting")
    star.frozen.add("w1")
    star.settle(until=lambda: len(star.coordinator.kinds("round_finished")) == 9)
    assert star.now == 4.0, "one deadline, not one of each round"
    star.now = star.coordinator.timers["silence"]
    star.take(("timer", "coordinator", "silence"))
    assert star.now == 10.0
    assert star.coordinator.kinds("peer_lost") == [{"peer": "w1", "reason": "silent"}]
    star.settle(until=lambda: star.coordinator.close is not None)
    assert star.coordinator.close.reason == "finished"
    sent = [f["peer"] for f in star.coordinator.kinds("vector_sent")]
    assert (sent.count("w0"), sent.count("w1")) == (10, 1)


def test_a_round_may_take_longer_than_the_first_deadline_and_any_patience(star_of):
    star = star_of(3, "fl", **LIMITS, alone_s=99.0, seed=1, work_s={do.Train: 50.0})
    star.start()
    star.settle()
    assert star.now == 150.0
    assert mixed_by_round(star) == {r: ["w0", "w1", "w2"] for r in (1, 2, 3)}
    assert not star.logged("vector_dropped")
    assert not star.coordinator.kinds("peer_suspected")


def test_a_worker_that_is_slower_than_the_first_is_waited_for(star_of):
    star = star_of(2, "fl", **LIMITS, alone_s=99.0, work_s={do.Train: 20.0}, slower={"w1": 3.0})
    star.start()
    star.settle()
    assert mixed_by_round(star) == {r: ["w0", "w1"] for r in (1, 2, 3)}


def test_when_all_become_slow_none_of_their_work_is_lost(star_of):
    """The first that answers is not the whole round, though all were given up."""
    star = star_of(3, "fl", **LIMITS, alone_s=99.0, iterations=20)
    star.start()
    star.settle(until=lambda: len(star.coordinator.kinds("round_finished")) == 5)
    star.work_s[do.Train] = 50.0
    star.settle()
    lost = [f for f in star.coordinator.kinds("peer_lost") if f["reason"] == "silent"]
    assert len(lost) >= 3
    assert mixed_by_round(star) == {r: ["w0", "w1", "w2"] for r in range(1, 11)}
    assert not star.logged("vector_dropped")


def test_with_workers_that_hang_it_does_not_wait_for_ever(star_of):
    star = star_of(2, "fl", **LIMITS, alone_s=7.0, iterations=40)
    star.start()
    star.settle(until=lambda: len(star.coordinator.kinds("round_finished")) == 9)
    star.work_s[do.Train] = 1e9
    star.settle(until=lambda: star.coordinator.close is not None)
    assert star.coordinator.close.reason == "alone"
    assert star.now == 10.0 + 7.0
    assert star.coordinator.kinds("checkpoint_saved")


def test_one_that_was_asked_twice_may_answer_twice(star_of):
    star = star_of(1, "fl", **LIMITS, iterations=2)
    star.start()
    star.settle(until=lambda: star.members["w0"].phase == "training")
    star.take(("down", "coordinator", "w0"))
    star.take(("up", "coordinator", "w0"))
    link = star.coordinator.machine._neighborhood.links["w0"]
    round_one = do.SendVector(
        peer="coordinator",
        exchange=f"w0.{link.boot[:8]}.900",
        nets=("G", "D"),
        round=1,
        clock=1,
        purpose="update",
    )
    star.settle(until=lambda: isinstance(star.coordinator.work, do.Average))
    ((chunk, payload),) = split(bytes(32), round_one, chunk_bytes=64)
    star.tell("coordinator", ev.Received(route=link.route, message=chunk, payload=payload))
    assert star.coordinator.kinds("vector_dropped")[-1]["reason"] == "late"
    assert link.faults == 0


def test_a_round_that_nobody_answers_is_played_again(star_of):
    star = star_of(1, "fl", **LIMITS)
    star.start()
    star.settle(until=lambda: star.coordinator.phase == "collecting")
    star.take(("down", "coordinator", "w0"))
    assert star.coordinator.phase == "assembling"
    star.settle()
    star.check_closed()
    star.check_accounts()
    assert set(mixed_by_round(star)) == {1, 2, 3}


def test_who_joins_late_takes_part_in_the_next_round(star_of):
    star = star_of(3, "fl", wait_s=1.0, iterations=8)
    star.start("coordinator", "w0", "w1")
    star.settle(until=lambda: star.coordinator.kinds("round_finished") != [])
    star.start("w2")
    star.settle()
    star.check_closed()
    assert mixed_by_round(star)[1] == ["w0", "w1"]
    assert mixed_by_round(star)[4] == ["w0", "w1", "w2"]


def test_a_model_of_another_size_is_refused_on_both_sides(star_of):
    star = star_of(2, "fl", overrides={"w1": {"system": FlGan(model_bytes=28)}}, **LIMITS)
    star.start()
    star.settle()
    star.check_accounts()
    assert star.coordinator.close.reason == "finished"
    ours = [(f["peer"], f["reason"]) for f in star.coordinator.kinds("vector_dropped")]
    theirs = [(f["peer"], f["reason"]) for f in star.members["w1"].kinds("vector_dropped")]
    assert ("w1", "size") in ours
    assert ("coordinator", "size") in theirs


def test_another_architecture_is_refused_on_both_sides(star_of):
    star = star_of(2, "fl", overrides={"w1": {"architecture": "other"}}, wait_s=1.0)
    star.start()
    star.settle()
    assert star.coordinator.close.reason == "finished"
    assert star.members["w1"].close.reason == "refused"
    assert "refuses this node" in star.members["w1"].close.failure
    reasons = {(f["peer"], f["reason"]) for f in star.coordinator.kinds("peer_refused")}
    assert ("w1", "architecture") in reasons


@pytest.mark.parametrize("graceful", [True, False])
def test_a_coordinator_goes_on_from_its_checkpoint(star_of, graceful):
    star = star_of(2, "fl", iterations=8)
    star.start()
    star.settle(until=lambda: len(star.coordinator.kinds("round_finished")) == 2)
    star.settle(until=lambda: star.coordinator.phase == "collecting")
    member = star.coordinator
    if graceful:
        star.tell("coordinator", ev.StopRequested())
        star.settle(until=lambda: member.close is not None)
    else:
        star.kill("coordinator")
    assert all(star.members[name].close is None for name in star.names)
    star.restart("coordinator", member.states[-1])
    star.settle()
    star.check_closed()
    star.check_accounts()
    rounds = [f["round"] for f in star.coordinator.kinds("round_finished")]
    assert rounds == [3, 4]
    assert star.coordinator.log[0].clock > 1, "the clock goes on"
    assert all(star.members[name].close.reason == "finished" for name in star.names)


def test_a_finished_run_that_is_resumed_has_nothing_to_do(star_of):
    star = star_of(1, "fl")
    star.start()
    star.settle()
    star.restart("coordinator", star.coordinator.states[-1])
    star.restart("w0")
    star.settle()
    star.check_closed()
    assert star.coordinator.kinds("round_finished") == []
    assert star.coordinator.close.reason == "finished"


def test_weights_must_be_of_the_updates(star_of):
    star = star_of(1, "fl")
    star.start()
    star.settle(until=lambda: isinstance(star.coordinator.work, do.Average))
    with pytest.raises(LocalProtocolError):
        star.coordinator.machine.handle(ev.AveragingDone(weights=(("x", 1.0),)), star.now)


def round_of(star):
    """The round that is played."""
    return 1 + int(star.coordinator.machine.statistics().round)


def test_what_comes_twice_is_no_answer_and_no_new_call(star_of):
    """A hello that was said again, or an update of the last round: the answer is still waited for,
    and nobody takes the worker's silence for its end."""
    star = star_of(2, "fl", iterations=6)
    star.start()
    held = ("work", "w0")
    star.settle(
        lambda steps: next((s for s in steps if s != held or round_of(star) == 1), held),
        until=lambda: star.coordinator.phase == "collecting" and round_of(star) == 2,
    )
    machine = star.coordinator.machine
    owed = machine._debtors["w0"].owed
    assert owed == (2, 0)
    link = machine._neighborhood.links["w0"]
    hello = Hello(
        clock=1,
        protocol=PROTOCOL_VERSION,
        run="run",
        node="w0",
        architecture="same",
        boot=link.boot,
    )
    star.tell("coordinator", ev.Received(route=link.route, message=hello))
    update = Chunk(
        clock=1,
        exchange=f"w0.{link.boot[:8]}.1",
        nets=("G", "D"),
        round=1,
        begin=0,
        end=32,
        total_bytes=32,
        digest=digest_of(bytes(32)),
        purpose="update",
    )
    star.tell("coordinator", ev.Received(route=link.route, message=update, payload=bytes(32)))
    assert star.coordinator.kinds("vector_dropped")[-1]["reason"] == "repeated"
    assert machine._debtors["w0"].owed == owed
    star.settle()
    star.check_closed()


def model_for(star, round_, counter=900, **choices):
    """A model as the coordinator would send it to w0."""
    link = star.members["w0"].machine._neighborhood.links["coordinator"]
    order = do.SendVector(
        **{
            "peer": "w0",
            "exchange": f"coordinator.{link.boot[:8]}.{counter}",
            "nets": ("G", "D"),
            "round": round_,
            "clock": 1,
            "purpose": "model",
            **choices,
        }
    )
    ((chunk, payload),) = split(bytes(32), order, chunk_bytes=64)
    return ev.Received(route=link.route, message=chunk, payload=payload)


@pytest.fixture
def star(star_of):
    """One worker, which trains."""
    made = star_of(1, "fl")
    made.start()
    made.settle(until=lambda: made.members["w0"].phase == "training")
    return made


def test_a_newer_model_ends_the_training(star):
    worker = star.members["w0"]
    star.tell("w0", model_for(star, 2))
    assert worker.stopped_training
    star.take(("work", "w0"))
    assert worker.phase == "adopting"
    assert worker.work.arrival.round == 2
    assert [f["round"] for f in worker.kinds("round_finished")] == []
    star.take(("work", "w0"))
    assert worker.phase == "training"


def test_of_two_newer_models_the_last_is_taken(star):
    worker = star.members["w0"]
    star.tell("w0", model_for(star, 2))
    star.tell("w0", model_for(star, 3, 901))
    assert [f["reason"] for f in worker.kinds("vector_dropped")] == ["superseded"]
    star.take(("work", "w0"))
    assert worker.work.arrival.round == 3


def test_what_a_former_coordinator_asked_for_is_not_sent(star):
    worker, before = star.members["w0"], star.coordinator
    star.kill("coordinator")
    star.take(("work", "w0"))
    star.restart("coordinator", b"")
    star.settle()
    star.check_closed()
    star.check_accounts()
    assert before is not star.coordinator
    assert not [f for f in star.coordinator.kinds("vector_dropped") if f["reason"] == "unasked"]
    assert worker.close.reason == "finished"


def test_a_training_cut_short_for_a_model_that_is_void_sends_nothing(star):
    worker = star.members["w0"]
    star.tell("w0", model_for(star, 2))
    star.kill("coordinator")
    star.restart("coordinator", b"")
    star.settle(until=lambda: "void" in {f["reason"] for f in worker.kinds("vector_dropped")})
    star.settle()
    star.check_closed()
    assert star.coordinator.close.reason == "finished"


@pytest.mark.parametrize(
    ("choices", "reason"),
    [
        ({"round": 9}, "round"),
        ({"round": 0}, "round"),
        ({"purpose": "update"}, "nets"),
        ({"nets": ("G",)}, "nets"),
        ({"purpose": "mix"}, "nets"),
        ({"origin": "w0"}, "origin"),
    ],
)
def test_it_takes_models_of_the_run_only(star, choices, reason):
    link = star.members["w0"].machine._neighborhood.links["coordinator"]
    star.tell("w0", model_for(star, **{"round_": 1, **choices}))
    assert star.members["w0"].kinds("vector_dropped")[-1]["reason"] == reason
    assert link.faults == 1


def test_a_shell_that_trains_too_little_or_too_much_is_told(star):
    machine = star.members["w0"].machine
    for iterations in (1, 3):
        with pytest.raises(LocalProtocolError):
            machine.handle(ev.TrainingDone(iterations=iterations), 0.0)


def test_an_update_has_the_size_that_was_agreed_on(star):
    star.take(("work", "w0"))
    with pytest.raises(LocalProtocolError):
        star.members["w0"].machine.handle(ev.Packed(data=b"1234"), 0.0)


@pytest.mark.parametrize(
    ("asked_next", "averaged", "dropped"),
    [
        (["w0", "w1"], [("w0", 2), ("w1", 2)], [("w1", 1, "superseded")]),
        (["w0"], [("w0", 2), ("w1", 1)], []),
    ],
)
def test_a_late_update_is_averaged_unless_its_worker_has_sent_a_current_one(
    star_of, asked_next, averaged, dropped
):
    def select(ready, round_):
        return (ready, 1) if round_ == 1 else (asked_next, len(asked_next))

    star = star_of(
        2,
        "fl",
        rule={"select": select},
        overrides={"coordinator": {"pacing": Pacing()}},
        work_s={do.Train: 1.0, do.Average: 5.0},
        slower={"w1": 2.0},  # its first update arrives during the first average
    )
    star.start()
    star.settle(until=lambda: isinstance(star.coordinator.work, do.Average) and round_of(star) == 2)
    assert [(one.peer, one.round) for one in star.coordinator.work.updates] == averaged
    drops = star.coordinator.kinds("vector_dropped")
    assert [(f["peer"], f["round"], f["reason"]) for f in drops] == dropped
