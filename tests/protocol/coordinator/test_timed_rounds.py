"""What a coordinator asks of unequal workers under a time limit, and whom it names."""

import msgspec
import pytest

from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.coordinator.coordinator import CoordinatorState
from p2pgan.protocol.coordinator.settings import Pacing
from p2pgan.protocol.messages import Elapsed
from tests.protocol.star import Star


class Timed(Star):
    """An FL-GAN run with rounds of eight iterations, which take each worker its `seconds`."""

    def __init__(self, seconds, coordinator=(), **choices):
        self.seconds, self.steps_made = dict(seconds), {}
        usual = {"iterations": 800, "exchange_every": 8, "limit_s": 10.5}
        overrides = {"coordinator": {"pacing": Pacing(), **dict(coordinator)}}
        super().__init__(len(seconds), "fl", overrides=overrides, **usual | choices)
        self.asked, self.orders = {worker: [] for worker in seconds}, []
        self.now, self.times_told = 100.0, []
        self.start()

    def _obey(self, node, member, instruction):
        super()._obey(node, member, instruction)
        if isinstance(instruction, do.Train):
            self.asked[node].append(instruction.iterations)
            member.done_s = self.now + self.seconds[node] * instruction.iterations / 8
        elif node == "coordinator":
            self.orders.append(instruction)
        elif isinstance(instruction, do.Send) and isinstance(instruction.message, Elapsed):
            self.times_told.append(instruction.message.used_s)

    def tell(self, node, event):
        if isinstance(event, ev.TrainingDone):
            train_s = self.seconds[node] * event.iterations / 8
            event = msgspec.structs.replace(event, train_s=train_s, loss_d=0.25)
        elif isinstance(event, ev.AveragingDone):
            steps = tuple((one, self.steps_made.get(one[:2], 1.0)) for one, _ in event.weights)
            event = msgspec.structs.replace(event, steps=steps)
        super().tell(node, event)

    def play(self, rounds=None):
        self.settle(until=lambda: len(self.coordinator.kinds("round_finished")) == rounds)
        return self

    def field(self, kind, name):
        return [fields[name] for fields in self.coordinator.kinds(kind)]

    def state(self):
        return msgspec.msgpack.decode(self.coordinator.states[-1], type=CoordinatorState)

    def complaints(self):
        return [one.text for one in self.coordinator.kinds("node_stopped")[0].get("problems", [])]


def test_a_slow_machine_is_asked_for_what_fits_into_the_fastest_one_s_round():
    star = Timed({"w0": 1, "w1": 2}).play(rounds=6)
    assert (star.asked["w0"], star.asked["w1"]) == ([8] * 6, [8, 4, 4, 4, 4])
    assert star.field("round_finished", "exchange_s") == [1.5, 1, 1, 1, 1, 1]
    late = [one.late_rounds for one in star.orders if isinstance(one, do.Average)]
    assert late == [(1,), (1,), (), (), (), ()], "the model of a late update is kept until it comes"
    losses = {"loss_d": 0.25, "loss_g": 0.5}
    last = {"round": 6, "iterations": 24, "train_s": 1, "used_s": 6.5, **losses}
    assert star.members["w1"].kinds("round_finished")[-1].items() >= last.items()


def test_a_quorum_sets_the_pace():
    star = Timed({"w0": 1, "w1": 2, "w2": 2}, {"pacing": Pacing(quorum=2)}).play(rounds=3)
    assert star.field("round_finished", "exchange_s") == [2, 2, 2]
    assert star.asked["w2"] == [8] * 3


def test_a_laggard_is_not_waited_for_and_is_named_for_its_little_work():
    star = Timed({"w0": 1, "w1": 16}, limit_s=30.0).play()
    assert star.asked["w1"][:3] == [8, 1, 1], "a whole round would take too long to measure it"
    assert {*star.field("round_finished", "exchange_s")[-10:]} == {1}
    (text,) = star.complaints()
    work = star.state().work
    assert f"only {work['w1']} iterations, against {work['w0']} " in text
    assert work == {
        node: n * star.field("vector_mixed", "peer").count(node)
        for node, n in (("w0", 8), ("w1", 1))
    }


