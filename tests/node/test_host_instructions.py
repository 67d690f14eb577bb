"""What becomes of each instruction, whatever shell is around the host."""

from unittest.mock import Mock

import pytest

from p2pgan.errors import TransportError
from p2pgan.node.host import REDIAL, REDIAL_S, Ended, Host, Surroundings
from p2pgan.node.jobs import JobDone
from p2pgan.node.wire import Tallies, counted
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.messages import DIGEST_BYTES, Chunk, Credit, Leave, VectorAck
from p2pgan.record.schema import (
    Evaluated,
    PeerJoined,
    RoundFinished,
    SamplesSaved,
    Scores,
    VectorMixed,
)


class Recorder:
    """Surroundings that write down what they are asked, in order."""

    def __init__(self):
        self.asked = []
        self.tallies = Tallies()
        self.replaced = None
        self.refuses = False

    def send(self, peer, message):
        counted(message, self.tallies)
        self.asked.append(("send", peer, message))

    def send_vector(self, order, data, chunk_bytes):
        self.asked.append(("vector", order.peer, data, chunk_bytes))
        return self.replaced

    def reply(self, route, message):
        self.asked.append(("reply", route, message))

    def credit(self, peer, answer):
        self.asked.append(("credit", peer, answer))

    def forget(self, peer):
        self.asked.append(("forget", peer))

    def dial(self, peer, address):
        self.asked.append(("dial", peer, address))
        if self.refuses:
            raise TransportError(expected="a free file descriptor", got="none", at="connect")

    def hang_up(self, peer):
        self.asked.append(("hang up", peer))

    def give(self, job):
        self.asked.append(("job", job))

    def stop_training(self):
        self.asked.append("stop")


class Told:
    """A machine that says what it is told to say to each event, and keeps the events."""

    def __init__(self, *answers):
        self.answers = list(answers)
        self.heard = []

    def handle(self, event, now):
        self.heard.append((event, now))
        return list(self.answers.pop(0)) if self.answers else []


class Around:
    """A host around a `Told`, and its surroundings."""

    def __init__(self, *answers):
        self.machine, self.recorder = Told(*answers), Recorder()
        self.timers = {}
        self.flushed = []
        """How much had been asked at each flush of the log."""
        around = Surroundings(
            network=self.recorder,
            worker=self.recorder,
            timers=self.timers,
            record=lambda record: self.recorder.asked.append(record),
            clock=lambda: 42.0,
            chunk_bytes=64,
            settle=lambda: self.flushed.append(len(self.recorder.asked)),
        )
        self.host = Host(self.machine, around)

    def feed(self, *events):
        self.host.feed(events)
        return self.recorder.asked


EVENT = ev.LinkUp(peer="b")


def record(kind, **fields):
    return do.Record(kind=kind, fields=fields, clock=5)


def vector(**changes):
    fields = {"peer": "b", "exchange": "x", "nets": ("D", "G")}
    return do.SendVector(**{**fields, "round": 1, "clock": 1, **changes})


def test_images_are_on_record_with_the_scores_that_they_belong_to():
    """No machine hears of them: they decide nothing."""
    scores = record("scores", fid=1.0)
    around = Around([scores], [scores])
    saved = SamplesSaved(path="20.png", iterations=20, count=8, columns=8)
    around.host.take(JobDone(event=EVENT, beside=(saved,)))
    images = record("samples_saved", path="20.png", iterations=20, count=8, columns=8)
    assert around.feed(EVENT) == [scores, images, scores]


def test_instructions_are_carried_out_in_order():
    leave, train = Leave(clock=1), do.Train(iterations=3)
    around = Around(
        [
            record("peer_joined", peer="b"),
            do.Send(peer="b", message=leave),
            do.Reply(route=b"r", message=leave),
            train,
            do.StopTraining(),
        ]
    )
    assert around.feed(EVENT) == [
        record("peer_joined", peer="b"),
        ("send", "b", leave),
        ("reply", b"r", leave),
        ("job", train),
        "stop",
    ]
    assert around.machine.heard == [(EVENT, 42.0)]


