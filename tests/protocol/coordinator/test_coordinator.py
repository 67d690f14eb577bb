"""What coordinators of both systems share."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.errors import LocalProtocolError
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.coordinator.coordinator import MAX_OPEN, CoordinatorState, WorkerRequests
from p2pgan.protocol.coordinator.fl_gan import FlGanCoordinator
from p2pgan.protocol.coordinator.settings import CoordinatorSettings, FlGan, Pacing, Selection
from p2pgan.protocol.links.handshake import Identity
from p2pgan.protocol.messages import Hello, Refuse, Welcome


def machine(state=b""):
    return FlGanCoordinator(
        CoordinatorSettings(
            identity=Identity(node="c", run="run", architecture="same", boot="boot-of-ours"),
            neighbors=("w0",),
            system=FlGan(model_bytes=8),
            rule=Selection(select=lambda ready, round_: (ready, 1)),
            iterations=6,
            exchange_every=2,
            state=state,
            is_again=bool(state),
        )
    )


def test_it_goes_on_where_the_checkpoint_was_made():
    state = CoordinatorState(round=2, updates=4, clock=77, places={}, moves_due=False)
    restored = machine(msgspec.msgpack.encode(state)).statistics()
    assert (restored.round, restored.iterations, restored.clock) == (2, 4, 77)


@pytest.mark.parametrize("state", [b"junk", msgspec.msgpack.encode({"round": 1}), b"\xc1"])
def test_a_state_of_something_else_is_refused(state):
    with pytest.raises(LocalProtocolError, match=r"saved state.* at checkpoint"):
        machine(state)


def test_a_state_of_a_longer_run_is_refused():
    state = CoordinatorState(round=4, updates=8, clock=77, places={}, moves_due=False)
    with pytest.raises(LocalProtocolError, match=r"round 4.* at checkpoint"):
        machine(msgspec.msgpack.encode(state))


@pytest.mark.parametrize("system", ["fl", "sync"])
def test_without_test_images_there_are_no_scores(star_of, system):
    star = star_of(2, system, is_scored=lambda round_: True)
    star.samples = 0
    star.start()
    star.settle()
    star.check_closed()
    assert star.coordinator.close.reason == "finished"
    assert len(star.coordinator.kinds("round_finished")) == 3
    assert not star.coordinator.kinds("scores")


def said(instructions):
    """What is sent and what ends it, without timers and records."""
    return [i for i in instructions if isinstance(i, do.Send | do.Close)]


def is_hello(instructions):
    return [type(i.message) for i in said(instructions) if isinstance(i, do.Send)] == [Hello]


TAKEN = ev.Answered(
    peer="w0", message=Refuse(clock=1, node="w0", code="identity_taken", text="taken")
)
GREET = ev.TimerFired(name="greet")


def greeting(*, is_resumed):
    """One that has called its worker."""
    state = CoordinatorState(round=1, updates=2, clock=7, places={}, moves_due=False)
    coordinator = machine(msgspec.msgpack.encode(state) if is_resumed else b"")
    coordinator.handle(ev.Started(), 100.0)
    assert is_hello(coordinator.handle(ev.LinkUp(peer="w0"), 100.0))
    return coordinator


def test_one_that_comes_back_early_knocks_until_its_former_self_is_forgotten():
    coordinator = greeting(is_resumed=True)
    for second in range(1, 20):
        told = coordinator.handle(TAKEN, 99.5 + second)
        assert not said(told)
        assert is_hello(coordinator.handle(GREET, 100.5 + second))
    (close,) = said(coordinator.handle(TAKEN, 120.0))
    assert isinstance(close, do.Close)
    assert "already taken" in close.failure


def test_it_is_welcome_at_last():
    coordinator = greeting(is_resumed=True)
    coordinator.handle(TAKEN, 101.0)
    coordinator.handle(GREET, 102.0)
    welcome = Welcome(clock=3, node="w0", boot="boot-of-theirs", round=1)
    coordinator.handle(ev.Answered(peer="w0", message=welcome), 102.0)
    assert coordinator.statistics().peers[0].state == "ready"
    assert not said(coordinator.handle(GREET, 103.0))


def test_it_knocks_at_no_broken_connection():
    coordinator = greeting(is_resumed=True)
    coordinator.handle(TAKEN, 101.0)
    coordinator.handle(ev.LinkDown(peer="w0"), 101.5)
    assert not said(coordinator.handle(GREET, 102.0))


def test_a_second_one_that_has_no_past_ends_at_once():
    coordinator = greeting(is_resumed=False)
    (close,) = said(coordinator.handle(TAKEN, 101.0))
    assert isinstance(close, do.Close)


@given(
    st.lists(st.tuples(st.sampled_from(["ask", "forgive", "answer"]), st.integers(0, 20))),
)
def test_what_is_owed_was_asked_and_questions_are_bounded(steps):
    debtor = WorkerRequests()
    for now, (kind, round_) in enumerate(steps):
        if kind == "ask":
            debtor.ask((round_, 0), float(now))
        elif kind == "forgive":
            debtor.forgive()
        elif debtor.owed is not None:
            debtor.open.pop(debtor.owed)
            debtor.forgive()
        assert debtor.owed is None or debtor.owed in debtor.open
        assert len(debtor.open) <= MAX_OPEN


def test_only_the_latest_requests_stay_open():
    debtor, keys = WorkerRequests(), [(round_, 0) for round_ in range(MAX_OPEN + 1)]
    for key in keys:
        debtor.ask(key, 0.0)
    assert [*debtor.open] == keys[1:]


def test_silence_lasts_over_new_questions():
    debtor = WorkerRequests()
    debtor.ask((1, 0), 5.0)
    debtor.ask((2, 0), 9.0)
    assert debtor.since_s == 5.0
    debtor.forgive()
    debtor.ask((3, 0), 11.0)
    assert debtor.since_s == 11.0


def paced(star_of, workers, **choices):
    """Returns a started FL-GAN run whose timed rounds train for a second."""
    overrides = {"coordinator": {"pacing": Pacing()}}
    star = star_of(workers, "fl", overrides=overrides, work_s={do.TrainRound: 1.0}, **choices)
    star.start()
    return star


def test_a_timed_run_drops_the_open_round_and_finishes_on_time(star_of):
    star = paced(star_of, 1, limit_s=2.5, iterations=100)
    star.settle()
    assert [fields["used_s"] for fields in star.coordinator.kinds("round_finished")] == [1, 2]
    assert [fields["round"] for fields in star.coordinator.kinds("scores")] == [2]
    assert {member.close.reason for member in star.members.values()} == {"finished"}
    assert star.now == pytest.approx(2.5)
    assert star.members["w0"].machine.statistics().left_s == 0


@pytest.mark.parametrize(("slowness", "reason"), [(5.0, "finished"), (50.0, "failed")])
def test_a_timed_run_that_has_learned_nothing_waits_a_while_and_fails(star_of, slowness, reason):
    star = paced(star_of, 1, limit_s=2.0, lost_after_s=10.0, slower={"w0": slowness})
    star.settle(until=lambda: star.coordinator.phase == "saving")
    assert star.now == pytest.approx(min(slowness, 12.0))
    star.settle()
    close = star.coordinator.close
    assert (close.reason, "time was over" in close.failure) == (reason, reason == "failed")


def test_a_resumed_coordinator_has_only_the_rest_of_the_time(star_of):
    star = paced(star_of, 1, limit_s=60.0)
    star.settle(until=lambda: bool(star.coordinator.states))
    star.restart("coordinator", star.coordinator.states[-1])
    assert star.coordinator.machine.statistics().left_s == 59.0


def test_a_timed_round_ends_without_a_slow_worker_whose_update_joins_a_later_one(star_of):
    star = paced(star_of, 2, limit_s=60.0, slower={"w1": 2.0})
    star.settle(until=lambda: len(star.coordinator.kinds("round_finished")) == 2)
    assert star.coordinator.kinds("round_finished")[0]["used_s"] == 1.5
    mixed = [(f["peer"], f["staleness_rounds"]) for f in star.coordinator.kinds("vector_mixed")]
    assert mixed == [("w0", 0), ("w0", 0), ("w1", 1)]


@pytest.mark.parametrize(("slowness", "named"), [(1.0, 0), (50.0, 1)])
def test_a_worker_whose_work_was_never_used_is_named_at_the_end(star_of, slowness, named):
    star = paced(star_of, 2, limit_s=60.0, iterations=4, slower={"w1": slowness})
    star.settle()
    problems = star.coordinator.kinds("node_stopped")[0].get("problems", [])
    assert [(one.code, one.nodes) for one in problems] == [("counts_little", ["w1"])] * named
    assert all("work of `w1` was not used" in one.text for one in problems)


def test_a_worker_that_loses_its_coordinator_after_the_time_limit_has_finished(star_of):
    star = paced(star_of, 1, limit_s=2.5, iterations=100)
    star.settle(until=lambda: star.coordinator.phase == "scoring")
    star.kill("coordinator")
    star.settle()
    close = star.members["w0"].close
    assert (close.reason, close.failure) == ("finished", "")
    (problem,) = star.members["w0"].kinds("node_stopped")[0]["problems"]
    assert (problem.code, problem.nodes) == ("unconfirmed", ["w0"])