def test_late_updates_may_be_refused():
    star = Timed({"w0": 1, "w1": 2}, {"pacing": Pacing(uses_late=False)}).play(rounds=3)
    assert star.field("vector_dropped", "reason") == ["late"]
    assert {*star.field("vector_mixed", "staleness_rounds")} == {0}


def test_the_rounds_without_a_hung_worker_are_counted_and_survive_a_restart():
    star = Timed({"w0": 1, "w1": 1}, limit_s=15.0).play(rounds=4)
    star.seconds["w1"] = 1000
    star.play()
    before = star.state()
    assert "`w1` was not used in 10 of 14 rounds" in star.complaints()[0]
    assert (before.requests, before.contributions) == ({"w0": 15, "w1": 5}, {"w0": 14, "w1": 4})
    star.restart("coordinator", star.coordinator.states[-1])
    star.tell("coordinator", ev.StopRequested())
    assert msgspec.structs.replace(star.play().state(), clock=before.clock) == before


def test_scores_are_spread_over_the_time_and_the_last_is_the_result():
    star = Timed({"w0": 1}, {"timed_scores": 3}).play()
    assert star.field("scores", "iterations") == [32, 56, 80]
    assert [one.is_result for one in star.orders if isinstance(one, do.Score)] == [0, 0, 1]


def test_a_worker_that_restarts_learns_the_time():
    star = Timed({"w0": 1, "w1": 1}).play(rounds=4)
    star.kill("w1")
    star.restart("w1")
    assert star.play(rounds=6).members["w1"].machine.used_s(star.now) == 6


@pytest.mark.parametrize("is_defended", [False, True])
def test_a_worker_with_long_steps_is_named_in_the_third_round(is_defended):
    star = Timed(dict.fromkeys(["w0", "w1", "w2"], 1), {"is_defended": is_defended})
    star.steps_made["w2"] = 5.0
    (news,) = star.play(rounds=4).coordinator.kinds("peer_out_of_line")
    assert (news["peer"], news["round"], news["is_left_out"]) == ("w2", 3, is_defended)


@pytest.mark.parametrize("is_watchful", [False, True])
def test_a_worker_whose_updates_keep_failing_the_gate_is_named_as_left_out(is_watchful):
    class Diverging(Timed):
        def tell(self, node, event):
            if node == "w1" and isinstance(event, ev.Packed):
                event = msgspec.structs.replace(event, data=b"\xff" * len(event.data))
            super().tell(node, event)

    star = Diverging({"w0": 1, "w1": 1}, {"is_watchful": is_watchful}).play(rounds=4)
    news = {"peer": "w1", "round": 3, "is_out": True, "is_left_out": True, "reason": "not_finite"}
    assert star.coordinator.kinds("peer_out_of_line") == [news] * is_watchful


def test_the_time_in_which_a_coordinator_was_frozen_is_not_counted():
    star = Timed({"w0": 1}).play(rounds=4)
    star.now += 5
    star.tell("coordinator", ev.Thawed(lost_s=5.0))
    assert star.play().field("round_finished", "used_s") == [*range(1, 11)]


class Tampered(Timed):
    """Its worker answers a round that was never asked for."""

    def _send_vector(self, node, order, data):
        later = msgspec.structs.replace(order, round=order.round + 7 * (node == "w1"))
        super()._send_vector(node, later, data)


def test_an_update_that_was_not_asked_for_is_not_even_received():
    star = Tampered({"w0": 1, "w1": 1}).play(rounds=2)
    assert {*star.field("vector_received", "peer")} == {"w0"}


def test_a_worker_tells_its_training_time_apart_from_its_link_s():
    star = Timed({"w0": 2}).play(rounds=3)
    assert star.times_told == [2, 2, 2]


def test_a_model_that_a_worker_never_loads_is_accounted_for():
    star = Timed({"w0": 1})
    star.settle(until=lambda: star.members["w0"].phase == "adopting")
    star.tell("w0", ev.Abort(reason="aborted"))
    assert [one["reason"] for one in star.members["w0"].kinds("vector_dropped")] == ["aborted"]