def test_timers_are_set_and_cancelled():
    around = Around(
        [do.SetTimer(name="a", at_s=1.0), do.SetTimer(name="b", at_s=2.0)],
        [do.CancelTimer(name="a"), do.CancelTimer(name="c"), do.SetTimer(name="b", at_s=3.0)],
    )
    around.feed(EVENT, EVENT)
    assert around.timers == {"b": 3.0}


def test_a_vector_is_what_the_work_has_made_last():
    around = Around([vector()], [vector(nets=("G",))], [vector(data=b"another's")])
    around.host.provide({"G": b"first", "D": b"old"}, lambda state: state)
    around.host.take(JobDone(event=EVENT, snapshot={"G": b"G", "D": b"D"}))
    around.host.take(JobDone(event=EVENT))  # nothing new
    assert [asked[2] for asked in around.feed(EVENT)] == [b"DG", b"G", b"another's"]
    assert around.host.snapshot == {"G": b"G", "D": b"D"}


def test_a_coordinator_sends_what_it_was_provided_with():
    around = Around([vector(nets=("G",))])
    around.host.provide({"G": b"first"}, lambda state: state)
    assert around.feed(EVENT) == [("vector", "b", b"first", 64)]


def test_a_vector_that_was_replaced_is_told_after_all_that_waits():
    around = Around([vector(data=b"new")])
    around.recorder.replaced = "older"
    around.feed(EVENT, EVENT)
    heard = [event for event, _ in around.machine.heard]
    assert heard == [EVENT, EVENT, ev.VectorReplaced(peer="b", exchange="older")]


def test_a_state_is_sealed_when_it_is_to_be_saved():
    around = Around([do.Save(state=b"state")])
    around.host.provide({}, lambda state: b"sealed " + state)
    assert around.feed(EVENT) == [("job", do.Save(state=b"sealed state"))]


def test_what_waits_for_a_lost_peer_is_forgotten_before_the_machine_hears():
    """What it sends then is for the next connection."""
    leave = Leave(clock=1)
    around = Around([do.Send(peer="b", message=leave)])
    assert around.feed(ev.LinkDown(peer="b")) == [("forget", "b"), ("send", "b", leave)]


REDIAL_DUE = ev.TimerFired(name=REDIAL)


def fire(around):
    """As whoever fires a timer."""
    del around.timers[REDIAL]
    around.host.feed([REDIAL_DUE])


def test_who_cannot_be_dialled_is_tried_again_and_told_of_once():
    around = Around([do.Dial(peer="b", address="tcp://b:1"), do.Dial(peer="c", address="c")])
    around.recorder.refuses = True
    refused = [
        do.Record(
            kind="peer_refused",
            fields={"peer": peer, "reason": "no_connection", "by": "us"},
            clock=0,
        )
        for peer in "bc"
    ]
    first, second = ("dial", "b", "tcp://b:1"), ("dial", "c", "c")
    assert around.feed(EVENT) == [first, refused[0], second, refused[1]]
    assert around.timers == {REDIAL: 42.0 + REDIAL_S}
    around.recorder.asked.clear()
    fire(around)
    assert around.recorder.asked == [first, second], "tried again, and told of no more"
    around.recorder.refuses = False
    fire(around)
    assert around.recorder.asked == [first, second] * 2
    assert around.timers == {}
    assert [event for event, _ in around.machine.heard] == [EVENT], "no machine hears of it"


def test_who_moves_or_is_wanted_no_more_is_not_dialled_at_its_former_address():
    around = Around(
        [do.Dial(peer="b", address="b1"), do.Dial(peer="c", address="c1")],
        [do.Dial(peer="b", address="b2"), do.HangUp(peer="c")],
    )
    around.recorder.refuses = True
    around.feed(EVENT, EVENT)
    around.recorder.asked.clear()
    fire(around)
    assert around.recorder.asked == [("dial", "b", "b2")]


def test_after_the_end_nothing_is_heard():
    around = Around([do.Close(reason="done"), record("x")])
    around.feed(EVENT, EVENT)
    assert len(around.machine.heard) == 1
    assert around.host.ended == Ended(reason="done")
    around.feed(EVENT)
    assert len(around.machine.heard) == 1


def test_traffic_follows_a_round_and_precedes_the_last_word():
    """With what came since the last; a round without any has none."""
    send = do.Send(peer="b", message=Leave(clock=1))
    finished = record("round_finished", round=3)
    last = record("node_stopped", reason="finished", iterations=8, rounds=4)
    around = Around([send, finished, finished, send, send, last])
    asked = [it for it in around.feed(EVENT) if isinstance(it, do.Record)]
    assert [it.kind for it in asked] == [
        *("round_finished", "traffic", "round_finished"),
        *("traffic", "node_stopped"),
    ]
    assert [it.fields["round"] for it in asked if it.kind == "traffic"] == [3, 4]
    counts = [it.fields["sent"]["leave"].messages for it in asked if it.kind == "traffic"]
    assert counts == [1, 2]
    assert {it.clock for it in asked} == {5}


def test_an_instruction_that_nobody_knows_is_a_fault_of_ours():
    with pytest.raises(AssertionError, match="unhandled instruction"):
        Around([do.Instruction()]).feed(EVENT)


def chunk(*, asks):
    return Chunk(clock=7, exchange="b.x.1", nets=("G",), round=1, begin=4, end=8, total_bytes=12,
                 digest=bytes(DIGEST_BYTES), asks=asks)  # fmt: skip


@pytest.mark.parametrize("asks", [False, True])
def test_a_chunk_that_asks_is_answered_whatever_becomes_of_it(asks):
    around = Around()
    event = ev.Received(route=b"r", message=chunk(asks=asks), payload=bytes(4))
    came = ("reply", b"r", Credit(clock=7, exchange="b.x.1", bytes=8))
    assert around.feed(event) == [came] * asks
    assert around.machine.heard == [(event, 42.0)]


def test_credit_is_for_the_network_and_a_sign_of_life():
    around = Around()
    credit = Credit(clock=1, exchange="a.x.1", bytes=4)
    ack = VectorAck(clock=1, exchange="a.x.1", accepted=True)
    events = [ev.Answered(peer="b", message=message) for message in (credit, ack)]
    assert around.feed(*events) == [("credit", "b", credit), ("credit", "b", ack)]
    assert around.machine.heard == [(event, 42.0) for event in events]


def test_a_caller_that_speaks_of_credit_makes_no_sense():
    """Vectors go to whoever we call: the machine hears of it, and blames the caller."""
    around = Around()
    event = ev.Received(route=b"r", message=Credit(clock=1, exchange="a.x.1", bytes=4))
    assert around.feed(event) == []
    assert around.machine.heard == [(event, 42.0)]


def test_nothing_is_kept_of_a_peer_that_could_not_be_dialled_and_is_given_up():
    around = Around([do.Dial(peer="b", address="b"), do.HangUp(peer="b")])
    around.recorder.refuses = True
    around.feed(EVENT)
    assert (around.host._refused, around.host._undialled) == (set(), {})


@pytest.mark.parametrize(
    ("instruction", "flushed"),
    [
        (do.Send(peer="b", message=Leave(clock=1)), [1, 3]),
        (do.Reply(route=b"r", message=Leave(clock=1)), [1, 3]),
        (vector(data=b"new"), [1, 3]),
        (do.Close(reason="done"), [1, 2]),
        (do.Train(iterations=1), [3]),
    ],
)
def test_the_log_is_flushed_before_others_see_anything_and_at_the_end(instruction, flushed):
    around = Around([record("x"), instruction, record("y")])
    around.feed(EVENT, EVENT)
    assert around.flushed == flushed


def test_a_note_has_the_clock_of_the_latest_record_and_is_flushed():
    around = Around([record("x")])
    around.feed(EVENT)
    around.host.note(PeerJoined(peer="b"))
    assert around.feed()[-1] == do.Record.of(PeerJoined(peer="b"), 5)
    assert around.flushed == [1, 2]


def test_a_round_is_logged_with_the_figures_of_its_training_despite_a_later_job():
    body, known, added = RoundFinished(round=1, iterations=2), "metrics", {"loss": 0.5}
    around = Around([], [do.Record.of(body, 5)])
    around.host.take(JobDone(event=EVENT, **{known: added}))
    around.host.take(JobDone(event=EVENT))
    assert getattr(around.feed()[0].body, known) == added


def test_the_details_of_a_merge_are_logged_with_its_own_message():
    mixed = [VectorMixed(peer="b", round=1, nets=["G"], exchange=name) for name in "xy"]
    around = Around([do.Record.of(body, 5) for body in mixed])
    around.host.take(JobDone(event=EVENT, details={"y": {"excess": 2.0}}))
    assert [one.body.excess for one in around.feed()] == [None, 2.0]


@pytest.mark.parametrize(("is_single", "kind"), [(False, Scores), (True, Evaluated)])
def test_the_scores_of_a_single_network_are_logged_as_its_evaluation(is_single, kind):
    figures = {"round": 1, "iterations": 2, "fid": 0.5, "samples": 3}
    around = Around([do.Record.of(Scores(**figures), 5)])
    around.host.take(JobDone(event=EVENT, is_single=is_single))
    assert [one.body for one in around.feed()] == [kind(**figures)]


def test_networks_are_encoded_once_for_all_receivers_and_again_when_they_change():
    around, write = Around(*[[vector(), vector()]] * 2), Mock(side_effect=lambda _, it: it.upper())
    around.host.provide({"G": b"g", "D": b"d"}, bytes, write=write)
    around.feed(EVENT)
    around.host.take(JobDone(event=EVENT, snapshot={"G": b"h", "D": b"e"}))
    assert [asked[2] for asked in around.feed()] == [b"DG", b"DG", b"EH", b"EH"]
    assert write.call_count == 4


def test_a_vector_without_networks_holds_the_latest_images():
    around = Around([], [], [vector(nets=())])
    for images in (b"old", b"new", b""):
        around.host.take(JobDone(event=EVENT, images=images))
    assert around.feed() == [("vector", "b", b"new", 64)]


@pytest.mark.parametrize(("data", "adopted"), [(b"", b"own"), (b"theirs", b"theirs")])
def test_a_node_that_adopts_its_own_networks_gets_those_that_it_sends(data, adopted):
    arrival = Arrival(peer="a", exchange="a.1", nets=("G",), round=1, data=data)
    around = Around([do.Adopt(arrival=arrival)])
    around.host.provide({"G": b"own"}, bytes)
    assert around.feed(EVENT)[0][1].arrival.data == adopted


def test_a_mixture_is_based_on_whole_networks_although_a_change_was_sent():
    answer = Arrival(peer="b", exchange="b.1", nets=("G",), round=1, data=b"them")
    change = vector(nets=("G",), data=b"change", purpose="mix", keep=True)
    around = Around([change, do.Mix(arrivals=(answer,), bases={"b.1": "x"})])
    around.host.provide({"G": b"whole"}, bytes)
    sent, (_, mix) = around.feed(EVENT)
    assert (sent[2], mix.kept) == (b"change", {"x": b"whole"})


def test_sparse_gossip_sees_new_networks_and_events_and_translates_instructions():
    around, differences = Around([do.HangUp(peer="b")]), Mock()
    differences.translated.side_effect = lambda order: do.HangUp(peer=order.peer.upper())
    around.host.provide({}, bytes, differences=differences)
    around.host.take(JobDone(event=EVENT, snapshot={"G": b"new"}))
    assert (around.feed(), differences.snapshot) == ([("hang up", "B")], {"G": b"new"})
    differences.see.assert_called_once_with(EVENT)


def test_a_simulated_attacker_hears_arrivals_and_replaces_the_sent_networks():
    came = Arrival(peer="b", exchange="b.1", nets=("G",), round=1, data=b"them")
    around = Around([vector(data=b"abc"), do.Mix(arrivals=(came,))])
    attacker = Mock(tell=lambda order, data: data[::-1])
    around.host.provide({}, bytes, attacker)
    assert around.feed(EVENT)[0] == ("vector", "b", b"cba", 64)
    attacker.hear.assert_called_once_with((came,))


def test_another_failed_dial_does_not_put_off_the_retry():
    around = Around([do.Dial(peer="b", address="b")])
    around.recorder.refuses, around.timers[REDIAL] = True, 43.0
    around.feed(EVENT)
    assert around.timers == {REDIAL: 43.0}
